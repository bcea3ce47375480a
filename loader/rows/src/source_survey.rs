//! Finds the definitions of a table in samples of its change events. This module is internal to logferry.

mod connector;
mod json_types;
mod partitions;
mod timeline;

use std::sync::Arc;

use broker_avro::schema::{Field, Kind, Schema};
use broker_protocol::record::Record;

use self::json_types::JsonTypes;
use self::timeline::Timeline;
use crate::columns::avro::{AvroColumns, NoColumns, root_records};
use crate::columns::source_table::types::common;
use crate::columns::source_table::{
    RecordTime, SourceColumn, SourceKey, SourceTable, TableDefinition,
};
use crate::columns::{
    ColumnType, KEY_FIELD, MAX_INFERRED_COLUMNS, OPERATION, TableSchema, with_key,
};
use crate::current::{DELETE, EventSource, TRUNCATE};
use crate::decode::json::{FieldLookup, lookup, members};
use crate::decode::{
    Decoder, RecordPart, Refusal, SOURCE, SampledRow, change_columns, is_document, is_null_payload,
    source_example,
};

pub use self::connector::{ColumnSign, ConnectorSurvey};
pub use self::partitions::SnapshotRows;

/// The evidence of the records so far.
#[derive(Debug, Default)]
pub struct SourceSurvey {
    /// The flag marks the rows of `leader`.
    rows: Timeline<(RowFields, bool)>,
    /// A shard whose samples must not be merged with those of others.
    leader: Option<String>,
    /// The fields of the keys; `None` for a record without one.
    keys: Timeline<Option<Vec<String>>>,
    row_types: JsonTypes,
    key_types: JsonTypes,
    /// Unknown until an event without a schema.
    has_documents: Option<bool>,
}

#[derive(Debug)]
enum RowFields {
    Typed(Arc<Schema>),
    /// Without a schema, a row still names its null columns.
    Named(Vec<String>),
    /// Those of a document, or of a delete without a schema. It may lack some.
    Partial,
}

impl RowFields {
    /// Identifies the part of a definition that each of these rows states.
    fn checksum(&self, definition: &TableDefinition) -> Option<u32> {
        let stated = match self {
            Self::Typed(_) => serde_json::to_vec(&Vec::from_iter(
                definition
                    .columns
                    .iter()
                    .filter(|column| column.field != SOURCE),
            )),
            Self::Named(names) => serde_json::to_vec(names),
            Self::Partial => return None,
        };
        Some(crc32c::crc32c(&stated.ok()?))
    }
}

impl PartialEq for RowFields {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Typed(one), Self::Typed(other)) => Arc::ptr_eq(one, other),
            (Self::Named(one), Self::Named(other)) => one == other,
            (one, other) => matches!((one, other), (Self::Partial, Self::Partial)),
        }
    }
}

fn names_in(json: &str) -> Vec<String> {
    members(json.as_bytes())
        .into_iter()
        .flatten()
        .map(|(name, _)| name.into_owned())
        .collect()
}

fn is_truncate(row: &str) -> bool {
    matches!(lookup(row, OPERATION), FieldLookup::Found(found) if found.trim_matches('"') == TRUNCATE)
}

impl SourceSurvey {
    /// Prepares for the events that follow those of `table`.
    #[must_use]
    pub fn after(table: Option<&SourceTable>) -> Self {
        Self {
            leader: table
                .and_then(|table| table.definitions.contested_leader())
                .map(str::to_owned),
            ..Self::default()
        }
    }

    /// Takes the next record, with decoders that render its value and its key.
    pub fn add(
        &mut self,
        record: &Record<'_>,
        values: &mut Decoder,
        keys: Option<&mut Decoder>,
    ) -> Result<(), Refusal> {
        let time = RecordTime {
            timestamp_ms: record.timestamp,
            offset: record.offset,
        };
        let value = RecordPart::Value
            .of(record)
            .filter(|value| !is_null_payload(value.bytes));
        let source = |values: &mut Decoder| {
            value
                .and_then(|value| Some(EventSource::of(&values.render(value).ok()?)))
                .unwrap_or_default()
        };

        if let Some(value) = value {
            let fields = match values.schema_or_json(value)? {
                SampledRow::Typed(schema) => RowFields::Typed(Arc::clone(schema)),
                SampledRow::Json(row) => self.add_json(time, row)?,
            };
            let is_of_leader = self
                .leader
                .as_ref()
                .is_some_and(|leader| *leader == source(values).shard);
            self.rows
                .add(time, (fields, is_of_leader), || source(values));
        }

        let Some(keys) = keys else { return Ok(()) };
        let key = RecordPart::Key
            .of(record)
            .filter(|key| !is_null_payload(key.bytes));
        if let Some(key) = key {
            let json = keys.render(key)?;
            self.key_types.add(time, &with_key(&json));
            self.key_types.note_infinities(&json);
            self.keys
                .add(time, Some(names_in(&json)), || source(values));
        } else if let Some(value) = value
            && !is_truncate(&values.render(value)?)
        {
            self.keys.add(time, None, || source(values));
        }
        Ok(())
    }

    fn add_json(&mut self, time: RecordTime, row: &str) -> Result<RowFields, Refusal> {
        let fields = members(row.as_bytes()).ok_or_else(|| Refusal::bad("not a JSON object"))?;
        self.row_types.add(time, row);
        if self.has_documents.is_none()
            && let Some(example) = source_example(row)
        {
            self.row_types.add_example(&example);
        }
        if *self.has_documents.get_or_insert_with(|| is_document(row)) {
            self.row_types.note_dates(&fields);
            return Ok(RowFields::Partial);
        }
        let lacks_row = fields.iter().any(|(name, value)| {
            name == OPERATION && matches!(value.trim_matches('"'), DELETE | TRUNCATE)
        });
        Ok(match lacks_row {
            true => RowFields::Partial,
            false => RowFields::Named(
                fields
                    .into_iter()
                    .map(|(name, _)| name.into_owned())
                    .collect(),
            ),
        })
    }

    /// Returns true if no record has had a row.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Gives a change log the definitions that were found. `log` has the columns, units and rules of its last run.
    pub fn apply(
        &self,
        log: &mut TableSchema,
        partition_keys: &[&str],
        hashes_keys: bool,
    ) -> Result<(), NoColumns> {
        let mut table = log
            .source_table
            .take()
            .unwrap_or_else(|| SourceTable::of_log(log).into());
        table.has_new_key = false;
        table.has_documents |= self.has_documents == Some(true);

        for (event, _, fields) in self.keys.in_order() {
            if !event.precedes(table.key_since.as_ref()) {
                table.set_key(
                    fields
                        .as_ref()
                        .map(|fields| self.key_type(&table.key, fields)),
                    &event,
                    hashes_keys,
                );
            }
        }

        // The log also gets the columns that came and went within the samples.
        let mut sources: Vec<SourceColumn> = Vec::new();
        let mut newest_schema = None;
        let mut last = None;
        for (event, shard, (fields, _)) in self.rows.in_order() {
            if event.precedes(table.columns_since.as_ref()) || last == Some(fields) {
                continue;
            }
            let definition = self.definition(fields, &table)?;
            let checksum = fields.checksum(&definition);
            if let Some(version) =
                checksum.and_then(|checksum| table.definitions.note_lag(shard, checksum))
            {
                table.postpone_changes_after(version, event.time);
                continue;
            }
            last = Some(fields);
            if let RowFields::Typed(schema) = fields {
                newest_schema = Some(&**schema);
            }
            table.redefine(&definition, &event);
            if let Some(checksum) = checksum {
                table.definitions.adopt(shard, checksum, table.version);
            }
            sources.retain(|source| table.column(&source.field).is_none());
            sources.splice(0..0, table.columns.iter().cloned());
        }
        if let SourceKey::Present(key_type) = &table.key {
            sources.push(SourceColumn::new(KEY_FIELD, Some(key_type.clone())));
        }

        log.follow(&sources, partition_keys);
        log.adopt_units(&log.units_in(newest_schema));
        log.source_table = Some(table);
        Ok(())
    }

    fn key_type(&self, old: &SourceKey, fields: &[String]) -> ColumnType {
        let old = match old {
            SourceKey::Present(old) => Some(old),
            SourceKey::Absent | SourceKey::Dropped => None,
        };
        self.key_types.of_key(old, fields)
    }

    fn definition(
        &self,
        fields: &RowFields,
        table: &SourceTable,
    ) -> Result<TableDefinition, NoColumns> {
        let names = match fields {
            RowFields::Typed(schema) => return typed_definition(schema, table),
            RowFields::Named(names) => names.clone(),
            RowFields::Partial => {
                let takes_new = table.has_documents || table.columns.is_empty();
                let new = self
                    .row_types
                    .fields()
                    .filter(|field| takes_new && table.column(field).is_none());
                table
                    .columns
                    .iter()
                    .map(|column| column.field.clone())
                    .chain(new)
                    .take(MAX_INFERRED_COLUMNS - 1)
                    .collect()
            }
        };
        let mut columns = self.row_types.of_columns(&names, table);
        for own in change_columns() {
            if let Some(column) = columns.iter_mut().find(|column| column.field == own.name) {
                column.column_type = Some(own.column_type);
            }
        }
        Ok(TableDefinition {
            columns,
            ..TableDefinition::default()
        })
    }
}

fn typed_definition(schema: &Schema, table: &SourceTable) -> Result<TableDefinition, NoColumns> {
    let mut found = AvroColumns::default();
    found.read_zoned_times();
    found.add(schema, &[])?;
    let mut typed = found.replacing(&TableSchema::default(), []);
    typed.limit_to_microseconds();
    let units = typed.units_in([schema]);

    let mut definition = TableDefinition::default();
    for column in &typed.columns {
        let field = column.json_key();
        // An upgrade of the connector changes the fields of its `source`.
        let earlier = table
            .column(field)
            .filter(|_| field == SOURCE)
            .and_then(|earlier| earlier.column_type.as_ref());
        let column_type = earlier
            .and_then(|earlier| common(earlier, &column.column_type))
            .unwrap_or_else(|| column.column_type.clone());
        definition.columns.push(SourceColumn {
            unit: units.get(&column.name).copied(),
            ..SourceColumn::new(field, Some(column_type))
        });
    }

    let is_filled = |field: &&Field| {
        let is_required = schema
            .branches(&field.type_id)
            .iter()
            .all(|id| !matches!(schema.get(*id).kind, Kind::Null));
        is_required
            || field
                .default
                .as_ref()
                .is_some_and(|default| !default.is_null())
    };
    let fields = root_records(schema)
        .into_iter()
        .flatten()
        .flat_map(|id| schema.get(id).kind.fields());
    definition.filled = fields
        .filter(is_filled)
        .map(|field| field.name.clone())
        .collect();
    Ok(definition)
}
