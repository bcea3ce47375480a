//! Record values to Arrow columns.
//!
//! ```text
//! record ─► Decoder (JSON, Avro, text or raw)
//!             ├─ one row appended to the builders, or
//!             └─ Refusal, with the builders unchanged: the record is bad, or its schema is needed
//! ```
//! A decoder is strict by construction: it reads each value in one pass along the target schema,
//! keeps no document tree and allocates nothing per record once its buffers have grown.

mod avro;
pub(crate) mod builder;
mod cursor;
mod decimal;
mod expansion;
mod format;
pub mod json;
mod leftovers;
mod object;
mod rows;
pub(crate) mod time;
mod value;

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use broker_avro::framing::SchemaId;
use broker_avro::schema::Schema;
use broker_protocol::record::Headers;
use jiff::tz::TimeZone;

use self::avro::AvroDecoder;
pub use self::format::{UnusableFormat, ValueFormat};
use self::rows::RowBuilder;
use crate::columns::TableSchema;
use crate::untaken::Untaken;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::Format;

pub(crate) use cursor::{Fault, FaultKind, JsonCursor, MAX_DEPTH};
pub(crate) use decimal::parse_decimal;

/// The reason that a record was rejected. It names the column and shows the start of the offending value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reject {
    /// One line, lower case, no offset or topic (the caller knows them).
    pub reason: String,
}

/// The reason that a record did not become a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The record is bad.
    Bad(Reject),
    /// The decoder must [learn](Decoder::learn) this schema first.
    Needs(SchemaId),
}

/// A writer schema, or the reason that every record with its id is bad.
pub type WriterSchema = Result<Arc<Schema>, String>;

/// Decodes the values of one task into the columns of one schema (without coordinates).
#[derive(Debug)]
pub struct Decoder {
    rows: RowBuilder,
    reading: FormatDecoder,
}

#[derive(Debug)]
enum FormatDecoder {
    Json,
    Avro(Box<AvroDecoder>),
    Text,
    Raw,
}

impl Decoder {
    /// Creates a decoder for the schema's columns and its rest column.
    ///
    /// # Errors
    /// The format cannot fill these columns.
    pub fn for_format(format: &ValueFormat, schema: &TableSchema) -> Result<Self, UnusableFormat> {
        format.check(schema)?;
        let reading =
            match format {
                ValueFormat::Json => FormatDecoder::Json,
                ValueFormat::Text => FormatDecoder::Text,
                ValueFormat::Raw => FormatDecoder::Raw,
                ValueFormat::Avro { framing, .. } => FormatDecoder::Avro(Box::new(
                    AvroDecoder::new(*framing, format.reader()?, schema),
                )),
            };
        let rows = RowBuilder::new(schema);
        Ok(Self { rows, reading })
    }

    /// Like [`Self::for_format`] for JSON, which can fill any columns.
    #[must_use]
    pub fn for_json(schema: &TableSchema) -> Self {
        let (rows, reading) = (RowBuilder::new(schema), FormatDecoder::Json);
        Self { rows, reading }
    }

    /// Like [`Self::decode`] for a JSON value.
    ///
    /// # Errors
    /// The reason that the record is bad.
    #[inline]
    pub fn decode_json(&mut self, value: &[u8]) -> Result<u64, Reject> {
        json::decode(&mut self.rows, value)
    }

    /// Sets the zone for times without one. The default is UTC.
    pub(crate) fn in_zone(mut self, zone: TimeZone) -> Self {
        self.rows.scratch.zone = zone;
        self
    }

    /// Lets these columns pass values that they cannot hold to the rest column, if there is one.
    pub fn mark_guessed(&mut self, schema: &TableSchema, names: &BTreeSet<String>) {
        for (index, column) in schema.columns.iter().enumerate() {
            if names.contains(&column.name) {
                self.rows.mark_guessed(index);
            }
        }
    }

    /// Appends exactly one row, or nothing. Returns the number of fields without a column, kept or dropped.
    ///
    /// # Errors
    /// See [`Refusal`]. Earlier rows are untouched.
    #[inline]
    pub fn decode(&mut self, value: &[u8], headers: Headers<'_>) -> Result<u64, Refusal> {
        let rows = &mut self.rows;
        let decoded = match &self.reading {
            FormatDecoder::Json => self.decode_json(value),
            FormatDecoder::Avro(avro) => return avro.decode(rows, value, headers),
            FormatDecoder::Raw => rows.append_whole(value),
            FormatDecoder::Text => match simdutf8::compat::from_utf8(value) {
                Ok(_) => rows.append_whole(value),
                Err(error) => Err(Reject {
                    reason: format!("not UTF-8 at byte {}", error.valid_up_to()),
                }),
            },
        };
        decoded.map_err(Refusal::Bad)
    }

    /// Answers [`Refusal::Needs`].
    pub fn learn(&mut self, id: SchemaId, writer: WriterSchema) {
        if let FormatDecoder::Avro(avro) = &mut self.reading {
            avro.learn(id, writer, &mut self.rows.scratch);
        }
    }

    pub(crate) fn forget_schemas(&mut self) {
        if let FormatDecoder::Avro(avro) = &mut self.reading {
            avro.forget();
        }
    }

    /// Returns true if the record just decoded has a value other than null that no column takes.
    #[must_use]
    pub const fn has_leftover_values(&self) -> bool {
        !self.rows.scratch.counters.hits.is_empty()
    }

    /// Counts the leftovers of the record just decoded; `sample` names the record.
    #[inline]
    pub(crate) fn count_leftovers(&mut self, sample: impl Fn() -> String) {
        self.rows.scratch.counters.count(sample);
    }

    /// Estimates the bytes by which the row just decoded may exceed its record.
    #[inline]
    pub(crate) const fn expansion(&self) -> usize {
        self.rows.row_bytes + self.rows.expansion()
    }

    /// Refuses records that expand by more than `bytes` from now on.
    pub(crate) const fn reserve(&mut self, bytes: usize) {
        self.rows.scratch.expansion.reserved = bytes;
    }

    /// Returns true if that was the reason for the last refusal.
    pub(crate) const fn exceeds_reserved(&self) -> bool {
        self.rows.exceeds_reserved()
    }

    /// Adds all leftovers counted so far to an account.
    pub(crate) fn report(&self, account: &mut Untaken) {
        self.rows.scratch.counters.report(account);
    }

    /// Appends a row of nulls, for a tombstone. Every column must be nullable.
    pub fn push_nulls(&mut self) {
        self.rows.push_nulls();
    }

    /// Rows appended since the last [`Self::finish`].
    #[must_use]
    pub const fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Bytes of the values held.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// Returns all rows, one array per column with the rest column last, and resets the decoder.
    ///
    /// # Errors
    /// Fails if Arrow rejects the buffers, which indicates a bug.
    pub fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.rows.finish()
    }
}
