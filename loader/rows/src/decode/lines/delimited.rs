//! Splits one record of delimited values. `csv-core` accepts any quoting, so the quotes are checked here.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder, Terminator};
use thiserror::Error;

/// Splits records whose end the caller has found.
#[derive(Debug)]
pub struct DelimitedSplitter {
    reader: Reader,
    unquoted: Vec<u8>,
}

/// One value.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DelimitedCell<'a> {
    /// The text without its quoting.
    pub text: &'a str,
    /// True if it was in quotes.
    pub is_quoted: bool,
}

/// A mistake in the quoting of the value with this number, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum QuoteError {
    /// The record ends inside quotes.
    #[error("the quotes of value {0} are not closed")]
    Unclosed(usize),
    /// Something follows the closing quote.
    #[error("value {0} goes on after its closing quote; a quote inside quotes must be doubled")]
    Trailing(usize),
}

impl DelimitedSplitter {
    /// Returns `None` unless the delimiter is an ASCII character other than a quote.
    #[must_use]
    pub fn new(delimiter: char) -> Option<Self> {
        let delimiter = u8::try_from(delimiter)
            .ok()
            .filter(|byte| byte.is_ascii() && *byte != b'"')?;
        // UTF-8 never has this terminator.
        let reader = ReaderBuilder::new()
            .delimiter(delimiter)
            .terminator(Terminator::Any(0xff))
            .build();
        Some(Self {
            reader,
            unquoted: Vec::new(),
        })
    }

    /// Calls `visit` with each value of a record. An empty record has none.
    ///
    /// # Errors
    /// The quoting is wrong.
    pub fn split(
        &mut self,
        record: &str,
        mut visit: impl FnMut(DelimitedCell<'_>),
    ) -> Result<(), QuoteError> {
        self.reader.reset();
        self.unquoted.resize(record.len() + 1, 0);
        let mut rest = record.as_bytes();
        for number in 1.. {
            let (result, read, written) = self.reader.read_field(rest, &mut self.unquoted);
            let is_last = result != (ReadFieldResult::Field { record_end: false });
            let (raw, after) = rest.split_at_checked(read).unwrap_or((rest, &[]));
            let raw = raw
                .get(..raw.len() - usize::from(!is_last))
                .unwrap_or_default();
            let value = self.unquoted.get(..written).unwrap_or_default();
            let is_quoted = raw.starts_with(b"\"");
            if is_quoted {
                check_quotes(raw, number)?;
            }
            if result != ReadFieldResult::End {
                visit(DelimitedCell {
                    text: str::from_utf8(value).unwrap_or_default(),
                    is_quoted,
                });
            }
            if is_last {
                break;
            }
            rest = after;
        }
        Ok(())
    }
}

/// Checks that the first quote that is not doubled ends the value.
fn check_quotes(raw: &[u8], number: usize) -> Result<(), QuoteError> {
    let mut bytes = raw.iter().skip(1);
    while bytes.any(|byte| *byte == b'"') {
        match bytes.next() {
            None => return Ok(()),
            Some(b'"') => {}
            Some(_) => return Err(QuoteError::Trailing(number)),
        }
    }
    Err(QuoteError::Unclosed(number))
}
