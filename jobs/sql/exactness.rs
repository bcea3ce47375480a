//! Notices the values from which `produce --schema` would not get the selected ones back.

use loader_sql::arrow::array::RecordBatch;
use loader_sql::{Answer, Observer};
use logferry_common::inexact::Inexact;
use logferry_common::sql::OutputFormat;

/// The kinds of inexact values that one result has had so far.
#[derive(Debug)]
pub(crate) struct Exactness {
    format: OutputFormat,
    is_lossless: bool,
    found: Inexact,
}

impl Exactness {
    pub(crate) fn new(format: OutputFormat, is_lossless: bool) -> Self {
        Self {
            format,
            is_lossless,
            found: Inexact::default(),
        }
    }

    /// Returns the kinds of inexact values in the result up to these `rows`, and warns once of each kind.
    pub(crate) fn check(
        &mut self,
        answer: &Answer,
        rows: &RecordBatch,
        observer: &dyn Observer,
    ) -> Inexact {
        let (flags, prints_bytes_as_text) = match self.format {
            OutputFormat::Table | OutputFormat::Vertical => return self.found,
            OutputFormat::Csv => ("--output json --lossless", true),
            OutputFormat::Arrow | OutputFormat::Parquet => ("--lossless", false),
            _ => ("--lossless", !self.is_lossless),
        };

        if prints_bytes_as_text
            && !self.found.has_bytes_as_text
            && let Some(column) = answer.base64_lookalike(rows)
        {
            self.found.has_bytes_as_text = true;
            observer.warn(&format!(
                "the bytes in `{column}` are printed as text, which `produce --schema` cannot tell from base64; \
                 use {flags} to encode them again, or select `::text` if you only read them"
            ));
        }

        if !self.found.has_rounded_times
            && let Some(column) = answer.rounded_times(rows)
        {
            self.found.has_rounded_times = true;
            let remedy = match self.is_lossless {
                true => "`logferry cat --output json` prints their nanoseconds".to_owned(),
                false => format!("use {flags} to keep their nanoseconds"),
            };
            observer.warn(&format!(
                "the times in `{column}` are rounded to microseconds; {remedy}"
            ));
        }
        self.found
    }
}
