//! Reads a table that fits into memory, for a command without flags for it. All rows decide the types and the decimal mark.

use std::collections::HashSet;

use serde_json::Value;

use super::columns::{CellKind, is_formatted_number};
use super::rows::{Lines, Row, RowReader};
use super::{CsvError, CsvOptions, is_data, layout, other_width};

/// The words with which R, pandas, Excel and databases write a missing value.
const MISSING_MARKS: [&str; 8] = ["NA", "N/A", "#N/A", "NaN", "null", "None", "\\N", "-"];

/// A column's name, and the JSON of its values.
pub type JsonColumn = (String, Vec<Option<String>>);

/// Returns the columns of a table, or `None` if it has more than `max_cells`.
pub fn read_whole(
    text: &str,
    max_cells: usize,
    mut options: CsvOptions,
) -> Result<Option<Vec<JsonColumn>>, CsvError> {
    options.has_flags = false;
    let mut lines = Lines::beginning_with(text.as_bytes());
    let mut unread = text.split_inclusive(char::from(lines.line_end()));
    let mut add_line = |lines: &mut Lines| lines.push(unread.next().unwrap_or_default().into());
    while !lines.suffice_for_layout() {
        add_line(&mut lines)?;
    }
    let (mut reader, header) = layout::find(lines, &options)?;

    let mut rows = Vec::new();
    loop {
        match reader.next_row().transpose()? {
            Some(_) if rows.len() * header.len() > max_cells => return Ok(None),
            Some(row) => rows.extend(is_data(&row, &header, &options).then_some(row)),
            None if reader.lines.has_ended() => break,
            None => add_line(&mut reader.lines)?,
        }
    }

    let mark = decimal_mark(&rows, &reader, &options);
    drop_totals(&mut rows, mark, &options);
    check_widths(&rows, &header, &options)?;

    // A separator at the end of each line makes a column without a name and without values.
    let is_used = |index: &usize| {
        header.get(*index).is_some_and(|name| !name.is_empty())
            || cells_at(&rows, *index).any(|cell| cell.is_some())
    };
    let width = (0..header.len()).rfind(is_used).map_or(0, |last| last + 1);
    let column = |(index, name): (usize, String)| {
        warn_of_text_among_numbers(&name, &rows, (index, mark), &options);
        (name, typed(&rows, index, mark))
    };
    Ok(Some(
        unique_names(&header)
            .into_iter()
            .take(width)
            .enumerate()
            .map(column)
            .collect(),
    ))
}

fn cells_at(rows: &[Row], index: usize) -> impl Iterator<Item = Option<&str>> {
    rows.iter()
        .map(move |row| Some(row.cells.get(index)?.as_str()).filter(|cell| !cell.is_empty()))
}

fn unique_names(header: &[String]) -> Vec<String> {
    let mut used = HashSet::new();
    let unique = |(name, position): (&String, usize)| {
        let mut name = match name.is_empty() {
            true => format!("column_{position}"),
            false => name.clone(),
        };
        while !used.insert(name.clone()) {
            name = format!("{name}_{position}");
        }
        name
    };
    header.iter().zip(1..).map(unique).collect()
}

/// Refuses a row with too many cells, and a footer. Other short rows end in nulls.
fn check_widths(rows: &[Row], header: &[String], options: &CsvOptions) -> Result<(), CsvError> {
    let named = header
        .iter()
        .rposition(|name| !name.is_empty())
        .map_or(0, |last| last + 1);
    let long = rows.iter().find(|row| {
        row.cells
            .iter()
            .skip(header.len())
            .any(|cell| !cell.is_empty())
    });
    let footer = rows.last().filter(|row| row.cells.len() == 1 && named > 1);
    if let Some(row) = long.or(footer) {
        return Err(other_width(row, named, options));
    }

    if let Some(row) = rows.iter().find(|row| row.cells.len() < named) {
        options.warn(&format!(
            "line {} has fewer cells than the header has names; missing cells are null",
            row.line
        ));
    }
    Ok(())
}

/// Leaves out a last row such as `Total,12`, if one of its numbers is the sum of its column.
fn drop_totals(rows: &mut Vec<Row>, mark: char, options: &CsvOptions) {
    let Some((last, others)) = rows
        .split_last()
        .filter(|(last, _)| last.has_label_of_totals())
    else {
        return;
    };
    let value = |cell: &str| number(cell, mark)?.parse::<f64>().ok();
    let is_sum = |(index, cell): (usize, &String)| {
        let sum: f64 = cells_at(others, index).flatten().filter_map(value).sum();
        // A spreadsheet adds its numbers before it rounds them for the file.
        value(cell).is_some_and(|total| total != 0.0 && (total - sum).abs() <= sum.abs() / 1000.0)
    };

    let line = last.line;
    if last.cells.iter().enumerate().any(is_sum) {
        options.warn(&format!(
            "line {line} has the totals of the rows above it, and is left out"
        ));
        rows.pop();
    } else {
        options.warn(&format!("line {line} looks like a row of totals but has no column's sum, so it is read like any other row"));
    }
}

fn decimal_mark(rows: &[Row], reader: &RowReader, options: &CsvOptions) -> char {
    let cells = || rows.iter().flat_map(|row| &row.cells);
    let is_shown = |mark: char, other: char| {
        cells().any(|cell| {
            cell.contains(mark) && number(cell, mark).is_some() && number(cell, other).is_none()
        })
    };

    // Spreadsheets avoid the comma as a separator where it is the decimal mark.
    let has_commas = reader.delimiter != ','
        && !is_shown('.', ',')
        && (reader.delimiter == ';' || is_shown(',', '.'));
    let (mark, other) = if has_commas { (',', '.') } else { ('.', ',') };

    if !is_shown(mark, other)
        && let Some((cell, read)) = cells()
            .filter(|cell| cell.contains(other))
            .find_map(|cell| Some((cell, number(cell, mark)?)))
    {
        options.warn(&format!(
            "the file does not show its decimal mark; {cell} is read as {read}"
        ));
    }
    mark
}

/// Returns a number as JSON. Thousands have separators only below a billion, because `192.168.178.100` is no number. Nor is a
/// code such as `1E5`, or an id beyond 64 bits.
fn number(cell: &str, mark: char) -> Option<String> {
    let separators = cell.matches(if mark == '.' { ',' } else { '.' }).count();
    CellKind::GroupedNumber(mark).read(cell).filter(|number| {
        separators <= 2
            && (number.parse::<i64>().is_ok()
                || number.contains('.')
                || number.to_lowercase().contains("e-"))
    })
}

fn warn_of_text_among_numbers(
    name: &str,
    rows: &[Row],
    (index, mark): (usize, char),
    options: &CsvOptions,
) {
    let cells = || {
        rows.iter()
            .zip(cells_at(rows, index))
            .filter_map(|(row, cell)| Some((row.line, cell?)))
    };
    // A code such as `01067` is text on purpose.
    let mut others = cells().filter(|(_, cell)| {
        number(cell, mark).is_none() && !cell.bytes().all(|byte| byte.is_ascii_digit())
    });
    let is_missing = |cell: &str| {
        MISSING_MARKS
            .iter()
            .any(|mark| mark.eq_ignore_ascii_case(cell))
    };
    let is_sparse = || {
        let mut present = cells().filter(|(_, cell)| !is_missing(cell)).peekable();
        present.peek().is_some() && present.all(|(_, cell)| number(cell, mark).is_some())
    };
    if let Some((line, cell)) = others.next()
        && (2 * (others.count() + 1) <= cells().count()
            || is_sparse()
            || cells().all(|(_, cell)| is_formatted_number(cell)))
    {
        options.warn(&format!(
            "column {name:?} is text, because line {line} has {cell:?}, which is no plain number"
        ));
    }
}

/// A column has numbers or booleans only if all its cells do.
fn typed(rows: &[Row], index: usize, mark: char) -> Vec<Option<String>> {
    let all_as = |read: &dyn Fn(&str) -> Option<String>| {
        cells_at(rows, index)
            .map(|cell| cell.map_or(Some(None), |cell| read(cell).map(Some)))
            .collect::<Option<_>>()
    };
    all_as(&|cell| number(cell, mark))
        .or_else(|| all_as(&|cell| CellKind::Boolean.read(cell)))
        .or_else(|| all_as(&|cell| Some(Value::from(cell).to_string())))
        .unwrap_or_default()
}
