//! Places the consumer groups of a restored topic.

use std::collections::BTreeMap;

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

/// The offsets that a restore gives to each group in one topic.
#[derive(Debug, Default)]
pub(super) struct WantedOffsets(BTreeMap<String, GroupOffsets>);

impl WantedOffsets {
    /// Returns the recorded offsets, or the restored ends where those are earlier.
    pub(super) fn recorded(topic: &ArchivedTopic) -> Self {
        let mut wanted = Self::default();
        for (group, recorded) in topic.state.iter().flat_map(|state| &state.groups) {
            let offsets = wanted.0.entry(group.clone()).or_default();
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
        }
        wanted
    }

    /// Returns only the recorded offsets that the cluster has lost. An earlier commit there may be a deliberate rewind.
    pub(super) async fn lost(client: &Client, topic: &ArchivedTopic) -> Result<Self, Failure> {
        let mut wanted = Self::recorded(topic);
        for (group, offsets) in &mut wanted.0 {
            let partitions = Vec::from_iter(offsets.keys().map(|(_, partition)| *partition));
            let present = client
                .committed_offsets(group, &topic.name, &partitions)
                .await
                .map_err(|error| {
                    Failure::from(error)
                        .concerning(format!("cannot read the group {group}"))
                        .try_this("follow the advice of `logferry cluster status`, or check that this user may read the group")
                })?;
            offsets.retain(|(_, partition), _| present.get(partition).is_none_or(Option::is_none));
        }
        wanted.0.retain(|_, offsets| !offsets.is_empty());
        Ok(wanted)
    }

    pub(super) fn preview(self) -> PlacedGroups {
        PlacedGroups {
            groups: self.0.into_keys().collect(),
            active_groups: Vec::new(),
        }
    }

    /// Advances each group to its offsets. `is_fresh` says that the records have only just arrived.
    pub(super) async fn place(
        self,
        client: &Client,
        target: &impl Target,
        is_fresh: bool,
    ) -> Result<PlacedGroups, Failure> {
        let mut placed = PlacedGroups::default();
        for (group, offsets) in self.0 {
            let advanced = target.advance_group(&group, &offsets).await;
            let is_advanced = advanced.map_err(|error| {
                Failure::new(Exit::Unavailable, anyhow!(error))
                    .concerning(format!("cannot place the group {group}"))
                    .try_this("check that this user may read the group, and repeat the command")
            })?;
            // Members that ran during the restore may be ahead only because they began at the topic's end.
            if !is_advanced || (is_fresh && has_members(client, &group).await?) {
                placed.active_groups.push(group);
            } else {
                placed.groups.push(group);
            }
        }
        Ok(placed)
    }
}

impl PlacedGroups {
    /// Returns a failure for each group that was left alone. For a topic that `is_original` it advises no reset, because
    /// the restore fills in only missing offsets there.
    pub(super) fn failures(
        &self,
        topic: &TopicName,
        is_original: bool,
    ) -> impl Iterator<Item = Failure> {
        self.active_groups.iter().map(move |group| {
            let problem = anyhow!("the group {group} has members, so it has not got its offsets in {topic}");
            let group = loader_job::text::shell_quoted(group);
            Failure::new(Exit::Partial, problem).try_this(match is_original {
                true => "stop its members, and repeat the command".to_owned(),
                false => format!(
                    "stop its members, run `logferry groups reset {group} --topic {topic} --to earliest --execute`, and repeat the command"
                ),
            })
        })
    }
}

async fn has_members(client: &Client, group: &str) -> broker_client::Result<bool> {
    let described = client.describe_group(group).await?;
    Ok(described.is_some_and(|group| !group.members.is_empty()))
}
