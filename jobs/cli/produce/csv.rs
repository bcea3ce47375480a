//! Turns the rows of a table, as spreadsheets save it, into JSON objects.
//!
//! ```text
//! bytes ─► rows: lines, joined inside quotes ─► layout: separator and header ─► columns: text, numbers or booleans
//! ```
//! The layout and the types come from the first rows. Whatever is ambiguous stays text or is refused, with the argument
//! that decides it.

mod columns;
mod layout;
mod rows;
mod sample;

use clap::Args;
use tokio::io::AsyncBufRead;

use self::columns::CsvColumn;
use self::rows::{Row, RowReader};
use super::input::BadLine;
use crate::cli::formats::delimiter;
use crate::cli::warn;
use crate::failure::Failure;

pub(super) use self::sample::{CsvColumns, CsvSample};

/// The arguments of `--format csv`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "CSV")]
pub(crate) struct CsvArguments {
    /// The separator; `\t` is a tab [default: the one of , ; tab | that fits].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<char>,
    /// The number of the line with the header [default: the first that is not a title].
    #[arg(long, value_name = "N", conflicts_with = "fields", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// The names of the columns of a table without a header, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    /// A text that stands for null, as an empty cell does; may be repeated.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    null: Vec<String>,
    /// The decimal mark of numbers [default: a point, unless that is ambiguous].
    #[arg(long, value_name = "MARK", value_parser = [".", ","])]
    decimal_mark: Option<String>,
    /// The `strptime` format of a column of dates or times, such as 'day=%d.%m.%Y'; may be repeated.
    #[arg(long, value_name = "COLUMN=FORMAT", value_parser = time_format)]
    time_format: Vec<(String, String)>,
}

fn time_format(text: &str) -> Result<(String, String), &'static str> {
    let (column, format) = text.split_once('=').ok_or("expected COLUMN=FORMAT")?;
    Ok((column.to_owned(), format.to_owned()))
}

impl CsvArguments {
    pub(super) const fn is_given(&self) -> bool {
        self.delimiter.is_some()
            || self.header_line.is_some()
            || !self.fields.is_empty()
            || !self.null.is_empty()
            || self.decimal_mark.is_some()
            || !self.time_format.is_empty()
    }
}

pub(super) struct CsvReader {
    rows: RowReader,
    /// `None` for a column without a name, which must stay empty.
    columns: Vec<Option<CsvColumn>>,
    header: Vec<String>,
    /// The lines whose rows are left out.
    skipped: u64,
    row_line: u64,
}

impl CsvReader {
    /// Without `columns`, it takes their types from its own first rows.
    pub(super) async fn open(
        input: &mut (impl AsyncBufRead + Unpin),
        arguments: &CsvArguments,
        columns: Option<CsvColumns>,
        skipped: u64,
    ) -> Result<Self, Failure> {
        let (rows, header) = layout::find(rows::first_lines(input).await?, arguments)?;
        let CsvColumns(columns) = match columns {
            Some(columns) => columns,
            None => CsvSample::of(&rows, header.clone()).columns(arguments)?,
        };
        Ok(Self {
            rows,
            columns,
            header,
            skipped,
            row_line: 0,
        })
    }

    /// The number of the line on which the last row begins.
    pub(super) const fn row_line(&self) -> u64 {
        self.row_line
    }

    /// Reads the next row as JSON; false at the end of the input.
    pub(super) async fn read_row(
        &mut self,
        input: &mut (impl AsyncBufRead + Unpin),
        json: &mut Vec<u8>,
    ) -> Result<bool, Failure> {
        loop {
            self.row_line = self.rows.next_line();
            let row = match self.rows.next(input).await? {
                None => return Ok(false),
                Some(_) if self.row_line <= self.skipped => continue,
                Some(row) => row.map_err(|bad| bad.at(self.row_line))?,
            };
            if is_header(&row, &self.header) {
                warn(&format!(
                    "line {} repeats the header, and is left out",
                    row.line
                ));
            } else if row.filled() > 0 {
                json.clear();
                json.extend(
                    self.row_as_json(&row)
                        .map_err(|bad| bad.at(row.line))?
                        .as_bytes(),
                );
                return Ok(true);
            }
        }
    }

    fn row_as_json(&mut self, row: &Row) -> Result<String, BadLine> {
        let wanted = self
            .columns
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        let found = row.cells.len();
        let is_named = |index: usize| self.columns.get(index).is_some_and(Option::is_some);
        if found < wanted
            || row
                .cells
                .iter()
                .enumerate()
                .any(|(index, cell)| !cell.is_empty() && !is_named(index))
        {
            return Err(BadLine::new(
                format!("has {found} cells that do not match the {wanted} names of the header"),
                "quote the cells that contain the separator and remove footers, or give --delimiter or --header-line",
            ));
        }
        let mut json = String::new();
        for (column, cell) in self
            .columns
            .iter_mut()
            .zip(&row.cells)
            .filter_map(|(column, cell)| Some((column.as_mut()?, cell)))
        {
            json.push(if json.is_empty() { '{' } else { ',' });
            column.put_member(cell, row.line, &mut json)?;
        }
        Ok(json + "}")
    }
}

fn is_header(row: &Row, header: &[String]) -> bool {
    let cells = row
        .cells
        .iter()
        .map(|cell| cell.trim_start_matches('\u{feff}').trim());
    header.len() > 1 && cells.eq(header.iter().map(String::as_str))
}
