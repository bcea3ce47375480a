//! Compares the files of the processes that share a `[[mirror]]` table.
//!
//! Each candidate's client id has the keys that decide the retention, so the election's group shows them all.

use broker_client::Client;

use super::MirrorSettings;

const CLIENT_ID_PREFIX: &str = "logferry-mirror with ";

/// Returns the client id under which a table takes part in its election.
pub(super) fn client_id(section: &MirrorSettings) -> String {
    format!("{CLIENT_ID_PREFIX}{}", retention_keys(section))
}

fn retention_keys(section: &MirrorSettings) -> String {
    let mut keys = match section.retention {
        Some(retention) => format!("retention = {retention}"),
        None if section.follow_log_start => "no retention".to_owned(),
        None => "follow_log_start = false".to_owned(),
    };
    if !section.sync_configs {
        keys += " and sync_configs = false";
    }
    keys
}

/// Describes a running candidate whose file has another retention. Candidates before 0.10.0 do not show theirs.
pub(crate) async fn differing_file(
    target: &Client,
    group: &str,
    section: &MirrorSettings,
) -> broker_client::Result<Option<String>> {
    let own = retention_keys(section);
    let group = target.describe_group(group).await?;
    let mut members = group.iter().flat_map(|group| &group.members);
    Ok(members.find_map(|member| {
        let other = member.client_id.strip_prefix(CLIENT_ID_PREFIX)?;
        let host = &member.host;
        (other != own).then(|| {
            format!(
                "the files differ: this one has {own}, but the mirror on {host} runs with {other}; make them equal, \
                 and restart the changed one"
            )
        })
    }))
}
