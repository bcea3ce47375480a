//! `logferry mirror check`

use std::collections::BTreeMap;
use std::path::PathBuf;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::{Client, MirrorTopic, TopicMetadata};
use broker_common::quantity::Period;
use clap::Args;
use loader_pipeline::error::Exit;
use mirror::{LongerRetention, SourceTopic, refuse_circles};
use mirror_targets::{Kafka, Naming as _};

use super::{TargetCluster, connect};
use crate::cli::{out, warn};
use crate::config::{self, MirrorProcess};
use crate::failure::{Failure, Outcome};
use crate::mirrors::{MirrorSettings, differing_file, election_group};
use crate::text::counted;

/// List the topics that `logferry mirror FILE` would copy or refuse, without writing anything.
///
/// Connects to the target and every source. Exits with 2 if a topic cannot be copied or a named topic does
/// not exist, and with 69 if a cluster is unreachable.
#[derive(Debug, Args)]
pub(in crate::cli) struct MirrorCheck {
    /// Configuration file of `logferry mirror`.
    file: PathBuf,
}

/// The action that a mirror would take on a topic.
enum PlannedAction {
    Copied(String),
    Not(String),
}

/// The names of the copies so far, with their source clusters.
struct UsedNames {
    /// True for Kafka, where names collide if they differ only in `.` and `_`.
    has_alike: bool,
    by_key: BTreeMap<String, (TopicName, String)>,
}

impl UsedNames {
    fn key(&self, name: &TopicName) -> String {
        let name = name.as_str();
        if self.has_alike {
            name.replace('.', "_")
        } else {
            name.to_owned()
        }
    }

    /// Returns the reason, if any, that a copy cannot have this name.
    fn clash(&self, name: &TopicName) -> Option<String> {
        let (other, cluster) = self.by_key.get(&self.key(name))?;
        Some(if name == other {
            format!(
                "it is already copied from cluster {cluster}; give each source its own `rename`"
            )
        } else {
            format!("its name collides with {other} in Kafka")
        })
    }
}

impl MirrorCheck {
    pub(super) async fn run(self) -> Outcome {
        let MirrorProcess { target, mirror, .. } = config::read_mirror_process(&self.file)?;
        let target = connect(&target).await?;
        let mut taken = UsedNames {
            has_alike: !target.is_logferry,
            by_key: BTreeMap::new(),
        };
        let mut refused = 0;
        for section in &mirror {
            refused += of_source(section, &target, &mut taken).await?;
        }
        if refused > 0 {
            let what = format!("{refused} of the topics cannot be copied or do not exist");
            let remedy = "follow the advice beside each topic, correct its name, or exclude it";
            return Err(Failure::usage(what).try_this(remedy));
        }
        Ok(None)
    }
}

/// Prints the fate of each topic of a source, and returns the number that cannot be copied.
async fn of_source(
    section: &MirrorSettings,
    target: &TargetCluster,
    taken: &mut UsedNames,
) -> Result<usize, Failure> {
    let source = ConnectedSource::reach(section, &target.cluster_id).await?;
    if section.standby {
        let group = election_group(&source.cluster_id, section);
        require_election(target, &group).await?;
        if let Some(difference) = differing_file(&target.client, &group, section).await? {
            warn(&difference);
        }
    }
    let (chosen, unmet) = source.chosen(section).await?;
    out::line(&format!(
        "source {} (cluster {}): {}",
        section.brokers.join(", "),
        source.cluster_id,
        counted(chosen.len(), "topic")
    ))?;
    let mut refused = 0;
    for pattern in unmet {
        // A pattern may match later, but a literal name without a topic is probably a mistake.
        refused += usize::from(!pattern.contains('*'));
        out::line(&format!("  {pattern}: matches no topic"))?;
    }
    for topic in chosen {
        let fate = match section.name_of_copy(&topic.name) {
            Err(error) => PlannedAction::Not(error.to_string()),
            Ok(name) => match taken.clash(&name) {
                Some(why) => PlannedAction::Not(why),
                None => {
                    let fate = source.fate((&topic, &name), target, section).await?;
                    if let PlannedAction::Copied(_) = fate {
                        source
                            .warn_of_shortening(&topic.name, &name, target, section)
                            .await?;
                        let key = taken.key(&name);
                        taken.by_key.insert(key, (name, source.cluster_id.clone()));
                    }
                    fate
                }
            },
        };
        let what = match fate {
            PlannedAction::Copied(how) => how,
            PlannedAction::Not(why) => {
                refused += 1;
                format!("not copied: {why}")
            }
        };
        let (topic, partitions) = (&topic.name, counted(topic.partitions.len(), "partition"));
        out::line(&format!("  {topic}, {partitions}: {what}"))?;
    }
    Ok(refused)
}

async fn require_election(target: &TargetCluster, group: &str) -> Result<(), Failure> {
    match target.client.may_join_group(group).await {
        Ok(true) => Ok(()),
        Err(error) if error.code() != Some(ErrorCode::GroupAuthorizationFailed) => Err(error.into()),
        _ => Err(Failure::usage(format!(
            "`standby` needs the target's group {group}, which this user may not join"
        ))
        .try_this("have an administrator run `logferry acls add --principal User:NAME --operation Read --group logferry-mirror --prefixed --execute`")),
    }
}

struct ConnectedSource {
    client: Client,
    cluster_id: String,
}

impl ConnectedSource {
    async fn reach(section: &MirrorSettings, target_id: &str) -> Result<Self, Failure> {
        let client = Client::connect(section.client_config()).await?;
        let cluster_id = client.cluster().await?.cluster_id;
        let cluster_id = cluster_id.ok_or_else(|| {
            Failure::usage(format!(
                "the source {} has no cluster id",
                section.brokers.join(", ")
            ))
        })?;
        if cluster_id == target_id {
            let what = format!("source and target are the same cluster, {cluster_id}");
            return Err(Failure::new(Exit::Usage, anyhow::anyhow!(what)));
        }
        Ok(Self { client, cluster_id })
    }

    /// Returns the topics to copy, and the patterns that match none.
    async fn chosen(
        &self,
        section: &MirrorSettings,
    ) -> Result<(Vec<TopicMetadata>, Vec<String>), Failure> {
        let selection = section.selection().map_err(Failure::usage)?;
        let mut topics = self.client.topics(None).await?;
        let unmet = selection.unmet(&topics);
        topics.retain(|topic| selection.takes(topic));
        topics.sort_by(|one, next| one.name.cmp(&next.name));
        Ok((topics, unmet))
    }

    /// Warns if the file's retention is shorter than that of an existing copy.
    async fn warn_of_shortening(
        &self,
        topic: &TopicName,
        copy: &TopicName,
        target: &TargetCluster,
        section: &MirrorSettings,
    ) -> Result<(), Failure> {
        if !section.standby || !section.sync_configs {
            return Ok(());
        }
        let found = target
            .client
            .topics(Some(std::slice::from_ref(copy)))
            .await?;
        if found.iter().all(|found| found.error.is_some()) {
            return Ok(());
        }
        let longer = LongerRetention::of_source(
            topic,
            &target.client.topic_settings(copy).await?,
            &self.client.topic_settings(topic).await?,
            section.follows_source() && target.is_logferry,
            section.retention.map(Period::as_duration),
        );
        if let Some(longer) = longer {
            warn(&format!("{copy}: {longer}"));
        }
        Ok(())
    }

    async fn fate(
        &self,
        (topic, copy): (&TopicMetadata, &TopicName),
        target: &TargetCluster,
        section: &MirrorSettings,
    ) -> Result<PlannedAction, Failure> {
        if let Some(code) = topic.error {
            return Ok(PlannedAction::Not(format!("the source returned {code}")));
        }
        let derived = TopicId::derived(&self.cluster_id, &topic.name);
        let found = target
            .client
            .topics(Some(std::slice::from_ref(copy)))
            .await?;
        let was_copied_without_id = found.iter().any(|copy| copy.topic_id == Some(derived));
        let topic_id = topic
            .topic_id
            .filter(|_| !was_copied_without_id)
            .unwrap_or(derived);
        let (name, partitions) = (&topic.name, topic.partitions.len());
        match refuse_circles(&self.client, &target.cluster_id, name, partitions).await {
            Ok(()) => {}
            Err(why) if why.is_retriable() => return Err(Failure::new(Exit::Unavailable, why)),
            Err(why) => return Ok(PlannedAction::Not(why.to_string())),
        }
        if !target.is_logferry {
            let wanted = SourceTopic {
                name: topic.name.clone(),
                topic_id,
                cluster_id: self.cluster_id.clone(),
                partitions: topic.partitions.len(),
                settings: None,
            };
            let kafka = Kafka::new(&target.client, &target.cluster_id, &self.client, section);
            return match kafka.check(&wanted).await {
                Ok(how) => Ok(PlannedAction::Copied(how)),
                Err(why) if why.is_retriable() => Err(Failure::new(Exit::Unavailable, why)),
                Err(why) => Ok(PlannedAction::Not(why.to_string())),
            };
        }
        let wanted = MirrorTopic {
            name: copy.clone(),
            topic_id,
            source_cluster_id: self.cluster_id.clone(),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            settings: None,
            mirror_epoch: None,
        };
        let begun = match target.client.mirror_begin(&wanted, true).await? {
            Ok(begun) => begun,
            Err(refusal) => return Ok(PlannedAction::Not(refusal.message)),
        };
        let named = if copy == name {
            String::new()
        } else {
            format!(" as {copy}")
        };
        if begun.partitions.is_empty() {
            return Ok(PlannedAction::Copied(format!("would be created{named}")));
        }
        if let Some(Err(refusal)) = begun.partitions.iter().find(|at| at.is_err()) {
            return Ok(PlannedAction::Not(format!(
                "some of its partitions: {refusal}"
            )));
        }
        let ends = begun.partitions.into_iter().flatten();
        let records: i64 = ends
            .map(|standing| standing.log_end_offset - standing.log_start_offset)
            .sum();
        if records == 0 {
            // A cluster reports every partition as empty here.
            return Ok(PlannedAction::Copied(format!("would continue{named}")));
        }
        Ok(PlannedAction::Copied(format!(
            "would continue{named}, with {} at the target",
            counted(records, "offset")
        )))
    }
}
