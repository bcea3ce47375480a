//! Notices a column that was always filled and is now empty, or whose nulls came with a new field.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use loader_rows::columns::{Column, ColumnType};
use loader_rows::field_counts::{fields, is_within};
use loader_rows::untaken::{Kind, OTHERS};
use serde::{Deserialize, Serialize};

use super::{Drift, DriftKind, DriftSum, JudgedRun};
use crate::manifest::Manifest;

const DAY_MS: i64 = 86_400_000;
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

/// A field that a run has and the one before it lacks.
struct NewField<'a> {
    path: String,
    /// `None` in the rest column.
    column_type: Option<&'a ColumnType>,
    values: u64,
}

/// One field in one run.
struct Observation<'a> {
    judged: JudgedRun<'a>,
    new_fields: &'a [NewField<'a>],
    path: &'a str,
    column_type: &'a ColumnType,
    nulls: u64,
}

impl Drift {
    pub(super) fn add_nulls(&mut self, judged: JudgedRun<'_>, base: Option<&Manifest>) {
        let JudgedRun {
            run,
            fields: counts,
            ..
        } = judged;
        if counts.rows == 0 {
            return;
        }
        let new_fields = base
            .map(|base| new_fields(judged, base))
            .unwrap_or_default();
        let since_ms = base.map_or(0, |_| run.planned_at_ms);
        let emptied = self
            .sums
            .extract_if(.., |sum| sum.kind == DriftKind::Emptied);
        let mut sums: BTreeMap<_, _> = emptied.map(|sum| (sum.field.clone(), sum)).collect();
        self.filled
            .retain(|path, _| counts.values.contains_key(path));

        let mut empty_struct: Option<String> = None;
        let mut paths = BTreeSet::new();
        for (path, column_type) in fields(&run.schema.columns)
            .into_iter()
            .filter(|(path, _)| paths.insert(path.clone()))
        {
            // The sum of a struct stands for its fields.
            if empty_struct
                .as_ref()
                .is_some_and(|outer| is_within(&path, outer))
            {
                self.filled.remove(&path);
                continue;
            }
            let Some(values) = counts.values.get(&path) else {
                continue;
            };
            let misfits = run
                .untaken
                .names(Kind::MisfitValues)
                .filter(|(misfit, _)| is_within(&path, misfit));
            let nulls = counts
                .rows
                .saturating_sub(values + misfits.map(|(_, tally)| tally.count).sum::<u64>());
            let seen = Observation {
                judged,
                new_fields: &new_fields,
                path: &path,
                column_type,
                nulls,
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
            return sum.filter(DriftSum::is_raised);
        };

        let mut sum =
            sum.unwrap_or_else(|| DriftSum::new(DriftKind::Emptied, seen.path, run.number));
        let had_many_nulls = sum.count > limits.alert_records;
        let exceeds_limits = sum.add(seen.nulls, counts.rows, limits);
        filled.empty_rows = if seen.nulls == counts.rows {
            filled.empty_rows + counts.rows
        } else {
            0
        };
        if !had_many_nulls && !sum.is_kept(limits) {
            filled.rows += sum.records;
            filled.until_ms = run.planned_at_ms;
            return None;
        }

        let is_proven = filled.since_ms == 0 || filled.until_ms - filled.since_ms >= PROBATION_MS;
        if sum.edit.is_none() && !is_full {
            sum.edit = seen
                .successor(is_proven)
                .map(|successor| seen.with_alias(successor));
        }
        let is_gone = sum.edit.is_some() || (is_proven && filled.empty_rows > limits.alert_records);
        if exceeds_limits && is_gone && filled.rows > limits.alert_records {
            sum.last_run = Some(run.number);
        }

        // If the values return and nothing has taken their place, the field is optional and there is nothing to repair.
        let is_optional = match sum.is_raised() {
            true => seen.nulls < counts.rows && sum.edit.is_none(),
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

fn new_fields<'a>(judged: JudgedRun<'a>, base: &Manifest) -> Vec<NewField<'a>> {
    let mut known: BTreeSet<_> = fields(&base.schema.columns)
        .into_iter()
        .map(|(path, _)| path)
        .collect();
    known.extend(
        base.untaken
            .names(Kind::RestFields)
            .map(|(path, _)| path.clone()),
    );

    let in_columns = fields(&judged.run.schema.columns)
        .into_iter()
        .map(|(path, column_type)| NewField {
            values: judged.fields.values.get(&path).copied().unwrap_or(0),
            path,
            column_type: Some(column_type),
        });
    let in_rest = judged
        .run
        .untaken
        .names(Kind::RestFields)
        .map(|(path, tally)| NewField {
            path: path.clone(),
            column_type: None,
            values: tally.count,
        });
    in_columns
        .chain(in_rest)
        .filter(|field| !known.contains(&field.path) && field.path != OTHERS)
        .collect()
}

impl Observation<'_> {
    /// Returns the new field that has as many values as this one has nulls. Of several, it has the most similar name.
    fn successor(&self, is_proven: bool) -> Option<&str> {
        let limits = &self.judged.rules.limits;
        let fits = |new: &&NewField<'_>| {
            // A field in the rest column may only have been absent from the last run, so it is weaker evidence.
            let is_alike = new.column_type.map_or(is_proven, |new| {
                discriminant(new) == discriminant(self.column_type)
            });
            is_alike && !limits.exceeds_share(new.values.abs_diff(self.nulls), self.nulls)
        };
        let own = letter_pairs(self.path);
        let similarity = |new: &&NewField<'_>| {
            let other = letter_pairs(&new.path);
            1_000 * own.intersection(&other).count() / own.union(&other).count().max(1)
        };
        Some(
            &self
                .new_fields
                .iter()
                .filter(fits)
                .max_by_key(similarity)?
                .path,
        )
    }

    /// Returns a column that reads both this field and another.
    fn with_alias(&self, alias: &str) -> Column {
        let own = self
            .judged
            .run
            .schema
            .columns
            .iter()
            .find(|column| column.json_key() == self.path);
        let mut column = own.cloned().unwrap_or_else(|| {
            let mut promoted = Column::new(self.path.replace('.', "_"), self.column_type.clone());
            promoted.field = Some(self.path.to_owned());
            promoted
        });
        column.aliases.push(alias.to_owned());
        column
    }
}

fn letter_pairs(path: &str) -> BTreeSet<[u8; 2]> {
    format!(".{}.", path.to_lowercase().replace('_', ""))
        .as_bytes()
        .array_windows()
        .copied()
        .collect()
}
