//! Prints columns as TOML for a job file, and lists the values that they did not take.

use loader_pipeline::columns::{Column, ColumnType, TableSchema};
use loader_pipeline::joined;
use loader_pipeline::untaken::{Kind, Untaken};

use super::out;
use crate::text::is_visible;

/// A longer column gets a line for each field of its structs.
const LINE_BYTES: usize = 160;

/// Returns the `[schema]` table of a job file with these columns.
pub(super) fn as_toml(schema: &TableSchema) -> String {
    let mut text = "[schema]\ncolumns = [\n".to_owned();
    for column in &schema.columns {
        let line = on_one_line(column);
        let is_long = line.len() > LINE_BYTES && !line.contains('\\');
        let entry = if is_long {
            entry(
                column,
                &format!("\"\"\"{}\"\"\"", indented(&column.column_type, 2)),
            )
        } else {
            line
        };
        text += &format!("  {entry},\n");
    }
    text.push(']');
    if let Some(rest) = &schema.rest_column {
        text += &format!("\nrest_column = {}", quoted(rest));
    }
    if !schema.coordinates {
        text += "\ncoordinates = false";
    }
    if !schema.key {
        text += "\nkey = false";
    }
    if schema.headers {
        text += "\nheaders = true";
    }
    text
}

pub(super) fn on_one_line(column: &Column) -> String {
    entry(column, &quoted(&column.column_type.to_string()))
}

fn entry(column: &Column, quoted_type: &str) -> String {
    let mut text = format!("{{ name = {}", quoted(&column.name));
    if let Some(field) = &column.field {
        text += &format!(", field = {}", quoted(field));
    }
    if !column.aliases.is_empty() {
        text += &format!(
            ", aliases = [{}]",
            joined(column.aliases.iter().map(|alias| quoted(alias)), ", ")
        );
    }
    let required = if column.nullable {
        ""
    } else {
        ", nullable = false"
    };
    format!("{text}, type = {quoted_type}{required} }}")
}

/// Returns a type with each field of its structs on a line of its own.
fn indented(column_type: &ColumnType, margin: usize) -> String {
    let mut text = String::new();
    let mut depth = 0;
    let mut is_in_name = false;
    for c in column_type.to_string().chars() {
        is_in_name ^= c == '`';
        text.push(c);
        match c {
            _ if is_in_name => continue,
            '<' => depth += 1,
            '>' => depth -= 1,
            _ => {}
        }
        if text.ends_with("struct<") || text.ends_with(", ") {
            text.truncate(text.trim_end().len());
            text += &format!("\n{:1$}", "", margin + 2 * depth);
        }
    }
    text
}

/// Returns a TOML string on one line. Invisible characters are escaped, so that it survives being
/// copied from a terminal.
pub(super) fn quoted(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if is_visible(c) => c.to_string(),
        _ => format!("\\U{:08X}", u32::from(c)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// Returns `, N filtered`, or nothing for 0.
pub(super) fn filtered(records: u64) -> String {
    match records {
        0 => String::new(),
        _ => format!(", {records} filtered"),
    }
}

/// Prints one line for each kind of thing that was not taken.
pub(super) fn print_untaken(untaken: &Untaken) -> std::io::Result<()> {
    untaken
        .kinds()
        .filter(|kind| *kind != Kind::EmptyFields)
        .try_for_each(|kind| out::line(&untaken.line(kind)))
}
