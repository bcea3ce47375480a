//! A follower's operations: appends at the leader's offsets, and truncation where the logs diverge (R8).

use std::sync::atomic::Ordering;

use broker_log::{PartitionLog, PartitionReader};
use broker_protocol::record::RecordBatch;
use broker_replication::{EpochEnd, Log, Position, cut};
use tracing::info;

use super::{AppendTime, Partition, PartitionError, Writer};

/// A log as the rules of replication see it.
pub(super) struct LogView<'a>(pub(super) &'a PartitionReader);

impl Log for LogView<'_> {
    fn start(&self) -> i64 {
        self.0.offsets().log_start
    }

    fn position(&self) -> Position {
        let offsets = self.0.offsets();
        let has_records = offsets.log_end > offsets.log_start;
        Position {
            last_epoch: self.0.leader_epoch().filter(|_| has_records),
            end: offsets.log_end,
        }
    }

    fn end_of(&self, epoch: i32) -> Option<EpochEnd> {
        let latest = self.0.leader_epoch()?;
        let found = self.0.end_offset_for_leader_epoch(epoch.min(latest));
        // The log places an epoch older than all its records at its start.
        (found.end_offset > self.start()).then_some(EpochEnd {
            epoch: found.leader_epoch,
            end: found.end_offset,
        })
    }
}

/// The leader epoch and log end at which a follower fetched. The response applies only if both are unchanged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchPosition {
    pub(crate) leader_epoch: i32,
    pub(crate) position: Position,
}

impl Partition {
    /// Returns the end of this replica's log, or of its undamaged part.
    pub(crate) fn position(&self) -> Position {
        let first_corrupt_offset = self.role.lock().first_corrupt_offset;
        first_corrupt_offset.map_or_else(
            || LogView(&self.reader).position(),
            |end| Position {
                last_epoch: self.reader.leader_epoch_at(end - 1),
                end,
            },
        )
    }

    /// Returns [`Self::position`] without the records of epochs after `epoch`.
    pub(crate) fn position_until(&self, epoch: i32) -> Position {
        let whole = self.position();
        if whole.last_epoch <= Some(epoch) {
            return whole;
        }
        LogView(&self.reader).position_until(epoch)
    }

    /// Removes the records from `offset` on. Blocks on the disk.
    pub(super) fn truncate(&self, log: &mut PartitionLog, offset: i64) -> broker_log::Result<()> {
        if offset <= log.log_start_offset() {
            log.truncate_fully_and_start_at(offset)?;
        } else {
            log.truncate_to(offset)?;
        }
        self.flushed.store(log.recovery_point(), Ordering::Release);
        Ok(())
    }

    fn as_follower<T>(
        &self,
        log: &mut PartitionLog,
        from: FetchPosition,
        change: impl FnOnce(&mut PartitionLog) -> broker_log::Result<T>,
    ) -> broker_log::Result<Option<T>> {
        let holds = matches!(self.writer(), Writer::Leader(_))
            && self.leader_epoch() == from.leader_epoch
            && self.position() == from.position;
        holds.then(|| change(log)).transpose()
    }

    /// Appends the leader's batches and adopts its high watermark. Returns true if `flush.messages` requires a
    /// flush before the next fetch confirms the records. Blocks on the page cache only.
    ///
    /// # Errors
    /// A batch is damaged or cannot follow the log end, or the log fails.
    pub(crate) fn copy(
        &self,
        from: FetchPosition,
        batches: &[RecordBatch],
        high_watermark: i64,
        now: AppendTime,
    ) -> Result<bool, PartitionError> {
        let append = |log: &mut PartitionLog| {
            let epoch_of = |batch: &RecordBatch| batch.header().partition_leader_epoch;
            for run in batches.chunk_by(|one, next| epoch_of(one) == epoch_of(next)) {
                run.first()
                    .inspect(|first| log.begin_leader_epoch(epoch_of(first)));
                log.append_replicated(run, now.wall_ms)?;
            }
            let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
            self.note_bytes(bytes as u64, false, now.monotonic);
            log.set_high_watermark(high_watermark.max(log.high_watermark()));
            Ok(log.owes_flush())
        };
        let owes_flush = self.with_log(|log| self.as_follower(log, from, append))?;
        self.wake();
        Ok(owes_flush == Some(true))
    }

    /// Truncates the log where it diverges from the leader's. Blocks on the disk.
    ///
    /// # Errors
    /// The log fails.
    pub(crate) fn truncate_diverged(
        &self,
        from: FetchPosition,
        leader: EpochEnd,
    ) -> Result<(), PartitionError> {
        self.change_as_follower(from, |log| {
            self.truncate(log, cut(&LogView(&self.reader), leader))
        })
    }

    /// Empties the log and starts it at the leader's log start. Blocks on the disk.
    ///
    /// # Errors
    /// The log fails.
    pub(crate) fn start_again(
        &self,
        from: FetchPosition,
        leader_start: i64,
    ) -> Result<(), PartitionError> {
        self.change_as_follower(from, |log| {
            let message = "starting again at the leader's log start";
            info!(partition = %self.id, offset = leader_start, "{message}");
            log.truncate_fully_and_start_at(leader_start)?;
            self.flushed.store(log.recovery_point(), Ordering::Release);
            Ok(())
        })
    }

    /// Deletes the committed records that the leader has deleted. Blocks on the disk.
    ///
    /// # Errors
    /// The log fails.
    pub(crate) fn follow_start(
        &self,
        from: FetchPosition,
        leader_start: i64,
    ) -> Result<(), PartitionError> {
        self.change_as_follower(from, |log| {
            let start = leader_start.min(log.high_watermark());
            log.advance_log_start(start).map(drop)
        })
    }

    fn change_as_follower(
        &self,
        from: FetchPosition,
        change: impl FnOnce(&mut PartitionLog) -> broker_log::Result<()>,
    ) -> Result<(), PartitionError> {
        self.with_log_for_long(|log| self.as_follower(log, from, change).map(drop))
    }
}
