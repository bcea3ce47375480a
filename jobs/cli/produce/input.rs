//! The input of `produce`: numbered lines, and names for the kinds of input that are not lines.

use std::convert::Infallible;
use std::path::Path;
use std::str::FromStr;

use loader_pipeline::csv::{CsvColumns, CsvReader, CsvSample};
use loader_pipeline::error::Exit;
use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::csv::{self, CsvArguments};
use super::files::read_failed;
use crate::failure::Failure;
use crate::text::shell_quoted;

/// The length limit of a line.
pub(super) const MAX_LINE_BYTES: usize = 64 << 20;

/// The first bytes of a Parquet file: its magic, and the start of a page header or of the footer.
pub(super) const PARQUET: &[u8] = b"PAR1\x15";

/// First bytes of files that are not UTF-8 text, their kind, and a command that turns them into it.
const PACKED: [(&[u8], &str, &str); 11] = [
    (b"Obj\x01", "an Avro file", "hadoop fs -text"),
    (b"SEQ\x06", "a SequenceFile", "hadoop fs -text"),
    (b"\x1f\x8b\x08", "compressed with gzip", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc"),
    (b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc"),
    (b"\xfd7zXZ\0", "compressed with xz", "xz -dc"),
    (b"BZh91AY&SY", "compressed with bzip2", "bzip2 -dc"),
    (b"PK\x03\x04", "a zip archive", "unzip -p"),
    (b"\xff\xfe\0\0", "UTF-32 text", "iconv -f UTF-32 -t UTF-8"),
    (b"\xff\xfe", "UTF-16 text", "iconv -f UTF-16 -t UTF-8"),
    (b"\xfe\xff", "UTF-16 text", "iconv -f UTF-16 -t UTF-8"),
];

/// The reason that a line is not a valid record, and the remedy.
#[derive(Debug)]
pub(super) struct BadLine {
    problem: String,
    remedy: String,
}

impl BadLine {
    /// `problem` continues "line 7 …".
    pub(super) fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            problem: problem.into(),
            remedy: remedy.into(),
        }
    }

    pub(super) fn at(self, number: u64) -> Failure {
        let error = anyhow::anyhow!("line {number} {}", self.problem);
        Failure::new(Exit::Data, error).try_this(self.remedy)
    }
}

fn unreadable(name: &str, error: std::io::Error) -> Failure {
    let error = match error.downcast::<loader_dataset::Error>() {
        Ok(error) => return read_failed(error),
        Err(error) => error,
    };
    let error = anyhow::Error::new(error).context(format!("cannot open {name}"));
    Failure::new(Exit::Usage, error).try_this("name a file that this user may read")
}

/// A file or standard input, read line by line.
pub(super) struct Input {
    reader: BufReader<Box<dyn AsyncRead + Unpin>>,
    line_number: u64,
    /// Set if the input is a table, which is read one row at a time.
    csv: Option<Box<CsvReader>>,
}

impl Input {
    /// Opens a local file or standard input.
    pub(super) async fn open(file: Option<&Path>) -> Result<Self, Failure> {
        let Some(file) = file else {
            return Self::of(Box::new(tokio::io::stdin()), None).await;
        };
        let name = file.to_string_lossy();
        Self::of(
            Box::new(
                tokio::fs::File::open(file)
                    .await
                    .map_err(|error| unreadable(&name, error))?,
            ),
            Some(&name),
        )
        .await
    }

    /// Refuses input that is packed.
    pub(super) async fn of(
        source: Box<dyn AsyncRead + Unpin>,
        path: Option<&str>,
    ) -> Result<Self, Failure> {
        let name = path.unwrap_or("the input");
        let mut reader = BufReader::with_capacity(1 << 20, source);
        let start = reader
            .fill_buf()
            .await
            .map_err(|error| unreadable(name, error))?;
        if start.starts_with(PARQUET) {
            return Err(Failure::new(
                Exit::Data,
                anyhow::anyhow!("{name} is Parquet, which cannot be read from a pipe"),
            )
            .try_this("name the file with --file"));
        }
        if let Some((_, kind, unpack)) = PACKED.iter().find(|(magic, ..)| start.starts_with(magic))
        {
            let file = shell_quoted(path.unwrap_or("FILE"));
            let failure = Failure::new(Exit::Data, anyhow::anyhow!("{name} is {kind}"));
            return Err(failure.try_this(format!("pipe it: {unpack} {file} | logferry produce …")));
        }
        if start.is_empty() {
            // A terminal reports its end only once.
            *reader.get_mut() = Box::new(tokio::io::empty());
        }
        Ok(Self {
            reader,
            line_number: 0,
            csv: None,
        })
    }

    /// The number of the line read last, from 1.
    pub(super) const fn line_number(&self) -> u64 {
        self.line_number
    }

    /// Makes each row of a table after its first `skipped` lines one line of JSON.
    pub(super) async fn read_as_csv(
        &mut self,
        arguments: &CsvArguments,
        columns: Option<CsvColumns>,
        skipped: u64,
    ) -> Result<(), Failure> {
        let lines = csv::first_lines(&mut self.reader).await?;
        let reader = CsvReader::open(lines, arguments.options(), columns, skipped);
        self.csv = Some(Box::new(reader.map_err(csv::refused)?));
        Ok(())
    }

    /// Adds this file's first rows to the sample that decides the column types.
    pub(super) async fn sample_csv(
        mut self,
        arguments: &CsvArguments,
        sample: &mut CsvSample,
    ) -> Result<(), Failure> {
        let lines = csv::first_lines(&mut self.reader).await?;
        sample
            .add(lines, &arguments.options())
            .map_err(csv::refused)
    }

    /// Leaves out the first `lines` lines, however long they are.
    pub(super) async fn skip(&mut self, lines: u64) -> Result<(), Failure> {
        let mut piece = Vec::new();
        while self.line_number < lines {
            let mut is_whole = self.read_piece(&mut piece).await?;
            if piece.is_empty() {
                break;
            }
            while !is_whole {
                is_whole = self.read_piece(&mut piece).await?;
            }
            self.line_number += 1;
        }
        Ok(())
    }

    /// Reads a line without its end; false at the end of the input.
    pub(super) async fn read_line(&mut self, line: &mut Vec<u8>) -> Result<bool, Failure> {
        if let Some(table) = &mut self.csv {
            let row = csv::next_row(&mut self.reader, table).await;
            self.line_number = table.row_line();
            return Ok(row?.map(|json| *line = json.into_bytes()).is_some());
        }
        self.line_number += 1;
        if !self.read_piece(line).await? {
            let problem = format!("is longer than {MAX_LINE_BYTES} bytes");
            let remedy = "write one record per line (for a JSON array: jq -c '.[]')";
            return Err(BadLine::new(problem, remedy).at(self.line_number));
        }
        if line.is_empty() {
            return Ok(false);
        }
        if line.pop_if(|end| *end == b'\n').is_some() {
            line.pop_if(|end| *end == b'\r');
        }
        Ok(true)
    }

    /// Reads up to a line's end; false if the limit came first.
    async fn read_piece(&mut self, piece: &mut Vec<u8>) -> Result<bool, Failure> {
        piece.clear();
        let mut bounded = (&mut self.reader).take(MAX_LINE_BYTES as u64);
        let read = bounded.read_until(b'\n', piece).await.map_err(|error| {
            error
                .downcast::<loader_dataset::Error>()
                .map_or_else(Failure::from, read_failed)
        })?;
        Ok(read < MAX_LINE_BYTES || piece.ends_with(b"\n"))
    }
}

/// Reads a line as a JSON object, or says what it is instead.
pub(super) fn json_object(line: &[u8]) -> Result<Map<String, Value>, BadLine> {
    // `parse` is compiled for speed in `serde_json`; the generic `from_slice` is compiled for size in this crate.
    if let Ok(Ok(object)) = str::from_utf8(line).map(str::parse) {
        return Ok(object);
    }
    serde_json::from_slice(line).map_err(|error| {
        let piped = |command: &str| format!("pipe the input: {command} FILE | logferry produce …");
        let mut objects = serde_json::Deserializer::from_slice(line).into_iter::<Map<_, _>>();
        let (cause, remedy) = if line.trim_ascii().starts_with(b"[") {
            ("it begins a JSON array".to_owned(), piped("jq -c '.[]'"))
        } else if std::str::from_utf8(line).is_err() || line.contains(&0) {
            (
                "it is not UTF-8 text".to_owned(),
                piped("iconv -f ENCODING -t UTF-8"),
            )
        } else if error.is_eof() {
            let remedy = format!(
                "correct the line; for pretty-printed JSON, {}",
                piped("jq -c .")
            );
            ("it ends before the object does".to_owned(), remedy)
        } else if matches!([objects.next(), objects.next()], [Some(Ok(_)), Some(Ok(_))]) {
            (
                "it holds several, with no line feed between them".to_owned(),
                piped("jq -c ."),
            )
        } else {
            (syntax_fault(line, &error), "correct the line".to_owned())
        };
        BadLine::new(format!("is not a JSON object: {cause}"), remedy)
    })
}

/// Describes a syntax error with the text at its place: a comment, a code fence, `NaN`.
fn syntax_fault(line: &[u8], error: &serde_json::Error) -> String {
    let excerpt = |from: usize| {
        let rest = String::from_utf8_lossy(line.get(from..).unwrap_or_default());
        rest.chars().take(20).collect::<String>()
    };
    if !line.trim_ascii().starts_with(b"{") {
        return format!("it begins with \"{}\", not with {{", excerpt(0));
    }
    // The parser sees one line, so its own line number is always 1.
    let fault = error.to_string().replace("line 1 column", "column");
    format!(
        "{fault}, found: {}",
        excerpt(error.column().saturating_sub(1))
    )
}

/// The bytes between a line's key and its value.
#[derive(Debug, Clone)]
pub(super) struct Separator(Vec<u8>);

impl Separator {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns key and value; `None` if the line lacks the separator.
    pub(super) fn split<'a>(&self, line: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let at = line
            .windows(self.0.len().max(1))
            .position(|window| window == self.0)?;
        Some((line.get(..at)?, line.get(at + self.0.len()..)?))
    }
}

impl FromStr for Separator {
    type Err = Infallible;

    /// A backslash that begins no escape stands for itself.
    fn from_str(text: &str) -> Result<Self, Infallible> {
        let byte =
            |digits: &[u8], radix| u8::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
        let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
        while let Some((&first, after_first)) = rest.split_first() {
            let (escaped, after) = match rest {
                [b'\\', b't', after @ ..] => (Some(b'\t'), after),
                [b'\\', b'\\', after @ ..] => (Some(b'\\'), after),
                [b'\\', b'x', high, low, after @ ..] => (byte(&[*high, *low], 16), after),
                [
                    b'\\',
                    b'0',
                    high @ b'0'..=b'7',
                    low @ b'0'..=b'7',
                    after @ ..,
                ] => (byte(&[*high, *low], 8), after),
                [b'\\', b'0', after @ ..] => (Some(0), after),
                _ => (None, after_first),
            };
            bytes.push(escaped.unwrap_or(first));
            rest = if escaped.is_some() {
                after
            } else {
                after_first
            };
        }
        Ok(Self(bytes))
    }
}
