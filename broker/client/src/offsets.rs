//! Offsets of a partition: first, last, by time, and the end of a leader epoch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use broker_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use broker_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, Message, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::backoff::{WarnThrottle, worth_retrying};
use crate::client::Client;
use crate::connection::FrameFault;
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::Leader;
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;

/// The time limit of a lookup that only serves a warning.
const WARNING_LOOKUP: Duration = Duration::from_secs(2);

/// The visibility of transactional records to a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    /// Everything below the high watermark, including aborted records.
    ReadUncommitted,
    /// Only committed records below the last stable offset.
    #[default]
    ReadCommitted,
}

impl IsolationLevel {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// The offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The end (exclusive): the last stable offset or the high watermark, by isolation level.
    Latest,
    /// The first record whose timestamp is at or after these milliseconds since the epoch.
    Timestamp(i64),
}

impl OffsetSpec {
    fn code(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::Timestamp(ms) => ms.max(0),
        }
    }
}

/// A listed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; -1 if no record is at or after the requested time.
    pub offset: i64,
    /// The record's timestamp in milliseconds; -1 except for a timestamp lookup, and for the latest offset of a copy,
    /// where it is the copy's [`Freshness`](broker_protocol::copies::Freshness).
    pub timestamp: i64,
    /// The leader epoch of the record or of the log end, if the broker reports it.
    pub leader_epoch: Option<i32>,
}

/// The end of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch not above the requested one; -1 if the broker knows none.
    pub leader_epoch: i32,
    /// End (exclusive) of that epoch's records; -1 if the broker knows none.
    pub end_offset: i64,
}

type OffsetResults = BTreeMap<i32, Result<ListedOffset>>;
type LogRanges = BTreeMap<i32, Result<Range<i64>>>;

impl Client {
    /// Lists one offset per partition, querying the leaders concurrently. Transient errors are retried until
    /// the deadline; remaining errors are returned per partition. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] for the whole call. By partition: [`Error::UnknownPartition`],
    /// [`Error::NoLeader`], [`Error::Timeout`], [`Error::Kafka`].
    pub async fn list_offsets(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        at: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<OffsetResults> {
        let policy = self.policy();
        let started = Instant::now();
        let end = started + policy.deadline;
        let mut delays = policy.delays();
        let mut pending: BTreeMap<i32, Option<Error>> = partitions
            .iter()
            .map(|partition| (*partition, None))
            .collect();
        let mut done = OffsetResults::new();
        let mut warn_throttle = WarnThrottle::default();
        while !pending.is_empty() {
            let ask: Vec<i32> = pending.keys().copied().collect();
            let round = self.list_offsets_once(topic, &ask, at, isolation);
            let Ok(round) = tokio::time::timeout_at(end, round).await else {
                for (partition, last) in std::mem::take(&mut pending) {
                    let error = subject(topic, partition).timed_out(policy.deadline, last);
                    done.insert(partition, Err(error));
                }
                break;
            };
            for (partition, outcome) in round {
                match outcome {
                    Err(error) if worth_retrying(&policy, &error, started.elapsed()) => {
                        pending.insert(partition, Some(error));
                    }
                    Err(error) if error.kind() == ErrorKind::Retriable => {
                        pending.remove(&partition);
                        let subject = subject(topic, partition);
                        done.insert(
                            partition,
                            Err(subject.timed_out(policy.deadline, Some(error))),
                        );
                    }
                    Err(error @ Error::UnknownTopic { .. }) => return Err(error),
                    outcome => {
                        pending.remove(&partition);
                        done.insert(partition, outcome);
                    }
                }
            }
            if let Some((partition, Some(error))) = pending.first_key_value() {
                if warn_throttle.is_due() {
                    let (operation, error) = ("ListOffsets", in_full(error));
                    warn!(operation, %topic, partition, error, "still failing, retrying");
                }
                tokio::time::sleep_until(end.min(Instant::now() + delays.next())).await;
            }
        }
        Ok(done)
    }

    /// Returns each partition's offset range, using [`list_offsets`](Self::list_offsets). A range is never
    /// reversed: the start is requested first, so a concurrent deletion cannot move it past the end. Cancel
    /// safe.
    ///
    /// # Errors
    /// See `list_offsets`.
    pub async fn log_ranges(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        isolation: IsolationLevel,
    ) -> Result<LogRanges> {
        let list = |partitions, at| self.list_offsets(topic, partitions, at, isolation);
        let mut ranges = LogRanges::new();
        let mut starts = BTreeMap::new();
        for (partition, start) in list(partitions, OffsetSpec::Earliest).await? {
            match start {
                Ok(start) => {
                    starts.insert(partition, start.offset);
                }
                Err(error) => {
                    ranges.insert(partition, Err(error));
                }
            }
        }
        let begun: Vec<i32> = starts.keys().copied().collect();
        // One result per requested partition, in order.
        let ends = list(&begun, OffsetSpec::Latest).await?.into_values();
        for ((partition, start), end) in starts.into_iter().zip(ends) {
            ranges.insert(partition, end.map(|end| start..end.offset.max(start)));
        }
        Ok(ranges)
    }

    /// Logs a warning if open transactions hide records from a `read_committed` reader that has reached these `ends`,
    /// by partition. Lookups are not retried. Cancel safe.
    pub async fn warn_of_open_transactions(&self, topic: &TopicName, ends: &BTreeMap<i32, i64>) {
        let latest = async |partitions: Vec<i32>, isolation| -> BTreeMap<i32, i64> {
            let listed = self.list_offsets_once(topic, &partitions, OffsetSpec::Latest, isolation);
            let listed = timeout(WARNING_LOOKUP, listed)
                .await
                .unwrap_or_default()
                .into_iter();
            listed
                .filter_map(|(partition, end)| Some((partition, end.ok()?.offset)))
                .collect()
        };
        let mut stored = latest(
            ends.keys().copied().collect(),
            IsolationLevel::ReadUncommitted,
        )
        .await;
        stored.retain(|partition, end| ends.get(partition).is_some_and(|reached| *reached < *end));
        // Records that have merely arrived since then would move the stable end too.
        let mut held = latest(
            stored.keys().copied().collect(),
            IsolationLevel::ReadCommitted,
        )
        .await;
        held.retain(|partition, end| ends.get(partition) == Some(end));
        if let Some((partition, offset)) = held.first_key_value() {
            let hidden = held
                .iter()
                .filter_map(|(partition, end)| Some(stored.get(partition)? - end));
            warn!(
                %topic, partition, offset, partitions = held.len(), offsets = hidden.sum::<i64>(),
                "an open transaction holds later records back until it ends; see `logferry docs transactions`"
            );
        }
    }

    /// Makes one attempt and returns an outcome for every partition.
    async fn list_offsets_once(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        at: OffsetSpec,
        isolation: IsolationLevel,
    ) -> OffsetResults {
        let mut outcomes = OffsetResults::new();
        let mut by_leader: BTreeMap<i32, Vec<(i32, Leader)>> = BTreeMap::new();
        for partition in partitions {
            match self.leader(topic, *partition).await {
                Ok(leader) => by_leader
                    .entry(leader.node_id)
                    .or_default()
                    .push((*partition, leader)),
                Err(error) => {
                    outcomes.insert(*partition, Err(error));
                }
            }
        }
        let calls = by_leader.values().map(async |led| {
            let answered = self.list_offsets_at(topic, led, at, isolation).await;
            led.iter()
                .map(|(partition, leader)| {
                    let outcome = match &answered {
                        Ok((address, response)) => listed(topic, *partition, address, response),
                        Err(error) => Err(error.clone()),
                    };
                    if outcome.as_ref().is_err_and(Error::wants_refresh) {
                        self.inner.metadata.forget(topic, leader.generation);
                    }
                    (*partition, outcome)
                })
                .collect::<Vec<_>>()
        });
        outcomes.extend(join_all(calls).await.into_iter().flatten());
        outcomes
    }

    async fn list_offsets_at(
        &self,
        topic: &TopicName,
        led: &[(i32, Leader)],
        at: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<(Arc<str>, ListOffsetsResponse)> {
        let Some((_, leader)) = led.first() else {
            return Err(Error::UnknownTopic {
                topic: topic.clone(),
            });
        };
        let partitions = led
            .iter()
            .map(|(partition, leader)| ListOffsetsPartition {
                partition_index: *partition,
                current_leader_epoch: leader.leader_epoch.unwrap_or(-1),
                timestamp: at.code(),
            })
            .collect();
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation.code(),
            topics: vec![ListOffsetsTopic {
                name: topic.to_byte_string(),
                partitions,
            }],
            ..Default::default()
        };
        // The isolation level requires version 2.
        let call = self.call(
            &leader.address,
            ConnectionPurpose::Control,
            &(2..=i16::MAX),
            |_| request,
        );
        Ok((Arc::clone(&leader.address), call.await?))
    }

    /// Like [`Self::offset_for_leader_epoch`], for many partitions, each with its own epoch. Sends one
    /// request per leader, concurrently and without retrying. Timeouts and other errors are returned per
    /// partition. Cancel safe.
    pub async fn offsets_for_leader_epochs(
        &self,
        topic: &TopicName,
        asked: &[(i32, i32)],
    ) -> BTreeMap<i32, Result<EpochEnd>> {
        let mut outcomes = BTreeMap::new();
        let mut by_leader: BTreeMap<i32, Vec<(i32, i32, Leader)>> = BTreeMap::new();
        for &(partition, epoch) in asked {
            match self.leader(topic, partition).await {
                Ok(leader) => {
                    let led = by_leader.entry(leader.node_id).or_default();
                    led.push((partition, epoch, leader));
                }
                Err(error) => {
                    outcomes.insert(partition, Err(error));
                }
            }
        }
        let limit = self.policy().deadline;
        let calls = by_leader.values().map(async |led| {
            let answered = timeout(limit, self.epoch_ends_at(topic, led)).await;
            let ends = led.iter().map(|(partition, _, leader)| {
                let end = match &answered {
                    Ok(Ok(response)) => epoch_end(topic, *partition, response),
                    Ok(Err(error)) => Err(error.clone()),
                    Err(_) => Err(RequestContext {
                        operation: OffsetForLeaderEpochRequest::NAME,
                        ..subject(topic, *partition)
                    }
                    .timed_out(limit, None)),
                };
                if end.as_ref().is_err_and(Error::wants_refresh) {
                    self.inner.metadata.forget(topic, leader.generation);
                }
                (*partition, end)
            });
            ends.collect::<Vec<_>>()
        });
        outcomes.extend(join_all(calls).await.into_iter().flatten());
        outcomes
    }

    async fn epoch_ends_at(
        &self,
        topic: &TopicName,
        led: &[(i32, i32, Leader)],
    ) -> Result<OffsetForLeaderEpochResponse> {
        let Some((_, _, leader)) = led.first() else {
            return Ok(OffsetForLeaderEpochResponse::default());
        };
        let partitions =
            led.iter().map(
                |(partition, leader_epoch, leader)| OffsetForLeaderPartition {
                    partition: *partition,
                    current_leader_epoch: leader.leader_epoch.unwrap_or(-1),
                    leader_epoch: *leader_epoch,
                },
            );
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: topic.to_byte_string(),
                partitions: partitions.collect(),
            }],
        };
        self.call(
            &leader.address,
            ConnectionPurpose::Control,
            &(2..=i16::MAX),
            |_| request,
        )
        .await
    }

    /// Like [`Self::offset_for_leader_epoch`], but returns `None` if the broker tells only other brokers, as the
    /// earliest versions of Kafka 2 do. That proves nothing about the log, unlike an [`EpochEnd`] of −1. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::NoLeader`], [`Error::Timeout`].
    pub async fn epoch_end_if_offered(
        &self,
        topic: &TopicName,
        partition: i32,
        leader_epoch: i32,
    ) -> Result<Option<EpochEnd>> {
        match self
            .offset_for_leader_epoch(topic, partition, leader_epoch)
            .await
        {
            Err(
                Error::UnsupportedApi { .. }
                | Error::Kafka {
                    code: ErrorCode::ClusterAuthorizationFailed,
                    ..
                },
            ) => Ok(None),
            end => end.map(Some),
        }
    }

    /// Fetches the end of a leader epoch from the partition's leader. A reader uses it to detect that offsets
    /// it has read were later truncated. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::NoLeader`],
    /// [`Error::UnsupportedApi`], [`Error::Timeout`].
    pub async fn offset_for_leader_epoch(
        &self,
        topic: &TopicName,
        partition: i32,
        leader_epoch: i32,
    ) -> Result<EpochEnd> {
        let request = |leader: &Leader| OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: topic.to_byte_string(),
                partitions: vec![OffsetForLeaderPartition {
                    partition,
                    current_leader_epoch: leader.leader_epoch.unwrap_or(-1),
                    leader_epoch,
                }],
            }],
        };
        let read = |response| epoch_end(topic, partition, &response);
        self.on_leader(topic, partition, &(2..=i16::MAX), request, read)
            .await
    }
}

fn subject(topic: &TopicName, partition: i32) -> RequestContext<'_> {
    RequestContext::new("ListOffsets")
        .topic(topic)
        .partition(partition)
}

fn epoch_end(
    topic: &TopicName,
    partition: i32,
    response: &OffsetForLeaderEpochResponse,
) -> Result<EpochEnd> {
    let found = response
        .topics
        .iter()
        .filter(|found| &*found.topic == topic.as_str())
        .flat_map(|found| &found.partitions)
        .find(|found| found.partition == partition)
        .ok_or_else(|| {
            FrameFault::Incomplete("leader epoch end offset").at(&Arc::from("the leader"))
        })?;
    RequestContext::new(OffsetForLeaderEpochRequest::NAME)
        .topic(topic)
        .partition(partition)
        .check(found.error_code, None)?;
    Ok(EpochEnd {
        leader_epoch: found.leader_epoch,
        end_offset: found.end_offset,
    })
}

fn listed(
    topic: &TopicName,
    partition: i32,
    address: &Arc<str>,
    response: &ListOffsetsResponse,
) -> Result<ListedOffset> {
    let found = response
        .topics
        .iter()
        .filter(|found| &*found.name == topic.as_str())
        .flat_map(|found| &found.partitions)
        .find(|found| found.partition_index == partition)
        .ok_or_else(|| FrameFault::Incomplete("partition offset").at(address))?;
    RequestContext::new("ListOffsets")
        .topic(topic)
        .partition(partition)
        .check(found.error_code, None)?;
    Ok(ListedOffset {
        offset: found.offset,
        timestamp: found.timestamp,
        leader_epoch: Some(found.leader_epoch).filter(|epoch| *epoch >= 0),
    })
}
