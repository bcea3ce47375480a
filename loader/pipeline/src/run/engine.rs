//! The local engine, which runs the tasks of a plan on all cores of this machine.
//!
//! Each task has its own thread for CPU work, while the runtime drives fetches and store calls. The number of
//! threads does not affect the output.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use loader_dataset::plan::Task;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, internal};
use crate::run::task::{TaskContext, run_attempt};

/// The engine's settings.
#[derive(Debug, Clone)]
pub struct Engine {
    /// The number of concurrent tasks; at least one.
    pub threads: usize,
    /// The attempts per task, including the first; at least one.
    pub attempts: u32,
    /// No task starts after this.
    pub deadline: Option<Instant>,
}

impl Engine {
    /// Runs `tasks` until all are done, the deadline passes, one fails permanently, or `stop` is cancelled.
    /// Running tasks finish after the deadline, but are cancelled after an error or a stop. Each task takes one of the
    /// `slots`, which several datasets may share.
    ///
    /// # Errors
    /// The first task's error, or [`Error::Stopped`].
    pub(crate) async fn run_in(
        &self,
        slots: &Arc<Semaphore>,
        context: &TaskContext,
        tasks: Vec<Task>,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let give_up = stop.child_token();
        // A dropped run stops its tasks, too.
        let _stops_tasks = give_up.clone().drop_guard();
        let mut waiting = round_robin(tasks).into_iter();
        let mut running = JoinSet::new();
        let mut failure = None;
        loop {
            let wants_slot = waiting.len() > 0 && failure.is_none() && self.may_start(stop);
            let ended = tokio::select! {
                biased;
                Some(ended) = running.join_next() => ended,
                Ok(slot) = Arc::clone(slots).acquire_owned(), if wants_slot => {
                    if self.may_start(stop) && let Some(task) = waiting.next() {
                        self.start(&mut running, slot, context.clone(), task, give_up.clone());
                    }
                    continue;
                }
                else => break,
            };
            let error = match ended {
                Ok((Ok(task), _slot)) => {
                    context.progress.task_done(task);
                    continue;
                }
                Ok((Err(error), _slot)) => error,
                Err(panicked) => internal("a task panicked", panicked),
            };
            give_up.cancel();
            failure.get_or_insert(error);
        }
        match failure {
            // After a stop, task errors are only a consequence of it.
            _ if stop.is_cancelled() => Err(Error::Stopped),
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    fn may_start(&self, stop: &CancellationToken) -> bool {
        !stop.is_cancelled()
            && self
                .deadline
                .is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Starts a task. It returns its slot with its result, so that no task starts before a failure is seen.
    fn start(
        &self,
        running: &mut JoinSet<(Result<u32, Error>, OwnedSemaphorePermit)>,
        slot: OwnedSemaphorePermit,
        context: TaskContext,
        task: Task,
        give_up: CancellationToken,
    ) {
        let runtime = Handle::current();
        let retries = usize::try_from(self.attempts.saturating_sub(1)).unwrap_or(0);
        running.spawn_blocking(move || {
            let done = runtime.block_on(async {
                tokio::select! {
                    done = attempts(&context, &task, retries) => done.map(|()| task.task),
                    () = give_up.cancelled() => Err(Error::Stopped),
                }
            });
            (done, slot)
        });
    }
}

/// Orders tasks round-robin by partition, largest backlog first, so that a short time budget never starves a
/// partition.
pub(crate) fn round_robin(tasks: Vec<Task>) -> Vec<Task> {
    let partition = |task: &Task| {
        let first = task.ranges.first();
        first.map(|range| (range.topic.clone(), range.partition))
    };
    let mut backlog: BTreeMap<_, u64> = BTreeMap::new();
    for task in &tasks {
        let offsets = task
            .ranges
            .iter()
            .map(|range| (range.end - range.start).unsigned_abs());
        *backlog.entry(partition(task)).or_default() += offsets.sum::<u64>();
    }
    let mut turns: BTreeMap<_, usize> = BTreeMap::new();
    let mut ordered: Vec<_> = tasks
        .into_iter()
        .map(|task| {
            let key = partition(&task);
            let offsets = backlog.get(&key).copied().unwrap_or_default();
            let turn = turns.entry(key).or_default();
            *turn += 1;
            ((*turn, Reverse(offsets), task.task), task)
        })
        .collect();
    ordered.sort_by_key(|(order, _)| *order);
    ordered.into_iter().map(|(_, task)| task).collect()
}

/// Runs a task and retries it from its stored start offsets, up to `retries` times. Transient store errors are retried
/// for as long as the store's retry budget lasts, without counting.
///
/// An attempt that ran for `patience / retries` or longer is assumed to have hit a new problem. Its failure counts as a
/// retry and resets the budget, so the counted attempts together last at least as long.
pub(crate) async fn attempts(
    context: &TaskContext,
    task: &Task,
    retries: usize,
) -> Result<(), Error> {
    let mut counted = ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(500))
        .with_max_delay(Duration::from_secs(20))
        .with_jitter()
        .with_max_times(retries)
        .build();
    let patience = context.place.store.patience();
    let long = patience.limit() / u32::try_from(retries.max(1)).unwrap_or(u32::MAX);
    let mut tries = patience.tries_of_long_work();
    loop {
        let begun = Instant::now();
        let error = match run_attempt(context, task).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        let waited = match &error {
            Error::Store(error) if begun.elapsed() < long => tries.again(error).await,
            _ => false,
        };
        if !waited {
            tries = patience.tries_of_long_work();
            let pause = counted.next().filter(|_| error.is_retriable());
            let Some(pause) = pause else {
                return Err(error);
            };
            tokio::time::sleep(pause).await;
        }
        tracing::warn!(task = task.task, error = %crate::error::chain(&error), "attempt failed, retrying");
        context.progress.task_retried(task.task, &error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loader_dataset::plan::TaskRange;

    fn task(task: u32, partition: i32, start: i64, end: i64) -> Task {
        Task {
            task,
            ranges: vec![TaskRange {
                topic: "t".parse().unwrap(),
                partition,
                start,
                end,
                holes_allowed: false,
            }],
        }
    }

    #[test]
    fn each_partition_has_its_turn_and_the_one_furthest_behind_is_first() {
        let tasks = vec![
            task(0, 0, 0, 10),
            task(1, 0, 10, 20),
            task(2, 0, 20, 30),
            task(3, 1, 0, 50),
            task(4, 1, 50, 60),
            task(5, 2, 0, 5),
        ];
        let order: Vec<u32> = round_robin(tasks).iter().map(|task| task.task).collect();
        assert_eq!(order, [3, 0, 5, 4, 1, 2]);
    }
}
