//! Standard output: a reader that goes away (`| head`) ends a command quietly.
//!
//! Lines for people may hold anybody's text, so they are [escaped](printable) here. Callers escape nothing.

use std::io::{self, BufWriter, ErrorKind, Write};

use loader_job::{Operation, Report};
use serde::Serialize;

use crate::failure::Outcome;
use crate::text::printable;

/// Buffered standard output.
pub(super) struct Out(BufWriter<Box<dyn Write>>);

impl Out {
    pub(super) fn new() -> Self {
        Self::to(io::stdout().lock())
    }

    pub(super) fn to(destination: impl Write + 'static) -> Self {
        Self(BufWriter::with_capacity(64 << 10, Box::new(destination)))
    }

    /// Writes a line and its end. Returns false if the reader has closed the pipe.
    #[inline]
    pub(super) fn write_line(&mut self, line: &[u8]) -> io::Result<bool> {
        still_read(
            self.0
                .write_all(line)
                .and_then(|()| self.0.write_all(b"\n")),
        )
    }

    /// Writes a part of a line. Returns false if the reader has closed the pipe.
    pub(super) fn write(&mut self, text: &[u8]) -> io::Result<bool> {
        still_read(self.0.write_all(text))
    }

    /// Flushes the buffer. Returns false if the reader has closed the pipe.
    pub(super) fn flush(&mut self) -> io::Result<bool> {
        still_read(self.0.flush())
    }
}

#[inline]
fn still_read(written: io::Result<()>) -> io::Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Prints one line. A line break in `text` is escaped too.
pub(super) fn line(text: &str) -> io::Result<()> {
    verbatim(&printable(text))
}

/// Prints each of `lines` as [`line()`] does.
pub(super) fn lines(lines: impl IntoIterator<Item = impl AsRef<str>>) -> io::Result<()> {
    lines.into_iter().try_for_each(|text| line(text.as_ref()))
}

/// Prints one line of cells between tabs.
pub(super) fn row(cells: &[&str]) -> io::Result<()> {
    let cells: Vec<String> = cells.iter().map(|cell| printable(cell)).collect();
    verbatim(&cells.join("\t"))
}

/// Prints rows in aligned columns under their titles.
pub(super) fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> io::Result<()> {
    /// A longer cell shifts the rest of its own row only.
    const MAX_WIDTH: usize = 60;
    let mut all = vec![titles.map(str::to_owned)];
    all.extend(rows.into_iter().map(|row| row.map(|cell| printable(&cell))));
    let mut widths = [0; N];
    for row in &all {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().min(MAX_WIDTH).max(*width);
        }
    }
    all.iter().try_for_each(|row| {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        verbatim(cells.collect::<Vec<_>>().join("  ").trim_end())
    })
}

/// Returns a value for a [`table`], or a dash.
pub(super) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Prints text that has its own quoting, such as JSON, TOML, SQL or a shell's, and ends its last line.
pub(super) fn verbatim(text: &str) -> io::Result<()> {
    let mut out = Out::new();
    out.write_line(text.as_bytes())?;
    out.flush()?;
    Ok(())
}

/// Prints JSON on one line.
pub(super) fn json_line(value: &impl Serialize) -> io::Result<()> {
    verbatim(&serde_json::to_string(value).map_err(io::Error::other)?)
}

/// Prints indented JSON.
pub(super) fn json(value: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_string_pretty(value).map_err(io::Error::other)?;
    verbatim(&text)
}

/// Prints `value` as JSON if that is wanted, or else calls `text`.
pub(super) fn json_or(
    is_wanted: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    if is_wanted { json(value) } else { text() }
}

/// Prints a report on a dataset as JSON: indented, or on one line if there are several.
pub(super) fn json_of<T>(report: &Report<T>, value: &impl Serialize) -> io::Result<()> {
    match report.is_one_of_several {
        true => json_line(value),
        false => json(value),
    }
}

/// A report with the mode of a command that can change something.
#[derive(Serialize)]
pub(super) struct ChangeReport<T> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dry_run: Option<bool>,
    #[serde(flatten)]
    pub(super) change: T,
}

/// Runs an operation, and prints the report on each dataset as JSON or by `text`.
pub(super) async fn reports<'a, T: Serialize + Send + 'a>(
    operation: Operation<'a, Report<T>>,
    (json, dry_run): (bool, Option<bool>),
    text: impl Fn(&str, &T) -> io::Result<()> + Send + 'a,
) -> Outcome {
    let print = move |report: Report<T>| match (json, &report) {
        (true, change) => json_of(change, &ChangeReport { dry_run, change }),
        (false, _) => text(&report.dataset, &report.details),
    };
    operation.for_each(print).await.outcome()
}
