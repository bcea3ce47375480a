//! Record timestamps that the batch header does not reflect.
//!
//! Some producers send -1 as a batch's max timestamp. The server corrects that on arrival, but earlier builds stored
//! such batches, and a mirror copies them unchanged. The time index misses their records, so lookups by time and
//! retention also consult a survey of the segment, which is kept in memory.
//!
//! A survey reads every header of its segment. [`UncheckedOffsets`] limits it to the offsets that may hold such a
//! batch, and a checkpoint carries the start of that range over restarts: a log without such batches is surveyed once.

use std::ops::Range;

use broker_common::sync::Mutex;
use broker_protocol::record::{BatchHeader, RecordBatch, TimestampType};

use crate::disk::{DiskFile, read_exact_at};
use crate::error::Result;
use crate::scan::{HeaderWalk, StopReason};
use crate::segment::Segment;

/// Bytes of log that one entry of a survey covers.
const STEP_BYTES: u64 = 1 << 20;
/// Bytes read at once for headers.
const WINDOW: usize = 8 << 10;

/// Returns true if the header alone shows that its max timestamp is missing or too low.
#[must_use]
pub fn lacks_max_timestamp(header: &BatchHeader) -> bool {
    header.max_timestamp < header.base_timestamp.max(0)
        && header.records_count > 0
        && header.timestamp_type() == TimestampType::CreateTime
        && header.delete_horizon_ms().is_none()
}

/// The offsets of a log that may hold a batch without a max timestamp.
#[derive(Debug)]
pub(crate) struct UncheckedOffsets(Mutex<Range<i64>>);

impl UncheckedOffsets {
    pub(crate) fn new(offsets: Range<i64>) -> Self {
        Self(Mutex::new(offsets))
    }

    /// Adds a batch, before readers can see it.
    pub(crate) fn add(&self, header: &BatchHeader) {
        let mut offsets = self.0.lock();
        if offsets.is_empty() || header.base_offset < offsets.start {
            offsets.start = header.base_offset;
        }
        offsets.end = offsets.end.max(header.next_offset());
    }

    pub(crate) fn clear_below(&self, offset: i64) {
        let mut offsets = self.0.lock();
        offsets.start = offsets.start.max(offset);
    }

    pub(crate) fn first(&self) -> Option<i64> {
        self.0.lock().clone().next()
    }

    pub(crate) fn touches(&self, segment: &Segment) -> bool {
        let Range { start, end } = self.0.lock().clone();
        start.max(segment.base_offset()) < end.min(segment.state().end_offset)
    }
}

/// The max timestamps that one segment's batch headers omit.
#[derive(Debug, Clone, Default)]
pub(crate) struct SegmentTimestamps {
    /// Bytes that have been surveyed.
    size: u64,
    /// The position of a batch, and the largest omitted timestamp from there to the next entry.
    steps: Vec<(u64, i64)>,
}

impl SegmentTimestamps {
    pub(crate) fn largest_ms(&self) -> Option<i64> {
        self.steps.iter().map(|(_, time_ms)| *time_ms).max()
    }

    /// The position to search from for an omitted timestamp at or after `timestamp_ms`.
    pub(crate) fn position_of(&self, timestamp_ms: i64) -> Option<u64> {
        let step = self
            .steps
            .iter()
            .find(|(_, time_ms)| *time_ms >= timestamp_ms);
        step.map(|(position, _)| *position)
    }

    /// Extends the survey to the first `size` bytes, stepping over corruption.
    pub(crate) fn extend(
        &mut self,
        segment: &Segment,
        size: u64,
        max_decompressed: usize,
    ) -> Result<()> {
        if self.size >= size {
            return Ok(());
        }
        let file = segment.file()?;
        let mut walk = HeaderWalk::new(&*file, self.size, size, WINDOW);
        while self.size < size {
            match walk.next() {
                Ok(Some((position, header))) if lacks_max_timestamp(&header) => {
                    let largest = largest_in(&*file, position, &header, max_decompressed);
                    self.note(
                        position,
                        largest.map_err(|source| segment.io("read", source))?,
                    );
                }
                Ok(_) => {}
                Err(StopReason::Io(source)) => return Err(segment.io("read", source)),
                Err(StopReason::Bad(bad)) => {
                    let next = segment.resync(bad.position, size)?;
                    let position = next.map_or(size, |(position, _)| position);
                    walk = HeaderWalk::new(&*file, position, size, WINDOW);
                }
            }
            self.size = walk.position();
        }
        Ok(())
    }

    fn note(&mut self, position: u64, time_ms: i64) {
        match self.steps.last_mut() {
            _ if time_ms < 0 => {}
            Some((from, largest)) if position - *from < STEP_BYTES => {
                *largest = time_ms.max(*largest);
            }
            _ => self.steps.push((position, time_ms)),
        }
    }
}

/// The largest time of a batch's records; the base timestamp if they cannot be decoded.
fn largest_in(
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
    max_decompressed: usize,
) -> std::io::Result<i64> {
    if header.size_in_bytes() > max_decompressed {
        return Ok(header.base_timestamp);
    }
    let mut bytes = vec![0; header.size_in_bytes()];
    read_exact_at(file, &mut bytes, position)?;
    let records =
        RecordBatch::parse(bytes.into()).and_then(|batch| batch.records(max_decompressed));
    let largest = records.ok().and_then(|records| {
        records
            .iter()
            .map_while(|record| Some(record.ok()?.timestamp))
            .max()
    });
    Ok(largest.unwrap_or(header.base_timestamp))
}
