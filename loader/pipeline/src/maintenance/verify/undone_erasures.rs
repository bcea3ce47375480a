//! Finds the erasures that a rollback of a table may have undone, and that were not repeated.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::removals::{ErasedRows, Removals};
use roaring::RoaringTreemap;

use crate::followers::iceberg::followed_erasures::RecordRange;
use crate::followers::iceberg::position::Position;

/// The end of the problem of a table whose erasures may be undone.
pub(super) const ERASURES_MAY_BE_UNDONE: &str = "run `logferry erase` again for each of these erasures, and add --after-rollback to the last command";

/// The records of erasures, as one snapshot of a table has them.
#[derive(Debug, Default)]
pub(super) struct UndoneErasures {
    removals: Removals,
    in_effect: BTreeSet<u64>,
    in_doubt: Option<RecordRange>,
    /// True if two rows of the table can have the same offset.
    repeats_offsets: bool,
    /// The first record in doubt whose offsets do not identify all its rows.
    first_unidentified: Option<u64>,
    /// The offsets of the others that no later erasure has taken again, by topic and partition, then by record.
    offsets: BTreeMap<(String, i32), BTreeMap<u64, RoaringTreemap>>,
}

impl UndoneErasures {
    pub(super) fn new(removals: Removals, position: &Position) -> Self {
        let erasures = position.erasures.current;
        Self {
            in_effect: removals.erasures_in_effect(erasures.last),
            removals,
            in_doubt: erasures.in_doubt,
            repeats_offsets: position.offsets_repeated_in.is_some(),
            ..Self::default()
        }
    }

    /// Returns false for a record that was undone, or never committed.
    pub(super) fn is_in_effect(&self, record: u64) -> bool {
        self.in_effect.contains(&record)
    }

    /// Adds rows of a record. The records must come in their order.
    pub(super) fn add(&mut self, record: u64, rows: &ErasedRows) {
        let Some(in_doubt) = self.in_doubt.filter(|_| rows.in_table.is_some()) else {
            return;
        };
        let offsets: RoaringTreemap = (rows.offsets.iter().copied())
            .map(i64::cast_unsigned)
            .collect();
        let is_in_effect = self.is_in_effect(record);
        let by_record = (self.offsets.entry((rows.topic.clone(), rows.partition))).or_default();
        if is_in_effect {
            by_record.retain(|_, left| {
                *left -= &offsets;
                !left.is_empty()
            });
        } else if in_doubt.contains(record) {
            if self.repeats_offsets || offsets.len() < rows.rows {
                self.first_unidentified.get_or_insert(record);
            } else {
                *by_record.entry(record).or_default() |= offsets;
            }
        }
    }

    /// Returns the problem, unless the offsets show that all rows in doubt were erased again.
    pub(super) fn problem(&self) -> Option<String> {
        let with_offsets = self.offsets.values().flat_map(BTreeMap::keys).copied();
        let first = with_offsets.chain(self.first_unidentified).min()?;
        let since = jiff::Timestamp::from_millisecond(self.removals.time_of_erasure(first)?)
            .unwrap_or_default();
        Some(format!(
            "a rollback may have undone the erasures since {since:.0}; {ERASURES_MAY_BE_UNDONE}"
        ))
    }
}
