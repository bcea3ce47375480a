//! Reads one range and accounts for each of its offsets (I2).
//!
//! All counts come from batch headers. None is computed as a remainder, which would hide lost records as
//! holes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::time::Duration;

use broker_client::protocol::record::{
    ContentHash, RecordBatch as KafkaRecordBatch, RecordFingerprint, Records,
};
use broker_client::{BatchKind, FetchedBatch, IsolationLevel, RangeFetch};
use loader_dataset::manifest::LoadedRange;
use loader_dataset::plan::{Isolation, TaskRange};
use loader_dataset::skip::{self, Skip};

use super::ScanSource;
use crate::error::{Error, log_start_after_expiry};
use crate::scan::progress::Progress;
use crate::transform::Counts;
use crate::untaken::{Kind, Untaken};

/// A larger batch is fingerprinted at once, so that it is not retained until the next one arrives.
const MAX_RETAINED_BYTES: usize = 4 << 20;

/// Smaller batches of one response are reported together.
const MIN_REPORTED_BYTES: u64 = 16 << 10;

/// Walks a range in offset order.
pub(crate) struct RangeReader<'a> {
    source: ScanSource<'a>,
    range: &'a TaskRange,
    /// The parts of the range between skipped offsets that are still to be fetched.
    parts: std::vec::IntoIter<Range<i64>>,
    fetch: Option<RangeFetch>,
    tally: RangeCounts,
    /// The latest batch with data and its offsets within the range, until its last record is fingerprinted.
    last_data: Option<(KafkaRecordBatch, Range<i64>)>,
    unreported_offsets: u64,
    unreported_bytes: u64,
}

impl<'a> RangeReader<'a> {
    pub(crate) fn new(source: ScanSource<'a>, range: &'a TaskRange) -> Self {
        let parts = skip::remaining(
            source.skips,
            &range.topic,
            range.partition,
            range.start..range.end,
        );
        Self {
            source,
            range,
            parts: parts.into_iter(),
            fetch: None,
            tally: RangeCounts::new(range),
            last_data: None,
            unreported_offsets: 0,
            unreported_bytes: 0,
        }
    }

    /// Returns the records of the next batch with data, and its offsets within the range. Only the position ends a
    /// range, never an empty fetch response.
    pub(crate) async fn next(
        &mut self,
        progress: &dyn Progress,
    ) -> Result<Option<(Records, Range<i64>)>, Error> {
        loop {
            let mut fetched = self.fetch.as_mut().and_then(RangeFetch::next_buffered);
            if fetched.is_none() {
                self.report(progress, 1);
                fetched = Box::pin(self.next_batch()).await?;
            }
            let Some(FetchedBatch { batch, kind }) = fetched else {
                return Ok(None);
            };
            self.unreported_bytes += batch.bytes().len() as u64;
            let before = self.tally.position;
            let taken = self.take(batch, kind)?;
            self.unreported_offsets += self.tally.position.abs_diff(before);
            self.report(progress, MIN_REPORTED_BYTES);
            if taken.is_some() {
                return Ok(taken);
            }
        }
    }

    fn report(&mut self, progress: &dyn Progress, min_bytes: u64) {
        if self.unreported_bytes >= min_bytes {
            progress.advanced(
                std::mem::take(&mut self.unreported_offsets),
                std::mem::take(&mut self.unreported_bytes),
            );
        }
    }

    /// Fails if the log now ends before the range does. A fetch would wait for new records for ever.
    async fn refuse_shortened_log(&mut self) -> Result<(), Error> {
        let (topic, partition) = (&self.range.topic, self.range.partition);
        let partitions = [partition];
        let logs =
            self.source
                .client
                .log_ranges(topic, &partitions, IsolationLevel::ReadUncommitted);
        // If the broker does not respond, the fetch reports that.
        let logs = tokio::time::timeout(Duration::from_secs(5), logs).await;
        match logs
            .ok()
            .and_then(Result::ok)
            .and_then(|mut logs| logs.remove(&partition)?.ok())
        {
            Some(log) if log.end < self.range.end => {
                Err(Error::Source(broker_client::Error::OffsetOutOfRange {
                    topic: topic.clone(),
                    partition,
                    offset: self.range.end - 1,
                    log_start_offset: log.start,
                    log_end_offset: log.end,
                }))
            }
            _ => Ok(()),
        }
    }

    async fn next_batch(&mut self) -> Result<Option<FetchedBatch>, Error> {
        let (source, range) = (self.source, self.range);
        loop {
            if let Some(fetch) = &mut self.fetch {
                let Ok(fetched) = tokio::time::timeout(source.retry_deadline, fetch.next()).await
                else {
                    self.refuse_shortened_log().await?;
                    continue;
                };
                let expired = fetched.as_ref().err().and_then(log_start_after_expiry);
                if let Some(log_start) = expired.filter(|_| source.accepts_expiry) {
                    let rest = log_start.min(self.tally.part_end)..self.tally.part_end;
                    tracing::warn!(
                        "retention has deleted {}-{} up to offset {log_start} during the load; the run records the unread offsets as skipped",
                        range.topic,
                        range.partition
                    );
                    self.tally.skip_to(&rest);
                    self.fetch = (!rest.is_empty())
                        .then(|| source.fetch(&range.topic, range.partition, rest));
                    continue;
                }
                match fetched? {
                    None => self.tally.end_part(),
                    batch => return Ok(batch),
                }
            }
            let Some(part) = self.parts.next() else {
                self.tally.skip_to(&(range.end..range.end));
                return Ok(None);
            };
            self.tally.skip_to(&part);
            self.fetch = Some(source.fetch(&range.topic, range.partition, part));
        }
    }

    fn take(
        &mut self,
        batch: KafkaRecordBatch,
        kind: BatchKind,
    ) -> Result<Option<(Records, Range<i64>)>, Error> {
        let header = batch.header();
        let Some(wanted) = self.tally.enter(header.base_offset..header.next_offset()) else {
            return Ok(None);
        };
        let whole = wanted == (header.base_offset..header.next_offset());
        if kind == BatchKind::Control && self.source.isolation == Isolation::ReadCommitted {
            self.tally.last_abort =
                RecordFingerprint::of_abort_marker(&batch).or(self.tally.last_abort);
        }
        if kind != BatchKind::Data && whole {
            let records = u64::try_from(header.records_count).unwrap_or(0);
            self.tally
                .leave(&wanted, kind, records, header.partition_leader_epoch);
            return Ok(None);
        }
        let records = records_of(self.range, &batch, self.source.max_batch_bytes)?;
        let count = if whole {
            u64::try_from(header.records_count).unwrap_or(0)
        } else {
            count_in(&records, &wanted).map_err(|error| bad_batch(self.range, &batch, error))?
        };
        self.tally
            .leave(&wanted, kind, count, header.partition_leader_epoch);
        if kind == BatchKind::Data && count > 0 {
            if let Entry::Vacant(start) =
                self.tally.epoch_starts.entry(header.partition_leader_epoch)
                && let Some(first) = records
                    .iter()
                    .map_while(Result::ok)
                    .find(|record| wanted.contains(&record.offset))
            {
                start.insert(RecordFingerprint::of(&first));
            }
            self.last_data = Some((batch, wanted.clone()));
            if records.size_in_bytes() > MAX_RETAINED_BYTES {
                self.fingerprint_last_data(&records);
            }
        }
        Ok((kind == BatchKind::Data).then_some((records, wanted)))
    }

    /// Notes the last record of the retained batch, whose decompressed form is `records`, and releases the batch.
    fn fingerprint_last_data(&mut self, records: &Records) {
        if let Some((_, wanted)) = self.last_data.take() {
            let read = records.into_iter().map_while(Result::ok);
            let last = read.filter(|record| wanted.contains(&record.offset)).last();
            self.tally.last_record = last.as_ref().map(RecordFingerprint::of);
            self.tally.last_content = last.as_ref().map(ContentHash::of);
        }
    }

    /// Ends the range.
    ///
    /// # Errors
    /// Fails if an offset has no record and the topic does not allow holes.
    pub(crate) fn finish(mut self) -> Result<RangeCounts, Error> {
        if let Some((batch, _)) = &self.last_data {
            let records = records_of(self.range, batch, MAX_RETAINED_BYTES)?;
            self.fingerprint_last_data(&records);
        }
        self.tally.finish(self.range)
    }
}

/// Returns the records of a batch, decompressed within a size limit.
pub(crate) fn records_of(
    range: &TaskRange,
    batch: &KafkaRecordBatch,
    max_batch_bytes: usize,
) -> Result<Records, Error> {
    batch
        .records(decompressed_cap(max_batch_bytes))
        .map_err(|error| bad_batch(range, batch, error))
}

fn bad_batch(
    range: &TaskRange,
    batch: &KafkaRecordBatch,
    source: broker_client::protocol::record::Error,
) -> Error {
    Error::Source(broker_client::Error::CorruptBatch {
        topic: range.topic.clone(),
        partition: range.partition,
        offset: batch.header().base_offset,
        source: source.into(),
    })
}

/// Returns the maximum decompressed size of a batch, which guards against decompression bombs.
pub(crate) const fn decompressed_cap(max_batch_bytes: usize) -> usize {
    let floor = 256 << 20;
    let cap = max_batch_bytes.saturating_mul(4);
    if cap > floor { cap } else { floor }
}

/// Counts the records whose offsets are wanted.
pub(crate) fn count_in(
    records: &Records,
    wanted: &Range<i64>,
) -> Result<u64, broker_client::protocol::record::Error> {
    let mut count = 0;
    for record in records {
        count += u64::from(wanted.contains(&record?.offset));
    }
    Ok(count)
}

/// The running offset counts of a range.
#[derive(Debug, Clone)]
pub(crate) struct RangeCounts {
    pub(crate) loaded: LoadedRange,
    /// The offsets that were skipped.
    pub(crate) untaken: Untaken,
    /// The last data record that was read.
    pub(crate) last_record: Option<RecordFingerprint>,
    pub(crate) last_content: Option<ContentHash>,
    /// The last marker of a transaction whose records were left out.
    pub(crate) last_abort: Option<RecordFingerprint>,
    /// The first data record of each leader epoch.
    pub(crate) epoch_starts: BTreeMap<i32, RecordFingerprint>,
    position: i64,
    /// End of the part that is being read.
    part_end: i64,
    /// Records in data batches, which the transform must account for.
    data: u64,
}

impl RangeCounts {
    fn new(range: &TaskRange) -> Self {
        Self {
            loaded: LoadedRange::new(range.topic.clone(), range.partition, range.start..range.end),
            untaken: Untaken::default(),
            last_record: None,
            last_content: None,
            last_abort: None,
            epoch_starts: BTreeMap::new(),
            position: range.start,
            part_end: range.end,
            data: 0,
        }
    }

    /// Advances to a batch that covers `offsets`, and returns its new offsets within the range. A batch can
    /// span two tasks: both read it, and each counts only its own part.
    fn enter(&mut self, offsets: Range<i64>) -> Option<Range<i64>> {
        let start = offsets.start.clamp(self.position, self.part_end);
        let end = offsets.end.clamp(self.position, self.part_end);
        self.loaded.counts.holes += (start - self.position).unsigned_abs();
        self.position = start;
        (start < end).then_some(start..end)
    }

    /// Ends a batch that has `records` records in `wanted`. The other offsets in `wanted` are holes.
    fn leave(&mut self, wanted: &Range<i64>, kind: BatchKind, records: u64, leader_epoch: i32) {
        let counts = &mut self.loaded.counts;
        match kind {
            BatchKind::Data => self.data += records,
            BatchKind::Aborted => counts.aborted += records,
            BatchKind::Control => counts.control += records,
        }
        let offsets = (wanted.end - wanted.start).unsigned_abs();
        counts.holes += offsets.saturating_sub(records);
        self.position = wanted.end;
        self.loaded.leader_epoch = leader_epoch;
    }

    /// Begins a part; the offsets before it count as skipped.
    fn skip_to(&mut self, part: &Range<i64>) {
        if self.position < part.start {
            let skip = Skip {
                topic: self.loaded.topic.clone(),
                partition: self.loaded.partition,
                start: self.position,
                end: part.start,
            };
            let count = skip.start.abs_diff(skip.end);
            self.loaded.counts.skipped += count;
            self.untaken
                .add(Kind::SkippedOffsets, &skip.to_string(), count, || None);
        }
        (self.position, self.part_end) = (part.start, part.end);
    }

    /// Ends a part; the offsets after its last batch are holes.
    const fn end_part(&mut self) {
        self.loaded.counts.holes += self.position.abs_diff(self.part_end);
        self.position = self.part_end;
    }

    fn finish(mut self, range: &TaskRange) -> Result<Self, Error> {
        self.end_part();
        if self.loaded.counts.holes > 0 && !range.holes_allowed {
            return Err(Error::Range {
                topic: range.topic.clone(),
                partition: range.partition,
                offset: range.start,
                problem: format!(
                    "{} of the offsets {} to {} (exclusive) have no record, and the topic is not compacted",
                    self.loaded.counts.holes, range.start, range.end
                ),
            });
        }
        Ok(self)
    }

    /// Takes the transform's counts for the data records.
    pub(crate) const fn take_counts(&mut self, counts: &Counts) {
        self.loaded.counts.rows = counts.rows;
        self.loaded.counts.rejected = counts.rejected;
        self.loaded.counts.tombstones_skipped = counts.tombstones_skipped;
    }
}

/// The ranges of a task, once every offset is accounted for (I2).
///
/// # Errors
/// Fails if the sums do not match, which indicates a bug.
pub(crate) fn settle(tallies: Vec<RangeCounts>) -> Result<Vec<LoadedRange>, Error> {
    for tally in &tallies {
        let loaded = &tally.loaded;
        let counts = &loaded.counts;
        let offsets = (loaded.end - loaded.start).unsigned_abs();
        if counts.records() != tally.data || counts.total() != offsets {
            return Err(Error::Internal {
                what: format!(
                    "{}-{} from offset {}: the counts do not add up: {counts:?} for {offsets} offsets with {} data records",
                    loaded.topic, loaded.partition, loaded.start, tally.data
                ),
                source: None,
            });
        }
    }
    Ok(tallies.into_iter().map(|tally| tally.loaded).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: i64, end: i64, holes_allowed: bool) -> TaskRange {
        TaskRange {
            topic: "t".parse().unwrap(),
            partition: 0,
            start,
            end,
            holes_allowed,
        }
    }

    #[test]
    fn batches_that_overlap_the_ends_count_only_inside() {
        let range = range(5, 12, false);
        let mut tally = RangeCounts::new(&range);
        assert_eq!(tally.enter(0..8), Some(5..8));
        tally.leave(&(5..8), BatchKind::Data, 3, 4);
        assert_eq!(tally.enter(8..20), Some(8..12));
        tally.leave(&(8..12), BatchKind::Aborted, 4, 6);
        let tally = tally.finish(&range).unwrap();
        assert_eq!(
            (
                tally.data,
                tally.loaded.counts.aborted,
                tally.loaded.leader_epoch
            ),
            (3, 4, 6)
        );
        assert_eq!(tally.loaded.counts.holes, 0);
    }

    #[test]
    fn holes_before_inside_and_after_batches_are_counted() {
        let range = range(0, 20, true);
        let mut tally = RangeCounts::new(&range);
        assert_eq!(tally.enter(3..8), Some(3..8));
        tally.leave(&(3..8), BatchKind::Data, 2, 0);
        assert_eq!(tally.enter(10..11), Some(10..11));
        tally.leave(&(10..11), BatchKind::Control, 1, 0);
        // A batch entirely after the end still proves the hole before it.
        assert_eq!(tally.enter(25..30), None);
        let tally = tally.finish(&range).unwrap();
        assert_eq!(tally.loaded.counts.holes, 3 + 3 + 2 + 9);
        assert_eq!(tally.loaded.counts.total() + tally.data, 20);
    }

    #[test]
    fn a_hole_on_a_topic_that_is_not_compacted_fails() {
        let range = range(0, 4, false);
        let mut tally = RangeCounts::new(&range);
        assert_eq!(tally.enter(0..3), Some(0..3));
        tally.leave(&(0..3), BatchKind::Data, 3, 0);
        let error = tally.finish(&range).unwrap_err().to_string();
        assert!(error.contains("1 of the offsets 0 to 4"), "{error}");
    }

    #[test]
    fn a_batch_that_was_already_taken_is_not_counted_twice() {
        let range = range(0, 10, false);
        let mut tally = RangeCounts::new(&range);
        tally.enter(0..5);
        tally.leave(&(0..5), BatchKind::Data, 5, 0);
        assert_eq!(tally.enter(0..5), None);
        assert_eq!(tally.enter(2..10), Some(5..10));
    }

    #[test]
    fn sums_that_do_not_match_are_an_error() {
        let range = range(0, 3, false);
        let mut tally = RangeCounts::new(&range);
        tally.enter(0..3);
        tally.leave(&(0..3), BatchKind::Data, 3, 0);
        let mut tally = tally.finish(&range).unwrap();
        tally.take_counts(&Counts {
            rows: 2,
            ..Counts::default()
        });
        assert!(settle(vec![tally.clone()]).is_err());
        tally.take_counts(&Counts {
            rows: 2,
            rejected: 1,
            ..Counts::default()
        });
        assert!(settle(vec![tally]).is_ok());
    }
}
