//! Compaction scheduling: one partition at a time, the dirtiest first.
//!
//! Only closed, flushed segments are compacted, so each round first closes aged segments and flushes closed
//! ones. Rounds are `compaction_interval` apart, or less where a topic's `max.compaction.lag.ms` is shorter.
//! A partition whose compaction failed is left alone for a while.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use broker_common::quantity::millis;
use broker_log::{CompactionLimits, Dirtiness, TopicPartition};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{flush, pause_unless};
use crate::{
    pool::JobFailed,
    rate_limited::warn_rate_limited,
    replica::partition::{Partition, PartitionError},
    shared::Shared,
};

/// Backoff after a partition's compaction fails.
const RETRY: Duration = Duration::from_secs(600);

/// Interval between checks of `max.compaction.lag.ms`.
const TICK: Duration = Duration::from_secs(1);

enum CompactionOutcome {
    Done,
    /// The log changed concurrently, or the broker is stopping.
    GivenUp,
    Failed,
}

/// Compacts partitions as they become due, until `stop`.
pub(crate) async fn run(shared: Arc<Shared>, stop: CancellationToken) {
    let mut failed: HashMap<TopicPartition, Duration> = HashMap::new();
    while pause(&shared, &stop).await {
        close_and_flush(&shared, &stop).await;
        // Skipped until the next round; there may still be enough space for other partitions.
        let mut given_up = HashSet::new();
        loop {
            let now = shared.clock.monotonic();
            failed.retain(|_, since| now.saturating_sub(*since) < RETRY);
            let left_alone: HashSet<TopicPartition> =
                failed.keys().chain(&given_up).cloned().collect();
            let (this, token) = (Arc::clone(&shared), stop.clone());
            let compact = move || compact_dirtiest(&this, &left_alone, &token);
            match shared.pool.run(compact).await {
                Ok(Some((_, CompactionOutcome::Done))) => {}
                Ok(Some((id, CompactionOutcome::Failed))) => {
                    failed.insert(id, now);
                }
                Ok(Some((id, CompactionOutcome::GivenUp))) => {
                    given_up.insert(id);
                }
                Ok(None) => break,
                Err(JobFailed) => {
                    warn!("internal error during compaction");
                    break;
                }
            }
        }
    }
}

/// Waits for the next round; false if the broker stops.
async fn pause(shared: &Shared, stop: &CancellationToken) -> bool {
    let interval = shared.config.compaction_interval;
    let mut waited = Duration::ZERO;
    while waited < interval {
        let step = TICK.min(interval - waited);
        if !pause_unless(stop, step).await {
            return false;
        }
        waited += step;
        let topics = shared.topics.all();
        let mut logs = topics.iter().map(|topic| &topic.config.log);
        if logs.any(|log| log.compacted && log.compaction.max_lag_ms <= millis(waited)) {
            break;
        }
    }
    true
}

fn compacted_partitions(shared: &Shared) -> Vec<Arc<Partition>> {
    let topics = shared.topics.all();
    let compacted = topics.iter().filter(|topic| topic.config.log.compacted);
    compacted
        .flat_map(|topic| topic.online().cloned())
        .collect()
}

/// Closes the aged segments of compacted topics, and flushes their closed segments.
async fn close_and_flush(shared: &Shared, stop: &CancellationToken) {
    let mut partitions = compacted_partitions(shared);
    let now_ms = shared.clock.now_ms();
    let close = move || {
        partitions.retain(|partition| {
            let unflushed = partition.with_log_for_long(|log| {
                log.roll_if_due(now_ms)?;
                Ok(log.has_unflushed_closed_segment())
            });
            // Housekeeping tries the same roll and reports its failure.
            unflushed.unwrap_or(false)
        });
        partitions
    };
    for partition in shared.pool.run(close).await.unwrap_or_default() {
        stop.run_until_cancelled(flush(shared, partition)).await;
    }
}

/// Compacts the partition with the largest dirty part among those that are due; `None` if none is.
fn compact_dirtiest(
    shared: &Shared,
    left_alone: &HashSet<TopicPartition>,
    stop: &CancellationToken,
) -> Option<(TopicPartition, CompactionOutcome)> {
    let now_ms = shared.steady_now_ms();
    let due = compacted_partitions(shared)
        .into_iter()
        .take_while(|_| !stop.is_cancelled())
        .filter(|partition| !left_alone.contains(partition.id()))
        .filter_map(|partition| Some((dirtiness(&partition, now_ms)?, partition)));
    let (_, partition) = due.max_by_key(|(dirty, _)| dirty.millionths)?;
    let dir = shared.topics.dirs().of(partition.id());
    let outcome = match compact(shared, &partition, now_ms, stop) {
        Ok(true) => CompactionOutcome::Done,
        Ok(false) => CompactionOutcome::GivenUp,
        // Its topic was deleted, the broker stops, or the log has moved to another disk.
        Err(_) if partition.is_closed() || !dir.logs.holds(partition.id()) => {
            CompactionOutcome::GivenUp
        }
        Err(error) => {
            warn!(
                partition = %partition.id(), error = error.message(), retry = ?RETRY,
                "cannot compact the partition"
            );
            CompactionOutcome::Failed
        }
    };
    Some((partition.id().clone(), outcome))
}

fn dirtiness(partition: &Partition, now_ms: i64) -> Option<Dirtiness> {
    // Skip partitions that are closed or cannot be inspected.
    let dirty = partition.with_log(|log| log.dirtiness(now_ms)).ok()??;
    dirty.is_due.then_some(dirty)
}

/// Returns an offset up to which every replica has the log; `None` while one is out of sync.
fn held_by_all(shared: &Shared, partition: &Partition) -> Option<i64> {
    let high_watermark = partition.reader().offsets().high_watermark;
    let topic = shared.topics.get(partition.id().topic.as_str())?;
    let state = topic
        .stored(partition.id().partition)
        .map(|stored| &stored.state);
    let is_whole = state.map_or_else(
        || !partition.is_replicated(),
        |state| state.isr.len() == state.replicas.len(),
    );
    is_whole.then_some(high_watermark)
}

/// Runs one compaction, holding the lock only at the start and for each swap. Returns false if abandoned.
fn compact(
    shared: &Shared,
    partition: &Partition,
    now_ms: i64,
    stop: &CancellationToken,
) -> Result<bool, PartitionError> {
    let limits = CompactionLimits {
        map_bytes: usize::try_from(shared.config.compaction_memory.as_u64()).unwrap_or(usize::MAX),
    };
    let begun = partition.with_log(|log| {
        let segment_bytes = log.config().segment_bytes;
        Ok((log.prepare_compaction(now_ms, limits)?, segment_bytes))
    })?;
    let (Some(mut compaction), segment_bytes) = begun else {
        return Ok(false);
    };
    if let Some(end) = held_by_all(shared, partition) {
        compaction.remove_markers_below(end);
    }
    let needed = partition.reader().size_in_bytes().min(segment_bytes);
    if !has_room(shared, partition, needed)? {
        return Ok(false);
    }
    if !compaction.index(|| !stop.is_cancelled())? {
        return Ok(false);
    }
    while let Some(segment) = compaction.next_segment()? {
        if stop.is_cancelled() || !partition.with_log_for_long(|log| log.swap_in(segment))? {
            return Ok(false);
        }
    }
    partition.with_log(|log| log.finish_compaction(&compaction))?;
    Ok(true)
}

/// Returns true if the largest temporary segment fits without using the reserved free space.
fn has_room(shared: &Shared, partition: &Partition, needed: u64) -> Result<bool, PartitionError> {
    let floor = shared.config.min_free_bytes.as_u64();
    let free = shared.topics.dirs().of(partition.id()).logs.free_bytes()?;
    let has_room = free >= floor.saturating_add(needed);
    if !has_room {
        warn_rate_limited!(
            free,
            floor,
            needed,
            "not enough disk space above min_free_bytes to compact"
        );
    }
    Ok(has_room)
}
