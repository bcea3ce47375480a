//! The table property that says which runs a table has.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{LoadedRange, Manifest};
use loader_iceberg::metadata::{Snapshot, TableMetadata};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::current_position::CurrentPosition;
use super::followed_erasures::FollowedErasures;
use super::followed_rewinds::{FollowedRewind, RewindState};
use crate::privacy::Privacy;

const PREFIX: &str = "logferry.";
const VERSION: u32 = 1;

/// The value of `logferry.<dataset id>`. It changes only in a commit that moves `main`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Position {
    version: u32,
    /// The dataset's path. A copy elsewhere must not change the original's files.
    pub(crate) dataset: String,
    /// The last run that the table has; 0 before the first.
    pub(crate) run: RunNumber,
    pub(crate) run_uuid: Option<Uuid>,
    /// The last snapshot that logferry made.
    pub(crate) snapshot_id: Option<i64>,
    pub(crate) sequence_number: i64,
    /// Rows with earlier event times may have expired.
    pub(crate) expired_before_ms: Option<i64>,
    /// True if another writer may have removed rows, or the user has accepted their loss.
    pub(crate) has_foreign_deletes: bool,
    /// The last run whose rows another writer may have rewritten, which drops their run numbers.
    #[serde(default = "any_run")]
    pub(crate) rewritten_through: RunNumber,
    /// The last run that has loaded offsets which older runs have too, from another log or cluster.
    #[serde(default)]
    pub(crate) offsets_repeated_in: Option<RunNumber>,
    /// The number of partitions that the last run lists, and the last run that has raised it.
    #[serde(default)]
    partitions: usize,
    #[serde(default)]
    pub(crate) partition_added_in: Option<RunNumber>,
    /// The rules of `[privacy]` that runs have had, each with its first and its last run. They outlast a lost manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) masks: Vec<(Privacy, RangeInclusive<RunNumber>)>,
    /// The rewinds that a rollback can still undo, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) rewinds: Vec<FollowedRewind>,
    #[serde(default, skip_serializing_if = "FollowedErasures::is_empty")]
    pub(crate) erasures: FollowedErasures,
    /// Set for a current-state table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<CurrentPosition>,
}

/// Whether a table's `main` descends from logferry's last snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Descent {
    Proven,
    /// The snapshots between them have expired, and no metadata file has them.
    Unknown,
    /// The table was rolled back or replaced.
    Broken,
}

/// A position without the field comes from a build whose rewritten files have no runs.
const fn any_run() -> RunNumber {
    RunNumber(u64::MAX)
}

/// Returns true if a run has gone back in a log, or has loaded offsets that another cluster has had.
fn repeats_offsets(run: &Manifest) -> bool {
    let others = run
        .partitions
        .iter()
        .filter(|state| state.key.cluster_id != run.cluster_id);
    let mut ends = BTreeMap::new();
    for state in others {
        let end = ends
            .entry((&state.key.topic, state.key.partition))
            .or_default();
        *end = state.end.max(*end);
    }
    let is_shared = |range: &LoadedRange| {
        let end = ends.get(&(&range.topic, range.partition));
        end.is_some_and(|end| range.start < *end)
    };
    run.ranges.iter().any(is_shared)
        || run
            .accepted_gaps
            .iter()
            .any(|gap| gap.reused_offsets().is_some())
}

impl Position {
    pub(super) fn before_first_run(dataset: String) -> Self {
        Self {
            version: VERSION,
            dataset,
            ..Self::default()
        }
    }

    /// Records that the next snapshot of `table` has this run.
    pub(super) fn advance_to(&mut self, run: &Manifest, table: &TableMetadata) {
        (self.run, self.run_uuid) = (run.number, Some(run.uuid));
        self.rewinds.retain(|rewind| rewind.can_be_undone(table));
        self.rewinds
            .extend(run.rewind.as_ref().map(|rewind| FollowedRewind {
                to: rewind.to,
                run: run.number,
                sequence_number: table.last_sequence_number + 1,
                state: RewindState::Applied,
            }));
        if std::mem::replace(&mut self.partitions, run.partitions.len()) < run.partitions.len() {
            self.partition_added_in = Some(run.number);
        }
        if repeats_offsets(run) {
            self.offsets_repeated_in = Some(run.number);
        }
        let rules = run.schema.privacy.as_ref();
        if let Some(rules) =
            rules.filter(|rules| rules.secret_check.is_some() && run.counts().total() > 0)
        {
            match self.masks.iter_mut().find(|(known, _)| known == rules) {
                Some((_, runs)) => *runs = *runs.start()..=run.number,
                None => self.masks.push((rules.clone(), run.number..=run.number)),
            }
        }
    }

    /// Returns true if a rollback may have brought back rewound rows.
    pub(crate) fn may_have_rewound_rows(&self) -> bool {
        self.rewinds.iter().any(FollowedRewind::is_in_doubt)
    }

    /// Returns true if a rewind is in doubt, and no search has recorded its rows as untraceable yet.
    pub(super) fn has_new_doubt(&self) -> bool {
        (self.rewinds.iter()).any(|rewind| rewind.state == RewindState::MayBeUndone)
    }

    /// Notes a possible rollback to a snapshot whose last run is `last`, if that is known.
    pub(super) fn note_rollback(&mut self, last: Option<RunNumber>) {
        for rewind in &mut self.rewinds {
            rewind.note_rollback(last);
        }
    }

    /// Reads the positions of all datasets. An error is the key of one that this build does not understand.
    pub(super) fn all_of(table: &TableMetadata) -> Result<Vec<(Uuid, Self)>, &str> {
        let own = table.properties.iter().filter_map(|(key, text)| {
            let dataset = key.strip_prefix(PREFIX)?.parse().ok()?;
            let position = serde_json::from_str::<Self>(text)
                .ok()
                .filter(|position| position.version == VERSION);
            Some(
                position
                    .map(|position| (dataset, position))
                    .ok_or(key.as_str()),
            )
        });
        own.collect()
    }

    pub(super) fn property(&self, dataset: Uuid) -> (String, String) {
        (
            format!("{PREFIX}{dataset}"),
            serde_json::to_string(self).unwrap_or_default(),
        )
    }

    /// Checks that `main` descends from the last own snapshot, and notes the changes of others since then.
    pub(super) fn follow_ancestry(
        &mut self,
        table: &TableMetadata,
        expired: &[Snapshot],
    ) -> Descent {
        self.rewritten_through = self.rewritten_through.min(self.run);
        let mut oldest = None;
        for snapshot in table.ancestors(table.main_id()).chain(expired) {
            if Some(snapshot.snapshot_id) == self.snapshot_id {
                return Descent::Proven;
            }
            let is_rolled_back = snapshot.sequence_number < self.sequence_number;
            if is_rolled_back || snapshot.operation() != "append" {
                self.rewritten_through = self.run;
            }
            if is_rolled_back {
                return Descent::Broken;
            }
            self.has_foreign_deletes |= !matches!(snapshot.operation(), "append" | "replace");
            oldest = Some(snapshot);
        }
        let parent = oldest.and_then(|oldest| oldest.parent_snapshot_id);
        if self.snapshot_id.is_none() || self.snapshot_id == parent {
            return Descent::Proven;
        }
        (self.has_foreign_deletes, self.rewritten_through) = (true, self.run);
        self.note_rollback(None);
        // Only an expired snapshot with one of these sequence numbers could lead from the oldest ancestor to the own one.
        let between = self.sequence_number..oldest.map_or(0, |oldest| oldest.sequence_number);
        let retained =
            (table.snapshots.iter()).filter(|one| between.contains(&one.sequence_number));
        match retained.count() < between.clone().count() {
            true => Descent::Unknown,
            false => Descent::Broken,
        }
    }
}
