//! The first rows of a table, or of each of its files, which decide the types of its columns.

use super::columns::CsvColumn;
use super::rows::{Lines, Row, RowReader};
use super::{CsvError, CsvOptions, is_header, layout};

/// No further file adds rows to a sample of this size.
const MAX_BYTES: usize = 16 << 20;

#[derive(Debug, Clone)]
pub struct CsvColumns(pub(super) Vec<Option<CsvColumn>>);

#[derive(Debug, Default)]
pub struct CsvSample {
    header: Vec<String>,
    delimiter: char,
    rows: Vec<Row>,
    bytes: usize,
}

impl CsvSample {
    pub(super) fn of(reader: &RowReader, header: Vec<String>) -> Self {
        let mut rows = reader.preview();
        rows.retain(|row| !is_header(row, &header));
        let bytes = rows
            .iter()
            .flat_map(|row| &row.cells)
            .map(|cell| size_of::<String>() + cell.len())
            .sum();
        Self {
            header,
            delimiter: reader.delimiter,
            rows,
            bytes,
        }
    }

    /// Adds a file, and refuses one with another header.
    pub fn add(&mut self, first_lines: Lines, options: &CsvOptions) -> Result<(), CsvError> {
        let (reader, header) = layout::find(first_lines, options)?;
        let part = Self::of(&reader, header);
        if self.header.is_empty() {
            *self = part;
        } else if !part.header.is_empty() && part.header != self.header {
            let problem = format!(
                "has the names {:?}, but the files before have {:?}",
                part.header, self.header
            );
            let remedy = "name the columns of files without a header with --fields, or produce the files one by one";
            return Err(CsvError::at(
                reader.next_line().saturating_sub(1),
                problem,
                remedy,
            ));
        } else if self.bytes < MAX_BYTES {
            self.bytes += part.bytes;
            self.rows.extend(part.rows);
        }
        Ok(())
    }

    pub fn columns(&self, options: &CsvOptions) -> Result<CsvColumns, CsvError> {
        let header = &self.header;
        if let Some((name, _)) = options
            .time_formats
            .iter()
            .find(|(name, _)| !header.contains(name))
        {
            return Err(CsvError::of_options(
                format!("--time-format names {name:?}, but the columns are {header:?}"),
                "correct the name",
            ));
        }
        let column = |(index, name): (usize, &String)| {
            let cells = self
                .rows
                .iter()
                .filter_map(|row| Some((row.line, row.cells.get(index)?.as_str())));
            (!name.is_empty()).then(|| CsvColumn::of(name, cells, self.delimiter, options))
        };
        Ok(CsvColumns(header.iter().enumerate().map(column).collect()))
    }
}
