//! Formats an error with its chain of causes.

use std::error::Error;

/// An error and its causes in one line, the nearest first: `cannot connect: connection refused`.
#[must_use]
pub fn in_full(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text.push_str(&format!(": {next}"));
        cause = next.source();
    }
    text
}
