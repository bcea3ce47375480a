//! Derives the columns of the change log and of the current-state table from a database's table.

use super::types::promotes;
use super::{SourceColumn, SourceKey, SourceTable};
use crate::columns::grow::UsedNames;
use crate::columns::iceberg::RESERVED;
use crate::columns::{Column, ColumnType, KEY_FIELD, TableSchema};

/// Returns a column with the name of its field.
fn column_for(field: &str, column_type: ColumnType) -> Column {
    let mut column = Column::new(field, column_type);
    if field == KEY_FIELD {
        column.field = Some(std::mem::replace(&mut column.name, "key".to_owned()));
    }
    column
}

/// Returns the end of the name of a column for a new type. It depends on nothing else, so no rewind gives a name two types.
fn suffix(source: &SourceColumn, column_type: &ColumnType) -> String {
    let unit = source
        .unit
        .map(|unit| format!(" {unit}"))
        .unwrap_or_default();
    let text = format!("{column_type}{unit}");
    if column_type.contains(&|inner| matches!(inner, ColumnType::Struct(_) | ColumnType::Union(_)))
    {
        return format!("{:08x}", crc32c::crc32c(text.as_bytes()));
    }
    let words = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    Vec::from_iter(words).join("_")
}

impl SourceTable {
    /// Returns the table that a dataset's columns stand for, if it has not followed one so far.
    pub(crate) fn of_log(log: &TableSchema) -> Self {
        let mut table = Self::default();
        for column in &log.columns {
            let column_type = column.column_type.clone();
            match column.json_key() {
                KEY_FIELD => table.key = SourceKey::Present(column_type),
                field => table.columns.push(SourceColumn {
                    unit: log.units.get(&column.name).copied(),
                    ..SourceColumn::new(field, Some(column_type))
                }),
            }
        }
        table
    }
}

impl TableSchema {
    /// Gives each source a column of its type. One that Iceberg cannot promote is replaced, and stays in earlier runs.
    pub(crate) fn follow(&mut self, sources: &[SourceColumn], partition_keys: &[&str]) {
        let mut added = Vec::new();
        let mut names = UsedNames::of(self, partition_keys.iter().copied());
        for source in sources {
            let Some(mut wanted) = source
                .column_type
                .clone()
                .and_then(|found| self.as_stored(column_for(&source.field, found)))
            else {
                continue;
            };
            let is_hashed = Some(&wanted.column_type) != source.column_type.as_ref();
            match self
                .columns
                .iter_mut()
                .find(|column| column.json_key() == source.field)
            {
                None => added.push(wanted),
                Some(column)
                    if promotes(&column.column_type, &wanted.column_type)
                        && (is_hashed || self.units.get(&column.name) == source.unit.as_ref()) =>
                {
                    column.column_type = wanted.column_type;
                }
                Some(column) => {
                    wanted.name =
                        format!("{}_{}", wanted.name, suffix(source, &wanted.column_type));
                    wanted.field = Some(source.field.clone());
                    names.give_to([&mut wanted]);
                    *column = wanted;
                }
            }
        }
        *self = self.grown_by(added, partition_keys.iter().copied());
        self.drop_stray_units();
    }

    fn as_stored(&self, column: Column) -> Option<Column> {
        match &self.privacy {
            Some(rules) => rules.stored_columns(&[column]).pop(),
            None => Some(column),
        }
    }

    /// Returns the columns of the current-state table whose change log has these.
    #[must_use]
    #[doc(hidden)]
    pub fn present(&self) -> Self {
        let Some(table) = &self.source_table else {
            return self.clone();
        };
        let mut present = Self {
            columns: Vec::new(),
            file_order: Vec::new(),
            ..self.clone()
        };
        let mut names = UsedNames::of(&present, RESERVED);

        let stored = |field: &str| {
            let column = self
                .columns
                .iter()
                .find(|column| column.json_key() == field)?;
            Some(column_for(field, column.column_type.clone()))
        };
        let own = table.columns.iter().filter_map(|source| {
            stored(&source.field)
                .or_else(|| self.as_stored(column_for(&source.field, ColumnType::String)))
        });
        present.columns = own.chain(stored(KEY_FIELD)).collect();
        names.give_to(&mut present.columns);
        present.units = self.units_by_field().into_iter().collect();
        present.drop_stray_units();
        present
    }
}
