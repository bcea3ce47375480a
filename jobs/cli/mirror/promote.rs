//! `logferry mirror promote`

use broker_client::protocol::topic_settings::{MIRROR, MIRROR_RETENTION};
use clap::Args;

use super::copies::Copies;
use crate::cli::{out, warn};
use crate::failure::Outcome;

/// Turn copies into ordinary topics: producers may write to them, and mirrors skip them until `demote`.
///
/// A copy that followed its source's deletions keeps its records for ever once promoted. The output shows the
/// command that restores the source's retention.
#[derive(Debug, Args)]
pub(super) struct Promote {
    #[command(flatten)]
    copies: Copies,
}

impl Promote {
    pub(super) async fn run(self) -> Outcome {
        let (client, topics) = self.copies.find().await?;
        for topic in &topics {
            let settings = client.topic_settings(topic).await?;
            client.alter_topic_config(topic, &[(MIRROR, None)]).await?;
            out::line(&format!("{topic} now accepts producers"))?;
            let noted = settings
                .iter()
                .find(|setting| setting.name == MIRROR_RETENTION);
            let noted = noted.and_then(|noted| noted.value.as_deref());
            let Some(retention) = retention(noted.unwrap_or_default()) else {
                warn(&format!(
                    "{topic} keeps its records for ever, and its setting {MIRROR_RETENTION} is not valid: \
                     set retention.ms and retention.bytes with `logferry topics config`"
                ));
                continue;
            };
            if !retention.is_empty() {
                let brokers = self.copies.brokers();
                out::lines([
                    "  it keeps its records for ever; to delete by age and size as its source did:",
                    &format!("  logferry topics config {topic} {brokers}{retention}"),
                ])?;
            }
        }
        Ok(None)
    }
}

/// Returns the arguments that set the noted retention: ` --set retention.ms=604800000`.
///
/// Clients can write the note, and operators paste the result into a shell. So the result is `None` unless
/// the note holds only known names with whole numbers.
fn retention(noted: &str) -> Option<String> {
    let mut arguments = String::new();
    for setting in noted.split(',').filter(|setting| !setting.is_empty()) {
        let (name @ ("retention.bytes" | "retention.ms"), value) = setting.split_once('=')? else {
            return None;
        };
        let value: i64 = value.parse().ok()?;
        if value >= 0 {
            arguments.push_str(&format!(" --set {name}={value}"));
        }
    }
    Some(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_with_whole_numbers_reach_the_printed_command() {
        let printed = retention("retention.bytes=-1,retention.ms=5");
        assert_eq!(printed.as_deref(), Some(" --set retention.ms=5"));
        assert_eq!(retention("").as_deref(), Some(""));
        for noted in [
            "retention.ms=1; echo x",
            "segment.ms=1",
            "retention.ms=1,$HOME",
        ] {
            assert_eq!(retention(noted), None, "{noted}");
        }
    }
}
