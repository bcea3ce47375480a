//! The append path: validates each batch, stamps a copy of its header, and writes all accepted batches in one
//! vectored write.
//!
//! ```text
//! batches ──check──► Rejected (CRC, counts, size, sequence)        nothing written
//!    │    └────────► duplicate of one of the last five             nothing written, old offsets returned
//!    └─ stage: [61 stamped bytes][the batch's own bytes from 61 on] ──pwritev──► segment ──► indexes ──► publish
//! ```
//! Batches are neither copied nor modified. Offset and time indexes are written after the log and cannot fail
//! an append.

use std::io::IoSlice;
use std::sync::Arc;

use broker_protocol::record::{
    BatchHeader, Compression, ControlRecord, RecordBatch, TimestampType, stamp,
};

use crate::disk::write_all_vectored;
use crate::error::{Error, Rejected, Result};
use crate::missing_timestamps::lacks_max_timestamp;
use crate::partition_log::PartitionLog;
use crate::producer_state::{SavedProducer, SequenceCheck};
use crate::scan::{end_offset_of, size_of};
use crate::segment::{NewEntries, Segment, SegmentState};
use crate::transactions::CompletedTxn;

/// The position of a batch in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: i64,
    /// The offset after its last record.
    pub end_offset: i64,
    /// The broker's timestamp in milliseconds; -1 if the producer's timestamps apply.
    pub log_append_time_ms: i64,
    /// First offset in the log at the time of the append.
    pub log_start_offset: i64,
    /// True if the batch is a duplicate and was not appended again.
    pub duplicate: bool,
}

/// The attribute bit for log append time.
const LOG_APPEND_TIME: i16 = 0x08;

/// A batch about to be written: its own header, then the rest of its bytes.
#[derive(Debug)]
pub(crate) struct StagedBatch<'a> {
    pub(crate) header: BatchHeader,
    pub(crate) head: [u8; BatchHeader::LEN],
    pub(crate) body: &'a [u8],
    /// The control record, for a control batch.
    pub(crate) control: Option<ControlRecord>,
    /// The transaction that it ends.
    pub(crate) ended: Option<CompletedTxn>,
}

/// The state needed to roll back an append if a write fails.
#[derive(Debug)]
pub(crate) struct AppendRollback {
    segments: usize,
    active: SegmentState,
    log_end: i64,
    /// The producers' states before each of the batches.
    pub(crate) producers: Vec<SavedProducer>,
}

impl PartitionLog {
    /// Appends batches as the partition's leader. Each batch is independently assigned the next offset,
    /// rejected, or recognised as a duplicate. Accepted batches are written with one vectored write per
    /// segment. Nothing is fsynced; readers see the batches when this returns.
    ///
    /// Checked per batch: CRC-32C, record format 2, record count against offsets, that uncompressed records fill it,
    /// `max.message.bytes`, no control batch, producer epoch and sequence. `now_ms` is the broker's clock, for log
    /// append time and the age of segments.
    ///
    /// # Errors
    /// [`Error::Offline`]; [`Error::DiskFull`] or [`Error::Io`] if the write fails, in which case no batch is
    /// appended.
    pub fn append(
        &mut self,
        batches: &[RecordBatch],
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Vec<Result<Appended, Rejected>>> {
        self.check_online()?;
        let mut undo = self.begin()?;
        let mut staged = Vec::with_capacity(batches.len());
        let mut outcomes = Vec::with_capacity(batches.len());
        let mut next_offset = self.log_end;
        for batch in batches {
            let outcome = match self.check_sequence(batch, next_offset) {
                Ok(SequenceCheck::Append) => {
                    let appended = self.appended(batch.header(), next_offset, now_ms);
                    let stage = self.stage(batch, next_offset, leader_epoch, now_ms);
                    undo.producers
                        .push(self.producers.save(stage.header.producer_id));
                    // Producers cannot write control batches, so no transaction ends here.
                    self.producers.record(&stage.header, None, now_ms);
                    next_offset = end_offset_of(&stage.header);
                    staged.push(stage);
                    Ok(appended)
                }
                Ok(SequenceCheck::Duplicate {
                    base_offset,
                    end_offset,
                    timestamp_ms,
                }) => Ok(self.duplicate(base_offset, end_offset, timestamp_ms)),
                Err(rejected) => Err(rejected),
            };
            outcomes.push(outcome);
        }
        self.commit(&staged, undo, now_ms)?;
        Ok(outcomes)
    }

    /// Like [`PartitionLog::append`], for one batch.
    ///
    /// # Errors
    /// The same as [`PartitionLog::append`], and [`Error::Rejected`].
    pub fn append_one(
        &mut self,
        batch: &RecordBatch,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended> {
        let mut outcomes = self.append(std::slice::from_ref(batch), leader_epoch, now_ms)?;
        match outcomes.pop() {
            Some(outcome) => outcome.map_err(|source| self.rejected(source)),
            None => Err(self.offline()),
        }
    }

    pub(crate) fn rejected(&self, source: Rejected) -> Error {
        Error::Rejected {
            topic: self.id.topic.clone(),
            partition: self.id.partition,
            source,
        }
    }

    fn appended(&self, header: &BatchHeader, base_offset: i64, now_ms: i64) -> Appended {
        let broker_time = self.config.timestamp_type == TimestampType::LogAppendTime;
        Appended {
            base_offset,
            end_offset: base_offset + i64::from(header.last_offset_delta) + 1,
            log_append_time_ms: if broker_time { now_ms } else { -1 },
            log_start_offset: self.log_start,
            duplicate: false,
        }
    }

    fn duplicate(&self, base_offset: i64, end_offset: i64, timestamp_ms: i64) -> Appended {
        let broker_time = self.config.timestamp_type == TimestampType::LogAppendTime;
        Appended {
            base_offset,
            end_offset,
            log_append_time_ms: if broker_time { timestamp_ms } else { -1 },
            log_start_offset: self.log_start,
            duplicate: true,
        }
    }

    /// Validates a producer's batch, cheapest checks first.
    fn check_sequence(
        &self,
        batch: &RecordBatch,
        next_offset: i64,
    ) -> Result<SequenceCheck, Rejected> {
        let header = batch.header();
        if header.magic != 2 {
            return Err(Rejected::UnsupportedMagic {
                magic: header.magic,
            });
        }
        self.judge_size(batch)?;
        if header.is_control() {
            return Err(Rejected::ControlBatch);
        }
        if header.timestamp_type() == TimestampType::LogAppendTime
            && self.config.timestamp_type == TimestampType::CreateTime
        {
            return Err(Rejected::TimestampType);
        }
        if header.records_count < 1 || header.last_offset_delta != header.records_count - 1 {
            let reason = "the record count does not match the offset range";
            return Err(Rejected::Malformed { reason });
        }
        if header.producer_id >= 0 && (header.base_sequence < 0 || header.producer_epoch < 0) {
            let reason = "a producer id needs an epoch and a sequence";
            return Err(Rejected::Malformed { reason });
        }
        if next_offset
            .checked_add(i64::from(header.records_count))
            .is_none()
        {
            return Err(Rejected::OffsetOverflow {
                base_offset: next_offset,
            });
        }
        batch
            .check_crc()
            .map_err(|source| Rejected::BadCrc { source })?;
        // Check the records while they are still in the CPU cache.
        if matches!(header.compression(), Ok(Compression::None)) && !batch.is_filled() {
            let reason = "the records do not fill the batch";
            return Err(Rejected::Malformed { reason });
        }
        self.producers.check_sequence(header)
    }

    pub(crate) fn judge_size(&self, batch: &RecordBatch) -> Result<(), Rejected> {
        let (size, limit) = (batch.bytes().len(), self.config.max_batch_bytes);
        if size > limit {
            return Err(Rejected::TooLarge { size, limit });
        }
        Ok(())
    }

    fn stage<'a>(
        &self,
        batch: &'a RecordBatch,
        base_offset: i64,
        leader_epoch: i32,
        now_ms: i64,
    ) -> StagedBatch<'a> {
        let mut header = batch.header().clone();
        let (mut head, body) = split(batch);
        header.base_offset = base_offset;
        header.partition_leader_epoch = leader_epoch;
        // The only error is a slice shorter than a header.
        let stamped = stamp(&mut head, base_offset, leader_epoch);
        debug_assert!(stamped.is_ok(), "a header can always be stamped");
        if self.config.timestamp_type == TimestampType::LogAppendTime {
            header.attributes |= LOG_APPEND_TIME;
            header.max_timestamp = now_ms;
            head[21..23].copy_from_slice(&header.attributes.to_be_bytes());
            head[35..43].copy_from_slice(&now_ms.to_be_bytes());
            header.crc = crc32c::crc32c_append(crc32c::crc32c(&head[21..]), body);
            head[17..21].copy_from_slice(&header.crc.to_be_bytes());
        }
        StagedBatch {
            header,
            head,
            body,
            control: None,
            ended: None,
        }
    }

    pub(crate) fn begin(&self) -> Result<AppendRollback> {
        Ok(AppendRollback {
            segments: self.segments.len(),
            active: self.active()?.state(),
            log_end: self.log_end,
            producers: Vec::new(),
        })
    }

    /// Writes and publishes, or undoes everything.
    pub(crate) fn commit(
        &mut self,
        staged: &[StagedBatch<'_>],
        undo: AppendRollback,
        now_ms: i64,
    ) -> Result<()> {
        if staged.is_empty() {
            return Ok(());
        }
        let written = self.write(staged, &undo.producers, now_ms);
        if written.is_ok() {
            let ended = staged.iter().filter_map(|stage| stage.ended);
            let ending = ended.map(|ended| (ended.last_offset, ended.first_offset));
            self.ending.extend(ending);
        }
        match written {
            Ok(()) if self.segments.len() == undo.segments => {
                let active_size = self.active()?.state().size;
                let log_end = self.log_end;
                self.shared.publish(|view| {
                    view.active_size = active_size;
                    view.log_end = log_end;
                });
                Ok(())
            }
            Ok(()) => {
                self.publish();
                Ok(())
            }
            Err(error) => {
                if let Err(undo_error) = self.undo(undo) {
                    self.go_offline(&undo_error);
                }
                Err(error)
            }
        }
    }

    /// `saved` are the producers' states before each of the batches.
    fn write(
        &mut self,
        staged: &[StagedBatch<'_>],
        saved: &[SavedProducer],
        now_ms: i64,
    ) -> Result<()> {
        for stage in staged {
            let header = &stage.header;
            if lacks_max_timestamp(header) {
                self.shared.suspect.add(header);
            }
            self.epochs
                .assign(header.partition_leader_epoch, header.base_offset);
        }
        if self.epochs.is_dirty() {
            self.epochs.write_if_dirty(self.pool.disk())?;
            let epochs = Arc::new(self.epochs.clone());
            self.shared.publish(|view| view.epochs = epochs);
        }
        let mut rest = staged;
        while let Some(first) = rest.first() {
            let mut state = self.active()?.state();
            if self.must_roll(&state, &first.header, now_ms)? {
                let written = staged.len() - rest.len();
                self.roll(saved.get(written..).unwrap_or_default())?;
                state = self.active()?.state();
            }
            let fitting = self.fitting(state, rest, now_ms)?;
            let (run, later) = rest.split_at_checked(fitting).unwrap_or((rest, &[]));
            self.write_run(run, state, now_ms)?;
            rest = later;
        }
        Ok(())
    }

    /// Returns the number of batches that fit in the active segment; at least one.
    fn fitting(
        &self,
        mut state: SegmentState,
        staged: &[StagedBatch<'_>],
        now_ms: i64,
    ) -> Result<usize> {
        let mut count = 0;
        for stage in staged {
            if count > 0 && self.must_roll(&state, &stage.header, now_ms)? {
                break;
            }
            state.size += size_of(&stage.header);
            count += 1;
        }
        Ok(count)
    }

    fn must_roll(&self, state: &SegmentState, header: &BatchHeader, now_ms: i64) -> Result<bool> {
        let relative = end_offset_of(header) - 1 - self.active()?.base_offset();
        Ok(state.size > 0
            && (state.size + size_of(header) > self.max_segment_bytes()
                || relative > i64::from(i32::MAX)
                || self.is_aged(state.first_ms, now_ms)))
    }

    fn write_run(
        &mut self,
        run: &[StagedBatch<'_>],
        mut state: SegmentState,
        now_ms: i64,
    ) -> Result<()> {
        let segment = Arc::clone(self.active()?);
        let mut slices: Vec<IoSlice<'_>> = run
            .iter()
            .flat_map(|stage| [IoSlice::new(&stage.head), IoSlice::new(stage.body)])
            .collect();
        let file = segment.file()?;
        write_all_vectored(&*file, &mut slices, state.size)
            .map_err(|source| segment.io("append to", source))?;
        let aborted = run.iter().filter_map(|stage| stage.ended?.aborted());
        if segment.add_aborted(&aborted.collect::<Vec<_>>())? {
            self.names_changed += 1;
        }
        let mut entries = NewEntries::default();
        for stage in run {
            state.add(
                &stage.header,
                self.config.index_interval_bytes,
                &mut entries,
            );
        }
        state.first_ms = state.first_ms.or(Some(now_ms));
        segment.set_state(state);
        segment.add_entries(&entries);
        self.snapshots
            .appended(run.iter().map(|stage| size_of(&stage.header)).sum());
        self.log_end = state.end_offset;
        Ok(())
    }

    /// Rolls back the writes of a failed append.
    fn undo(&mut self, undo: AppendRollback) -> Result<()> {
        for saved in undo.producers.into_iter().rev() {
            self.producers.restore(saved);
        }
        let newer: Vec<Arc<Segment>> = self.segments.split_off(undo.segments);
        self.log_end = undo.log_end;
        self.epochs.truncate_to(undo.log_end);
        let active = Arc::clone(self.active()?);
        active.set_state(undo.active);
        for segment in newer.iter().rev() {
            self.names_changed += 1;
            segment.remove()?;
        }
        self.snapshots
            .remove_after(self.pool.disk(), undo.log_end)?;
        let file = active.file()?;
        file.truncate(undo.active.size)
            .map_err(|source| active.io("truncate", source))?;
        active.truncate_indexes(undo.active.size, undo.log_end);
        active.truncate_aborted(undo.log_end)?;
        self.publish();
        Ok(())
    }
}

/// Splits a batch into a copy of its header and the remaining bytes.
pub(crate) fn split(batch: &RecordBatch) -> ([u8; BatchHeader::LEN], &[u8]) {
    let bytes: &[u8] = batch.bytes();
    match bytes.split_first_chunk::<{ BatchHeader::LEN }>() {
        Some((head, body)) => (*head, body),
        // A parsed batch is never shorter than its header.
        None => ([0; BatchHeader::LEN], &[]),
    }
}
