//! The operations of a partition that a mirror writes.

use std::sync::atomic::Ordering;

use broker_log::{ActiveProducer, PartitionLog, Visibility};
use broker_protocol::copies::SourceEnd;
use broker_protocol::record::{self, BatchBuilder, Compression, RecordBatch};

use super::{AppendTime, Partition, PartitionError, Writer};

/// The epochs under which a mirror writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MirrorGrant {
    pub(crate) mirror_epoch: i32,
    /// In a cluster, the epoch in which this broker leads.
    pub(crate) leader_epoch: Option<i32>,
}

impl Partition {
    /// Lets this writer write, and no other.
    ///
    /// # Errors
    /// The partition is closed or poisoned.
    pub(crate) fn admit(&self, writer: Writer) -> Result<(), PartitionError> {
        self.with_log(|_| {
            self.role.lock().writer = writer;
            Ok(())
        })
    }

    pub(crate) fn note_source_end(&self, end: SourceEnd) {
        let high_watermark = self.reader().offsets().high_watermark;
        self.source_ends.lock().note(end, high_watermark);
    }

    /// Returns the timestamp that goes with the latest offset: a copy's freshness, and otherwise -1.
    pub(crate) fn end_timestamp(&self, high_watermark: i64) -> i64 {
        match self.writer() {
            Writer::Producers | Writer::Leader(_) => -1,
            Writer::Mirror(_) | Writer::Nobody => {
                self.source_ends.lock().complete_until_ms(high_watermark)
            }
        }
    }

    /// [`Self::with_log`] for the mirror that may write.
    fn as_mirror<T>(
        &self,
        grant: MirrorGrant,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, PartitionError>,
    ) -> Result<T, PartitionError> {
        self.with_log(|log| {
            if !self.leads()
                || grant
                    .leader_epoch
                    .is_some_and(|epoch| epoch != self.leader_epoch())
            {
                return Ok(Err(PartitionError::NotLeader));
            }
            if self.writer() != Writer::Mirror(grant.mirror_epoch) {
                return Ok(Err(PartitionError::Fenced));
            }
            Ok(change(log))
        })?
    }

    /// Appends a mirror's batches at their own offsets, and returns the new log end. A single broker adopts their
    /// leader epochs; a cluster's leader stamps its own. A mirror whose position may be stale passes the expected log
    /// end as `believed`.
    ///
    /// Blocks on the page cache only.
    ///
    /// # Errors
    /// The mirror is fenced, a batch cannot follow the log end, or the log fails. Nothing is appended.
    pub(crate) fn append_replicated(
        &self,
        batches: &[RecordBatch],
        grant: MirrorGrant,
        expected_end: Option<i64>,
        now: AppendTime,
    ) -> Result<i64, PartitionError> {
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let in_epoch = grant.leader_epoch;
        let (log_end, moved) = self.as_mirror(grant, |log| {
            let log_end_offset = log.log_end_offset();
            if let Some(expected_end) =
                expected_end.filter(|expected_end| *expected_end != log_end_offset)
            {
                return Err(PartitionError::NotTheEnd {
                    expected_end,
                    log_end_offset,
                });
            }
            match in_epoch {
                Some(epoch) => log.append_copied(batches, epoch, now.wall_ms)?,
                None => log.append_replicated(batches, now.wall_ms)?,
            };
            let hides = log.config().visibility == Visibility::Flushed;
            let moved = self.advance(log);
            self.note_bytes(bytes as u64, hides, now.monotonic);
            if let Some(epoch) = log.leader_epoch() {
                self.leader_epoch.fetch_max(epoch, Ordering::AcqRel);
            }
            Ok((log.log_end_offset(), moved))
        })?;
        if self.is_replicated() {
            self.wake_followers();
        }
        if moved {
            self.wake();
        }
        Ok(log_end)
    }

    /// Advances a mirrored partition's log start, at most to its log end.
    ///
    /// # Errors
    /// See [`Self::append_replicated`].
    pub(crate) fn advance_mirrored_start(
        &self,
        offset: i64,
        grant: MirrorGrant,
    ) -> Result<(), PartitionError> {
        self.as_mirror(grant, |log| {
            let offset = offset.min(log.high_watermark());
            Ok(log.advance_log_start(offset).map(drop)?)
        })
    }

    /// Promotes the partition under this leader epoch: fences the mirror, aborts the source's open
    /// transactions, which would otherwise never end, and clears producer state.
    ///
    /// # Errors
    /// The log fails, or the partition is closed or poisoned.
    pub(crate) fn release(&self, leader_epoch: i32, now: AppendTime) -> Result<(), PartitionError> {
        let moved = self.with_log(|log| {
            self.role.lock().writer = Writer::Producers;
            self.leader_epoch.fetch_max(leader_epoch, Ordering::AcqRel);
            log.abort_open_transactions(self.leader_epoch(), now.wall_ms)?;
            log.forget_producers()?;
            Ok(log.advance_high_watermark())
        })?;
        if moved {
            self.wake();
        }
        Ok(())
    }

    /// Prepares a promoted copy's new leader for producers: aborts the source's open transactions, and forgets its
    /// producers, whose ids can collide with the cluster's. Every leader must, because followers record all producers.
    pub(super) fn shed_source(
        &self,
        log: &mut PartitionLog,
        promoted_in: i32,
        now_ms: i64,
    ) -> broker_log::Result<()> {
        let own_start = self.end_of_leader_epoch(promoted_in - 1).end_offset;
        let is_sources = |producer: &ActiveProducer| producer.transaction_start < Some(own_start);
        log.abort_transactions_where(is_sources, self.leader_epoch(), now_ms)?;
        log.forget_producers_before(own_start);
        Ok(())
    }

    /// Lets a mirror's empty partition begin at an offset.
    ///
    /// # Errors
    /// It is not empty; otherwise as [`Self::append_replicated`].
    pub(crate) fn begin_at(&self, offset: i64, grant: MirrorGrant) -> Result<(), PartitionError> {
        self.as_mirror(grant, |log| {
            if log.log_end_offset() == offset {
                return Ok(());
            }
            if log.size_in_bytes() > 0 {
                return Err(PartitionError::NotEmpty);
            }
            Ok(log.truncate_fully_and_start_at(offset)?)
        })?;
        self.wake_followers();
        Ok(())
    }

    /// Skips a mirrored partition ahead to `offset`, past records that it will never receive. Open
    /// transactions are aborted: their markers may be in the gap, and `read_committed` consumers would wait
    /// forever.
    ///
    /// # Errors
    /// See [`Self::append_replicated`].
    pub(crate) fn skip_to(
        &self,
        offset: i64,
        grant: MirrorGrant,
        now: AppendTime,
    ) -> Result<(), PartitionError> {
        let moved = self.as_mirror(grant, |log| {
            let epoch = grant
                .leader_epoch
                .or_else(|| log.leader_epoch())
                .unwrap_or(0);
            log.abort_before(offset, epoch, now.wall_ms)?;

            // Followers and readers pass a gap only on the way to a batch, and the source may send none for long.
            if log.log_end_offset() < offset
                && let Ok(batch) = empty_batch_at(offset - 1, epoch)
            {
                log.append_replicated(&[batch], now.wall_ms)?;
            }
            Ok(self.advance(log))
        })?;
        self.wake_followers();
        if moved {
            self.wake();
        }
        Ok(())
    }
}

fn empty_batch_at(offset: i64, leader_epoch: i32) -> Result<RecordBatch, record::Error> {
    let mut bytes = Vec::from(BatchBuilder::new(Compression::None).build()?);
    record::stamp(&mut bytes, offset, leader_epoch)?;
    RecordBatch::parse(bytes.into())
}
