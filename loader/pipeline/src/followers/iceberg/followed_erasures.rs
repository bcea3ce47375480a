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
    /// The last record that it has committed.
    pub(crate) last: u64,
    /// A rollback may have undone the records after this one, and the user has not repeated them yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) undone_after: Option<u64>,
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
}

/// The part of a table's position that concerns erasures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FollowedErasures {
    pub(crate) current: SnapshotErasures,
    /// A record that all retained snapshots have, so that no rollback can undo it.
    permanent: u64,
    /// The next value of `permanent`, and a sequence number from which the ancestors of `main` have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_permanent: Option<(u64, i64)>,
}

impl FollowedErasures {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes that the table was, or may have been, rolled back to a snapshot with these erasures, if they are known.
    pub(super) fn note_rollback(&mut self, target: Option<SnapshotErasures>) {
        let target = target.unwrap_or(SnapshotErasures {
            last: self.permanent,
            undone_after: None,
        });
        let now = self.current;
        let undone = (target.last != now.last).then(|| target.last.min(now.last));
        let doubts = [undone, now.undone_after, target.undone_after];
        self.current = SnapshotErasures {
            last: target.last,
            undone_after: doubts.into_iter().flatten().min(),
        };
        (self.permanent, self.next_permanent) = (self.permanent.min(target.last), None);
    }

    /// Prepares the position for the next snapshot of `table`, and notes which snapshots have expired.
    pub(super) fn advance(&mut self, table: &TableMetadata) {
        if let Some((record, sequence_number)) = self.next_permanent {
            let with_record = (table.ancestors(table.main_id()))
                .take_while(|snapshot| snapshot.sequence_number >= sequence_number);
            if with_record.count() < table.snapshots.len() {
                return;
            }
            self.permanent = record;
        }
        self.next_permanent = (self.current.last != self.permanent)
            .then_some((self.current.last, table.last_sequence_number + 1));
    }
}
