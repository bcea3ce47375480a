//! Record values to Arrow columns.
//!
//! ```text
//! record ─► content: without framing and envelope ─► JSON, Avro, Protobuf, a line, text or raw
//!             ├─ one row appended to the builders, or the same as JSON, or
//!             └─ Refusal, with the builders unchanged: the record is bad, or its schema is needed
//! ```
//! A decoder is strict by construction: it reads each value in one pass along the target schema,
//! and keeps no document tree. For plain JSON and Avro, it allocates nothing per record once its buffers have grown.

mod appearance;
mod avro;
#[doc(hidden)]
pub mod avro_file;
pub(crate) mod builder;
mod coercion;
mod content;
mod cursor;
mod decimal;
mod envelope;
mod expansion;
mod format;
mod infinity;
pub mod json;
mod leftovers;
mod leniency;
mod lines;
pub(crate) mod no_value;
mod object;
mod plain_members;
mod protobuf;
mod rows;
mod scalar;
mod scanning;
mod shadowed;
pub(crate) mod time;
pub(crate) mod time_spellings;
mod validity;
mod value;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::Schema;
use broker_protocol::record::Headers;
use jiff::tz::TimeZone;

use self::avro::AvroDecoder;
use self::content::{Content, ContentReader};
use self::envelope::{ChangeColumns, KeyCheck};
use self::lines::LineDecoder;
use self::protobuf::ProtobufDecoder;
use self::rows::RowBuilder;
use crate::columns::avro::TYPE_FIELD;
use crate::columns::{KEY_FIELD, PathLayout, TableSchema};
use crate::untaken::Untaken;
pub use broker_schema::{Language, ParsedSchema, SchemaBundle};

pub use self::appearance::Appearance;
pub(crate) use self::coercion::number_in;
pub use self::content::{Payload, RecordPart, RowSchema};
pub use self::envelope::{Envelope, change_columns};
pub(crate) use self::envelope::{
    REQUIRED_DEFAULT, SOURCE, SOURCE_TIME, count_placeholders, is_change_field, is_document,
    is_document_date, is_placeholder, is_variable_decimal, restore_placeholders,
};
#[doc(hidden)]
pub use self::envelope::{is_document_event, is_null_payload, needs_envelope, source_example};
pub use self::format::{ProtobufFormat, UnusableFormat, ValueFormat};
pub(crate) use self::infinity::is_infinite_number;
pub use self::leniency::Leniency;
pub(crate) use self::leniency::NON_FINITE;
#[doc(hidden)]
pub use self::lines::{DelimitedCell, DelimitedSplitter, QuoteError, is_number, to_iso};
pub use self::lines::{LineFormat, LineSyntax, LogFormat};
pub(crate) use self::lines::{compile_pattern, is_address};
pub use self::scalar::ScalarFormat;
#[doc(hidden)]
pub use self::time_spellings::{IsoTime, epoch_unit};

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::Format;

pub(crate) use cursor::{Fault, FaultKind, JsonCursor, MAX_DEPTH};
pub(crate) use decimal::parse_decimal;

/// The operations that the programs of a decoder may have together, at about 64 bytes each.
const MAX_KEPT_OPS: usize = 250_000;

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

impl Refusal {
    pub(crate) fn bad(reason: impl Into<String>) -> Self {
        Self::Bad(Reject {
            reason: reason.into(),
        })
    }
}

/// The part of a row that shows its columns.
pub(crate) enum SampledRow<'a> {
    Typed(&'a Arc<Schema>),
    Json(&'a str),
}

/// An Avro writer schema, or the reason that every record with its id is bad.
pub type WriterSchema = Result<Arc<Schema>, String>;

/// A schema in any language, or the reason that there is none.
pub type FoundSchema = Result<ParsedSchema, String>;

/// Decodes the values of one task into the columns of one schema (without coordinates).
#[derive(Debug)]
pub struct Decoder {
    format: ValueFormat,
    contents: ContentReader,
    /// Strict unless the format is plain JSON, which alone is rewritten.
    json_leniency: Leniency,
    /// The rewritten record that was rendered last.
    normalized: Vec<u8>,
    /// The schema with the columns that the builders have.
    table: TableSchema,
    layout: Option<PathLayout>,
    /// The values for whose column another field had a different one.
    shadowed: Untaken,
    rows: RowBuilder,
    /// Set if the records are change events in JSON that can be decoded in one pass.
    changes: Option<ChangeColumns>,
    avro: AvroDecoder,
    protobuf: ProtobufDecoder,
    lines: LineDecoder,
}

impl Decoder {
    /// Creates a decoder for the schema's columns and its rest column.
    ///
    /// # Errors
    /// The format cannot fill these columns.
    pub fn for_format(format: &ValueFormat, schema: &TableSchema) -> Result<Self, UnusableFormat> {
        format.check(schema)?;
        Ok(Self::unchecked(format, schema)?.with_connect_types(schema.connect_types))
    }

    /// Creates a decoder without columns, for [`Self::render`].
    ///
    /// # Errors
    /// The format's settings are invalid.
    pub fn for_rendering(format: &ValueFormat) -> Result<Self, UnusableFormat> {
        Self::unchecked(format, &TableSchema::default())
    }

    fn unchecked(format: &ValueFormat, schema: &TableSchema) -> Result<Self, UnusableFormat> {
        let layout = PathLayout::of(schema).map_err(UnusableFormat::Setting)?;
        let mut decoder = Self::with_layout(schema, layout);
        (decoder.format, decoder.contents) = (format.clone(), ContentReader::new(format)?);
        decoder.rows.scratch.reads_infinity = format.has_envelope();
        decoder.avro.reader = format.reader()?.map(Arc::new);
        if format.has_changes() && format.without_envelope().is_json() {
            decoder.changes = ChangeColumns::find(&decoder.rows.columns);
        }
        Ok(decoder)
    }

    /// Like [`Self::for_format`] for JSON, which can fill any columns.
    #[must_use]
    pub fn for_json(schema: &TableSchema) -> Self {
        Self::with_layout(schema, PathLayout::of(schema).ok().flatten())
    }

    fn with_layout(schema: &TableSchema, layout: Option<PathLayout>) -> Self {
        let mut table = schema.clone();
        if let Some(layout) = &layout {
            table.columns.clone_from(&layout.decoded);
            table.units = schema.units_by_field().into_iter().collect();
        }
        // The value leaves a null in the key's column, which the key then replaces.
        let key = table
            .columns
            .iter_mut()
            .find(|column| column.json_key() == KEY_FIELD);
        let needs_key = key.is_some_and(|column| !std::mem::replace(&mut column.nullable, true));
        Self {
            format: ValueFormat::Json,
            contents: ContentReader::for_json(),
            json_leniency: Leniency::default(),
            normalized: Vec::new(),
            rows: RowBuilder::new(&table, needs_key),
            table,
            layout,
            shadowed: Untaken::default(),
            changes: None,
            avro: AvroDecoder::default(),
            protobuf: ProtobufDecoder::default(),
            lines: LineDecoder::default(),
        }
    }

    /// Takes input beyond the strict rules.
    #[must_use]
    pub const fn with_leniency(mut self, leniency: Leniency) -> Self {
        self.rows.scratch.coerces = leniency.coerces;
        // A database's times may be of any year, and an envelope states their units.
        self.rows.scratch.reads_any_unit = leniency.coerces && !self.format.has_envelope();
        if self.format.is_json() {
            self.json_leniency = leniency;
        }
        self
    }

    pub(crate) const fn reading_any_unit(mut self, reads_any_unit: bool) -> Self {
        self.rows.scratch.reads_any_unit = reads_any_unit;
        self
    }

    /// Also gives the rest column a fraction that a float rounds, and the value of an alias that loses to another field.
    /// Stored rows need that, because their topic may have expired.
    pub(crate) const fn keeping_everything(mut self) -> Self {
        self.rows.scratch.keeps_everything = true;
        self
    }

    /// Takes a record in a registry's framing whatever the language of its schema.
    #[must_use]
    pub fn in_any_language(mut self) -> Self {
        self.contents.allow_any_language();
        self
    }

    /// See [`TableSchema::connect_types`]. The default for rendering is true.
    #[must_use]
    #[doc(hidden)]
    pub fn with_connect_types(mut self, has_connect_types: bool) -> Self {
        if let Some(envelope) = &mut self.contents.envelope {
            envelope.reads_json_schemas = has_connect_types;
        }
        self
    }

    /// With `withholds_data`, a reason names only the field at which decoding failed, and Protobuf fields without a name
    /// are dropped.
    #[must_use]
    pub const fn withholding(mut self, withholds_data: bool) -> Self {
        self.rows.scratch.withholds_data = withholds_data;
        self
    }

    /// Like [`Self::decode`] for a JSON value.
    ///
    /// # Errors
    /// The reason that the record is bad.
    #[inline]
    pub fn decode_json(&mut self, value: &[u8]) -> Result<u64, Reject> {
        json::decode(&mut self.rows, value)
    }

    /// Accepts the further forms of values that the types of a table's owner need.
    pub(crate) const fn with_owner(mut self, rules: &crate::partitioner::OwnerRules) -> Self {
        self.rows.scratch.has_epoch_millis = rules.has_epoch_millis;
        self.rows.scratch.has_lenient_text = rules.has_lenient_text;
        self
    }

    /// Makes a record bad if its decoded key has anything that the key's column cannot hold.
    pub(crate) const fn with_exact_keys(mut self, has_exact_keys: bool) -> Self {
        self.rows.has_exact_keys = has_exact_keys;
        self.rows.has_whole_keys = has_exact_keys && self.format.has_changes();
        self
    }

    /// Lets [`Self::contradicted_key_field`] judge these fields of change events.
    pub(crate) fn checking_key(mut self, fields: Vec<String>) -> Self {
        if let Some(check) = self.key_check() {
            check.fields = fields;
        }
        self
    }

    /// Returns a field in which the row before the event just decoded differs from the row after it, or from its key.
    pub(crate) fn contradicted_key_field(&mut self) -> Option<&str> {
        let check = self.contents.envelope.as_mut()?.key_check()?;
        check.contradicted_field(self.rows.key_json())
    }

    fn key_check(&mut self) -> Option<&mut KeyCheck> {
        self.contents.envelope.as_mut()?.key_check()
    }

    /// Sets the zone for times without one. The default is UTC.
    pub(crate) fn in_zone(mut self, zone: TimeZone) -> Self {
        self.rows.scratch.zone = zone;
        self
    }

    /// Lets these columns pass values that they cannot hold to the rest column, if there is one.
    pub fn mark_guessed(&mut self, schema: &TableSchema, names: &BTreeSet<String>) {
        for (index, column) in schema.columns.iter().enumerate() {
            let decoded = self
                .layout
                .as_ref()
                .map_or_else(|| vec![index], |layout| layout.outermost(index));
            for index in decoded.into_iter().filter(|_| names.contains(&column.name)) {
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
        self.decode_payload(Payload::of_value(value, headers))
    }

    /// Like [`Self::decode`], with the record's timestamp for the times that have no year.
    ///
    /// # Errors
    /// See [`Refusal`].
    #[inline]
    pub fn decode_payload(&mut self, payload: Payload<'_>) -> Result<u64, Refusal> {
        if self.json_leniency.has_batches {
            return self.decode_normalized(payload, None);
        }
        // Few records need rewriting, so it waits for a failure.
        match self.decode_as_it_is(payload) {
            Err(refusal) if self.json_leniency.coerces => {
                self.decode_normalized(payload, Some(refusal))
            }
            decoded => decoded,
        }
    }

    /// Decodes a rewritten record. An earlier `refusal` stands if there is nothing to rewrite.
    #[inline(never)]
    fn decode_normalized(
        &mut self,
        payload: Payload<'_>,
        refusal: Option<Refusal>,
    ) -> Result<u64, Refusal> {
        let bytes = self.json_leniency.normalized(payload.bytes);
        match (&bytes, refusal) {
            (Cow::Borrowed(_), Some(refusal)) => Err(refusal),
            _ => self.decode_as_it_is(payload.with_bytes(&bytes)),
        }
    }

    #[inline(always)]
    fn decode_as_it_is(&mut self, payload: Payload<'_>) -> Result<u64, Refusal> {
        let (rows, table) = (&mut self.rows, &self.table);
        if let Some(changes) = self.changes
            && let Some(unknown_fields) = changes.decode(rows, payload.bytes)
        {
            if let Some(check) = self.key_check() {
                check.note_json(payload.bytes);
            }
            return Ok(unknown_fields);
        }
        let decoded = match self.contents.read(payload) {
            Ok(Content::Json(text, _)) => json::decode(rows, text),
            Ok(Content::Avro(datum)) => self.avro.decode(datum, table, rows, payload.bytes.len()),
            Ok(Content::Protobuf(message)) => self.protobuf.decode(message, table, rows),
            Ok(Content::Line(cells)) => self.lines.decode(cells, &table.columns, rows),
            Ok(Content::Text(text)) => rows.append_whole(text.as_bytes()),
            Ok(Content::Raw(bytes)) => rows.append_whole(bytes),
            Err(refusal) => {
                rows.scratch.start_record(0);
                return Err(with_advice(refusal, &self.format, payload));
            }
        };
        decoded.map_err(|reject| {
            let withheld = self
                .rows
                .scratch
                .withholds_data
                .then(|| withheld(&std::mem::take(&mut self.rows.scratch.path)));
            with_advice(
                Refusal::bad(withheld.unwrap_or(reject.reason)),
                &self.format,
                payload,
            )
        })
    }

    /// Returns a record's key or value as one valid JSON value, with all its fields.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn render<'a>(&'a mut self, payload: Payload<'a>) -> Result<Cow<'a, str>, Refusal> {
        let has_changes = self.format.has_changes();
        self.render_with(payload, |content| match has_changes {
            true => content.to_row_json().map(|(json, _)| json),
            false => content.to_json(),
        })
    }

    /// Like [`Self::render`], with the names by which columns read the fields, including `@type`.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn render_row<'a>(&'a mut self, payload: Payload<'a>) -> Result<Cow<'a, str>, Refusal> {
        self.render_with(payload, |content| {
            let (json, name) = content.to_row_json()?;
            let Some((members, name)) = json.strip_prefix('{').zip(name) else {
                return Ok(json);
            };
            let comma = if members == "}" { "" } else { "," };
            let name = serde_json::Value::from(name);
            Ok(format!("{{\"{TYPE_FIELD}\":{name}{comma}{members}").into())
        })
    }

    /// Returns true if each value is the JSON of one row, without a framing or an envelope.
    #[inline]
    pub(crate) const fn reads_plain_json(&self) -> bool {
        self.format.is_json() && !self.json_leniency.has_batches
    }

    /// Returns a row's JSON with at least the `wanted` top-level fields, if that is cheaper than [`Self::render_row`]. The
    /// JSON may be malformed.
    pub(crate) fn render_unchecked<'a>(
        &'a mut self,
        payload: Payload<'a>,
        wanted: impl Fn(&str) -> bool,
    ) -> Option<Cow<'a, str>> {
        self.rows.scratch.start_record(0);
        match self.contents.read(payload).ok()? {
            Content::Json(json, _) if !self.json_leniency.has_batches => {
                simdutf8::basic::from_utf8(json).ok().map(Cow::Borrowed)
            }
            Content::Avro(datum) if !wanted(TYPE_FIELD) => {
                datum.fields_as_json(wanted).map(Cow::Owned)
            }
            _ => None,
        }
    }

    fn render_with<'a>(
        &'a mut self,
        payload: Payload<'a>,
        print: impl FnOnce(Content<'a>) -> Result<Cow<'a, str>, String>,
    ) -> Result<Cow<'a, str>, Refusal> {
        self.rows.scratch.start_record(0);
        let payload = match self.json_leniency.normalized(payload.bytes) {
            Cow::Owned(bytes) if payload.is_value() => {
                self.normalized = bytes;
                payload.with_bytes(&self.normalized)
            }
            _ => payload,
        };
        let withholds_data = self.rows.scratch.withholds_data;
        let refused = |reason| {
            Refusal::bad(if withholds_data {
                withheld(&[])
            } else {
                reason
            })
        };
        let printed = self
            .contents
            .read(payload)
            .and_then(|content| print(content).map_err(refused));
        printed.map_err(|refusal| with_advice(refusal, &self.format, payload))
    }

    /// Returns the schema that describes a record's row, if it has one.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn row_schema(&mut self, payload: Payload<'_>) -> Result<Option<RowSchema>, Refusal> {
        let content = self.contents.read(payload);
        Ok(content
            .map_err(|refusal| with_advice(refusal, &self.format, payload))?
            .schema())
    }

    /// Returns the Avro schema of a record's row, or else the row as JSON, which may be malformed.
    pub(crate) fn schema_or_json<'a>(
        &'a mut self,
        payload: Payload<'a>,
    ) -> Result<SampledRow<'a>, Refusal> {
        match self.contents.read(payload) {
            Ok(Content::Avro(datum)) => Ok(SampledRow::Typed(datum.schema)),
            Ok(Content::Json(json, _)) if let Ok(json) = str::from_utf8(json) => {
                Ok(SampledRow::Json(json))
            }
            Ok(_) => Err(Refusal::bad("not JSON")),
            Err(refusal) => Err(with_advice(refusal, &self.format, payload)),
        }
    }

    /// Answers [`Refusal::Needs`] with an Avro schema.
    pub fn learn(&mut self, id: SchemaId, writer: WriterSchema) {
        self.learn_schema(id, writer.map(ParsedSchema::Avro));
    }

    /// Answers [`Refusal::Needs`].
    pub fn learn_schema(&mut self, id: SchemaId, schema: FoundSchema) {
        if self.avro.ops + self.protobuf.ops > MAX_KEPT_OPS {
            self.forget_schemas();
        }
        self.contents.learn(id, schema);
    }

    /// Forgets the schemas that it has learnt. In another topic, an id may stand for another schema.
    pub fn forget_schemas(&mut self) {
        self.contents.forget();
        self.avro.forget();
        self.protobuf.forget();
    }

    /// Sets the decoded key of the next row.
    pub(crate) fn set_key(&mut self, json: &str) {
        self.rows.set_key(json);
    }

    /// Like [`Self::push_nulls`], with the row's decoded key.
    pub(crate) fn push_tombstone(&mut self) -> Result<u64, Refusal> {
        let appended = self.rows.append_sparse(0, |columns, _| {
            columns.push_nulls(1);
            Ok(())
        });
        appended.map_err(|reject| {
            Refusal::bad(if self.rows.scratch.withholds_data {
                withheld(&[])
            } else {
                reject.reason
            })
        })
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
        account.merge(&self.shadowed);
    }

    pub(crate) const fn misfit_kinds(&self) -> &crate::field_counts::MisfitKinds {
        &self.rows.scratch.counters.misfit_kinds
    }

    /// Returns the number of times that lacked an offset, by the paths of their columns of instants.
    pub(crate) fn times_without_offset(&self) -> BTreeMap<String, u64> {
        self.rows.scratch.counters.times_without_offset()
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
        let arrays = self.rows.finish()?;
        let Some(layout) = &self.layout else {
            return Ok(arrays);
        };
        let mut losers = Vec::new();
        let mut arrays = layout.project(&arrays, &mut losers)?;

        let scratch = &self.rows.scratch;
        let is_kept = scratch.keeps_everything && scratch.rest.is_kept;
        for lost in &losers {
            let kind = leftovers::leftover_kind(is_kept);
            self.shadowed
                .add(kind, lost.path, lost.rows.len() as u64, || None);
        }
        if let Some(rest) = arrays.last_mut().filter(|_| is_kept && !losers.is_empty()) {
            *rest = shadowed::added_to_rest(rest, &losers)?;
        }
        Ok(arrays)
    }
}

/// Adds the format that a bad record seems to have, unless it has the expected framing.
#[cold]
fn with_advice(mut refusal: Refusal, format: &ValueFormat, payload: Payload<'_>) -> Refusal {
    let names_schema = |framing| framing != WireFormat::Bare && payload.schema_id(framing).is_ok();
    if let Refusal::Bad(reject) = &mut refusal
        && !format.framing().is_some_and(names_schema)
    {
        reject
            .reason
            .extend(appearance::advice(format, payload.bytes));
    }
    refusal
}

/// Returns a reason that shows no data. `path` holds the keys from the fault outwards.
fn withheld(path: &[String]) -> String {
    let place = match json::path_text(path) {
        field if field.is_empty() => "the record ".to_owned(),
        field => format!("field {field}"),
    };
    format!(
        "{place}cannot be read; `[privacy]` withholds the details, and `logferry cat` shows the record"
    )
}
