//! The erasures that a table has committed, and those that a rollback may have undone.
//!
//! An erasure's commit names its record, and that record names the one before it. The number of one record therefore
//! stands for all erasures of a snapshot; 0 stands for none.

use loader_iceberg::metadata::{Snapshot, TableMetadata};
use serde::{Deserialize, Serialize};

use super::followed_rewinds::last_run_of;

/// The key under which a snapshot's summary has its [`SnapshotErasures`], unless there are none.
const SUMMARY_KEY: &str = "logferry.erasures";

/// The erasures of one snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnapshotErasures {
    /// The last record that is in effect.
    pub(crate) last: u64,
    /// The highest record that the table has ever committed. A rollback does not lower it.
    highest: u64,
    /// The records that a rollback may have undone, until the user confirms that they were repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) in_doubt: Option<RecordRange>,
}

/// Consecutive numbers of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordRange {
    first: u64,
    last: u64,
}

impl RecordRange {
    pub(crate) fn contains(self, record: u64) -> bool {
        (self.first..=self.last).contains(&record)
    }
}

impl SnapshotErasures {
    /// Returns `None` for a snapshot that does not show them, such as another writer's.
    pub(super) fn of(snapshot: &Snapshot) -> Option<Self> {
        match snapshot.summary.get(SUMMARY_KEY) {
            Some(json) => serde_json::from_str(json).ok(),
            None => last_run_of(snapshot).map(|_| Self::default()),
        }
    }

    pub(super) fn summary_entry(self) -> Option<(String, String)> {
        let json = serde_json::to_string(&self).ok()?;
        (self != Self::default()).then(|| (SUMMARY_KEY.to_owned(), json))
    }

    /// Adds the record that the snapshot commits.
    pub(super) fn add(&mut self, record: u64) {
        (self.last, self.highest) = (record, self.highest.max(record));
    }
}

/// The part of a table's position that concerns erasures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FollowedErasures {
    pub(crate) current: SnapshotErasures,
    /// The erasures that every retained snapshot has, so that no rollback can undo them.
    permanent: SnapshotErasures,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_permanent: Option<ErasuresSince>,
}

/// The erasures that the ancestors of `main` have from a sequence number on. They become permanent once only those
/// snapshots remain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ErasuresSince {
    erasures: SnapshotErasures,
    sequence_number: i64,
}

impl FollowedErasures {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes that the table was rolled back to a snapshot with these erasures, if they are known.
    pub(super) fn note_rollback(&mut self, target: Option<SnapshotErasures>) {
        let (mut erasures, highest) = (target.unwrap_or(self.permanent), self.current.highest);
        if erasures.highest < highest {
            let first = erasures.highest + 1;
            erasures.in_doubt = Some(RecordRange {
                first: (erasures.in_doubt).map_or(first, |earlier| earlier.first.min(first)),
                last: highest,
            });
        }
        self.current = SnapshotErasures {
            highest,
            ..erasures
        };
        self.next_permanent = None;
    }

    /// Notes that an expiry may hide a rollback. A confirmation stays valid, and the new doubt covers all retained
    /// ancestors. Otherwise each expiry by an engine that keeps no history would ask for the same confirmation.
    pub(super) fn note_possible_rollback(&mut self) {
        self.note_rollback(Some(SnapshotErasures {
            in_doubt: self.current.in_doubt,
            ..self.permanent
        }));
        self.next_permanent = Some(ErasuresSince {
            erasures: self.current,
            sequence_number: 0,
        });
    }

    /// Prepares the position for the next snapshot of `table`, and notes which snapshots have expired.
    pub(super) fn advance(&mut self, table: &TableMetadata) {
        if let Some(next) = self.next_permanent {
            let with_erasures = (table.ancestors(table.main_id()))
                .take_while(|snapshot| snapshot.sequence_number >= next.sequence_number);
            if with_erasures.count() < table.snapshots.len() {
                return;
            }
            self.permanent = next.erasures;
        }
        self.next_permanent = (self.current != self.permanent).then_some(ErasuresSince {
            erasures: self.current,
            sequence_number: table.last_sequence_number + 1,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits a record, and returns the erasures of that snapshot.
    fn erase(position: &mut FollowedErasures, record: u64) -> SnapshotErasures {
        position.current.add(record);
        position.current
    }

    fn in_doubt(position: &FollowedErasures) -> Option<(u64, u64)> {
        (position.current.in_doubt).map(|range| (range.first, range.last))
    }

    #[test]
    fn making_the_newest_snapshot_current_again_ends_the_doubt() {
        let mut position = FollowedErasures::default();
        let (older, newest) = (erase(&mut position, 1), erase(&mut position, 3));
        position.note_rollback(Some(older));
        assert_eq!(
            (position.current.last, in_doubt(&position)),
            (1, Some((2, 3)))
        );
        position.note_rollback(Some(newest));
        assert_eq!(position.current, newest);
    }

    #[test]
    fn a_confirmation_does_not_hold_for_a_snapshot_from_before_the_erasure() {
        let mut position = FollowedErasures::default();
        erase(&mut position, 1);
        for _ in 0..2 {
            position.note_rollback(Some(SnapshotErasures::default()));
            assert_eq!(in_doubt(&position), Some((1, 1)));
            position.current.in_doubt = None;
        }
    }

    #[test]
    fn a_rollback_to_a_snapshot_in_doubt_adds_to_its_doubt() {
        let mut position = FollowedErasures::default();
        erase(&mut position, 1);
        position.note_rollback(Some(SnapshotErasures::default()));
        let doubted = position.current;
        erase(&mut position, 2);
        position.current.in_doubt = None;
        position.note_rollback(Some(doubted));
        assert_eq!(in_doubt(&position), Some((1, 2)));
    }

    #[test]
    fn a_rollback_to_an_unknown_snapshot_brings_back_the_doubt_of_the_retained_ones() {
        let mut position = FollowedErasures::default();
        erase(&mut position, 1);
        position.note_possible_rollback();
        position.permanent = position.current;
        position.current.in_doubt = None;
        position.note_possible_rollback();
        assert_eq!(in_doubt(&position), None);
        position.note_rollback(None);
        assert_eq!(in_doubt(&position), Some((1, 1)));
    }
}
