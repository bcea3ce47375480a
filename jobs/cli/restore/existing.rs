//! Judges a topic that a restore finds under its name, and makes way if that is empty.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::Record;
use broker_client::protocol::topic_settings::{MIRROR, RESTORED_ENDS};
use broker_client::{Client, FetchOptions, IsolationLevel, TopicSetting};
use loader_dataset::topic_states::is_of_registry;
use loader_job::{Exit, Failure};
use loader_pipeline::maintenance::restore::ArchivedTopic;
use mirror::{LARGEST_BATCH, SourceTopic};

/// The pause between two looks at a deleted topic, and the most looks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLLS: usize = 200;

/// The progress of this restore in the destination topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreState {
    /// The topic is another one, but has never had a record that matters.
    Empty,
    Unfinished,
    Complete,
    /// The topic is the one that the backup was loaded from, and each partition reaches the backup's end.
    Original,
    /// A mirror has made the copy anew before the restore could.
    NewCopy,
    OtherTopic,
}

pub(super) struct ExistingTopic {
    id: Option<TopicId>,
    pub(super) partitions: Vec<i32>,
    pub(super) settings: Vec<TopicSetting>,
}

impl ExistingTopic {
    pub(super) async fn find(client: &Client, name: &TopicName) -> Result<Option<Self>, Failure> {
        let mut topics = client.topics(Some(std::slice::from_ref(name))).await?;
        match topics.pop() {
            Some(topic) if topic.error != Some(ErrorCode::UnknownTopicOrPartition) => {
                if let Some(one) = topic.partitions.iter().find(|one| one.leader.is_none()) {
                    let problem = anyhow!("{name}-{} has no leader", one.partition);
                    return Err(Failure::new(Exit::Unavailable, problem).try_this(format!(
                        "repeat the command once it has one. If its disk is lost, first run `logferry topics delete {name}`, which also deletes its other partitions"
                    )));
                }
                Ok(Some(Self {
                    id: topic.topic_id,
                    partitions: topic.partitions.iter().map(|one| one.partition).collect(),
                    settings: client.topic_settings(name).await?,
                }))
            }
            _ => Ok(None),
        }
    }

    /// Judges a topic of a logferry broker. `completion` has the settings with which this restore ends, and `copied_from`
    /// the source of the copy that it then is.
    pub(super) async fn state(
        &self,
        client: &Client,
        wanted: &SourceTopic,
        completion: &[(&str, Option<&str>)],
        copied_from: Option<&str>,
    ) -> Result<RestoreState, Failure> {
        let setting =
            |name| TopicSetting::value_in(&self.settings, name).filter(|value| !value.is_empty());
        let is_same = self.id == Some(wanted.topic_id);
        let is_complete = completion
            .iter()
            .all(|(name, value)| setting(name) == *value);
        Ok(match setting(MIRROR) {
            source @ Some(_) if source == copied_from && is_same => match setting(RESTORED_ENDS) {
                None => RestoreState::NewCopy,
                Some(_) if is_complete => RestoreState::Complete,
                Some(_) => RestoreState::OtherTopic,
            },
            Some(source) if source != wanted.cluster_id => RestoreState::OtherTopic,
            Some(_) if is_same => RestoreState::Unfinished,
            None if is_same && is_complete => RestoreState::Complete,
            _ if self.is_empty(client, &wanted.name).await? => RestoreState::Empty,
            _ => RestoreState::OtherTopic,
        })
    }

    /// Returns true if this is the topic that was loaded, and each partition reaches the backup's end.
    pub(super) async fn is_original(
        &self,
        client: &Client,
        archived: &ArchivedTopic,
    ) -> Result<bool, Failure> {
        // A topic that was restored since the last load has the old id too, but may have other records at its offsets.
        let present_restore = TopicSetting::value_in(&self.settings, RESTORED_ENDS);
        let state = archived.state.as_ref();
        let loaded_restore = state.and_then(|state| state.restored_ends.as_deref());
        if self.id != Some(archived.topic_id)
            || TopicSetting::is_being_restored(&self.settings)
            || present_restore.unwrap_or_default() != loaded_restore.unwrap_or_default()
        {
            return Ok(false);
        }

        let ends = self.ends(client, &archived.name).await?;
        let mut loaded = (0..).zip(&archived.ends);
        Ok(loaded.all(|(partition, end)| ends.get(&partition) >= Some(end)))
    }

    async fn is_empty(&self, client: &Client, name: &TopicName) -> Result<bool, Failure> {
        let is_unused = self.ends(client, name).await?.values().all(|end| *end == 0);
        Ok(is_unused || self.has_only_noops(client, name).await?)
    }

    /// Returns true for the topic of a schema registry that has started, but has stored nothing yet.
    pub(super) async fn has_only_noops(
        &self,
        client: &Client,
        name: &TopicName,
    ) -> Result<bool, Failure> {
        if !is_of_registry(name) || self.partitions != [0] {
            return Ok(false);
        }
        let isolation = IsolationLevel::ReadUncommitted;
        let mut logs = client.log_ranges(name, &[0], isolation).await?;
        let log = logs.remove(&0).transpose()?.unwrap_or_default();

        let options = FetchOptions {
            isolation,
            prefetch_bytes: None,
        };
        let mut batches = client.fetch_range(name.clone(), 0, log, options);
        let mut has_records = false;
        while let Some(fetched) = batches.next().await? {
            let Ok(records) = fetched.batch.records(LARGEST_BATCH) else {
                return Ok(false);
            };
            if !records
                .iter()
                .all(|record| record.is_ok_and(|record| is_noop(&record)))
            {
                return Ok(false);
            }
            has_records = true;
        }
        Ok(has_records)
    }

    async fn ends(&self, client: &Client, name: &TopicName) -> Result<BTreeMap<i32, i64>, Failure> {
        let isolation = IsolationLevel::ReadUncommitted;
        let logs = client.log_ranges(name, &self.partitions, isolation).await?;
        let ends = logs.into_iter();
        ends.map(|(partition, log)| Ok((partition, log?.end)))
            .collect()
    }

    /// Deletes an empty topic, because the restored one needs its old id. Returns false if a producer was faster.
    pub(super) async fn delete_if_empty(
        &self,
        client: &Client,
        wanted: &SourceTopic,
    ) -> Result<bool, Failure> {
        // As a copy, the topic takes no more records, and no client creates it again by asking for it.
        let name = &wanted.name;
        client
            .alter_topic_config(name, &[(MIRROR, Some(&wanted.cluster_id))])
            .await?;
        let delete = async {
            if !self.is_empty(client, name).await? {
                return Ok(false);
            }
            client.delete_topic(name).await?;
            Ok::<_, Failure>(true)
        };
        let deleted = delete.await;
        if !matches!(deleted, Ok(true)) {
            let reopened = client.alter_topic_config(name, &[(MIRROR, None)]).await;
            deleted?;
            reopened?;
            return Ok(false);
        }

        self.await_deletion(client, name).await?;
        Ok(true)
    }

    /// Waits for the other brokers of a cluster, which learn of a deletion a moment later.
    pub(super) async fn await_deletion(
        &self,
        client: &Client,
        name: &TopicName,
    ) -> Result<(), Failure> {
        for _ in 0..MAX_POLLS {
            let topics = client.topics(Some(std::slice::from_ref(name))).await?;
            if topics.iter().all(|topic| topic.topic_id != self.id) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns true for the record that Confluent's registry writes to find its topic's end. One with a value holds an id.
fn is_noop(record: &Record<'_>) -> bool {
    let key = serde_json::from_slice::<serde_json::Value>(record.key.unwrap_or_default());
    record.value.is_none()
        && key.is_ok_and(|key| key.get("keytype").is_some_and(|kind| kind == "NOOP"))
}
