//! Notices a column that was always filled and is now empty.

use std::collections::{BTreeMap, BTreeSet};

use loader_rows::field_counts::{fields, is_within};
use serde::{Deserialize, Serialize};

use super::share::{FieldShare, Presence};
use super::{DAY_MS, Drift, DriftKind, DriftSum, JudgedRun};
use crate::manifest::Manifest;

/// A field that has had nulls, or came late, must be filled for this long, which includes nights and a weekend.
const PROBATION_MS: i64 = 8 * DAY_MS;
/// The time that a deploy may take from its first null to an empty run.
const ROLLOUT_MS: i64 = DAY_MS;

/// A field that all rows have had, but for the share that raises no alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FilledField {
    /// The number of those rows.
    rows: u64,
    /// The plan times of the first and the last of their runs. The first is 0 if the dataset began with it.
    since_ms: i64,
    until_ms: i64,
    /// The rows of the latest runs, if none of them has a value.
    empty_rows: u64,
}

impl FilledField {
    /// Returns the history of a field that has had its first nulls.
    pub(super) const fn as_share(&self) -> FieldShare {
        let usual = Presence {
            rows: self.rows,
            values: self.rows,
        };
        FieldShare::new(usual, self.since_ms)
    }
}

/// One field in one run.
struct Observation<'a> {
    judged: JudgedRun<'a>,
    path: &'a str,
    nulls: u64,
}

impl Drift {
    pub(super) fn add_nulls(&mut self, judged: JudgedRun<'_>, base: Option<&Manifest>) {
        let since_ms = base.map_or(0, |_| judged.run.planned_at_ms);
        let is_of_nulls =
            |sum: &mut DriftSum| sum.kind == DriftKind::Emptied && sum.successor.is_none();
        let emptied = self.sums.extract_if(.., is_of_nulls);
        let mut sums: BTreeMap<_, _> = emptied.map(|sum| (sum.field.clone(), sum)).collect();
        self.filled
            .retain(|path, _| judged.fields.values.contains_key(path));

        let mut empty_struct: Option<String> = None;
        let mut paths = BTreeSet::new();
        for (path, _) in fields(&judged.run.schema.columns)
            .into_iter()
            .filter(|(path, _)| paths.insert(path.clone()))
        {
            // The sum of a struct stands for its fields.
            if empty_struct
                .as_ref()
                .is_some_and(|outer| is_within(&path, outer))
            {
                self.filled.remove(&path);
                sums.remove(&path);
                continue;
            }
            let Some(values) = judged.values_of(&path) else {
                continue;
            };
            let seen = Observation {
                judged,
                path: &path,
                nulls: judged.fields.rows.saturating_sub(values),
            };

            let sum = self.observe(&seen, sums.remove(&path), since_ms);
            empty_struct = sum
                .as_ref()
                .is_some_and(DriftSum::is_raised)
                .then_some(path);
            self.sums.extend(sum);
        }
        self.sums
            .extend(sums.into_values().filter(DriftSum::is_raised));
    }

    /// Updates a field, and returns the sum of its nulls if that is kept.
    fn observe(
        &mut self,
        seen: &Observation<'_>,
        sum: Option<DriftSum>,
        since_ms: i64,
    ) -> Option<DriftSum> {
        let JudgedRun {
            run,
            fields: counts,
            rules,
        } = seen.judged;
        let limits = &rules.limits;
        let is_full = !limits.exceeds_share(seen.nulls, counts.rows);
        let is_empty = seen.nulls == counts.rows;
        let Some(filled) = self.filled.get_mut(seen.path) else {
            if is_full {
                let new = FilledField {
                    rows: counts.rows,
                    since_ms,
                    until_ms: run.planned_at_ms,
                    empty_rows: 0,
                };
                self.filled.insert(seen.path.to_owned(), new);
            }
            return sum.filter(|sum| sum.is_raised() && is_empty);
        };
        filled.empty_rows = if is_empty {
            filled.empty_rows + counts.rows
        } else {
            0
        };

        // A sum that this run has raised already counts its nulls.
        if sum
            .as_ref()
            .is_some_and(|sum| sum.last_run == Some(run.number))
        {
            return sum;
        }
        let mut sum =
            sum.unwrap_or_else(|| DriftSum::new(DriftKind::Emptied, seen.path, run.number));
        let had_many_nulls = sum.count > limits.alert_records;
        let exceeds_limits = sum.add(seen.nulls, counts.rows, limits);
        if !had_many_nulls && !sum.is_kept(limits) {
            filled.rows += sum.records;
            filled.until_ms = run.planned_at_ms;
            return None;
        }

        let is_proven = filled.since_ms == 0 || filled.until_ms - filled.since_ms >= PROBATION_MS;
        let is_gone = is_proven && filled.empty_rows > limits.alert_records;
        if exceeds_limits && is_gone && filled.rows > limits.alert_records {
            sum.last_run = Some(run.number);
        }

        // If the values return, the field is optional and there is nothing to repair.
        let is_optional = match sum.is_raised() {
            true => !is_empty,
            false => {
                had_many_nulls && (is_full || run.planned_at_ms - filled.until_ms > ROLLOUT_MS)
            }
        };
        if is_optional {
            self.filled.remove(seen.path);
            return None;
        }
        Some(sum)
    }
}
