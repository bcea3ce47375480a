//! Reads the fields of a message in the order of the schema, whatever their order in the bytes.
//!
//! Opening a message lists its fields' occurrences and sorts them. That gives Protobuf's rules for repetition: the last
//! scalar counts, messages merge, lists join, and a member of a `oneof` clears the others. A single field that occurs
//! several times may be a writer's list, so the reader returns its occurrences a second time, as an unknown field.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use thiserror::Error;

use super::{Cardinality, Enum, Field, Kind, MAX_DEPTH, Message, MessageId, Schema};

const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const DELIMITED: u32 = 2;
const START_GROUP: u32 = 3;
const END_GROUP: u32 = 4;
const FIXED32: u32 = 5;

/// The position of an occurrence whose number the schema lacks.
const UNKNOWN: u32 = u32::MAX;

/// The reason that bytes are not a message of their type. It never shows a value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Malformed {
    /// The bytes end early.
    #[error("the bytes end inside a number at byte {0}")]
    Truncated(usize),
    /// A varint is too long.
    #[error("the number at byte {0} has more than 64 bits")]
    Overlong(usize),
    /// A length is too large.
    #[error("the length at byte {0} exceeds the bytes that are left")]
    Length(usize),
    /// A tag has the number 0, an unknown wire type, or ends no group.
    #[error("byte {0} begins no field")]
    Tag(usize),
    /// The writer had another type for a field's number.
    #[error("{0}; the writer's schema has another type for that number")]
    WireType(Box<str>),
    /// A required field is absent.
    #[error("the required field `{0}` is missing")]
    Missing(Box<str>),
    /// A string is not text.
    #[error("the string of field `{0}` is not UTF-8")]
    Utf8(Box<str>),
    /// The nesting is too deep.
    #[error("messages are nested more than {MAX_DEPTH} deep, which is the limit")]
    TooDeep,
    /// The message, or its JSON, is too large.
    #[error("it would grow beyond the limit of one row")]
    TooLarge,
}

/// One field in the bytes.
#[derive(Debug, Clone, Copy)]
pub struct Occurrence {
    /// The position of the field in its message type.
    position: u32,
    tag: u32,
    /// A number, or the start and the end of some bytes in its two halves.
    bits: u64,
}

/// A range of occurrences: those of one field, or the parts of one message.
pub type Occurrences = Range<usize>;

/// One value.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the types say it")]
pub enum Value<'a> {
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f32),
    Double(f64),
    String(&'a str),
    Bytes(&'a [u8]),
    Enum(&'a Enum, i32),
    Message(MessageId, Occurrences),
}

/// A message whose fields are being read, in the order of their positions.
#[derive(Debug)]
pub struct OpenMessage {
    all: Occurrences,
    next: usize,
}

/// Reads one record.
#[derive(Debug)]
pub struct Reader<'a> {
    schema: &'a Schema,
    bytes: &'a [u8],
    /// The occurrences of all open messages, outermost first.
    occurrences: &'a mut Vec<Occurrence>,
    depth: usize,
}

/// A place in the bytes. The slice ends where the enclosing value does.
struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Occurrence {
    const fn number(self) -> u32 {
        self.tag >> 3
    }

    const fn wire_type(self) -> u32 {
        self.tag & 7
    }

    #[expect(clippy::cast_possible_truncation, reason = "each half has 32 bits")]
    const fn span(self) -> Range<usize> {
        (self.bits >> 32) as usize..self.bits as u32 as usize
    }
}

const fn span_bits(start: usize, end: usize) -> u64 {
    (start as u64) << 32 | end as u64
}

impl<'a> Cursor<'a> {
    #[inline]
    fn within(bytes: &'a [u8], span: Range<usize>) -> Self {
        Self {
            bytes: bytes.get(..span.end).unwrap_or_default(),
            at: span.start,
        }
    }

    #[inline]
    const fn is_at_end(&self) -> bool {
        self.at >= self.bytes.len()
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, Malformed> {
        let (start, mut value) = (self.at, 0);
        for shift in (0..64).step_by(7) {
            let Some(&byte) = self.bytes.get(self.at) else {
                return Err(Malformed::Truncated(start));
            };
            self.at += 1;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed::Overlong(start))
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let Some(bytes) = rest.first_chunk() else {
            return Err(Malformed::Truncated(self.at));
        };
        self.at += N;
        Ok(*bytes)
    }

    #[inline(always)]
    fn tag(&mut self) -> Result<u32, Malformed> {
        let start = self.at;
        u32::try_from(self.varint()?)
            .ok()
            .filter(|tag| *tag >= 8)
            .ok_or(Malformed::Tag(start))
    }

    /// Reads the value that follows a tag. `depth` is that of the enclosing message.
    #[inline(always)]
    fn value(&mut self, tag: u32, depth: usize) -> Result<u64, Malformed> {
        let start = self.at;
        match tag & 7 {
            VARINT => self.varint(),
            DELIMITED => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                if length > self.bytes.len() - self.at {
                    return Err(Malformed::Length(start));
                }
                self.at += length;
                Ok(span_bits(self.at - length, self.at))
            }
            FIXED64 => Ok(u64::from_le_bytes(self.fixed()?)),
            FIXED32 => Ok(u32::from_le_bytes(self.fixed()?).into()),
            START_GROUP => self.group(tag, depth),
            _ => Err(Malformed::Tag(start.saturating_sub(1))),
        }
    }

    #[inline(never)]
    fn group(&mut self, opening: u32, depth: usize) -> Result<u64, Malformed> {
        if depth >= MAX_DEPTH {
            return Err(Malformed::TooDeep);
        }
        let start = self.at;
        loop {
            let (end, tag) = (self.at, self.tag()?);
            if tag == opening & !7 | END_GROUP {
                return Ok(span_bits(start, end));
            }
            self.value(tag, depth + 1)?;
        }
    }
}

/// Returns true if the bytes of an unknown field, read as a message or as a packed list, have a number with wanted bits.
pub fn unknown_has_number(bytes: &[u8], is_wanted: &dyn Fn(u64) -> bool) -> bool {
    has_number(bytes, 0, is_wanted)
}

fn has_number(bytes: &[u8], depth: usize, is_wanted: &dyn Fn(u64) -> bool) -> bool {
    let mut cursor = Cursor { bytes, at: 0 };
    message_has_number(bytes, depth, is_wanted) == Ok(true)
        || std::iter::from_fn(|| cursor.varint().ok()).any(is_wanted)
        || matches!(bytes.as_chunks(), (all, []) if all.iter().any(|one| is_wanted(u32::from_le_bytes(*one).into())))
        || matches!(bytes.as_chunks(), (all, []) if all.iter().any(|one| is_wanted(u64::from_le_bytes(*one))))
}

fn message_has_number(
    bytes: &[u8],
    depth: usize,
    is_wanted: &dyn Fn(u64) -> bool,
) -> Result<bool, Malformed> {
    let (mut cursor, mut is_found) = (Cursor { bytes, at: 0 }, false);
    while !cursor.is_at_end() {
        let tag = cursor.tag()?;
        let bits = cursor.value(tag, depth)?;
        let field = Occurrence {
            position: UNKNOWN,
            tag,
            bits,
        };
        is_found |= match field.wire_type() {
            DELIMITED | START_GROUP if depth >= MAX_DEPTH => return Err(Malformed::TooDeep),
            DELIMITED | START_GROUP => has_number(
                bytes.get(field.span()).unwrap_or_default(),
                depth + 1,
                is_wanted,
            ),
            _ => is_wanted(bits),
        };
    }
    Ok(is_found)
}

const fn wire_type(kind: Kind) -> u32 {
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED64,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED32,
        Kind::String | Kind::Bytes | Kind::Message(_) => DELIMITED,
        Kind::Group(_) => START_GROUP,
        _ => VARINT,
    }
}

#[inline]
fn is_single(message: &Message, position: u32) -> bool {
    message
        .fields
        .get(position as usize)
        .is_some_and(Field::is_single)
}

/// Returns true if an occurrence holds several numbers of a list.
#[inline]
const fn is_packed(field: &Field, tag: u32) -> bool {
    tag & 7 == DELIMITED
        && !field.is_single()
        && matches!(wire_type(field.kind), VARINT | FIXED32 | FIXED64)
}

#[expect(
    clippy::missing_errors_doc,
    reason = "each method fails on malformed bytes"
)]
impl<'a> Reader<'a> {
    /// Returns a reader that works in `buffer`, and the parts of the message that `bytes` are.
    #[inline]
    pub fn new(
        schema: &'a Schema,
        bytes: &'a [u8],
        buffer: &'a mut Vec<Occurrence>,
    ) -> Result<(Self, Occurrences), Malformed> {
        i32::try_from(bytes.len()).map_err(|_| Malformed::TooLarge)?;
        buffer.clear();
        buffer.push(Occurrence {
            position: 0,
            tag: DELIMITED,
            bits: span_bits(0, bytes.len()),
        });
        Ok((
            Self {
                schema,
                bytes,
                occurrences: buffer,
                depth: 0,
            },
            0..1,
        ))
    }

    /// The schema.
    #[must_use]
    pub const fn schema(&self) -> &'a Schema {
        self.schema
    }

    /// The size of the record.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Lists the fields in the `parts` of a message.
    #[inline]
    pub fn open(
        &mut self,
        message: &Message,
        parts: Occurrences,
    ) -> Result<OpenMessage, Malformed> {
        if self.depth >= MAX_DEPTH {
            return Err(Malformed::TooDeep);
        }
        self.depth += 1;
        let (start, is_one_part) = (self.occurrences.len(), parts.len() == 1);
        // True while the positions ascend, and only lists repeat.
        let (mut next, mut is_plain) = (0, true);
        for part in parts {
            let mut cursor = Cursor::within(self.bytes, self.get(part).span());
            while !cursor.is_at_end() {
                let tag = cursor.tag()?;
                let bits = cursor.value(tag, self.depth)?;
                let position = self.position(message, tag)?;
                is_plain &= position != UNKNOWN
                    && (next <= position
                        || (next == position + 1 && !is_single(message, position)));
                next = position.wrapping_add(1);
                self.occurrences.push(Occurrence {
                    position,
                    tag,
                    bits,
                });
            }
        }
        if message.has_oneof {
            self.drop_cleared_members(message, start);
        }
        if !is_plain {
            self.sort(start);
            // The repetition in a merged message shows in the field that holds it.
            if is_one_part && message.meaning.is_none() && !message.is_map_entry {
                self.add_repeated_singles(message, start);
            }
        }
        Ok(OpenMessage {
            all: start..self.occurrences.len(),
            next: start,
        })
    }

    fn sort(&mut self, start: usize) {
        if let Some(own) = self.occurrences.get_mut(start..) {
            own.sort_by_key(|found| (found.position, found.number()));
        }
    }

    /// Lists the occurrences of each single field that has several once more, as an unknown field.
    fn add_repeated_singles(&mut self, message: &Message, start: usize) {
        let own = self.occurrences.get(start..).unwrap_or_default();
        let fields = own.chunk_by(|one, next| one.position == next.position);
        let repeated = fields
            .filter(|all| matches!(all, [first, _, ..] if is_single(message, first.position)));
        let copies: Vec<_> = repeated
            .flatten()
            .map(|found| Occurrence {
                position: UNKNOWN,
                ..*found
            })
            .collect();
        if !copies.is_empty() {
            self.occurrences.extend(copies);
            self.sort(start);
        }
    }

    /// Ends the reading of the message that was opened last.
    #[inline]
    pub fn close(&mut self, message: &OpenMessage) {
        self.occurrences.truncate(message.all.start);
        self.depth -= 1;
    }

    #[inline]
    fn get(&self, index: usize) -> Occurrence {
        self.occurrences.get(index).copied().unwrap_or(Occurrence {
            position: UNKNOWN,
            tag: 0,
            bits: 0,
        })
    }

    #[inline(always)]
    fn position(&self, message: &Message, tag: u32) -> Result<u32, Malformed> {
        let (fields, number) = (&message.fields, tag >> 3);
        // Most schemas number their fields from 1 without gaps.
        let likely = number as usize - 1;
        let position = match fields.get(likely) {
            Some(field) if field.number == number => Ok(likely),
            _ => fields.binary_search_by_key(&number, |field| field.number),
        };
        match position
            .ok()
            .and_then(|position| Some((position, fields.get(position)?)))
        {
            None => Ok(UNKNOWN),
            Some((position, field))
                if tag & 7 == wire_type(field.kind) || is_packed(field, tag) =>
            {
                Ok(u32::try_from(position).unwrap_or(UNKNOWN))
            }
            Some((_, field)) => Err(self.other_wire_type(field, tag)),
        }
    }

    #[cold]
    fn other_wire_type(&self, field: &Field, tag: u32) -> Malformed {
        let found = match tag & 7 {
            VARINT => "a varint",
            FIXED32 => "4 bytes",
            FIXED64 => "8 bytes",
            DELIMITED => "a string, a message or a packed list",
            _ => "a group",
        };
        let (name, number, wanted) = (&field.name, field.number, self.schema.type_name(field.kind));
        Malformed::WireType(
            format!("field {number} is `{wanted} {name}`, but the record has {found} there").into(),
        )
    }

    /// Removes each occurrence of a `oneof`'s member that an occurrence of another member follows.
    fn drop_cleared_members(&mut self, message: &Message, start: usize) {
        let oneof = |found: &Occurrence| {
            message
                .fields
                .get(found.position as usize)?
                .oneof
                .as_deref()
        };
        let own = self.occurrences.get(start..).unwrap_or_default();
        if own.iter().filter_map(oneof).nth(1).is_none() {
            return;
        }
        // Going backwards, each `oneof` has the member that may still be kept.
        let (mut members, mut kept) = (HashMap::new(), self.occurrences.split_off(start));
        kept.reverse();
        kept.retain(|found| {
            oneof(found).is_none_or(|name| {
                let member = members.entry(name).or_insert(Some(found.position));
                member.take_if(|position| *position != found.position);
                member.is_some()
            })
        });
        self.occurrences.extend(kept.into_iter().rev());
    }

    /// Returns the occurrences of the field at `position`. Call it for each field in turn.
    #[inline(always)]
    pub fn field(&self, message: &mut OpenMessage, position: usize) -> Occurrences {
        let start = message.next;
        while message.next < message.all.end && self.get(message.next).position as usize == position
        {
            message.next += 1;
        }
        start..message.next
    }

    /// Returns the next number that the schema lacks, with its occurrences. Call it after the last field.
    #[inline]
    pub fn unknown_field(&self, message: &mut OpenMessage) -> Option<(u32, Occurrences)> {
        let start = message.next;
        let number = (start < message.all.end).then(|| self.get(start).number())?;
        while message.next < message.all.end && self.get(message.next).number() == number {
            message.next += 1;
        }
        Some((number, start..message.next))
    }

    /// Returns the number or the bytes of an unknown field's occurrence.
    #[must_use]
    pub fn unknown_value(&self, occurrence: usize) -> Value<'a> {
        let found = self.get(occurrence);
        match found.wire_type() {
            DELIMITED | START_GROUP => {
                Value::Bytes(self.bytes.get(found.span()).unwrap_or_default())
            }
            _ => Value::Unsigned(found.bits),
        }
    }

    /// Returns the last value of a field of the kind `int64`.
    #[inline(always)]
    #[must_use]
    pub fn int64(&self, occurrences: &Occurrences) -> Option<i64> {
        Some(self.last(occurrences)?.bits.cast_signed())
    }

    /// Returns the last value of a string field if it is ASCII, which is quicker to check than UTF-8.
    #[inline(always)]
    #[must_use]
    pub fn ascii(&self, occurrences: &Occurrences) -> Option<&'a [u8]> {
        let text = self.bytes.get(self.last(occurrences)?.span())?;
        text.is_ascii().then_some(text)
    }

    #[inline(always)]
    fn last(&self, occurrences: &Occurrences) -> Option<&Occurrence> {
        self.occurrences.get(occurrences.clone())?.last()
    }

    /// Returns the value of a field that is neither a list nor a map; `None` if it has none.
    #[inline(always)]
    pub fn single(
        &self,
        field: &'a Field,
        occurrences: Occurrences,
    ) -> Result<Option<Value<'a>>, Malformed> {
        if !occurrences.is_empty() {
            return self.value(field, occurrences).map(Some);
        }
        match &field.cardinality {
            Cardinality::Defaulted(default) => self
                .typed(field, default.bits, &default.bytes, occurrences)
                .map(Some),
            Cardinality::Required => Err(Malformed::Missing(field.name.as_str().into())),
            _ => Ok(None),
        }
    }

    #[inline(always)]
    fn value(&self, field: &Field, occurrences: Occurrences) -> Result<Value<'a>, Malformed> {
        let last = self.get(occurrences.end - 1);
        let bytes = match field.kind {
            Kind::String | Kind::Bytes => self.bytes.get(last.span()).unwrap_or_default(),
            _ => &[],
        };
        self.typed(field, last.bits, bytes, occurrences)
    }

    #[inline(always)]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the width is checked, or that of the wire type"
    )]
    fn typed(
        &self,
        field: &Field,
        bits: u64,
        bytes: &'a [u8],
        parts: Occurrences,
    ) -> Result<Value<'a>, Malformed> {
        let (low, zigzag) = (bits as u32, |bits: u64| {
            (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
        });
        let fits = match field.kind {
            Kind::Int32 | Kind::Enum(_) => i32::try_from(bits.cast_signed()).is_ok(),
            Kind::Uint32 | Kind::Sint32 => u32::try_from(bits).is_ok(),
            Kind::Bool => bits <= 1,
            _ => true,
        };
        if !fits {
            return Err(self.too_wide(field));
        }
        Ok(match field.kind {
            Kind::Int64 | Kind::Sfixed64 => Value::Signed(bits.cast_signed()),
            Kind::Int32 | Kind::Sfixed32 => Value::Signed(low.cast_signed().into()),
            Kind::Uint32 | Kind::Fixed32 => Value::Signed(low.into()),
            Kind::Uint64 | Kind::Fixed64 => Value::Unsigned(bits),
            Kind::Sint32 => Value::Signed(zigzag(low.into())),
            Kind::Sint64 => Value::Signed(zigzag(bits)),
            Kind::Bool => Value::Bool(bits != 0),
            Kind::Float => Value::Float(f32::from_bits(low)),
            Kind::Double => Value::Double(f64::from_bits(bits)),
            Kind::String => match simdutf8::basic::from_utf8(bytes) {
                Ok(text) => Value::String(text),
                Err(_) => return Err(Malformed::Utf8(field.name.as_str().into())),
            },
            Kind::Bytes => Value::Bytes(bytes),
            Kind::Enum(id) => Value::Enum(self.schema.enum_type(id), low.cast_signed()),
            Kind::Message(id) | Kind::Group(id) => Value::Message(id, parts),
        })
    }

    #[cold]
    fn too_wide(&self, field: &Field) -> Malformed {
        let (name, kind) = (&field.name, self.schema.type_name(field.kind));
        Malformed::WireType(
            format!("the value of field `{name}` does not fit its type {kind}").into(),
        )
    }

    /// Calls `visit` with each element of a list.
    pub fn elements<E: From<Malformed>>(
        &mut self,
        field: &Field,
        occurrences: Occurrences,
        mut visit: impl FnMut(&mut Self, Value<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        for index in occurrences {
            let found = self.get(index);
            if !is_packed(field, found.tag) {
                let value = self.value(field, index..index + 1)?;
                visit(self, value)?;
                continue;
            }
            let mut cursor = Cursor::within(self.bytes, found.span());
            while !cursor.is_at_end() {
                let value =
                    self.typed(field, cursor.value(wire_type(field.kind), 0)?, &[], 0..0)?;
                visit(self, value)?;
            }
        }
        Ok(())
    }

    /// Calls `visit` with each key of a map as text, and its last value.
    pub fn entries<E: From<Malformed>>(
        &mut self,
        field: &Field,
        occurrences: Occurrences,
        mut visit: impl FnMut(&mut Self, &str, Value<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(entry) = field.kind.message().map(|id| self.schema.message(id)) else {
            return Ok(());
        };
        let mut last = HashMap::new();
        for index in occurrences.clone().skip(1) {
            let (open, key, _) = self.entry(entry, index)?;
            self.close(&open);
            last.insert(key, index);
        }
        for index in occurrences {
            let (open, key, value) = self.entry(entry, index)?;
            if let Some(value) = value.filter(|_| last.get(&key).is_none_or(|last| *last == index))
            {
                visit(self, &key, value)?;
            }
            self.close(&open);
        }
        Ok(())
    }

    fn entry(
        &mut self,
        entry: &'a Message,
        index: usize,
    ) -> Result<(OpenMessage, Cow<'a, str>, Option<Value<'a>>), Malformed> {
        let (open, [key, value]) = self.pair(entry, index..index + 1)?;
        let key = match key {
            Some(Value::String(text)) => text.into(),
            Some(Value::Signed(number)) => number.to_string().into(),
            Some(Value::Unsigned(number)) => number.to_string().into(),
            Some(Value::Bool(flag)) => flag.to_string().into(),
            _ => "".into(),
        };
        Ok((open, key, value))
    }

    /// Opens a message and reads its first two fields.
    fn pair(
        &mut self,
        message: &'a Message,
        parts: Occurrences,
    ) -> Result<(OpenMessage, [Option<Value<'a>>; 2]), Malformed> {
        let (mut open, mut values) = (self.open(message, parts)?, [None, None]);
        for ((position, field), value) in message.fields.iter().enumerate().zip(&mut values) {
            *value = self.single(field, self.field(&mut open, position))?;
        }
        Ok((open, values))
    }

    /// Reads a `Timestamp` or a `Duration` in nanoseconds. Returns `None` if it has unknown fields or more than a
    /// second of nanoseconds.
    pub fn nanoseconds(
        &mut self,
        message: &'a Message,
        parts: Occurrences,
    ) -> Result<Option<i128>, Malformed> {
        let (mut open, values) = self.pair(message, parts)?;
        let is_plain = self.unknown_field(&mut open).is_none();
        self.close(&open);
        Ok(match values {
            [Some(Value::Signed(seconds)), Some(Value::Signed(nanos))]
                if is_plain && nanos.abs() < 1_000_000_000 =>
            {
                Some(i128::from(seconds) * 1_000_000_000 + i128::from(nanos))
            }
            _ => None,
        })
    }
}

impl OpenMessage {
    /// The memory that the list of its fields takes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        (self.all.end - self.all.start) * size_of::<Occurrence>()
    }

    /// Returns true if occurrences remain that no call has returned.
    #[must_use]
    pub const fn has_more(&self) -> bool {
        self.next < self.all.end
    }
}
