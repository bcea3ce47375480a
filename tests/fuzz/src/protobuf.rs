//! Fuzzes Protobuf schemas and messages. The input is the text of a schema and messages of its first type, all separated
//! by the byte 0xfe, which no UTF-8 text contains.

use broker_avro::budget::Budget;
use broker_protocol::record::Headers;
use broker_schema::protobuf::{to_json, wire};
use broker_schema::{Language, ParsedSchema, SchemaBundle};
use loader_rows::columns::{TableSchema, protobuf};
use loader_rows::decode::{Decoder, ProtobufFormat, ValueFormat};

/// Decodes into the columns that a load would derive. A refused message leaves no trace in them, and a row can be printed.
fn load(text: &[u8], messages: &[&[u8]]) -> Option<()> {
    let text = str::from_utf8(text).ok()?.to_owned();
    let bundle = SchemaBundle::new(Language::Protobuf, text, Vec::new());
    let parsed = bundle.parse().ok()?;
    if let Err(obstacle) = parsed.can_read(&parsed, &mut Budget::default()) {
        assert!(
            obstacle.contains("the limit"),
            "a schema cannot read itself: {obstacle}"
        );
    }
    let ParsedSchema::Protobuf(schema) = parsed else {
        return None;
    };
    let (id, mut table) = (schema.at_indexes(&[0]).ok()?, TableSchema::default());
    table.rest_column = Some("_rest".to_owned());
    let table = table.grown_by(protobuf::columns(&schema, id).ok()?, []);
    table.validate([]).ok()?;
    let mut format = ProtobufFormat::default();
    (format.reader, format.message) = (Some(bundle), Some(schema.message(id).name.clone()));
    let mut decoder = Decoder::for_format(&ValueFormat::Protobuf(format), &table).ok()?;
    let mut rows = 0;
    for message in messages {
        let printed = to_json::message(&schema, id, message);
        if let Ok(json) = &printed {
            serde_json::from_str::<&serde_json::value::RawValue>(json).expect("JSON");
        }
        if decoder.decode(message, Headers::default()).is_ok() {
            assert!(printed.is_ok(), "a row cannot be printed: {printed:?}");
            rows += 1;
        }
    }
    for column in decoder.finish().expect("valid buffers") {
        assert_eq!(column.len(), rows);
        column.to_data().validate_full().expect("a valid array");
    }
    Some(())
}

/// Checks one input.
pub fn run(input: &[u8]) {
    let parts: Vec<_> = input.split(|byte| *byte == 0xfe).take(9).collect();
    if let [text, messages @ ..] = parts.as_slice() {
        load(text, messages);
        for message in messages {
            assert!(!wire::unknown_has_number(message, &|_| false));
        }
    }
}
