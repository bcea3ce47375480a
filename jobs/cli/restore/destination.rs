//! Writes a dataset's topic into a cluster, as a mirror writes its copy.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::anyhow;
use broker_client::Client;
use broker_client::protocol::ids::{InvalidTopicName, TopicId, TopicName};
use broker_client::protocol::record::Compression;
use broker_client::protocol::topic_settings::{
    MIRROR, MIRROR_PAUSED, RESTORE_SOURCE_PREFIX, RESTORED_ENDS, RESTORED_FIRST_RUN,
};
use broker_registry::server::DEFAULT_TOPIC as REGISTRY_TOPIC;
use futures::TryStreamExt;
use loader_dataset::topic_states::{CopyState, TopicState};
use loader_job::{Exit, Failure};
use loader_pipeline::joined;
use loader_pipeline::maintenance::restore::{ArchivedTopic, Backup};
use mirror::{Refill, RefillError, SourceTopic, Target, TargetError};
use mirror_targets::{Ends, Kafka, Naming, Remote};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::Restore;
use super::existing::{ExistingTopic, RestoreState};
use super::groups::{PlacedGroups, WantedOffsets};
use super::settings::{self, OmittedSetting};

const RETENTION: [&str; 2] = ["retention.ms", "retention.bytes"];
/// The recorded settings that a logferry broker gets before the records: a registry does not start without the first, and
/// the second does not apply to written segments. Apache Kafka would refuse old records without a key in a compacted topic.
const EARLY_SETTINGS: [&str; 2] = ["cleanup.policy", "segment.bytes"];
const OTHER_TOPIC: &str = "choose another name with --into or another topic with --topic, or delete it; to continue a restore, repeat its options, with fixed times";

pub(super) struct Destination<'a> {
    client: Client,
    options: &'a Restore,
    patience: Duration,
    pub(super) cluster_id: String,
    pub(super) keeps_offsets: bool,
}

/// The things that a command has restored of one topic.
#[derive(Debug, Default, Serialize)]
pub(super) struct Filled {
    /// Those that this command has written; `None` if the topic was complete.
    pub(super) records: Option<u64>,
    /// True if the cluster still has the topic that was loaded.
    pub(super) is_original: bool,
    /// True if the topic gets recorded settings.
    pub(super) restores_settings: bool,
    pub(super) omitted_settings: Vec<OmittedSetting>,
    #[serde(flatten)]
    pub(super) placed: PlacedGroups,
}

/// The note by which a topic is known to be completely restored.
struct Completion {
    ends: String,
    first_run: String,
}

impl Completion {
    fn of(backup: &Backup, topic: &ArchivedTopic) -> Self {
        Self {
            ends: joined(&topic.ends, ","),
            first_run: backup.first_run().0.to_string(),
        }
    }

    fn settings(&self) -> [(&str, Option<&str>); 2] {
        [
            (RESTORED_ENDS, Some(&self.ends)),
            (RESTORED_FIRST_RUN, Some(&self.first_run)),
        ]
    }
}

#[derive(Debug, Clone)]
struct SameName;

impl Naming for SameName {
    fn name_of_copy(&self, topic: &TopicName) -> Result<TopicName, InvalidTopicName> {
        Ok(topic.clone())
    }
}

impl<'a> Destination<'a> {
    pub(super) async fn new(
        client: Client,
        options: &'a Restore,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let keeps_offsets = match client.takes_mirrors().await {
            Err(broker_client::Error::UnsupportedApi { .. }) => false,
            answer => answer.map(|()| true)?,
        };
        let cluster_id = client.cluster().await?.cluster_id.unwrap_or_default();
        Ok(Self {
            client,
            options,
            patience,
            cluster_id,
            keeps_offsets,
        })
    }

    /// Returns true if the cluster has a topic of one of these names.
    pub(super) async fn has_any(&self, names: &[TopicName]) -> Result<bool, Failure> {
        let found = self.client.topics(Some(names)).await?;
        Ok(found.iter().any(|topic| topic.error.is_none()))
    }

    /// Returns the reason for which another topic is in the way. Any other failure is left to [`Self::fill`].
    pub(super) async fn obstacle(&self, backup: &Backup, topic: &ArchivedTopic) -> Option<Failure> {
        let existing = ExistingTopic::find(&self.client, &topic.name)
            .await
            .ok()??;
        let wanted = self.describe(backup, topic, &topic.name, Some(&existing));
        let state = self.state_of(&existing, backup, topic, &wanted).await;
        refusal(state.ok()?, &topic.name)
    }

    async fn state_of(
        &self,
        existing: &ExistingTopic,
        backup: &Backup,
        topic: &ArchivedTopic,
        wanted: &SourceTopic,
    ) -> Result<RestoreState, Failure> {
        if self.is_original(existing, topic).await? {
            return Ok(RestoreState::Original);
        }
        if self.keeps_offsets {
            let source = self.copy_of(topic).map(|copy| copy.source.as_str());
            let completion = Completion::of(backup, topic);
            return existing
                .state(&self.client, wanted, &completion.settings(), source)
                .await;
        }
        Ok(match self.kafka(topic).check(wanted).await {
            Err(TargetError::Refused(_)) => {
                match existing.has_only_noops(&self.client, &wanted.name).await? {
                    true => RestoreState::Empty,
                    false => RestoreState::OtherTopic,
                }
            }
            _ => RestoreState::Unfinished,
        })
    }

    fn kafka(&self, topic: &ArchivedTopic) -> Kafka {
        Kafka::new(&self.client, &self.cluster_id, &self.client, &SameName)
            .with_exact_offsets(topic.group_offsets())
    }

    pub(super) async fn fill(
        &self,
        backup: &Backup,
        topic: &ArchivedTopic,
        name: &TopicName,
    ) -> Result<Filled, Failure> {
        let existing = ExistingTopic::find(&self.client, name).await?;
        let wanted = self.describe(backup, topic, name, existing.as_ref());
        let remote = Remote::new(
            self.client.clone(),
            self.cluster_id.clone(),
            0,
            Ends::new(CancellationToken::new()),
        );

        let state = match &existing {
            None => RestoreState::Unfinished,
            Some(existing) => self.state_of(existing, backup, topic, &wanted).await?,
        };
        if let Some(refusal) = refusal(state, name) {
            return Err(refusal);
        }
        match state {
            RestoreState::Original => return self.place_lost_groups(&remote, topic).await,
            RestoreState::Complete if self.options.change.dry_run => return Ok(Filled::default()),
            RestoreState::Complete => {
                let recorded = self.settings_of(topic).unwrap_or_default();
                return Ok(Filled {
                    omitted_settings: settings::held_back(&self.client, name, &recorded).await?,
                    placed: self.place_groups(&remote, topic, false).await?,
                    ..Filled::default()
                });
            }
            _ if self.options.change.dry_run => return self.preview(backup, topic).await,
            _ => {}
        }
        let empty = existing.filter(|_| state == RestoreState::Empty);

        if !self.keeps_offsets {
            if let Some(empty) = empty {
                self.client.delete_topic(name).await?;
                empty.await_deletion(&self.client, name).await?;
            }
            return Box::pin(self.write(&self.kafka(topic), backup, topic, wanted)).await;
        }

        if let Some(empty) = empty
            && !empty.delete_if_empty(&self.client, &wanted).await?
        {
            return Err(other_topic());
        }
        let filled = Box::pin(self.write(&remote, backup, topic, wanted)).await?;
        self.hand_over(backup, topic, name).await?;
        Ok(filled)
    }

    /// Opens a complete topic to its producers, or to its mirror.
    async fn hand_over(
        &self,
        backup: &Backup,
        topic: &ArchivedTopic,
        name: &TopicName,
    ) -> Result<(), Failure> {
        // An open topic without the note of completion would be taken for another one.
        let completion = Completion::of(backup, topic);
        self.client
            .alter_topic_config(name, &completion.settings())
            .await?;

        let Some(copy) = self.copy_of(topic) else {
            return Ok(self
                .client
                .alter_topic_config(name, &[(MIRROR, None)])
                .await?);
        };
        let source = [(MIRROR, Some(copy.source.as_str()))];
        self.client
            .alter_topic_config(name, &source)
            .await
            .map_err(|error| {
                Failure::from(error)
                    .concerning("cannot make it a copy again")
                    .and_then_try(
                        "upgrade brokers that are older than 0.11.0, and repeat the command",
                    )
            })?;

        // Any earlier, the pause would stop a repeated restore.
        if let Some(paused) = copy.settings.get(MIRROR_PAUSED) {
            self.client
                .alter_topic_config(name, &[(MIRROR_PAUSED, Some(paused))])
                .await?;
        }
        Ok(())
    }

    /// Returns the state of a copy, if this restore makes it one again. No cluster has a copy of its own topic.
    pub(super) fn copy_of<'t>(&self, topic: &'t ArchivedTopic) -> Option<&'t CopyState> {
        let copy = self.recorded(topic)?.copy.as_ref()?;
        (self.keeps_offsets && copy.source != self.cluster_id).then_some(copy)
    }

    /// Returns true if a backup's topic is still in the logferry cluster that it was loaded from.
    async fn is_original(
        &self,
        existing: &ExistingTopic,
        topic: &ArchivedTopic,
    ) -> Result<bool, Failure> {
        Ok(self.keeps_offsets
            && self.cluster_id == topic.cluster_id
            && self.recorded(topic).is_some()
            && existing.is_original(&self.client, topic).await?)
    }

    /// Places only the groups, whose offsets may have been on a disk that is lost.
    async fn place_lost_groups(
        &self,
        remote: &Remote,
        topic: &ArchivedTopic,
    ) -> Result<Filled, Failure> {
        let lost = WantedOffsets::lost(&self.client, topic).await?;
        let placed = match self.options.change.dry_run {
            true => lost.preview(),
            false => Box::pin(lost.place(&self.client, remote, false)).await?,
        };
        Ok(Filled {
            is_original: true,
            placed,
            ..Filled::default()
        })
    }

    /// Writes the records, then the settings and the groups.
    async fn write<T: Target>(
        &self,
        target: &T,
        backup: &Backup,
        topic: &ArchivedTopic,
        wanted: SourceTopic,
    ) -> Result<Filled, Failure> {
        let name = wanted.name.clone();
        let recorded_codec = topic.state.as_ref().and_then(|state| state.codec);
        let codec = self
            .options
            .compression
            .or(recorded_codec)
            .unwrap_or_default();
        let rate = self.options.rate.and_then(|rate| NonZeroU64::new(rate.0));
        let refill = Refill::new(wanted, rate, self.patience);
        let read = |starts| backup.read(topic, starts, codec);
        let records = Box::pin(refill.run(target, read)).await.map_err(failure)?;

        let mut omitted_settings = Vec::new();
        if let Some(recorded) = self.settings_of(topic) {
            let temporary: &[&str] = if T::KEEPS_OFFSETS {
                &[]
            } else {
                &Kafka::FIXED_SETTINGS
            };
            let inherited = self.recorded(topic).map(|state| state.inherited.clone());
            let inherited = inherited.unwrap_or_default();
            omitted_settings =
                settings::apply(&self.client, &name, recorded, inherited, temporary).await?;
        }
        Ok(Filled {
            records: Some(records),
            is_original: false,
            restores_settings: self
                .recorded(topic)
                .is_some_and(|state| state.settings.is_some()),
            omitted_settings,
            placed: self.place_groups(target, topic, records > 0).await?,
        })
    }

    async fn preview(&self, backup: &Backup, topic: &ArchivedTopic) -> Result<Filled, Failure> {
        let mut filled = Filled {
            records: Some(count_records(backup, topic).await?),
            ..Filled::default()
        };
        if let Some(state) = self.recorded(topic) {
            filled.restores_settings = state.settings.is_some();
            filled.placed = WantedOffsets::recorded(topic).preview();
        }
        Ok(filled)
    }

    /// A copy under another name gets only the records.
    fn recorded<'t>(&self, topic: &'t ArchivedTopic) -> Option<&'t TopicState> {
        topic.state.as_ref().filter(|_| self.options.into.is_none())
    }

    fn settings_of(&self, topic: &ArchivedTopic) -> Option<BTreeMap<String, String>> {
        let mut recorded = self
            .recorded(topic)
            .and_then(|state| state.settings.clone());
        if let Some((settings, copy)) = recorded.as_mut().zip(self.copy_of(topic)) {
            settings.extend(copy.settings.clone());
            settings.remove(MIRROR_PAUSED);
        }

        let name = self.options.into.as_ref().unwrap_or(&topic.name);
        match recorded {
            // No registry starts on a topic that deletes old records.
            None if name.as_str() == REGISTRY_TOPIC => {
                Some([("cleanup.policy".to_owned(), "compact".to_owned())].into())
            }
            recorded => recorded,
        }
    }

    async fn place_groups(
        &self,
        target: &impl Target,
        topic: &ArchivedTopic,
        is_fresh: bool,
    ) -> Result<PlacedGroups, Failure> {
        if self.recorded(topic).is_none() {
            return Ok(PlacedGroups::default());
        }
        Box::pin(WantedOffsets::recorded(topic).place(&self.client, target, is_fresh)).await
    }

    /// The source's name and the id of a copy depend on the selection, so that another selection cannot continue it.
    fn describe(
        &self,
        backup: &Backup,
        topic: &ArchivedTopic,
        name: &TopicName,
        existing: Option<&ExistingTopic>,
    ) -> SourceTopic {
        let selection = self.options.selection();
        let times = selection
            .times_ms
            .map(|times| format!(":{}:{}", times.start, times.end))
            .unwrap_or_default();
        let cluster_id = format!(
            "{RESTORE_SOURCE_PREFIX}{}:{}{times}",
            backup.uuid,
            backup.first_run().0
        );

        let derived = TopicId::derived(&format!("{cluster_id}:{}", topic.topic_id), name);
        let topic_id = match self.keeps_offsets {
            true if *name == topic.name && times.is_empty() => topic.topic_id,
            true => derived,
            // That target refuses a derived id, which would hide a recreated source. This one includes the topic's own.
            false => TopicId(uuid::Builder::from_random_bytes(derived.0.into_bytes()).into_uuid()),
        };

        // The topic keeps its settings, except for a retention that would delete the old records at once.
        let present = existing.iter().flat_map(|topic| &topic.settings);
        let own = present.filter(|setting| setting.set && !setting.name.starts_with("logferry."));
        let mut settings: BTreeMap<_, _> = own
            .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
            .collect();
        if self.keeps_offsets {
            let recorded = self.settings_of(topic).into_iter().flatten();
            settings.extend(recorded.filter(|(name, _)| EARLY_SETTINGS.contains(&name.as_str())));
        }
        settings.extend(RETENTION.map(|name| (name.to_owned(), "-1".to_owned())));

        let recorded_partitions = self.recorded(topic).map_or(0, |state| state.partitions);
        let present_partitions = existing.map_or(0, |topic| topic.partitions.len());
        SourceTopic {
            name: name.clone(),
            topic_id,
            cluster_id,
            partitions: topic
                .ends
                .len()
                .max(recorded_partitions)
                .max(present_partitions),
            settings: Some(settings.into_iter().collect()),
        }
    }
}

fn refusal(state: RestoreState, name: &TopicName) -> Option<Failure> {
    match state {
        RestoreState::OtherTopic => Some(other_topic()),
        RestoreState::NewCopy => Some(
            Failure::usage(
                "its mirror has begun a new copy, which lacks what the source has deleted",
            )
            .try_this(format!(
                "stop the mirror, run `logferry topics delete {name}`, and repeat the command"
            )),
        ),
        RestoreState::Empty
        | RestoreState::Unfinished
        | RestoreState::Complete
        | RestoreState::Original => None,
    }
}

fn other_topic() -> Failure {
    Failure::usage("a topic of that name exists, and is not from this restore of these runs")
        .try_this(OTHER_TOPIC)
}

/// Reads all of a topic, which checks its files.
async fn count_records(backup: &Backup, topic: &ArchivedTopic) -> Result<u64, Failure> {
    let starts = vec![0; topic.ends.len()];
    let mut deliveries = backup.read(topic, starts, Compression::None);
    let mut records = 0;
    while let Some(delivery) = deliveries.try_next().await? {
        for batch in delivery.iter().flatten() {
            records += u64::from(batch.header().records_count.unsigned_abs());
        }
    }
    Ok(records)
}

fn failure(error: RefillError<loader_pipeline::error::Error>) -> Failure {
    let (exit, error, remedy) = match error {
        RefillError::Source(error) => return error.into(),
        RefillError::Target(error) if error.is_retriable() => (
            Exit::Unavailable,
            error,
            "repeat the command when the cluster is back; it continues where the topic ends",
        ),
        RefillError::Target(error) => (
            Exit::Usage,
            error,
            "if another restore has taken over, let it finish; otherwise remove the cause and repeat the command, or use --into",
        ),
    };
    Failure::new(exit, anyhow!(error)).try_this(remedy)
}
