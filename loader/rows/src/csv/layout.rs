//! Finds the separator and the header of a table.

use std::collections::{BTreeMap, HashSet};

use super::rows::{Lines, Row, RowReader};
use super::{CsvError, CsvOptions};

const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];

/// Returns a reader at the first row after the header, and the names of the columns.
pub(super) fn find(
    mut lines: Lines,
    options: &CsvOptions,
) -> Result<(RowReader, Vec<String>), CsvError> {
    let declared = take_declaration(&mut lines);
    while options
        .header_line
        .is_some_and(|header| lines.taken + 1 < header)
        && lines.take().is_some()
    {}
    let delimiter = match options.delimiter.or(declared) {
        Some(delimiter) => delimiter,
        None => best_delimiter(&lines, options)?,
    };
    let mut reader = RowReader::new(lines, delimiter).ok_or_else(|| {
        CsvError::of_options(
            "the separator must be an ASCII character other than a quote",
            "choose another one",
        )
    })?;
    if !options.fields.is_empty() {
        return distinct(options.fields.clone(), 1).map(|names| (reader, names));
    }
    let rows = reader.preview();
    let header_line = match (options.header_line, header_among(&rows)) {
        (Some(line), _) => line,
        (None, header) => header.map_or(u64::MAX, |header| header.line),
    };
    let mut header = None;
    while header.is_none()
        && let (line, Some(row)) = (reader.next_line(), reader.next_row())
    {
        match row? {
            row if row.line >= header_line => header = Some(row),
            row if row.filled() > 0 => options.warn(&format!(
                "line {line} is taken for a title, and is left out{}",
                options.advice("; --header-line names the header", "")
            )),
            _ => {}
        }
    }
    let Some(header) = header else {
        return match options.header_line {
            Some(line) => Err(CsvError::of_options(
                format!("line {line} holds no header"),
                "correct --header-line",
            )),
            None => Ok((reader, Vec::new())),
        };
    };
    if options.header_line.is_none() {
        check_header(&header, &rows, options)?;
    }
    reader.skips_spaces = header.cells.len() > 1
        && header
            .cells
            .iter()
            .skip(1)
            .all(|name| name.starts_with(' '));
    let mut names: Vec<_> = header
        .cells
        .iter()
        .map(|name| name.trim().to_owned())
        .collect();
    if !options.has_flags {
        return Ok((reader, names));
    }

    // pandas and R give the column of row labels no name.
    let has_labels = rows.iter().any(|row| {
        row.line > header.line && row.cells.first().is_some_and(|cell| !cell.is_empty())
    });
    if let Some(first) = names
        .first_mut()
        .filter(|first| first.is_empty() && has_labels)
    {
        "column1".clone_into(first);
    }
    distinct(names, header.line).map(|names| (reader, names))
}

/// Takes the line `sep=;` with which a file may name its separator for Excel.
fn take_declaration(lines: &mut Lines) -> Option<char> {
    let first = str::from_utf8(lines.queue.front()?)
        .ok()?
        .trim_end_matches(['\r', '\n'])
        .trim_matches('"');
    let delimiter = first.strip_prefix("sep=")?.parse().ok()?;
    lines.take();
    Some(delimiter)
}

/// Returns the most frequent number of cells, and the number of rows that have it.
fn usual_width(rows: &[Row]) -> (usize, usize) {
    let mut counts = BTreeMap::<_, usize>::new();
    for row in rows {
        *counts.entry(row.cells.len()).or_default() += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .unwrap_or((0, 0))
}

/// Returns the separator that gives the most rows the same number of cells; a comma for a single column.
fn best_delimiter(lines: &Lines, options: &CsvOptions) -> Result<char, CsvError> {
    let fit = |delimiter| {
        let rows = RowReader::new(lines.clone(), delimiter)?.preview();
        let (width, count) = usual_width(&rows);
        (width > 1).then_some((count, delimiter))
    };
    let mut fitting: Vec<_> = DELIMITERS.into_iter().filter_map(fit).collect();
    fitting.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    match fitting[..] {
        // A name may have a comma, but hardly a tab or a semicolon.
        [(most, ','), (next, other), ..] if most == next && !options.has_flags => Ok(other),
        [(most, one), (next, other), ..] if most == next => {
            let problem =
                format!("and the lines after it could be separated by {one:?} or by {other:?}");
            let remedy = options.advice(
                "name the separator with --delimiter",
                "name the separator in a first line such as `sep=;`",
            );
            Err(CsvError::at(lines.taken + 1, problem, remedy))
        }
        [(_, best), ..] => Ok(best),
        [] => Ok(','),
    }
}

/// Returns the first row that is no title. A title fills at most half as many cells as the fullest row.
fn header_among(rows: &[Row]) -> Option<&Row> {
    let most = rows.iter().map(Row::filled).max()?;
    let lacks_only_label =
        |row: &Row| row.filled() + 1 == most && row.cells.first().is_some_and(String::is_empty);
    rows.iter()
        .find(|row| 2 * row.filled() > most || lacks_only_label(row))
}

/// Returns true for digits without words, such as a number or a time.
fn is_value(cell: &str) -> bool {
    cell.contains(|c: char| c.is_ascii_digit())
        && !cell.contains(|c: char| c.is_alphabetic() && !"TZ".contains(c))
}

/// Returns true for a year, a month or a day, by which reports name their columns.
fn is_period(cell: &str) -> bool {
    let year = cell.trim().split('-').next().unwrap_or_default();
    year.parse()
        .is_ok_and(|year: u16| (1900..2100).contains(&year))
}

/// Refuses a header that may be data or a title.
fn check_header(header: &Row, rows: &[Row], options: &CsvOptions) -> Result<(), CsvError> {
    let below = rows.iter().find(|row| row.line > header.line);
    let below = below.map_or(&[][..], |row| &row.cells);
    let names_period = |index: usize, name: &str| {
        !options.has_flags
            && is_period(name)
            && below.get(index).is_some_and(|cell| !is_period(cell))
    };
    let mut names = header.cells.iter().enumerate();
    let value = names.find(|(index, name)| is_value(name) && !names_period(*index, name));

    let is_unnamed = |index: usize| {
        index > 0
            && header
                .cells
                .get(index)
                .is_none_or(|name| options.has_flags && name.trim().is_empty())
    };
    let mut cells = below.iter().enumerate();
    let unnamed = cells.find(|(index, cell)| !cell.is_empty() && is_unnamed(*index));

    let problem = match (value, unnamed) {
        (Some((_, value)), _) => format!("may not be a header: it has the value {value:?}"),
        (None, Some((index, _))) => format!(
            "may not be a header: it has no name for column {}",
            index + 1
        ),
        (None, None) => return Ok(()),
    };
    let remedy = options.advice(
        "name the header with --header-line, or the columns of a table without one with --fields",
        "begin the file with a line that names every column, with a letter in each name",
    );
    Err(CsvError::at(header.line, problem, remedy))
}

fn distinct(names: Vec<String>, line: u64) -> Result<Vec<String>, CsvError> {
    let mut seen = HashSet::new();
    match names
        .iter()
        .find(|name| !name.is_empty() && !seen.insert(name.as_str()))
    {
        Some(twice) => Err(CsvError::at(
            line,
            format!("names two columns {twice:?}"),
            "rename one, or give other names with --fields and skip the header with --skip-lines",
        )),
        None => Ok(names),
    }
}
