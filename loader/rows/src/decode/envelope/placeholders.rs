//! Finds the placeholders that Debezium writes for the large values that an update has not changed.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, StringArray};
use arrow_schema::DataType;

use crate::columns::Column;
use crate::decode::json::{elements, members};
use crate::untaken::{Kind, Untaken};

/// The default of `unavailable.value.placeholder`.
const PLACEHOLDER: &str = "__debezium_unavailable_value";
/// The placeholder as text, in base64, in hexadecimal, and as the UUID of that name.
const SPELLINGS: [&str; 4] = [
    PLACEHOLDER,
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];

/// Searches the arrays of `columns`, and the rest column if it follows them.
pub(crate) fn count_placeholders(columns: &[Column], arrays: &[ArrayRef], account: &mut Untaken) {
    let mut count = |field: &str| account.add(Kind::UnavailableValues, field, 1, || None);
    for (column, array) in columns
        .iter()
        .zip(arrays)
        .filter(|(_, array)| may_have_placeholder(array))
    {
        let found = (0..array.len()).filter(|row| is_placeholder(array, *row));
        found.for_each(|_| count(column.json_key()));
    }
    let rest = arrays
        .get(columns.len())
        .and_then(|rest| rest.as_string_opt::<i32>());
    for json in rest.into_iter().flatten().flatten() {
        for (key, value) in members(json.as_bytes()).unwrap_or_default() {
            if is_placeholder_text(value) {
                count(&key);
            }
        }
    }
}

/// Rules most arrays out without a test of each row.
fn may_have_placeholder(array: &ArrayRef) -> bool {
    match array.data_type() {
        DataType::Utf8 => array
            .as_string::<i32>()
            .offsets()
            .lengths()
            .any(|length| length >= PLACEHOLDER.len()),
        other => matches!(
            other,
            DataType::Binary | DataType::Map(..) | DataType::List(_)
        ),
    }
}

/// Puts the placeholders of a column back after it was masked.
pub(crate) fn restore_placeholders(plain: &ArrayRef, masked: &mut ArrayRef) {
    if let Some(hashes) = masked
        .as_string_opt::<i32>()
        .filter(|_| !Arc::ptr_eq(plain, masked))
    {
        let texts = hashes
            .iter()
            .enumerate()
            .map(|(row, hash)| is_placeholder(plain, row).then_some(PLACEHOLDER).or(hash));
        *masked = Arc::new(StringArray::from_iter(texts));
    }
}

pub(crate) fn is_placeholder(array: &dyn Array, row: usize) -> bool {
    match array.data_type() {
        _ if array.is_null(row) => false,
        DataType::Utf8 => is_placeholder_text(array.as_string::<i32>().value(row)),
        DataType::Binary => array.as_binary::<i32>().value(row) == PLACEHOLDER.as_bytes(),
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            entries.len() == 1 && is_placeholder(entries.column(0), 0)
        }
        DataType::List(_) => {
            let list = array.as_list::<i32>().value(row);
            (list.len() == 1 && is_placeholder(&list, 0))
                || has_placeholder_bytes(list.len(), |at| list.slice(at, 1).to_data())
        }
        _ => false,
    }
}

/// Tests a string, or the JSON of any value.
pub(super) fn is_placeholder_text(text: &str) -> bool {
    if text.len() < PLACEHOLDER.len() {
        return false;
    }
    let inner = text.trim_start_matches(['[', '{', '"', '\\']);
    SPELLINGS
        .iter()
        .filter_map(|spelling| inner.strip_prefix(spelling))
        .any(|after| after.is_empty() || after.starts_with(['"', '\\']))
        || elements(text).is_some_and(|list| has_placeholder_bytes(list.len(), |at| list.get(at)))
}

/// A list of numbers or times has an element for each byte of the placeholder. Whatever their type, two of them are then
/// equal exactly where two bytes are.
fn has_placeholder_bytes<T: PartialEq>(length: usize, element: impl Fn(usize) -> T) -> bool {
    let bytes = || PLACEHOLDER.bytes().enumerate();
    length == PLACEHOLDER.len()
        && bytes().all(|(at, byte)| {
            bytes()
                .take(at)
                .all(|(earlier, other)| (byte == other) == (element(at) == element(earlier)))
        })
}
