//! The lag of groups, measured at each partition's leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_protocol::copies::Freshness;
use broker_protocol::{
    ByteString,
    messages::{
        ListOffsetsRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use broker_replication::BrokerId;
use futures::future::join_all;
use serde::Serialize;
use tokio::{runtime::Handle, time::timeout};

use crate::{
    cluster::{member::Member, topics::Topic},
    shared::Shared,
};

/// The time after which another broker's partitions count as unknown.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The timestamps that stand for a log's start and its high watermark.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// A value for each topic and partition.
pub(super) type ByPartition<T> = HashMap<(ByteString, i32), T>;

/// A group, a topic, and its committed offsets by partition.
pub(super) type GroupCommits = (ByteString, Arc<Topic>, HashMap<i32, i64>);

/// The readable offsets of a partition.
pub(super) struct LedLog {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Only a mirror's copy has one.
    pub(super) freshness: Option<Freshness>,
}

impl LedLog {
    fn new(start: i64, (end, timestamp): (i64, i64)) -> Self {
        Self {
            start,
            end,
            freshness: Freshness::from_timestamp(timestamp),
        }
    }
}

/// One group's lag in one topic.
#[derive(Debug, Serialize)]
pub(super) struct GroupLag {
    pub(super) group: String,
    pub(super) topic: String,
    /// The offsets after the group's commits; `None` if one of those partitions is unknown.
    pub(super) lag: Option<i64>,
    /// The partitions without a commit. Only the consumer knows at which end it will start them.
    pub(super) uncommitted_partitions: i64,
    /// The offsets in those partitions; `None` if one of them is unknown.
    pub(super) uncommitted_records: Option<i64>,
    /// The partitions whose leader did not answer.
    pub(super) unknown_partitions: i64,
}

/// Returns the lag of each group in each topic where it has a commit, the worst first. Blocks for up to
/// [`PEER_TIMEOUT`], so it must run on the pool. The caller passes the `commits` of groups on other brokers.
pub(super) fn of_groups(shared: &Shared, mut commits: Vec<GroupCommits>) -> Vec<GroupLag> {
    for listed in shared.groups.list().unwrap_or_default() {
        let committed = shared.groups.look(&listed.group_id, |group| {
            let topics = group.offsets.topics().map(|(topic, partitions)| {
                let offsets = partitions.iter().map(|(index, at)| (*index, at.offset));
                (topic.to_string(), offsets.collect::<HashMap<_, _>>())
            });
            topics.collect::<Vec<_>>()
        });
        for (topic, offsets) in committed.ok().flatten().unwrap_or_default() {
            commits.extend(
                shared
                    .topics
                    .get(&topic)
                    .map(|topic| (listed.group_id.clone(), topic, offsets)),
            );
        }
    }
    let topics: BTreeMap<_, _> = commits
        .iter()
        .map(|(_, topic, _)| (&topic.name, topic))
        .collect();
    let logs = logs(shared, topics.into_values());
    let mut rows: Vec<_> = commits
        .iter()
        .map(|(group, topic, offsets)| GroupLag::new(group, topic, offsets, &logs))
        .collect();
    rows.sort_by_cached_key(|row| {
        let unread = row
            .lag
            .zip(row.uncommitted_records)
            .map(|(lag, more)| Reverse(lag.saturating_add(more)));
        (unread, row.group.clone())
    });
    rows
}

impl GroupLag {
    fn new(
        group: &str,
        topic: &Topic,
        offsets: &HashMap<i32, i64>,
        logs: &ByPartition<LedLog>,
    ) -> Self {
        let mut row = Self {
            group: group.to_owned(),
            topic: topic.name.to_string(),
            lag: Some(0),
            uncommitted_partitions: 0,
            uncommitted_records: Some(0),
            unknown_partitions: 0,
        };
        for index in topic.indexes() {
            let log = logs.get(&(topic.name.to_byte_string(), index));
            let committed = offsets.get(&index).copied().filter(|offset| *offset >= 0);
            row.unknown_partitions += i64::from(log.is_none());
            row.uncommitted_partitions += i64::from(committed.is_none());
            let unread = log.map(|log| {
                log.end
                    .saturating_sub(committed.unwrap_or(0).max(log.start))
                    .max(0)
            });
            let sum = match committed {
                Some(_) => &mut row.lag,
                None => &mut row.uncommitted_records,
            };
            *sum = sum
                .zip(unread)
                .map(|(sum, unread)| sum.saturating_add(unread));
        }
        row
    }
}

/// Returns the readable offsets of the partitions whose leaders answer.
pub(super) fn logs<'a>(
    shared: &Shared,
    topics: impl Iterator<Item = &'a Arc<Topic>>,
) -> ByPartition<LedLog> {
    let (mut logs, mut elsewhere) = (HashMap::new(), BTreeMap::<BrokerId, Vec<_>>::new());
    for topic in topics {
        for index in topic.indexes() {
            let key = (topic.name.to_byte_string(), index);
            if let Ok(partition) = topic.led(index) {
                let log = partition.reader().offsets();
                logs.extend(partition.knows_high_watermark().then_some((
                    key,
                    LedLog::new(
                        log.log_start,
                        (
                            log.high_watermark,
                            partition.end_timestamp(log.high_watermark),
                        ),
                    ),
                )));
            } else if let Some(leader) = topic.stored(index).and_then(|stored| stored.state.leader)
            {
                elsewhere.entry(leader).or_default().push(key);
            }
        }
    }
    if let (Some(member), Ok(runtime)) = (&shared.member, Handle::try_current()) {
        let asked = elsewhere.iter().map(async |(leader, partitions)| {
            let list = |timestamp| list_offsets(member, *leader, partitions, timestamp);
            let (starts, ends) = tokio::join!(list(EARLIEST), list(LATEST));
            starts.into_iter().filter_map(move |(key, (start, _))| {
                ends.get(&key).map(|end| (key, LedLog::new(start, *end)))
            })
        });
        logs.extend(runtime.block_on(join_all(asked)).into_iter().flatten());
    }
    logs
}

/// Returns each offset with its timestamp.
async fn list_offsets(
    member: &Member,
    leader: BrokerId,
    partitions: &[(ByteString, i32)],
    timestamp: i64,
) -> ByPartition<(i64, i64)> {
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .filter_map(|of_topic| {
            let partitions = of_topic
                .iter()
                .map(|&(_, partition_index)| ListOffsetsPartition {
                    partition_index,
                    timestamp,
                    ..Default::default()
                });
            Some(ListOffsetsTopic {
                name: of_topic.first()?.0.clone(),
                partitions: partitions.collect(),
            })
        });
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let response = timeout(PEER_TIMEOUT, member.call(leader, request, PEER_TIMEOUT)).await;
    let mut offsets = HashMap::new();
    for topic in response.ok().flatten().unwrap_or_default().topics {
        let found = topic.partitions.iter().filter(|one| one.error_code == 0);
        offsets.extend(found.map(|one| {
            (
                (topic.name.clone(), one.partition_index),
                (one.offset, one.timestamp),
            )
        }));
    }
    offsets
}
