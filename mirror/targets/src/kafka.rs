//! Any Kafka cluster as a target: the mirror produces each batch again, exactly once.
//!
//! ```text
//!  follow ─► inspect the target topic, create or grow it, and apply the source's settings
//!  look ───► take over a partition; its position is stored as an offset of the group logferry-mirror
//!  append ─► one transaction: the records, and the source offset after them
//! ```
//! - Offsets differ from the source's. Each record keeps its partition number, time, headers and codec.
//! - A starting mirror fences the previous one, partition by partition. The name stored with the offset shows
//!   a fenced mirror whether another one has replaced it (`partition`).
//! - The mirror never changes a topic that is not its copy. The owner of the first partition owns the topic.
//! - A topic that was itself copied from the target is refused: that would create a cycle.

mod offset_map;
mod partition;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use broker_client::description::overrides_default;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use broker_client::protocol::topic_settings::INHERITED_PREFIX;
use broker_client::{Client, CommittedOffset, TopicMetadata, TopicSetting};
use broker_common::causes::in_full;
use broker_common::sync::Mutex;
use mirror::{
    Followed, GroupOffsets, LARGEST_BATCH, SourceTopic, Standing, Target, TargetError,
    is_clusters_own, refuse_circles,
};
use tokio::time::Instant;
use uuid::Uuid;

use self::offset_map::{MAX_EXACT_OFFSETS, OffsetMap};
use self::partition::{PartitionWriter, PositionMetadata, write_error};
use crate::groups;
use crate::renaming::{Naming, name_of_copy};

/// The time that the target's brokers may take to learn of a new topic.
const MADE_WITHIN: Duration = Duration::from_secs(10);
/// The polling interval during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which the mirror reapplies a topic's settings, overriding changes made at the target.
const SET_AGAIN: Duration = Duration::from_secs(3600);

/// A Kafka cluster, as one mirror writes it.
#[derive(Debug, Clone)]
pub struct Kafka {
    inner: Arc<KafkaState>,
    /// See [`Self::with_exact_offsets`].
    exact_offsets: Arc<BTreeMap<i32, BTreeSet<i64>>>,
}

#[derive(Debug)]
struct KafkaState {
    client: Client,
    cluster_id: String,
    source: Client,
    naming: Box<dyn Naming>,
    /// The id of this run of the mirror.
    mirror: Uuid,
    topics: Mutex<BTreeMap<TopicName, FollowedTopic>>,
}

/// A topic that has been followed.
#[derive(Debug, Clone, Default)]
struct FollowedTopic {
    partitions: Vec<KafkaPartition>,
    /// True if this mirror created the topic and has not reported that yet.
    is_new: bool,
    set: Option<AppliedSettings>,
}

/// The settings last applied to a topic.
#[derive(Debug, Clone)]
struct AppliedSettings {
    wanted: Option<TopicSettings>,
    left_out: Vec<String>,
    at: Instant,
}

type TopicSettings = Vec<(String, String)>;

/// A target partition. Two handles are equal if they come from the same takeover.
#[derive(Debug, Clone)]
pub struct KafkaPartition(Arc<PartitionWriter>);

impl PartialEq for KafkaPartition {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Kafka {
    /// The settings that each copy gets, whatever its source has.
    #[doc(hidden)]
    pub const FIXED_SETTINGS: [&str; 5] = [
        "message.timestamp.type",
        "message.timestamp.difference.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.after.max.ms",
        "max.message.bytes",
    ];

    /// The cluster that `client` is connected to, as the target of one mirror.
    #[must_use]
    pub fn new(
        client: &Client,
        cluster_id: &str,
        source: &Client,
        naming: &(impl Naming + Clone),
    ) -> Self {
        Self {
            inner: Arc::new(KafkaState {
                client: client.clone(),
                cluster_id: cluster_id.to_owned(),
                source: source.clone(),
                naming: Box::new(naming.clone()),
                mirror: Uuid::new_v4(),
                topics: Mutex::default(),
            }),
            exact_offsets: Arc::default(),
        }
    }

    /// Makes the translation of these source offsets exact, provided that no batch has records on both sides of one. They are
    /// by partition, so the target must get only one topic. Of too many offsets, it takes the earliest.
    #[doc(hidden)]
    #[must_use]
    pub fn with_exact_offsets(mut self, offsets: BTreeMap<i32, BTreeSet<i64>>) -> Self {
        self.exact_offsets = Arc::new(offsets);
        self
    }

    fn topics(&self) -> MutexGuard<'_, BTreeMap<TopicName, FollowedTopic>> {
        self.inner.topics.lock()
    }

    /// Describes how a topic would be copied, without changing anything.
    ///
    /// # Errors
    /// Gives the reason that it cannot be copied.
    pub async fn check(&self, topic: &SourceTopic) -> Result<String, TargetError> {
        require_topic_id(topic.topic_id)?;
        let name = self.name_of_copy(&topic.name)?;
        let Some(there) = self.find(&name).await? else {
            return Ok(format!("would be created as {name}"));
        };
        Ok(match self.refuse_foreign_data(&there, topic).await? {
            0 => format!("would go into {name}, which exists and is empty"),
            begun => format!("would continue as {name}, with {begun} of its partitions started"),
        })
    }

    /// Refuses a target topic that holds foreign data. Returns the number of partitions already started.
    async fn refuse_foreign_data(
        &self,
        there: &TopicMetadata,
        topic: &SourceTopic,
    ) -> Result<usize, TargetError> {
        let mut begun = 0;
        for partition in self.places(there, topic, there.partitions.len(), 0)? {
            begun += usize::from(partition.0.is_begun().await?);
        }
        Ok(begun)
    }

    /// Returns the name of a topic's copy.
    fn name_of_copy(&self, topic: &TopicName) -> Result<TopicName, TargetError> {
        name_of_copy(&*self.inner.naming, topic)
    }

    /// Looks up a topic at the target.
    async fn find(&self, name: &TopicName) -> Result<Option<TopicMetadata>, TargetError> {
        let found = self.inner.client.topics(Some(std::slice::from_ref(name)));
        let found = found.await.map_err(|error| write_error(&error))?.pop();
        match found.as_ref().and_then(|found| found.error) {
            None => Ok(found),
            Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            Some(code) => {
                let what = format!("the target returned {code} for {name}");
                Err(TargetError::Unavailable(what))
            }
        }
    }

    /// Creates or grows the topic, and waits until the target knows all its partitions. Also returns whether
    /// it is new.
    async fn make(
        &self,
        name: &TopicName,
        mut there: Option<TopicMetadata>,
        partitions: usize,
    ) -> Result<(TopicMetadata, bool), TargetError> {
        let is_enough = |there: &TopicMetadata| there.partitions.len() >= partitions;
        if let Some(there) = there.take_if(|there| is_enough(there)) {
            return Ok((there, false));
        }
        let client = &self.inner.client;
        let count = i32::try_from(partitions).unwrap_or(i32::MAX);
        let is_new = there.is_none();
        let made = if is_new {
            client.create_topic(name, count, -1, &[]).await
        } else {
            client.create_partitions(name, count).await
        };
        made.map_err(|error| making_error(&error))?;
        let end = Instant::now() + MADE_WITHIN;
        while Instant::now() < end {
            if let Some(there) = self.find(name).await?.filter(is_enough) {
                return Ok((there, is_new));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let what = format!("{name} was created, but the target's brokers do not know it yet");
        Err(TargetError::Unavailable(what))
    }

    /// Returns handles for a range of a topic's partitions at the target.
    fn places(
        &self,
        there: &TopicMetadata,
        topic: &SourceTopic,
        count: usize,
        from: usize,
    ) -> Result<Vec<KafkaPartition>, TargetError> {
        let topic_id: Option<TopicId> = there.topic_id;
        let topic_id = topic_id.ok_or_else(|| {
            let what = "the target gives its topics no ids (before Apache Kafka 2.8)";
            TargetError::Refused(what.to_owned())
        })?;
        let note = PositionMetadata {
            source_id: topic.topic_id,
            topic_id,
            mirror: self.inner.mirror,
            offsets: OffsetMap::default(),
            source_cluster: topic.cluster_id.clone(),
        };
        let place = |partition| {
            let client = self.inner.client.clone();
            let exact = self.exact_offsets.get(&partition).into_iter().flatten();
            let exact = exact.copied().take(MAX_EXACT_OFFSETS).collect();
            let place =
                PartitionWriter::new(client, there.name.clone(), partition, note.clone(), exact);
            KafkaPartition(Arc::new(place))
        };
        Ok((0..).take(count).skip(from).map(place).collect())
    }

    /// Applies the source's settings to the copy, and lets it accept all that the source accepted. Returns a
    /// message for each setting that was left out.
    async fn set(
        &self,
        name: &TopicName,
        wanted: Option<&TopicSettings>,
    ) -> Result<Vec<String>, TargetError> {
        let client = &self.inner.client;
        let there = client.topic_settings(name).await;
        let there = there.map_err(|error| write_error(&error))?;
        let (changes, mut left_out) = changes(&there, wanted);
        let changes: Vec<(&str, Option<&str>)> = changes
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        if changes.is_empty() || client.alter_topic_config(name, &changes).await.is_ok() {
            return Ok(left_out);
        }
        // The request is all or nothing, and one refused setting must block neither the others nor the
        // records.
        for change in changes {
            let changed = client.alter_topic_config(name, &[change]).await;
            match changed.map_err(|error| write_error(&error)) {
                Ok(()) => {}
                Err(TargetError::Refused(why)) => left_out.push(format!("{}: {why}", change.0)),
                Err(error) => return Err(error),
            }
        }
        Ok(left_out)
    }
}

/// Judges a failure to create or grow a topic.
///
/// The brokers learn of a change a moment after the controller, so the topic or its partitions may exist although the
/// metadata lacked them. The next attempt finds them, and checks them for foreign data.
fn making_error(error: &broker_client::Error) -> TargetError {
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists | ErrorCode::InvalidPartitions) => {
            TargetError::Unavailable(in_full(error))
        }
        _ => write_error(error),
    }
}

/// Refuses a topic without an id. Its copy would have other offsets, so no record could show that it was recreated.
fn require_topic_id(topic_id: TopicId) -> Result<(), TargetError> {
    let why = "the topic comes from a cluster without topic ids (before Apache Kafka 2.8); copy it to logferry instead";
    match topic_id.is_derived() {
        true => Err(TargetError::Refused(why.to_owned())),
        false => Ok(()),
    }
}

/// Returns the changes to apply, and a message for each wanted setting that the target lacks. Without
/// `wanted`, only the changes that copying requires: records keep their times, however old or new, and
/// batches their size.
fn changes(
    there: &[TopicSetting],
    wanted: Option<&TopicSettings>,
) -> (Vec<(String, Option<String>)>, Vec<String>) {
    let (largest, any_time) = (LARGEST_BATCH.to_string(), i64::MAX.to_string());
    let values = ["CreateTime", &any_time, &any_time, &any_time, &largest];
    let always = Vec::from_iter(Kafka::FIXED_SETTINGS.into_iter().zip(values));
    let (mut changes, mut left_out) = (Vec::new(), Vec::new());
    for setting in there {
        let always = always.iter().find(|(name, _)| *name == setting.name);
        let sent = |name: &str| wanted.into_iter().flatten().find(|(sent, _)| sent == name);
        let inherited = sent(&format!("{INHERITED_PREFIX}{}", setting.name));
        let value = match (always, sent(&setting.name).or(inherited)) {
            (Some((_, value)), _) => Some((*value).to_owned()),
            // An override hides the default, so it counts in its place.
            (None, Some((_, value)))
                if inherited.is_some()
                    && !overrides_default(
                        &setting.name,
                        value,
                        setting.value.as_deref().unwrap_or_default(),
                    ) =>
            {
                continue;
            }
            (None, Some((_, value))) => Some(value.clone()),
            // A setting that the source has dropped must not keep deleting records here.
            (None, None) if setting.set && wanted.is_some() && !is_clusters_own(&setting.name) => {
                None
            }
            (None, None) => continue,
        };
        if value.is_none() || value != setting.value || !setting.set {
            changes.push((setting.name.clone(), value));
        }
    }
    for (name, _) in wanted.into_iter().flatten() {
        let name = name.strip_prefix(INHERITED_PREFIX).unwrap_or(name);
        let is_known = there.iter().any(|setting| setting.name == name);
        if !is_known {
            left_out.push(format!("the target does not know {name}"));
        }
    }
    (changes, left_out)
}

impl Target for Kafka {
    const KEEPS_OFFSETS: bool = false;

    type Partition = KafkaPartition;

    fn cluster_id(&self) -> String {
        self.inner.cluster_id.clone()
    }

    async fn follow(&self, topic: SourceTopic) -> Result<Followed<KafkaPartition>, TargetError> {
        require_topic_id(topic.topic_id)?;
        let name = self.name_of_copy(&topic.name)?;
        let there = self.find(&name).await?;
        let known = self.topics().get(&topic.name).cloned();
        let is_of = |known: &FollowedTopic, there: &TopicMetadata| {
            let note = known.partitions.first().map(|first| first.0.note());
            note.is_some_and(|note| {
                (Some(note.topic_id), note.source_id) == (there.topic_id, topic.topic_id)
            })
        };
        let known = known.filter(|known| there.as_ref().is_some_and(|there| is_of(known, there)));
        if known.is_none() {
            // This check comes before any change.
            if let Some(there) = &there {
                self.refuse_foreign_data(there, &topic).await?;
            }
        }
        let (there, is_new) = self.make(&name, there, topic.partitions).await?;
        let mut known = known.unwrap_or_default();
        let before = known.partitions.len();
        let more = self.places(&there, &topic, topic.partitions, before)?;
        known.partitions.extend(more);
        known.is_new |= is_new;
        self.topics().insert(topic.name.clone(), known.clone());
        if let Some(first) = known.partitions.first() {
            first.0.look().await?;
        }
        if known.set.is_none() {
            // If two mirrors start at once in opposite directions, at least one sees the other here.
            let (source, cluster_id) = (&self.inner.source, &self.inner.cluster_id);
            refuse_circles(source, cluster_id, &topic.name, topic.partitions).await?;
        }
        let is_set =
            |set: &AppliedSettings| set.wanted == topic.settings && set.at.elapsed() < SET_AGAIN;
        let set = match known.set.take().filter(is_set) {
            Some(set) => set,
            None => AppliedSettings {
                left_out: self.set(&name, topic.settings.as_ref()).await?,
                wanted: topic.settings.clone(),
                at: Instant::now(),
            },
        };
        let left_out = set.left_out.clone();
        known.set = Some(set);
        let is_new = std::mem::take(&mut known.is_new);
        self.topics().insert(topic.name.clone(), known.clone());
        for partition in &known.partitions {
            partition.0.keep().await;
        }
        Ok(Followed {
            partitions: known.partitions.into_iter().map(Ok).collect(),
            is_new,
            left_out,
        })
    }

    async fn look(&self, at: &KafkaPartition) -> Result<Standing, TargetError> {
        let position = at.0.look().await?;
        Ok(Standing {
            log_start_offset: 0,
            log_end_offset: position.offset,
            leader_epoch: position.leader_epoch,
        })
    }

    async fn append(
        &self,
        to: &KafkaPartition,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, TargetError> {
        to.0.append(&batches).await
    }

    async fn begin_at(&self, to: &KafkaPartition, offset: i64) -> Result<(), TargetError> {
        to.0.begin_at(offset).await
    }

    async fn settings_of_copy(
        &self,
        topic: &TopicName,
    ) -> Result<Option<Vec<TopicSetting>>, TargetError> {
        let name = self.name_of_copy(topic)?;
        if self.find(&name).await?.is_none() {
            return Ok(None);
        }
        let settings = self.inner.client.topic_settings(&name).await;
        let settings = settings.map_err(|error| write_error(&error))?;
        // A topic is created before it gets its settings, which always include this one.
        let is_configured = settings
            .iter()
            .any(|setting| setting.set && setting.name == "message.timestamp.type");
        Ok(is_configured.then_some(settings))
    }

    fn read_copy(&self, topic: &TopicName, partition: i32) -> mirror::CopyBatches {
        match self.name_of_copy(topic) {
            Ok(name) => mirror::read_log(self.inner.client.clone(), name, partition),
            Err(error) => Box::pin(futures::stream::iter([Err(error)])),
        }
    }

    async fn has_foreign_records(&self, at: &KafkaPartition) -> Result<bool, TargetError> {
        at.0.has_foreign_records().await
    }

    fn is_fenced(&self) -> bool {
        self.topics()
            .values()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.0.is_fenced())
    }

    async fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<bool, TargetError> {
        self.move_group(group, offsets, &[]).await
    }

    /// Translates the offsets so that the group misses no record: they differ between source and target.
    async fn move_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
        own_metadata: &[String],
    ) -> Result<bool, TargetError> {
        let mut there = GroupOffsets::new();
        for ((topic, partition), at) in offsets {
            let topics = self.topics();
            let partitions = topics.get(topic).map(|known| known.partitions.as_slice());
            let index = usize::try_from(*partition).unwrap_or(usize::MAX);
            let place = partitions.and_then(|partitions| partitions.get(index));
            if let Some(offset) = place.and_then(|place| place.0.translate(at.offset)) {
                let at = CommittedOffset {
                    offset,
                    ..at.clone()
                };
                there.insert((self.name_of_copy(topic)?, *partition), at);
            }
        }
        let has_all = there.len() == offsets.len();
        Ok(groups::place(&self.inner.client, group, &there, own_metadata).await? && has_all)
    }

    /// Does nothing: the target's own retention deletes records.
    async fn advance_log_start(&self, _: &KafkaPartition, _: i64) -> Result<(), TargetError> {
        std::future::ready(Ok(())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(name: &str, value: &str, set: bool) -> TopicSetting {
        TopicSetting {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            set,
        }
    }

    #[test]
    fn copies_are_set_as_their_source_and_for_all_that_it_has_accepted() {
        let there = [
            setting("cleanup.policy", "delete", false),
            setting("retention.ms", "1000", true),
            setting("segment.bytes", "7", true),
            setting("min.insync.replicas", "2", true),
            setting("message.timestamp.type", "LogAppendTime", false),
            setting("segment.ms", "7", false),
            setting("retention.bytes", "-1", false),
            setting("max.message.bytes", &LARGEST_BATCH.to_string(), true),
        ];
        let wanted = [
            ("cleanup.policy", "compact"),
            ("logferry.inherited.retention.bytes", "7"),
            ("logferry.inherited.segment.ms", "8"),
            ("logferry.visibility", "flushed"),
            ("message.timestamp.type", "LogAppendTime"),
            ("segment.bytes", "7"),
        ];
        let wanted = wanted.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (changes_there, left_out) = changes(&there, Some(&wanted.to_vec()));
        let expected = [
            ("cleanup.policy", Some("compact")),
            ("retention.ms", None),
            ("message.timestamp.type", Some("CreateTime")),
            ("segment.ms", Some("8")),
        ];
        let expected =
            expected.map(|(name, value)| (name.to_owned(), value.map(ToOwned::to_owned)));
        assert_eq!(changes_there, expected);
        assert_eq!(left_out, ["the target does not know logferry.visibility"]);
        let (changes_there, _) = changes(&there, None);
        assert_eq!(changes_there, [expected[2].clone()]);
    }

    #[test]
    fn a_topic_that_the_metadata_lacked_is_looked_up_again() {
        let is_retried = |code| {
            let error = broker_client::Error::Kafka {
                operation: "CreateTopicsRequest",
                code,
                topic: None,
                partition: None,
                message: None,
            };
            making_error(&error).is_retriable()
        };
        assert!(is_retried(ErrorCode::TopicAlreadyExists));
        assert!(is_retried(ErrorCode::InvalidPartitions));
        assert!(!is_retried(ErrorCode::TopicAuthorizationFailed));
    }
}
