//! Repairs the damaged batches of a leader's log from other replicas (R14).
//!
//! A follower refuses a damaged batch and so stalls. The leader then checks what it has been sending.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_protocol::{
    messages::{
        FetchRequest,
        fetch::{FetchPartition, FetchTopic},
    },
    record::{RecordBatch, batches},
};
use broker_replication::BrokerId;
use tokio::time::sleep;
use tracing::warn;

use super::{fetcher::PARTITION_MAX_BYTES, in_sync};
use crate::{
    cluster::{member::Member, node::Node, topics::Topic},
    rate_limited::warn_rate_limited,
    replica::partition::Partition,
};

/// The shortest time without progress after which a follower counts as stalled.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of partitions that a registration names as damaged.
const MAX_ANNOUNCED: usize = 100;

/// Watches the followers until the future is dropped, and announces the damage that it cannot repair.
pub(crate) async fn run(node: &Node, member: &Member) {
    // The lagging followers' log ends in the last round, and whether the log is known to be intact there.
    let mut stood = HashMap::new();
    loop {
        sleep(in_sync::interval(node, member).max(MIN_INTERVAL)).await;
        let (before, mut damaged) = (std::mem::take(&mut stood), BTreeMap::new());
        for topic in node.topics.all() {
            for partition in topic.online_leaders() {
                for end in partition.lagging_ends() {
                    let key = (topic.topic_id, partition.id().partition, end);
                    let is_intact = match before.get(&key) {
                        Some(false) => {
                            let left = repair_from(node, member, &topic, partition, end).await;
                            damaged.extend(left.map(|offset| (partition.id().to_string(), offset)));
                            left.is_none()
                        }
                        known => known.is_some(),
                    };
                    stood.insert(key, is_intact);
                }
            }
        }
        member
            .announce(|faults| faults.damaged = damaged.into_iter().take(MAX_ANNOUNCED).collect());
    }
}

/// Repairs the batches that a fetch from `offset` would get. Returns the offset of one that stays damaged.
async fn repair_from(
    node: &Node,
    member: &Member,
    topic: &Topic,
    partition: &Arc<Partition>,
    mut offset: i64,
) -> Option<i64> {
    let replicas = &topic.stored(partition.id().partition)?.state.replicas;
    'batches: loop {
        let reader = partition.reader().clone();
        let check =
            move || reader.first_damage(offset, PARTITION_MAX_BYTES.unsigned_abs() as usize);
        offset = node.pool.run(check).await.ok()?.ok()??;
        for &broker in replicas.iter().filter(|id| **id != member.id()) {
            let Some(intact) = fetch_batch(member, broker, topic, partition, offset).await else {
                continue;
            };
            let (damaged, next) = (Arc::clone(partition), intact.header().next_offset());
            let repair = move || damaged.with_log_for_long(|log| log.repair(&intact));
            if matches!(node.pool.run(repair).await, Ok(Ok(true))) {
                warn!(partition = %partition.id(), offset, from = broker, "repaired a damaged batch; check this broker's disk");
                offset = next;
                continue 'batches;
            }
        }
        warn_rate_limited!(partition = %partition.id(), offset, "a batch is damaged, and no running replica has an intact copy");
        return Some(offset);
    }
}

/// Fetches a committed batch from a follower.
async fn fetch_batch(
    member: &Member,
    broker: BrokerId,
    topic: &Topic,
    partition: &Partition,
    offset: i64,
) -> Option<RecordBatch> {
    let wanted = FetchPartition {
        partition: partition.id().partition,
        fetch_offset: offset,
        partition_max_bytes: 1,
        ..FetchPartition::default()
    };
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic_id: topic.public_id(),
            partitions: vec![wanted],
            ..FetchTopic::default()
        }],
        max_bytes: 1,
        // A follower serves only consumers that name a rack.
        rack_id: "repair".into(),
        ..FetchRequest::default()
    };
    let mut response = member.call(broker, request, FETCH_TIMEOUT).await?;
    let records = response.responses.pop()?.partitions.pop()?.records?;
    batches(records.into_bytes()).next()?.ok()
}
