//! Grows a schema: new top-level fields become columns with unused names, and types widen.

use std::collections::{HashMap, HashSet};

use super::{COORDINATES, Column, ColumnType, Sampler, TableSchema};

/// The rest column of an inferred schema.
pub const REST: &str = "_rest";

/// The maximum number of columns that inference gives a schema. Further fields stay in the rest column.
pub const MAX_INFERRED_COLUMNS: usize = 1_000;

/// A new struct that would make the schema wider than this, all fields counted, becomes `json`.
const MAX_INFERRED_WIDTH: usize = 2_000;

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
        self.grown_by(sampler.columns(), partition_keys)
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
