//! Compares the row before a change with the row after it and with the record's key. A change log does not store that
//! row for an update, so only its load can tell that an event has left a row under another key.

use broker_avro::binary::{Malformed, Reader};
use broker_avro::schema::Kind;
use broker_avro::to_json;

use super::debezium::AvroValue;
use super::placeholders::is_placeholder_text;
use crate::decode::json::{members, string_of};

/// The fields that identify a row, and their values in the last event.
#[derive(Debug, Default)]
pub(in crate::decode) struct KeyCheck {
    /// It is empty if nothing is checked.
    pub(in crate::decode) fields: Vec<String>,
    /// Those that are not null before the change.
    values: Vec<KeyValue>,
}

/// One field, as JSON.
#[derive(Debug)]
struct KeyValue {
    field: String,
    before: String,
    after: Option<String>,
    /// False for a time, a decimal and other types that the key's converter may spell differently.
    is_plain: bool,
}

fn field_of<'a>(object: &'a [u8], wanted: &str) -> Option<&'a str> {
    let (_, value) = members(object)?
        .into_iter()
        .find(|(key, _)| key == wanted)?;
    Some(value).filter(|value| *value != "null")
}

fn as_json(value: AvroValue<'_>) -> Result<String, Malformed> {
    let (mut from, mut json) = (Reader::new(value.bytes), String::new());
    to_json::print(value.schema, value.id, &mut from, &mut json)?;
    Ok(json)
}

impl KeyCheck {
    pub(in crate::decode) fn note_json(&mut self, event: &[u8]) {
        self.values.clear();
        if self.fields.is_empty() || event.starts_with(br#"{"before":null"#) {
            return;
        }

        let event = members(event).unwrap_or_default();
        let value = |row: &str, field: &str| {
            let (_, row) = event.iter().find(|(key, _)| key == row)?;
            field_of(row.as_bytes(), field).map(str::to_owned)
        };
        self.values.extend(self.fields.iter().filter_map(|field| {
            Some(KeyValue {
                before: value("before", field)?,
                after: value("after", field),
                field: field.clone(),
                is_plain: true,
            })
        }));
    }

    pub(super) fn note_avro(
        &mut self,
        before: Option<AvroValue<'_>>,
        after: Option<AvroValue<'_>>,
    ) -> Result<(), Malformed> {
        self.values.clear();
        let Some(before) = before else { return Ok(()) };

        for field in &self.fields {
            let Some(old) = before.field(field)? else {
                continue;
            };
            let new = after.map_or(Ok(None), |row| row.field(field))?;
            let kind = &old.schema.get(old.id).kind;
            self.values.push(KeyValue {
                field: field.clone(),
                before: as_json(old)?,
                after: new.map(as_json).transpose()?,
                is_plain: matches!(kind, Kind::Int | Kind::Long | Kind::String)
                    && old.schema.time_of(old.id).is_none(),
            });
        }
        Ok(())
    }

    /// Returns a field in which the last event contradicts itself. `key` is the JSON of its record's key.
    pub(in crate::decode) fn contradicted_field(&self, key: &str) -> Option<&str> {
        let is_contradicted = |value: &&KeyValue| {
            let has_changed =
                |after: &String| *after != value.before && !is_placeholder_text(after);
            let is_other = |in_key| value.is_plain && is_other_value(in_key, &value.before);
            value.after.as_ref().is_some_and(has_changed)
                || field_of(key.as_bytes(), &value.field).is_some_and(is_other)
        };
        Some(&self.values.iter().find(is_contradicted)?.field)
    }
}

/// Returns true if two integers or two texts differ, unless the connector may have masked, hashed or cut the text in the
/// row. It does none of that to a key.
fn is_other_value(in_key: &str, in_row: &str) -> bool {
    if let (Ok(one), Ok(other)) = (in_key.parse::<i64>(), in_row.parse::<i64>()) {
        return one != other;
    }
    let Some((in_key, in_row)) = string_of(in_key).zip(string_of(in_row)) else {
        return false;
    };
    let is_hidden = in_row.bytes().all(|byte| byte == b'*')
        || (in_row.len() >= 8 && in_row.bytes().all(|byte| byte.is_ascii_hexdigit()));
    !is_hidden && !in_key.starts_with(&*in_row)
}

#[cfg(test)]
mod tests {
    use broker_protocol::record::Headers;
    use serde_json::{Value, json};

    use crate::columns::{Column, ColumnType, KEY_FIELD, TableSchema};
    use crate::decode::{Decoder, Envelope, ValueFormat};

    /// Judges an event without and with a schema, which must agree.
    fn is_contradicted(key: &Value, before: &Value, after: &Value) -> bool {
        let row = |id: &Value| (!id.is_null()).then(|| json!({"id": id}));
        let payload = json!({"before": row(before), "after": row(after), "source": {}, "op": "u"});
        let kind = if before.is_string() {
            "string"
        } else {
            "int32"
        };
        let typed = |name| json!({"field": name, "type": "struct", "fields": [{"field": "id", "type": kind}]});
        let schema = json!({"type": "struct", "fields": [
            typed("before"), typed("after"),
            {"field": "source", "type": "struct", "fields": []}, {"field": "op", "type": "string"},
        ]});

        let [plain, typed] = [
            json!(payload),
            json!({"schema": schema, "payload": payload}),
        ]
        .map(|event| {
            let table = TableSchema::new(
                ["id", KEY_FIELD]
                    .map(|name| Column::new(name, ColumnType::Json))
                    .into(),
            );
            let mut decoder =
                Decoder::for_format(&ValueFormat::Json.inside(Envelope::Debezium), &table)
                    .unwrap()
                    .checking_key(vec!["id".to_owned()]);
            decoder.set_key(&json!({"id": key}).to_string());
            decoder
                .decode(event.to_string().as_bytes(), Headers::default())
                .unwrap();
            decoder.contradicted_key_field().is_some()
        });
        assert_eq!(plain, typed);
        plain
    }

    #[test]
    fn only_another_value_before_the_change_is_a_contradiction() {
        for (values, expected) in [
            (json!([1, null, 1]), false),
            (json!([1, 1, 1]), false),
            (json!([1, 1, null]), false),
            (json!([1, 2, 1]), true),
            (json!([1, 2, null]), true),
            (json!(["ann", "bob", null]), true),
            (json!(["ann", "***", null]), false),
            (json!(["ann", "an", "an"]), false),
            (json!(["ann", "05f3a9c1", null]), false),
            (json!(["1970-01-02", 1, null]), false),
        ] {
            assert_eq!(
                is_contradicted(&values[0], &values[1], &values[2]),
                expected,
                "{values}"
            );
        }
    }
}
