//! The arguments of `--format csv`, and the lines that its reader is fed with.

use clap::Args;
use loader_pipeline::csv::{CsvError, CsvOptions, CsvReader, Lines, MAX_ROW_BYTES};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

use super::input::BadLine;
use crate::cli::formats::delimiter;
use crate::cli::warn;
use crate::failure::Failure;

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

    pub(super) fn options(&self) -> CsvOptions {
        let mut options = CsvOptions::new(warn);
        options.delimiter = self.delimiter;
        options.header_line = self.header_line;
        options.fields.clone_from(&self.fields);
        options.nulls.clone_from(&self.null);
        options.decimal_mark = self
            .decimal_mark
            .as_ref()
            .and_then(|mark| mark.chars().next());
        options.time_formats.clone_from(&self.time_format);
        options
    }
}

pub(super) fn refused(error: CsvError) -> Failure {
    match error.line {
        Some(line) => BadLine::new(error.problem, error.remedy).at(line),
        None => Failure::usage(error.problem).try_this(error.remedy),
    }
}

/// Reads the lines from which the layout and the types are judged.
pub(super) async fn first_lines(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Lines, Failure> {
    let mut lines = Lines::beginning_with(input.fill_buf().await?);
    while !lines.suffice_for_layout() {
        read_line(input, &mut lines).await?;
    }
    Ok(lines)
}

/// Returns the next row as JSON; `None` at the end of the input.
pub(super) async fn next_row(
    input: &mut (impl AsyncBufRead + Unpin),
    reader: &mut CsvReader,
) -> Result<Option<String>, Failure> {
    loop {
        let row = reader.next_row().map_err(refused)?;
        if row.is_some() || reader.lines().has_ended() {
            return Ok(row);
        }
        read_line(input, reader.lines()).await?;
    }
}

async fn read_line(
    input: &mut (impl AsyncBufRead + Unpin),
    lines: &mut Lines,
) -> Result<(), Failure> {
    let mut line = Vec::new();
    let mut bounded = input.take(MAX_ROW_BYTES as u64);
    bounded.read_until(lines.line_end(), &mut line).await?;
    lines.push(line).map_err(refused)
}
