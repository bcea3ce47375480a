//! Finds the erasures that a rollback of a table may have undone, and that were not repeated.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::removals::{ErasedRows, Removals};
use roaring::RoaringTreemap;

use crate::followers::iceberg::followed_erasures::{RecordRange, SnapshotErasures};

/// The end of the problem of a table whose erasures may be undone.
pub(super) const ERASURES_MAY_BE_UNDONE: &str =
    "run `logferry erase` again with their values, and give the last such command --after-rollback";

/// The records of erasures, as one snapshot of a table has them.
#[derive(Debug, Default)]
pub(super) struct UndoneErasures {
    removals: Removals,
    in_effect: BTreeSet<u64>,
    in_doubt: Option<RecordRange>,
    /// The first record that has rows in doubt.
    first: Option<u64>,
    /// True if some of the rows in doubt have no offsets.
    lacks_offsets: bool,
    /// The offsets of the others by cluster, topic and partition, unless a later erasure has taken them again.
    offsets: BTreeMap<(Option<String>, String, i32), RoaringTreemap>,
}

impl UndoneErasures {
    pub(super) fn new(removals: Removals, snapshot: SnapshotErasures) -> Self {
        Self {
            in_effect: removals.erasures_in_effect(snapshot.last),
            removals,
            in_doubt: snapshot.undone,
            ..Self::default()
        }
    }

    /// Returns false for a record that was undone, or never committed.
    pub(super) fn is_in_effect(&self, record: u64) -> bool {
        self.in_effect.contains(&record)
    }

    /// Adds rows of a record. The records must come in their order.
    pub(super) fn add(&mut self, record: u64, rows: &ErasedRows) {
        let Some((in_doubt, scope)) = self.in_doubt.zip(rows.in_table.as_ref()) else {
            return;
        };
        let offsets: RoaringTreemap = (rows.offsets.iter().copied())
            .map(i64::cast_unsigned)
            .collect();
        let key = (scope.cluster.clone(), rows.topic.clone(), rows.partition);
        if self.is_in_effect(record) {
            *self.offsets.entry(key).or_default() -= offsets;
        } else if in_doubt.contains(record) {
            self.first.get_or_insert(record);
            self.lacks_offsets |= (rows.offsets.len() as u64) < rows.rows;
            *self.offsets.entry(key).or_default() |= offsets;
        }
    }

    /// Returns the problem, unless the offsets show that all rows in doubt were erased again.
    pub(super) fn problem(&self) -> Option<String> {
        let since_ms = self.removals.time_of_erasure(self.first?)?;
        let since = jiff::Timestamp::from_millisecond(since_ms).unwrap_or_default();
        let has_offsets = self.offsets.values().any(|offsets| !offsets.is_empty());
        (self.lacks_offsets || has_offsets).then(|| {
            format!(
                "a rollback may have undone the erasures since {since:.0}; {ERASURES_MAY_BE_UNDONE}"
            )
        })
    }
}
