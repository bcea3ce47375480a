//! The part of its position that only a current-state table has.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::layout::RunNumber;
use loader_rows::columns::source_table::FieldAliases;
use loader_rows::current::{RowDoubt, Shards, Snapshots, Truncates};
use serde::{Deserialize, Serialize};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The state from which a current-state table continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CurrentPosition {
    /// The field ids of the key. It is empty if the table must be rebuilt.
    pub(super) key_ids: Vec<i32>,
    /// The snapshot of the change log that the last step has read.
    pub(super) log_snapshot_id: Option<i64>,
    pub(super) truncates: Truncates,
    /// Counts the reasons for which events or values are missing, by their names in `--json`.
    pub(super) omissions: BTreeMap<String, u64>,
    /// The newest of those.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) last_loss: Option<EventLoss>,
    /// The database's snapshots.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) snapshots: Snapshots,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) shards: Shards,
    /// The number of rows for each reason to doubt them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) doubts: Vec<(RowDoubt, u64)>,
    /// Set if the table has its own columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) columns: Option<OwnColumns>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) decisions: UserDecisions,
}

/// The place at which events or values are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventLoss {
    pub(super) run: RunNumber,
    /// False if it precedes all events of the run.
    pub(super) is_inside: bool,
}

/// The inputs from which the stored rows have their columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnColumns {
    /// The run whose manifest has the present columns, and their version.
    pub(super) run: RunNumber,
    pub(super) version: u32,
    /// Those that present columns use.
    pub(super) aliases: FieldAliases,
    /// The checksum of the table's schema, which another writer may change.
    pub(super) checksum: u32,
    /// The fields that a row may have in its rest column.
    pub(super) rest_fields: BTreeSet<String>,
}

/// The findings that the user has settled. They outlast a rebuild.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct UserDecisions {
    /// The losses and the snapshots up to this run, and the changes of columns up to this version, are not reported.
    pub(super) accepted_run: RunNumber,
    pub(super) accepted_version: u32,
    /// Any other doubt is reported once more rows have it.
    pub(super) accepted_doubts: Vec<(RowDoubt, u64)>,
    /// The snapshots whose stale rows are dropped.
    pub(super) confirmed_snapshots: Snapshots,
}

impl EventLoss {
    pub(super) const fn inside(run: RunNumber) -> Self {
        Self {
            run,
            is_inside: true,
        }
    }
}

impl CurrentPosition {
    pub(super) const fn needs_rebuild(&self) -> bool {
        self.key_ids.is_empty()
    }

    pub(super) fn demand_rebuild(&mut self) {
        self.key_ids.clear();
    }

    /// Returns true if a snapshot has replaced what was lost, or the user has accepted it.
    pub(super) fn has_settled(&self, loss: EventLoss) -> bool {
        let replaces =
            |snapshots: &Snapshots| snapshots.is_newer_than_loss(loss.run.0, !loss.is_inside);
        // Only the user can confirm that a shard is the former name of another.
        let may_be_renamed = !self.decisions.confirmed_snapshots.is_empty();
        loss.run <= self.decisions.accepted_run
            || replaces(&self.snapshots)
            || (may_be_renamed && replaces(&self.snapshots.across_renames(&self.shards)))
    }

    /// Forgets the settled omissions, and the accepted rows that are gone.
    pub(super) fn settle(&mut self) {
        if self.last_loss.is_some_and(|loss| self.has_settled(loss)) {
            self.last_loss = None;
            self.omissions.clear();
        }
        self.decisions
            .accepted_doubts
            .retain_mut(|(doubt, accepted)| {
                *accepted = rows_with(&self.doubts, doubt).min(*accepted);
                *accepted > 0
            });
    }

    /// Takes some omissions of one kind back.
    pub(super) fn withdraw(&mut self, kind: &str, count: u64) {
        if let Some(left) = self.omissions.get_mut(kind) {
            *left = left.saturating_sub(count);
        }
        self.omissions.retain(|_, left| *left > 0);
        self.last_loss = self.last_loss.filter(|_| !self.omissions.is_empty());
    }

    /// Returns the doubts that the user has not accepted.
    pub(super) fn open_doubts(&self) -> impl Iterator<Item = &(RowDoubt, u64)> {
        self.doubts
            .iter()
            .filter(|(doubt, rows)| *rows > rows_with(&self.decisions.accepted_doubts, doubt))
    }

    pub(super) fn unfinished_snapshots(&self) -> usize {
        self.snapshots
            .unfinished_after(self.decisions.accepted_run.0)
    }

    /// Returns the snapshots by which rows may be stale.
    pub(super) fn whole_snapshots(&self) -> Snapshots {
        self.snapshots
            .across_renames(&self.shards)
            .whole_after(self.decisions.accepted_run.0)
    }

    fn has_findings(&self) -> bool {
        !self.omissions.is_empty()
            || self.open_doubts().next().is_some()
            || self.unfinished_snapshots() > 0
    }

    /// A job without `follow_schema` keeps its exit codes.
    pub(super) fn has_alert(&self) -> bool {
        self.columns.is_some() && self.has_findings()
    }

    /// Accepts the table as it is after a run. Returns false if nothing was open.
    pub(super) fn accept(&mut self, run: RunNumber) -> bool {
        if !self.has_findings() {
            return false;
        }
        self.omissions.clear();
        self.last_loss = None;
        self.doubts
            .retain(|(doubt, _)| matches!(doubt, RowDoubt::Misfit(_) | RowDoubt::NoDocument));
        self.decisions.accepted_run = run;
        self.decisions.accepted_version =
            self.columns.as_ref().map_or(0, |columns| columns.version);
        self.decisions.accepted_doubts.clone_from(&self.doubts);
        true
    }

    pub(super) fn stale_rows(&self) -> u64 {
        rows_with(&self.doubts, &RowDoubt::Stale)
    }

    /// Demands a rebuild without the stale rows. Returns false if there are none.
    pub(super) fn drop_stale_rows(&mut self) -> bool {
        if self.stale_rows() == 0 {
            return false;
        }
        self.doubts.retain(|(doubt, _)| *doubt != RowDoubt::Stale);
        self.decisions
            .confirmed_snapshots
            .replace(self.whole_snapshots());
        self.demand_rebuild();
        true
    }
}

fn rows_with(counts: &[(RowDoubt, u64)], wanted: &RowDoubt) -> u64 {
    counts
        .iter()
        .find(|(doubt, _)| doubt == wanted)
        .map_or(0, |(_, rows)| *rows)
}
