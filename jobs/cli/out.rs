//! Standard output: a reader that goes away (`| head`) ends a command quietly.
//!
//! Lines for people may hold anybody's text, so they are [escaped](printable) here. Callers escape nothing.

use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write};

use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::placeholder;
use serde::Serialize;

use crate::text::printable;

/// Buffered standard output.
#[derive(Debug)]
pub(super) struct Out(BufWriter<StdoutLock<'static>>);

impl Out {
    pub(super) fn new() -> Self {
        Self(BufWriter::with_capacity(64 << 10, io::stdout().lock()))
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

/// The form of a command's report on each dataset.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReportFormat {
    Text,
    /// Indented JSON, for a single dataset.
    Json,
    /// One JSON object per line.
    JsonLines,
}

impl ReportFormat {
    pub(super) const fn new(json: bool, datasets: usize) -> Self {
        match (json, datasets) {
            (false, _) => Self::Text,
            (true, 1) => Self::Json,
            (true, _) => Self::JsonLines,
        }
    }

    /// [`ReportFormat::new`] for a job. With patterns the form stays the same, however many datasets they select.
    pub(super) fn of_job(json: bool, job: &JobConfig, datasets: usize) -> Self {
        let may_vary = job.source.has_patterns() && placeholder(job).is_some();
        Self::new(json, if may_vary { usize::MAX } else { datasets })
    }

    /// Prints `report` as JSON, or calls `text`.
    pub(super) fn print(
        self,
        report: &impl Serialize,
        text: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Self::Text => text(),
            Self::Json => json(report),
            Self::JsonLines => json_line(report),
        }
    }
}
