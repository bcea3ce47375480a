//! Fuzzes JSON rows. Each line is a record. If the first line is a list of column types separated by `;`, it
//! declares the columns `a`, `b` and so on; otherwise the columns are inferred from that line.

use arrow_array::ArrayRef;
use broker_protocol::record::Headers;
use loader_rows::columns::{Column, REST, TableSchema, infer};
use loader_rows::decode::{Decoder, ValueFormat};
use serde_json::value::RawValue;

fn declared(line: &[u8]) -> Option<Vec<Column>> {
    let column = |(name, text): (char, &str)| Some(Column::new(name, text.parse().ok()?));
    ('a'..='z')
        .zip(str::from_utf8(line).ok()?.split(';'))
        .map(column)
        .collect()
}

/// Returns the columns, and the lines that became rows.
fn decode<'a>(table: &TableSchema, lines: &[&'a [u8]]) -> (Vec<ArrayRef>, Vec<&'a [u8]>) {
    let mut decoder =
        Decoder::for_format(&ValueFormat::Json, table).expect("JSON fills any columns");
    let mut taken = lines.to_vec();
    taken.retain(|line| decoder.decode(line, Headers::default()).is_ok());
    (decoder.finish().expect("valid buffers"), taken)
}

/// Checks one input.
pub fn run(input: &[u8]) {
    let lines: Vec<_> = input.split(|byte| *byte == b'\n').collect();
    let mut table =
        TableSchema::new(declared(lines[0]).unwrap_or_else(|| infer([lines[0]]).columns));
    table.rest_column = input.len().is_multiple_of(2).then(|| REST.to_owned());
    if table.validate([]).is_err() {
        return;
    }
    let (columns, taken) = decode(&table, &lines);
    for column in &columns {
        assert_eq!(column.len(), taken.len());
        column.to_data().validate_full().expect("a valid array");
    }
    for line in &taken {
        let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
        serde_json::from_slice::<&RawValue>(line).expect("only JSON becomes a row");
    }
    assert_eq!(
        decode(&table, &taken).0,
        columns,
        "a refused record has left a trace"
    );
}
