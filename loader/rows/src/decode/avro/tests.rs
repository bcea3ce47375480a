//! Tests of the conversions that Java Avro lacks, and of damaged datums. See also `tests/e2e/avro`.

use arrow_array::ArrayRef;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::SchemaText;
use broker_avro::{from_json, to_json};
use broker_protocol::record::Headers;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::columns::Column;
use crate::columns::avro::AvroColumns;
use crate::decode::{Decoder, Refusal, ValueFormat};

fn parse(schema: &Value) -> Arc<Schema> {
    Arc::new(SchemaText::new(schema.to_string()).parse().unwrap())
}

fn encode(schema: &Schema, json: &str) -> Vec<u8> {
    let mut datum = Vec::new();
    from_json::encode(schema, json, &mut datum).unwrap();
    datum
}

fn decoder(writer: &Arc<Schema>, table: &TableSchema) -> Decoder {
    let format = ValueFormat::Avro {
        framing: WireFormat::Bare,
        reader: None,
    };
    let mut decoder = Decoder::for_format(&format, table).unwrap();
    assert_eq!(
        decoder.decode(&[], Headers::default()),
        Err(Refusal::Needs(SchemaId::Only))
    );
    decoder.learn(SchemaId::Only, Ok(Arc::clone(writer)));
    decoder
}

fn one_column(column_type: &str) -> TableSchema {
    TableSchema {
        columns: vec![Column::new("value", column_type.parse().unwrap())],
        ..TableSchema::default()
    }
}

/// The same values through the JSON decoder, which has its own tests.
fn from_lines(table: &TableSchema, lines: &[String]) -> Vec<ArrayRef> {
    let mut decoder = Decoder::for_json(table);
    for line in lines {
        decoder.decode_json(line.as_bytes()).unwrap();
    }
    decoder.finish().unwrap()
}

#[test]
fn units_and_scales_convert_exactly_or_make_the_record_bad() {
    let long = |name: &str| json!({"type": "long", "logicalType": name});
    let cents = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    for (writer, value, column_type, fits) in [
        (
            long("timestamp-millis"),
            r#""1969-12-31T23:59:59.999Z""#,
            "timestamp_ns",
            true,
        ),
        (
            long("timestamp-millis"),
            r#""3000-01-01T00:00:00Z""#,
            "timestamp_ns",
            false,
        ),
        (
            long("timestamp-micros"),
            r#""2026-01-01T00:00:00.001Z""#,
            "timestamp_ms",
            true,
        ),
        (
            long("timestamp-micros"),
            r#""2026-01-01T00:00:00.0001Z""#,
            "timestamp_ms",
            false,
        ),
        (long("timestamp-micros"), "5", "local_timestamp_us", false),
        (
            long("local-timestamp-millis"),
            r#""2026-01-01T12:00:00""#,
            "local_timestamp_us",
            true,
        ),
        (long("time-micros"), r#""12:00:00.5""#, "time_ms", true),
        (json!("long"), "86400000", "time_ms", false),
        (json!("long"), "2147483648", "int32", false),
        (json!("long"), "-12", "decimal(4,2)", true),
        (json!("double"), "0.5", "float32", true),
        (json!("double"), "0.1", "float32", false),
        (cents.clone(), "-1.25", "decimal(6,4)", true),
        (cents.clone(), "-1.20", "decimal(2,1)", true),
        (cents.clone(), "1.25", "decimal(2,1)", false),
        (cents, "100", "decimal(4,2)", false),
    ] {
        let (writer, table) = (parse(&writer), one_column(column_type));
        let mut decoder = decoder(&writer, &table);
        let decoded = decoder.decode(&encode(&writer, value), Headers::default());
        assert_eq!(
            decoded.is_ok(),
            fits,
            "{value} as {column_type}: {decoded:?}"
        );
        let lines = Vec::from_iter(fits.then(|| format!(r#"{{"value": {value}}}"#)));
        assert_eq!(
            decoder.finish().unwrap(),
            from_lines(&table, &lines),
            "{value} as {column_type}"
        );
    }
}

#[test]
fn json_fills_the_types_that_came_with_avro_strictly() {
    for (column_type, value) in [
        ("float32", "1e39"),
        ("time_ms", r#""12:00:00.0001""#),
        ("time_ms", r#""2026-01-01T12:00:00""#),
        ("time_us", "-1"),
        ("local_timestamp_ms", r#""2026-01-01T12:00:00+02:00""#),
        ("map<int32>", r#"{"a": 1, "\u0061": 2}"#),
        ("map<int32 not null>", r#"{"a": null}"#),
    ] {
        let mut decoder = Decoder::for_json(&one_column(column_type));
        let decoded = decoder.decode_json(format!(r#"{{"value": {value}}}"#).as_bytes());
        assert!(decoded.is_err(), "{value} as {column_type}");
        assert!(decoder.finish().unwrap()[0].is_empty());
    }
}

#[test]
fn programs_are_forgotten_and_asked_for_again_beyond_their_limit() {
    let writer = parse(&json!("int"));
    let mut decoder = decoder(&writer, &one_column("int32"));
    for id in 0..i64::try_from(MAX_KEPT_OPS).unwrap() / 2 {
        decoder.learn(SchemaId::Number(id), Err(String::new()));
    }
    assert_eq!(
        decoder.decode(&[2], Headers::default()),
        Err(Refusal::Needs(SchemaId::Only))
    );
}

fn nested_writer() -> Arc<Schema> {
    let item = json!({"type": "record", "name": "Item", "fields": [
        {"name": "tags", "type": {"type": "map", "values": ["null", "string"]}},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["A", "B"]}},
    ]});
    parse(&json!({"type": "record", "name": "R", "fields": [
        {"name": "n", "type": "long"},
        {"name": "items", "type": {"type": "array", "items": item}},
        {"name": "either", "type": ["null", "boolean", "Item", "bytes"]},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 3, "scale": 1}},
    ]}))
}

proptest! {
    /// The decoder and the printer walk a datum separately, and must agree on whatever bytes they get.
    #[test]
    fn a_damaged_datum_gives_its_printed_value_or_leaves_no_trace(
        damages in prop::collection::vec(prop::collection::vec((0..40_usize, prop_oneof![0..8_u8, any::<u8>()]), 0..3), 1..20),
    ) {
        let writer = nested_writer();
        let item = json!({"tags": {"a": "é", "b": null}, "state": "B"});
        let sound = encode(&writer, &json!({"n": 300, "items": [item, item], "either": {"Item": item}, "price": 1.5}).to_string());
        let mut columns = AvroColumns::default();
        columns.add(&writer, &[]).unwrap();
        let table = columns.replacing(&TableSchema::default(), []);
        let (mut decoder, mut lines) = (decoder(&writer, &table), Vec::new());
        for damage in damages {
            let mut datum = sound.clone();
            for (at, byte) in damage {
                datum[at % sound.len()] = byte;
            }
            let printed = to_json::datum(&writer, &datum).ok();
            let is_row = |line: &String| Decoder::for_json(&table).decode_json(line.as_bytes()).is_ok();
            let line = printed.filter(is_row);
            prop_assert_eq!(decoder.decode(&datum, Headers::default()).is_ok(), line.is_some(), "{:?}", datum);
            lines.extend(line);
        }
        prop_assert_eq!(decoder.finish().unwrap(), from_lines(&table, &lines));
    }
}
