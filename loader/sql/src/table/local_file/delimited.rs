//! Reads CSV as programs and spreadsheets save it.

use std::borrow::Cow;
use std::collections::HashSet;

use csv::{Reader, ReaderBuilder};
use loader_rows::decode::is_number;
use serde_json::Value;

use super::{Cause, JsonColumn, TOO_LARGE};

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
    let (mut file, mut used, mut columns) = (
        reader(lines, delimiter),
        HashSet::new(),
        Vec::<JsonColumn<'_>>::new(),
    );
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
            return Err(TOO_LARGE.into());
        }
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        for (position, (_, values)) in columns.iter_mut().enumerate() {
            values.push(
                cells
                    .get(position)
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
    for (_, cells) in &mut columns {
        respell_as_json(cells, delimiter);
    }
    Ok(columns)
}

/// A column has numbers or booleans only if all its cells do. `007` is text.
fn respell_as_json(cells: &mut [Option<Cow<'_, str>>], delimiter: u8) {
    // Spreadsheets use the semicolon where the comma is the decimal mark.
    let has_commas = delimiter == b';' && !cells.iter().flatten().any(|cell| cell.contains('.'));
    let number = |cell: &str| {
        let cell = if has_commas {
            cell.trim().replace(',', ".")
        } else {
            cell.trim().to_owned()
        };
        // Neither a code such as `1E5` nor a long id is a number.
        (is_number(&cell)
            && (cell.parse::<i64>().is_ok()
                || cell.contains('.')
                || cell.to_lowercase().contains("e-")))
        .then_some(cell)
    };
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
