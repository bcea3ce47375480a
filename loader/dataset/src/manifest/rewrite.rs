//! The record of a rewrite, which has given the stored rows other columns. Every later manifest carries it on.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::{DataType, Field, Fields, Schema, SchemaRef};
use loader_rows::column_change::{namesake, overlaid, roots, strike_roots};
use loader_rows::columns::{Column, TableSchema};
use loader_rows::conform::field_id;
use loader_rows::decode::Leniency;
use loader_rows::untaken::Untaken;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Manifest;
use crate::layout::RunNumber;

/// A change of some columns in all runs before the one that has committed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
#[doc(hidden)]
pub struct ColumnRewrite {
    /// The name of the directory in which it is prepared.
    pub id: Uuid,
    /// The run that has committed it; 0 until then.
    pub run: RunNumber,
    /// The columns whose values it decodes again, and the rest column.
    pub former: NumberedColumns,
    /// The columns that take their place.
    pub columns: NumberedColumns,
    /// The conversions that the job allows.
    #[serde(default, skip_serializing_if = "Leniency::is_strict")]
    pub leniency: Leniency,
    /// The values of their fields that are in the rest column afterwards.
    #[serde(default, skip_serializing_if = "Untaken::is_empty")]
    pub leftovers: Untaken,
}

/// Some columns of a dataset, with their ids if it has a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
#[doc(hidden)]
pub struct NumberedColumns {
    pub schema: TableSchema,
    /// The id of each column, followed by the ids of the fields inside it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, Vec<i32>>,
}

impl NumberedColumns {
    /// Takes the ids in the order of [`TablePin::field_ids`](super::TablePin::field_ids). A plain dataset has none.
    #[must_use]
    pub fn new(schema: TableSchema, field_ids: &[i32]) -> Self {
        let stored = schema.table_arrow(field_ids);
        let of_columns = stored
            .fields()
            .iter()
            .map(|field| (field.name().clone(), ids_in(field)));
        let ids = of_columns.filter(|(_, ids)| !ids.is_empty()).collect();
        Self { schema, ids }
    }

    /// Returns the ids in the order that [`Self::new`] takes.
    #[must_use]
    pub fn field_ids(&self) -> Vec<i32> {
        let stored = self.schema.table_arrow(&[]);
        let of_columns = stored
            .fields()
            .iter()
            .filter_map(|field| self.ids.get(field.name()));
        of_columns.flatten().copied().collect()
    }

    /// Returns the columns with their ids. All are nullable, because a file may lack any of them.
    #[must_use]
    pub fn to_arrow(&self) -> SchemaRef {
        let exact = self.schema.arrow_with_ids(&self.field_ids());
        let nullable = exact
            .fields()
            .iter()
            .map(|field| Field::clone(field).with_nullable(true));
        Schema::new(Fields::from_iter(nullable)).into()
    }
}

fn ids_in(field: &Field) -> Vec<i32> {
    let inner = match field.data_type() {
        DataType::Struct(fields) => fields.iter().flat_map(|inner| ids_in(inner)).collect(),
        DataType::List(inner) | DataType::Map(inner, _) => ids_in(inner),
        _ => Vec::new(),
    };
    field_id(field).into_iter().chain(inner).collect()
}

impl ColumnRewrite {
    /// Returns the top-level fields whose values it decodes again.
    #[must_use]
    pub fn roots(&self) -> BTreeSet<&str> {
        roots(
            self.former
                .schema
                .columns
                .iter()
                .chain(&self.columns.schema.columns),
        )
    }

    /// Returns the columns whose values have moved into others.
    pub fn absorbed(&self) -> impl Iterator<Item = &Column> {
        let former = self.former.schema.columns.iter();
        former.filter(|column| namesake(&self.columns.schema, column).is_none())
    }

    /// Returns the ids that the table loses, each with the name of the column that succeeds it, if one does.
    pub fn retired_ids(&self) -> impl Iterator<Item = (i32, Option<&String>)> {
        self.former.schema.columns.iter().filter_map(|column| {
            let ids = self.former.ids.get(&column.name)?;
            let successor = namesake(&self.columns.schema, column).map(|new| &new.name);
            let is_kept = successor.and_then(|name| self.columns.ids.get(name)) == Some(ids);
            (!is_kept).then_some((*ids.first()?, successor))
        })
    }

    /// Returns what the columns of an earlier run and their ids have become.
    #[must_use]
    pub fn applied_to(&self, schema: &TableSchema, field_ids: &[i32]) -> (TableSchema, Vec<i32>) {
        let mut all = NumberedColumns::new(schema.clone(), field_ids);
        all.schema = overlaid(schema, &self.columns.schema, schema);
        all.ids.extend(self.columns.ids.clone());
        let field_ids = all.field_ids();
        (all.schema, field_ids)
    }

    /// Takes the values that it has decoded again out of an earlier account.
    pub fn strike_from(&self, untaken: &mut Untaken) {
        strike_roots(untaken, &self.roots());
    }
}

/// Returns the values that a series of rewrites has left in the rest column.
#[doc(hidden)]
#[must_use]
pub fn leftovers_of(rewrites: &[ColumnRewrite]) -> Untaken {
    let mut leftovers = Untaken::default();
    for rewrite in rewrites {
        rewrite.strike_from(&mut leftovers);
        leftovers.merge(&rewrite.leftovers);
    }
    leftovers
}

#[doc(hidden)]
impl Manifest {
    /// Returns the rewrite that this run commits.
    #[must_use]
    pub fn committed_rewrite(&self) -> Option<&ColumnRewrite> {
        self.rewrites.last().filter(|last| last.run == self.number)
    }

    /// Returns the run that has committed the last rewrite.
    #[must_use]
    pub fn last_rewrite(&self) -> Option<RunNumber> {
        self.rewrites.last().map(|last| last.run)
    }

    /// Returns true if a rewrite was committed after this run number.
    #[must_use]
    pub fn has_rewrite_after(&self, run: RunNumber) -> bool {
        self.last_rewrite() > Some(run)
    }

    /// Gives the run the columns of a rewrite.
    pub fn take_columns(&mut self, rewrite: &ColumnRewrite) {
        let ids = self.table.as_ref().map_or(&[][..], |pin| &pin.field_ids);
        let (schema, field_ids) = rewrite.applied_to(&self.schema, ids);
        self.schema = schema;
        if let Some(pin) = &mut self.table {
            pin.field_ids = field_ids;
        }
    }

    /// Makes the run describe its rows as the later `rewrites` have left them. A plain run with files needs nothing, because
    /// a rewrite replaces its manifest together with those.
    pub fn follow_rewrites(&mut self, rewrites: &[ColumnRewrite], has_files: bool) {
        if self.table.is_none() && has_files {
            return;
        }

        let number = self.number;
        for rewrite in rewrites.iter().filter(|rewrite| rewrite.run > number) {
            self.take_columns(rewrite);
            rewrite.strike_from(&mut self.untaken);

            // The rewrite has counted its leftovers only in total, so any run may have some.
            for kind in rewrite.leftovers.kinds() {
                for (path, _) in rewrite.leftovers.names(kind) {
                    self.untaken.add(kind, path, 0, || None);
                    self.unknown_fields = self.unknown_fields.max(1);
                }
            }
        }
    }
}
