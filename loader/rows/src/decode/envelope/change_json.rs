//! Decodes Debezium's JSON without a schema in one pass.
//!
//! It takes the events that Debezium writes, into columns as they are inferred. Any other event, and any fault, is left to
//! the [general reader](super::debezium), which first copies the row out of the event. Both give the same row.

use super::debezium::{SOURCE, SOURCE_TIME};
use crate::columns::OPERATION;
use crate::decode::JsonCursor;
use crate::decode::builder::Values;
use crate::decode::object::{ObjectBuilder, Scratch, UnknownNulls};
use crate::decode::rows::RowBuilder;

const EVENT_START: &[u8] = br#"{"before":"#;

/// The positions of the columns that every change has beside its row.
#[derive(Debug, Clone, Copy)]
pub(in crate::decode) struct ChangeColumns {
    operation: usize,
    time: usize,
    source: usize,
    /// The position of `ts_ms` within the source.
    time_in_source: usize,
}

impl ChangeColumns {
    pub(in crate::decode) fn find(columns: &ObjectBuilder) -> Option<Self> {
        let source = columns.position_of(SOURCE)?;
        let Values::Struct(inner) = &columns.fields.get(source)?.column.values else {
            return None;
        };
        Some(Self {
            operation: columns.position_of(OPERATION)?,
            time: columns.position_of(SOURCE_TIME)?,
            source,
            time_in_source: inner.object.position_of("ts_ms")?,
        })
    }

    /// Appends an event's row and returns its number of unknown fields, or else changes nothing.
    #[inline(never)]
    pub(in crate::decode) fn decode(self, rows: &mut RowBuilder, event: &[u8]) -> Option<u64> {
        let mut cursor = JsonCursor::new(event.strip_prefix(EVENT_START)?).ok()?;
        rows.append_sparse(event.len(), |columns, scratch| {
            self.read_event(columns, scratch, &mut cursor)
                .ok_or_else(String::new)
        })
        .ok()
    }

    fn read_event(
        self,
        columns: &mut ObjectBuilder,
        scratch: &mut Scratch,
        cursor: &mut JsonCursor<'_>,
    ) -> Option<()> {
        cursor.skip_space();
        let mut before = cursor.clone();
        cursor.skip_value(1).ok()?;
        expect_key(cursor, b"\"after\":")?;
        let row = if cursor.accept_all(b"null") {
            &mut before
        } else {
            &mut *cursor
        };
        if row.peek() != Some(b'{') {
            return None;
        }
        columns
            .read_members(row, scratch, 0, UnknownNulls::Leftover)
            .ok()?;

        expect_key(cursor, b"\"source\":")?;
        let mut time = self.read_source(columns, scratch, cursor)?;
        let rest_end = scratch.rest.len();
        columns.member(self.time, &mut time, scratch, 0, 0).ok()?;

        let mut has_operation = false;
        while cursor.accept_separator(b',') {
            let key = cursor.plain_string()?;
            if !cursor.accept_separator(b':') {
                return None;
            }
            match key {
                b"op" if cursor.peek() == Some(b'"') => {
                    columns.member(self.operation, cursor, scratch, 0, 0).ok()?;
                    has_operation = true;
                }
                b"op" | b"before" | b"after" => return None,
                _ => cursor.skip_value(1).ok()?,
            }
        }
        let has_ended = cursor.accept(b'}') && cursor.peek().is_none();
        if !has_operation || !has_ended || scratch.rest.len() > rest_end {
            return None;
        }
        columns.close_row(cursor, scratch, 0).ok()
    }

    /// Reads the value of `source`, and returns a cursor at its time.
    fn read_source<'a>(
        self,
        columns: &mut ObjectBuilder,
        scratch: &mut Scratch,
        cursor: &mut JsonCursor<'a>,
    ) -> Option<JsonCursor<'a>> {
        let row = columns.len();
        let column = &mut columns.fields.get_mut(self.source)?.column;
        if cursor.peek() != Some(b'{') || !column.pad_to(row) {
            return None;
        }
        let Values::Struct(source) = &mut column.values else {
            return None;
        };
        let source = &mut source.object;
        let leftover = scratch.rest.len();
        source
            .read_members(cursor, scratch, 1, UnknownNulls::Ignored)
            .ok()?;
        source.close_row(cursor, scratch, leftover).ok()?;
        scratch.rest.name(0, leftover, SOURCE);

        let field = source
            .fields
            .get(self.time_in_source)
            .filter(|field| field.column.len() > row)?;
        let mut time = cursor.clone();
        time.seek(field.key_at);
        column.mark_valid();
        (time.accept_all(b"\"ts_ms\"") && time.accept_separator(b':')).then_some(time)
    }
}

/// Moves to the value of the next member, which must have this key.
#[inline(always)]
fn expect_key(cursor: &mut JsonCursor<'_>, key_and_colon: &[u8]) -> Option<()> {
    (cursor.accept_separator(b',') && cursor.accept_all(key_and_colon)).then(|| cursor.skip_space())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use broker_protocol::record::Headers;
    use proptest::prelude::*;
    use proptest::sample::select;

    use crate::columns::{Column, TableSchema};
    use crate::decode::{Decoder, Envelope, ValueFormat};

    const ROWS: &[&str] = &[
        "null",
        "{}",
        r#"{"id":1,"name":"a"}"#,
        r#"{"name":"b"}"#,
        r#"{"id":"x","new":[1],"none":null}"#,
        r#"{"id":1,"id":2}"#,
        r#"{"_op":"c"}"#,
        r#""{\"id\":3}""#,
        "[]",
        "{",
    ];
    const SOURCES: &[&str] = &[
        r#"{"ts_ms":5,"db":"a","xmin":null}"#,
        r#"{"db":7,"ts_ms":6,"lsn":8}"#,
        r#"{"ts_ms":null}"#,
        r#"{"ts_ms":"x"}"#,
        "{}",
        "null",
    ];
    const ENDS: &[&str] = &[
        r#","op":"u","ts_ms":9}"#,
        r#","transaction":{},"op":"d"}"#,
        r#","op":"c","op":"d"}"#,
        r#","op":null}"#,
        r#","op":"c"} 1"#,
        "}",
    ];

    fn decoder() -> Decoder {
        let columns = [
            ("id", "int64"),
            ("name", "string"),
            ("_op", "string"),
            ("_source_time", "timestamp_ms"),
            ("_source", "struct<ts_ms: int64, db: string>"),
        ];
        let mut schema = TableSchema::new(
            columns
                .map(|(name, kind)| Column::new(name, kind.parse().unwrap()))
                .into(),
        );
        schema.rest_column = Some("_rest".to_owned());
        let mut decoder =
            Decoder::for_format(&ValueFormat::Json.inside(Envelope::Debezium), &schema).unwrap();
        decoder.mark_guessed(
            &schema,
            &BTreeSet::from(columns.map(|(name, _)| name.to_owned())),
        );
        decoder
    }

    #[test]
    fn a_usual_event_takes_one_pass() {
        let mut decoder = decoder();
        let event =
            br#"{"before":null,"after":{"id":1},"source":{"ts_ms":5,"xmin":null},"op":"c"}"#;
        assert_eq!(
            decoder.changes.unwrap().decode(&mut decoder.rows, event),
            Some(0)
        );
    }

    proptest! {
        #[test]
        fn the_general_reader_gives_the_same_rows(
            events in prop::collection::vec((select(ROWS), select(ROWS), select(SOURCES), select(ENDS)), 50),
        ) {
            let [mut direct, mut general] = [decoder(), decoder()];
            general.changes = None;
            for (before, after, source, end) in events {
                let event = format!(r#"{{"before":{before},"after":{after},"source":{source}{end}"#);
                let decode = |decoder: &mut Decoder| decoder.decode(event.as_bytes(), Headers::default());
                prop_assert_eq!(decode(&mut direct), decode(&mut general), "{}", &event);
            }
            prop_assert_eq!(direct.finish().unwrap(), general.finish().unwrap());
        }
    }
}
