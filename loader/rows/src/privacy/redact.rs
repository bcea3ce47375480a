//! Hashes and removes values in decoded rows.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, BinaryArray, ListArray, StringArray, StructArray};
use arrow_schema::{ArrowError, DataType};

use super::hashes::RecentHashes;
use super::rewrite::Rewriter;
use super::rules::Rules;
use super::unopened::has_address;
use super::{MaskKey, Privacy};
use crate::columns::{Column, ColumnType, struct_fields};
use crate::decode::json::{FieldLookup, lookup};
use crate::decode::{Language, ValueFormat};
use crate::untaken::{Kind, Untaken};

/// Applies the rules of one run.
#[derive(Debug)]
pub(crate) struct Redactor {
    pub(crate) privacy: Privacy,
    /// Without it a masked value is left out.
    pub(crate) key: Option<MaskKey>,
    hashes: RecentHashes,
    is_protobuf: bool,
    /// The field with the unparsed end of a log line, if the line's address is private.
    line_end: Option<&'static str>,
}

impl Redactor {
    pub(crate) fn new(privacy: Privacy, format: &ValueFormat) -> Self {
        let fields = format.log().map(|log| log.address_and_end());
        Self {
            line_end: fields.and_then(|(address, end)| privacy.covers(address).then_some(end)),
            privacy,
            key: None,
            hashes: RecentHashes::default(),
            is_protobuf: format.language() == Language::Protobuf,
        }
    }

    /// Redacts the arrays of the stored `columns`, and the rest column if it follows them. Counts the values that it
    /// cannot open.
    pub(crate) fn rows(
        &mut self,
        columns: &[Column],
        arrays: &[ArrayRef],
        account: &mut Untaken,
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let rules = match self.is_protobuf {
            true => self.privacy.rules().without_unknown_fields(),
            false => self.privacy.rules(),
        };
        let mut rewriter = Rewriter::new(self.key.as_ref());
        rewriter.hashes = std::mem::take(&mut self.hashes);
        let mut redacted = fields(&mut rewriter, &rules, None, columns, arrays)?;
        if let Some(rest) = arrays.get(columns.len()) {
            redacted.push(map_strings(rest, |json| {
                stored_json(&mut rewriter, &rules, json).filter(|json| json != "{}")
            }));
        }
        account.merge(&rewriter.unopened);
        self.hashes = rewriter.hashes;
        if let Some(field) = self.line_end {
            count_addresses(field, columns, &redacted, account);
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
}

/// Counts the values of a field that have an IP address, in its column or else in the rest column.
fn count_addresses(field: &str, columns: &[Column], arrays: &[ArrayRef], account: &mut Untaken) {
    let own = columns.iter().position(|column| column.json_key() == field);
    let strings = arrays
        .get(own.unwrap_or(columns.len()))
        .and_then(|array| array.as_string_opt::<i32>());
    for text in strings.into_iter().flatten().flatten() {
        let found = own.map_or_else(|| lookup(text, field), |_| FieldLookup::Found(text));
        if matches!(found, FieldLookup::Found(value) if has_address(value)) {
            account.add(Kind::UnopenedValues, field, 1, || None);
        }
    }
}

fn fields(
    rewriter: &mut Rewriter<'_>,
    rules: &Rules<'_>,
    parent: Option<&ColumnType>,
    columns: &[Column],
    arrays: &[ArrayRef],
) -> Result<Vec<ArrayRef>, ArrowError> {
    let field = |(column, array): (&Column, &ArrayRef)| match rules.below_field(parent, column) {
        Ok(inner) => rewriter.in_field(column.json_key(), |rewriter| {
            inside(rewriter, &inner, &column.column_type, array)
        }),
        Err(_) => match rewriter.key.zip(array.as_string_opt()) {
            Some((key, values)) => rewriter.hashes.of_column(key, values),
            None => Ok(arrow_array::new_null_array(array.data_type(), array.len())),
        },
    };
    columns.iter().zip(arrays).map(field).collect()
}

fn inside(
    rewriter: &mut Rewriter<'_>,
    rules: &Rules<'_>,
    column_type: &ColumnType,
    array: &ArrayRef,
) -> Result<ArrayRef, ArrowError> {
    let nulls = array.nulls().cloned();
    Ok(match (column_type, array.data_type()) {
        _ if rules.is_empty() => Arc::clone(array),
        (ColumnType::Json, _) => map_strings(array, |json| stored_json(rewriter, rules, json)),
        (ColumnType::String, _) if rules.has_names() => {
            rewrite_strings(array, |text| rewriter.text(rules, text, 0))
        }
        (ColumnType::Binary, DataType::Binary) if rules.has_names() => {
            let stored = array.as_binary::<i32>().iter().map(|bytes| {
                let rewritten = rewriter.bytes(rules, bytes?).map(String::into_bytes);
                Some(rewritten.map_or(Cow::Borrowed(bytes?), Cow::Owned))
            });
            Arc::new(stored.collect::<BinaryArray>())
        }
        (ColumnType::Struct(members) | ColumnType::Union(members), DataType::Struct(_)) => {
            let inner = fields(
                rewriter,
                rules,
                Some(column_type),
                members,
                array.as_struct().columns(),
            )?;
            Arc::new(StructArray::try_new(struct_fields(members), inner, nulls)?)
        }
        (ColumnType::List(element), DataType::List(field)) => {
            let list = array.as_list::<i32>();
            let values = inside(rewriter, rules, &element.column_type, list.values())?;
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

/// Returns the JSON after the rules, or `None` if it is nested too deep to apply them.
fn stored_json<'a>(
    rewriter: &mut Rewriter<'_>,
    rules: &Rules<'_>,
    json: &'a str,
) -> Option<Cow<'a, str>> {
    let rewritten = rewriter.json(rules, json, 0).ok()?;
    Some(rewritten.map_or(Cow::Borrowed(json), Cow::Owned))
}

/// Replaces the strings for which `rewrite` returns one. Most arrays have none, and are not copied.
fn rewrite_strings(array: &ArrayRef, rewrite: impl FnMut(&str) -> Option<String>) -> ArrayRef {
    let strings = array.as_string_opt::<i32>();
    let rewritten: Vec<_> = strings
        .into_iter()
        .flatten()
        .flatten()
        .map(rewrite)
        .collect();
    if strings.is_some() && rewritten.iter().all(Option::is_none) {
        return Arc::clone(array);
    }
    let mut rewritten = rewritten.into_iter();
    map_strings(array, |text| {
        Some(rewritten.next()?.map_or(Cow::Borrowed(text), Cow::Owned))
    })
}

fn map_strings<'a>(
    array: &'a ArrayRef,
    mut map: impl FnMut(&'a str) -> Option<Cow<'a, str>>,
) -> ArrayRef {
    match array.as_string_opt::<i32>() {
        Some(strings) => Arc::new(
            strings
                .iter()
                .map(|text| text.and_then(&mut map))
                .collect::<StringArray>(),
        ),
        None => arrow_array::new_null_array(array.data_type(), array.len()),
    }
}
