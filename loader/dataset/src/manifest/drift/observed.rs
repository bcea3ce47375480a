//! The fields of one run, each with what its history says about it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use loader_rows::columns::ColumnType;
use loader_rows::field_counts::{fields, is_numeric, is_within};
use loader_rows::field_names::FieldName;
use loader_rows::untaken::{Kind, OTHERS};

use super::share::{FieldShare, Presence};
use super::{Drift, JudgedRun};
use crate::manifest::Manifest;

/// One field in one run.
pub(super) struct Field<'a> {
    pub(super) path: String,
    pub(super) name: FieldName,
    /// `None` in the rest column.
    pub(super) column_type: Option<&'a ColumnType>,
    pub(super) seen: Presence,
    /// The share that it has had.
    pub(super) usual: Presence,
    /// See [`FieldShare::appeared_ms`].
    pub(super) appeared_ms: Option<i64>,
    /// The number of other fields that appeared in the same run, apart from respellings.
    pub(super) companions: usize,
    /// True if it used to occur without a pause, and has now been absent for long.
    pub(super) has_stopped: bool,
}

impl Drift {
    /// Brings the histories of a run's fields up to date, and returns the fields.
    pub(super) fn observe_fields<'a>(
        &mut self,
        judged: JudgedRun<'a>,
        base: Option<&Manifest>,
    ) -> Vec<Field<'a>> {
        let mut all = fields_of(judged);
        self.add_shares(judged, base, &all);
        for field in &mut all {
            if let Some(share) = self.shares.get(&field.path) {
                field.usual = share.usual;
                field.appeared_ms = share.appeared_ms;
                field.has_stopped = share.has_stopped(judged.rules.limits.alert_records);
            }
        }

        let mut arrivals: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for field in &all {
            let is_struct = matches!(field.column_type, Some(ColumnType::Struct(_)));
            if let Some(appeared_ms) = field.appeared_ms
                && !is_struct
                && !judged.fields.sole_spellings.contains_key(&field.path)
            {
                arrivals
                    .entry(appeared_ms)
                    .or_default()
                    .push(field.path.clone());
            }
        }
        for field in &mut all {
            let together = field.appeared_ms.and_then(|time| arrivals.get(&time));
            let paths = together.into_iter().flatten();
            field.companions = paths.filter(|path| !is_within(path, &field.path)).count();
        }
        all
    }

    /// Adds a run to the histories. A field needs none while it has never lacked a value, or if it has no column and resembles none.
    fn add_shares(&mut self, judged: JudgedRun<'_>, base: Option<&Manifest>, all: &[Field<'_>]) {
        let now_ms = judged.run.planned_at_ms;
        let known = base.map(paths_of);
        let columns = || all.iter().filter(|field| field.column_type.is_some());
        let resembles_column = |name: &FieldName| columns().any(|old| name.resembles(&old.name));
        self.shares.retain(|path, _| {
            judged.fields.values.contains_key(path) || resembles_column(&FieldName::new(path))
        });

        for field in all {
            let is_new = known
                .as_ref()
                .is_some_and(|known| !known.contains(&field.path));
            let needs_history = match field.column_type {
                Some(_) => is_new || field.seen.values < field.seen.rows,
                None => is_new && resembles_column(&field.name),
            };
            if needs_history && !self.shares.contains_key(&field.path) {
                let mut share = match self.filled.get(&field.path) {
                    Some(filled) => filled.as_share(),
                    None => FieldShare::new(Presence::default(), now_ms),
                };
                share.appeared_ms = is_new.then_some(now_ms);
                self.shares.insert(field.path.clone(), share);
            }
            if let Some(share) = self.shares.get_mut(&field.path) {
                share.add(field.seen, judged.run.number, now_ms);
            }
        }
    }
}

impl Field<'_> {
    pub(super) fn resembles(&self, other: &Self) -> bool {
        self.name.resembles(&other.name)
    }

    pub(super) fn has_type_of(&self, other: &Self) -> bool {
        self.column_type
            .zip(other.column_type)
            .is_some_and(|(own, other)| {
                discriminant(own) == discriminant(other) || (is_numeric(own) && is_numeric(other))
            })
    }

    /// Returns true if its column is likely to hold the other field's values too. Text takes any single value.
    pub(super) fn can_hold(&self, other: &Self) -> bool {
        use ColumnType as C;
        match (self.column_type, other.column_type) {
            (_, Some(C::Struct(_) | C::List(_) | C::Map(_))) => self.has_type_of(other),
            (Some(C::String), _) | (_, None) => true,
            _ => self.has_type_of(other),
        }
    }

    /// Returns true if one of two fields is the other, or lies inside it.
    pub(super) fn is_nested_with(&self, other: &Self) -> bool {
        is_within(&self.path, &other.path) || is_within(&other.path, &self.path)
    }
}

/// Returns the fields in a run's columns, each struct before its own, and then those in the rest column.
fn fields_of(judged: JudgedRun<'_>) -> Vec<Field<'_>> {
    let in_columns = fields(&judged.run.schema.columns)
        .into_iter()
        .filter_map(|(path, found)| Some((judged.values_of(&path)?, path, Some(found))));
    let in_rest = judged
        .run
        .untaken
        .names(Kind::RestFields)
        .filter(|(path, _)| *path != OTHERS && !path.contains("[]"))
        .map(|(path, tally)| (tally.count, path.clone(), None));

    // A field of a struct may also have a column of its own.
    let mut paths = BTreeSet::new();
    let rows = judged.fields.rows;
    in_columns
        .chain(in_rest)
        .filter(|(_, path, _)| paths.insert(path.clone()))
        .map(|(values, path, column_type)| Field {
            name: FieldName::new(&path),
            path,
            column_type,
            seen: Presence { rows, values },
            usual: Presence { rows, values },
            appeared_ms: None,
            companions: 0,
            has_stopped: false,
        })
        .collect()
}

fn paths_of(run: &Manifest) -> BTreeSet<String> {
    let in_columns = fields(&run.schema.columns)
        .into_iter()
        .map(|(path, _)| path);
    let in_rest = run.untaken.names(Kind::RestFields);
    in_columns
        .chain(in_rest.map(|(path, _)| path.clone()))
        .collect()
}
