//! Sorts any number of rows within a fixed amount of memory.
//!
//! ```text
//! rows ─► sorted sequences, in blocks: the first in memory, the others on local disk ─► merge ─► rows
//! ```
//! A merge reads the blocks in the order of their first keys. Each row before the next block's first key is then in memory,
//! and at most one block of each sequence has rows after it.

use std::path::PathBuf;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, SchemaRef};
use loader_rows::sort::{KeyedRows, SortColumn, sorted};

use crate::spill::{BatchSpill, SpilledBatch};

/// Larger sequences would be slower, because they leave the processor's cache.
const MAX_SEQUENCE_BYTES: usize = 16 << 20;
const BLOCKS_PER_SEQUENCE: usize = 32;
/// The least share of each column in a block, which keeps the cost of its description small.
const MIN_COLUMN_BYTES: usize = 2 << 10;
const MIN_FAN_IN: usize = 4;
/// Rows with this many leaves usually consist of nulls.
const MIN_SPARSE_LEAVES: usize = 100;

/// All its calls block.
pub(super) struct ExternalSort {
    order: Vec<SortColumn>,
    sequence_bytes: usize,
    block_bytes: usize,
    /// The most sequences in one merge.
    fan_in: usize,
    /// The bytes that further blocks may take in memory.
    room: usize,
    file: BatchSpill,
    rows: u64,
    unsorted: Vec<KeyedRows>,
    unsorted_bytes: usize,
    sequences: Vec<Vec<Block>>,
}

struct Block {
    first_key: Vec<u8>,
    rows: BlockRows,
}

enum BlockRows {
    Memory(KeyedRows),
    Disk(SpilledBatch, SchemaRef),
}

impl ExternalSort {
    /// It takes about `memory` bytes for rows with this number of `leaves`.
    pub(super) fn new(
        order: Vec<SortColumn>,
        leaves: usize,
        memory: usize,
        spill_dir: PathBuf,
    ) -> Self {
        let sequence_bytes = (memory / 12).min(MAX_SEQUENCE_BYTES);
        let block_bytes = (sequence_bytes / BLOCKS_PER_SEQUENCE).max(leaves * MIN_COLUMN_BYTES);
        Self {
            order,
            sequence_bytes,
            block_bytes,
            fan_in: (memory / 3 / block_bytes).max(MIN_FAN_IN),
            room: memory / 3,
            file: if leaves < MIN_SPARSE_LEAVES {
                BatchSpill::new(spill_dir)
            } else {
                BatchSpill::compressed(spill_dir)
            },
            rows: 0,
            unsorted: Vec::new(),
            unsorted_bytes: 0,
            sequences: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, rows: &RecordBatch) -> Result<(), ArrowError> {
        if self.unsorted_bytes >= self.sequence_bytes {
            self.end_sequence()?;
        }
        let keyed = KeyedRows::new(rows, &self.order, self.rows)?;
        self.rows += rows.num_rows() as u64;
        self.unsorted_bytes += keyed.batch().get_array_memory_size();
        self.unsorted.push(keyed);
        Ok(())
    }

    /// Passes all rows to `write` in order. Equal ones keep the order in which they were pushed.
    pub(super) fn finish(
        mut self,
        mut write: impl FnMut(RecordBatch) -> Result<(), ArrowError>,
    ) -> Result<(), ArrowError> {
        self.end_sequence()?;
        while self.sequences.len() > self.fan_in {
            let count = self.fan_in.min(self.sequences.len() - self.fan_in + 1);
            let mut merged = Vec::new();
            self.merge(count, |sort, rows| {
                sort.store(rows).map(|block| merged.push(block))
            })?;
            self.sequences.push(merged);
        }
        self.merge(self.sequences.len(), |_, rows| write(rows.without_keys()))
    }

    fn end_sequence(&mut self) -> Result<(), ArrowError> {
        let parts = std::mem::take(&mut self.unsorted);
        self.unsorted_bytes = 0;
        let blocks = sorted(&parts, self.block_bytes)
            .map(|rows| self.store(rows?))
            .collect::<Result<_, _>>()?;
        self.sequences.push(blocks);
        Ok(())
    }

    fn store(&mut self, rows: KeyedRows) -> Result<Block, ArrowError> {
        self.room = self
            .room
            .saturating_sub(rows.batch().get_array_memory_size());
        Ok(Block {
            first_key: rows.first_key().unwrap_or_default().to_vec(),
            rows: match self.room {
                0 => BlockRows::Disk(self.file.append(rows.batch())?, rows.batch().schema()),
                _ => BlockRows::Memory(rows),
            },
        })
    }

    /// Merges the first `count` sequences.
    fn merge(
        &mut self,
        count: usize,
        mut write: impl FnMut(&mut Self, KeyedRows) -> Result<(), ArrowError>,
    ) -> Result<(), ArrowError> {
        let mut unread = Vec::from_iter(self.sequences.drain(..count).flatten());
        unread.sort_unstable_by(|one, other| other.first_key.cmp(&one.first_key));

        let mut open = Vec::new();
        let mut new_bytes = 0;
        while let Some(block) = unread.pop() {
            let rows = match block.rows {
                BlockRows::Memory(rows) => rows,
                BlockRows::Disk(spilled, schema) => self.file.read(spilled, &schema)?.try_into()?,
            };
            new_bytes += rows.bytes();
            open.push(rows);

            let ready = match unread.last() {
                Some(_) if new_bytes < self.sequence_bytes / 2 => continue,
                Some(next) => open
                    .iter_mut()
                    .map(|rows| rows.take_before(&next.first_key))
                    .collect(),
                None => std::mem::take(&mut open),
            };
            open.retain(|rows| rows.first_key().is_some());
            new_bytes = 0;
            for rows in sorted(&ready, self.block_bytes) {
                write(self, rows?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::HashMap;
    use std::sync::Arc;

    use arrow_array::cast::AsArray as _;
    use arrow_array::types::Int64Type;
    use arrow_array::{ArrayRef, Float64Array, Int64Array, StringArray};
    use arrow_schema::{DataType, Field, Schema, SortOptions};
    use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn any_memory_gives_the_order_of_a_stable_sort(
            values in prop::collection::vec((prop::option::of("(a{30})?[\\x00-\\x02é]{0,3}"), -3..3_i8), 0..2_000),
            memory in prop::sample::select(vec![1, 100_000, 1 << 30]),
            leaves in prop::sample::select(vec![1, MIN_SPARSE_LEAVES]),
        ) {
            let fields = [DataType::Utf8, DataType::Float64, DataType::Int64].into_iter().zip(["1", "2", "3"]);
            let schema = Arc::new(Schema::new(Vec::from_iter(fields.map(|(data_type, id)| {
                let metadata = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_owned())]);
                Field::new(id, data_type, true).with_metadata(metadata)
            }))));
            let order = [(1, SortOptions::new(true, false)), (2, SortOptions::default())]
                .map(|(id, options)| SortColumn::new(schema.fields(), id, "identity", options).unwrap());
            let mut sort = ExternalSort::new(order.into(), leaves, memory, std::env::temp_dir());
            let mut expected = Vec::from_iter(values.into_iter().zip(0..));
            for rows in expected.chunks(70) {
                let columns: Vec<ArrayRef> = vec![
                    Arc::new(StringArray::from_iter(rows.iter().map(|((text, _), _)| text.clone()))),
                    Arc::new(Float64Array::from_iter_values(rows.iter().map(|((_, float), _)| f64::from(*float)))),
                    Arc::new(Int64Array::from_iter_values(rows.iter().map(|(_, number)| *number))),
                ];
                sort.push(&RecordBatch::try_new(Arc::clone(&schema), columns).unwrap()).unwrap();
            }

            let mut found = Vec::<i64>::new();
            let collect = |rows: RecordBatch| {
                found.extend(rows.column(2).as_primitive::<Int64Type>().values());
                Ok(())
            };
            sort.finish(collect).unwrap();
            expected.sort_by_key(|((text, float), _)| (Reverse(text.clone()), *float));
            prop_assert_eq!(found, Vec::from_iter(expected.iter().map(|(_, number)| *number)));
        }
    }
}
