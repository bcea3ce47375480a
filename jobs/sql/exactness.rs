//! Notices the values from which `produce --schema` would not get the selected ones back.

use loader_sql::arrow::array::RecordBatch;
use loader_sql::{Answer, Observer};
use logferry_common::inexact::Inexact;

use crate::output::Encoder;

/// Warns once of each kind of inexact value in a result in JSON, and has the lines from these `rows` on marked.
pub(crate) fn check(
    answer: &Answer,
    rows: &RecordBatch,
    encoder: &mut Encoder,
    observer: &dyn Observer,
) {
    let Encoder::Json {
        is_lossless,
        inexact,
    } = encoder
    else {
        return;
    };
    let Inexact {
        has_bytes_as_text,
        has_rounded_times,
    } = inexact;

    if !*has_bytes_as_text
        && !*is_lossless
        && let Some(column) = answer.base64_lookalike(rows)
    {
        *has_bytes_as_text = true;
        observer.warn(&format!(
            "the bytes in `{column}` are printed as text, which `produce --schema` cannot tell from base64; \
             add --lossless for that, or select `::text` if they are text"
        ));
    }

    if !*has_rounded_times && let Some(column) = answer.rounded_times(rows) {
        *has_rounded_times = true;
        let remedy = match is_lossless {
            true => "`logferry cat --output json` prints their nanoseconds",
            false => "add --lossless to keep their nanoseconds",
        };
        observer.warn(&format!(
            "the times in `{column}` are rounded to microseconds; {remedy}"
        ));
    }
}
