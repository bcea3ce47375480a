//! The types of fields that no schema states.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::columns::source_table::types::common;
use crate::columns::source_table::{RecordTime, SourceColumn, SourceTable};
use crate::columns::{Column, ColumnType, KEY_FIELD, Sampler};
use crate::decode::json::members;
use crate::decode::{is_document_date, is_infinite_number};

#[derive(Debug, Default)]
pub(super) struct JsonTypes {
    all: Sampler,
    newest: String,
    newest_time: Option<RecordTime>,
    /// The fields of documents that have had text other than a date.
    texts: BTreeSet<String>,
    /// The fields of keys that have had an infinite time.
    infinite: BTreeSet<String>,
}

fn type_in<'a>(columns: &'a [Column], field: &str) -> Option<&'a ColumnType> {
    columns
        .iter()
        .find(|column| column.name == field)
        .map(|column| &column.column_type)
}

fn member_type<'a>(outer: Option<&'a ColumnType>, field: &str) -> Option<&'a ColumnType> {
    match outer? {
        ColumnType::Struct(members) => type_in(members, field),
        _ => None,
    }
}

/// Returns a type for the old and the sampled values. If they are of different kinds, it is `newest`.
fn choose(
    old: Option<&ColumnType>,
    sampled: Option<&ColumnType>,
    newest: Option<&ColumnType>,
) -> Option<ColumnType> {
    let both = match (old, sampled) {
        (_, None) => return old.cloned(),
        (None, Some(sampled)) => Some(sampled.clone()),
        (Some(old), Some(sampled)) => common(old, sampled),
    };
    let is_uniform = |found: &ColumnType| *found != ColumnType::Json;
    Some(
        both.filter(is_uniform)
            .or_else(|| newest.cloned())
            .or_else(|| sampled.cloned().filter(is_uniform))
            .unwrap_or(ColumnType::String),
    )
}

impl JsonTypes {
    pub(super) fn add(&mut self, time: RecordTime, object: &str) {
        self.add_example(object);
        if self.newest_time < Some(time) {
            self.newest_time = Some(time);
            object.clone_into(&mut self.newest);
        }
    }

    pub(super) fn add_example(&mut self, object: &str) {
        self.all.add(object.as_bytes());
    }

    pub(super) fn note_dates(&mut self, document: &[(Cow<'_, str>, &str)]) {
        for (field, value) in document {
            if value.starts_with('"') && !self.texts.contains(&**field) && !is_document_date(value)
            {
                self.texts.insert(field.to_string());
            }
        }
    }

    pub(super) fn note_infinities(&mut self, key: &str) {
        let fields = members(key.as_bytes()).into_iter().flatten();
        let infinite = fields.filter(|(_, json)| is_infinite_number(json));
        self.infinite
            .extend(infinite.map(|(field, _)| field.into_owned()));
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = String> {
        self.all.columns().into_iter().map(|column| column.name)
    }

    fn newest_columns(&self) -> Vec<Column> {
        let mut sampler = Sampler::default();
        sampler.add(self.newest.as_bytes());
        sampler.columns()
    }

    /// A table's column has one type at a time, whereas the field of documents may have several.
    pub(super) fn of_columns(&self, fields: &[String], table: &SourceTable) -> Vec<SourceColumn> {
        let all = self.all.columns();
        let newest = self.newest_columns();
        let column = |field: &String| {
            let old = table.column(field).and_then(|old| old.column_type.as_ref());
            let column_type = match type_in(&all, field) {
                sampled if !table.has_documents => choose(old, sampled, type_in(&newest, field)),
                Some(ColumnType::String) if !self.texts.contains(field) => {
                    choose(old, Some(&ColumnType::TimestampMs), Some(&ColumnType::Json))
                }
                sampled => choose(old, sampled, Some(&ColumnType::Json)),
            };
            SourceColumn::new(field, column_type)
        };
        fields.iter().map(column).collect()
    }

    /// Returns the type of the keys that have these fields, or none.
    pub(super) fn of_key(&self, old: Option<&ColumnType>, fields: &[String]) -> ColumnType {
        let columns = [self.all.columns(), self.newest_columns()];
        let [all, newest] = columns
            .each_ref()
            .map(|columns| type_in(columns, KEY_FIELD));
        if fields.is_empty() {
            return choose(old, all, newest).unwrap_or(ColumnType::String);
        }
        let member = |field: &String| {
            // An infinite time among the texts of other times is no change of the type.
            let newest = match self.infinite.contains(field) {
                true => Some(&ColumnType::String),
                false => member_type(newest, field),
            };
            let found = choose(member_type(old, field), member_type(all, field), newest);
            Column::new(field, found.unwrap_or(ColumnType::String))
        };
        ColumnType::Struct(fields.iter().map(member).collect())
    }
}
