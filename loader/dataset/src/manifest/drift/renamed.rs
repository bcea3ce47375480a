//! Notices a field whose values have moved to a new one.
//!
//! A new kind of event also brings new fields and thins out the old ones, so counts alone never justify an alias. The names
//! must be alike too, and the less alike they are, the more the counts must show.

use loader_rows::columns::{Column, ColumnType as C};
use loader_rows::field_counts::is_within;
use loader_rows::field_names::FieldName;

use super::observed::Field;
use super::share::{Shortfall, WATCH_MS};
use super::{Drift, DriftKind, DriftSum, JudgedRun};
use crate::manifest::Manifest;

/// The new fields that one shortfall keeps count of.
const MAX_NEWCOMERS: usize = 16;
/// The other new fields that a deploy may bring along with a rename.
const MAX_COMPANIONS: usize = 3;
/// Of a successor's values and the missing ones, the larger number is at most this percentage of the smaller.
const CLOSE_MATCH_PERCENT: u64 = 150;
const LOOSE_MATCH_PERCENT: u64 = 300;

/// A column, beside the fields that the dataset did not begin with.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    judged: JudgedRun<'a>,
    old: &'a Field<'a>,
    late: &'a [&'a Field<'a>],
}

impl Drift {
    pub(super) fn add_renames(&mut self, judged: JudgedRun<'_>, base: Option<&Manifest>) {
        let all = self.observe_fields(judged, base);
        let late = Vec::from_iter(all.iter().filter(|field| field.appeared_ms.is_some()));
        let columns = all.iter().filter(|field| field.column_type.is_some());
        let comparisons = columns.map(|old| Comparison {
            judged,
            old,
            late: &late,
        });

        // A rename thins out only one column. A new kind of event also thins out columns that have no successor.
        let is_unexplained = |one: &Comparison<'_>| {
            let old = one.old;
            old.usual.is_full()
                && old.usual.is_halved_in(old.seen)
                && !one.successors().any(|new| new.resembles(old))
        };
        let thinned = Vec::from_iter(comparisons.clone().filter(is_unexplained));

        for comparison in comparisons {
            let old = comparison.old;
            // The sum of a struct stands for its fields.
            let is_outer = |sum: &DriftSum| sum.field != old.path && sum.explains(&old.path);
            if self.sums.iter().any(is_outer) || self.add_respelling(comparison) {
                continue;
            }
            let is_alone = thinned.iter().all(|other| other.old.is_nested_with(old));
            self.add_shortfall(comparison, is_alone);
        }
    }

    /// Counts the rows that have another spelling of a column's field instead of it. Returns true if that raises the alert.
    fn add_respelling(&mut self, comparison: Comparison<'_>) -> bool {
        let Comparison { judged, old, .. } = comparison;
        let respellings = comparison
            .successors()
            .filter(|new| new.name.is_respelling_of(&old.name));
        let Some(new) = respellings.max_by_key(|new| new.seen.values) else {
            return false;
        };

        // A producer may write both spellings for a while. In the rest column, only totals can tell.
        let moved = match judged.fields.sole_spellings.get(&new.path) {
            Some(rows) => *rows,
            None if old.usual.is_full() || old.seen.values == 0 => {
                let nulls = old.seen.rows.saturating_sub(old.seen.values);
                new.seen.values.min(nulls)
            }
            None => 0,
        };

        let mut sum = self
            .take_rename(&old.path)
            .unwrap_or_else(|| DriftSum::new(DriftKind::Emptied, &old.path, judged.run.number));
        sum.count = sum.count.saturating_add(moved);
        sum.records = sum.records.saturating_add(old.seen.rows);
        if moved > 0 {
            // Beside a third spelling, the values may be that field's.
            let is_third = |path: &String| {
                ![&old.path, &new.path].contains(&path)
                    && FieldName::new(path).is_respelling_of(&old.name)
            };
            let is_ambiguous = judged.fields.sole_spellings.keys().any(is_third);
            comparison.name_successor(&mut sum, new, old.can_hold(new) && !is_ambiguous);
            if sum.count > judged.rules.limits.alert_records {
                sum.last_run = Some(judged.run.number);
            }
        }

        let is_raised = sum.is_raised();
        if sum.count > 0 {
            self.sums.push(sum);
        }
        is_raised
    }

    /// Looks for a new field that makes up for a column's shortfall. `is_alone` says that no other column has lost values.
    fn add_shortfall(&mut self, comparison: Comparison<'_>, is_alone: bool) {
        let old = comparison.old;
        let Some(share) = self.shares.get_mut(&old.path) else {
            return;
        };

        let was_steady = share.was_steady();
        let Some(shortfall) = &mut share.shortfall else {
            // The values are back. If they were never gone entirely, the mix of events had changed.
            let is_over = |sum: &DriftSum| {
                sum.field == old.path && sum.explains(&old.path) && sum.edit.is_none()
            };
            if old.seen.values > 0 {
                self.sums.retain(|sum| !is_over(sum));
            }
            return;
        };
        comparison.count_newcomers(shortfall, was_steady);

        let found = comparison.judge(shortfall);
        if let Some(mut sum) = found.filter(|_| is_alone) {
            // The rows of a run without the old field still need their alias if a few values return.
            if let Some(earlier) = self.take_rename(&old.path) {
                sum.edit = sum.edit.or(earlier.edit);
                sum.successor = sum.successor.or(earlier.successor);
            }
            self.sums
                .retain(|other| other.kind != DriftKind::Emptied || other.field != old.path);
            self.sums.push(sum);
        }
    }

    fn take_rename(&mut self, path: &str) -> Option<DriftSum> {
        let is_wanted = |sum: &mut DriftSum| sum.successor.is_some() && sum.field == path;
        self.sums.extract_if(.., is_wanted).next()
    }

    /// Drops the sums of nulls that a rename explains.
    pub(super) fn drop_explained_nulls(&mut self) {
        let renames: Vec<_> = self
            .sums
            .iter()
            .filter(|sum| sum.explains(&sum.field))
            .map(|sum| sum.field.clone())
            .collect();
        self.sums.retain(|sum| {
            let is_covered = |outer: &String| {
                is_within(&sum.field, outer) && (sum.successor.is_none() || sum.field != *outer)
            };
            sum.kind != DriftKind::Emptied || !renames.iter().any(is_covered)
        });
    }

    /// Takes back the aliases between unlike names, which release 0.10.0 has proposed.
    pub(super) fn withdraw_unlikely_aliases(&mut self) {
        for sum in &mut self.sums {
            if sum.kind != DriftKind::Emptied || sum.successor.is_some() {
                continue;
            }
            let alias = sum.edit.as_ref().and_then(|column| column.aliases.last());
            let name = FieldName::new(&sum.field);
            sum.successor = alias
                .filter(|alias| FieldName::new(alias).is_respelling_of(&name))
                .cloned();
            if sum.successor.is_none() {
                sum.edit = None;
            }
        }
    }

    /// Forgets the history behind an acknowledged sum of nulls. Its column must prove again that it is always filled, and its
    /// successor counts as a field of its own.
    pub(super) fn accept_nulls(&mut self, sum: &DriftSum) {
        self.sums.retain(|other| {
            other.kind != DriftKind::Emptied || !is_within(&other.field, &sum.field)
        });
        self.shares.retain(|path, _| !is_within(path, &sum.field));
        self.filled.retain(|path, _| !is_within(path, &sum.field));
        for (path, share) in &mut self.shares {
            if sum.successor.iter().any(|new| is_within(path, new)) {
                share.appeared_ms = None;
            }
        }
    }
}

impl DriftSum {
    /// Returns true if this is a rename in the alert, of the field with this path or of a struct around it.
    fn explains(&self, path: &str) -> bool {
        self.is_raised() && self.successor.is_some() && is_within(path, &self.field)
    }
}

impl<'a> Comparison<'a> {
    /// Returns the fields that have arrived as a successor of the old one would.
    fn successors(self) -> impl Iterator<Item = &'a Field<'a>> {
        let old = self.old;
        let is_full = old.usual.is_full();

        // Optional fields come and go with their kinds of events, and a new kind brings several new fields.
        self.late.iter().copied().filter(move |new| {
            new.appeared_ms > old.appeared_ms
                && (is_full
                    || new.companions <= MAX_COMPANIONS
                    || (old.has_stopped && new.resembles(old)))
                && !new.is_nested_with(old)
        })
    }

    /// Adds the values of the new fields that might have replaced the old one. Those with another name count only beside a
    /// field that `was_steady`.
    fn count_newcomers(self, shortfall: &mut Shortfall, was_steady: bool) {
        let old = self.old;
        let now_ms = self.judged.run.planned_at_ms;
        let is_watched = |new: &&Field<'_>| {
            new.seen.values > 0
                && new
                    .appeared_ms
                    .is_some_and(|time| now_ms - time <= WATCH_MS)
        };
        let may_be_unrelated_successor = |new: &Field<'_>| {
            let has_followed = new.companions == 0 && new.appeared_ms >= Some(shortfall.since_ms);
            was_steady && new.has_type_of(old) && (has_followed || old.usual.is_full())
        };
        let mut watched: Vec<_> = self
            .successors()
            .filter(is_watched)
            .filter(|new| new.resembles(old) || may_be_unrelated_successor(new))
            .collect();

        let missing = old.usual.missing_in(old.seen);
        watched.sort_by_key(|new| (!new.resembles(old), new.seen.values.abs_diff(missing)));
        let newcomers = &mut shortfall.newcomers;
        for new in watched {
            if newcomers.len() < MAX_NEWCOMERS || newcomers.contains_key(&new.path) {
                newcomers.entry(new.path.clone()).or_default().values += new.seen.values;
            }
        }
        for newcomer in newcomers.values_mut() {
            newcomer.old.add(old.seen);
        }
    }

    /// Returns the raised sum for a shortfall that a new field makes up for.
    fn judge(self, shortfall: &Shortfall) -> Option<DriftSum> {
        let old = self.old;
        let usual = old.usual;
        let least = self.judged.rules.limits.alert_records;
        let is_gone = usual.expected_in(shortfall.empty_rows) > least;
        let is_halved = usual.is_halved_in(old.seen) || usual.is_halved_in(shortfall.seen);
        if usual.values <= least || !(is_gone || is_halved) {
            return None;
        }

        // The share of an optional field varies, so once it is gone, its successor need only be of the same order.
        let most_percent = if is_gone && !usual.is_full() {
            LOOSE_MATCH_PERCENT
        } else {
            CLOSE_MATCH_PERCENT
        };
        let makes_up = |new: &&Field<'_>| {
            shortfall.newcomers.get(&new.path).is_some_and(|newcomer| {
                let missing = usual.missing_in(newcomer.old);
                100 * newcomer.values.max(missing) <= most_percent * newcomer.values.min(missing)
            })
        };
        let best = self
            .successors()
            .filter(makes_up)
            .max_by_key(|new| (new.resembles(old), new.has_type_of(old)))?;

        let mut sum = DriftSum::new(DriftKind::Emptied, &old.path, shortfall.first_run);
        sum.count = usual.missing_in(shortfall.seen);
        sum.records = shortfall.seen.rows;
        sum.last_run = Some(self.judged.run.number);

        if best.resembles(old) && (is_gone || best.has_type_of(old)) {
            // While some rows still have the old field, the new one may belong to another kind of event.
            let may_share_column = !best.name.is_abbreviation_of(&old.name)
                && (best.column_type.is_none() || best.has_type_of(old));
            self.name_successor(&mut sum, best, is_gone && may_share_column);
            return Some(sum).filter(|sum| sum.count > least);
        }
        old.has_stopped.then_some(sum)
    }

    /// Records the new field in a sum and, `with_alias`, the column that reads both fields.
    fn name_successor(self, sum: &mut DriftSum, new: &Field<'_>, with_alias: bool) {
        sum.successor = Some(new.path.clone());
        let Some(column_type) = self.old.column_type.filter(|_| with_alias) else {
            return;
        };

        let path = &self.old.path;
        let mut columns = self.judged.run.schema.columns.iter();
        let own = columns.find(|column| column.json_key() == path);
        let mut column = own
            .cloned()
            .unwrap_or_else(|| Column::promoted(path, column_type.clone()));
        column.aliases.push(new.path.clone());

        // Otherwise the alias would move the new field's values from their own column into the rest column.
        if let (C::Int32 | C::Int64 | C::Float32, Some(wider @ C::Float64))
        | (C::Int32, Some(wider @ C::Int64)) = (column_type, new.column_type)
        {
            column.column_type = wider.clone();
        }
        sum.edit = Some(column);
    }
}
