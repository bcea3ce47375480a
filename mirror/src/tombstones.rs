//! Restores the tombstones that compaction has removed at the source before they were copied.
//!
//! A removed tombstone leaves a hole in the source's offsets. So before a copy passes a hole, and unless it has had all
//! records within `delete.retention.ms`, its keys are compared with the source's (`key_comparison`). Each key that was deleted
//! meanwhile then gets a new tombstone in one of the next holes.
//!
//! Nothing of this is stored. Every missed key has left a hole of its own, and the copy passes no hole without filling it,
//! so a mirror that is killed halfway finds the remaining keys at the next hole.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use broker_client::protocol::record::{
    self, BatchHeader, RecordBatch, fill_with_tombstones, without_records,
};
use bytes::Bytes;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::error::PartitionError;
use crate::fetch_size::LARGEST_DECOMPRESSED;

/// The tombstones in a batch that fills a hole between two of the source's batches.
const MAX_BATCH_TOMBSTONES: i32 = 1_000;

/// The result of comparing a copy's keys with its source's.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The last time at which the copy lacked no tombstone that the source had removed, apart from `missed`.
    pub(crate) complete_at: Option<Instant>,
    /// The time after `complete_at` in which the source removes no newer tombstone.
    pub(crate) trusted_for: Duration,
    /// The keys that still need a tombstone.
    pub(crate) missed: VecDeque<Bytes>,
    /// The offsets of tombstones that the copy needs, and that the source may remove at any moment.
    pub(crate) awaited: BTreeSet<i64>,
}

/// Decides for one copy whether it may pass the holes in its source's offsets, and fills them.
#[derive(Debug, Default)]
pub(crate) struct TombstoneWatch {
    findings: Findings,
    /// True until the first batches after a comparison are taken, so that a copy advances even if tombstones expire at once.
    is_just_compared: bool,
    /// Holds one task at most, which ends with the watch.
    comparison: JoinSet<Result<Findings, PartitionError>>,
    task: Option<AbortHandle>,
}

impl TombstoneWatch {
    /// Returns true while the copy has to wait for a comparison.
    pub(crate) fn is_comparing(&self) -> bool {
        self.task.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// See [`Findings::complete_at`].
    pub(crate) const fn complete_at(&self) -> Option<Instant> {
        self.findings.complete_at
    }

    /// Starts a comparison in a task of its own, so that the other partitions go on.
    pub(crate) fn compare(
        &mut self,
        comparison: impl Future<Output = Result<Findings, PartitionError>> + Send + 'static,
    ) {
        *self = Self::default();
        self.task = Some(self.comparison.spawn(comparison));
    }

    /// Takes over the findings of a comparison that has ended.
    pub(crate) fn collect(&mut self) -> Result<(), PartitionError> {
        let Some(outcome) = self.comparison.try_join_next() else {
            return Ok(());
        };
        self.findings = outcome.map_err(|error| PartitionError::Unclear(error.to_string()))??;
        self.is_just_compared = true;
        Ok(())
    }

    /// Notes that the copy needs none of the tombstones that the source has so far, because it is empty or has caught up.
    pub(crate) fn note_complete(&mut self) {
        self.findings.complete_at = Some(Instant::now());
        self.findings.awaited.clear();
    }

    /// Notes that the copy has taken batches.
    pub(crate) fn note_advance(&mut self) {
        self.is_just_compared = false;
    }

    /// Returns true if a copy that ends at `position` may take this batch without a comparison.
    pub(crate) fn admits(&self, position: i64, batch: &RecordBatch) -> record::Result<bool> {
        if holes(position, batch.header()) == 0 {
            return Ok(true);
        }

        let Findings {
            complete_at,
            trusted_for,
            awaited,
            ..
        } = &self.findings;
        if !self.is_just_compared && complete_at.is_none_or(|at| at.elapsed() >= *trusted_for) {
            return Ok(false);
        }

        let mut awaited = awaited
            .range(position..batch.header().next_offset())
            .peekable();
        if awaited.peek().is_some() {
            for record in &batch.records(LARGEST_DECOMPRESSED)? {
                let offset = record?.offset;
                awaited.next_if(|awaited| **awaited == offset);
            }
        }
        Ok(awaited.next().is_none())
    }

    /// Adds a batch to `taken`, with the missed tombstones in the holes before it and within it.
    pub(crate) fn fill(
        &mut self,
        mut position: i64,
        batch: RecordBatch,
        taken: &mut Vec<RecordBatch>,
    ) -> record::Result<()> {
        let header = batch.header();
        while position < header.base_offset && !self.findings.missed.is_empty() {
            let room = (header.base_offset - position).unsigned_abs();
            let count = room.min(self.findings.missed.len() as u64);
            let count = i32::try_from(count).unwrap_or(i32::MAX);
            let filled = self.fill_batch(&plain_batch(&BatchHeader {
                base_offset: position,
                last_offset_delta: count.min(MAX_BATCH_TOMBSTONES) - 1,
                ..header.clone()
            })?)?;
            position = filled.header().next_offset();
            taken.push(filled);
        }

        if self.findings.missed.is_empty() || holes(header.base_offset, header) == 0 {
            taken.push(batch);
        } else if header.records_count == 0 {
            // An empty batch may belong to an aborted transaction, whose tombstones nobody would see.
            taken.push(self.fill_batch(&plain_batch(header)?)?);
        } else {
            taken.push(self.fill_batch(&batch)?);
        }
        Ok(())
    }

    fn fill_batch(&mut self, batch: &RecordBatch) -> record::Result<RecordBatch> {
        // The new checksum must not hide damage.
        batch.check_crc()?;
        let records = batch.records(LARGEST_DECOMPRESSED)?;
        let mut keys = std::iter::from_fn(|| self.findings.missed.pop_front());
        RecordBatch::parse(fill_with_tombstones(batch.header(), &records, &mut keys)?)
    }
}

/// Returns an empty batch with these offsets, which belongs to no producer.
fn plain_batch(header: &BatchHeader) -> record::Result<RecordBatch> {
    RecordBatch::parse(without_records(&header.without_producer())?)
}

/// Counts the offsets without a record, from `position` to the end of a batch.
pub(crate) fn holes(position: i64, header: &BatchHeader) -> u64 {
    let before = header.base_offset.saturating_sub(position).max(0);
    let within = match header.is_control() || header.base_offset < position {
        true => 0,
        false => i64::from(header.last_offset_delta) + 1 - i64::from(header.records_count),
    };
    before.unsigned_abs() + within.max(0).unsigned_abs()
}

#[cfg(test)]
mod tests {
    use broker_client::protocol::record::{BatchBuilder, Compression, stamp};

    use super::*;

    /// Returns a transaction's batch from offset 10, with records at these distances.
    fn batch(deltas: &[i32]) -> RecordBatch {
        let builder = BatchBuilder::new(Compression::Zstd).with_producer(7, 0, 0);
        let mut builder = builder.transactional(true);
        for delta in deltas {
            builder.skip_to(*delta);
            builder.push(5, Some(b"kept"), Some(b"1"), &[]).unwrap();
        }
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, 10, 0).unwrap();
        RecordBatch::parse(bytes.into()).unwrap()
    }

    fn watch(missed: &[&'static str], awaited: &[i64]) -> TombstoneWatch {
        TombstoneWatch {
            findings: Findings {
                complete_at: Some(Instant::now()),
                trusted_for: Duration::from_secs(60),
                missed: missed.iter().copied().map(Bytes::from).collect(),
                awaited: awaited.iter().copied().collect(),
            },
            ..TombstoneWatch::default()
        }
    }

    /// Describes the records that a copy gets for a batch, each with its producer.
    fn filled(missed: &[&'static str], position: i64, batch: RecordBatch) -> Vec<String> {
        let mut taken = Vec::new();
        watch(missed, &[])
            .fill(position, batch, &mut taken)
            .unwrap();

        let mut described = Vec::new();
        for batch in taken {
            batch.check_crc().unwrap();
            for record in &batch.records(LARGEST_DECOMPRESSED).unwrap() {
                let record = record.unwrap();
                let key = String::from_utf8_lossy(record.key.unwrap());
                assert_eq!(record.value.is_some(), key == "kept");
                let producer = batch.header().producer_id;
                described.push(format!("{} {key} {producer}", record.offset));
            }
        }
        described
    }

    #[test]
    fn missed_keys_take_the_first_holes_before_and_within_a_batch() {
        assert_eq!(
            filled(&["a", "b", "c", "d"], 8, batch(&[1, 4])),
            [
                "8 a -1",
                "9 b -1",
                "10 c 7",
                "11 kept 7",
                "12 d 7",
                "14 kept 7"
            ]
        );
        assert_eq!(filled(&["a"], 0, batch(&[0])), ["0 a -1", "10 kept 7"]);
    }

    #[test]
    fn tombstones_stay_out_of_a_transaction_that_may_have_been_aborted() {
        let emptied = without_records(batch(&[0, 1]).header()).unwrap();
        let emptied = RecordBatch::parse(emptied).unwrap();
        assert_eq!(
            filled(&["a", "b", "c"], 10, emptied),
            ["10 a -1", "11 b -1"]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_hole_needs_a_comparison_after_a_long_time_or_in_place_of_an_awaited_tombstone() {
        let admits = |watch: &TombstoneWatch, position, deltas| {
            watch.admits(position, &batch(deltas)).unwrap()
        };
        assert!(admits(&TombstoneWatch::default(), 10, &[0, 1]));
        assert!(!admits(&TombstoneWatch::default(), 9, &[0, 1]));
        assert!(!admits(&TombstoneWatch::default(), 10, &[0, 2]));

        assert!(admits(&watch(&[], &[12, 13]), 9, &[0, 2]));
        assert!(!admits(&watch(&[], &[11]), 10, &[0, 2]));
        assert!(!admits(&watch(&[], &[9]), 9, &[0, 1]));

        let mut idle = watch(&[], &[]);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!admits(&idle, 9, &[0]));
        idle.note_complete();
        assert!(admits(&idle, 9, &[0]));
    }
}
