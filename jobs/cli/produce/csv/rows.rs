//! Reads the rows of a table. A row is one line, or several if a quoted cell has line breaks.

use std::collections::VecDeque;

use broker_common::saved_text::bytes_without_bom;
use loader_pipeline::decode::{DelimitedSplitter, QuoteError};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

use super::super::input::{BadLine, MAX_LINE_BYTES};
use crate::failure::Failure;

/// The bytes from which the layout and the types are judged.
const PREVIEW_BYTES: usize = 1 << 20;

/// Lines that were read ahead, each with its end.
#[derive(Clone, Default)]
pub(super) struct Lines {
    pub(super) queue: VecDeque<Vec<u8>>,
    /// The number of the lines that were taken.
    pub(super) taken: u64,
    /// True if a carriage return alone ends a line, as in Excel's "CSV (Macintosh)".
    ends_at_return: bool,
}

pub(super) struct Row {
    /// The number of its first line.
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

pub(super) struct RowReader {
    pub(super) lines: Lines,
    pub(super) delimiter: char,
    /// True if a space follows each separator.
    pub(super) skips_spaces: bool,
    splitter: DelimitedSplitter,
    /// The lines of a row whose quotes are still open.
    open: Option<(u64, String)>,
}

impl Row {
    /// The number of cells that are not blank.
    pub(super) fn filled(&self) -> usize {
        self.cells
            .iter()
            .filter(|cell| !cell.trim().is_empty())
            .count()
    }
}

/// Reads the lines from which the layout is judged.
pub(super) async fn first_lines(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Lines, Failure> {
    let mut lines = Lines::default();
    let start = input.fill_buf().await?;
    let first_end = start
        .iter()
        .position(|byte| matches!(byte, b'\r' | b'\n'))
        .unwrap_or(0);
    lines.ends_at_return =
        matches!(start.get(first_end..), Some([b'\r', next, ..]) if *next != b'\n');
    let mut bytes = 0;
    while bytes < PREVIEW_BYTES && lines.read(input).await? {
        bytes += lines.queue.back().map_or(0, Vec::len) + size_of::<Vec<u8>>();
    }
    if let Some(first) = lines.queue.front_mut() {
        *first = bytes_without_bom(first).to_vec();
    }
    Ok(lines)
}

impl Lines {
    /// Appends one line to the queue; false at the end of the input.
    async fn read(&mut self, input: &mut (impl AsyncBufRead + Unpin)) -> Result<bool, Failure> {
        let (mut line, end) = (Vec::new(), if self.ends_at_return { b'\r' } else { b'\n' });
        if input
            .take(MAX_LINE_BYTES as u64)
            .read_until(end, &mut line)
            .await?
            == MAX_LINE_BYTES
        {
            return Err(too_long().at(self.taken + self.queue.len() as u64 + 1));
        }
        let has_line = !line.is_empty();
        self.queue.extend(has_line.then_some(line));
        Ok(has_line)
    }

    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        self.queue.pop_front().inspect(|_| self.taken += 1)
    }
}

fn too_long() -> BadLine {
    BadLine::new(
        format!("begins a row of more than {MAX_LINE_BYTES} bytes"),
        "check its quotes",
    )
}

fn bad_quotes(error: QuoteError) -> BadLine {
    BadLine::new(
        format!("is not a valid row: {error}"),
        "correct the quotes, or give --delimiter",
    )
}

impl RowReader {
    pub(super) fn new(lines: Lines, delimiter: char) -> Option<Self> {
        Some(Self {
            lines,
            delimiter,
            skips_spaces: false,
            splitter: DelimitedSplitter::new(delimiter)?,
            open: None,
        })
    }

    /// The number of the line on which the next row begins.
    pub(super) const fn next_line(&self) -> u64 {
        self.lines.taken + 1
    }

    /// Returns the rows in the lines that were read ahead, without taking them. Blank and bad ones are left out.
    pub(super) fn preview(&self) -> Vec<Row> {
        let Some(mut copy) = Self::new(self.lines.clone(), self.delimiter) else {
            return Vec::new();
        };
        copy.skips_spaces = self.skips_spaces;
        std::iter::from_fn(|| copy.next_queued())
            .flatten()
            .filter(|row| row.filled() > 0)
            .collect()
    }

    pub(super) async fn next(
        &mut self,
        input: &mut (impl AsyncBufRead + Unpin),
    ) -> Result<Option<Result<Row, BadLine>>, Failure> {
        loop {
            if let Some(row) = self.next_queued() {
                return Ok(Some(row));
            }
            if !self.lines.read(input).await? {
                return Ok(self
                    .open
                    .take()
                    .map(|(line, text)| self.split(line, &text).map_err(bad_quotes)));
            }
        }
    }

    /// Returns `None` if the lines that were read ahead hold no further whole row.
    pub(super) fn next_queued(&mut self) -> Option<Result<Row, BadLine>> {
        loop {
            let (number, bytes) = (self.next_line(), self.lines.take()?);
            let (first, mut text) = self.open.take().unwrap_or((number, String::new()));
            let Ok(line) = str::from_utf8(&bytes) else {
                let remedy = "save it as \"CSV UTF-8\", or pipe it: iconv -f WINDOWS-1252 -t UTF-8 FILE | logferry produce …";
                return Some(Err(BadLine::new("is not UTF-8 text", remedy)));
            };
            // Only an odd number of quotes can close the open ones.
            let may_end = text.is_empty() || line.matches('"').count() % 2 == 1;
            text.push_str(line);
            match may_end.then(|| self.split(first, &text)) {
                _ if text.len() > MAX_LINE_BYTES => return Some(Err(too_long())),
                None | Some(Err(QuoteError::Unclosed(_))) => self.open = Some((first, text)),
                Some(split) => return Some(split.map_err(bad_quotes)),
            }
        }
    }

    fn split(&mut self, line: u64, text: &str) -> Result<Row, QuoteError> {
        // DOS ends a file with the last of these.
        let (text, mut cells) = (text.trim_end_matches(['\r', '\n', '\x1a']), Vec::new());
        self.splitter.split(text, |cell| {
            let spaced = cell
                .text
                .strip_prefix(' ')
                .filter(|_| self.skips_spaces && !cell.is_quoted && !cells.is_empty());
            cells.push(spaced.unwrap_or(cell.text).to_owned());
        })?;
        Ok(Row { line, cells })
    }
}
