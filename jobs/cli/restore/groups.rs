//! Places the consumer groups of a restored topic.

use anyhow::anyhow;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, CommittedOffset};
use loader_job::{Exit, Failure};
use loader_pipeline::maintenance::restore::ArchivedTopic;
use mirror::{GroupOffsets, Target};
use serde::Serialize;

#[derive(Debug, Default, Serialize)]
pub(super) struct PlacedGroups {
    /// The groups that have their recorded offsets, or later ones of their own.
    pub(super) groups: Vec<String>,
    /// The groups that have members at the target, and so keep their own offsets.
    pub(super) active_groups: Vec<String>,
}

impl PlacedGroups {
    /// Advances each group to its recorded offsets, or to the restored end if that is earlier. `is_fresh` says that the
    /// records have only just arrived.
    pub(super) async fn place(
        client: &Client,
        target: &impl Target,
        topic: &ArchivedTopic,
        is_fresh: bool,
    ) -> Result<Self, Failure> {
        let mut placed = Self::default();
        for (group, recorded) in topic.state.iter().flat_map(|state| &state.groups) {
            let mut offsets = GroupOffsets::new();
            for (partition, commit) in recorded {
                let end = usize::try_from(*partition)
                    .ok()
                    .and_then(|at| topic.ends.get(at));
                let offset = CommittedOffset {
                    offset: commit.offset.min(end.copied().unwrap_or(0)),
                    // The restored batches may have other epochs, which a consumer would take for a truncation.
                    leader_epoch: None,
                    metadata: commit.metadata.clone(),
                };
                offsets.insert((topic.name.clone(), *partition), offset);
            }

            let advanced = target.advance_group(group, &offsets).await;
            let is_advanced = advanced.map_err(|error| {
                Failure::new(Exit::Unavailable, anyhow!(error))
                    .concerning(format!("cannot place the group {group}"))
                    .try_this("check that this user may read the group, and repeat the command")
            })?;
            // Members that ran during the restore may be ahead only because they began at the topic's end.
            if !is_advanced || (is_fresh && has_members(client, group).await?) {
                placed.active_groups.push(group.clone());
            } else {
                placed.groups.push(group.clone());
            }
        }
        Ok(placed)
    }

    /// Returns a failure for each group that was left alone.
    pub(super) fn failures(&self, topic: &TopicName) -> impl Iterator<Item = Failure> {
        self.active_groups.iter().map(move |group| {
            let problem = anyhow!("the group {group} has members, so it has not got its offsets in {topic}");
            let group = loader_job::text::shell_quoted(group);
            Failure::new(Exit::Partial, problem).try_this(format!(
                "stop its members, run `logferry groups reset {group} --topic {topic} --to earliest --execute`, and repeat the command"
            ))
        })
    }
}

async fn has_members(client: &Client, group: &str) -> broker_client::Result<bool> {
    let described = client.describe_group(group).await?;
    Ok(described.is_some_and(|group| !group.members.is_empty()))
}
