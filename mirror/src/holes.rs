//! Writes what a copy has missed into the offsets that compaction has freed at its source.

use std::collections::VecDeque;
use std::ops::Range;

use broker_client::protocol::record::{
    self, BatchHeader, ControlType, RecordBatch, control_batch, fill_with_tombstones, stamp,
    without_records,
};
use bytes::Bytes;

use crate::read_log::LARGEST_DECOMPRESSED;

/// The tombstones in a batch that fills a hole between two of the source's batches.
const MAX_BATCH_TOMBSTONES: i64 = 1_000;

/// Counts the offsets without a record, from `position` to the end of a batch.
pub(crate) fn count(position: i64, header: &BatchHeader) -> u64 {
    let before = header.base_offset.saturating_sub(position).max(0);
    let within = match header.base_offset < position {
        true => 0,
        false => i64::from(header.last_offset_delta) + 1 - i64::from(header.records_count),
    };
    before.unsigned_abs() + within.max(0).unsigned_abs()
}

/// The records that a copy needs, and that its source has removed.
#[derive(Debug, Default)]
pub(crate) struct Missed {
    /// The keys that need a tombstone.
    pub(crate) keys: VecDeque<Bytes>,
    /// The id and epoch of each producer whose transaction is open in the copy, while the source has none of its records.
    /// They were aborted or have been replaced, so aborting them is right in both cases.
    pub(crate) transactions: Vec<(i64, i16)>,
}

impl Missed {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.transactions.is_empty()
    }

    /// Adds a batch to those `taken` by a copy that ends at `start`, and fills the holes before it and within it.
    pub(crate) fn fill(
        &mut self,
        start: i64,
        batch: RecordBatch,
        taken: &mut Vec<RecordBatch>,
    ) -> record::Result<()> {
        if self.is_empty() {
            taken.push(batch);
            return Ok(());
        }

        // An empty batch is replaced. It may belong to an aborted transaction, whose tombstones nobody would see.
        let header = batch.header();
        let is_emptied = header.records_count == 0;
        let end = if is_emptied {
            header.next_offset()
        } else {
            header.base_offset
        };
        let mut position = start;
        while position < end && !self.is_empty() {
            let filler = self.next_filler(position..end, header)?;
            position = filler.header().next_offset();
            taken.push(filler);
        }
        if is_emptied && position > header.base_offset {
            taken.extend(
                (position < end)
                    .then(|| plain_batch(position..end, header))
                    .transpose()?,
            );
            return Ok(());
        }

        // A removed marker would have left a hole before its producer's next record, so this transaction still has its own.
        self.transactions
            .retain(|(producer, _)| is_emptied || *producer != header.producer_id);
        match self.keys.is_empty() || count(header.base_offset, header) == 0 {
            true => taken.push(batch),
            false => taken.push(self.with_tombstones(&batch)?),
        }
        Ok(())
    }

    /// Returns a batch for the start of a hole, with the time and the leader epoch of the source's `next` batch.
    fn next_filler(&mut self, hole: Range<i64>, next: &BatchHeader) -> record::Result<RecordBatch> {
        if let Some((producer, epoch)) = self.transactions.pop() {
            let marker = control_batch(ControlType::Abort, producer, epoch, 0, next.max_timestamp)?;
            let mut marker = Vec::from(marker);
            stamp(&mut marker, hole.start, next.partition_leader_epoch)?;
            return RecordBatch::parse(marker.into());
        }

        let keys = i64::try_from(self.keys.len()).unwrap_or(i64::MAX);
        let end = hole.end.min(hole.start + keys.min(MAX_BATCH_TOMBSTONES));
        self.with_tombstones(&plain_batch(hole.start..end, next)?)
    }

    fn with_tombstones(&mut self, batch: &RecordBatch) -> record::Result<RecordBatch> {
        // The new checksum must not hide damage.
        batch.check_crc()?;
        let records = batch.records(LARGEST_DECOMPRESSED)?;
        let mut keys = std::iter::from_fn(|| self.keys.pop_front());
        RecordBatch::parse(fill_with_tombstones(batch.header(), &records, &mut keys)?)
    }
}

/// Returns an empty batch that belongs to no producer, and is otherwise `like` another one.
fn plain_batch(offsets: Range<i64>, like: &BatchHeader) -> record::Result<RecordBatch> {
    RecordBatch::parse(without_records(&BatchHeader {
        base_offset: offsets.start,
        last_offset_delta: i32::try_from(offsets.end - offsets.start - 1).unwrap_or(i32::MAX),
        ..like.without_producer()
    })?)
}

#[cfg(test)]
pub(crate) mod tests {
    use broker_client::protocol::record::{BatchBuilder, Compression};

    use super::*;

    /// Returns a transaction's batch from offset 10, with records at these distances.
    pub(crate) fn batch(deltas: &[i32]) -> RecordBatch {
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

    fn emptied(deltas: &[i32]) -> RecordBatch {
        RecordBatch::parse(without_records(batch(deltas).header()).unwrap()).unwrap()
    }

    fn missed(keys: &[&'static str], producers: &[i64]) -> Missed {
        Missed {
            keys: keys.iter().copied().map(Bytes::from).collect(),
            transactions: producers.iter().map(|producer| (*producer, 0)).collect(),
        }
    }

    /// Describes the records that a copy gets for a batch, each with its producer.
    fn filled(missed: &mut Missed, position: i64, batch: RecordBatch) -> Vec<String> {
        let end = batch.header().next_offset();
        let mut taken = Vec::new();
        missed.fill(position, batch, &mut taken).unwrap();
        assert_eq!(taken.last().unwrap().header().next_offset(), end);

        let mut described = Vec::new();
        for batch in taken {
            batch.check_crc().unwrap();
            for record in &batch.records(LARGEST_DECOMPRESSED).unwrap() {
                let record = record.unwrap();
                let key = match batch.control_type().unwrap() {
                    Some(marker) => format!("{marker:?}"),
                    None => String::from_utf8(record.key.unwrap().into()).unwrap(),
                };
                assert_eq!(record.value.is_none(), key.len() == 1);
                let producer = batch.header().producer_id;
                described.push(format!("{} {key} {producer}", record.offset));
            }
        }
        described
    }

    #[test]
    fn missed_keys_take_the_first_holes_before_and_within_a_batch() {
        assert_eq!(
            filled(&mut missed(&["a", "b", "c", "d"], &[]), 8, batch(&[1, 4])),
            [
                "8 a -1",
                "9 b -1",
                "10 c 7",
                "11 kept 7",
                "12 d 7",
                "14 kept 7"
            ]
        );
        assert_eq!(
            filled(&mut missed(&["a"], &[]), 0, batch(&[0])),
            ["0 a -1", "10 kept 7"]
        );
    }

    #[test]
    fn tombstones_stay_out_of_a_transaction_that_may_have_been_aborted() {
        let mut three = missed(&["a", "b", "c"], &[]);
        assert_eq!(
            filled(&mut three, 10, emptied(&[0, 1])),
            ["10 a -1", "11 b -1"]
        );
        assert_eq!(filled(&mut three, 10, emptied(&[0, 5])), ["10 c -1"]);
    }

    #[test]
    fn a_transaction_is_aborted_in_the_first_hole_unless_its_producer_comes_first() {
        assert_eq!(
            filled(&mut missed(&["a"], &[7]), 9, batch(&[1])),
            ["9 Abort 7", "10 a 7", "11 kept 7"]
        );
        assert_eq!(
            filled(&mut missed(&[], &[7]), 10, emptied(&[0, 1])),
            ["10 Abort 7"]
        );

        let mut both = missed(&[], &[7, 8]);
        assert_eq!(filled(&mut both, 10, batch(&[1])), ["11 kept 7"]);
        assert_eq!(both.transactions, [(8, 0)]);
    }
}
