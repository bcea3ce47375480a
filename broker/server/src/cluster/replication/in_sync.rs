//! The leader's periodic tasks: the high watermark (R3) and the in-sync set (R4, R5).

use std::time::Duration;

use broker_replication::BrokerId;
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::cluster::{
    member::Member,
    node::Node,
    zookeeper::{ClusterView, PIPELINE, StoredState},
};

/// The shortest and the longest interval between checks of the followers' progress.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));
/// The interval grows by this much for each partition, because a check visits them all.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(300);

/// Returns the brokers whose disks are full.
fn full_disks(view: &ClusterView) -> Vec<BrokerId> {
    let brokers = view.brokers.iter();
    let full = brokers.filter(|(_, broker)| broker.node.logferry.faults.full_disk);
    full.map(|(id, _)| *id).collect()
}

/// Waits for the [`interval`], or only for the shortest one once a disk is full (R5).
async fn wait_for_check(node: &Node, member: &Member) {
    let (shortest, mut views) = (INTERVALS.0, member.views());
    sleep(shortest).await;
    let rest = interval(node, member).saturating_sub(shortest);
    drop(timeout(rest, views.wait_for(|view| !full_disks(view).is_empty())).await);
}

/// Returns the interval between checks, which stays well below the lag that a follower is allowed (R5).
pub(super) fn interval(node: &Node, member: &Member) -> Duration {
    let (shortest, longest) = INTERVALS;
    let partitions: usize = node
        .topics
        .all()
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    let by_size = INTERVAL_PER_PARTITION.saturating_mul(partitions.try_into().unwrap_or(u32::MAX));
    by_size
        .min(member.settings().max_replica_lag / 10)
        .clamp(shortest, longest)
}

/// Runs both tasks until the future is dropped. A write that waits for ZooKeeper does not delay the other.
pub(crate) async fn run(node: &Node, member: &Member) {
    tokio::join!(commit(node, member), store_proposals(node, member));
}

/// Advances the high watermarks that an out-of-sync follower no longer holds back. No event signals that.
async fn commit(node: &Node, member: &Member) {
    loop {
        wait_for_check(node, member).await;
        for topic in node.topics.all() {
            for partition in topic.online_leaders() {
                partition.commit().await;
            }
        }
    }
}

/// Stores the changes that the leaders propose. A proposal is repeated until its partition has read a newer state.
async fn store_proposals(node: &Node, member: &Member) {
    loop {
        wait_for_check(node, member).await;
        let (full_disks, mut proposals) = (full_disks(&member.view()), Vec::new());
        for topic in node.topics.all() {
            for partition in topic.online_leaders() {
                let old = topic.stored(partition.id().partition);
                if let (Some((state, version)), Some(old)) = (partition.proposal(&full_disks), old)
                {
                    proposals.push((
                        partition.id().clone(),
                        StoredState {
                            state,
                            version,
                            ..StoredState::clone(old)
                        },
                    ));
                }
            }
        }
        let Some(session) = member.session() else {
            continue;
        };
        for some in proposals.chunks(PIPELINE) {
            let writes = some.iter().map(|(id, new)| session.store(id, new, None));
            for ((partition, new), stored) in some.iter().zip(join_all(writes).await) {
                let in_sync: Vec<_> = new.state.isr.iter().map(|life| life.broker).collect();
                match stored {
                    Ok(()) => info!(%partition, ?in_sync, "in-sync replicas changed"),
                    Err(error) => debug!(%partition, %error, "in-sync replicas not stored"),
                }
            }
        }
    }
}
