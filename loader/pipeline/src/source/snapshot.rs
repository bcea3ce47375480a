//! A snapshot of the source for planning: partition leaders, and the start and end of each log.
//!
//! This module only queries; [`crate::run::planner`] decides. An unavailable partition is recorded as such, and its
//! offsets are never guessed.

mod copy_gaps;
mod dataset_start;
mod earlier_positions;
mod freshness;
mod loss_search;
mod replaced_topics;

use std::collections::{BTreeMap, BTreeSet};

use broker_client::description::TopicDescription;
use broker_client::protocol::copies::{CopyGap, CopyGaps, Freshness};
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::topic_settings::MIRROR_GAPS;
use broker_client::selection::Selection;
use broker_client::{Client, ListedOffset, OffsetSpec, TopicMetadata, TopicOrigin, TopicSetting};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use loader_dataset::manifest::{GapReason, LeftOut, Manifest, PartitionState};
use loader_dataset::plan::Isolation;

pub use self::freshness::StaleCopy;
pub use super::continuity::LogOffsets;
use super::continuity::PositionChecker;
use super::known_positions::KnownPositions;
use crate::error::{Error, config};
use crate::job::clients::isolation;
use crate::job::{EndAt, JobConfig, StartAt};
use crate::source::start_offsets;

/// The maximum number of positions checked concurrently. Each check holds one record batch.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// The topics that are looked up at once, each with its own checks and its own buffer for shared fetches.
const MAX_CONCURRENT_TOPICS: usize = 4;

/// The state of the source.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SourceSnapshot {
    /// Cluster id.
    pub cluster_id: String,
    /// The job's topics that exist, in the job's order.
    pub topics: Vec<TopicSnapshot>,
    /// The job's topics that do not exist.
    pub missing: Vec<TopicName>,
    /// The dataset's topics that neither the job nor the source has any more. Queried only for completeness.
    pub retired: Vec<TopicName>,
}

impl SourceSnapshot {
    /// Refuses a source that lacks one of the job's topics.
    pub(crate) fn without_missing(self) -> Result<Self, Error> {
        if self.missing.is_empty() {
            Ok(self)
        } else {
            Err(Error::UnknownTopics {
                topics: self.missing,
            })
        }
    }

    /// Matches a run's positions with the topics. `continued` is the cluster that the job continues.
    pub(crate) fn positions<'a>(
        &self,
        states: &'a [PartitionState],
        continued: Option<&str>,
    ) -> KnownPositions<'a> {
        let topics = self
            .topics
            .iter()
            .map(|topic| (&topic.topic, topic.topic_id));
        KnownPositions::new(states, &self.cluster_id, continued, topics)
    }

    /// Returns the id of the cluster that a topic's producers write.
    pub(crate) fn original_cluster<'a>(&'a self, topic: &'a TopicSnapshot) -> &'a String {
        topic
            .origin
            .as_ref()
            .map_or(&self.cluster_id, |origin| &origin.cluster_id)
    }

    /// Returns the value of the column `_cluster` for each topic.
    pub(crate) fn clusters(&self, job: &JobConfig) -> BTreeMap<String, String> {
        let of_topic = |topic: &TopicSnapshot| {
            let id = self.original_cluster(topic);
            (
                topic.topic.to_string(),
                job.source.cluster_names.get(id).unwrap_or(id).clone(),
            )
        };
        self.topics.iter().map(of_topic).collect()
    }

    /// Returns the partitions whose logs could not be queried.
    pub(crate) fn unavailable(&self) -> impl Iterator<Item = LeftOut> {
        self.topics.iter().flat_map(|topic| {
            topic.partitions.iter().filter_map(|p| {
                let reason = p.offsets.clone().err()?;
                Some(LeftOut {
                    topic: topic.topic.clone(),
                    partition: p.partition,
                    reason,
                })
            })
        })
    }

    /// Returns every available log with its topic and partition.
    pub(crate) fn logs(&self) -> impl Iterator<Item = (&TopicSnapshot, i32, &LogOffsets)> {
        self.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(move |p| Some((topic, p.partition, p.offsets.as_ref().ok()?)))
        })
    }
}

/// One topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicSnapshot {
    /// Name.
    pub topic: TopicName,
    /// Topic id, if the cluster supports them.
    pub topic_id: Option<TopicId>,
    /// True if `cleanup.policy` is known to contain `compact`, so that offsets may lack records.
    pub compacted: bool,
    /// True if the job is a backup, and an application deletes the records that it has processed. They are then no loss.
    pub is_purged: bool,
    /// Partitions by number.
    pub partitions: Vec<PartitionSnapshot>,
    /// The topic that producers write, if this one is known to be a copy.
    pub origin: Option<TopicOrigin>,
    /// The offsets that a copy lacks because its source deleted them first.
    pub gaps: Vec<CopyGap>,
}

impl TopicSnapshot {
    pub(crate) fn has_partition(&self, partition: i32) -> bool {
        self.partitions
            .iter()
            .any(|found| found.partition == partition)
    }

    /// Returns true if a load passes over such a gap without the operator's consent.
    pub(crate) fn excuses(&self, gap: GapReason) -> bool {
        self.is_purged && gap == GapReason::Retention
    }

    /// The name that the topic has for its producers.
    pub(crate) fn original_name(&self) -> &TopicName {
        self.origin
            .as_ref()
            .map_or(&self.topic, |origin| &origin.topic)
    }
}

/// One partition.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PartitionSnapshot {
    /// Partition.
    pub partition: i32,
    /// Its offsets, or the reason that they are unavailable (no leader).
    pub offsets: Result<LogOffsets, String>,
}

/// Takes a snapshot of the source.
///
/// # Errors
/// Fails if the cluster as a whole cannot be queried. A partition without a leader is not an error.
pub async fn take(
    client: &Client,
    job: &JobConfig,
    topics: &[TopicName],
    previous: Option<&Manifest>,
    complete_at_ms: Option<i64>,
) -> Result<SourceSnapshot, Error> {
    client.require_supported_version().await?;
    let (cluster, found) = futures::try_join!(
        client.cluster().boxed(),
        client.topics(Some(topics)).boxed()
    )?;
    let Some(cluster_id) = cluster.cluster_id else {
        return Err(config(
            "the brokers report no cluster id, which is required to track positions".to_owned(),
        ));
    };
    let mut snapshot = SourceSnapshot {
        cluster_id,
        ..SourceSnapshot::default()
    };
    let known = KnownPositions::new(
        previous.map_or(&[], |manifest| &manifest.partitions),
        &snapshot.cluster_id,
        job.source.continues_cluster.as_deref(),
        found.iter().map(|topic| (&topic.name, topic.topic_id)),
    );
    let lookup = &OffsetLookup {
        client,
        job,
        cluster_id: &snapshot.cluster_id,
        known: &known,
        complete_at_ms,
    };
    let mut lookups = Vec::new();
    for metadata in found {
        match metadata.error {
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
                snapshot.missing.push(metadata.name);
            }
            Some(code) => {
                return Err(Error::Source(broker_client::Error::Kafka {
                    operation: "Metadata",
                    code,
                    topic: Some(metadata.name),
                    partition: None,
                    message: None,
                }));
            }
            None => lookups.push(async move { lookup.topic(&metadata).await }.boxed()),
        }
    }
    snapshot.topics = futures::stream::iter(lookups)
        .buffered(MAX_CONCURRENT_TOPICS)
        .try_collect()
        .await?;
    if let Some(previous) = previous.filter(|_| complete_at_ms.is_some()) {
        snapshot.retired = retired_topics(client, job, previous).boxed().await?;
    }
    Ok(snapshot)
}

/// A topic that still exists may be another job's, and a deleted one that the job selects may be a copy that returns.
async fn retired_topics(
    client: &Client,
    job: &JobConfig,
    previous: &Manifest,
) -> Result<Vec<TopicName>, Error> {
    let selection = Selection::new(&job.source.topics, &job.source.exclude)
        .map_err(|error| config(error.to_string()))?;
    let loaded = BTreeSet::from_iter(previous.partitions.iter().map(|state| &state.key.topic));
    let unselected = Vec::from_iter(
        loaded
            .into_iter()
            .filter(|topic| !selection.takes_name(topic))
            .cloned(),
    );
    if unselected.is_empty() {
        return Ok(unselected);
    }
    let found = client.topics(Some(&unselected)).await?.into_iter();
    Ok(found
        .filter(|topic| topic.error == Some(ErrorCode::UnknownTopicOrPartition))
        .map(|topic| topic.name)
        .collect())
}

struct OffsetLookup<'a> {
    client: &'a Client,
    job: &'a JobConfig,
    cluster_id: &'a str,
    known: &'a KnownPositions<'a>,
    complete_at_ms: Option<i64>,
}

type LookupResults = BTreeMap<i32, Result<ListedOffset, broker_client::Error>>;

impl OffsetLookup<'_> {
    async fn topic(&self, metadata: &TopicMetadata) -> Result<TopicSnapshot, Error> {
        let topic = &metadata.name;
        let all: Vec<i32> = metadata.partitions.iter().map(|p| p.partition).collect();
        let led = metadata.partitions.iter().filter(|p| p.leader.is_some());
        let led: Vec<i32> = led.map(|p| p.partition).collect();
        let is_new = all.iter().all(|p| self.known.get(topic, *p).is_none());
        let new: &[i32] = if is_new { &led } else { &[] };

        let ((mut earliest, mut ends), sizes, settings) = futures::try_join!(
            self.bounds(topic, &led).boxed(),
            self.sizes(topic).map(Ok).boxed(),
            readable_settings(self.client, topic).boxed(),
        )?;
        // These answers must be at least as new as the ends.
        let (mut starts, mut complete, mut job_ends, mut checked) = futures::try_join!(
            self.starts(topic, new, &all, &earliest).boxed(),
            self.list_at(topic, &led, self.complete_at_ms).boxed(),
            self.job_ends(metadata, &led).boxed(),
            self.check_positions(metadata).map(Ok).boxed(),
        )?;
        let settings = settings.unwrap_or_default();
        let description = TopicDescription::new(topic, &settings);

        let mut partitions = Vec::with_capacity(all.len());
        for &partition in &all {
            let offsets = match (ends.remove(&partition), earliest.remove(&partition)) {
                (Some(end), Some(first)) => {
                    let answers = LogAnswers {
                        first,
                        end,
                        continuity: checked
                            .remove(&partition)
                            .transpose()
                            .map(Option::unwrap_or_default),
                        start_at: starts.remove(&partition).transpose(),
                        end_at: job_ends.remove(&partition).transpose(),
                        complete_until: complete.remove(&partition).transpose(),
                    };
                    match answers.offsets(sizes.get(&partition).copied()) {
                        Ok(offsets) => Ok(LogOffsets {
                            restored_end: description.restored_end(partition),
                            ..offsets
                        }),
                        Err(error) => Err(unplannable(error)?),
                    }
                }
                (None, _) | (_, None) => Err("the partition has no leader".to_owned()),
            };
            partitions.push(PartitionSnapshot { partition, offsets });
        }
        self.warn_if_held_back(topic, &partitions).await;
        if is_new && self.job.source.start.is_takeover() {
            all_or_none(&mut partitions);
        }
        Ok(TopicSnapshot {
            topic: topic.clone(),
            topic_id: metadata.topic_id,
            compacted: description.is_compacted(),
            is_purged: self.job.backup.is_some() && description.is_purged(),
            origin: TopicOrigin::of_copy(topic, &settings),
            gaps: CopyGaps::from_setting(description.value(MIRROR_GAPS))
                .as_slice()
                .to_vec(),
            partitions,
        })
    }

    /// Returns the starts and the ends of logs. Unlike `log_ranges`, it keeps the epochs.
    async fn bounds(
        &self,
        topic: &TopicName,
        partitions: &[i32],
    ) -> Result<(LookupResults, LookupResults), Error> {
        let list = |at| self.list(topic, partitions, at).boxed();
        let (starts, ends) = futures::try_join!(
            list(OffsetSpec::Earliest),
            self.fresh_ends(topic, partitions).boxed()
        )?;
        // A deletion between the two answers can put a start after its end.
        let is_reversed = starts
            .values()
            .zip(ends.values())
            .any(|both| matches!(both, (Ok(start), Ok(end)) if start.offset > end.offset));
        Ok((
            starts,
            if is_reversed {
                list(OffsetSpec::Latest).await?
            } else {
                ends
            },
        ))
    }

    async fn check_positions(
        &self,
        metadata: &TopicMetadata,
    ) -> BTreeMap<i32, broker_client::Result<LogOffsets>> {
        let led = metadata.partitions.iter().filter(|p| p.leader.is_some());
        let (states, partitions): (Vec<_>, Vec<_>) = led
            .filter_map(|found| Some((self.known.get(&metadata.name, found.partition)?, found)))
            .filter(|(state, _)| !state.is_of_other_topic(metadata.topic_id))
            .unzip();
        let checker =
            &PositionChecker::new(self.client, self.cluster_id, &metadata.name).expecting(&states);
        let mut answers = Vec::new();
        for (state, found) in states.into_iter().zip(partitions) {
            answers.push(async move {
                (
                    found.partition,
                    checker.evidence(state, found.leader_epoch, None).await,
                )
            });
        }
        futures::stream::iter(answers)
            .buffer_unordered(MAX_CONCURRENT_CHECKS)
            .collect()
            .await
    }

    /// Warns if a partition has nothing to load only because a transaction is open.
    async fn warn_if_held_back(&self, topic: &TopicName, partitions: &[PartitionSnapshot]) {
        if self.job.source.isolation != Isolation::ReadCommitted {
            return;
        }
        let idle = partitions.iter().filter_map(|p| {
            let log = p.offsets.as_ref().ok()?;
            let loaded = self
                .known
                .get(topic, p.partition)
                .map_or(log.earliest, |state| state.end);
            (loaded == log.end).then_some((p.partition, log.end))
        });
        self.client
            .warn_of_open_transactions(topic, &idle.collect())
            .await;
    }

    /// Returns the log sizes. They only affect task sizes, so a broker that does not report them is not an
    /// error.
    async fn sizes(&self, topic: &TopicName) -> BTreeMap<i32, u64> {
        match self.client.partition_sizes(topic).await {
            Ok(sizes) => sizes,
            Err(error) if error.is_denied() => BTreeMap::new(),
            Err(error) => {
                tracing::warn!(%topic, %error, "log sizes are unknown, so task sizes are estimated");
                BTreeMap::new()
            }
        }
    }

    async fn list(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        at: OffsetSpec,
    ) -> Result<LookupResults, Error> {
        if partitions.is_empty() {
            return Ok(LookupResults::new());
        }
        let isolation = isolation(self.job.source.isolation);
        Ok(self
            .client
            .list_offsets(topic, partitions, at, isolation)
            .await?)
    }

    /// Finds the first record with this timestamp or a later one, if there is a timestamp.
    async fn list_at(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        time_ms: Option<i64>,
    ) -> Result<LookupResults, Error> {
        match time_ms {
            Some(time_ms) => {
                self.list(topic, partitions, OffsetSpec::Timestamp(time_ms.max(0)))
                    .await
            }
            None => Ok(LookupResults::new()),
        }
    }

    /// Resolves the job's `end`. An offset is negative until a record has reached its time.
    async fn job_ends(
        &self,
        topic: &TopicMetadata,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, broker_client::Result<i64>>, Error> {
        Ok(match &self.job.source.end {
            None => BTreeMap::new(),
            Some(EndAt::Time(time)) => {
                let listed = self
                    .list_at(&topic.name, partitions, Some(time.as_millisecond()))
                    .await?;
                listed
                    .into_iter()
                    .map(|(p, answer)| (p, answer.map(|at| at.offset)))
                    .collect()
            }
            Some(EndAt::Dataset(location)) => {
                let starts =
                    dataset_start::offsets(self.client, self.job, location, self.cluster_id, topic)
                        .await?;
                for own in self.known.of_topic(&topic.name) {
                    if let Some(start) = starts
                        .get(&own.key.partition)
                        .filter(|start| **start < own.end)
                    {
                        tracing::warn!(
                            "{} is at offset {}, but the dataset of `source.end` begins at {start}, so both may have the records in between",
                            own.key,
                            own.end
                        );
                    }
                }
                // That dataset has any other partition from its beginning.
                partitions
                    .iter()
                    .map(|p| (*p, Ok(starts.get(p).copied().unwrap_or(0))))
                    .collect()
            }
        })
    }

    /// Resolves the job's `start` for a topic that is new to the dataset. An inner `None` means the log end.
    async fn starts(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        all: &[i32],
        earliest: &LookupResults,
    ) -> Result<BTreeMap<i32, Result<Option<i64>, broker_client::Error>>, Error> {
        let listed = match &self.job.source.start {
            _ if partitions.is_empty() => return Ok(BTreeMap::new()),
            StartAt::Earliest => earliest.clone(),
            StartAt::Latest => self.list(topic, partitions, OffsetSpec::Latest).await?,
            StartAt::Time(time) => {
                self.list_at(topic, partitions, Some(time.as_millisecond()))
                    .await?
            }
            StartAt::Group(_) | StartAt::Connect(_) | StartAt::Offsets(_) => {
                let offsets = start_offsets::offsets(self.client, self.job, topic, all).await?;
                return Ok(offsets
                    .into_iter()
                    .map(|(p, offset)| (p, Ok(Some(offset))))
                    .collect());
            }
        };

        Ok(listed
            .into_iter()
            .map(|(p, answer)| (p, answer.map(|at| (at.offset >= 0).then_some(at.offset))))
            .collect())
    }
}

/// The source's answers on one log.
struct LogAnswers {
    first: broker_client::Result<ListedOffset>,
    end: broker_client::Result<ListedOffset>,
    continuity: broker_client::Result<LogOffsets>,
    start_at: broker_client::Result<Option<Option<i64>>>,
    end_at: broker_client::Result<Option<i64>>,
    complete_until: broker_client::Result<Option<ListedOffset>>,
}

impl LogAnswers {
    fn offsets(self, bytes: Option<u64>) -> broker_client::Result<LogOffsets> {
        let (end, continuity) = (self.end?, self.continuity?);
        let or_end = |at: ListedOffset| {
            if at.offset == -1 {
                end.offset
            } else {
                at.offset
            }
        };
        let end_at = self.end_at?.filter(|offset| *offset >= 0);
        Ok(LogOffsets {
            freshness: Freshness::from_timestamp(end.timestamp).filter(|_| end_at.is_none()),
            earliest: self.first?.offset,
            end: end.offset,
            leader_epoch: end.leader_epoch.unwrap_or(-1),
            start_at: self.start_at?.map(|at| at.unwrap_or(end.offset)),
            end_at,
            complete_until: self.complete_until?.map(or_end),
            bytes,
            ..continuity
        })
    }
}

/// Leaves every partition out if one is unavailable. A partition that missed its topic's first load would later start
/// at its earliest offset.
fn all_or_none(partitions: &mut [PartitionSnapshot]) {
    if partitions
        .iter()
        .any(|partition| partition.offsets.is_err())
    {
        for available in partitions
            .iter_mut()
            .filter(|partition| partition.offsets.is_ok())
        {
            available.offsets =
                Err("the takeover waits until every partition has a leader".to_owned());
        }
    }
}

/// Returns a topic's settings; `None` if the principal may not read them.
pub(crate) async fn readable_settings(
    client: &Client,
    topic: &TopicName,
) -> Result<Option<Vec<TopicSetting>>, Error> {
    match client.topic_settings(topic).await {
        Ok(settings) => Ok(Some(settings)),
        Err(error) if error.is_denied() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A partition that has no leader now is left out with its reason; anything else is an error.
fn unplannable(error: broker_client::Error) -> Result<String, Error> {
    match error {
        broker_client::Error::NoLeader { .. } => Ok(error.to_string()),
        other => Err(other.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_has_all_partitions_or_none() {
        let log = LogOffsets {
            earliest: 0,
            end: 9,
            leader_epoch: 0,
            start_at: Some(5),
            ..LogOffsets::default()
        };
        for (second, available) in [(Ok(log), 2), (Err("no leader".to_owned()), 0)] {
            let mut partitions = [(0, Ok(log)), (1, second)]
                .map(|(partition, offsets)| PartitionSnapshot { partition, offsets });
            all_or_none(&mut partitions);
            assert_eq!(
                partitions
                    .iter()
                    .filter(|partition| partition.offsets.is_ok())
                    .count(),
                available
            );
        }
    }
}
