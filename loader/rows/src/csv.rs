//! Turns the rows of a table, as spreadsheets save it, into JSON. `produce --format csv` and `sql --table` both use it.
//!
//! ```text
//! lines ─► rows: lines, joined inside quotes ─► layout: separator and header ─► columns: text, numbers or booleans
//! ```
//! [`CsvReader`] reads a stream, and takes the types from its first rows. [`read_whole`] reads a file that fits into memory.

mod columns;
mod layout;
mod rows;
mod sample;
mod whole;

use std::sync::Arc;

use self::columns::CsvColumn;
use self::rows::{Row, RowReader};

pub use self::rows::{Lines, MAX_ROW_BYTES};
pub use self::sample::{CsvColumns, CsvSample};
pub use self::whole::{JsonColumn, read_whole};

/// What the user has said about a table. Whatever is ambiguous without it stays text or is refused.
#[derive(Clone)]
#[non_exhaustive]
pub struct CsvOptions {
    pub delimiter: Option<char>,
    pub header_line: Option<u64>,
    /// The names of the columns of a table without a header.
    pub fields: Vec<String>,
    /// The texts that stand for null.
    pub nulls: Vec<String>,
    pub decimal_mark: Option<char>,
    /// The `strptime` formats, each after the name of its column.
    pub time_formats: Vec<(String, String)>,
    /// False if the command has no flags for these options. The reader then decides more by itself, and advises edits.
    has_flags: bool,
    warn: Arc<dyn Fn(&str) + Send + Sync>,
}

impl CsvOptions {
    pub fn new(warn: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            delimiter: None,
            header_line: None,
            fields: Vec::new(),
            nulls: Vec::new(),
            decimal_mark: None,
            time_formats: Vec::new(),
            has_flags: true,
            warn: Arc::new(warn),
        }
    }

    fn warn(&self, text: &str) {
        (self.warn)(text);
    }

    const fn advice(&self, with_flags: &'static str, without: &'static str) -> &'static str {
        if self.has_flags { with_flags } else { without }
    }
}

impl std::fmt::Debug for CsvOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CsvOptions").finish_non_exhaustive()
    }
}

/// The reason that a table cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{}{problem}", line.map(|line| format!("line {line} ")).unwrap_or_default())]
#[non_exhaustive]
pub struct CsvError {
    /// The line that `problem` speaks of; `None` if an option is wrong.
    pub line: Option<u64>,
    pub problem: String,
    pub remedy: &'static str,
}

impl CsvError {
    /// `problem` continues "line 7 …".
    fn at(line: u64, problem: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            line: Some(line),
            problem: problem.into(),
            remedy,
        }
    }

    fn of_options(problem: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            line: None,
            problem: problem.into(),
            remedy,
        }
    }
}

/// Reads a table whose lines arrive one after another.
#[derive(Debug)]
pub struct CsvReader {
    rows: RowReader,
    /// `None` for a column without a name, which must stay empty.
    columns: Vec<Option<CsvColumn>>,
    header: Vec<String>,
    options: CsvOptions,
    /// The lines whose rows are left out.
    skipped: u64,
    row_line: u64,
    /// The line of the last row, if that row looks like the totals.
    totals_line: Option<u64>,
}

impl CsvReader {
    /// Without `columns`, it takes their types from its own first rows.
    pub fn open(
        first_lines: Lines,
        options: CsvOptions,
        columns: Option<CsvColumns>,
        skipped: u64,
    ) -> Result<Self, CsvError> {
        let (rows, header) = layout::find(first_lines, &options)?;
        let CsvColumns(columns) = match columns {
            Some(columns) => columns,
            None => CsvSample::of(&rows, header.clone()).columns(&options)?,
        };
        Ok(Self {
            rows,
            columns,
            header,
            options,
            skipped,
            row_line: 0,
            totals_line: None,
        })
    }

    /// The number of the line on which the last row begins.
    #[must_use]
    pub const fn row_line(&self) -> u64 {
        self.row_line
    }

    /// The lines that wait to be read. The caller adds further ones.
    pub const fn lines(&mut self) -> &mut Lines {
        &mut self.rows.lines
    }

    /// Returns the next row as a JSON object, or `None` if the waiting lines hold no further row.
    pub fn next_row(&mut self) -> Result<Option<String>, CsvError> {
        loop {
            self.row_line = self.rows.next_line();
            let row = match self.rows.next_row() {
                None => break,
                Some(_) if self.row_line <= self.skipped => continue,
                Some(row) => row?,
            };
            if is_data(&row, &self.header, &self.options) {
                self.totals_line = row.has_label_of_totals().then_some(row.line);
                return self.row_as_json(&row).map(Some);
            }
        }

        if self.rows.lines.has_ended()
            && let Some(line) = self.totals_line.take()
        {
            self.options.warn(&format!(
                "line {line} looks like a row of totals, and is read like any other row"
            ));
        }
        Ok(None)
    }

    fn row_as_json(&mut self, row: &Row) -> Result<String, CsvError> {
        let wanted = self
            .columns
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        let is_named = |index: usize| self.columns.get(index).is_some_and(Option::is_some);
        if row.cells.len() < wanted
            || row
                .cells
                .iter()
                .enumerate()
                .any(|(index, cell)| !cell.is_empty() && !is_named(index))
        {
            return Err(other_width(row, wanted, &self.options));
        }

        let mut json = String::new();
        for (column, cell) in self
            .columns
            .iter_mut()
            .zip(&row.cells)
            .filter_map(|(column, cell)| Some((column.as_mut()?, cell)))
        {
            json.push(if json.is_empty() { '{' } else { ',' });
            column.put_member(cell, row.line, &self.options, &mut json)?;
        }
        Ok(json + "}")
    }
}

fn other_width(row: &Row, wanted: usize, options: &CsvOptions) -> CsvError {
    let found = row.cells.len();
    CsvError::at(
        row.line,
        format!("has {found} cells that do not match the {wanted} names of the header"),
        options.advice(
            "quote the cells that contain the separator and remove footers, or give --delimiter or --header-line",
            "quote the cells that contain the separator, and remove footers",
        ),
    )
}

/// Returns false for a blank row, and with a warning for a repeated header.
fn is_data(row: &Row, header: &[String], options: &CsvOptions) -> bool {
    if is_header(row, header) {
        options.warn(&format!(
            "line {} repeats the header, and is left out",
            row.line
        ));
        return false;
    }
    row.filled() > 0
}

fn is_header(row: &Row, header: &[String]) -> bool {
    let cells = row
        .cells
        .iter()
        .map(|cell| cell.trim_start_matches('\u{feff}').trim());
    header.len() > 1 && cells.eq(header.iter().map(String::as_str))
}
