//! Fuzzes Avro schemas and data. The input is a writer schema, a reader schema that may be empty, and datums, all
//! separated by the byte 0xfe, which no UTF-8 text contains.

use std::sync::Arc;

use broker_avro::binary::Reader;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::{Schema, SchemaText, normalised, parse_json};
use broker_avro::{compatibility, from_json, to_json};
use broker_protocol::record::Headers;
use loader_rows::columns::TableSchema;
use loader_rows::columns::avro::{AvroColumns, record_types};
use loader_rows::decode::{Decoder, ValueFormat};

/// Parses a schema. Its JSON is read as `serde_json` reads it, and it can read its own data.
fn schema(bytes: &[u8]) -> Option<(SchemaText, Schema)> {
    let text = SchemaText::new(str::from_utf8(bytes).ok()?);
    if let Ok(strict) = serde_json::from_str::<serde_json::Value>(&text.text) {
        assert_eq!(parse_json(&text.text), Ok(strict));
    }
    let schema = text.parse().ok()?;
    drop((normalised(&text.text), text.inlined(), schema.fingerprint()));
    if let Err(obstacle) = compatibility::check(&schema, &schema) {
        assert!(
            obstacle.contains("the limit"),
            "a schema cannot read itself: {obstacle}"
        );
    }
    Some((text, schema))
}

/// Printing and skipping agree on the end of a datum, and the printed JSON can be encoded without a panic.
fn print(writer: &Schema, datum: &[u8]) {
    let Ok(json) = to_json::datum(writer, datum) else {
        return;
    };
    let mut from = Reader::new(datum);
    assert_eq!(
        to_json::skip(writer, writer.root(), &mut from).and(from.end()),
        Ok(())
    );
    serde_json::from_str::<&serde_json::value::RawValue>(&json).expect("JSON");
    drop(from_json::encode(writer, &json, &mut Vec::new()));
}

/// Decodes into the columns that a load would derive. A refused datum leaves no trace in them.
fn load(writer: Schema, reader: Option<(SchemaText, Schema)>, datums: &[&[u8]]) -> Option<()> {
    let (text, reader) = reader.unzip();
    let (mut base, mut columns) = (TableSchema::default(), AvroColumns::default());
    base.record_types = record_types(reader.as_ref().unwrap_or(&writer));
    columns
        .add(reader.as_ref().unwrap_or(&writer), &base.record_types)
        .ok()?;
    let table = match reader {
        Some(_) => columns.replacing(&base, []),
        None => columns.growing(&base, []),
    };
    table.validate([]).ok()?;
    let format = ValueFormat::Avro {
        framing: WireFormat::Bare,
        reader: text,
    };
    let mut decoder = Decoder::for_format(&format, &table).ok()?;
    decoder.learn(SchemaId::Only, Ok(Arc::new(writer)));
    let taken = datums
        .iter()
        .filter(|datum| decoder.decode(datum, Headers::default()).is_ok());
    let rows = taken.count();
    for column in decoder.finish().expect("valid buffers") {
        assert_eq!(column.len(), rows);
        column.to_data().validate_full().expect("a valid array");
    }
    Some(())
}

/// Checks one input.
pub fn run(input: &[u8]) {
    let parts: Vec<_> = input.split(|byte| *byte == 0xfe).collect();
    let [writer, reader, datums @ ..] = parts.as_slice() else {
        return;
    };
    let Some((_, writer)) = schema(writer) else {
        return;
    };
    let reader = schema(reader);
    if let Some((_, reader)) = &reader {
        drop(compatibility::check(reader, &writer));
    }
    let datums = &datums[..datums.len().min(8)];
    datums.iter().for_each(|datum| print(&writer, datum));
    load(writer, reader, datums);
}
