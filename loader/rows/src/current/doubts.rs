//! Counts the rows of a current-state table that may differ from their database.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, Fields, Schema, SchemaRef};
use serde::{Deserialize, Serialize};

use super::{ChangeColumns, Snapshots};
use crate::columns::TableSchema;
use crate::columns::source_table::{ChangeKind, ColumnChange, FieldAliases};
use crate::decode::json::members;
use crate::untaken::{MAX_NAMES, OTHERS};

/// The field that every document has.
const DOCUMENT_ID: &str = "_id";

/// The reason that a row may be wrong. A new event of its key ends it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowDoubt {
    /// A later snapshot lacks it.
    Stale,
    /// The column of this field cannot hold its value, which is in the rest column.
    Misfit(String),
    /// Its update came without the document.
    NoDocument,
    /// It is older than the change of a column.
    Outdated(ColumnChange),
}

#[derive(Debug)]
pub struct DoubtCounter<'a> {
    columns: &'a ChangeColumns,
    present: &'a TableSchema,
    snapshots: Snapshots,
    /// Each with the name of its present column.
    changes: Vec<(&'a ColumnChange, &'a str)>,
    /// The number of rows for each doubt.
    pub counts: Vec<(RowDoubt, u64)>,
    /// The fields in the rest column, or [`OTHERS`] beyond a limit.
    pub rest_fields: BTreeSet<String>,
}

impl<'a> DoubtCounter<'a> {
    /// Judges by the whole `snapshots`, and by the changes after a version that the aliases do not explain.
    pub fn new(
        columns: &'a ChangeColumns,
        present: &'a TableSchema,
        snapshots: Snapshots,
        aliases: &FieldAliases,
        accepted_version: u32,
    ) -> Self {
        let mut changes = Vec::new();
        if let Some(table) = &present.source_table {
            for change in table
                .changes
                .iter()
                .filter(|change| change.version > accepted_version)
            {
                let has_alias = table
                    .names_of(&change.field, aliases)
                    .iter()
                    .skip(1)
                    .any(|name| table.dropped.contains(*name));
                let column = present.columns.iter().find(|column| {
                    table
                        .names_of(column.json_key(), aliases)
                        .contains(&&*change.field)
                });
                let is_explained = has_alias && matches!(change.kind, ChangeKind::MayBeRenamed(_));
                changes.extend(
                    column
                        .filter(|_| !is_explained)
                        .map(|column| (change, &*column.name)),
                );
            }
        }
        Self {
            columns,
            present,
            snapshots,
            changes,
            counts: Vec::new(),
            rest_fields: BTreeSet::new(),
        }
    }

    /// Returns the columns that [`Self::add`] needs of rows that had these doubts.
    pub fn needed_columns(&self, earlier: &[(RowDoubt, u64)]) -> SchemaRef {
        let misfits = self.present.columns.iter().filter(|column| {
            earlier.iter().any(
                |(doubt, _)| matches!(doubt, RowDoubt::Misfit(field) if field == column.json_key()),
            )
        });
        let headers = self
            .columns
            .headers
            .fields()
            .iter()
            .map(|field| field.name());
        let mut names: Vec<&str> = misfits
            .map(|column| &column.name)
            .chain(headers)
            .chain(&self.present.rest_column)
            .map(String::as_str)
            .collect();
        names.extend(
            self.changes
                .iter()
                .map(|(_, name)| *name)
                .chain([DOCUMENT_ID]),
        );
        let fields = self
            .columns
            .all
            .fields()
            .iter()
            .filter(|field| names.contains(&field.name().as_str()));
        Arc::new(Schema::new(fields.cloned().collect::<Fields>()))
    }

    pub fn add(&mut self, rows: &RecordBatch) -> Result<(), ArrowError> {
        if self.snapshots.is_empty() && self.present.source_table.is_none() {
            return Ok(());
        }
        let headers = self.columns.headers_of(rows)?;
        let all = || 0..rows.num_rows();
        self.count(
            RowDoubt::Stale,
            all()
                .filter(|row| self.snapshots.is_stale(&headers, *row))
                .count(),
        );

        for (change, name) in self.changes.clone() {
            let values = rows.column(rows.schema_ref().index_of(name)?);
            let may_differ = |row: &usize| match change.kind {
                ChangeKind::Filled | ChangeKind::MayBeRenamed(_) => values.is_null(*row),
                ChangeKind::Retyped => values.is_valid(*row),
                ChangeKind::Replaced => true,
            };
            self.count(
                RowDoubt::Outdated(change.clone()),
                all()
                    .filter(|row| headers.time(*row) < change.since)
                    .filter(may_differ)
                    .count(),
            );
        }

        if let Some(table) = &self.present.source_table {
            if table.has_documents {
                self.count(
                    RowDoubt::NoDocument,
                    rows.column_by_name(DOCUMENT_ID)
                        .map_or_else(|| rows.num_rows(), Array::null_count),
                );
            }
            self.count_misfits(rows);
        }
        Ok(())
    }

    fn count_misfits(&mut self, rows: &RecordBatch) {
        let rests = self
            .present
            .rest_column
            .as_ref()
            .and_then(|name| rows.column_by_name(name)?.as_string_opt::<i32>());
        for (row, rest) in rests.into_iter().flatten().enumerate() {
            for (field, _) in rest
                .and_then(|rest| members(rest.as_bytes()))
                .unwrap_or_default()
            {
                if !self.rest_fields.contains(&*field) {
                    let name = if self.rest_fields.len() < MAX_NAMES {
                        &field
                    } else {
                        OTHERS
                    };
                    self.rest_fields.insert(name.to_owned());
                }
                let column = self
                    .present
                    .columns
                    .iter()
                    .find(|column| column.json_key() == field);
                let values = column.and_then(|column| rows.column_by_name(&column.name));
                // A time that was only rounded, or a struct that lacks a field, still has a value.
                if values.is_some_and(|values| values.is_null(row) || has_null_element(values, row))
                {
                    self.count(RowDoubt::Misfit(field.into_owned()), 1);
                }
            }
        }
    }

    fn count(&mut self, doubt: RowDoubt, rows: usize) {
        match self.counts.iter_mut().find(|(known, _)| *known == doubt) {
            Some((_, count)) => *count += rows as u64,
            None if rows > 0 => self.counts.push((doubt, rows as u64)),
            None => {}
        }
    }
}

fn has_null_element(values: &ArrayRef, row: usize) -> bool {
    values
        .as_list_opt::<i32>()
        .is_some_and(|lists| lists.value(row).null_count() > 0)
}
