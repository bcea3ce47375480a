//! The order of the columns in a file. Impala matches them with a table's by position, and a table gains columns at
//! its end, so a file does too.

use std::collections::HashMap;

use super::{Column, ColumnType, TableSchema};

impl TableSchema {
    /// Returns this schema with the columns of `previous` first and in their order, also inside structs.
    #[must_use]
    pub fn ordered_after(mut self, previous: &Self) -> Self {
        order_inside(&mut self.columns, &previous.columns);
        let names = |schema: &Self| {
            let arrow = schema.to_arrow();
            arrow
                .fields()
                .iter()
                .map(|field| field.name().clone())
                .collect::<Vec<_>>()
        };
        self.file_order = names(previous);
        let ordered = names(&self);
        self.file_order.clear();
        if ordered != names(&self) {
            self.file_order = ordered;
        }
        self
    }

    /// Returns the positions in [`Self::decoded_fields`] of a file's columns.
    pub(crate) fn file_positions(&self) -> Vec<usize> {
        let ranks = ranks(&self.file_order);
        let fields = self.decoded_fields();
        let mut positions: Vec<_> = (0..fields.len()).collect();
        positions.sort_by_key(|at| {
            fields
                .get(*at)
                .and_then(|field| ranks.get(field.name()))
                .unwrap_or(&usize::MAX)
        });
        positions
    }
}

fn ranks<'a>(names: impl IntoIterator<Item = &'a String>) -> HashMap<&'a String, usize> {
    names.into_iter().zip(0..).collect()
}

fn order_inside(columns: &mut [Column], previous: &[Column]) {
    let previous: HashMap<_, _> = previous
        .iter()
        .map(|column| (&column.name, column))
        .collect();
    for column in columns {
        if let Some(before) = previous.get(&column.name) {
            order_fields(&mut column.column_type, &before.column_type);
        }
    }
}

fn order_fields(column_type: &mut ColumnType, previous: &ColumnType) {
    use ColumnType::{List, Map, Struct, Union};
    match (column_type, previous) {
        (List(item), List(before)) | (Map(item), Map(before)) => {
            order_fields(&mut item.column_type, &before.column_type);
        }
        (Struct(fields), Struct(before)) | (Union(fields), Union(before)) => {
            let ranks = ranks(before.iter().map(|field| &field.name));
            fields.sort_by_key(|field| ranks.get(&field.name).copied().unwrap_or(usize::MAX));
            order_inside(fields, before);
        }
        _ => {}
    }
}
