//! Appending as a follower or a mirror does: batches that have their offsets already keep them, gaps and all.
//!
//! ```text
//!             gap (compacted at the source)         leap: further than an index can say
//! ──[0, 10)──────────[30, 40)──► same segment   ──► flush, new segment at the batch's own offset
//! ```
//! Checksums are checked, sequences recorded but not judged: the leader has judged them. Control batches are taken, and end
//! transactions (`transactions`). A batch's
//! leader epoch stays, or is raised to that of the batch before it: epochs never go down along a log.

use broker_protocol::record::{RecordBatch, stamp};

use crate::append::{Appended, Staged, split};
use crate::error::{Rejected, Result};
use crate::partition_log::PartitionLog;
use crate::scan::end_offset_of;

impl PartitionLog {
    /// Appends batches at their own offsets: they must begin at or behind the log end, in order. Gaps are kept. All or
    /// nothing, but for leaps: what lies before one further than 2³¹ offsets is kept when what lies behind it fails. Returns
    /// where the whole of them is, `None` if there were none.
    ///
    /// # Errors
    /// [`Error::Rejected`](crate::Error::Rejected) for the first bad batch, and then nothing is written; otherwise as
    /// [`PartitionLog::append`].
    pub fn append_replicated(
        &mut self,
        batches: &[RecordBatch],
        now_ms: i64,
    ) -> Result<Option<Appended>> {
        self.check_online()?;
        let mut end = self.log_end;
        // Records of before there were leader epochs get the first one, so that every log with records has one.
        let mut epoch = self.epochs.latest().unwrap_or(0);
        let mut staged = Vec::with_capacity(batches.len());
        for batch in batches {
            let stage = stage(batch, end, epoch).map_err(|source| self.rejected(source))?;
            end = end_offset_of(&stage.header);
            epoch = stage.header.partition_leader_epoch;
            staged.push(stage);
        }
        let Some(base_offset) = staged.first().map(|stage| stage.header.base_offset) else {
            return Ok(None);
        };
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

    /// Goes on at `offset`, behind records that this log will never get: its source has deleted them too early. Transactions that are
    /// open are aborted, since their ends may be among those. Durable.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the log ends behind `offset`, or would by the markers; as [`PartitionLog::append_replicated`].
    pub fn skip_to(&mut self, offset: i64, now_ms: i64) -> Result<()> {
        self.check_online()?;
        let markers = i64::try_from(self.open_transactions().len()).unwrap_or(i64::MAX);
        let log_end_offset = self.log_end.saturating_add(markers);
        if offset < log_end_offset {
            return Err(self.rejected(Rejected::OffsetBehindLogEnd {
                base_offset: offset,
                log_end_offset,
            }));
        }
        self.abort_open_transactions(self.epochs.latest().unwrap_or(0), now_ms)?;
        if offset > self.log_end {
            self.leap_to(offset)?;
        }
        Ok(())
    }

    fn write_replicated(&mut self, staged: &mut [Staged<'_>], now_ms: i64) -> Result<()> {
        let mut undo = self.begin()?;
        for stage in &mut *staged {
            undo.producers
                .push(self.producers.save(stage.header.producer_id));
            stage.ended = self.producers.record(&stage.header, stage.control, now_ms);
        }
        self.commit(staged, undo, now_ms)
    }

    /// Moves the log end to `offset` and begins a segment there. Everything before is synced first, so that the next open
    /// takes the hole between the segments for what it is.
    fn leap_to(&mut self, offset: i64) -> Result<()> {
        if self.size_in_bytes() == 0 {
            return self.truncate_fully_and_start_at(offset);
        }
        self.flush()?;
        self.begin_segment_at(offset)
    }
}

fn stage<'a>(batch: &'a RecordBatch, log_end: i64, epoch: i32) -> Result<Staged<'a>, Rejected> {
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
    // One that compaction has emptied at the source ends nothing: of its transaction nothing is left.
    let control = batch.control_record().map_err(|_| {
        let reason = "a control batch has no valid control record";
        Rejected::Malformed { reason }
    })?;
    let (mut head, body) = split(batch);
    if header.partition_leader_epoch < epoch {
        header.partition_leader_epoch = epoch;
        // The only error is a slice shorter than a header.
        let stamped = stamp(&mut head, header.base_offset, epoch);
        debug_assert!(stamped.is_ok(), "a header can always be stamped");
    }
    Ok(Staged {
        header,
        head,
        body,
        control,
        ended: None,
    })
}

/// Whether a batch ends further behind the log end than a segment that begins there can say.
fn is_leap(log_end: i64, stage: &Staged<'_>) -> bool {
    stage.header.last_offset() - log_end > i64::from(i32::MAX)
}

/// How many batches from the first on follow each other without a leap.
fn before_leap(staged: &[Staged<'_>]) -> usize {
    let pairs = staged.iter().zip(staged.iter().skip(1));
    let near = pairs.take_while(|(last, next)| !is_leap(end_offset_of(&last.header), next));
    1 + near.count()
}
