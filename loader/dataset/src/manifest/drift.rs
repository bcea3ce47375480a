//! The sums behind the alert of `[drift]`. Each manifest carries them on, so that small runs are judged together.
//!
//! A sum begins with a run whose share of affected records exceeds the limit, and is forgotten once its own share does not.
//! It raises the alert when its number exceeds the limit too, and then lasts until a repair or an acknowledgement.

mod emptied;

use std::collections::{BTreeMap, BTreeSet};

use loader_rows::columns::{Column, ColumnType, MAX_INFERRED_COLUMNS};
use loader_rows::field_counts::{FieldCounts, is_within};
use loader_rows::untaken::{Kind, OTHERS};
use serde::{Deserialize, Serialize};

use self::emptied::FilledField;
use super::{Alert, Manifest, QuarantineConfig};
use crate::layout::RunNumber;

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
    /// Nulls in a column that was always filled.
    Emptied,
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

    /// Returns the run's counts, except for emptied columns.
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
        }
        if self.rules.adds_columns && self.run.schema.columns.len() < MAX_INFERRED_COLUMNS {
            // Structs do not grow, and neither Protobuf's unknown numbers nor the names of types are fields.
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

    /// Improves the column that a sum proposes by this run's values.
    fn propose_edit(&self, sum: &mut DriftSum) {
        if sum.kind == DriftKind::Unsampled {
            sum.edit = Some(Column::new(&sum.field, ColumnType::Json));
        }
        if sum.kind != DriftKind::Misfits || sum.last_run.is_some_and(|last| last < self.run.number)
        {
            return;
        }
        let reads = |column: &&Column| column.fields().any(|field| is_within(&sum.field, field));
        if let Some(column) = self.run.schema.columns.iter().find(reads)
            && self.fields.misfit_kind(&sum.field).is_some()
        {
            sum.edit = Some(self.fields.widened(column));
        }
    }
}

impl DriftSum {
    fn new(kind: DriftKind, field: &str, first_run: RunNumber) -> Self {
        Self {
            kind,
            field: field.to_owned(),
            first_run,
            last_run: None,
            count: 0,
            records: 0,
            edit: None,
        }
    }

    /// Returns true if the sum is part of the alert.
    #[must_use]
    pub const fn is_raised(&self) -> bool {
        self.last_run.is_some()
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
        self.add_counts(judged, &judged.counts());
        if judged.run.schema.source_table.is_none() {
            self.add_nulls(judged, base.filter(|run| run.pins()));
        }
    }

    /// Adds some of a run's [counts](JudgedRun::counts).
    pub fn add_counts(
        &mut self,
        judged: JudgedRun<'_>,
        counts: &BTreeMap<(DriftKind, String), u64>,
    ) {
        let limits = &judged.rules.limits;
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
        for sum in self
            .sums
            .iter_mut()
            .filter(|sum| sum.kind != DriftKind::Emptied)
        {
            let count = counts
                .get(&(sum.kind, sum.field.clone()))
                .copied()
                .unwrap_or(0);
            if sum.add(count, records, limits) {
                sum.last_run = Some(judged.run.number);
            }
            judged.propose_edit(sum);
        }
        self.sums.retain(|sum| sum.is_kept(limits));
    }

    /// Forgets all sums. A column that was empty must prove again that it is always filled.
    pub fn acknowledge(&mut self) {
        for sum in self
            .sums
            .drain(..)
            .filter(|sum| sum.kind == DriftKind::Emptied)
        {
            self.filled.remove(&sum.field);
        }
    }

    /// Gives the sums the numbers of runs in a converted dataset.
    pub fn renumber(&mut self, first_run: RunNumber, last_run: RunNumber) {
        for sum in &mut self.sums {
            sum.first_run = first_run;
            sum.last_run = sum.last_run.and(Some(last_run));
        }
    }

    /// Returns the sums that are part of the alert.
    #[must_use]
    pub fn raised(&self) -> Vec<DriftSum> {
        self.sums
            .iter()
            .filter(|sum| sum.is_raised())
            .cloned()
            .collect()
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
                DriftKind::Misfits | DriftKind::Unsampled | DriftKind::Emptied => {
                    alert.missed_values = sum.count;
                }
            }
            Some(alert)
        };
        self.sums.iter().map(alert_of).fold(None, Alert::sum)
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
