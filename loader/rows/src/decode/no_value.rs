//! The ways in which producers write "no value" instead of `null`.

use super::builder::Values;

/// Texts that are hardly ever meant as text. Their case does not matter.
const BLANKS: [&str; 8] = [
    "",
    "-",
    "null",
    "undefined",
    "n/a",
    r"\\N",
    "0000-00-00",
    "0000-00-00 00:00:00",
];

/// Texts that stand for a missing value only among values of another type.
const WORDS: [&str; 4] = [" ", "none", "nil", "na"];

fn is_text_among(json: &str, texts: &[&str]) -> bool {
    json.strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .is_some_and(|text| texts.iter().any(|one| one.eq_ignore_ascii_case(text)))
}

/// Returns true for the JSON of a text such as `""` or `"N/A"`.
pub(crate) fn is_blank_text(json: &str) -> bool {
    is_text_among(json, &BLANKS)
}

/// Returns true for the JSON of a text such as `"none"`, which may also name a choice.
pub(crate) fn is_word_for_no_value(json: &str) -> bool {
    is_text_among(json, &WORDS)
}

/// Returns true if JSON that a column cannot hold only says that there is no value.
pub(super) fn is_no_value(json: &str, column: &Values) -> bool {
    let is_time = matches!(
        column,
        Values::TimestampUs(_) | Values::LocalTimestamp(..) | Values::Date(_)
    );
    matches!(json, "[]" | "{}")
        || is_blank_text(json)
        || is_word_for_no_value(json)
        || json == r#""NaN""#
        || (is_time && matches!(json, "0" | "-1"))
}
