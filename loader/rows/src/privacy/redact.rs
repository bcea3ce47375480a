//! Hashes and removes values in decoded rows.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, ListArray, StringArray, StructArray};
use arrow_schema::{ArrowError, DataType};

use super::rules::{Action, Rules};
use super::{MaskKey, Privacy};
use crate::columns::{Column, ColumnType, struct_fields};
use crate::decode::json::string_of;
use crate::decode::{Fault, JsonCursor};

/// Applies the rules of one run.
#[derive(Debug)]
pub(crate) struct Redactor {
    pub(crate) privacy: Privacy,
    /// Without it a masked value is left out.
    pub(crate) key: Option<MaskKey>,
    pub(crate) is_protobuf: bool,
}

impl Redactor {
    /// Redacts the arrays of the stored `columns`, and the rest column if it follows them.
    pub(crate) fn rows(
        &self,
        columns: &[Column],
        arrays: &[ArrayRef],
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let rules = match self.is_protobuf {
            true => self.privacy.rules().without_unknown_fields(),
            false => self.privacy.rules(),
        };
        let mut redacted = self.fields(&rules, None, columns, arrays)?;
        if let Some(rest) = arrays.get(columns.len()) {
            let rewritten =
                |json: &str| rewrite(&rules, self.key.as_ref(), json).filter(|json| json != "{}");
            redacted.push(map_strings(rest, rewritten));
        }
        Ok(redacted)
    }

    /// Returns a record's key as it may be stored, or `None` if it may stay as it is.
    pub(crate) fn hashed_key(&self, key: &[u8]) -> Option<String> {
        let is_kept = self.privacy.keeps_key && !self.privacy.covers(crate::columns::KEY_FIELD);
        (!is_kept).then(|| {
            self.key
                .as_ref()
                .map(|secret| secret.hash(key))
                .unwrap_or_default()
        })
    }

    fn fields(
        &self,
        rules: &Rules<'_>,
        parent: Option<&ColumnType>,
        columns: &[Column],
        arrays: &[ArrayRef],
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let field = |(column, array): (&Column, &ArrayRef)| match rules.below_field(parent, column)
        {
            Ok(inner) => self.inside(&inner, &column.column_type, array),
            Err(_) => Ok(map_strings(array, |json| {
                Some(hash_of(self.key.as_ref()?, json))
            })),
        };
        columns.iter().zip(arrays).map(field).collect()
    }

    fn inside(
        &self,
        rules: &Rules<'_>,
        column_type: &ColumnType,
        array: &ArrayRef,
    ) -> Result<ArrayRef, ArrowError> {
        let nulls = array.nulls().cloned();
        Ok(match (column_type, array.data_type()) {
            _ if rules.is_empty() => Arc::clone(array),
            (ColumnType::Json, _) => {
                map_strings(array, |json| rewrite(rules, self.key.as_ref(), json))
            }
            (ColumnType::Struct(fields) | ColumnType::Union(fields), DataType::Struct(_)) => {
                let inner = self.fields(
                    rules,
                    Some(column_type),
                    fields,
                    array.as_struct().columns(),
                )?;
                Arc::new(StructArray::try_new(struct_fields(fields), inner, nulls)?)
            }
            (ColumnType::List(element), DataType::List(field)) => {
                let list = array.as_list::<i32>();
                let values = self.inside(rules, &element.column_type, list.values())?;
                Arc::new(ListArray::try_new(
                    Arc::clone(field),
                    list.offsets().clone(),
                    values,
                    nulls,
                )?)
            }
            _ => Arc::clone(array),
        })
    }
}

fn map_strings(array: &ArrayRef, map: impl Fn(&str) -> Option<String>) -> ArrayRef {
    match array.as_string_opt::<i32>() {
        Some(strings) => Arc::new(
            strings
                .iter()
                .map(|text| text.and_then(&map))
                .collect::<StringArray>(),
        ),
        None => arrow_array::new_null_array(array.data_type(), array.len()),
    }
}

/// Hashes the text of a string, or else the JSON as it is, so that `7` and `"7"` have the same hash.
fn hash_of(key: &MaskKey, json: &str) -> String {
    key.hash(string_of(json).as_deref().unwrap_or(json).as_bytes())
}

/// Returns the JSON after the rules, or `None` if it is nested too deep to apply them.
fn rewrite(rules: &Rules<'_>, key: Option<&MaskKey>, json: &str) -> Option<String> {
    let mut rewriter = JsonRewriter {
        key,
        out: String::with_capacity(json.len()),
        has_changed: false,
    };
    rewriter
        .value(rules, &mut JsonCursor::new(json.as_bytes()).ok()?, 0)
        .ok()?;
    Some(if rewriter.has_changed {
        rewriter.out
    } else {
        json.to_owned()
    })
}

/// Returns true if a rule selects a member of the JSON.
pub(super) fn changes(rules: &Rules<'_>, json: &str) -> bool {
    rewrite(rules, None, json).is_some_and(|rewritten| rewritten != json)
}

struct JsonRewriter<'a> {
    key: Option<&'a MaskKey>,
    out: String,
    has_changed: bool,
}

impl JsonRewriter<'_> {
    fn value(
        &mut self,
        rules: &Rules<'_>,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
    ) -> Result<(), Fault> {
        cursor.skip_space();
        let close = match cursor.peek().filter(|_| !rules.is_empty()) {
            Some(b'{') => {
                self.out.push('{');
                cursor.each_member(depth, |key, quoted, cursor| {
                    self.member(rules.below(key), quoted, cursor, depth + 1)
                })?;
                '}'
            }
            Some(b'[') => {
                self.out.push('[');
                cursor.each_element(depth, |cursor| {
                    self.value(rules, cursor, depth + 1)
                        .map(|()| self.out.push(','))
                })?;
                ']'
            }
            _ => return cursor.value_text(depth).map(|text| self.out.push_str(text)),
        };
        self.out.truncate(self.out.trim_end_matches(',').len());
        self.out.push(close);
        Ok(())
    }

    fn member(
        &mut self,
        rules: Result<Rules<'_>, Action>,
        quoted_key: &str,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
    ) -> Result<(), Fault> {
        let action = match rules {
            Ok(inner) => {
                let start = self.out.len();
                self.out.extend([quoted_key, ":"]);
                let had_changed = std::mem::take(&mut self.has_changed);
                self.value(&inner, cursor, depth)?;
                // An object that held only excluded fields goes with them.
                match self.has_changed && self.out.ends_with(":{}") {
                    true => self.out.truncate(start),
                    false => self.out.push(','),
                }
                self.has_changed |= had_changed;
                return Ok(());
            }
            Err(action) => action,
        };
        self.has_changed = true;
        match (
            cursor.value_text(depth)?,
            self.key.filter(|_| action == Action::Mask),
        ) {
            (_, None) => {}
            ("null", Some(_)) => self.out.extend([quoted_key, ":null,"]),
            (value, Some(key)) => self
                .out
                .extend([quoted_key, ":\"", &hash_of(key, value), "\","]),
        }
        Ok(())
    }
}
