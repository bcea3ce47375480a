//! The sums behind the alert of `[drift]`. Each manifest carries them on, so that small runs are judged together.
//!
//! A sum begins with a run whose share of affected records exceeds the limit, and is forgotten once its own share does not.
//! It raises the alert when its number exceeds the limit too, and then lasts until a repair or an acknowledgement.

mod accepted;
mod emptied;
mod observed;
mod offsets;
mod renamed;
mod rewritten;
mod share;

use std::collections::{BTreeMap, BTreeSet};

use loader_rows::columns::{Column, MAX_INFERRED_COLUMNS};
use loader_rows::field_counts::{FieldCounts, is_numeric, is_within, type_at};
use loader_rows::untaken::{Kind, OTHERS};
use serde::{Deserialize, Serialize};

use self::accepted::AcceptedShare;
use self::emptied::FilledField;
use self::share::FieldShare;
use super::{Alert, Manifest, QuarantineConfig};
use crate::layout::RunNumber;

const DAY_MS: i64 = 86_400_000;

/// The settings by which a run is judged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DriftRules {
    /// The limits of each sum.
    pub limits: QuarantineConfig,
    /// True if every top-level field should have a column.
    pub adds_columns: bool,
}

/// The evidence of drift up to one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Drift {
    /// The sums, including those that have raised no alert yet.
    pub sums: Vec<DriftSum>,
    /// The fields that all rows have had, by path.
    filled: BTreeMap<String, FilledField>,
    /// The fields that are optional or came late, by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shares: BTreeMap<String, FieldShare>,
    /// The limits that acknowledgements have raised.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accepted: Vec<AcceptedShare>,
    /// The fields whose latest times came without an offset.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    local_times: BTreeSet<String>,
}

/// The thing that a sum counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DriftKind {
    /// Rejected records.
    Rejected,
    /// Rows whose event time is outside the window, or cannot be read.
    BadTimes,
    /// Values that do not fit their column.
    Misfits,
    /// Values of a top-level field that has no column, because the samples lacked it.
    Unsampled,
    /// Nulls in a column that earlier runs filled.
    Emptied,
    /// Numbers that their column of numbers cannot hold exactly. Even a small share of them makes totals wrong.
    MisfitNumbers,
    /// Times without an offset, in a column whose earlier times had one.
    OffsetLost,
}

impl DriftKind {
    /// Returns the limits that apply unless an acknowledgement has raised them.
    fn limits(self, rules: DriftRules) -> QuarantineConfig {
        let mut limits = rules.limits;
        if self == Self::MisfitNumbers {
            limits.alert_percent = 0.0;
        }
        limits
    }
}

/// The affected records of consecutive runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DriftSum {
    /// The thing that it counts.
    pub kind: DriftKind,
    /// The path of the field; empty for rejected records and bad times.
    pub field: String,
    /// The first of the runs.
    pub first_run: RunNumber,
    /// The last run that has exceeded the limits; `None` while there is no alert.
    pub last_run: Option<RunNumber>,
    /// The affected records or values.
    pub count: u64,
    /// All records of the runs.
    pub records: u64,
    /// The column that would hold the values, if one is known.
    pub edit: Option<Column>,
    /// The new field with a similar name that has taken the place of an emptied one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<String>,
}

/// A run as the sums take it.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct JudgedRun<'a> {
    pub run: &'a Manifest,
    pub fields: &'a FieldCounts,
    pub rules: DriftRules,
}

impl JudgedRun<'_> {
    fn records(&self) -> u64 {
        let counts = self.run.counts();
        counts.records() - counts.filtered
    }

    /// Returns the counts that do not depend on earlier runs.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<(DriftKind, String), u64> {
        let untaken = &self.run.untaken;
        let mut counts = BTreeMap::from([
            (
                (DriftKind::Rejected, String::new()),
                self.run.counts().rejected,
            ),
            (
                (DriftKind::BadTimes, String::new()),
                untaken.total(Kind::BadTimes) + untaken.total(Kind::UnreadableTimes),
            ),
        ]);
        // A current-state table converts these values, and counts those that it cannot.
        if self.run.current.is_some() && self.run.schema.source_table.is_some() {
            return counts;
        }
        for (path, tally) in untaken.names(Kind::MisfitValues) {
            counts.insert((DriftKind::Misfits, path.clone()), tally.count);
            let numbers = self.fields.misfit_numbers(path);
            if numbers > 0 && self.holds_numbers(path) {
                counts.insert((DriftKind::MisfitNumbers, path.clone()), numbers);
            }
        }
        for (path, tally) in untaken.names(Kind::RoundedIntegers) {
            *counts
                .entry((DriftKind::MisfitNumbers, path.clone()))
                .or_default() += tally.count;
        }
        if self.rules.adds_columns && self.run.schema.columns.len() < MAX_INFERRED_COLUMNS {
            // Not every nested field can have a column, and neither Protobuf's unknown numbers nor the names of types are fields.
            let is_top_level =
                |path: &str| path != OTHERS && !path.contains('.') && !path.starts_with(['#', '@']);
            for (path, tally) in untaken
                .names(Kind::RestFields)
                .filter(|(path, _)| is_top_level(path))
            {
                counts.insert((DriftKind::Unsampled, path.clone()), tally.count);
            }
        }
        counts
    }

    fn holds_numbers(&self, path: &str) -> bool {
        let columns = self.run.schema.columns.iter();
        columns
            .filter_map(|column| type_at(column, path))
            .any(is_numeric)
    }

    /// Returns the number of a field's values, in its column or among the misfits.
    fn values_of(&self, path: &str) -> Option<u64> {
        let mut columns = self.run.schema.columns.iter();
        let with_aliases =
            columns.find(|column| !column.aliases.is_empty() && column.json_key() == path);
        let is_own = |misfit: &String| {
            is_within(path, misfit)
                || with_aliases.is_some_and(|column| column.aliases.contains(misfit))
        };

        let misfits = self.run.untaken.names(Kind::MisfitValues);
        let misfits = misfits.filter(|(misfit, _)| is_own(misfit));
        Some(self.fields.values.get(path)? + misfits.map(|(_, tally)| tally.count).sum::<u64>())
    }

    /// Improves the column that a sum proposes by this run's values.
    fn propose_edit(&self, sum: &mut DriftSum) {
        let is_of_misfits = matches!(sum.kind, DriftKind::Misfits | DriftKind::MisfitNumbers);
        if !is_of_misfits || sum.last_run.is_some_and(|last| last < self.run.number) {
            return;
        }
        let reads = |column: &&Column| type_at(column, &sum.field).is_some();
        if let Some(column) = self.run.schema.columns.iter().find(reads)
            && self.fields.misfit_kind(&sum.field).is_some()
        {
            sum.edit = Some(self.fields.widened(column));
        }
    }
}

impl DriftSum {
    /// The names that [`Self::problem`] returns.
    #[doc(hidden)]
    pub const PROBLEMS: [&str; 7] = [
        "records-rejected",
        "times-wrong",
        "type-changed",
        "field-renamed",
        "column-missing",
        "column-empty",
        "offset-lost",
    ];

    fn new(kind: DriftKind, field: &str, first_run: RunNumber) -> Self {
        Self {
            kind,
            field: field.to_owned(),
            first_run,
            last_run: None,
            count: 0,
            records: 0,
            edit: None,
            successor: None,
        }
    }

    /// Returns true if the sum is part of the alert.
    #[must_use]
    pub const fn is_raised(&self) -> bool {
        self.last_run.is_some()
    }

    /// Returns the name of the problem that it belongs to.
    #[doc(hidden)]
    #[must_use]
    pub fn problem(&self) -> &'static str {
        match self.kind {
            DriftKind::Rejected => "records-rejected",
            DriftKind::BadTimes => "times-wrong",
            DriftKind::Misfits if self.field == OTHERS => "column-missing",
            DriftKind::Misfits | DriftKind::MisfitNumbers => "type-changed",
            DriftKind::OffsetLost => "offset-lost",
            DriftKind::Emptied if self.successor.is_some() || self.edit.is_some() => {
                "field-renamed"
            }
            DriftKind::Emptied => "column-empty",
            DriftKind::Unsampled => "column-missing",
        }
    }

    fn is_of(&self, (kind, field): &(DriftKind, String)) -> bool {
        self.kind == *kind && self.field == *field
    }

    /// Adds a run. Returns true if both the run and the sum exceed the limits.
    fn add(&mut self, count: u64, records: u64, limits: &QuarantineConfig) -> bool {
        self.count = self.count.saturating_add(count);
        self.records = self.records.saturating_add(records);
        self.count > limits.alert_records && limits.exceeds_share(count, records)
    }

    fn is_kept(&self, limits: &QuarantineConfig) -> bool {
        self.is_raised() || limits.exceeds_share(self.count, self.records)
    }
}

#[doc(hidden)]
impl Drift {
    /// Returns the sums that the run after `base` continues. An alert from before `[drift]` becomes one of them.
    #[must_use]
    pub fn after(base: Option<&Manifest>) -> Self {
        if let Some(drift) = base.and_then(|run| run.drift.clone()) {
            return drift;
        }
        let mut drift = Self::default();
        if let Some(alert) = base.and_then(|run| run.alert) {
            for (kind, field, count) in [
                (DriftKind::Rejected, "", alert.rejected),
                (DriftKind::BadTimes, "", alert.bad_times),
                (DriftKind::Misfits, OTHERS, alert.missed_values),
            ] {
                if count > 0 {
                    drift.sums.push(DriftSum {
                        last_run: Some(alert.last_run),
                        count,
                        ..DriftSum::new(kind, field, alert.first_run)
                    });
                }
            }
        }
        drift
    }

    /// Adds a load that follows `base`.
    pub fn add_load(&mut self, judged: JudgedRun<'_>, base: Option<&Manifest>) {
        let base = base.filter(|run| run.pins());
        let mut counts = judged.counts();
        counts.extend(self.lost_offsets(judged, base));
        self.add_counts(judged, &counts);
        self.note_local_times(judged, &counts);
        self.accepted
            .retain_mut(|share| share.outlasts(judged, &counts));

        if judged.run.schema.source_table.is_none() && judged.fields.rows > 0 {
            self.withdraw_unlikely_aliases();
            self.add_renames(judged, base);
            self.add_nulls(judged, base);
            self.drop_explained_nulls();
        }
    }

    /// Adds some of a run's [counts](JudgedRun::counts).
    pub fn add_counts(
        &mut self,
        judged: JudgedRun<'_>,
        counts: &BTreeMap<(DriftKind, String), u64>,
    ) {
        let known: BTreeSet<_> = self
            .sums
            .iter()
            .map(|sum| (sum.kind, sum.field.clone()))
            .collect();
        for (kind, field) in counts.keys().filter(|key| !known.contains(key)) {
            self.sums
                .push(DriftSum::new(*kind, field, judged.run.number));
        }

        let records = judged.records();
        self.sums.retain_mut(|sum| {
            if sum.kind == DriftKind::Emptied {
                return true;
            }
            let key = (sum.kind, sum.field.clone());
            let limits = accepted::limits(&self.accepted, &key, judged.rules);
            if sum.add(counts.get(&key).copied().unwrap_or(0), records, &limits) {
                sum.last_run = Some(judged.run.number);
            }
            judged.propose_edit(sum);
            sum.is_kept(&limits)
        });
    }

    /// Ends the alert, and takes what it has counted for normal. The sums that have raised none yet go on.
    pub fn acknowledge(&mut self) {
        self.acknowledge_if(|_| true);
    }

    /// Like [`Self::acknowledge`] for some of the sums.
    #[doc(hidden)]
    pub fn acknowledge_if(&mut self, is_accepted: impl Fn(&DriftSum) -> bool) {
        let ends = |sum: &mut DriftSum| sum.is_raised() && is_accepted(sum);
        let raised = Vec::from_iter(self.sums.extract_if(.., ends));
        for sum in raised {
            match sum.kind {
                DriftKind::Emptied => self.accept_nulls(&sum),
                DriftKind::OffsetLost if !self.local_times.contains(&sum.field) => {}
                _ => accepted::accept(&mut self.accepted, &sum),
            }
        }
    }

    /// Returns the limits that acknowledgements have raised, with these sums, so that runs can be counted again.
    #[must_use]
    pub fn recounting(&self, sums: Vec<DriftSum>) -> Self {
        Self {
            sums,
            accepted: self.accepted.clone(),
            ..Self::default()
        }
    }

    /// Returns true if it holds anything that release 0.10.0 cannot read.
    pub(super) fn has_later_parts(&self) -> bool {
        let is_later = |sum: &DriftSum| {
            sum.successor.is_some()
                || matches!(sum.kind, DriftKind::MisfitNumbers | DriftKind::OffsetLost)
        };
        self.sums.iter().any(is_later)
            || !self.shares.is_empty()
            || !self.accepted.is_empty()
            || !self.local_times.is_empty()
    }

    /// Gives the sums the numbers of runs in a converted dataset.
    pub fn renumber(&mut self, first_run: RunNumber, last_run: RunNumber) {
        for sum in &mut self.sums {
            sum.first_run = first_run;
            sum.last_run = sum.last_run.and(Some(last_run));
        }
        for share in self.shares.values_mut() {
            share.renumber(first_run);
        }
    }

    /// Returns the sums that are part of the alert.
    #[must_use]
    pub fn raised(&self) -> Vec<DriftSum> {
        let raised = || self.sums.iter().filter(|sum| sum.is_raised());

        // The sum of all misfits includes the numbers among them.
        let is_included = |sum: &DriftSum| {
            sum.kind == DriftKind::MisfitNumbers
                && raised().any(|all| all.kind == DriftKind::Misfits && all.field == sum.field)
        };
        raised().filter(|sum| !is_included(sum)).cloned().collect()
    }

    #[must_use]
    pub fn alert(&self) -> Option<Alert> {
        let alert_of = |sum: &DriftSum| {
            let mut alert = Alert {
                first_run: sum.first_run,
                last_run: sum.last_run?,
                rejected: 0,
                bad_times: 0,
                missed_values: 0,
            };
            match sum.kind {
                DriftKind::Rejected => alert.rejected = sum.count,
                DriftKind::BadTimes => alert.bad_times = sum.count,
                DriftKind::Misfits
                | DriftKind::MisfitNumbers
                | DriftKind::Unsampled
                | DriftKind::Emptied
                | DriftKind::OffsetLost => alert.missed_values = sum.count,
            }
            Some(alert)
        };
        self.raised().iter().map(alert_of).fold(None, Alert::sum)
    }
}

impl Manifest {
    /// Sets the sums, and the alert that follows from them.
    #[doc(hidden)]
    pub fn set_drift(&mut self, drift: Drift) {
        self.alert = drift.alert();
        self.drift = Some(drift);
    }
}

#[cfg(test)]
mod tests;
