//! Appends for a follower or mirror: batches keep their offsets, including any gaps.
//!
//! ```text
//!             gap (compacted at the source)         leap: too far for an index entry
//! ──[0, 10)──────────[30, 40)──► same segment   ──► flush, new segment at the batch's own offset
//! ```
//! Checksums are verified. Sequences are recorded but not validated, since the leader has done that. Control
//! batches are accepted and end transactions (`transactions`). A batch keeps its leader epoch unless the
//! previous batch's is higher, so epochs never decrease along a log.

use broker_protocol::record::{RecordBatch, stamp};

use crate::append::{Appended, StagedBatch, split};
use crate::error::{Rejected, Result};
use crate::partition_log::PartitionLog;
use crate::scan::end_offset_of;

impl PartitionLog {
    /// Appends batches at their own offsets, preserving gaps. They must be in order and begin at or after the
    /// log end. Returns the appended range, or `None` for no batches.
    ///
    /// The append is atomic except across a leap (a gap of more than 2³¹ offsets): batches before a leap are
    /// kept if later ones fail. After an error, the caller must therefore resume from the log end.
    ///
    /// # Errors
    /// [`Error::Rejected`](crate::Error::Rejected) for the first bad batch, and then nothing is written; otherwise as
    /// [`PartitionLog::append`].
    pub fn append_replicated(
        &mut self,
        batches: &[RecordBatch],
        now_ms: i64,
    ) -> Result<Option<Appended>> {
        self.append_at_offsets(batches, None, now_ms)
    }

    /// Appends batches at their own offsets for the leader of a replicated copy: every batch gets `leader_epoch` in
    /// place of its source's.
    ///
    /// # Errors
    /// The same as [`PartitionLog::append_replicated`].
    pub fn append_copied(
        &mut self,
        batches: &[RecordBatch],
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Option<Appended>> {
        self.append_at_offsets(batches, Some(leader_epoch), now_ms)
    }

    fn append_at_offsets(
        &mut self,
        batches: &[RecordBatch],
        own_epoch: Option<i32>,
        now_ms: i64,
    ) -> Result<Option<Appended>> {
        self.check_online()?;
        let mut end = self.log_end;
        // Records that predate leader epochs get epoch 0, so that every non-empty log has an epoch.
        let mut epoch = self.epochs.latest().unwrap_or(0);
        let mut staged = Vec::with_capacity(batches.len());
        for batch in batches {
            let given = batch.header().partition_leader_epoch;
            epoch = epoch.max(own_epoch.unwrap_or(given));
            let stage = stage(batch, end, epoch).map_err(|source| self.rejected(source))?;
            end = end_offset_of(&stage.header);
            staged.push(stage);
        }
        let Some(base_offset) = staged.first().map(|stage| stage.header.base_offset) else {
            return Ok(None);
        };
        if own_epoch.is_some() {
            self.begin_leader_epoch(epoch);
        }
        let mut rest = staged.as_mut_slice();
        while let Some(first) = rest.first() {
            if is_leap(self.log_end, first) {
                self.leap_to(first.header.base_offset)?;
            }
            let run = before_leap(rest);
            let (run, later) = rest.split_at_mut(run);
            self.write_replicated(run, now_ms)?;
            rest = later;
        }
        Ok(Some(Appended {
            base_offset,
            end_offset: self.log_end,
            log_append_time_ms: -1,
            log_start_offset: self.log_start,
            duplicate: false,
        }))
    }

    /// Begins a newer leader epoch at the log end, before a follower appends that epoch's first batch after a gap.
    /// Compaction may have removed the epoch's first records, so the batch's own offset would extend the previous epoch
    /// over offsets that it never had.
    pub fn begin_leader_epoch(&mut self, leader_epoch: i32) {
        self.epochs.assign(leader_epoch, self.log_end);
    }

    /// Durably moves the log end to `offset`, skipping records that the source deleted before they were
    /// copied. Aborts open transactions: their markers may be in the gap, and `read_committed` consumers
    /// would wait for them forever.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the log, including the abort markers, would end after `offset`; otherwise see
    /// [`PartitionLog::append_replicated`].
    pub fn skip_to(&mut self, offset: i64, now_ms: i64) -> Result<()> {
        self.abort_before(offset, self.epochs.latest().unwrap_or(0), now_ms)?;
        if offset > self.log_end {
            self.leap_to(offset)?;
        }
        Ok(())
    }

    /// Aborts the open transactions with markers of `leader_epoch` that lie below `offset`.
    ///
    /// # Errors
    /// The same as [`PartitionLog::skip_to`].
    pub fn abort_before(&mut self, offset: i64, leader_epoch: i32, now_ms: i64) -> Result<()> {
        self.check_online()?;
        let markers = i64::try_from(self.open_transactions().len()).unwrap_or(i64::MAX);
        let log_end_offset = self.log_end.saturating_add(markers);
        if offset < log_end_offset {
            return Err(self.rejected(Rejected::OffsetBehindLogEnd {
                base_offset: offset,
                log_end_offset,
            }));
        }
        self.abort_open_transactions(leader_epoch, now_ms).map(drop)
    }

    /// Forgets the batches that producers wrote below `offset`, and the producers that have no others and no open
    /// transaction. Opening or truncating the log brings them back.
    pub fn forget_producers_before(&mut self, offset: i64) {
        self.producers.forget_before(offset);
    }

    fn write_replicated(&mut self, staged: &mut [StagedBatch<'_>], now_ms: i64) -> Result<()> {
        let mut undo = self.begin()?;
        for stage in &mut *staged {
            undo.producers
                .push(self.producers.save(stage.header.producer_id));
            stage.ended = self.producers.record(&stage.header, stage.control, now_ms);
        }
        self.commit(staged, undo, now_ms)
    }

    /// Moves the log end to `offset` and starts a segment there. Flushes first, so that recovery does not
    /// mistake the gap for a torn write.
    fn leap_to(&mut self, offset: i64) -> Result<()> {
        if self.size_in_bytes() == 0 {
            return self.truncate_fully_and_start_at(offset);
        }
        self.flush()?;
        self.begin_segment_at(offset)
    }
}

fn stage<'a>(
    batch: &'a RecordBatch,
    log_end: i64,
    epoch: i32,
) -> Result<StagedBatch<'a>, Rejected> {
    let mut header = batch.header().clone();
    if header.base_offset < log_end {
        return Err(Rejected::OffsetBehindLogEnd {
            base_offset: header.base_offset,
            log_end_offset: log_end,
        });
    }
    batch
        .check_crc()
        .map_err(|source| Rejected::BadCrc { source })?;
    // A control batch emptied by compaction at the source ends nothing, because its transaction has no
    // records left.
    let control = batch.control_record().map_err(|_| {
        let reason = "a control batch has no valid control record";
        Rejected::Malformed { reason }
    })?;
    let (mut head, body) = split(batch);
    if header.partition_leader_epoch != epoch {
        header.partition_leader_epoch = epoch;
        // The only error is a slice shorter than a header.
        let stamped = stamp(&mut head, header.base_offset, epoch);
        debug_assert!(stamped.is_ok(), "a header can always be stamped");
    }
    Ok(StagedBatch {
        header,
        head,
        body,
        control,
        ended: None,
    })
}

/// Returns true if a batch ends too far past the log end for a segment based there to index it.
fn is_leap(log_end: i64, stage: &StagedBatch<'_>) -> bool {
    stage.header.last_offset() - log_end > i64::from(i32::MAX)
}

/// Returns the number of leading batches before the next leap.
fn before_leap(staged: &[StagedBatch<'_>]) -> usize {
    let pairs = staged.iter().zip(staged.iter().skip(1));
    let near = pairs.take_while(|(last, next)| !is_leap(end_offset_of(&last.header), next));
    1 + near.count()
}
