//! Reads CSV as programs and spreadsheets save it.

use std::borrow::Cow;
use std::collections::HashSet;

use csv::{Reader, ReaderBuilder};
use loader_rows::decode::is_number;
use serde_json::Value;

use super::{Cause, JsonColumn, TooLarge};

fn reader(text: &str, delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new()
        .delimiter(delimiter)
        .flexible(true)
        .from_reader(text.as_bytes())
}

/// Returns the delimiter that Excel's line `sep=;` names, or else the one that gives the most names; then the other lines.
fn delimiter_and_lines(text: &str) -> (u8, &str) {
    if let Some(([delimiter], lines)) = text
        .strip_prefix("sep=")
        .and_then(|rest| rest.split_at_checked(1))
        .map(|(first, lines)| (first.as_bytes(), lines))
    {
        return (*delimiter, lines);
    }
    let names = |delimiter: &u8| match reader(text, *delimiter)
        .headers()
        .map_or(0, csv::StringRecord::len)
    {
        // A name may have a comma, but hardly a tab or a semicolon.
        0 | 1 => (1, *delimiter == b','),
        count => (count, *delimiter != b','),
    };
    (
        b"|,;\t".iter().copied().max_by_key(names).unwrap_or(b','),
        text,
    )
}

pub(super) fn columns(text: &str, max_values: usize) -> Result<Vec<JsonColumn<'static>>, Cause> {
    let (delimiter, lines) = delimiter_and_lines(text);
    let mut file = reader(lines, delimiter);
    let has_spaces = file
        .headers()?
        .get(1)
        .is_some_and(|name| name.starts_with(' '));
    let mut used = HashSet::new();
    let mut columns = Vec::<JsonColumn<'_>>::new();
    for (name, position) in file.headers()?.iter().map(str::trim).zip(1..) {
        let mut name = if name.is_empty() {
            format!("column_{position}")
        } else {
            name.to_owned()
        };
        while !used.insert(name.clone()) {
            name = format!("{name}_{position}");
        }
        columns.push((name, Vec::new()));
    }
    let mut last_start = 0;
    for (row, cells) in file.records().enumerate() {
        let cells = cells?;
        last_start = usize::try_from(cells.position().map_or(0, csv::Position::byte))?;
        if cells
            .iter()
            .skip(columns.len())
            .any(|cell| !cell.is_empty())
        {
            return Err(format!("row {} has more cells than the first has names", row + 2).into());
        }
        if row * columns.len() > max_values {
            return Err(TooLarge.into());
        }
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        for (position, (_, values)) in columns.iter_mut().enumerate() {
            values.push(
                cells
                    .get(position)
                    .map(|cell| if has_spaces { cell.trim() } else { cell })
                    .filter(|cell| !cell.is_empty())
                    .map(|cell| cell.to_owned().into()),
            );
        }
    }
    // The reader lets such a cell take all later lines.
    let last = lines.get(last_start..).unwrap_or_default().trim();
    if last.contains(['\n', '\r']) && last.matches('"').count() % 2 == 1 {
        return Err(format!("a quote is not closed in the row that begins with {last:.20}").into());
    }
    // Spreadsheets avoid the comma as a delimiter where it is the decimal mark.
    let cells = || {
        columns
            .iter()
            .flat_map(|(_, cells)| cells)
            .flatten()
            .map(|cell| cell.trim())
    };
    let shows_mark = |cell: &str, mark: char, other: char| {
        cell.contains(mark)
            && plain_number(cell, mark).is_some()
            && plain_number(cell, other).is_none()
    };
    let has_commas = delimiter != b','
        && !cells().any(|cell| shows_mark(cell, '.', ','))
        && (delimiter == b';' || cells().any(|cell| shows_mark(cell, ',', '.')));
    let (mark, other) = if has_commas { (',', '.') } else { ('.', ',') };
    if !cells().any(|cell| shows_mark(cell, mark, other))
        && let Some((cell, number)) = cells()
            .filter(|cell| cell.contains(other))
            .find_map(|cell| Some((cell, plain_number(cell, mark)?)))
    {
        tracing::warn!(
            "a file in --table does not show its decimal mark; {cell} is read as {number}"
        );
    }
    for (_, cells) in &mut columns {
        respell_as_json(cells, mark);
    }
    Ok(columns)
}

/// Returns a number as JSON. Thousands have separators only below a billion, because `192.168.178.100` is no number. Nor is a
/// code such as `1E5`, or an id beyond 64 bits.
fn plain_number(cell: &str, decimal_mark: char) -> Option<String> {
    let separator = if decimal_mark == '.' { ',' } else { '.' };
    let (whole, fraction) = cell.split_once(decimal_mark).unwrap_or((cell, ""));
    let groups = Vec::from_iter(whole.trim_start_matches('-').split(separator).map(str::len));
    let number = cell.replace(separator, "").replace(decimal_mark, ".");
    let is_grouped_well =
        matches!(groups[..], [_] | [1..=3, 3] | [1..=3, 3, 3]) && !fraction.contains(separator);
    (is_grouped_well
        && is_number(&number)
        && (number.parse::<i64>().is_ok()
            || number.contains('.')
            || number.to_lowercase().contains("e-")))
    .then_some(number)
}

/// A column has numbers or booleans only if all its cells do. `007` is text.
fn respell_as_json(cells: &mut [Option<Cow<'_, str>>], decimal_mark: char) {
    let number = |cell: &str| plain_number(cell.trim(), decimal_mark);
    let boolean = |cell: &str| {
        Some(cell.trim().to_lowercase()).filter(|cell| matches!(&**cell, "true" | "false"))
    };
    let typed = [&number as &dyn Fn(&str) -> Option<String>, &boolean]
        .into_iter()
        .find(|read| cells.iter().flatten().all(|cell| read(cell).is_some()));
    for cell in cells.iter_mut().flatten() {
        *cell = typed
            .and_then(|read| read(cell))
            .unwrap_or_else(|| Value::from(&**cell).to_string())
            .into();
    }
}
