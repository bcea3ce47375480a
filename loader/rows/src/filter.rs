//! The conditions that a record must meet to be loaded.

use std::collections::HashSet;

use broker_protocol::record::Headers;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use crate::columns::KEY_FIELD;
use crate::decode::json::{FieldLookup, lookup, string_of};

/// One test of a field or a header. Exactly one of the two is set, and exactly one of the tests.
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
}

/// A value in a condition. Values are compared as text, so `200` and `"200"` are the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a string, an integer or a boolean")]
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
pub(crate) struct Filter {
    headers: Vec<(String, Test)>,
    fields: Vec<(String, Test)>,
}

#[derive(Debug)]
enum Test {
    /// The value is among these, or it is not.
    Among(HashSet<Vec<u8>>, bool),
    Matches(Regex),
    Exists(bool),
}

impl Condition {
    /// Checks the condition.
    ///
    /// # Errors
    /// Names the mistake.
    pub fn check(&self) -> Result<(), String> {
        Filter::new(std::slice::from_ref(self)).map(drop)
    }

    fn test(&self) -> Result<Test, String> {
        let text = |literal: &Literal| match literal {
            Literal::Text(text) => text.clone().into_bytes(),
            Literal::Integer(number) => number.to_string().into_bytes(),
            Literal::Boolean(flag) => flag.to_string().into_bytes(),
        };
        Ok(match (&self.is, &self.is_not, &self.matches, self.exists) {
            (Some(values), None, None, None) | (None, Some(values), None, None) if !values.is_empty() => {
                Test::Among(values.iter().map(text).collect(), self.is.is_some())
            }
            (None, None, Some(pattern), None) => Test::Matches(Regex::new(pattern).map_err(|error| format!("`matches` is invalid: {error}"))?),
            (None, None, None, Some(wanted)) => Test::Exists(wanted),
            _ => return Err("a condition needs one of `is` and `is_not` with some values, `matches` and `exists`".to_owned()),
        })
    }
}

impl Filter {
    pub(crate) fn new(conditions: &[Condition]) -> Result<Self, String> {
        let mut filter = Self::default();
        for condition in conditions {
            match (&condition.field, &condition.header) {
                (Some(field), None) => filter.fields.push((field.clone(), condition.test()?)),
                (None, Some(header)) => filter.headers.push((header.clone(), condition.test()?)),
                _ => return Err("a condition needs one of `field` and `header`".to_owned()),
            }
        }
        Ok(filter)
    }

    #[inline]
    pub(crate) fn takes_headers(&self, headers: Headers<'_>) -> bool {
        self.headers.iter().all(|(wanted, test)| {
            let last = headers
                .into_iter()
                .filter(|(name, _)| *name == wanted.as_bytes())
                .last();
            test.holds(last.and_then(|(_, value)| value))
        })
    }

    /// Returns true if a condition concerns the key, or one that concerns the value.
    pub(crate) fn reads(&self, of_key: bool) -> bool {
        self.fields
            .iter()
            .any(|(field, _)| is_of_key(field) == of_key)
    }

    /// Tests the conditions on the key, or those on the value. `json` is an object: the value, or one with the key.
    pub(crate) fn takes_fields(&self, json: &str, of_key: bool) -> Result<bool, String> {
        for (field, test) in self
            .fields
            .iter()
            .filter(|(field, _)| is_of_key(field) == of_key)
        {
            let holds = match lookup(json, field) {
                FieldLookup::Found("null") | FieldLookup::Missing | FieldLookup::InScalar => {
                    test.holds(None)
                }
                FieldLookup::Found(value) => test.holds(Some(
                    string_of(value).as_deref().unwrap_or(value).as_bytes(),
                )),
                FieldLookup::InList(list) => {
                    return Err(format!(
                        "the filter's path `{field}` leads through the list `{list}`"
                    ));
                }
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns true for the field of the decoded key, and for the paths inside it.
#[must_use]
pub fn is_of_key(field: &str) -> bool {
    field.split('.').next() == Some(KEY_FIELD)
}

impl Test {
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
