//! The values of an erasure in every form that a row may have them in, and whether each was found.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};

use uuid::Uuid;

use crate::decode::json::string_of;
use crate::privacy::MaskKey;

/// A set that remembers which of its members were found.
#[derive(Debug)]
struct MarkedSet<T>(HashMap<T, AtomicBool>);

impl<T: Hash + Eq> MarkedSet<T> {
    fn new(members: impl Iterator<Item = T>) -> Self {
        Self(
            members
                .map(|member| (member, AtomicBool::new(false)))
                .collect(),
        )
    }

    fn find<Q: Hash + Eq + ?Sized>(&self, value: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.0
            .get(value)
            .inspect(|mark| mark.store(true, Ordering::Relaxed))
            .is_some()
    }

    fn was_found(&self, value: &T) -> bool {
        self.0
            .get(value)
            .is_some_and(|mark| mark.load(Ordering::Relaxed))
    }
}

/// A value stands for itself, and for its text without the spaces, quotes and empty cells that a spreadsheet adds.
fn spellings(value: &str) -> impl Iterator<Item = String> {
    let cell = value.trim().trim_end_matches([',', ';']);
    let bare = cell
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let all = [value, value.trim(), cell].map(str::to_owned).into_iter();
    all.chain(bare.map(|inner| inner.replace("\"\"", "\"")))
        .filter(|text| !text.is_empty())
}

/// Reads `7` and `7.0`. An exponent may hide rounded digits, so it makes no whole number.
fn whole_number(text: &str) -> Option<i128> {
    let zeros = text
        .split_once('.')
        .filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
    zeros.map_or(text, |(whole, _)| whole).parse().ok()
}

fn float_bits(text: &str) -> Option<u64> {
    text.parse()
        .ok()
        .filter(|float: &f64| float.is_finite())
        .map(f64::to_bits)
}

/// Returns the bits of a number as `uint64`, `int64`, `sint64`, `sfixed32`, `double` and `float`, where it fits.
fn protobuf_bits(text: &str) -> [Option<u64>; 6] {
    let whole = whole_number(text);
    let signed = whole.and_then(|number| i64::try_from(number).ok());
    let short = whole.and_then(|number| i32::try_from(number).ok());
    let float = text.parse().ok().filter(|float: &f32| float.is_finite());
    [
        whole.and_then(|number| number.try_into().ok()),
        signed.map(i64::cast_unsigned),
        signed.map(|number| (number << 1 ^ number >> 63).cast_unsigned()),
        short.map(|number| number.cast_unsigned().into()),
        float_bits(text),
        float.map(|float| float.to_bits().into()),
    ]
}

/// Every lookup that succeeds marks its value as found.
#[derive(Debug)]
pub(super) struct WantedValues {
    texts: MarkedSet<Vec<u8>>,
    numbers: MarkedSet<i128>,
    floats: MarkedSet<u64>,
    uuids: MarkedSet<Uuid>,
    protobuf_bits: MarkedSet<u64>,
    secrets: Vec<MaskKey>,
}

fn texts(spelling: String, secrets: &[MaskKey]) -> impl Iterator<Item = Vec<u8>> {
    let hashes: Vec<_> = secrets
        .iter()
        .map(|secret| secret.hash(spelling.as_bytes()))
        .collect();
    hashes.into_iter().chain([spelling]).map(String::into_bytes)
}

impl WantedValues {
    pub(super) fn new(values: &[String], secrets: &[MaskKey]) -> Self {
        let all = || values.iter().flat_map(|value| spellings(value));
        Self {
            texts: MarkedSet::new(all().flat_map(|text| texts(text, secrets))),
            numbers: MarkedSet::new(all().filter_map(|text| whole_number(&text))),
            floats: MarkedSet::new(all().filter_map(|text| float_bits(&text))),
            uuids: MarkedSet::new(all().filter_map(|text| text.parse().ok())),
            protobuf_bits: MarkedSet::new(all().flat_map(|text| protobuf_bits(&text)).flatten()),
            secrets: secrets.to_vec(),
        }
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.texts.0.keys()
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = &i128> {
        self.numbers.0.keys()
    }

    pub(super) fn find_text(&self, text: &[u8]) -> bool {
        self.texts.find(text)
    }

    pub(super) fn find_number(&self, number: i128) -> bool {
        self.numbers.find(&number)
    }

    pub(super) fn find_uuid(&self, id: Uuid) -> bool {
        self.uuids.find(&id)
    }

    pub(super) fn find_float(&self, float: f64) -> bool {
        self.floats.find(&float.to_bits())
    }

    /// Looks up the bits of a Protobuf number whose type is unknown.
    pub(super) fn find_bits(&self, bits: u64) -> bool {
        self.protobuf_bits.find(&bits)
    }

    /// Looks up a JSON string, number or boolean.
    pub(super) fn find_scalar(&self, json: &str) -> bool {
        match (string_of(json), whole_number(json)) {
            (Some(text), _) => {
                self.find_text(text.as_bytes()) || self.find_text(text.trim().as_bytes())
            }
            (None, Some(number)) => self.find_number(number) || self.find_text(json.as_bytes()),
            (None, None) if json == "null" => false,
            (None, None) => {
                self.find_text(json.as_bytes())
                    || float_bits(json).is_some_and(|bits| self.floats.find(&bits))
            }
        }
    }

    /// Returns true if a text contains one of the values, also with JSON's escapes.
    pub(super) fn is_mentioned(&self, text: &str) -> bool {
        let has_value = |text: &str| {
            self.texts
                .0
                .keys()
                .any(|value| memchr::memmem::find(text.as_bytes(), value).is_some())
        };
        // After this, every quote begins or ends a string.
        let delimited = text.replace(r"\\", r"\u005c").replace(r#"\""#, r"\u0022");
        let mut escaped = delimited.split('"').filter(|piece| piece.contains('\\'));
        has_value(text)
            || escaped.any(|piece| {
                string_of(&format!("\"{}\"", piece.trim_end_matches('\\')))
                    .is_some_and(|plain| has_value(&plain))
            })
    }

    pub(super) fn was_found(&self, value: &str) -> bool {
        spellings(value).any(|text| {
            whole_number(&text).is_some_and(|number| self.numbers.was_found(&number))
                || float_bits(&text).is_some_and(|bits| self.floats.was_found(&bits))
                || text.parse().is_ok_and(|id| self.uuids.was_found(&id))
                || (protobuf_bits(&text).iter().flatten())
                    .any(|bits| self.protobuf_bits.was_found(bits))
                || texts(text, &self.secrets).any(|text| self.texts.was_found(&text))
        })
    }
}
