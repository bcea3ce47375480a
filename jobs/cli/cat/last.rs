//! `logferry cat --last N`
//!
//! Offsets do not count records, so a first pass reads the partitions backwards and finds the first record to print in
//! each. A second pass merges them forwards by timestamp. Neither holds the values of N records.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use broker_client::{Client, Error, IsolationLevel};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::filter::Filter;
use super::printer::{Printer, TimedLine};
use super::reading::{MAX_OPEN, OpenRange, PartitionRange, reading_ahead};
use crate::failure::Failure;

/// The number of offsets in the first step backwards.
const FIRST_STEP: i64 = 256;
/// The factor by which each step is longer than the one before.
const STEP_GROWTH: i64 = 4;
/// The prefetch buffers of all partitions in the merge, and the least and the most that one gets.
const PREFETCH_BYTES: usize = 64 << 20;
const PARTITION_PREFETCH_BYTES: (usize, usize) = (16 << 10, 1 << 20);

/// Cuts endless ranges at the current ends of their logs. Returns the parts before the cuts, and leaves the rest.
pub(super) async fn split_off_stored(
    client: &Client,
    parts: &mut [PartitionRange],
) -> Result<Vec<PartitionRange>, Error> {
    let mut stored = Vec::new();
    for of_topic in parts.chunk_by_mut(|a, b| a.topic == b.topic) {
        let Some(first) = of_topic.first() else {
            continue;
        };
        let partitions: Vec<_> = of_topic.iter().map(|part| part.partition).collect();
        let logs = client.log_ranges(&first.topic, &partitions, IsolationLevel::ReadCommitted);
        let mut logs = logs.await?;
        for part in of_topic {
            if let Some(log) = logs.remove(&part.partition).transpose()? {
                stored.push(part.with_range(part.range.start..log.end));
                part.range.start = part.range.start.max(log.end);
            }
        }
    }
    Ok(stored)
}

/// Prints the newest `count` selected records of the ranges, oldest first, and flushes them. Returns false if the output
/// has ended.
pub(super) async fn print(
    client: &Client,
    parts: Vec<PartitionRange>,
    count: usize,
    printer: &mut Printer,
) -> Result<bool, Failure> {
    let (least, most) = PARTITION_PREFETCH_BYTES;
    let prefetch_bytes = (PREFETCH_BYTES / parts.len().min(count).max(1)).clamp(least, most);
    let mut cursors = Vec::new();
    let scans = find(client, parts, count, &printer.filter).await?;
    let client = &reading_ahead(client, scans.iter().map(|scan| scan.chosen.clone()));
    for scan in scans {
        printer.passed_over += scan.passed_over;
        if !scan.chosen.range.is_empty() {
            let open = scan.chosen.open(client, Some(prefetch_bytes));
            cursors.push(Cursor {
                open,
                lines: VecDeque::new(),
            });
        }
    }
    let oldest_first = |index: usize| move |(time, line): TimedLine| Reverse((time, index, line));
    let mut oldest = BinaryHeap::new();
    for (index, cursor) in cursors.iter_mut().enumerate() {
        oldest.extend(cursor.next(printer).await?.map(oldest_first(index)));
    }
    while let Some(Reverse((_, index, line))) = oldest.pop()
        && let Some(cursor) = cursors.get_mut(index)
    {
        if printer.has_reached_count() || !printer.write(line.as_deref())? {
            return Ok(false);
        }
        oldest.extend(cursor.next(printer).await?.map(oldest_first(index)));
    }
    Ok(printer.flush()?)
}

/// Chooses `count` records: each time, the newest of the partitions' last records that are not chosen yet.
async fn find(
    client: &Client,
    parts: Vec<PartitionRange>,
    count: usize,
    filter: &Filter,
) -> Result<Vec<BackwardScan>, Failure> {
    let first_step = |part: &PartitionRange| {
        part.with_range(
            part.range
                .end
                .saturating_sub(FIRST_STEP)
                .max(part.range.start)..part.range.end,
        )
    };
    let client = &reading_ahead(client, parts.iter().map(first_step));
    let begin = |part| async move {
        let mut scan = BackwardScan::new(part);
        scan.fill(client, filter, count).await.map(|()| scan)
    };
    let begun = stream::iter(parts).map(begin).buffered(MAX_OPEN);
    let mut scans: Vec<BackwardScan> = begun.try_collect().await?;
    let mut newest = BinaryHeap::new();
    for (index, scan) in scans.iter().enumerate() {
        newest.extend(scan.last_time().map(|time| (time, index)));
    }
    let mut wanted = count;
    while wanted > 0
        && let Some((_, index)) = newest.pop()
        && let Some(scan) = scans.get_mut(index)
    {
        wanted -= 1;
        scan.choose_last();
        scan.fill(client, filter, wanted).await?;
        newest.extend(scan.last_time().map(|time| (time, index)));
    }
    Ok(scans)
}

/// The end of a range, read backwards.
struct BackwardScan {
    /// The offsets before those that were read.
    unread: PartitionRange,
    /// The timestamps and offsets of the selected records that were read but are not chosen, in the log's order.
    found: VecDeque<(i64, i64)>,
    /// The offsets from the first chosen record to the last.
    chosen: PartitionRange,
    step: i64,
    passed_over: u64,
}

impl BackwardScan {
    fn new(part: PartitionRange) -> Self {
        Self {
            chosen: part.with_range(0..0),
            unread: part,
            found: VecDeque::new(),
            step: FIRST_STEP,
            passed_over: 0,
        }
    }

    /// Reads backwards until there is a record to choose. Keeps at most the `wanted` last ones.
    async fn fill(
        &mut self,
        client: &Client,
        filter: &Filter,
        wanted: usize,
    ) -> Result<(), Failure> {
        while self.found.is_empty() && !self.unread.range.is_empty() && wanted > 0 {
            let unread = &self.unread.range;
            let start = unread.end.saturating_sub(self.step).max(unread.start);
            let mut open = self.unread.with_range(start..unread.end).open(client, None);
            while let Some(batch) = open.next().await? {
                let records = open.part.decompress(&batch)?;
                let matches = filter.decoded_matches(&open.part.topic, &records).await?;
                for record in open.part.within(&batch, &records) {
                    let record = record?;
                    if !filter.takes(&record, &matches) {
                        self.passed_over += 1;
                        continue;
                    }
                    if self.found.len() == wanted {
                        self.found.pop_front();
                    }
                    self.found.push_back((record.timestamp, record.offset));
                }
            }
            self.unread.range.end = start;
            self.step = self.step.saturating_mul(STEP_GROWTH);
        }
        Ok(())
    }

    fn last_time(&self) -> Option<i64> {
        self.found.back().map(|(time, _)| *time)
    }

    fn choose_last(&mut self) {
        if let Some((_, offset)) = self.found.pop_back() {
            self.chosen.range = offset..self.chosen.range.end.max(offset.saturating_add(1));
        }
    }
}

/// The chosen records of a partition, read forwards.
struct Cursor {
    open: OpenRange,
    lines: VecDeque<TimedLine>,
}

impl Cursor {
    async fn next(&mut self, printer: &mut Printer) -> Result<Option<TimedLine>, Failure> {
        while self.lines.is_empty()
            && let Some(batch) = self.open.next().await?
        {
            self.lines = printer.lines(&self.open.part, &batch).await?.into();
        }
        Ok(self.lines.pop_front())
    }
}
