//! Finds the content of a record's key or value: removes its framing and its envelope, and splits a line.
//!
//! The reasons from this step never show the record's data.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::binary::Reader;
use broker_avro::framing::{Header, SchemaId, WireFormat};
use broker_avro::schema::{Kind, Schema};
use broker_avro::to_json::{self, quote};
use broker_protocol::record::{Headers, Record};
use broker_schema::json_schema::JsonSchema;
use broker_schema::protobuf::{self, MessageId, indexes};
use broker_schema::{Language, ParsedSchema};

use super::envelope::EnvelopeReader;
use super::lines::{Cells, LineReader};
use super::{FoundSchema, Refusal, ScalarFormat, UnusableFormat, ValueFormat};

/// The number of writer schemas that a reader keeps.
const MAX_KNOWN_SCHEMAS: usize = 2_000;

/// The headers in which serializers put the id of a value's schema, and of a key's.
const ID_HEADERS: [(&[u8], &[u8]); 3] = [
    (b"__value_schema_id", b"__key_schema_id"),
    (b"apicurio.value.globalId", b"apicurio.key.globalId"),
    (b"apicurio.value.contentId", b"apicurio.key.contentId"),
];

/// The two parts of a record that may have a format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum RecordPart {
    /// The value.
    Value,
    /// The key.
    Key,
}

/// A record's key or value, with the context that decoding it needs.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Payload<'a> {
    /// The bytes.
    pub bytes: &'a [u8],
    part: RecordPart,
    headers: Headers<'a>,
    /// The record's timestamp; -1 if it is unknown.
    timestamp_ms: i64,
}

/// The schema that describes a row.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[doc(hidden)]
pub enum RowSchema {
    /// An Avro schema. For a record in an envelope, it describes the row that is taken out.
    Avro(Arc<Schema>),
    /// A JSON Schema.
    Json(Arc<JsonSchema>),
    /// A Protobuf message.
    Protobuf(Arc<protobuf::Schema>, MessageId),
}

/// The data of one row.
pub(super) enum Content<'a> {
    Json(&'a [u8], Option<&'a Arc<JsonSchema>>),
    Avro(AvroDatum<'a>),
    Protobuf(ProtobufMessage<'a>),
    Line(&'a Cells),
    Text(&'a str),
    Raw(&'a [u8]),
}

#[derive(Clone, Copy)]
pub(super) struct AvroDatum<'a> {
    /// `None` if the schema came with the record.
    pub(super) id: Option<SchemaId>,
    pub(super) schema: &'a Arc<Schema>,
    pub(super) bytes: &'a [u8],
}

#[derive(Clone, Copy)]
pub(super) struct ProtobufMessage<'a> {
    pub(super) schema: &'a Arc<protobuf::Schema>,
    pub(super) message: MessageId,
    pub(super) bytes: &'a [u8],
}

/// A schema's id, the data, and the bytes that follow an id in Confluent's header.
type FramedParts<'a> = (SchemaId, &'a [u8], Option<&'a [u8]>);

/// Finds the contents of records in one format.
#[derive(Debug)]
pub(super) struct ContentReader {
    encoding: Encoding,
    pub(super) envelope: Option<Box<EnvelopeReader>>,
    known: BTreeMap<SchemaId, FoundSchema>,
}

#[derive(Debug)]
enum Encoding {
    Json,
    /// The record names its schema.
    Framed {
        framing: WireFormat,
        /// The language that the schema must have.
        language: Option<Language>,
        /// The job's own Protobuf schema, which reads the messages that it declares.
        reader: Option<Arc<protobuf::Schema>>,
        indexes: Vec<usize>,
    },
    BareProtobuf(Arc<protobuf::Schema>, MessageId),
    Lines(Box<LineReader>),
    /// The text is the JSON of the last value.
    Scalar(ScalarFormat, String),
    Text,
    Raw,
}

impl RecordPart {
    /// Returns this part of a record, unless it is null.
    #[must_use]
    #[inline]
    pub fn of<'a>(self, record: &Record<'a>) -> Option<Payload<'a>> {
        let bytes = match self {
            Self::Value => record.value?,
            Self::Key => record.key?,
        };
        Some(Payload {
            bytes,
            part: self,
            headers: record.headers,
            timestamp_ms: record.timestamp,
        })
    }

    /// The end of the part's subject under Confluent's default strategy.
    #[must_use]
    pub const fn subject_suffix(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Key => "key",
        }
    }
}

impl<'a> Payload<'a> {
    pub(super) const fn of_value(bytes: &'a [u8], headers: Headers<'a>) -> Self {
        Self {
            bytes,
            part: RecordPart::Value,
            headers,
            timestamp_ms: -1,
        }
    }

    pub(super) const fn with_bytes(self, bytes: &'a [u8]) -> Self {
        Self { bytes, ..self }
    }

    pub(super) fn is_value(self) -> bool {
        self.part == RecordPart::Value
    }

    /// Returns the headers, with those that hold this part's schema id under their names for a value.
    #[inline]
    fn id_headers(self) -> impl Iterator<Item = Header<'a>> {
        self.headers
            .into_iter()
            .filter_map(move |(name, content)| match self.part {
                RecordPart::Value => Some((name, content)),
                RecordPart::Key => ID_HEADERS
                    .iter()
                    .find(|(_, of_key)| *of_key == name)
                    .map(|(of_value, _)| (*of_value, content)),
            })
    }

    /// Splits off a schema's id, whatever its language.
    #[inline(always)]
    fn split(self, framing: WireFormat) -> Result<FramedParts<'a>, String> {
        if self.headers.is_empty()
            && let Some((id, datum)) = framing.split_prefix(self.bytes)
        {
            return Ok((id, datum, None));
        }
        self.split_slow(framing)
    }

    fn split_slow(self, framing: WireFormat) -> Result<FramedParts<'a>, String> {
        let split = framing
            .split(self.bytes, self.id_headers())
            .map(|(id, datum)| (id, datum, None));
        split.or_else(|reason| {
            let header = self
                .id_headers()
                .filter(|(name, _)| *name == b"__value_schema_id")
                .last();
            let content = header
                .and_then(|(_, content)| content)
                .filter(|_| framing == WireFormat::Confluent);
            let (id, suffix) = content
                .and_then(|content| framing.split(content, []).ok())
                .ok_or(reason)?;
            Ok((id, self.bytes, Some(suffix)))
        })
    }

    /// Returns the JSON. A key has no setting for its framing, and JSON never begins like one.
    #[inline]
    const fn json(self) -> &'a [u8] {
        match (self.part, self.bytes) {
            (RecordPart::Key, [0, _, _, _, _, json @ ..]) | (_, json) => json,
        }
    }

    /// Returns the id of the schema that the payload names in this framing.
    ///
    /// # Errors
    /// Describes the expected framing.
    pub fn schema_id(self, framing: WireFormat) -> Result<SchemaId, String> {
        self.split(framing).map(|(id, ..)| id)
    }
}

impl ContentReader {
    pub(super) fn new(format: &ValueFormat) -> Result<Self, UnusableFormat> {
        let framed = |framing, language, reader| Encoding::Framed {
            framing,
            language: Some(language),
            reader,
            indexes: Vec::new(),
        };
        let encoding = match format {
            ValueFormat::Json => Encoding::Json,
            ValueFormat::FramedJson { framing } => framed(*framing, Language::Json, None),
            ValueFormat::Avro { framing, .. } => framed(*framing, Language::Avro, None),
            ValueFormat::Protobuf(protobuf) => {
                match (protobuf.is_framed, protobuf.parsed_reader()?) {
                    (true, reader) => framed(WireFormat::Confluent, Language::Protobuf, reader),
                    (false, Some(schema)) => {
                        let message = protobuf.message_of(&schema)?;
                        Encoding::BareProtobuf(schema, message)
                    }
                    (false, None) => {
                        return Err(UnusableFormat::Setting(
                            "Protobuf without a framing needs a schema".to_owned(),
                        ));
                    }
                }
            }
            ValueFormat::Lines(lines) => Encoding::Lines(Box::new(LineReader::new(lines)?)),
            ValueFormat::Scalar(format) => Encoding::Scalar(*format, String::new()),
            ValueFormat::Text => Encoding::Text,
            ValueFormat::Raw => Encoding::Raw,
            ValueFormat::Enveloped { envelope, inner } => {
                let envelope = Some(Box::new(EnvelopeReader::new(*envelope)));
                return Ok(Self {
                    envelope,
                    ..Self::new(inner)?
                });
            }
        };
        Ok(Self {
            encoding,
            envelope: None,
            known: BTreeMap::new(),
        })
    }

    pub(super) const fn for_json() -> Self {
        Self {
            encoding: Encoding::Json,
            envelope: None,
            known: BTreeMap::new(),
        }
    }

    pub(super) const fn allow_any_language(&mut self) {
        if let Encoding::Framed { language, .. } = &mut self.encoding {
            *language = None;
        }
    }

    pub(super) fn learn(&mut self, id: SchemaId, schema: FoundSchema) {
        if self.known.len() >= MAX_KNOWN_SCHEMAS {
            self.forget();
        }
        self.known.insert(id, schema);
    }

    pub(super) fn forget(&mut self) {
        self.known.clear();
    }

    #[inline(always)]
    pub(super) fn read<'a>(&'a mut self, payload: Payload<'a>) -> Result<Content<'a>, Refusal> {
        let content = match &mut self.encoding {
            Encoding::Json => Content::Json(payload.json(), None),
            Encoding::Framed {
                framing,
                language,
                reader,
                indexes,
            } => {
                let (id, bytes, in_header) = payload.split(*framing).map_err(Refusal::bad)?;
                let found = self.known.get(&id).ok_or(Refusal::Needs(id))?;
                let schema = found.as_ref().map_err(Refusal::bad)?;
                match schema {
                    ParsedSchema::Avro(schema)
                        if matches!(language, None | Some(Language::Avro)) =>
                    {
                        Content::Avro(AvroDatum {
                            id: Some(id),
                            schema,
                            bytes,
                        })
                    }
                    ParsedSchema::Json(schema)
                        if matches!(language, None | Some(Language::Json)) =>
                    {
                        Content::Json(bytes, Some(schema))
                    }
                    ParsedSchema::Protobuf(schema)
                        if matches!(language, None | Some(Language::Protobuf)) =>
                    {
                        let found =
                            indexed_message(schema, reader.as_ref(), (bytes, in_header), indexes);
                        Content::Protobuf(
                            found.map_err(|why| Refusal::bad(format!("{id}: {why}")))?,
                        )
                    }
                    other => return Err(other_language(id, other, language.unwrap_or_default())),
                }
            }
            Encoding::BareProtobuf(schema, message) => Content::Protobuf(ProtobufMessage {
                schema,
                message: *message,
                bytes: payload.bytes,
            }),
            Encoding::Lines(lines) => Content::Line(
                lines
                    .split(utf8(payload.bytes)?, payload.timestamp_ms)
                    .map_err(Refusal::bad)?,
            ),
            Encoding::Scalar(format, json) => {
                format.print(payload.bytes, json);
                Content::Json(json.as_bytes(), None)
            }
            Encoding::Text => Content::Text(utf8(payload.bytes)?),
            Encoding::Raw => Content::Raw(payload.bytes),
        };
        match &mut self.envelope {
            Some(envelope) => envelope.open(content).map_err(Refusal::bad),
            None => Ok(content),
        }
    }
}

/// Finds the type of a message by the indexes that follow its schema's id: in a header, or else before the message.
fn indexed_message<'a>(
    writer: &'a Arc<protobuf::Schema>,
    reader: Option<&'a Arc<protobuf::Schema>>,
    (bytes, in_header): (&'a [u8], Option<&'a [u8]>),
    indexes: &mut Vec<usize>,
) -> Result<ProtobufMessage<'a>, String> {
    let after = indexes::split(in_header.unwrap_or(bytes), indexes)?;
    let written = writer.at_indexes(indexes)?;
    let as_read =
        reader.and_then(|reader| Some((reader, reader.find(&writer.message(written).name)?)));
    let (schema, message) = as_read.unwrap_or((writer, written));
    Ok(ProtobufMessage {
        schema,
        message,
        bytes: in_header.map_or(after, |_| bytes),
    })
}

fn utf8(bytes: &[u8]) -> Result<&str, Refusal> {
    simdutf8::compat::from_utf8(bytes)
        .map_err(|error| Refusal::bad(format!("not UTF-8 at byte {}", error.valid_up_to())))
}

#[cold]
fn other_language(id: SchemaId, found: &ParsedSchema, wanted: Language) -> Refusal {
    let found = found.language();
    Refusal::bad(format!(
        "{id}: it is {found}, not {wanted}, and needs the format \"{}\"",
        found.format()
    ))
}

impl<'a> Content<'a> {
    pub(super) fn schema(&self) -> Option<RowSchema> {
        match *self {
            Self::Json(_, schema) => schema.cloned().map(RowSchema::Json),
            Self::Avro(datum) => Some(RowSchema::Avro(Arc::clone(datum.schema))),
            Self::Protobuf(found) => {
                Some(RowSchema::Protobuf(Arc::clone(found.schema), found.message))
            }
            Self::Line(_) | Self::Text(_) | Self::Raw(_) => None,
        }
    }

    /// Like [`Self::to_json`], but with the fields of a union's record at the top, where the row has them. Also
    /// returns the name of its type, if it has one.
    pub(super) fn to_row_json(&self) -> Result<(Cow<'a, str>, Option<&'a str>), String> {
        let (json, name) = match *self {
            Self::Avro(datum) => {
                let (schema, mut from, mut text) =
                    (&**datum.schema, Reader::new(datum.bytes), String::new());
                let malformed = |why| format!("not a datum of {}: {why}", datum.label());
                let id = match &schema.get(schema.root()).kind {
                    Kind::Union(branches) => *from.choice(branches).map_err(malformed)?,
                    _ => schema.root(),
                };
                to_json::print(schema, id, &mut from, &mut text)
                    .and_then(|()| from.end())
                    .map_err(malformed)?;
                (text.into(), Some(schema.get(id).kind.label()))
            }
            Self::Protobuf(found) => (
                self.to_json()?,
                Some(found.schema.message(found.message).name.as_str()),
            ),
            _ => (self.to_json()?, None),
        };
        Ok((json, name))
    }

    /// Returns one valid JSON value. The reason for a failure may show data.
    pub(super) fn to_json(&self) -> Result<Cow<'a, str>, String> {
        let mut text = String::new();
        match *self {
            Self::Json(bytes, _) => return super::json::checked(bytes).map(Cow::Borrowed),
            Self::Avro(datum) => {
                text = to_json::datum(datum.schema, datum.bytes)
                    .map_err(|why| format!("not a datum of {}: {why}", datum.label()))?;
            }
            Self::Protobuf(found) => {
                text = protobuf::to_json::message(found.schema, found.message, found.bytes)
                    .map_err(|why| found.malformed(&why))?;
            }
            Self::Line(cells) => cells.to_json(&mut text),
            Self::Text(line) => quote(line, &mut text),
            Self::Raw(bytes) => quote(&STANDARD.encode(bytes), &mut text),
        }
        Ok(text.into())
    }
}

impl AvroDatum<'_> {
    /// Returns an object with the `wanted` fields of a record, and reads no further than the last of them.
    pub(super) fn fields_as_json(&self, wanted: impl Fn(&str) -> bool) -> Option<String> {
        let mut from = Reader::new(self.bytes);
        let id = match &self.schema.get(self.schema.root()).kind {
            Kind::Union(branches) => *from.choice(branches).ok()?,
            _ => self.schema.root(),
        };
        let fields = self.schema.get(id).kind.fields();
        let last = fields.iter().rposition(|field| wanted(&field.name))?;
        let mut json = String::with_capacity(64);
        for field in fields.get(..=last)? {
            if wanted(&field.name) {
                json.push(if json.is_empty() { '{' } else { ',' });
                quote(&field.name, &mut json);
                json.push(':');
                to_json::print(self.schema, field.type_id, &mut from, &mut json).ok()?;
            } else {
                to_json::skip(self.schema, field.type_id, &mut from).ok()?;
            }
        }
        Some(json + "}")
    }

    /// Names the schema in a message.
    pub(super) fn label(&self) -> String {
        self.id
            .map_or_else(|| "the record's own schema".to_owned(), |id| id.to_string())
    }
}

impl ProtobufMessage<'_> {
    pub(super) fn malformed(&self, why: &protobuf::wire::Malformed) -> String {
        format!(
            "not a message `{}`: {why}",
            self.schema.message(self.message).name
        )
    }
}

impl RowSchema {
    /// Returns true for the same parsed schema and message.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Avro(one), Self::Avro(other)) => Arc::ptr_eq(one, other),
            (Self::Json(one), Self::Json(other)) => Arc::ptr_eq(one, other),
            (Self::Protobuf(one, first), Self::Protobuf(other, second)) => {
                Arc::ptr_eq(one, other) && first == second
            }
            _ => false,
        }
    }
}
