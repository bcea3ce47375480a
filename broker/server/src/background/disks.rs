//! Watches the free space of the data directories, and moves logs between them.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use broker_log::TopicPartition;
use broker_protocol::TopicName;
use bytesize::ByteSize;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::pause_unless;
use crate::{
    config::dynamic::DISK_RATE,
    pool::JobFailed,
    replica::{data_dirs::DataDir, partition::Partition},
    shared::Shared,
};

/// The topics and the writers that the description of a full disk names.
const NAMED: usize = 3;
/// The pause after a step of a move has panicked.
const RETRY: Duration = Duration::from_secs(60);

/// Brings each directory's [fault](DataDir::fault) up to date. Blocks on the disks.
pub(crate) fn check_space(shared: &Shared) {
    for dir in shared.topics.dirs().iter() {
        let Ok(free) = dir.logs.free_bytes() else {
            continue;
        };
        let was_full = dir.fault().is_some();
        if !dir.space.is_full(free, was_full) {
            dir.set_fault(None);
        } else if !was_full {
            let fault = describe_full(shared, dir, free);
            warn!("a disk is full: {fault}");
            dir.set_fault(Some(fault));
        }
    }
}

fn describe_full(shared: &Shared, dir: &DataDir, free: u64) -> String {
    let mut parts = vec![format!("{} has {} free", dir.name(), ByteSize(free))];

    let topics = largest_topics(shared, dir, NAMED).into_iter();
    let topics =
        Vec::from_iter(topics.map(|(name, bytes)| format!("{name} ({})", ByteSize(bytes))));
    if !topics.is_empty() {
        parts.push(format!("its largest topics are {}", topics.join(", ")));
    }

    let writes = dir.writes.largest(NAMED).into_iter();
    let writes = Vec::from_iter(
        writes.map(|share| format!("{} % to {} by {}", share.percent, share.topic, share.writer)),
    );
    if !writes.is_empty() {
        parts.push(format!("its recent writes were {}", writes.join(", ")));
    }

    parts.push(match shared.config.extra_data_dirs.is_empty() {
        true => "free space there".to_owned(),
        false => "free space there, or move logs with `logferry cluster rebalance`".to_owned(),
    });
    parts.join("; ")
}

/// Returns the `count` topics with the most bytes in a directory, the largest first.
pub(crate) fn largest_topics(
    shared: &Shared,
    dir: &DataDir,
    count: usize,
) -> Vec<(TopicName, u64)> {
    let mut sizes = Vec::new();
    for topic in shared.topics.all() {
        let here = topic.online().filter(|log| dir.logs.holds(log.id()));
        let bytes: u64 = here.map(|log| log.reader().size_in_bytes()).sum();
        if bytes > 0 {
            sizes.push((topic.name.clone(), bytes));
        }
    }
    sizes.sort_by_key(|(_, bytes)| Reverse(*bytes));
    sizes.truncate(count);
    sizes
}

/// Makes the requested moves, until `stop`. The next start takes up those that are left.
pub(super) async fn move_logs(shared: Arc<Shared>, stop: CancellationToken) {
    let moving = async {
        // A member serves no log before its first view, so each would count as deleted.
        if let Some(member) = &shared.member {
            member.wait_applied(|_| true).await;
        }
        loop {
            let broker = Arc::clone(&shared);
            let queue = shared.topics.dirs().lock_moves().await;
            let step = move || {
                broker
                    .topics
                    .dirs()
                    .advance_moves(queue, |id| find(&broker, id))
            };
            let pause = match shared.pool.run(step).await {
                Ok(Some(pause)) => pause,
                Ok(None) => {
                    shared.topics.dirs().move_requested.notified().await;
                    continue;
                }
                Err(JobFailed) => {
                    warn!("internal error while moving a log");
                    RETRY
                }
            };
            if !pause_unless(&stop, pause).await {
                break;
            }
        }
    };
    stop.run_until_cancelled(moving).await;
}

/// Returns a partition, and the bytes per second at which it may move.
fn find(shared: &Shared, id: &TopicPartition) -> Option<(Arc<Partition>, u64)> {
    let topic = shared.topics.get(id.topic.as_str())?;
    let partition = topic.partition(id.partition).ok()?;
    let of_topic = Some(topic.config.catch_up_rate).filter(|rate| *rate > 0);
    let of_broker = shared
        .topics
        .defaults()
        .dynamic
        .rate(shared.config.node_id, DISK_RATE);
    let rate = of_topic.into_iter().chain(of_broker).min();
    Some((Arc::clone(partition), rate.unwrap_or(0)))
}
