//! Messages on standard error, which the operator may have closed.
//!
//! A message may hold anybody's text, so each line is [escaped](printable) here. Callers escape nothing.

use std::io::Write as _;

use loader_job::text::printable;

/// Writes one line.
pub fn line(text: &str) {
    lines([text]);
}

/// Writes several lines at once, so that no other thread's come between them.
pub fn lines(lines: impl IntoIterator<Item = impl AsRef<str>>) {
    let text: String = lines
        .into_iter()
        .map(|line| printable(line.as_ref()) + "\n")
        .collect();
    drop(std::io::stderr().write_all(text.as_bytes()));
}

/// Writes a warning to standard error, whatever the log's filter is.
pub fn warn(text: &str) {
    line(&format!("warning: {text}"));
}
