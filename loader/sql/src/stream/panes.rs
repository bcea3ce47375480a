//! The rows of one stream that open windows need, in panes of one hop each.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::error::ArrowError;
use loader_pipeline::spill::SpillFile;

use super::held_rows::HeldRows;
use super::schedule::Schedule;
use crate::rows::take_rows;

/// The panes by their starts.
#[derive(Debug, Default)]
pub(super) struct Panes(BTreeMap<i64, Pane>);

#[derive(Debug, Default)]
struct Pane {
    pieces: Vec<Piece>,
    /// The offset of each partition's first row.
    first_offsets: BTreeMap<usize, i64>,
    bytes: usize,
    rows: u64,
}

/// The rows of one read.
#[derive(Debug)]
struct Piece {
    rows: HeldRows,
    /// The time of each row; empty unless windows take parts of panes.
    times: Vec<i64>,
}

/// Some rows of one partition.
pub(super) struct PartitionRows<'a> {
    pub(super) partition: usize,
    pub(super) rows: &'a RecordBatch,
    pub(super) offsets: &'a [i64],
}

impl Panes {
    /// Copies the `held` rows, each given with its time, and returns their size.
    pub(super) fn add(
        &mut self,
        from: &PartitionRows<'_>,
        held: &[(u32, i64)],
        schedule: &Schedule,
        keeps_times: bool,
    ) -> Result<usize, ArrowError> {
        let mut by_pane: BTreeMap<i64, Vec<(u32, i64)>> = BTreeMap::new();
        for run in held.chunk_by(|one, next| schedule.pane_of(one.1) == schedule.pane_of(next.1)) {
            let start = run.first().map_or(0, |(_, time)| schedule.pane_of(*time));
            by_pane.entry(start).or_default().extend_from_slice(run);
        }
        let mut added = 0;
        for (start, rows) in by_pane {
            let pane = self.0.entry(start).or_default();
            if let Some(first) = rows
                .first()
                .and_then(|(row, _)| from.offsets.get(*row as usize))
            {
                pane.first_offsets.entry(from.partition).or_insert(*first);
            }
            let taken = take_rows(from.rows, rows.iter().map(|(row, _)| *row))?;
            let row_bytes = taken.get_array_memory_size();
            let piece = Piece {
                rows: HeldRows::InMemory(taken),
                times: rows
                    .iter()
                    .filter(|_| keeps_times)
                    .map(|(_, time)| *time)
                    .collect(),
            };
            let bytes = size_of::<Piece>() + row_bytes + size_of_val(&*piece.times);
            pane.bytes += bytes;
            pane.rows += rows.len() as u64;
            added += bytes;
            pane.pieces.push(piece);
        }
        Ok(added)
    }

    /// Returns the rows with these times. `first_pane` holds the first of them.
    pub(super) fn rows(&self, first_pane: i64, times: &Range<i64>) -> Vec<HeldRows> {
        let pieces = self
            .0
            .range(first_pane..times.end)
            .flat_map(|(_, pane)| &pane.pieces);
        let within = |piece: &Piece| {
            if piece.times.iter().all(|time| times.contains(time)) {
                return piece.rows.clone();
            }
            let kept: Vec<bool> = piece
                .times
                .iter()
                .map(|time| times.contains(time))
                .collect();
            HeldRows::Filtered(Box::new(piece.rows.clone()), BooleanArray::from(kept))
        };
        pieces.map(within).collect()
    }

    /// Moves all rows into a new unnamed file, and returns the memory that this frees.
    pub(super) fn spill(&mut self, directory: &Path) -> Result<usize, ArrowError> {
        let file = Arc::new(SpillFile::new(directory.to_owned()));
        let mut freed = 0;
        for pane in self.0.values_mut() {
            for piece in &mut pane.pieces {
                let bytes = piece.rows.spill(Arc::clone(&file))?;
                pane.bytes -= bytes;
                freed += bytes;
            }
        }
        Ok(freed)
    }

    /// Drops the panes before `first_needed`, and returns their size.
    pub(super) fn release(&mut self, first_needed: i64) -> usize {
        let mut released = 0;
        while let Some(pane) = self
            .0
            .first_entry()
            .filter(|pane| *pane.key() < first_needed)
        {
            released += pane.remove().bytes;
        }
        released
    }

    pub(super) fn oldest(&self) -> Option<i64> {
        self.0.keys().next().copied()
    }

    /// Returns the offset of the oldest row of each partition that has one.
    pub(super) fn oldest_offsets(&self) -> BTreeMap<usize, i64> {
        let mut oldest = BTreeMap::new();
        for (partition, offset) in self.0.values().flat_map(|pane| &pane.first_offsets) {
            let known = oldest.entry(*partition).or_insert(*offset);
            *known = (*known).min(*offset);
        }
        oldest
    }

    pub(super) fn row_count(&self) -> u64 {
        self.0.values().map(|pane| pane.rows).sum()
    }
}
