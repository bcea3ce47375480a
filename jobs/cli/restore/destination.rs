//! Writes a dataset's topic into a cluster, as a mirror writes its copy.

use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::anyhow;
use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{InvalidTopicName, TopicId, TopicName};
use broker_client::protocol::record::Compression;
use broker_client::protocol::topic_settings::{
    MIRROR, RESTORE_SOURCE_PREFIX, RESTORED_ENDS, RESTORED_FIRST_RUN,
};
use broker_client::{Client, TopicSetting};
use futures::TryStreamExt;
use loader_job::{Exit, Failure};
use loader_pipeline::joined;
use loader_pipeline::maintenance::restore::{ArchivedTopic, Backup};
use mirror::{Refill, RefillError, SourceTopic, TargetError};
use mirror_targets::{Ends, Kafka, Naming, Remote};
use tokio_util::sync::CancellationToken;

use super::Restore;

const RETENTION: [&str; 2] = ["retention.ms", "retention.bytes"];
const OTHER_TOPIC: &str = "choose another name with --into or another topic with --topic, or delete it; to continue a restore, repeat its options, with fixed times";

pub(super) struct Destination<'a> {
    client: Client,
    options: &'a Restore,
    patience: Duration,
    pub(super) cluster_id: String,
    pub(super) keeps_offsets: bool,
}

/// The progress of this restore in the destination topic.
enum RestoreState {
    Unfinished,
    Complete,
    OtherTopic,
}

struct ExistingTopic {
    id: Option<TopicId>,
    settings: Vec<TopicSetting>,
}

impl ExistingTopic {
    /// Judges a topic of a logferry broker. `completion` has the settings with which this restore ends.
    fn state(&self, wanted: &SourceTopic, completion: &[(&str, Option<&str>)]) -> RestoreState {
        if self.id != Some(wanted.topic_id) {
            return RestoreState::OtherTopic;
        }

        let setting =
            |name| TopicSetting::value_in(&self.settings, name).filter(|value| !value.is_empty());
        let is_complete = completion
            .iter()
            .all(|(name, value)| setting(name) == *value);
        match setting(MIRROR) {
            Some(source) if source == wanted.cluster_id => RestoreState::Unfinished,
            None if is_complete => RestoreState::Complete,
            _ => RestoreState::OtherTopic,
        }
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

    /// Returns the number of records that it has written; `None` if the topic was complete and open to producers.
    pub(super) async fn fill(
        &self,
        backup: &Backup,
        topic: &ArchivedTopic,
        name: &TopicName,
    ) -> Result<Option<u64>, Failure> {
        let existing = self.find_topic(name).await?;
        let settings = existing.as_ref().map_or(&[][..], |topic| &topic.settings);
        let wanted = self.describe(backup, topic, name, settings);
        let kafka = Kafka::new(&self.client, &self.cluster_id, &self.client, &SameName);

        let ends = joined(&topic.ends, ",");
        let first_run = self.options.from_run.0.to_string();
        let completion = [
            (RESTORED_ENDS, Some(&*ends)),
            (RESTORED_FIRST_RUN, Some(&*first_run)),
        ];

        let state = match existing {
            None => RestoreState::Unfinished,
            Some(existing) if self.keeps_offsets => existing.state(&wanted, &completion),
            Some(_) => match kafka.check(&wanted).await {
                Err(TargetError::Refused(_)) => RestoreState::OtherTopic,
                _ => RestoreState::Unfinished,
            },
        };
        match state {
            RestoreState::Unfinished => {}
            RestoreState::Complete => return Ok(None),
            RestoreState::OtherTopic => {
                let problem =
                    "a topic of that name exists, and is not from this restore of these runs";
                return Err(Failure::usage(problem).try_this(OTHER_TOPIC));
            }
        }
        if self.options.change.dry_run {
            return count_records(backup, topic).await.map(Some);
        }

        let rate = self.options.rate.and_then(|rate| NonZeroU64::new(rate.0));
        let refill = Refill::new(wanted, rate, self.patience);
        let read = |starts| backup.read(topic, starts, self.options.compression);
        if !self.keeps_offsets {
            let records = Box::pin(refill.run(&kafka, read)).await.map_err(failure)?;
            return Ok(Some(records));
        }

        let remote = Remote::new(
            self.client.clone(),
            self.cluster_id.clone(),
            0,
            Ends::new(CancellationToken::new()),
        );
        let records = Box::pin(refill.run(&remote, read)).await.map_err(failure)?;

        // The topic opens to producers last. An open topic without the note of completion would be taken for another one.
        self.client.alter_topic_config(name, &completion).await?;
        self.client
            .alter_topic_config(name, &[(MIRROR, None)])
            .await?;
        Ok(Some(records))
    }

    async fn find_topic(&self, name: &TopicName) -> Result<Option<ExistingTopic>, Failure> {
        let mut topics = self.client.topics(Some(std::slice::from_ref(name))).await?;
        match topics.pop() {
            Some(topic) if topic.error != Some(ErrorCode::UnknownTopicOrPartition) => {
                let settings = self.client.topic_settings(name).await?;
                Ok(Some(ExistingTopic {
                    id: topic.topic_id,
                    settings,
                }))
            }
            _ => Ok(None),
        }
    }

    /// The source's name and the id of a copy depend on the selection, so that another selection cannot continue it.
    fn describe(
        &self,
        backup: &Backup,
        topic: &ArchivedTopic,
        name: &TopicName,
        present: &[TopicSetting],
    ) -> SourceTopic {
        let selection = self.options.selection();
        let times = selection
            .times_ms
            .map(|times| format!(":{}:{}", times.start, times.end))
            .unwrap_or_default();
        let cluster_id = format!(
            "{RESTORE_SOURCE_PREFIX}{}:{}{times}",
            backup.uuid, selection.first_run.0
        );

        let derived = TopicId::derived(&format!("{cluster_id}:{}", topic.topic_id), name);
        let topic_id = match self.keeps_offsets {
            true if *name == topic.name && times.is_empty() => topic.topic_id,
            true => derived,
            // That target refuses a derived id, which would hide a recreated source. This one includes the topic's own.
            false => TopicId(uuid::Builder::from_random_bytes(derived.0.into_bytes()).into_uuid()),
        };

        // The topic keeps its settings, except for a retention that would delete the old records at once.
        let own = present.iter().filter(|setting| {
            setting.set
                && !setting.name.starts_with("logferry.")
                && !RETENTION.contains(&&*setting.name)
        });
        let mut settings = Vec::from_iter(
            own.filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?))),
        );
        settings.extend(RETENTION.map(|name| (name.to_owned(), "-1".to_owned())));

        SourceTopic {
            name: name.clone(),
            topic_id,
            cluster_id,
            partitions: topic.ends.len(),
            settings: Some(settings),
        }
    }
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
