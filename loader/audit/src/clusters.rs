//! The clusters of one pass: their connections, their topics and the ends of their logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{RecordBatch, RecordFingerprint};
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{
    BatchKind, Client, FetchOptions, FetchedBatch, IsolationLevel, OffsetSpec, RangeFetch,
    RecordMatch,
};
use loader_pipeline::source::snapshot::isolation;
use uuid::Uuid;

use crate::error::Error;
use crate::ledger::Unread;
use crate::rules::Rules;
use crate::scope::{ClusterScope, Scope};
use crate::unsigned;

/// The size limit of a decompressed batch.
pub(crate) const MAX_DECOMPRESSED: usize = 256 << 20;
const PREFETCH_BYTES: usize = 2 << 20;
/// The offsets that are searched for a record before a position. Transaction markers may lie between the two.
const LOOK_BACK: u64 = 8;

/// The offsets of each partition of a topic.
pub(crate) type LogRanges = BTreeMap<i32, Range<u64>>;

/// A cluster that answered at the start of the pass.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) client: Client,
    pub(crate) isolation: IsolationLevel,
    pub(crate) topics: BTreeMap<TopicName, Listed>,
    /// True for logferry.
    takes_mirrors: bool,
    /// Set once it stops answering, so that a thousand topics do not wait for it in turn.
    down: OnceLock<broker_client::Error>,
}

/// A topic in a cluster.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) id: Option<Uuid>,
    partitions: Vec<i32>,
    /// With an error, the id and the partitions mean nothing.
    error: Option<ErrorCode>,
}

impl Cluster {
    pub(crate) async fn connect(cluster: &ClusterScope, scope: &Scope) -> Result<Self, Error> {
        let failed = |source| failure(&cluster.name, "the topics".to_owned(), source);
        let client = Client::connect(cluster.client.clone())
            .await
            .map_err(failed)?;
        let id = client.cluster().await.map_err(failed)?.cluster_id;
        let listed = client.topics(None).await.map_err(failed)?.into_iter();
        let wanted = listed.filter(|topic| {
            let is_audited = scope.selection.takes(topic) && cluster.takes(&topic.name);
            is_audited || topic.name == scope.counts_topic
        });
        let topics = wanted.map(|topic| {
            let listed = Listed {
                error: topic.error,
                id: topic.topic_id.map(|id| id.0),
                partitions: topic.partitions.iter().map(|p| p.partition).collect(),
            };
            (topic.name, listed)
        });
        let takes_mirrors = match client.takes_mirrors().await {
            Ok(()) => true,
            Err(error) if matches!(error.root(), broker_client::Error::UnsupportedApi { .. }) => {
                false
            }
            Err(error) => return Err(failed(error)),
        };
        let chosen = scope.job.as_ref().map(|job| job.source.isolation);
        Ok(Self {
            name: cluster.name.clone(),
            id,
            takes_mirrors,
            client,
            isolation: isolation(chosen.unwrap_or_default()),
            topics: topics.collect(),
            down: OnceLock::new(),
        })
    }

    /// Returns true if a mirror writes the topic here.
    pub(crate) async fn has_copy(&self, topic: &TopicName) -> Result<bool, Error> {
        if !self.takes_mirrors || !self.topics.contains_key(topic) {
            return Ok(false);
        }
        let source = self.client.topic_config(topic, MIRROR).await;
        let what =
            || format!("whether topic {topic} is a mirror's copy, which needs DescribeConfigs,");
        Ok(source
            .map_err(|error| failure(&self.name, what(), error))?
            .is_some())
    }

    /// Fails if the cluster has listed the topic with an error.
    pub(crate) fn check(&self, topic: &TopicName) -> Result<(), Error> {
        let code = self.topics.get(topic).and_then(|listed| listed.error);
        code.map_or(
            Ok(()),
            |code| Err(self.failure(topic, refusal(topic, code))),
        )
    }

    /// Returns the offsets of each partition; none if the cluster lacks the topic.
    pub(crate) async fn logs(&self, topic: &TopicName) -> Result<LogRanges, Error> {
        self.check(topic)?;
        let asking = async {
            self.down.get().cloned().map_or(Ok(()), Err)?;
            let Some(listed) = self.topics.get(topic) else {
                // The list of all topics also lacks those that this user may not see.
                let named = self
                    .client
                    .topics(Some(std::slice::from_ref(topic)))
                    .await?;
                return match named.first().and_then(|named| named.error) {
                    None | Some(ErrorCode::UnknownTopicOrPartition) => Ok(LogRanges::new()),
                    Some(code) => Err(refusal(topic, code)),
                };
            };
            let logs = self
                .client
                .log_ranges(topic, &listed.partitions, self.isolation);
            let logs = logs.await?.into_iter().map(|(partition, log)| {
                log.map(|log| (partition, unsigned(log.start)..unsigned(log.end)))
            });
            logs.collect()
        };
        match asking.await {
            Ok(logs) => Ok(logs),
            Err(error) => {
                if self.down.get().is_none() && self.client.ping().await.is_err() {
                    self.down.get_or_init(|| error.clone());
                }
                Err(self.failure(topic, error))
            }
        }
    }

    /// Returns the time of the oldest open transaction that hides records beyond these logs.
    pub(crate) async fn held_back_ms(
        &self,
        topic: &TopicName,
        logs: &LogRanges,
    ) -> Result<Option<i64>, Error> {
        if self.isolation == IsolationLevel::ReadUncommitted {
            return Ok(None);
        }
        let failed = |error| self.failure(topic, error);
        let mut held: Vec<i32> = logs.keys().copied().collect();
        // Records that have merely arrived meanwhile move both ends.
        for (isolation, is_beyond) in [
            (IsolationLevel::ReadUncommitted, true),
            (self.isolation, false),
        ] {
            let ends = self
                .client
                .list_offsets(topic, &held, OffsetSpec::Latest, isolation);
            let ends = ends.await.map_err(failed)?;
            held.clear();
            for (partition, end) in ends {
                let end = unsigned(end.map_err(failed)?.offset);
                if logs
                    .get(&partition)
                    .is_some_and(|log| (end > log.end) == is_beyond)
                {
                    held.push(partition);
                }
            }
        }
        let options = FetchOptions {
            isolation: IsolationLevel::ReadUncommitted,
            prefetch_bytes: Some(1),
        };
        let mut times = Vec::new();
        for (partition, log) in logs
            .iter()
            .filter(|(partition, _)| held.contains(partition))
        {
            let end = log.end.cast_signed();
            let mut fetch =
                self.client
                    .fetch_range(topic.clone(), *partition, end..end + 1, options);
            let first = fetch.next().await.map_err(failed)?;
            times.extend(first.map(|first| first.batch.header().max_timestamp));
        }
        Ok(times.into_iter().filter(|time_ms| *time_ms >= 0).min())
    }

    pub(crate) fn failure(&self, topic: &TopicName, source: broker_client::Error) -> Error {
        failure(&self.name, format!("topic {topic}"), source)
    }
}

/// A partition in one cluster.
pub(crate) struct Source<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
}

impl Source<'_> {
    pub(crate) fn fetch(&self, offsets: Range<u64>) -> RangeFetch {
        let options = FetchOptions {
            isolation: self.cluster.isolation,
            prefetch_bytes: Some(PREFETCH_BYTES),
        };
        let offsets = offsets.start.cast_signed()..offsets.end.cast_signed();
        let client = &self.cluster.client;
        client.fetch_range(self.topic.clone(), self.partition, offsets, options)
    }

    /// Compares a fingerprint with the log.
    pub(crate) async fn match_record(
        &self,
        expected: RecordFingerprint,
    ) -> Result<RecordMatch, Error> {
        let found = self
            .cluster
            .client
            .match_record(self.topic, self.partition, expected);
        found.await.map_err(|error| self.failure(error))
    }

    /// Returns true if the log is provably not the one in which `last` was the last record before `next`.
    pub(crate) async fn is_rewritten(
        &self,
        (last, next): (RecordFingerprint, u64),
        log: &Range<u64>,
    ) -> Result<bool, Error> {
        let offset = unsigned(last.offset);
        if log.contains(&offset) && self.match_record(last).await? == RecordMatch::Different {
            return Ok(true);
        }
        // Records may have taken the place of transaction markers.
        let between = log.start.max(offset + 1)..log.end.min(next);
        let batch = self.last_batch(between).await?;
        let found = batch.and_then(|batch| last_record(&batch, next));
        Ok(found.is_some_and(|found| found.offset > last.offset))
    }

    /// Returns the last readable batch with records near the end of these offsets.
    pub(crate) async fn last_batch(
        &self,
        offsets: Range<u64>,
    ) -> Result<Option<RecordBatch>, Error> {
        let start = offsets.start.max(offsets.end.saturating_sub(LOOK_BACK));
        let (mut fetch, mut last) = (self.fetch(start..offsets.end), None);
        loop {
            match fetch.next().await.map_err(|error| self.failure(error)) {
                Ok(Some(fetched)) if has_records(&fetched) => last = Some(fetched.batch),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(last),
                Err(error) if error.is_damage() => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns true if compaction has removed the record at an offset, or others of its batch.
    async fn is_hole(&self, offset: u64) -> Result<bool, Error> {
        let found = self.fetch(offset..offset + 1).next().await;
        match found.map_err(|error| self.failure(error)) {
            Ok(fetched) => Ok(fetched.is_none_or(|fetched| has_holes(&fetched, offset))),
            Err(error) if error.is_damage() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the first offset with this timestamp or a later one, or else the end.
    async fn offset_at(&self, time_ms: i64, log: &Range<u64>) -> Result<u64, Error> {
        if log.is_empty() {
            return Ok(log.end);
        }
        let Cluster {
            client, isolation, ..
        } = self.cluster;
        let (partitions, at) = ([self.partition], OffsetSpec::Timestamp(time_ms));
        let listed = client
            .list_offsets(self.topic, &partitions, at, *isolation)
            .await;
        let listed = listed.and_then(|mut listed| listed.remove(&self.partition).transpose());
        let offset = listed.map_err(|error| self.failure(error))?;
        let offset = offset.and_then(|listed| u64::try_from(listed.offset).ok());
        Ok(offset.unwrap_or(log.end).clamp(log.start, log.end))
    }

    /// Returns the first offset of a log that may matter from `time_ms` on. If the records before it are gone, they may
    /// matter too.
    pub(crate) async fn begin(
        &self,
        time_ms: i64,
        log: &Range<u64>,
        rules: &Rules,
    ) -> Result<(u64, Option<Unread>), Error> {
        let first = self.offset_at(time_ms, log).await?;
        let has_lost_earlier = match first > log.start {
            true => self.is_hole(first - 1).await?,
            false => log.start > 0,
        };
        if !has_lost_earlier {
            return Ok((first, None));
        }
        let batch = self
            .fetch(first..log.end.min(first + 1))
            .next()
            .await
            .ok()
            .flatten();
        let to_ms = batch.map_or(rules.now_ms, |first| {
            first.batch.header().max_timestamp.min(rules.now_ms)
        });
        Ok((
            first,
            Some(Unread {
                from_ms: None,
                to_ms,
            }),
        ))
    }

    pub(crate) fn failure(&self, error: broker_client::Error) -> Error {
        self.cluster.failure(self.topic, error)
    }
}

/// Returns true if a batch holds records of a producer, aborted ones included.
pub(crate) fn has_records(fetched: &FetchedBatch) -> bool {
    let header = fetched.batch.header();
    !header.is_control() && header.records_count > 0
}

/// Returns the fingerprint of a batch's last record below `end`, if it is readable.
pub(crate) fn last_record(batch: &RecordBatch, end: u64) -> Option<RecordFingerprint> {
    RecordFingerprint::of_last_in(batch, 0..end.cast_signed(), MAX_DECOMPRESSED).ok()?
}

/// Returns true if compaction, or a gap that a mirror accepted, has removed records between `next` and a batch's end.
pub(crate) fn has_holes(FetchedBatch { batch, kind }: &FetchedBatch, next: u64) -> bool {
    let header = batch.header();
    let is_thinned = *kind == BatchKind::Data && header.records_count <= header.last_offset_delta;
    is_thinned || unsigned(header.base_offset) > next
}

fn refusal(topic: &TopicName, code: ErrorCode) -> broker_client::Error {
    broker_client::Error::Kafka {
        operation: "Metadata",
        code,
        topic: Some(topic.clone()),
        partition: None,
        message: None,
    }
}

fn failure(tier: &str, what: String, source: broker_client::Error) -> Error {
    Error::Cluster {
        tier: tier.to_owned(),
        what,
        source: Box::new(source),
    }
}
