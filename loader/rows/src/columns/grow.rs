//! Grows a schema: new top-level fields become columns with unused names, and types widen.

use std::collections::{HashMap, HashSet};

use super::{COORDINATES, Column, ColumnType, PathLayout, Sampler, TableSchema, is_of_key};
use crate::field_counts::{fields, is_within};

/// The rest column of an inferred schema.
pub const REST: &str = "_rest";

/// The maximum number of columns that inference gives a schema. Further fields stay in the rest column.
pub const MAX_INFERRED_COLUMNS: usize = 1_000;

/// A new struct that would make the schema wider than this, all fields counted, becomes `json`.
const MAX_INFERRED_WIDTH: usize = 2_000;

/// A struct whose keys turn out to be data must leave room for the columns of top-level fields.
const MAX_COLUMNS_BEFORE_PROMOTION: usize = MAX_INFERRED_COLUMNS / 2;

/// Decides which new fields inside structs get columns of their own.
#[derive(Debug, Default)]
pub(super) struct PromotionRules {
    /// The paths that a column or a struct's field reads.
    known: HashSet<String>,
    /// The paths of the structs at any depth.
    structs: HashSet<String>,
    /// The number of columns so far.
    columns: usize,
}

impl PromotionRules {
    pub(super) fn beside(columns: &[Column]) -> Self {
        let own = fields(columns);
        let aliases = columns.iter().flat_map(|column| column.aliases.clone());
        let structs = own
            .iter()
            .filter(|(_, column_type)| matches!(column_type, ColumnType::Struct(_)));
        Self {
            structs: structs.map(|(path, _)| path.clone()).collect(),
            known: own
                .into_iter()
                .map(|(path, _)| path)
                .chain(aliases)
                .collect(),
            columns: columns.len(),
        }
    }

    pub(super) fn is_struct(&self, path: &str) -> bool {
        self.structs.contains(path)
    }

    /// Returns true if the field with this path and this last key is new, and is no datum such as an id or a date.
    pub(super) fn may_promote(&self, path: &str, key: &str) -> bool {
        !self.known.contains(path)
            && !key.contains('.')
            && key.starts_with(|c: char| !c.is_ascii_digit())
    }

    /// Returns the number of fields that may still be promoted.
    pub(super) const fn room(&self) -> usize {
        MAX_COLUMNS_BEFORE_PROMOTION.saturating_sub(self.columns)
    }
}

impl TableSchema {
    /// Returns this schema with a rest column, and with a nullable column for each field that
    /// `sampler` found [beside](Sampler::beside) its columns. Existing columns never change, since
    /// readers fail on a struct that differs between files.
    #[must_use]
    pub fn grown<'k>(
        &self,
        sampler: &Sampler,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> Self {
        let mut new = sampler
            .guesses()
            .unwrap_or_else(|| Self::new(sampler.columns()));

        // A column with this field would read the record's key, so the value stays in the rest column.
        new.columns.retain(|column| !is_of_key(column.json_key()));
        new.paths.retain(|path| !is_of_key(path));
        self.grown_with_paths(new, partition_keys)
    }

    /// Like [`Self::grown_by`] for the columns of `new`, some of which read paths.
    pub(super) fn grown_with_paths<'k>(
        &self,
        mut new: Self,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> Self {
        // A column that contradicts an existing one would stop every load.
        let is_path = |column: &Column| new.paths.contains(column.json_key());
        new.columns
            .retain(|column| !is_path(column) || self.agrees_on_paths(column));

        let mut grown = self.grown_by(new.columns, partition_keys);
        grown.paths.extend(new.paths);
        grown
    }

    /// Appends those of `others` whose names and fields are free, and that contradict no path.
    #[doc(hidden)]
    pub fn append_compatible(&mut self, others: impl IntoIterator<Item = Column>) {
        let mut names = UsedNames::of(self, []);
        let taken: HashSet<_> = self
            .columns
            .iter()
            .flat_map(Column::fields)
            .map(str::to_owned)
            .collect();
        for column in others {
            if column.fields().any(|field| taken.contains(field))
                || !self.agrees_on_paths(&column)
                || !names.take(&column.name)
            {
                continue;
            }
            self.columns.push(column);
        }
    }

    /// Returns false if a path leads from one column into another, and they read its end as different types.
    fn agrees_on_paths(&self, new: &Column) -> bool {
        let leads_into = |inner: &Column, outer: &Column| {
            inner
                .fields()
                .any(|field| is_within(field, outer.json_key()))
        };
        let is_object = |column: &Column| {
            matches!(
                column.column_type,
                ColumnType::Struct(_) | ColumnType::Map(_) | ColumnType::Json
            )
        };
        self.columns.iter().all(|known| {
            // Beside a scalar, a dotted field is a key of its own, whereas an alias is always a path.
            let overlaps = (leads_into(known, new)
                && (is_object(new) || !known.aliases.is_empty()))
                || (leads_into(new, known) && is_object(known));
            !overlaps || {
                let mut pair = Self::new(vec![known.clone(), new.clone()]);
                pair.paths = [known, new]
                    .into_iter()
                    .filter_map(|column| column.field.clone())
                    .collect();
                PathLayout::of(&pair).is_ok()
            }
        })
    }

    /// Like [`Self::grown`] for these new columns.
    #[must_use]
    pub fn grown_by<'k>(
        &self,
        mut new: Vec<Column>,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> Self {
        let mut names = UsedNames::of(self, partition_keys);
        let mut grown = self.clone();
        grown
            .rest_column
            .get_or_insert_with(|| names.take_like(REST));

        new.truncate(MAX_INFERRED_COLUMNS.saturating_sub(self.columns.len()));
        names.give_to(&mut new);
        let mut room = MAX_INFERRED_WIDTH.saturating_sub(self.width());
        for column in &mut new {
            match column.column_type.leaves().len() {
                width if width > room.max(1) => column.column_type = ColumnType::Json,
                width => room = room.saturating_sub(width),
            }
        }
        grown.columns.append(&mut new);
        grown
    }
}

impl Column {
    /// Returns a column of its own for the nested field with this path.
    #[must_use]
    #[doc(hidden)]
    pub fn promoted(path: &str, column_type: ColumnType) -> Self {
        Self {
            field: Some(path.to_owned()),
            ..Self::new(path.replace('.', "_"), column_type)
        }
    }
}

/// The names in use, in lower case.
pub(super) struct UsedNames(HashSet<String>);

impl UsedNames {
    pub(super) fn of<'k>(
        schema: &TableSchema,
        partition_keys: impl IntoIterator<Item = &'k str>,
    ) -> Self {
        let columns = schema.columns.iter().map(|column| &column.name);
        let own = columns.chain(&schema.rest_column);
        let mut names: HashSet<_> = own.map(|name| name.to_lowercase()).collect();
        let reserved = partition_keys.into_iter().chain(COORDINATES);
        names.extend(schema.trailing_names().map(str::to_owned));
        names.extend(reserved.map(str::to_lowercase));
        Self(names)
    }

    fn take(&mut self, name: &str) -> bool {
        !name.is_empty() && self.0.insert(name.to_lowercase())
    }

    /// Takes the first free name of `wanted`, `wanted_2`, `wanted_3` and so on.
    fn take_like(&mut self, wanted: &str) -> String {
        let stem = if wanted.is_empty() { "unnamed" } else { wanted };
        let (mut name, mut number) = (stem.to_owned(), 1);
        while !self.take(&name) {
            number += 1;
            name = format!("{stem}_{number}");
        }
        name
    }

    /// Renames the columns whose names are taken, after all others have taken theirs.
    pub(super) fn give_to<'c>(&mut self, columns: impl IntoIterator<Item = &'c mut Column>) {
        let clashing: Vec<_> = columns
            .into_iter()
            .filter(|column| !self.take(&column.name))
            .collect();
        for column in clashing {
            let name = self.take_like(&column.name);
            let wanted = std::mem::replace(&mut column.name, name);
            column.field.get_or_insert(wanted);
        }
    }
}

impl TableSchema {
    /// Returns this schema with the wider types that its columns have in `later`, also inside nested columns.
    #[must_use]
    pub fn widened_to(mut self, later: &Self) -> Self {
        widen_all(&mut self.columns, &later.columns);
        self
    }
}

fn widen_all(columns: &mut [Column], later: &[Column]) {
    let later: HashMap<_, _> = later
        .iter()
        .map(|column| (column.name.to_lowercase(), column))
        .collect();
    for column in columns {
        if let Some(wider) = later.get(&column.name.to_lowercase()) {
            widen(&mut column.column_type, &wider.column_type);
        }
    }
}

fn widen(column_type: &mut ColumnType, later: &ColumnType) {
    use ColumnType::{List, Map, Struct, Union};
    match (column_type, later) {
        (List(item), List(wider)) | (Map(item), Map(wider)) => {
            widen(&mut item.column_type, &wider.column_type);
        }
        (Struct(fields), Struct(wider)) | (Union(fields), Union(wider)) => widen_all(fields, wider),
        (narrow, wider) if super::check::widens(narrow, wider) => *narrow = wider.clone(),
        _ => {}
    }
}
