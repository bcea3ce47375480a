//! The ways in which producers write "no value" instead of `null`.

use super::builder::Values;

/// Values that say nothing about the type of their field.
pub(crate) const BLANKS: [&str; 3] = [r#""""#, "[]", "{}"];

/// Texts that stand for a missing value among values of another type. Their case does not matter.
const WORDS: [&str; 11] = [
    " ",
    "-",
    "null",
    "none",
    "nil",
    "undefined",
    "n/a",
    "na",
    r"\\N",
    "0000-00-00",
    "0000-00-00 00:00:00",
];

/// Returns true for the JSON of a text such as `"N/A"`.
pub(crate) fn is_word_for_no_value(json: &str) -> bool {
    json.strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .is_some_and(|text| WORDS.iter().any(|word| word.eq_ignore_ascii_case(text)))
}

/// Returns true if JSON that a column cannot hold only says that there is no value.
pub(super) fn is_no_value(json: &str, column: &Values) -> bool {
    let is_time = matches!(
        column,
        Values::TimestampUs(_) | Values::LocalTimestamp(..) | Values::Date(_)
    );
    BLANKS.contains(&json)
        || is_word_for_no_value(json)
        || json == r#""NaN""#
        || (is_time && matches!(json, "0" | "-1"))
}
