//! Column types from samples of JSON objects.

mod guesses;
mod struct_fields;

use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;

use self::guesses::TextStats;
use self::struct_fields::NewStructFields;
use super::{Column, ColumnType, ELEMENT};
use crate::decode::no_value::{is_blank_text, is_word_for_no_value};
use crate::decode::time_spellings::parse_epoch;
use crate::decode::{Fault, FaultKind, JsonCursor, parse_decimal};

/// An object with more fields is treated as a map with data as keys, and becomes `json`.
const MAX_FIELDS: usize = 1_000;
/// Structs nested deeper than this are `json`.
const MAX_STRUCT_DEPTH: usize = 8;
/// The maximum total of nested fields tracked, which limits the memory of a [`Sampler`].
const MAX_NESTED_FIELDS: usize = 30_000;
/// A longer key gets no column.
const MAX_KEY_BYTES: usize = 255;
/// Digits after the point of the decimal that also holds every `int64`.
const SCALE: u8 = 18;

/// The result of [`infer`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inferred {
    /// All nullable, in order of first appearance.
    pub columns: Vec<Column>,
    /// Samples that were one JSON object each.
    pub used: u64,
    /// The other samples, which are ignored.
    pub unusable: u64,
}

/// Infers a column for every field of the samples, named as the field. A field whose type the
/// samples do not show is `json`. Datasets use [`TableSchema::grown`](super::TableSchema::grown),
/// which leaves such a field to the rest column.
pub fn infer<'s>(samples: impl IntoIterator<Item = &'s [u8]>) -> Inferred {
    let mut sampler = Sampler::default();
    let unusable = samples
        .into_iter()
        .map(|sample| u64::from(!sampler.add(sample)))
        .sum();
    Inferred {
        columns: sampler.fields.columns(Some(&ColumnType::Json)),
        used: sampler.used,
        unusable,
    }
}

/// Learns the types of fields from one record after another, in bounded memory.
///
/// Integers are `int64`, or `float64` if mixed with fractions, or a decimal if a double would round one of
/// them. Text is always `string`. Arrays and objects are lists and structs. Everything else is `json`, which
/// holds any value verbatim.
#[derive(Debug, Default)]
pub struct Sampler {
    /// Keys that have a column already.
    known: HashSet<String, RandomState>,
    fields: FieldStats,
    /// Only a sampler that guesses looks for these.
    in_structs: NewStructFields,
    effort: Effort,
    used: u64,
}

/// The work that a sampler spends on values.
#[derive(Debug, Default)]
struct Effort {
    /// The nested fields that it tracks.
    nested_fields: usize,
    /// True if it looks for times and numbers in text.
    guesses: bool,
}

/// The values of one field so far, other than null.
#[derive(Debug, Default, Clone)]
struct ValueStats {
    count: u64,
    /// Texts such as "none", which a sampler that guesses leaves out of the other counts.
    no_values: u64,
    /// The same for `""` and texts such as "N/A", which are hardly ever meant as text.
    blank_texts: u64,
    booleans: u64,
    numbers: NumberStats,
    texts: TextStats,
    arrays: u64,
    element: Option<Box<Self>>,
    objects: u64,
    fields: FieldStats,
}

/// A measured quantity is rarely a whole number with this many digits.
const ID_DIGITS: usize = 7;

#[derive(Debug, Default, Clone)]
struct NumberStats {
    count: u64,
    /// Those that could be times.
    epochs: u64,
    zeros: u64,
    minus_ones: u64,
    /// The integers that are so long that they are most likely ids.
    long_integers: u64,
    fraction: bool,
    beyond_double: bool,
    beyond_decimal: bool,
    beyond_all: bool,
}

#[derive(Debug, Default, Clone)]
struct FieldStats {
    seen: Vec<(String, ValueStats)>,
    index: HashMap<String, usize, RandomState>,
}

impl Sampler {
    /// A sampler that looks only at fields that none of `columns` reads.
    #[must_use]
    pub fn beside(columns: &[Column]) -> Self {
        let known = columns
            .iter()
            .flat_map(|column| column.fields().map(str::to_owned))
            .collect();
        Self {
            known,
            in_structs: NewStructFields::beside(columns),
            ..Self::default()
        }
    }

    /// Prepares for [`TableSchema::grown`](super::TableSchema::grown) to guess times, maps and names for a decoder that coerces.
    #[must_use]
    #[doc(hidden)]
    pub const fn guessing(mut self, guesses: bool) -> Self {
        self.effort.guesses = guesses;
        self
    }

    /// Learns from one record. Returns false, and learns nothing, unless it is one JSON object.
    pub fn add(&mut self, record: &[u8]) -> bool {
        let Ok(members) = self.new_members(record) else {
            return false;
        };
        self.used += 1;
        members.into_iter().all(|(key, mut cursor)| {
            if self.known.contains(&key) {
                let added = self.in_structs.add(&key, &mut cursor, 1, &mut self.effort);
                return added.is_ok();
            }
            let seen = self.fields.entry(&key, &mut 0);
            seen.is_none_or(|seen| seen.add(&mut cursor, 1, &mut self.effort).is_ok())
        })
    }

    /// The number of records that were JSON objects.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.used
    }

    /// The fields whose type was seen, in order of first appearance.
    #[must_use]
    pub fn columns(&self) -> Vec<Column> {
        self.fields.columns(None)
    }

    /// Checks a whole record, and returns the keys that may hold something without a column, each with a cursor at its value.
    fn new_members<'r>(&self, record: &'r [u8]) -> Result<Vec<(String, JsonCursor<'r>)>, Fault> {
        let mut cursor = JsonCursor::new(record)?;
        cursor.skip_space();
        if cursor.peek() != Some(b'{') {
            return Err(cursor.fault(FaultKind::NotAnObject));
        }
        let mut members = Vec::new();
        cursor.each_member(0, |key, _, cursor| {
            let may_be_new = !self.known.contains(key)
                || (self.effort.guesses && self.in_structs.is_struct(key));
            if may_be_new && members.len() <= MAX_FIELDS {
                members.push((key.to_owned(), cursor.clone()));
            }
            cursor.skip_value(1)
        })?;
        let distinct: HashSet<_, RandomState> = members.iter().map(|(key, _)| key).collect();
        cursor.skip_space();
        match cursor.peek() {
            Some(_) => Err(cursor.fault(FaultKind::Trailing)),
            None if distinct.len() < members.len() => Err(cursor.fault(FaultKind::DuplicateKey)),
            None => Ok(members),
        }
    }
}

impl FieldStats {
    /// Finds a field or adds it, counting it in `remembered`. Returns None beyond a limit.
    fn entry(&mut self, key: &str, remembered: &mut usize) -> Option<&mut ValueStats> {
        let index = self.index.get(key).copied().unwrap_or(self.seen.len());
        let has_room = index <= MAX_FIELDS && *remembered < MAX_NESTED_FIELDS;
        // The replacement character may stand for a lone surrogate, which no name can hold.
        let is_name = || key.len() <= MAX_KEY_BYTES && !key.contains(char::REPLACEMENT_CHARACTER);
        if index == self.seen.len() && has_room && is_name() {
            *remembered += 1;
            self.index.insert(key.to_owned(), index);
            self.seen.push((key.to_owned(), ValueStats::default()));
        }
        self.seen.get_mut(index).map(|(_, seen)| seen)
    }

    /// Builds the columns. A field of unknown type gets the type `unseen`.
    fn columns(&self, unseen: Option<&ColumnType>) -> Vec<Column> {
        let column = |(name, seen): &(String, ValueStats)| {
            Some(Column::new(name, seen.column_type(unseen)?))
        };
        self.seen.iter().filter_map(column).collect()
    }

    /// Returns true if the keys can be the names of a struct's fields, whose case readers ignore.
    fn fit_a_struct(&self) -> bool {
        let names: HashSet<_> = self.index.keys().map(|key| key.to_lowercase()).collect();
        names.len() == self.seen.len() && names.len() <= MAX_FIELDS && !names.contains("")
    }
}

impl ValueStats {
    /// Learns from the value at the cursor.
    fn add(
        &mut self,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
        effort: &mut Effort,
    ) -> Result<(), Fault> {
        if cursor.peek() == Some(b'n') {
            return cursor.skip_value(depth);
        }
        if cursor.peek() == Some(b'"') {
            self.add_text(cursor.value_text(depth)?, effort.guesses);
            return Ok(());
        }
        if effort.guesses && (cursor.accept_all(b"[]") || cursor.accept_all(b"{}")) {
            return Ok(());
        }

        self.count += 1;
        match cursor.peek() {
            Some(b't' | b'f') => {
                self.booleans += 1;
                cursor.skip_value(depth)
            }
            Some(b'-' | b'0'..=b'9') => self.numbers.add(cursor, effort.guesses),
            Some(b'{') if depth <= MAX_STRUCT_DEPTH => {
                self.objects += 1;
                cursor.each_member(depth, |key, _, cursor| {
                    match self.fields.entry(key, &mut effort.nested_fields) {
                        Some(seen) => seen.add(cursor, depth + 1, effort),
                        None => cursor.skip_value(depth + 1),
                    }
                })
            }
            Some(b'[') if depth <= MAX_STRUCT_DEPTH => {
                self.arrays += 1;
                let element = self.element.get_or_insert_default();
                cursor.each_element(depth, |cursor| element.add(cursor, depth + 1, effort))
            }
            _ => cursor.skip_value(depth),
        }
    }

    fn add_text(&mut self, json: &str, guesses: bool) {
        if guesses && is_blank_text(json) {
            self.blank_texts += 1;
        } else if guesses && is_word_for_no_value(json) {
            self.no_values += 1;
        } else {
            self.count += 1;
            self.texts.add(json, guesses);
        }
    }

    fn column_type(&self, unseen: Option<&ColumnType>) -> Option<ColumnType> {
        Some(match self.count {
            0 => unseen?.clone(),
            all if all == self.booleans => ColumnType::Boolean,
            all if all == self.numbers.count => self.numbers.column_type(),
            all if all == self.texts.count => ColumnType::String,
            all if all == self.arrays => ColumnType::List(Box::new(Column::new(
                ELEMENT,
                self.element.as_ref()?.column_type(unseen)?,
            ))),
            all if all == self.objects && self.fields.fit_a_struct() => {
                match self.fields.columns(unseen) {
                    none if none.is_empty() => unseen?.clone(),
                    columns => ColumnType::Struct(columns),
                }
            }
            _ => ColumnType::Json,
        })
    }
}

impl NumberStats {
    fn add(&mut self, cursor: &mut JsonCursor<'_>, guesses: bool) -> Result<(), Fault> {
        let number = cursor.number()?;
        self.count += 1;
        self.zeros += u64::from(number.text == "0");
        self.minus_ones += u64::from(number.text == "-1");
        self.epochs += u64::from(guesses && parse_epoch(number.text).is_some());
        if number.integer {
            self.long_integers += u64::from(number.text.len() >= ID_DIGITS);
            self.beyond_all |= number.text.parse::<i64>().is_err();
            self.beyond_double = self.beyond_double || number.is_rounded_as_double();
        } else {
            self.fraction = true;
            self.beyond_all |= !number.text.parse().is_ok_and(f64::is_finite);
            self.beyond_decimal |= parse_decimal(number.text, 38, SCALE).is_err();
        }
        Ok(())
    }

    const fn column_type(&self) -> ColumnType {
        match self {
            Self {
                beyond_all: true, ..
            } => ColumnType::Json,
            Self {
                fraction: false, ..
            } => ColumnType::Int64,
            Self {
                beyond_double: false,
                ..
            } => ColumnType::Float64,
            Self {
                beyond_decimal: false,
                ..
            } => ColumnType::Decimal {
                precision: 38,
                scale: SCALE,
            },
            _ => ColumnType::Json,
        }
    }
}
