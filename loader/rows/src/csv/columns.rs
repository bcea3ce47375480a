//! The type of each column of a table: numbers or booleans if all its first cells are, and otherwise text.

use broker_avro::to_json::quote;

use super::{CsvError, CsvOptions};
use crate::decode::{is_number, to_iso};

#[derive(Debug, Clone)]
pub(super) struct CsvColumn {
    name: String,
    kind: CellKind,
    nulls: Vec<String>,
    time_format: Option<String>,
    has_warned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CellKind {
    Text,
    Boolean,
    /// With this decimal mark.
    Number(char),
    /// With this decimal mark, which the user has stated, and perhaps the other one between thousands.
    GroupedNumber(char),
}

impl CellKind {
    /// Returns a cell as JSON, if it is of this kind and no text.
    pub(super) fn read(self, cell: &str) -> Option<String> {
        let cell = cell.trim();
        match self {
            Self::Text => None,
            Self::Boolean => cell
                .to_ascii_lowercase()
                .parse::<bool>()
                .ok()
                .map(|flag| flag.to_string()),
            Self::GroupedNumber(mark) => Self::Number(mark).read(&without_thousands(cell, mark)),
            Self::Number(',') if cell.contains('.') => None,
            Self::Number(mark) => Some(cell.replace(mark, ".")).filter(|number| is_number(number)),
        }
    }
}

/// Removes the separators from a number such as `1.234,50`, and returns any other text as it is.
fn without_thousands(cell: &str, mark: char) -> String {
    let separator = if mark == '.' { ',' } else { '.' };
    let (whole, fraction) = cell.split_once(mark).unwrap_or((cell, ""));
    let mut groups = whole.trim_start_matches('-').split(separator).map(str::len);
    let is_grouped = matches!(groups.next(), Some(1..=3)) && groups.all(|digits| digits == 3);
    match is_grouped && !fraction.contains(separator) {
        true => cell.replace(separator, ""),
        false => cell.to_owned(),
    }
}

/// Returns true for a number such as `1.234`, which is 1234 where the decimal mark is a comma.
fn may_have_thousands(cell: &str) -> bool {
    let parts = cell.trim().trim_start_matches('-').split_once('.');
    parts.is_some_and(|(whole, fraction)| whole != "0" && whole.len() <= 3 && fraction.len() == 3)
}

impl CsvColumn {
    /// Judges a column by its first cells, each with the number of its line.
    pub(super) fn of<'a>(
        name: &str,
        cells: impl Iterator<Item = (u64, &'a str)>,
        delimiter: char,
        options: &CsvOptions,
    ) -> Self {
        let mut column = Self {
            name: name.to_owned(),
            kind: CellKind::Text,
            nulls: options.nulls.clone(),
            time_format: options
                .time_formats
                .iter()
                .rfind(|(own, _)| own == name)
                .map(|(_, format)| format.clone()),
            has_warned: false,
        };
        let cells: Vec<_> = cells.filter(|(_, cell)| !column.is_null(cell)).collect();
        let stated = options.decimal_mark;
        let numbers = stated.map_or(CellKind::Number('.'), CellKind::GroupedNumber);
        let other_mark =
            stated.map(|mark| CellKind::GroupedNumber(if mark == '.' { ',' } else { '.' }));
        let misfits = |kind: CellKind| {
            cells
                .iter()
                .filter(move |(_, cell)| kind.read(cell).is_none())
        };
        let mut dotted = cells.iter().filter(|(_, cell)| cell.contains('.'));
        let ambiguous = dotted.clone().next().filter(|_| {
            stated.is_none() && delimiter != ',' && dotted.all(|(_, cell)| may_have_thousands(cell))
        });
        let stays_text = |(line, cell): &(u64, &str), advice: &str| {
            options.warn(&format!(
                "column {name:?} stays text, because line {line} has {cell:?}; {advice}"
            ));
        };
        match (misfits(numbers).next(), ambiguous) {
            _ if cells.is_empty() || column.time_format.is_some() => {}
            (None, None) => column.kind = numbers,
            (None, Some(cell)) => stays_text(
                cell,
                "if its point is the decimal mark, give `--decimal-mark .`; if it separates thousands, give `--decimal-mark ,`",
            ),
            _ if misfits(CellKind::Boolean).next().is_none() => column.kind = CellKind::Boolean,
            (Some(cell), _)
                if stated.is_none() && misfits(CellKind::Number(',')).next().is_none() =>
            {
                let other = match misfits(CellKind::GroupedNumber('.')).next() {
                    None => "; if it separates thousands, give `--decimal-mark .`",
                    Some(_) => "",
                };
                stays_text(
                    cell,
                    &format!("if its comma is the decimal mark, give `--decimal-mark ,`{other}"),
                );
            }
            (Some(cell), _) if other_mark.is_some_and(|kind| misfits(kind).next().is_none()) => {
                stays_text(
                    cell,
                    "that contradicts --decimal-mark; check that option, because other columns may be read 1,000 times too small or too large",
                );
            }
            (Some(cell), _)
                if misfits(numbers).count() < cells.len()
                    && misfits(numbers)
                        .all(|(_, other)| *other == cell.1 && !is_formatted_number(other)) =>
            {
                stays_text(cell, "if that stands for no value, name it with --null");
            }
            (Some(cell), _)
                if 2 * misfits(numbers).count() <= cells.len()
                    || cells.iter().all(|(_, cell)| is_formatted_number(cell)) =>
            {
                stays_text(
                    cell,
                    "a number has no leading zero, unit or space; separators of thousands need --decimal-mark, and dates --time-format",
                );
            }
            _ => {}
        }
        column
    }

    fn is_null(&self, cell: &str) -> bool {
        cell.is_empty() || self.nulls.iter().any(|null| null == cell.trim())
    }

    /// Appends the column's name and a cell.
    pub(super) fn put_member(
        &mut self,
        cell: &str,
        line: u64,
        options: &CsvOptions,
        json: &mut String,
    ) -> Result<(), CsvError> {
        quote(&self.name, json);
        json.push(':');
        match self.kind.read(cell) {
            _ if self.is_null(cell) => json.push_str("null"),
            _ if let Some(format) = &self.time_format => {
                let bad = || {
                    CsvError::at(
                        line,
                        format!("has {cell:?}, which is not a time in the format {format}"),
                        "correct it, or --time-format",
                    )
                };
                quote(&to_iso(format, cell.trim()).ok_or_else(bad)?, json);
            }
            Some(value) => json.push_str(&value),
            None => {
                if self.kind != CellKind::Text && !std::mem::replace(&mut self.has_warned, true) {
                    options.warn(&format!(
                        "line {line} has {cell:?} in column {:?}, whose first cells are numbers or booleans; such cells stay text",
                        self.name
                    ));
                }
                quote(cell, json);
            }
        }
        Ok(())
    }
}

/// Returns true for digits with a spreadsheet's formatting, such as `$1,234.50`, `12 %` or `(7)`.
pub(super) fn is_formatted_number(cell: &str) -> bool {
    let is_part = |c: char| c.is_ascii_digit() || c.is_whitespace() || ".,'’%$€£()+−".contains(c);
    cell.contains(|c: char| c.is_ascii_digit())
        && cell.trim().trim_matches('-').chars().all(is_part)
}
