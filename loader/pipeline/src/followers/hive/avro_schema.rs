//! The Avro schema in a table's properties.
//!
//! Hive reads Avro files with a schema that it derives from the table's columns, in lower case, and Avro compares
//! names exactly. A table whose files have other names therefore needs the schema as a property. Hive then takes
//! the columns from there, so the property must follow every change.

use arrow_schema::{DataType, Field};
use loader_hive::{Table, TableChange};
use serde_json::{Value, json};

use super::columns::TableColumn;
use crate::encode::contains_type;

pub(super) const LITERAL: &str = "avro.schema.literal";
const URL: &str = "avro.schema.url";
/// Marks a schema that loads may replace.
const DOC: &str = "Maintained by logferry.";

/// Returns true if Hive derives the table's schema from its columns.
pub(super) fn is_unset(table: &Table) -> bool {
    [LITERAL, URL]
        .iter()
        .all(|key| table.property(key).is_none())
}

/// Returns the schema of a table with these columns, if it needs one.
pub(super) fn for_new_table(columns: &[TableColumn]) -> Option<String> {
    has_capitals(columns).then(|| record(columns.iter().map(column).collect()).to_string())
}

/// Adds to a change the schema that the table needs afterwards. A table with dropped columns always gets one, which
/// remembers their spelling.
pub(super) fn update(
    change: &mut TableChange,
    columns: &[TableColumn],
    table: &Table,
    has_dropped: bool,
) {
    let present: Value = table
        .property(LITERAL)
        .and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default();
    if is_unset(table) {
        if !has_dropped && !has_capitals(columns) {
            return;
        }
    } else if present.get("doc").and_then(Value::as_str) != Some(DOC) {
        for changed in &change.columns {
            tracing::warn!(
                "the table {} has an Avro schema of its own, which decides its columns; give it `{} {}`, or unset \
                 `{LITERAL}` and `{URL}`",
                table.name(),
                changed.name,
                changed.hive_type
            );
        }
        return;
    }
    let earlier = present.get("fields").and_then(Value::as_array);
    let mut fields = Vec::new();
    let mut unknown = Vec::new();
    for name in table
        .changed(change)
        .columns()
        .into_iter()
        .map(|column| column.name)
    {
        let has_name = |field: &&Value| {
            let own = field.get("name").and_then(Value::as_str);
            own.is_some_and(|own| own.eq_ignore_ascii_case(&name))
        };
        let current = columns
            .iter()
            .find(|found| found.shown.name().eq_ignore_ascii_case(&name));
        match current
            .map(column)
            .or_else(|| earlier?.iter().find(has_name).cloned())
        {
            Some(field) => fields.push(field),
            None => unknown.push(name),
        }
    }
    let wanted = record(fields);
    if wanted != present {
        for name in unknown {
            tracing::warn!(
                "the table {} does not show the column `{name}`, which no run has",
                table.name()
            );
        }
        change
            .properties
            .insert(LITERAL.to_owned(), wanted.to_string());
    }
}

fn has_capitals(columns: &[TableColumn]) -> bool {
    let all = columns.iter().map(|column| column.shown.clone());
    contains_type(&DataType::Struct(all.collect()), &|found| {
        matches!(found, DataType::Struct(fields) if fields.iter().any(|field| {
            field.name().contains(|c: char| c.is_ascii_uppercase())
        }))
    })
}

fn record(fields: Vec<Value>) -> Value {
    json!({ "type": "record", "name": "row", "doc": DOC, "fields": Value::Array(fields) })
}

/// Describes a column. Its records are named after it, so that no change to another column renames them.
fn column(column: &TableColumn) -> Value {
    let mut records = 0;
    field(&column.shown, &mut || {
        records += 1;
        format!("{}_{records}", column.shown.name())
    })
}

/// Every field is nullable and has a default, because earlier runs may lack it.
fn field(field: &Field, record_name: &mut dyn FnMut() -> String) -> Value {
    json!({ "name": field.name(), "type": nullable(field.data_type(), record_name), "default": null })
}

fn nullable(data_type: &DataType, record_name: &mut dyn FnMut() -> String) -> Value {
    let plain = match data_type {
        DataType::List(element) => {
            json!({ "type": "array", "items": nullable(element.data_type(), record_name) })
        }
        DataType::Map(entries, _) => {
            let value = super::ddl::children(entries.data_type()).last();
            let values = value.map(|value| nullable(value.data_type(), record_name));
            json!({ "type": "map", "values": values })
        }
        DataType::Struct(fields) => {
            let name = record_name();
            let fields: Value = fields
                .iter()
                .map(|inner| field(inner, record_name))
                .collect();
            json!({ "type": "record", "name": name, "fields": fields })
        }
        primitive => crate::encode::avro::primitive_type(primitive),
    };
    json!(["null", plain])
}
