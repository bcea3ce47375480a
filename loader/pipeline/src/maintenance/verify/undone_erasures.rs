//! Decides whether a table may have erased rows that their offsets cannot show, because a rollback has undone an erasure.

use std::collections::{BTreeMap, HashMap};

use loader_dataset::removals::{ErasedRows, Removals};
use roaring::RoaringTreemap;

use crate::followers::iceberg::followed_erasures::SnapshotErasures;

/// The end of the problem of a table whose erasures may be undone.
pub(super) const ERASURES_MAY_BE_UNDONE: &str =
    "run `logferry erase` again with their values, and give the last such command --after-rollback";

/// The records of erasures that are not in effect in a table's snapshot.
#[derive(Debug, Default)]
pub(super) struct UndoneErasures {
    /// Their times by their numbers. They were undone, or never committed.
    records: BTreeMap<u64, i64>,
    undone_after: Option<u64>,
    /// The time of the first that has rows in doubt.
    first_ms: Option<i64>,
    /// True if some of the rows in doubt have no offsets.
    lacks_offsets: bool,
    /// The offsets of the others, unless a later erasure has taken them again.
    offsets: HashMap<(String, i32), RoaringTreemap>,
}

impl UndoneErasures {
    pub(super) fn new(removals: &Removals, snapshot: SnapshotErasures) -> Self {
        Self {
            records: removals.not_in_effect(snapshot.last),
            undone_after: snapshot.undone_after,
            ..Self::default()
        }
    }

    pub(super) fn contains(&self, record: u64) -> bool {
        self.records.contains_key(&record)
    }

    /// Adds rows of a record. The records must come in their order.
    pub(super) fn add(&mut self, record: u64, rows: &ErasedRows) {
        if self.undone_after.is_none_or(|after| record <= after) {
            return;
        }
        let offsets: RoaringTreemap = (rows.offsets.iter().copied())
            .map(i64::cast_unsigned)
            .collect();
        let in_doubt = (self.offsets.entry((rows.topic.clone(), rows.partition))).or_default();
        match self.records.get(&record) {
            Some(at_ms) => {
                self.first_ms.get_or_insert(*at_ms);
                self.lacks_offsets |= (rows.offsets.len() as u64) < rows.rows;
                *in_doubt |= offsets;
            }
            None => *in_doubt -= offsets,
        }
    }

    /// Returns the problem, unless the offsets of all rows in doubt can be compared with those of all rows in the table.
    pub(super) fn problem(&self, has_rows_without_offsets: bool) -> Option<String> {
        let first = jiff::Timestamp::from_millisecond(self.first_ms?).unwrap_or_default();
        let has_offsets = self.offsets.values().any(|offsets| !offsets.is_empty());
        (self.lacks_offsets || (has_offsets && has_rows_without_offsets)).then(|| {
            format!(
                "may have erased rows, because a rollback may have undone the erasure of {first:.0} and later ones; {ERASURES_MAY_BE_UNDONE}"
            )
        })
    }
}
