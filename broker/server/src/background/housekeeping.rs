//! Background tasks, each on its own schedule, on the blocking pool.
//!
//! | task | interval |
//! |---|---|
//! | aged segments rolled; idle producers, transactional ids and group offsets expired; checkpoints | every minute |
//! | transactions aborted after their timeout | every second |
//! | logs scanned for batches without a max timestamp | every minute, each part of a log once |
//! | old segments deleted | `retention_check_interval` |
//! | partitions compacted, see `compaction` | `compaction_interval` |
//! | check that some partition is still online, and that no disk is full | every second |
//! | logs moved to another disk, see `disks` | on request |
//! | logs flushed | checked at least every second, due by `flush_interval` and `flush.ms` |
//!
//! No task overlaps itself, and missed ticks are skipped. Failures are logged and retried in the next round.

use std::{future::Future, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::ready, stream};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::warn;

use super::{compaction, disks, flush};
use crate::{
    background::pause_unless,
    coordinator::transactions,
    pool::JobFailed,
    replica::partition::Partition,
    security::reload::{ReloadTrigger, Reloader},
    shared::Shared,
};

/// Interval between rounds of segment rolls, expiry and checkpoints.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks for a failed or full disk.
const DISK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks for transactions that have timed out.
const TIMEOUT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum and maximum interval between checks for logs to flush.
const FLUSH_TICKS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// Limit on concurrent flushes, which leaves part of the pool for other work.
const FLUSHES: usize = 3;

/// Spawns all tasks; they end at `stop`.
pub(crate) fn spawn(shared: &Arc<Shared>, tasks: &TaskTracker, stop: &CancellationToken) {
    let config = &shared.config;
    let upkeep = every(shared, stop, UPKEEP_INTERVAL, upkeep);
    let retention = every(shared, stop, config.retention_check_interval, retention);
    tasks.spawn(every(shared, stop, UPKEEP_INTERVAL, survey_times));
    tasks.spawn(upkeep);
    tasks.spawn(retention);
    tasks.spawn(
        stop.clone()
            .run_until_cancelled_owned(timeouts(Arc::clone(shared))),
    );
    tasks.spawn(flushes(Arc::clone(shared), stop.clone()));
    tasks.spawn(compaction::run(Arc::clone(shared), stop.clone()));
    tasks.spawn(disks::move_logs(Arc::clone(shared), stop.clone()));
    // A member checks its disks in `membership`, which also announces the result.
    if shared.member.is_none() {
        let check = |shared: &Shared, _: &CancellationToken| disks::check_space(shared);
        tasks.spawn(every(shared, stop, DISK_INTERVAL, check));
    }
}

/// Waits until disk failures have taken every partition offline and returns their count, or `None` if the
/// broker stops first. Such a broker is useless, and a restart may recover it.
///
/// Partitions that failed to open do not trigger this, so their topics can still be deleted.
pub(crate) async fn disk_failed(shared: &Shared, stop: &CancellationToken) -> Option<usize> {
    while pause_unless(stop, DISK_INTERVAL).await {
        if let Some(partitions) = shared.topics.all_lost() {
            return Some(partitions);
        }
    }
    None
}

async fn timeouts(shared: Arc<Shared>) {
    loop {
        sleep(TIMEOUT_INTERVAL).await;
        transactions::abort_overdue(&shared.transactions).await;
    }
}

/// Runs `work` on the pool repeatedly, with `pause` between runs.
fn every(
    shared: &Arc<Shared>,
    stop: &CancellationToken,
    pause: Duration,
    work: fn(&Shared, &CancellationToken),
) -> impl Future<Output = ()> + Send + use<> {
    let (shared, stop) = (Arc::clone(shared), stop.clone());
    async move {
        while pause_unless(&stop, pause).await {
            run(&shared, &stop, work).await;
        }
    }
}

async fn run(
    shared: &Arc<Shared>,
    stop: &CancellationToken,
    work: fn(&Shared, &CancellationToken),
) {
    let (this, token) = (Arc::clone(shared), stop.clone());
    if shared.pool.run(move || work(&this, &token)).await == Err(JobFailed) {
        warn!("internal error during housekeeping");
    }
}

/// Iterates over the online partitions until the broker stops.
fn partitions(shared: &Shared, stop: &CancellationToken) -> impl Iterator<Item = Arc<Partition>> {
    let topics = shared.topics.all();
    let partitions = topics
        .into_iter()
        .flat_map(|topic| topic.online().cloned().collect::<Vec<_>>());
    partitions.take_while(|_| !stop.is_cancelled())
}

fn upkeep(shared: &Shared, stop: &CancellationToken) {
    // The steady clock: a jump ahead would make every producer idle.
    let steady_ms = shared.steady_now_ms();
    for partition in partitions(shared, stop) {
        let rolled = partition.with_log_for_long(|log| {
            log.expire_producers(steady_ms);
            log.roll_if_due(shared.clock.now_ms())
        });
        if let Err(error) = rolled {
            warn!(partition = %partition.id(), error = error.message(), "cannot roll the segment");
        }
    }
    shared.groups.expire(steady_ms);
    transactions::expire(&shared.transactions, steady_ms);
    let hanging = partitions(shared, stop)
        .filter(|partition| transactions::warn_of_hanging(&shared.transactions, partition));
    shared
        .metrics
        .state
        .hanging
        .set(i64::try_from(hanging.count()).unwrap_or(i64::MAX));
    if let Err(error) = shared.topics.dirs().write_checkpoints() {
        let error = &error as &dyn std::error::Error;
        warn!(error, "cannot write checkpoints");
    }
}

/// Scans timestamps in advance, so that timestamp lookups and retention need not wait for it.
fn survey_times(shared: &Shared, stop: &CancellationToken) {
    for partition in partitions(shared, stop) {
        if let Err(error) = partition
            .reader()
            .survey_unstated_times(|| !stop.is_cancelled())
            && !partition.is_closed()
        {
            let error = &error as &dyn std::error::Error;
            warn!(partition = %partition.id(), error, "cannot read the timestamps of old batches");
        }
    }
}

fn retention(shared: &Shared, stop: &CancellationToken) {
    let steady_ms = shared.steady_now_ms();
    for partition in partitions(shared, stop) {
        // The log itself reports deleted segments.
        if let Err(error) = partition.with_log_for_long(|log| log.delete_old_segments(steady_ms)) {
            warn!(partition = %partition.id(), error = error.message(), "cannot delete old segments");
        }
    }
}

/// Flushes logs as they become due, at an interval derived from the shortest `flush.ms`.
async fn flushes(shared: Arc<Shared>, stop: CancellationToken) {
    loop {
        let topics = shared.topics.all();
        let periods = topics
            .iter()
            .map(|topic| flush_period(topic.config.log.flush_ms));
        let shortest = periods.min().unwrap_or(shared.config.flush_interval);
        drop(topics);
        let (least, most) = FLUSH_TICKS;
        if !pause_unless(&stop, (shortest / 4).clamp(least, most)).await {
            return;
        }
        flush_due(&shared, &stop).await;
    }
}

fn flush_period(flush_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(flush_ms).unwrap_or(0))
}

/// Flushes the due logs concurrently, so that on a slow disk the last does not wait for all the others.
async fn flush_due(shared: &Arc<Shared>, stop: &CancellationToken) {
    let now = shared.clock.monotonic();
    let due = shared.topics.all().into_iter().flat_map(|topic| {
        let period = flush_period(topic.config.log.flush_ms);
        let waits = |partition: &&Arc<Partition>| partition.unflushed_for(now) >= Some(period);
        // `unflushed_for` comes first, because it is cheaper than `is_offline` and excludes most partitions.
        let due = topic.partitions.iter().flatten().filter(waits);
        due.filter(|partition| !partition.is_offline())
            .cloned()
            .collect::<Vec<_>>()
    });
    let due = stream::iter(due).take_while(|_| ready(!stop.is_cancelled()));
    due.for_each_concurrent(FLUSHES, |partition| flush(shared, partition))
        .await;
}

/// Checks the certificates and users every `reload_interval` and on request, until `stop`.
pub(crate) async fn reload_security(
    shared: Arc<Shared>,
    reloader: Reloader,
    stop: CancellationToken,
) {
    let has_files = shared.security.has_files();
    let mut ticks = interval(shared.config.reload_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks.tick().await;
    loop {
        let why = tokio::select! {
            () = stop.cancelled() => return,
            () = reloader.requests.notified() => ReloadTrigger::Asked,
            _ = ticks.tick(), if has_files => ReloadTrigger::Interval,
        };
        let this = Arc::clone(&shared);
        let look = move || this.security.refresh(why, this.clock.now_ms());
        if shared.pool.run(look).await == Err(JobFailed) {
            warn!("internal error while reloading certificates and users");
        }
    }
}
