//! A configuration file, from its path to its values.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use broker_common::saved_text::without_bom;
use figment2::value::{Dict, Value};
use loader_pipeline::error::Exit;
use tracing::warn;

use crate::failure::Failure;
use crate::text::{is_visible, shell_quoted};

/// Largest configuration file in MiB: room for 10,000 columns of 400 bytes each.
const MAX_MIB: usize = 4;
/// The only key of the table that the TOML parser makes of a date without quotes.
const DATE_KEY: &str = "$__toml_private_datetime";

/// Reads a TOML file.
///
/// # Errors
/// Names the file, the cause and the remedy. Never shows a line, because it may hold a password.
pub fn read(file: &Path) -> Result<Dict, Failure> {
    let text = text_of(file).map_err(|error| unreadable(file, error))?;

    // The parser would keep the CR of a Windows line end in a text of several lines.
    let text = &without_bom(&text).replace("\r\n", "\n");
    let mut values: Dict = toml::from_str(text).map_err(|error| {
        let span = error.span().unwrap_or_default();
        let message = reworded(error.message(), text.get(span.clone()).unwrap_or_default());
        not_toml(file, text, span.start, &message)
    })?;
    values.values_mut().for_each(dates_to_text);
    Ok(values)
}

fn text_of(file: &Path) -> io::Result<String> {
    let (mut bytes, limit) = (Vec::new(), MAX_MIB << 20);
    File::open(file)?
        .take(limit as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        let cause = format!("it is larger than the limit of {MAX_MIB} MiB");
        return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
    }
    let text = String::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'));
    text.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is not UTF-8 text"))
}

fn unreadable(file: &Path, error: io::Error) -> Failure {
    let remedy = match error.kind() {
        ErrorKind::NotFound => "correct the path, or create the file",
        ErrorKind::IsADirectory => "name the file in it",
        ErrorKind::PermissionDenied => "let this user read it: chown, chmod, or run as its owner",
        ErrorKind::InvalidData => "save the file as UTF-8",
        ErrorKind::FileTooLarge => "check that this is the right file, and shorten it",
        _ => "check the file and its disk",
    };
    let what = format!("cannot read the configuration file {}", file.display());
    Failure::new(Exit::Usage, anyhow::Error::new(error).context(what)).try_this(remedy)
}

/// Corrects the parser's messages where they mislead. `found` is the text that a message is about.
fn reworded(message: &str, found: &str) -> String {
    // The parser guesses the type of a word without quotes from its first letter.
    let is_word = found.starts_with(char::is_alphabetic);
    if is_word && (message.starts_with("invalid boolean") || message.starts_with("invalid float")) {
        "text needs quotes, and true and false are in lower case".to_owned()
    } else if message.starts_with("missing escaped value") {
        "unknown escape; text with backslashes needs 'single quotes'".to_owned()
    } else if message == "duplicate key" {
        format!("duplicate key `{found}`")
    } else {
        message.to_owned()
    }
}

/// Describes a syntax error at the byte `at`.
fn not_toml(file: &Path, text: &str, at: usize, message: &str) -> Failure {
    let (before, rest) = text.split_at_checked(at).unwrap_or((text, ""));
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    let place = format!(
        "{}: TOML parse error at line {line}, column {column}",
        file.display()
    );
    let problem: Vec<&str> = [place.as_str()]
        .into_iter()
        .chain(message.lines())
        .collect();

    // The parser may point at the beginning or the end of the word or value that has a strange character.
    let word = before.rsplit(['\n', ' ', '=']).next().unwrap_or_default();
    let after = rest
        .split(['\n', '#', '"', '\''])
        .next()
        .unwrap_or_default();
    let is_strange = |c: &char| "`“”„‘’".contains(*c) || !(" \t".contains(*c) || is_visible(*c));
    let remedy = match word.chars().chain(after.chars()).find(is_strange) {
        Some('“' | '”' | '„' | '‘' | '’') => "replace the typographic quotes with straight ones".to_owned(),
        Some('`') if text.contains("```") => "remove the lines of the Markdown code fence".to_owned(),
        Some('\r') => "save the file with LF or CRLF line ends".to_owned(),
        Some(c) if !is_visible(c) => {
            format!("remove the invisible character {} there", c.escape_default())
        }
        _ => "correct the line: TOML has key = value, with text in quotes and true or false in lower case".to_owned(),
    };
    Failure::invalid(
        "the configuration file is not valid TOML",
        vec![problem.join(": ")],
    )
    .try_this(remedy)
}

/// Lets `start = 2026-11-30T00:00:00Z` mean the same as with quotes.
fn dates_to_text(value: &mut Value) {
    match value {
        Value::Dict(_, table) => match table.remove(DATE_KEY) {
            Some(time) => *value = without_zero_fraction(time.as_str().unwrap_or_default()).into(),
            None => table.values_mut().for_each(dates_to_text),
        },
        Value::Array(_, list) => list.iter_mut().for_each(dates_to_text),
        _ => {}
    }
}

/// The parser writes a fraction of zeros as `.0`. Filters and stored plans rely on a spelling without it.
fn without_zero_fraction(time: &str) -> String {
    match time.split_once(".0") {
        Some((seconds, zone)) if !zone.starts_with(|c: char| c.is_ascii_digit()) => {
            [seconds, zone].concat()
        }
        _ => time.to_owned(),
    }
}

/// Warns if other users may read `file`, which holds a password.
pub(super) fn warn_if_open(file: &Path) {
    if file
        .metadata()
        .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o044 != 0)
    {
        let file = shell_quoted(&file.to_string_lossy());
        warn!("other users may read the password in this file: chmod 600 {file}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_of_several_lines_is_the_same_with_windows_line_ends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a = '''\r\nx\r\ny'''\r\n").unwrap();
        assert_eq!(read(file.path()).unwrap()["a"].as_str(), Some("x\ny"));
    }

    #[test]
    fn a_time_without_quotes_has_a_fraction_only_if_that_is_not_zero() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (written, meant) in [
            ("2020-01-01T10:00:00.000Z", "2020-01-01T10:00:00Z"),
            (
                "2020-01-01T10:00:00.050+01:00",
                "2020-01-01T10:00:00.05+01:00",
            ),
            ("10:00:00.0", "10:00:00"),
        ] {
            std::fs::write(&file, format!("a = {written}")).unwrap();
            assert_eq!(read(file.path()).unwrap()["a"].as_str(), Some(meant));
        }
    }
}
