//! The logs that are moving to another of the broker's directories. They move one at a time, in the order of the requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use broker_common::causes::in_full;
use broker_log::{LogCopy, TopicPartition};
use bytesize::ByteSize;
use tokio::sync::OwnedMutexGuard;
use tracing::{info, warn};

use super::{DataDir, DataDirs};
use crate::replica::partition::{Partition, PartitionError};

/// The most bytes that are copied while appends wait.
const MAX_LAST_ROUND_BYTES: u64 = 32 << 20;
/// The steps in each second of a move with a rate.
const STEPS_PER_SECOND: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct MoveQueue(VecDeque<LogMove>);

#[derive(Debug)]
struct LogMove {
    target: Arc<DataDir>,
    copy: LogCopy,
    has_begun: bool,
}

/// The reason that a log stays in its directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("it needs {needed} more, but that disk has only {room} above min_free_bytes")]
    NoRoom { needed: ByteSize, room: ByteSize },
    #[error("the log is deleted, offline or already there")]
    NoLog,
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] broker_log::Error),
}

impl LogMove {
    fn new(target: &Arc<DataDir>, copy: LogCopy) -> Self {
        Self {
            target: Arc::clone(target),
            copy,
            has_begun: false,
        }
    }

    /// Copies a part of the log. Returns the pause that `rate` demands, or `None` once the log has moved.
    fn step(
        &mut self,
        source: &DataDir,
        partition: &Partition,
        rate: u64,
    ) -> Result<Option<Duration>, MoveError> {
        if source.logs.path() == self.target.logs.path() {
            return Err(MoveError::NoLog);
        }

        let max_bytes = match rate {
            0 => u64::MAX,
            _ => rate / STEPS_PER_SECOND,
        };
        if let Some(bytes) = self.copy.step(max_bytes)? {
            // The copy must not take the space that the target's own logs need.
            require_room(&self.target, 1)?;
            let pause = (bytes * 1_000_000).checked_div(rate).unwrap_or(0);
            return Ok(Some(Duration::from_micros(pause)));
        }

        // The first round never holds up appends.
        let may_end = std::mem::replace(&mut self.has_begun, true);
        let next_round = partition.with_log_between_flushes(|log| {
            let missing_bytes = self.copy.plan_round(log)?;
            if !may_end || missing_bytes > MAX_LAST_ROUND_BYTES {
                return Ok(Some(missing_bytes));
            }
            let target = &self.target.logs;
            target.finish_move(&mut self.copy, &source.logs, log)?;
            Ok(None)
        })?;
        if let Some(missing_bytes) = next_round {
            require_room(&self.target, missing_bytes)?;
        }
        Ok(next_round.map(|_| Duration::ZERO))
    }

    fn remove_unused_files(self) {
        if let Err(error) = self.copy.remove() {
            warn!(error = in_full(&error), "cannot clean up after a move");
        }
    }
}

fn require_room(target: &DataDir, needed: u64) -> Result<(), MoveError> {
    let room = target.room()?;
    if room < needed {
        return Err(MoveError::NoRoom {
            needed: ByteSize(needed),
            room: ByteSize(room),
        });
    }
    Ok(())
}

impl MoveQueue {
    /// Takes up the moves into a directory that the last process has left.
    pub(super) fn resume(&mut self, target: &Arc<DataDir>) -> broker_log::Result<()> {
        let copies = target.logs.interrupted_moves()?.into_iter();
        self.0.extend(copies.map(|copy| LogMove::new(target, copy)));
        Ok(())
    }

    /// Returns the bytes that a directory has of a log that is moving there.
    pub(crate) fn copied_bytes(&self, id: &TopicPartition, target: &DataDir) -> Option<u64> {
        let found = self.0.iter().find(|one| one.copy.id() == id)?;
        (found.target.name() == target.name()).then(|| found.copy.size_in_bytes())
    }

    /// Durably begins to move a log. If it lies in `target`, this cancels its move. Blocks on the disks.
    pub(crate) fn request(
        &mut self,
        partition: &Partition,
        target: &Arc<DataDir>,
    ) -> Result<(), MoveError> {
        let id = partition.id();
        if self.copied_bytes(id, target).is_some() {
            return Ok(());
        }
        let queue = &mut self.0;
        let earlier = queue.iter().position(|one| one.copy.id() == id);
        if let Some(cancelled) = earlier.and_then(|at| queue.remove(at)) {
            info!(partition = %id, to = %cancelled.target.name(), "move cancelled");
            cancelled.remove_unused_files();
        }
        if target.logs.holds(id) {
            return Ok(());
        }

        require_room(target, partition.reader().size_in_bytes())?;
        queue.push_back(LogMove::new(target, target.logs.begin_move(id)?));
        info!(partition = %id, to = %target.name(), "moving a log to another directory");
        Ok(())
    }
}

impl DataDirs {
    /// Waits for the end of the present step. That may wait for a flush, so the caller must hold no slot of the pool.
    pub(crate) async fn lock_moves(&self) -> OwnedMutexGuard<MoveQueue> {
        Arc::clone(&self.moves).lock_owned().await
    }

    /// Takes one step of the first move, and returns the pause before the next; `None` if nothing is moving. `find` gives
    /// a partition and the bytes per second at which it may move, 0 for any. Blocks on the disks.
    pub(crate) fn advance_moves(
        &self,
        mut queue: OwnedMutexGuard<MoveQueue>,
        find: impl FnOnce(&TopicPartition) -> Option<(Arc<Partition>, u64)>,
    ) -> Option<Duration> {
        let first = queue.0.front_mut()?;
        let id = first.copy.id().clone();
        let outcome = match find(&id) {
            Some((partition, rate)) => first.step(self.of(&id), &partition, rate),
            None => Err(MoveError::NoLog),
        };

        let to = first.target.name();
        match outcome {
            Ok(Some(pause)) => return Some(pause),
            Ok(None) => info!(partition = %id, to, "log moved"),
            Err(error) => warn!(partition = %id, to, error = in_full(&error), "giving up a move"),
        }
        let ended = queue.0.pop_front()?;
        drop(queue);
        ended.remove_unused_files();
        Some(Duration::ZERO)
    }
}
