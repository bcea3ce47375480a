//! Reads the rows of a table. A row is one line, or several if a quoted cell has line breaks.

use std::collections::VecDeque;

use broker_common::saved_text::bytes_without_bom;

use super::CsvError;
use crate::decode::{DelimitedSplitter, QuoteError};

/// The length limit of a row.
pub const MAX_ROW_BYTES: usize = 64 << 20;
/// The bytes from which the layout and the types are judged.
const PREVIEW_BYTES: usize = 1 << 20;
/// The words with which spreadsheets and reports label their last row.
const LABELS_OF_TOTALS: [&str; 9] = [
    "total",
    "totals",
    "grand total",
    "total general",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "totale",
];

/// Lines that were read ahead, each with its end.
#[derive(Debug, Clone, Default)]
pub struct Lines {
    pub(super) queue: VecDeque<Vec<u8>>,
    /// The number of the lines that were taken.
    pub(super) taken: u64,
    /// The memory of all lines that were added.
    added_bytes: usize,
    /// True if a carriage return alone ends a line, as in Excel's "CSV (Macintosh)".
    ends_at_return: bool,
    has_ended: bool,
}

#[derive(Debug)]
pub(super) struct Row {
    /// The number of its first line.
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

#[derive(Debug)]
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

    /// Returns true if the first cell that is filled is a word such as "Total".
    pub(super) fn has_label_of_totals(&self) -> bool {
        let mut cells = self
            .cells
            .iter()
            .map(|cell| cell.trim().trim_end_matches(':'));
        cells.find(|cell| !cell.is_empty()).is_some_and(|label| {
            LABELS_OF_TOTALS
                .iter()
                .any(|known| label.eq_ignore_ascii_case(known))
        })
    }
}

impl Lines {
    /// Prepares for the lines of an input whose first bytes are `start`.
    #[must_use]
    pub fn beginning_with(start: &[u8]) -> Self {
        let first_end = start
            .iter()
            .position(|byte| matches!(byte, b'\r' | b'\n'))
            .unwrap_or(0);
        Self {
            ends_at_return: matches!(start.get(first_end..), Some([b'\r', next, ..]) if *next != b'\n'),
            ..Self::default()
        }
    }

    /// The byte that ends a line.
    #[must_use]
    pub const fn line_end(&self) -> u8 {
        if self.ends_at_return { b'\r' } else { b'\n' }
    }

    #[must_use]
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    #[must_use]
    pub const fn suffice_for_layout(&self) -> bool {
        self.has_ended || self.added_bytes >= PREVIEW_BYTES
    }

    /// Adds a line with its end. An empty one is the end of the input.
    pub fn push(&mut self, mut line: Vec<u8>) -> Result<(), CsvError> {
        if line.len() >= MAX_ROW_BYTES {
            return Err(too_long(self.taken + self.queue.len() as u64 + 1));
        }
        if line.is_empty() {
            self.has_ended = true;
            return Ok(());
        }

        if self.added_bytes == 0 {
            line = bytes_without_bom(&line).to_vec();
        }
        self.added_bytes = self
            .added_bytes
            .saturating_add(line.len() + size_of::<Vec<u8>>());
        self.queue.push_back(line);
        Ok(())
    }

    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        self.queue.pop_front().inspect(|_| self.taken += 1)
    }
}

fn too_long(line: u64) -> CsvError {
    CsvError::at(
        line,
        format!("begins a row of more than {MAX_ROW_BYTES} bytes"),
        "check its quotes",
    )
}

fn bad_quotes(line: u64, error: QuoteError) -> CsvError {
    CsvError::at(
        line,
        format!("is not a valid row: {error}"),
        "correct the quotes, or check the separator",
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
        match &self.open {
            Some((first, _)) => *first,
            None => self.lines.taken + 1,
        }
    }

    /// Returns the rows in the lines that were read ahead, without taking them. Blank and bad ones are left out.
    pub(super) fn preview(&self) -> Vec<Row> {
        let Some(mut copy) = Self::new(self.lines.clone(), self.delimiter) else {
            return Vec::new();
        };
        copy.skips_spaces = self.skips_spaces;
        std::iter::from_fn(|| copy.next_closed())
            .flatten()
            .filter(|row| row.filled() > 0)
            .collect()
    }

    /// Returns `None` if the lines that were read ahead hold no further whole row.
    pub(super) fn next_row(&mut self) -> Option<Result<Row, CsvError>> {
        self.next_closed().or_else(|| {
            let (line, text) = self.open.take_if(|_| self.lines.has_ended)?;
            Some(
                self.split(line, &text)
                    .map_err(|error| bad_quotes(line, error)),
            )
        })
    }

    fn next_closed(&mut self) -> Option<Result<Row, CsvError>> {
        loop {
            let (number, bytes) = (self.next_line(), self.lines.take()?);
            let (first, mut text) = self.open.take().unwrap_or((number, String::new()));
            let Ok(line) = str::from_utf8(&bytes) else {
                let remedy = "save it as \"CSV UTF-8\", or pipe it: iconv -f WINDOWS-1252 -t UTF-8 FILE | logferry produce …";
                return Some(Err(CsvError::at(first, "is not UTF-8 text", remedy)));
            };
            // Only an odd number of quotes can close the open ones.
            let may_end = text.is_empty() || line.matches('"').count() % 2 == 1;
            text.push_str(line);
            match may_end.then(|| self.split(first, &text)) {
                _ if text.len() > MAX_ROW_BYTES => return Some(Err(too_long(first))),
                None | Some(Err(QuoteError::Unclosed(_))) => self.open = Some((first, text)),
                Some(split) => return Some(split.map_err(|error| bad_quotes(first, error))),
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
