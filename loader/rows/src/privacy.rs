//! Fields that are stored only as keyed hashes, or not at all.
//!
//! ```text
//! schema ─► rules: masked fields are strings, excluded ones have no column
//! decoded rows, with masked fields as JSON ─► redact: columns, `json` columns and the rest column
//!                                               └─► rewrite: JSON, also inside text ─► unopened: any other structure
//! ```
//! A masked field is decoded as `json`, which takes any value, so that it never reaches the rest column as a misfit.

mod copies;
mod hashes;
mod redact;
mod rewrite;
mod rules;
mod unopened;

use std::fmt;

use ring::hmac;
use serde::{Deserialize, Serialize};

pub(crate) use self::redact::Redactor;
use self::rewrite::Rewriter;
pub(crate) use self::rules::is_field_number;
use self::rules::{Action, Rules};
use crate::aliases::{AliasSources, PathAliases};
use crate::columns::{Column, ColumnType, KEY_FIELD, TableSchema};

/// The text whose hash identifies a secret.
const FINGERPRINT_INPUT: &str = "logferry secret check";
const CHECK_DIGITS: usize = 12;

/// A hash in hexadecimal.
type Digits = [u8; 64];

/// The fields that a run has hashed or left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Privacy {
    /// The paths of the fields that are hashed. One that begins with `*.` applies at any depth.
    pub mask: Vec<String>,
    /// The paths of the fields that are left out.
    pub exclude: Vec<String>,
    /// True if the record's key is stored as it is. Otherwise it is hashed, or left out if there is no secret.
    pub keeps_key: bool,
    /// The [`MaskKey::fingerprint`] of the secret, if there is one.
    pub secret_check: Option<String>,
}

/// The secret with which values are hashed.
#[derive(Clone)]
pub struct MaskKey(hmac::Key);

impl MaskKey {
    /// Takes a secret.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// Returns a short text that differs between secrets.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let mut check = self.hash(FINGERPRINT_INPUT.as_bytes());
        check.truncate(CHECK_DIGITS);
        check
    }

    /// Returns the HMAC-SHA-256 of a value in hexadecimal.
    pub(crate) fn hash(&self, value: &[u8]) -> String {
        String::from_utf8(self.digits(value).into()).unwrap_or_default()
    }

    fn digits(&self, value: &[u8]) -> Digits {
        // `format!` would take as long as the hash.
        let digit = |value: u8| value + b'0' + u8::from(value > 9) * (b'a' - b'0' - 10);
        let mut digits = [0; _];
        for (pair, byte) in digits
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(hmac::sign(&self.0, value).as_ref())
        {
            *pair = [digit(byte >> 4), digit(byte & 0xf)];
        }
        digits
    }
}

impl fmt::Debug for MaskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskKey")
    }
}

/// Returns true if a field is, or lies inside, one of the `paths`, which are written as in `[privacy]`.
#[must_use]
pub fn selects(paths: &[String], field: &str) -> bool {
    Rules::new(paths.iter().map(|path| (&**path, Action::Exclude)))
        .below(field)
        .is_err()
}

impl Privacy {
    fn rules(&self) -> Rules<'_> {
        let of_key = if self.secret_check.is_some() {
            Action::Mask
        } else {
            Action::Exclude
        };
        let masks = self.mask.iter().map(|path| (path.as_str(), Action::Mask));
        let exclusions = self
            .exclude
            .iter()
            .map(|path| (path.as_str(), Action::Exclude));
        Rules::new(
            masks
                .chain(exclusions)
                .chain((!self.keeps_key).then_some((KEY_FIELD, of_key))),
        )
    }

    /// Returns true if the field with this path is masked or excluded, or lies inside such a field.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        self.rules().below(path).is_err()
    }

    /// Returns true if the field with this path is masked, lies inside a masked field, or has a named one inside.
    #[must_use]
    pub fn has_hashes_at(&self, path: &str) -> bool {
        let is_inside = |masked: &String| {
            masked
                .strip_prefix(path)
                .is_some_and(|rest| rest.starts_with('.'))
        };
        matches!(self.rules().below(path), Err(Action::Mask)) || self.mask.iter().any(is_inside)
    }

    /// Returns true if a path under which leftovers are counted is excluded, or lies inside a masked field.
    pub(crate) fn hides_name(&self, path: &str) -> bool {
        let path = path.replace("[]", "");
        let is_inside = path
            .rsplit_once('.')
            .is_some_and(|(parent, _)| self.covers(parent));
        is_inside || matches!(self.rules().below(&path), Err(Action::Exclude))
    }

    /// Returns a rule, and a spelling of it in `sources` that no rule covers.
    pub(crate) fn uncovered(
        &self,
        aliases: &PathAliases,
        sources: &AliasSources,
    ) -> Option<(&str, String)> {
        let rules = || self.mask.iter().chain(&self.exclude).map(String::as_str);
        let found = PathAliases::find(rules(), Some(aliases), sources);
        let is_new = |other: &String| !self.covers(other);
        rules().find_map(|rule| Some((rule, found.spellings(rule).into_iter().find(is_new)?)))
    }

    /// Returns an alias of the column to which other rules apply than to its field.
    #[must_use]
    pub fn unequal_alias<'a>(&self, column: &'a Column) -> Option<&'a str> {
        let fate = |field| self.rules().below(field).map(Rules::into_set);
        column
            .fields()
            .find(|alias| fate(alias) != fate(column.json_key()))
    }

    /// Returns true if a JSON value has a field that the path of a rule selects.
    #[must_use]
    pub fn selects(path: &str, json: &str) -> bool {
        let rules = Rules::new([(path, Action::Exclude)]);
        // A whole value that is text lies in the field `value`, to which the path does not lead.
        !json.starts_with('"') && matches!(Rewriter::new(None).json(&rules, json, 0), Ok(Some(_)))
    }

    /// Returns the columns without the excluded fields, and with the masked ones as `masked`.
    fn columns(&self, columns: &[Column], masked: &ColumnType) -> Vec<Column> {
        self.rules().apply(columns, masked)
    }

    /// Returns the columns as they can be stored: without the excluded fields, and with the masked ones as strings.
    #[must_use]
    pub fn stored_columns(&self, columns: &[Column]) -> Vec<Column> {
        self.columns(columns, &ColumnType::String)
    }

    /// Returns the paths of the columns and struct fields that hold hashes, by their columns' names.
    #[must_use]
    pub fn hashed_columns(&self, columns: &[Column]) -> Vec<String> {
        let mut found = Vec::new();
        let decoded = self.columns(columns, &ColumnType::Json);
        let mut open: Vec<_> = columns
            .iter()
            .zip(&decoded)
            .map(|(stored, decoded)| (stored.name.clone(), stored, decoded))
            .collect();
        while let Some((path, stored, decoded)) = open.pop() {
            match (&stored.column_type, &decoded.column_type) {
                (ColumnType::String, ColumnType::Json) => found.push(path),
                (ColumnType::List(stored), ColumnType::List(decoded)) => {
                    open.push((path, stored, decoded));
                }
                (ColumnType::Struct(stored), ColumnType::Struct(decoded))
                | (ColumnType::Union(stored), ColumnType::Union(decoded)) => {
                    open.extend(stored.iter().zip(decoded).map(|(stored, decoded)| {
                        (format!("{path}.{}", stored.name), stored, decoded)
                    }));
                }
                _ => {}
            }
        }
        found
    }
}

impl TableSchema {
    /// Returns the schema into which records are decoded before they are redacted.
    pub(crate) fn before_redaction(&self) -> Self {
        let mut decoded = self.clone();
        if let Some(privacy) = &self.privacy {
            decoded.columns = privacy.columns(&self.columns, &ColumnType::Json);
        }
        decoded
    }
}
