//! The conditions that a record must meet to be loaded.

use std::collections::HashSet;
use std::ops::Range;

use broker_avro::binary::Reader;
use broker_avro::schema::Schema;
use broker_avro::to_json;
use broker_protocol::record::{Headers, Record};
use jiff::Timestamp;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use crate::aliases::PathAliases;
use crate::columns::{OPERATION, is_of_key, with_key};
use crate::decode::json::{
    FieldLookup, elements, lookup, lookup_unchecked, plain_member, string_of,
};
use crate::decode::{
    Decoder, RecordPart, Refusal, UnusableFormat, ValueFormat, compile_pattern, is_change_field,
};
use crate::field_counts::is_within;

/// One test of a field or a header, or else a range of record timestamps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Condition {
    /// The key or the path of a field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The name of a header. The last header of that name counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// The record's timestamp lies in this range. The condition then has nothing else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record_time: Option<TimeRange>,
    /// The value is one of these.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is: Option<Vec<Literal>>,
    /// There is no value, or none of these.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_not: Option<Vec<Literal>>,
    /// This regular expression matches a part of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matches: Option<String>,
    /// There is a value other than null, or there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// True if Debezium's deletes have the whole row, and must meet the condition too. Otherwise they pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tests_deletes: Option<bool>,
}

/// A range of time with at least one bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct TimeRange {
    /// Its first instant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Timestamp>,
    /// The first instant after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
}

impl TimeRange {
    fn in_ms(self) -> Range<i64> {
        // Record timestamps are whole milliseconds, so both bounds round up.
        let ms = |time: Timestamp| {
            time.as_millisecond() + i64::from(time.subsec_nanosecond() % 1_000_000 > 0)
        };
        self.from.map_or(i64::MIN, ms)..self.to.map_or(i64::MAX, ms)
    }
}

/// A value in a condition. Values are compared as text, so `200` and `"200"` are the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "a string, an integer or a boolean; put any other number in quotes"
)]
#[non_exhaustive]
pub enum Literal {
    /// A string.
    Text(String),
    /// An integer.
    Integer(i64),
    /// A boolean.
    Boolean(bool),
}

/// Conditions that must all hold.
#[derive(Debug, Default)]
pub struct Filter {
    /// The ranges of record timestamps, in milliseconds.
    times: Vec<Range<i64>>,
    headers: Vec<(String, Test)>,
    values: Vec<FieldTest>,
    keys: Vec<FieldTest>,
    /// True if the records are Debezium's events.
    has_changes: bool,
}

#[derive(Debug)]
struct FieldTest {
    /// The spellings of the field's path.
    paths: Vec<String>,
    /// The JSON that the reader schema gives a record without the field.
    default: Option<String>,
    test: Test,
    tests_deletes: bool,
}

#[derive(Debug)]
enum Test {
    /// The value is among these, or it is not.
    Among(HashSet<Vec<u8>, foldhash::fast::RandomState>, bool),
    Matches(Regex),
    Exists(bool),
}

impl Condition {
    /// Checks the condition.
    ///
    /// # Errors
    /// Names the mistake.
    pub fn check(&self) -> Result<(), String> {
        if let Some(range) = self.record_time {
            let alone = Self {
                record_time: Some(range),
                ..Self::default()
            };
            return match *self == alone
                && range != TimeRange::default()
                && !range.in_ms().is_empty()
            {
                true => Ok(()),
                false => Err(NEEDS_RANGE.to_owned()),
            };
        }
        match self.field.is_some() == self.header.is_some() {
            true => {
                Err("a condition needs one of `field` and `header`, or `record_time`".to_owned())
            }
            false => self.test().map(drop),
        }
    }

    /// Returns a warning if the deletes in this format pass the condition without the job saying so.
    #[must_use]
    pub fn warning(&self, format: &ValueFormat) -> Option<String> {
        let field = self.field.as_deref()?;
        let passes = format.has_changes() && !is_of_key(field) && !is_change_field(field);
        (passes && self.tests_deletes.is_none()).then(|| {
            format!(
                "all deletes pass the filter on `{field}`; add `tests_deletes = true` to it if they have the whole row, or else `tests_deletes = false`"
            )
        })
    }

    fn test(&self) -> Result<Test, String> {
        let texts = |literal: &Literal| match literal {
            Literal::Text(text) => vec![text.clone()],
            Literal::Integer(number) => vec![number.to_string()],
            // Lines of text spell a boolean in several ways.
            Literal::Boolean(true) => ["true", "True", "TRUE"].map(str::to_owned).into(),
            Literal::Boolean(false) => ["false", "False", "FALSE"].map(str::to_owned).into(),
        };
        Ok(match (&self.is, &self.is_not, &self.matches, self.exists) {
            (Some(values), None, None, None) | (None, Some(values), None, None)
                if !values.is_empty() =>
            {
                Test::Among(
                    values
                        .iter()
                        .flat_map(texts)
                        .map(String::into_bytes)
                        .collect(),
                    self.is.is_some(),
                )
            }
            (None, None, Some(pattern), None) => Test::Matches(
                compile_pattern(pattern).map_err(|why| format!("`matches` is invalid: {why}"))?,
            ),
            (None, None, None, Some(wanted)) => Test::Exists(wanted),
            _ => return Err(NEEDS_TEST.to_owned()),
        })
    }
}

const NEEDS_TEST: &str = "a condition needs exactly one of `is`, `is_not`, `matches` and `exists`; a list must not be empty";
const NEEDS_RANGE: &str =
    "`record_time` needs `from`, a later `to` or both, and a condition of its own";

impl Filter {
    /// Prepares conditions for values in a format.
    ///
    /// # Errors
    /// A condition or the format's reader schema is invalid.
    pub fn new(
        conditions: &[Condition],
        aliases: &PathAliases,
        format: &ValueFormat,
    ) -> Result<Self, UnusableFormat> {
        let (reader, mut filter) = (format.reader()?, Self::default());
        filter.has_changes = format.has_changes();
        for condition in conditions {
            if let Some(range) = condition.record_time {
                filter.times.push(range.in_ms());
                continue;
            }
            let test = condition.test().map_err(UnusableFormat::Setting)?;
            let Some(field) = &condition.field else {
                filter
                    .headers
                    .push((condition.header.clone().unwrap_or_default(), test));
                continue;
            };
            let tests = if is_of_key(field) {
                &mut filter.keys
            } else {
                &mut filter.values
            };
            let mut paths = aliases.spellings(field);
            // The value of a union lies below the name of its branch.
            paths.sort_by_key(|path| std::cmp::Reverse(path.matches('.').count()));
            tests.push(FieldTest {
                paths,
                default: reader.as_ref().and_then(|reader| default_at(reader, field)),
                test,
                tests_deletes: condition.tests_deletes == Some(true),
            });
        }
        Ok(filter)
    }

    /// Tests the conditions on a record's timestamp, headers and value. A tombstone has no fields to test.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn takes_value(&self, record: &Record<'_>, values: &mut Decoder) -> Result<bool, Refusal> {
        let is_in_time = self
            .times
            .iter()
            .all(|range| range.contains(&record.timestamp));
        if !is_in_time || !self.takes_headers(record.headers) {
            return Ok(false);
        }
        let Some(value) = RecordPart::Value
            .of(record)
            .filter(|_| !self.values.is_empty())
        else {
            return Ok(true);
        };
        // The decoder checks a record that passes. Any other is checked here, so that a bad one is not dropped in silence.
        if self.keys.is_empty()
            && values.reads_plain_json()
            && self
                .values
                .iter()
                .all(|test| test.holds_plainly(value.bytes))
        {
            return Ok(true);
        }
        if self.keys.is_empty()
            && let Some(row) = values.render_unchecked(value, |field| self.reads(field))
            && matches!(self.takes_row(&row), Ok(true))
        {
            return Ok(true);
        }
        let row = values.render_row(value)?;
        // The decoder refuses a value that is no object.
        Ok(!row.starts_with('{') || self.takes_row(&row)?)
    }

    /// Returns true if the result depends on this top-level field.
    fn reads(&self, field: &str) -> bool {
        let mut paths = self.values.iter().flat_map(|test| &test.paths);
        field == OPERATION || paths.any(|path| is_within(path, field))
    }

    fn takes_row(&self, row: &str) -> Result<bool, Refusal> {
        // A delete often has only the row's key. Without that event, the row would seem to exist for ever.
        let operation = self
            .has_changes
            .then(|| field_at(row, OPERATION))
            .transpose()?;
        let applies = |test: &&FieldTest| match operation {
            Some(FieldLookup::Found("\"d\"")) if test.tests_deletes => true,
            Some(FieldLookup::Found("\"d\"" | "\"t\"")) => {
                test.paths.iter().any(|path| is_change_field(path))
            }
            _ => true,
        };
        all_hold(self.values.iter().filter(applies), row)
    }

    /// Tests the conditions on a key, which is given as JSON.
    ///
    /// # Errors
    /// A path leads through a list.
    pub fn takes_key(&self, key: &str) -> Result<bool, Refusal> {
        Ok(self.keys.is_empty() || all_hold(&self.keys, &with_key(key))?)
    }

    fn takes_headers(&self, headers: Headers<'_>) -> bool {
        self.headers.iter().all(|(wanted, test)| {
            let last = headers
                .into_iter()
                .filter(|(name, _)| *name == wanted.as_bytes())
                .last();
            test.holds(last.and_then(|(_, value)| value))
        })
    }
}

fn field_at<'a>(row: &'a str, path: &str) -> Result<FieldLookup<'a>, Refusal> {
    lookup_unchecked(row, path).map_err(|_| {
        Refusal::bad(format!(
            "the filter cannot read the JSON as far as `{path}`"
        ))
    })
}

fn all_hold<'a>(
    tests: impl IntoIterator<Item = &'a FieldTest>,
    row: &str,
) -> Result<bool, Refusal> {
    for field in tests {
        if !field
            .test
            .holds_for_json(field.value(row)?.unwrap_or("null"))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

impl FieldTest {
    /// Returns true if the test holds for a field that can be found without parsing the row.
    #[inline]
    fn holds_plainly(&self, row: &[u8]) -> bool {
        let text = self.paths.first().and_then(|path| plain_member(row, path));
        text.is_some() && self.test.holds(text)
    }

    /// Returns the field's JSON in a row.
    fn value<'a>(&'a self, row: &'a str) -> Result<Option<&'a str>, Refusal> {
        for path in &self.paths {
            match field_at(row, path)? {
                FieldLookup::Found(value) => return Ok(Some(value)),
                FieldLookup::InList(list) => {
                    return Err(Refusal::bad(format!(
                        "the filter's path `{path}` leads through the list `{list}`"
                    )));
                }
                FieldLookup::Missing | FieldLookup::InScalar => {}
            }
        }
        let has_parent = |path: &String| {
            let parent = path.rsplit_once('.').map(|(parent, _)| lookup(row, parent));
            parent.is_none_or(
                |parent| matches!(parent, FieldLookup::Found(object) if object.starts_with('{')),
            )
        };
        Ok(self
            .default
            .as_deref()
            .filter(|_| self.paths.iter().any(has_parent)))
    }
}

/// Returns the default of the field at a path, as JSON.
fn default_at(reader: &Schema, path: &str) -> Option<String> {
    let (mut id, mut found, mut json) = (reader.root(), None, String::new());
    for segment in path.split('.') {
        let mut fields = reader
            .value_branches(id)
            .into_iter()
            .flat_map(|branch| reader.get(branch).kind.fields());
        id = found
            .insert(fields.find(|field| field.name == segment)?)
            .type_id;
    }
    let datum = reader.default_of(found?).ok()??;
    to_json::print(reader, id, &mut Reader::new(&datum), &mut json).ok()?;
    Some(json)
}

impl Test {
    /// Tests a value and, if it is a list, its elements: `is` and `matches` need one of them, and `is_not` all.
    fn holds_for_json(&self, json: &str) -> bool {
        let text = (json != "null").then(|| string_of(json).unwrap_or_else(|| json.into()));
        let holds = self.holds(text.as_deref().map(str::as_bytes));
        let inner = || elements(json).into_iter().flatten();
        match self {
            Self::Exists(_) => holds,
            Self::Among(_, false) => holds && inner().all(|element| self.holds_for_json(element)),
            _ => holds || inner().any(|element| self.holds_for_json(element)),
        }
    }

    fn holds(&self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Among(values, wanted) => {
                value.is_some_and(|value| values.contains(value)) == *wanted
            }
            Self::Matches(regex) => value.is_some_and(|value| regex.is_match(value)),
            Self::Exists(wanted) => value.is_some() == *wanted,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::decode::json::is_json;

    const MEMBER: &str = r#""(id|ID|i\\u0064|x)" ?: ?(7|77|7\.0|7e0|-7|null|"7"|"7 "|"\\u0037"|"\\"id\\":7"|"id"|\[7\]|\{"id":7\}|07|"7)"#;

    proptest! {
        /// The decoder refuses a malformed record that has passed.
        #[test]
        fn a_record_that_passes_without_parsing_passes_when_it_is_parsed(
            members in prop::collection::vec(MEMBER, 0..4),
            test in prop::sample::select(&[r#""is":[7]"#, r#""is_not":[7]"#, r#""matches":"^7$""#, r#""exists":true"#, r#""exists":false"#][..]),
        ) {
            let condition: Condition = serde_json::from_str(&format!(r#"{{"field":"id",{test}}}"#)).unwrap();
            let filter = Filter::new(&[condition], &PathAliases::default(), &ValueFormat::Json).unwrap();
            let row = format!("{{{}}}", members.join(","));
            if filter.values[0].holds_plainly(row.as_bytes()) && is_json(row.as_bytes()) {
                prop_assert!(matches!(filter.takes_row(&row), Ok(true)), "{}", row);
            }
        }
    }
}
