//! Turns Debezium's change event into one row: the fields of `after`, or for a delete those of `before`, followed by
//! the operation, the source's time and the whole `source`.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_avro::binary::{Malformed, Reader, put_bytes, put_long};
use broker_avro::logical::{AnyDecimal, Logical, Unit};
use broker_avro::schema::{Field, Kind, Name, Schema, Type, TypeId};
use broker_avro::to_json::{self, quote};

use super::key_check::KeyCheck;
use super::mongodb;
use crate::columns::{Column, ColumnType, OPERATION};
use crate::decode::content::{AvroDatum, Content};
use crate::decode::json::{FieldLookup, checked, lookup, members};

pub(crate) const SOURCE_TIME: &str = "_source_time";
pub(crate) const SOURCE: &str = "_source";

/// The short name of the struct in which Debezium writes a `numeric` without a fixed scale.
pub(super) const VARIABLE_DECIMAL: &str = "VariableScaleDecimal";

/// The number of event schemas that a reader keeps.
const MAX_KEPT_SCHEMAS: usize = 64;

const NO_EVENT: &str = "not one of Debezium's change events, which have `op`, `source` and the objects `before` and `after`; the envelope \"none\" loads it whole";

/// Returns the columns of a change log whose types no JSON shows.
#[must_use]
pub fn change_columns() -> Vec<Column> {
    vec![
        Column::new(OPERATION, ColumnType::String),
        Column::new(SOURCE_TIME, ColumnType::TimestampMs),
    ]
}

/// Returns a row with those fields of its connector's `source` that a snapshot may leave null. Without a schema, only a
/// value gives a field its type, and a struct gains no fields after the first run.
#[must_use]
pub fn source_example(row: &str) -> Option<String> {
    let FieldLookup::Found(connector) = lookup(row, &format!("{SOURCE}.connector")) else {
        return None;
    };
    let fields = match connector.trim_matches('"') {
        "postgresql" => r#""sequence":"","txId":0,"lsn":0"#,
        "mysql" | "mariadb" => r#""gtid":"","file":"","pos":0,"row":0,"thread":0"#,
        "sqlserver" => r#""change_lsn":"","commit_lsn":"","event_serial_no":0"#,
        "mongodb" => r#""lsid":"","txnNumber":0,"wallTime":0"#,
        "db2" => r#""change_lsn":"","commit_lsn":"""#,
        "oracle" => r#""txId":"","scn":"","commit_scn":"""#,
        _ => return None,
    };
    Some(format!(r#"{{"{SOURCE}":{{{fields}}}}}"#))
}

/// Returns true for a path into the fields that every change has beside its row.
pub(crate) fn is_change_field(path: &str) -> bool {
    matches!(
        path.split('.').next(),
        Some(OPERATION | SOURCE_TIME | SOURCE)
    )
}

#[derive(Debug, Default)]
pub(super) struct ChangeReader {
    /// The schema of the rows, by the address of the events' schema, which the entry keeps alive.
    schemas: BTreeMap<usize, (Arc<Schema>, Option<Arc<Schema>>)>,
    datum: Vec<u8>,
    json: String,
    pub(super) key_check: KeyCheck,
}

/// An Avro value other than null.
#[derive(Clone, Copy)]
pub(super) struct AvroValue<'a> {
    pub(super) schema: &'a Schema,
    pub(super) id: TypeId,
    pub(super) bytes: &'a [u8],
}

impl ChangeReader {
    pub(super) fn open<'a>(&'a mut self, content: Content<'a>) -> Result<Content<'a>, String> {
        match content {
            Content::Json(json, _) => match row_as_json(json, &mut self.json) {
                Some(()) => {
                    self.key_check.note_json(json);
                    Ok(Content::Json(self.json.as_bytes(), None))
                }
                // The decoder describes malformed JSON.
                None if checked(json).is_err() => Ok(content),
                None => Err(NO_EVENT.to_owned()),
            },
            Content::Avro(event) => {
                let address = Arc::as_ptr(event.schema).addr();
                if self.schemas.len() >= MAX_KEPT_SCHEMAS && !self.schemas.contains_key(&address) {
                    self.schemas.clear();
                }
                let derived = || {
                    (
                        Arc::clone(event.schema),
                        row_schema(event.schema).map(Arc::new),
                    )
                };
                let (_, Some(schema)) = self.schemas.entry(address).or_insert_with(derived) else {
                    // A document is text, whatever the converter.
                    let json = content.to_json().map_err(|_| NO_EVENT)?;
                    row_as_json(json.as_bytes(), &mut self.json)
                        .filter(|()| mongodb::is_document(&self.json))
                        .ok_or(NO_EVENT)?;
                    return Ok(Content::Json(self.json.as_bytes(), None));
                };
                self.datum.clear();
                row_as_avro(event, &mut self.datum, &mut self.key_check)
                    .map_err(|why| format!("not a datum of {}: {why}", event.label()))?;
                Ok(Content::Avro(AvroDatum {
                    schema,
                    bytes: &self.datum,
                    ..event
                }))
            }
            _ => Err(NO_EVENT.to_owned()),
        }
    }
}

fn row_as_json(json: &[u8], out: &mut String) -> Option<()> {
    let event = members(json)?;
    let field = |wanted: &str| {
        event
            .iter()
            .find(|(key, value)| key == wanted && *value != "null")
            .map(|(_, value)| *value)
    };
    let (operation, source) = (field("op")?, members(field("source")?.as_bytes())?);
    let document;
    let row = match (field("after"), field("before")) {
        (Some(row), _) | (None, Some(row)) if !row.starts_with('"') => row,
        // An update may have only the document before it, which is not its row.
        (None, Some(_)) if operation == "\"u\"" => "{}",
        (Some(text), _) | (None, Some(text)) => {
            document = mongodb::document(text)?;
            &document
        }
        (None, None) => "{}",
    };
    let inside = row.strip_prefix('{')?.strip_suffix('}')?.trim();
    let time = source
        .iter()
        .find(|(key, _)| key == "ts_ms")
        .map_or("null", |(_, time)| time);
    let comma = if inside.is_empty() { "" } else { "," };
    out.clear();
    out.extend([
        "{",
        inside,
        comma,
        "\"",
        OPERATION,
        "\":",
        operation,
        ",\"",
        SOURCE_TIME,
        "\":",
        time,
        ",\"",
        SOURCE,
        "\":{",
    ]);
    // A field that is always null gets no column, and would be in the rest of every row.
    for (key, value) in source.iter().filter(|(_, value)| *value != "null") {
        quote(key, out);
        out.extend([":", value, ","]);
    }
    out.truncate(out.trim_end_matches(',').len());
    out.push_str("}}");
    Some(())
}

/// Returns the only type other than null.
fn value_type(schema: &Schema, id: TypeId) -> Option<TypeId> {
    let mut branches = schema
        .branches(&id)
        .iter()
        .filter(|branch| !matches!(schema.get(**branch).kind, Kind::Null));
    branches
        .next()
        .copied()
        .filter(|_| branches.next().is_none())
}

pub(crate) fn is_variable_decimal(schema: &Schema, id: TypeId) -> bool {
    let name = value_type(schema, id).and_then(|id| schema.get(id).kind.name());
    name.is_some_and(|name| name.short() == VARIABLE_DECIMAL)
}

/// Reads a [`VARIABLE_DECIMAL`] as text with every digit.
pub(crate) fn read_variable_decimal(
    schema: &Schema,
    id: TypeId,
    from: &mut Reader<'_>,
) -> Result<String, Malformed> {
    let bytes = take_value(schema, id, from)?;
    AvroValue { schema, id, bytes }.digits()
}

/// Returns the bytes of the next value.
fn take_value<'a>(
    schema: &Schema,
    id: TypeId,
    from: &mut Reader<'a>,
) -> Result<&'a [u8], Malformed> {
    let start = from.rest();
    to_json::skip(schema, id, from)?;
    Ok(start
        .get(..start.len() - from.rest().len())
        .unwrap_or_default())
}

/// Returns a union of three records: for an event with `after`, with only `before`, and without a row.
fn row_schema(event: &Schema) -> Option<Schema> {
    let fields = event.get(value_type(event, event.root())?).kind.fields();
    let type_of = |wanted: &str| Some(fields.iter().find(|field| field.name == wanted)?.type_id);
    let row_fields = |wanted| match &event.get(value_type(event, type_of(wanted)?)?).kind {
        Kind::Record(_, fields) => Some(fields.clone()),
        _ => None,
    };
    let mut schema = event.clone();
    let mut add = |kind, logical| schema.add_type(Type { kind, logical });
    let (null, text, time) = (
        add(Kind::Null, None),
        add(Kind::String, None),
        add(Kind::Long, Some(Logical::Timestamp(Unit::Millis))),
    );
    let (text, time) = (
        add(Kind::Union(vec![null, text]), None),
        add(Kind::Union(vec![null, time]), None),
    );
    let own = [
        (OPERATION, type_of("op")?),
        (SOURCE_TIME, time),
        (SOURCE, type_of("source")?),
    ];
    let own = own.map(|(name, type_id)| Field {
        name: name.to_owned(),
        aliases: Vec::new(),
        type_id,
        default: None,
    });
    let mut records = Vec::new();
    for mut fields in [row_fields("after")?, row_fields("before")?, Vec::new()] {
        for field in fields
            .iter_mut()
            .filter(|field| is_variable_decimal(event, field.type_id))
        {
            field.type_id = text;
        }
        fields.extend_from_slice(&own);
        records.push(add(
            Kind::Record(
                Name {
                    full: "Change".to_owned(),
                    aliases: Vec::new(),
                },
                fields,
            ),
            None,
        ));
    }
    let root = add(Kind::Union(records), None);
    Some(schema.with_root(root))
}

/// Appends a datum of the [`row_schema`].
fn row_as_avro(
    event: AvroDatum<'_>,
    out: &mut Vec<u8>,
    key_check: &mut KeyCheck,
) -> Result<(), Malformed> {
    let whole = AvroValue::read(event.schema, event.schema.root(), event.bytes)?;
    let fields = whole
        .map(AvroValue::fields)
        .transpose()?
        .unwrap_or_default();
    let field = |wanted| named(event.schema, &fields, wanted);
    let (after, before) = (field("after")?, field("before")?);
    key_check.note_avro(before, after)?;

    let (branch, row) = match (after, before) {
        (after @ Some(_), _) => (0, after),
        (None, before) => (if before.is_some() { 1 } else { 2 }, before),
    };
    put_long(out, branch);
    if let Some(row) = row {
        row.copy_row(out)?;
    }
    let bytes_of = |wanted: &str| {
        fields
            .iter()
            .find(|(field, _)| field.name == wanted)
            .map_or(&[][..], |(_, bytes)| bytes)
    };
    let time = field("source")?
        .map_or(Ok(None), |source| source.field("ts_ms"))?
        .filter(|time| matches!(event.schema.get(time.id).kind, Kind::Long));
    out.extend(bytes_of("op"));
    put_long(out, time.is_some().into());
    out.extend(time.map_or(&[][..], |time| time.bytes));
    out.extend(bytes_of("source"));
    Ok(())
}

fn named<'a>(
    schema: &'a Schema,
    fields: &[(&Field, &'a [u8])],
    wanted: &str,
) -> Result<Option<AvroValue<'a>>, Malformed> {
    match fields.iter().find(|(field, _)| field.name == wanted) {
        Some((field, bytes)) => AvroValue::read(schema, field.type_id, bytes),
        None => Ok(None),
    }
}

impl<'a> AvroValue<'a> {
    fn read(schema: &'a Schema, id: TypeId, bytes: &'a [u8]) -> Result<Option<Self>, Malformed> {
        let mut from = Reader::new(bytes);
        let id = match &schema.get(id).kind {
            Kind::Union(branches) => *from.choice(branches)?,
            _ => id,
        };
        Ok((!matches!(schema.get(id).kind, Kind::Null)).then(|| Self {
            schema,
            id,
            bytes: from.rest(),
        }))
    }

    /// Appends a record, with each [`VARIABLE_DECIMAL`] as text.
    fn copy_row(self, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let is_decimal = |field: &Field| is_variable_decimal(self.schema, field.type_id);
        if !self
            .schema
            .get(self.id)
            .kind
            .fields()
            .iter()
            .any(is_decimal)
        {
            out.extend(self.bytes);
            return Ok(());
        }
        for (field, bytes) in self.fields()? {
            if !is_decimal(field) {
                out.extend(bytes);
                continue;
            }
            let decimal = Self::read(self.schema, field.type_id, bytes)?;
            put_long(out, decimal.is_some().into());
            if let Some(decimal) = decimal {
                put_bytes(out, decimal.digits()?.as_bytes());
            }
        }
        Ok(())
    }

    /// Reads a record as far as one of its fields.
    pub(super) fn field(self, wanted: &str) -> Result<Option<Self>, Malformed> {
        let mut from = Reader::new(self.bytes);
        for field in self.schema.get(self.id).kind.fields() {
            let bytes = take_value(self.schema, field.type_id, &mut from)?;
            if field.name == wanted {
                return Self::read(self.schema, field.type_id, bytes);
            }
        }
        Ok(None)
    }

    /// Returns each field of a record with its bytes.
    fn fields(self) -> Result<Vec<(&'a Field, &'a [u8])>, Malformed> {
        let (mut from, mut fields) = (Reader::new(self.bytes), Vec::new());
        for field in self.schema.get(self.id).kind.fields() {
            fields.push((field, take_value(self.schema, field.type_id, &mut from)?));
        }
        from.end()?;
        Ok(fields)
    }

    /// Returns a [`VARIABLE_DECIMAL`] as text with every digit.
    fn digits(self) -> Result<String, Malformed> {
        let fields = self.fields()?;
        let part = |wanted| {
            named(self.schema, &fields, wanted)?
                .map(|part| Reader::new(part.bytes))
                .ok_or(Malformed::Decimal)
        };
        let (scale, unscaled) = (part("scale")?.int()?, part("value")?.bytes()?);
        AnyDecimal::with_scale(scale)
            .and_then(|decimal| decimal.text(unscaled))
            .ok_or(Malformed::Decimal)
    }
}
