//! Decodes JSON objects into builders. Each key maps to a column or becomes a leftover.

use std::collections::{HashMap, HashSet};

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use jiff::tz::TimeZone;

use super::builder::{ColumnBuilder, slot_bytes};
use super::expansion::Expansion;
use super::leftovers::{LeftoverCounters, RestJson, leftover_kind};
use super::no_value::is_blank_text;
use super::plain_members::Stop;
use super::scanning::QuotedKey;
use super::value::decode_value;
use super::{Fault, FaultKind, JsonCursor};
use crate::columns::{Column, NumberUnit};
use crate::untaken::Kind;

/// The columns of one object, at the top or inside a struct.
///
/// A column gets the nulls for absent fields in one step, before its next value, because an object may have thousands of them.
#[derive(Debug)]
pub(crate) struct ObjectBuilder {
    pub(super) fields: Vec<FieldBuilder>,
    lookup: HashMap<Box<str>, KeyTarget, foldhash::fast::RandomState>,
    /// The positions of the fields that are not nullable.
    required: Vec<usize>,
    /// The path of the object with a dot; empty at the top.
    prefix: String,
    /// The field that last followed each field; the final entry is for the start of an object. Producers
    /// write keys in a fixed order, so this nearly always predicts the next key.
    follow: Vec<usize>,
    len: usize,
    /// False if a column may lack the nulls of its last rows.
    is_padded: bool,
}

#[derive(Debug)]
pub(super) struct FieldBuilder {
    pub(super) key: Box<str>,
    pub(super) quoted: QuotedKey,
    pub(super) nullable: bool,
    pub(super) column: ColumnBuilder,
    /// The bytes that a null takes.
    null_bytes: usize,
    /// The position of its key in the last JSON that had it.
    pub(super) key_at: usize,
}

/// The fate of a null whose key has no column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownNulls {
    Leftover,
    Ignored,
}

/// The meaning of a key in one object.
#[derive(Debug, Clone, Copy)]
enum KeyTarget {
    /// The column at this index reads it.
    Column(usize),
    /// No column reads it; the counter with this number counts it.
    Unknown(usize),
}

/// The decoder's scratch state, reused across records.
#[derive(Debug)]
pub(super) struct Scratch {
    pub(super) unescaped: String,
    /// Keys from the fault outwards; filled only on a fault.
    pub(super) path: Vec<String>,
    pub(super) unknown_fields: u64,
    pub(super) expansion: Expansion,
    /// Integers rounded in the field being read.
    pub(super) rounded: usize,
    pub(super) rest: RestJson,
    pub(super) counters: LeftoverCounters,
    /// The zone for times without one.
    pub(super) zone: TimeZone,
    /// True if a number counts milliseconds even in a timestamp of microseconds.
    pub(super) has_epoch_millis: bool,
    /// True if a column of text takes any other value as its JSON.
    pub(super) has_lenient_text: bool,
    /// See [`super::Leniency::coerces`].
    pub(super) coerces: bool,
    /// True if the size of a number gives its unit in a timestamp of microseconds.
    pub(super) reads_any_unit: bool,
    /// True if a time may be one of [`PostgreSQL`'s infinite ones](super::infinity).
    pub(super) reads_infinity: bool,
    /// The units of the number columns that hold times, by path.
    pub(super) units: HashMap<String, NumberUnit>,
    /// See [`super::Decoder::keeping_everything`].
    pub(super) keeps_everything: bool,
    /// See [`super::Decoder::withholding`].
    pub(super) withholds_data: bool,
}

/// The leftovers of a record up to some value.
#[derive(Clone, Copy)]
pub(super) struct LeftoverCheckpoint {
    rest: usize,
    hits: usize,
    unknown_fields: u64,
    rounded: usize,
}

/// Unknown keys of one object, to find duplicates without allocating while they are few.
struct SeenKeys<'a> {
    few: [&'a str; 16],
    count: usize,
    many: HashSet<&'a str>,
}

impl Scratch {
    pub(super) fn new(keeps_rest: bool) -> Self {
        Self {
            unescaped: String::new(),
            path: Vec::new(),
            unknown_fields: 0,
            expansion: Expansion::default(),
            rounded: 0,
            rest: RestJson {
                is_kept: keeps_rest,
                text: String::new(),
            },
            counters: LeftoverCounters::default(),
            zone: TimeZone::UTC,
            has_epoch_millis: false,
            has_lenient_text: false,
            coerces: false,
            reads_any_unit: false,
            reads_infinity: false,
            units: HashMap::new(),
            keeps_everything: false,
            withholds_data: false,
        }
    }

    #[inline]
    pub(super) const fn mark(&self) -> LeftoverCheckpoint {
        LeftoverCheckpoint {
            rest: self.rest.len(),
            hits: self.counters.hits.len(),
            unknown_fields: self.unknown_fields,
            rounded: self.rounded,
        }
    }

    /// Forgets the leftovers and the fault since `mark`.
    pub(super) fn rewind_to(&mut self, mark: LeftoverCheckpoint) {
        self.path.clear();
        self.rest.text.truncate(mark.rest);
        self.counters.hits.truncate(mark.hits);
        self.unknown_fields = mark.unknown_fields;
        self.rounded = mark.rounded;
    }

    pub(super) fn start_record(&mut self, record_bytes: usize) {
        self.path.clear();
        self.unknown_fields = 0;
        self.expansion.start_record(record_bytes);
        self.rounded = 0;
        self.rest.text.clear();
        self.counters.hits.clear();
        self.counters.misfits.clear();
        self.counters.offset_hits.clear();
    }
}

impl<'a> SeenKeys<'a> {
    fn new() -> Self {
        Self {
            few: [""; 16],
            count: 0,
            many: HashSet::new(),
        }
    }

    fn insert(&mut self, key: &'a str) -> bool {
        let few = self.few.get(..self.count).unwrap_or_default();
        if few.contains(&key) || self.many.contains(key) {
            return false;
        }
        match self.few.get_mut(self.count) {
            Some(slot) => {
                *slot = key;
                self.count += 1;
                true
            }
            None => self.many.insert(key),
        }
    }
}

impl ObjectBuilder {
    pub(crate) fn new(columns: &[Column], prefix: String) -> Self {
        let fields: Vec<_> = columns
            .iter()
            .map(|column| FieldBuilder::new(column, &prefix))
            .collect();
        let keys = fields
            .iter()
            .enumerate()
            .map(|(index, field)| (field.key.clone(), KeyTarget::Column(index)));
        let lookup = keys.collect();
        let count = fields.len();
        let follow = (1..=count).chain([0]).collect();
        let required = (0..).zip(columns).filter(|(_, column)| !column.nullable);
        Self {
            fields,
            lookup,
            required: required.map(|(index, _)| index).collect(),
            prefix,
            follow,
            len: 0,
            is_padded: true,
        }
    }

    /// Reads one object and appends one row to every column. `depth` is the depth of the enclosing value, 0
    /// at the top. After a fault some columns may have grown, and the caller must truncate them.
    pub(super) fn decode(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        scratch: &mut Scratch,
        depth: usize,
    ) -> Result<(), Fault> {
        let rest_start = scratch.rest.len();
        self.read_members(cursor, scratch, depth, UnknownNulls::Leftover)?;
        self.close_row(cursor, scratch, rest_start)
    }

    /// Reads an object into the current row, which may get further fields before [`Self::close_row`].
    pub(super) fn read_members(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        scratch: &mut Scratch,
        depth: usize,
        nulls: UnknownNulls,
    ) -> Result<(), Fault> {
        cursor.enter(depth)?;
        cursor.skip_space();
        let mut previous = self.fields.len();
        let rest_start = scratch.rest.len();
        let mut seen: Option<SeenKeys<'_>> = None;
        let mut has_more = !cursor.accept(b'}');
        while has_more {
            let key = match self.read_plain_members(cursor, &mut previous) {
                Stop::AtKey => Some((cursor.at(), self.key(cursor, scratch, previous)?)),
                Stop::AfterKey(at) => Some((at, KeyTarget::Column(self.likely_after(previous)))),
                Stop::AfterValue => None,
            };
            if let Some((key_at, found)) = key {
                let key_text = cursor.since(key_at);
                cursor.skip_space();
                cursor.expect(b':', "`:`")?;
                cursor.skip_space();
                let leftover = scratch.rest.len();
                match found {
                    KeyTarget::Column(index) => {
                        self.member(index, cursor, scratch, depth, key_at)?;
                        previous = index;
                    }
                    KeyTarget::Unknown(_)
                        if nulls == UnknownNulls::Ignored && cursor.accept_all(b"null") => {}
                    KeyTarget::Unknown(counter) => {
                        unknown_member(counter, cursor, scratch, depth)?;
                        let is_checked = depth == 0 && scratch.rest.is_kept;
                        if is_checked && !seen.get_or_insert_with(SeenKeys::new).insert(key_text) {
                            return Err(FaultKind::DuplicateKey.at(key_at));
                        }
                    }
                }
                if scratch.rest.len() > leftover {
                    scratch.rest.make_member(rest_start, leftover, key_text);
                }
            }
            has_more = cursor.more(b'}', "`,` or `}`")?;
        }
        Ok(())
    }

    /// Ends a row whose other fields are absent, and its leftovers, which begin at `rest_start`.
    #[inline]
    pub(super) fn close_row(
        &mut self,
        cursor: &JsonCursor<'_>,
        scratch: &mut Scratch,
        rest_start: usize,
    ) -> Result<(), Fault> {
        let mut required = self
            .required
            .iter()
            .filter_map(|index| self.fields.get(*index));
        if let Some(missing) = required.find(|field| field.column.len() <= self.len) {
            scratch.path.push(missing.key.to_string());
            return Err(FaultKind::Missing.at(cursor.at()));
        }
        scratch.rest.close(rest_start, '}');
        self.len += 1;
        self.is_padded = false;
        Ok(())
    }

    /// Returns the position of the column that reads a key.
    pub(super) fn position_of(&self, key: &str) -> Option<usize> {
        self.fields.iter().position(|field| &*field.key == key)
    }

    /// Predicts the field whose key follows that of the field `previous`.
    #[inline]
    pub(super) fn likely_after(&self, previous: usize) -> usize {
        self.follow.get(previous).copied().unwrap_or(0)
    }

    /// Reads a key and finds its column, the likely one first.
    #[inline]
    fn key(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        scratch: &mut Scratch,
        previous: usize,
    ) -> Result<KeyTarget, Fault> {
        let likely = self.likely_after(previous);
        if let Some(field) = self.fields.get(likely)
            && cursor.accept_key(&field.quoted)
        {
            return Ok(KeyTarget::Column(likely));
        }
        if cursor.peek() != Some(b'"') {
            return Err(cursor.fault(FaultKind::Expected("a key in quotes")));
        }
        let plain = cursor.lossy_string(&mut scratch.unescaped)?;
        let key = plain.unwrap_or(&scratch.unescaped);
        let Some(found) = self.lookup.get(key).copied() else {
            return Ok(self.new_key(key, scratch.rest.is_kept, &mut scratch.counters));
        };
        if let (KeyTarget::Column(index), Some(follow)) = (found, self.follow.get_mut(previous)) {
            *follow = index;
        }
        Ok(found)
    }

    /// Finds a counter for a key that this object does not know.
    #[cold]
    fn new_key(&mut self, key: &str, is_kept: bool, counters: &mut LeftoverCounters) -> KeyTarget {
        let kind = leftover_kind(is_kept);
        if !counters.has_room_for(key) {
            return KeyTarget::Unknown(counters.others(kind));
        }
        let found = KeyTarget::Unknown(counters.number(kind, format!("{}{key}", self.prefix)));
        self.lookup.insert(key.into(), found);
        found
    }

    /// Lets the column at `index` pass values that it cannot hold to the rest column.
    pub(super) fn mark_guessed(&mut self, index: usize) {
        if let Some(field) = self.fields.get_mut(index).filter(|field| field.nullable) {
            field.column.mark_guessed(true);
        }
    }

    /// Reads a value into the column at `index`.
    #[inline]
    pub(super) fn member(
        &mut self,
        index: usize,
        cursor: &mut JsonCursor<'_>,
        scratch: &mut Scratch,
        depth: usize,
        key_at: usize,
    ) -> Result<(), Fault> {
        let Some(field) = self.fields.get_mut(index) else {
            return Ok(());
        };
        field.key_at = key_at;
        if !field.column.pad_to(self.len) {
            return Err(FaultKind::DuplicateKey.at(key_at));
        }
        let decoded = decode_value(
            &mut field.column,
            field.nullable,
            cursor,
            scratch,
            depth + 1,
        );
        field.count_rounded(scratch);
        decoded.inspect_err(|_| scratch.path.push(field.key.to_string()))
    }

    /// Gives every column all rows, for a decoder that appends to each of them.
    #[inline]
    pub(super) fn padded(&mut self) -> &mut Self {
        if !self.is_padded {
            self.pad();
        }
        self
    }

    #[inline(never)]
    fn pad(&mut self) {
        for field in &mut self.fields {
            field.column.pad_to(self.len);
        }
        self.is_padded = true;
    }

    /// Ends a row whose values were appended to every field.
    #[inline]
    pub(super) const fn end_row(&mut self) {
        self.len += 1;
    }

    /// Appends rows of nulls, even to required columns. Either the enclosing rows are null, or the caller has
    /// checked that no column is required.
    pub(crate) const fn push_nulls(&mut self, count: usize) {
        self.len += count;
        self.is_padded = false;
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        for field in &mut self.fields {
            field.column.truncate(len);
        }
        self.len = self.len.min(len);
    }

    pub(crate) fn bytes(&self) -> usize {
        let when_padded = |field: &FieldBuilder| {
            field.column.bytes() + self.len.saturating_sub(field.column.len()) * field.null_bytes
        };
        self.fields.iter().map(when_padded).sum()
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.pad();
        self.len = 0;
        self.fields
            .iter_mut()
            .map(|field| field.column.finish())
            .collect()
    }
}

impl FieldBuilder {
    fn new(column: &Column, prefix: &str) -> Self {
        let key: Box<str> = column.json_key().into();
        let path = format!("{prefix}{key}");
        Self {
            quoted: QuotedKey::new(&key),
            key,
            nullable: column.nullable,
            null_bytes: slot_bytes(&column.column_type),
            key_at: 0,
            column: ColumnBuilder::at(&column.column_type, &path),
        }
    }

    /// Counts the integers that reading this field has rounded.
    #[inline]
    pub(super) fn count_rounded(&self, scratch: &mut Scratch) {
        if scratch.rounded > 0 {
            self.count(std::mem::take(&mut scratch.rounded), &mut scratch.counters);
        }
    }

    #[cold]
    fn count(&self, times: usize, counters: &mut LeftoverCounters) {
        let counter = counters.number(Kind::RoundedIntegers, self.column.path.to_string());
        counters.hits.extend(std::iter::repeat_n(counter, times));
    }
}

/// Reads the value of a key that no column takes.
fn unknown_member(
    counter: usize,
    cursor: &mut JsonCursor<'_>,
    scratch: &mut Scratch,
    depth: usize,
) -> Result<(), Fault> {
    let value = cursor.value_text(depth + 1)?;
    scratch.unknown_fields += 1;
    scratch.rest.push(value);
    // A null carries no more information than a missing field.
    if value == "null" {
        return Ok(());
    }
    let counter = if scratch.coerces && scratch.rest.is_kept && is_empty(value) {
        scratch.counters.of_empty(counter)
    } else {
        counter
    };
    scratch.counters.hits.push(counter);
    Ok(())
}

/// Returns true for JSON that has only brackets, keys, nulls and texts such as `""` and `"N/A"`, and so shows no type.
fn is_empty(json: &str) -> bool {
    fn skip(cursor: &mut JsonCursor<'_>, depth: usize) -> Result<(), Fault> {
        match cursor.peek() {
            Some(b'{') => cursor.each_member(depth, |_, _, cursor| skip(cursor, depth + 1)),
            Some(b'[') => cursor.each_element(depth, |cursor| skip(cursor, depth + 1)),
            Some(b'n') => cursor.skip_value(depth),
            Some(b'"') if is_blank_text(cursor.value_text(depth)?) => Ok(()),
            _ => Err(cursor.fault(FaultKind::Expected("null"))),
        }
    }
    (json.starts_with(['{', '[']) || is_blank_text(json))
        && JsonCursor::new(json.as_bytes()).is_ok_and(|mut cursor| skip(&mut cursor, 0).is_ok())
}
