//! Finds the signs in a table's events that its connector does not send what the database has.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::schema::{Field, Kind, Schema};
use broker_protocol::record::Record;

use super::partitions::SnapshotRows;
use crate::columns::avro::root_records;
use crate::columns::{MAX_INFERRED_COLUMNS, OPERATION};
use crate::decode::json::{FieldLookup, lookup, members, string_of};
use crate::decode::{
    Decoder, REQUIRED_DEFAULT, RecordPart, SOURCE, SampledRow, is_change_field, is_document,
};

/// The bytes of a decimal with 28 digits. Longer base64 is rather a token or a digest.
const MAX_DECIMAL_BYTES: usize = 12;

/// The way in which a column's values may differ from those in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColumnSign {
    /// Snapshots have it, and changes do not, as with a generated column.
    OnlyInSnapshots,
    /// It was added without a default, but updates show one value in the older rows.
    FilledWithoutDefault,
    /// It may be null and has a default, and the converter writes defaults for nulls.
    DefaultForNull,
    /// It has no schema, and its values are short bytes in base64.
    Base64,
}

/// The evidence of one table's records so far.
#[derive(Debug, Default)]
pub struct ConnectorSurvey {
    columns: BTreeMap<String, ColumnEvidence>,
    /// The last row of each key, by the hash of that key.
    rows: HashMap<u64, SeenRow>,
    /// The fields of the last row.
    fields: Arc<[String]>,
    schema: Option<Arc<Schema>>,
    /// The timestamp of the newest insert, update or delete, and whether its converter has written a default for a null.
    newest_change: (i64, bool),
    is_postgresql: bool,
    pub snapshot: SnapshotRows,
}

#[derive(Debug)]
struct SeenRow {
    fields: Arc<[String]>,
    values: u64,
}

#[derive(Debug, Default)]
struct ColumnEvidence {
    in_snapshots: Presence,
    in_changes: Presence,
    /// What the newest schema with this column says.
    default: ColumnDefault,
    /// The hashes of up to two values with which it first appears in the rows of known keys.
    first_values: HashSet<u64>,
    /// The number of those rows in which it is not null, and in which other values have changed too.
    filled_rows: u64,
    /// True if a value has padding or other marks of base64.
    has_base64: bool,
    has_other_values: bool,
}

#[derive(Debug, Default)]
struct Presence {
    has_value: bool,
    is_ever_present: bool,
    is_ever_absent: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum ColumnDefault {
    #[default]
    None,
    /// It has a default, and may be null.
    Optional,
    /// It cannot be null.
    Required,
}

type Members<'a> = [(Cow<'a, str>, &'a str)];

fn hash_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl ColumnDefault {
    fn of(schema: &Schema, field: &Field) -> Self {
        let mut branches = schema.branches(&field.type_id).iter();
        let is_nullable = branches.any(|id| matches!(schema.get(*id).kind, Kind::Null));
        match field.default.as_ref().filter(|default| !default.is_null()) {
            Some(default) if is_nullable && default != REQUIRED_DEFAULT => Self::Optional,
            None if is_nullable => Self::None,
            _ => Self::Required,
        }
    }
}

impl ColumnEvidence {
    fn add_untyped(&mut self, json: &str) {
        // A decimal without a fixed scale is an object.
        let has_scale = matches!(lookup(json, "scale"), FieldLookup::Found(_));
        let text = match lookup(json, "value") {
            FieldLookup::Found(inner) if has_scale => string_of(inner),
            _ => string_of(json),
        };
        let is_short = |bytes: Vec<u8>| (1..=MAX_DECIMAL_BYTES).contains(&bytes.len());
        match text.filter(|text| STANDARD.decode(&**text).is_ok_and(is_short)) {
            Some(text) => self.has_base64 |= has_scale || text.ends_with('='),
            None => self.has_other_values = true,
        }
    }
}

impl ConnectorSurvey {
    /// Takes the next record, with a decoder that renders its value. It ignores any that has no row.
    pub fn add(&mut self, record: &Record<'_>, decoder: &mut Decoder) {
        let Some(value) = RecordPart::Value.of(record) else {
            return;
        };
        let schema = match decoder.schema_or_json(value) {
            Ok(SampledRow::Typed(schema)) => Some(Arc::clone(schema)),
            _ => None,
        };
        if let Ok(json) = decoder.render(value)
            && !is_document(&json)
        {
            self.add_event((record.timestamp, record.key.map(hash_of)), &json, schema);
        }
    }

    fn add_event(
        &mut self,
        (timestamp_ms, key): (i64, Option<u64>),
        json: &str,
        schema: Option<Arc<Schema>>,
    ) {
        let text = |path: &str| match lookup(json, path) {
            FieldLookup::Found(value) => value.trim_matches('"'),
            _ => "",
        };
        let source = |field: &str| text(&format!("{SOURCE}.{field}"));
        let mut row = members(json.as_bytes()).unwrap_or_default();
        row.retain(|(field, _)| !is_change_field(field));
        row.truncate(MAX_INFERRED_COLUMNS);

        let operation = text(OPERATION);
        self.is_postgresql |= source("connector") == "postgresql";
        self.snapshot.has_changes |= operation != "r";
        if operation != "r" && timestamp_ms >= self.newest_change.0 {
            // Debezium leaves this field null in a change, and its default is "false".
            self.newest_change = (timestamp_ms, source("snapshot") == "false");
        }

        match operation {
            "r" if self.is_postgresql => {
                self.snapshot.add(
                    source("table"),
                    source("lsn"),
                    hash_of((source("lsn"), &row)),
                );
            }
            "r" | "c" | "u" => {}
            _ => {
                key.and_then(|key| self.rows.remove(&key));
                return;
            }
        }

        self.add_values(&row, operation == "r", schema.is_some());
        if let Some(schema) = schema {
            self.add_schema(schema);
        }
        if let Some(key) = key {
            self.follow_row(key, &row, operation == "u");
        }
    }

    fn add_values(&mut self, row: &Members<'_>, is_read: bool, has_schema: bool) {
        if !self.fields.iter().eq(row.iter().map(|(field, _)| field)) {
            self.fields = row.iter().map(|(field, _)| field.to_string()).collect();
            for field in self.fields.iter() {
                if self.columns.len() < MAX_INFERRED_COLUMNS {
                    self.columns.entry(field.clone()).or_default();
                }
            }
        }

        let values: HashMap<&str, &str> =
            row.iter().map(|(field, json)| (&**field, *json)).collect();
        for (field, column) in &mut self.columns {
            let presence = match is_read {
                true => &mut column.in_snapshots,
                false => &mut column.in_changes,
            };
            presence.is_ever_present |= values.contains_key(&**field);
            match values.get(&**field) {
                None => presence.is_ever_absent = true,
                Some(&"null") => {}
                Some(json) => {
                    presence.has_value = true;
                    column.has_other_values |= has_schema;
                    if !column.has_other_values {
                        column.add_untyped(json);
                    }
                }
            }
        }
    }

    fn add_schema(&mut self, schema: Arc<Schema>) {
        if self
            .schema
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &schema))
        {
            return;
        }
        let records = root_records(&schema).into_iter().flatten();
        for field in records.flat_map(|id| schema.get(id).kind.fields()) {
            if let Some(column) = self.columns.get_mut(&field.name) {
                column.default = ColumnDefault::of(&schema, field);
            }
        }
        self.schema = Some(schema);
    }

    /// Notes the columns that an update has, and that the earlier row of its key lacks.
    fn follow_row(&mut self, key: u64, row: &Members<'_>, is_update: bool) {
        let seen = SeenRow {
            fields: Arc::clone(&self.fields),
            values: hash_of(row),
        };
        let Some(earlier) = self.rows.insert(key, seen).filter(|_| is_update) else {
            return;
        };
        // A database adds its columns at the end. Any other difference may be a rename.
        let Some((kept, added)) = row
            .split_at_checked(earlier.fields.len())
            .filter(|_| self.fields.starts_with(&earlier.fields))
        else {
            return;
        };

        for (field, json) in added {
            if let Some(column) = self.columns.get_mut(&**field) {
                if column.first_values.len() < 2 {
                    column.first_values.insert(hash_of(json));
                }
                column.filled_rows += u64::from(*json != "null" && hash_of(kept) != earlier.values);
            }
        }
    }

    fn shows(&self, sign: ColumnSign, field: &String, column: &ColumnEvidence) -> bool {
        let is_present = self.fields.contains(field);
        match sign {
            ColumnSign::OnlyInSnapshots => {
                // A column that only changes have may be the same one under a new name.
                let is_new = |other: &ColumnEvidence| {
                    other.in_changes.has_value && !other.in_snapshots.is_ever_present
                };
                self.is_postgresql
                    && column.in_snapshots.has_value
                    && !column.in_snapshots.is_ever_absent
                    && column.in_changes.is_ever_absent
                    && !column.in_changes.has_value
                    && !self.columns.values().any(is_new)
            }
            ColumnSign::FilledWithoutDefault => {
                is_present
                    && !column.in_snapshots.is_ever_present
                    && column.default == ColumnDefault::None
                    && column.first_values.len() == 1
                    && column.filled_rows > 1
                    && self.rows.values().any(|row| !row.fields.contains(field))
            }
            ColumnSign::DefaultForNull => {
                let (_, replaces_nulls) = self.newest_change;
                is_present && replaces_nulls && column.default == ColumnDefault::Optional
            }
            ColumnSign::Base64 => is_present && column.has_base64 && !column.has_other_values,
        }
    }

    /// Returns each sign that the records show, with its fields.
    #[must_use]
    pub fn signs(&self) -> Vec<(ColumnSign, Vec<&str>)> {
        let with_fields = |sign| {
            let shown = self
                .columns
                .iter()
                .filter(|(field, column)| self.shows(sign, field, column));
            let fields = Vec::from_iter(shown.map(|(field, _)| field.as_str()));
            (!fields.is_empty()).then_some((sign, fields))
        };
        let all = [
            ColumnSign::OnlyInSnapshots,
            ColumnSign::FilledWithoutDefault,
            ColumnSign::DefaultForNull,
            ColumnSign::Base64,
        ];
        all.into_iter().filter_map(with_fields).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Takes a list of operations and rows, whose key is `id`.
    fn signs(events: &Value) -> Vec<ColumnSign> {
        let mut survey = ConnectorSurvey::default();
        for event in events.as_array().unwrap() {
            let mut row = event[1].clone();
            row[OPERATION] = event[0].clone();
            row[SOURCE] = json!({"connector": "postgresql"});
            survey.add_event((0, row["id"].as_u64()), &row.to_string(), None);
        }
        survey.signs().into_iter().map(|(sign, _)| sign).collect()
    }

    #[test]
    fn a_generated_column_is_told_from_one_that_was_renamed_or_dropped() {
        let read = json!(["r", {"id": 1, "n": 2}]);
        let without = json!(["u", {"id": 1}]);
        let emptied = json!(["u", {"id": 1, "n": null}]);
        assert_eq!(
            signs(&json!([read, without, read, emptied])),
            [ColumnSign::OnlyInSnapshots]
        );

        assert_eq!(signs(&json!([read, emptied])), []);
        assert_eq!(signs(&json!([read, ["u", {"id": 1, "renamed": 2}]])), []);
        assert_eq!(signs(&json!([read, ["u", {"id": 1, "n": 3}], without])), []);
        assert_eq!(signs(&json!([read, without, ["r", {"id": 1}]])), []);
    }

    #[test]
    fn a_dropped_default_is_told_from_updates_that_fill_a_column() {
        let after = |updates: &[(u64, u64, u64)]| {
            let inserts = (1..4).map(|id| json!(["c", {"id": id, "n": 0}]));
            let updates = updates
                .iter()
                .map(|(id, n, z)| json!(["u", {"id": id, "n": n, "z": z}]));
            signs(&inserts.chain(updates).collect())
        };
        assert_eq!(
            after(&[(1, 1, 7), (2, 1, 7)]),
            [ColumnSign::FilledWithoutDefault]
        );

        assert_eq!(after(&[(1, 1, 7)]), []);
        assert_eq!(after(&[(1, 0, 7), (2, 0, 7)]), []);
        assert_eq!(after(&[(1, 1, 7), (2, 1, 8)]), []);
        assert_eq!(after(&[(1, 1, 7), (2, 1, 7), (3, 1, 7)]), []);
    }

    #[test]
    fn decimals_are_told_from_words_and_tokens() {
        for (values, is_shown) in [
            (json!(["fQ==", "AYag", null]), true),
            (json!([{"scale": 2, "value": "AYag"}]), true),
            (json!(["open", "paid"]), false),
            (json!(["fQ==", "text with spaces"]), false),
            (json!(["AAECAwQFBgcICQoLDA0ODw=="]), false),
            (json!([{"scale": 2, "value": 5}]), false),
        ] {
            let rows = values.as_array().unwrap().iter();
            let events = rows
                .map(|value| json!(["c", {"id": 1, "a": value}]))
                .collect();
            assert_eq!(signs(&events) == [ColumnSign::Base64], is_shown, "{values}");
        }
    }
}
