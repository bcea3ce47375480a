//! The lines or rows of all input files, numbered through.

use std::path::Path;

use broker_common::saved_text::bytes_without_bom;
use futures::TryStreamExt;
use loader_job::Failure;
use loader_job::text::counted;
use loader_pipeline::csv::{CsvColumns, CsvSample};
use loader_pipeline::decode::json::members;
use logferry_common::stderr::warn;
use serde::{Deserialize, Serialize};
use tokio_util::io::StreamReader;

use super::csv::{self, CsvArguments};
use super::files::{self, InputFile, read_failed};
use super::input::{Input, PARQUET};

/// The last line that was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LinePosition {
    /// The index of its file.
    file: usize,
    /// The lines of the files before that one.
    earlier_lines: u64,
    /// Its number among all, from 1.
    pub(super) line: u64,
}

pub(super) struct Lines {
    path: Option<Box<Path>>,
    /// `None` for a pipe.
    files: Option<Vec<InputFile>>,
    pub(super) is_parquet: bool,
    csv: Option<CsvArguments>,
    /// Set for a table in several files.
    csv_columns: Option<CsvColumns>,
    pub(super) is_json: bool,
    open: Option<Input>,
    /// Reading begins after it.
    pub(super) position: LinePosition,
}

async fn is_parquet(file: &InputFile) -> Result<bool, Failure> {
    let start = file
        .stored
        .store
        .read_range(&file.stored.path, 0..PARQUET.len() as u64)
        .await;
    Ok(start.map_err(read_failed)? == PARQUET)
}

async fn open_stored(file: &InputFile, is_parquet: bool) -> Result<Input, Failure> {
    let blocks = match is_parquet {
        true => file
            .stored
            .clone()
            .json_lines()
            .await
            .map_err(read_failed)?,
        false => file.stored.clone().blocks(),
    };
    Input::of(
        Box::new(StreamReader::new(blocks.map_err(std::io::Error::other))),
        Some(file.uri().trim_start_matches("file://")),
    )
    .await
}

impl Lines {
    pub(super) async fn find(path: Option<&Path>, skipped: u64) -> Result<Self, Failure> {
        let mut files = match path {
            Some(path) => files::list(path).await?,
            None => None,
        };
        files
            .iter_mut()
            .for_each(|files| files.retain(|file| file.stored.bytes > 0));
        let mut kind = None;
        for file in files.iter().flatten() {
            let is_parquet = is_parquet(file).await?;
            let (first, are_parquet) = *kind.get_or_insert((file, is_parquet));
            if are_parquet != is_parquet {
                return Err(Failure::usage(format!(
                    "only one of {} and {} is Parquet",
                    first.uri(),
                    file.uri()
                ))
                .try_this("move the other file away, or begin its name with _"));
            }
        }
        Ok(Self {
            path: path.map(Into::into),
            is_parquet: kind.is_some_and(|(_, is_parquet)| is_parquet),
            files,
            csv: None,
            csv_columns: None,
            is_json: false,
            open: None,
            position: LinePosition {
                line: skipped,
                ..LinePosition::default()
            },
        })
    }

    /// Treats the input as one table, whose files must have the same header.
    pub(super) async fn read_as_csv(&mut self, arguments: &CsvArguments) -> Result<(), Failure> {
        if let Some(files @ [_, _, ..]) = self.files.as_deref() {
            let mut sample = CsvSample::default();
            for file in files {
                let sampled = open_stored(file, false)
                    .await?
                    .sample_csv(arguments, &mut sample)
                    .await;
                sampled.map_err(|failure| failure.concerning(format!("in {}", file.uri())))?;
            }
            self.csv_columns = Some(sample.columns(&arguments.options()).map_err(csv::refused)?);
        }
        self.csv = Some(arguments.clone());
        Ok(())
    }

    /// Returns the files with content, unless the input cannot be read twice.
    pub(super) fn repeatable_files(&self) -> Option<&[InputFile]> {
        match self.path.as_ref()?.metadata() {
            Ok(found) if found.is_file() && found.len() == 0 => Some(&[]),
            _ => self.files.as_deref(),
        }
    }

    fn file(&self) -> Option<&InputFile> {
        self.files.as_ref()?.get(self.position.file)
    }

    /// The number of the last line in its own file.
    pub(super) const fn line_in_file(&self) -> u64 {
        self.position
            .line
            .saturating_sub(self.position.earlier_lines)
    }

    /// Adds the file to a failure at the last line, if there are several.
    pub(super) fn locating(&self, failure: Failure) -> Failure {
        match self
            .file()
            .filter(|_| self.files.as_ref().is_some_and(|all| all.len() > 1))
        {
            Some(file) => failure.concerning(format!("in {}", file.uri())),
            None => failure,
        }
    }

    /// Opens the file of the position, unless all are read.
    pub(super) async fn open(&mut self) -> Result<(), Failure> {
        let mut input = match self.file() {
            None if self.files.is_some() || self.position.file > 0 => return Ok(()),
            // A local file of text is read to its end, even if it grows.
            Some(file) if self.is_parquet || self.path.iter().all(|path| !path.is_file()) => {
                if !self.is_json && self.position.file == 0 && !file.fields.is_empty() {
                    warn(
                        "lines do not get the values in the names of their directories; for JSON, add --format json",
                    );
                }
                open_stored(file, self.is_parquet).await?
            }
            _ => Input::open(self.path.as_deref()).await?,
        };
        match &self.csv {
            Some(csv) => {
                input
                    .read_as_csv(csv, self.csv_columns.clone(), self.line_in_file())
                    .await?;
            }
            None => input.skip(self.line_in_file()).await?,
        }
        let is_last = self
            .files
            .as_ref()
            .is_none_or(|files| self.position.file + 1 == files.len());
        if is_last && self.csv.is_none() && input.line_number() < self.line_in_file() {
            let has = counted(self.position.earlier_lines + input.line_number(), "line");
            return Err(Failure::usage(format!(
                "--skip-lines is {}, but the input has only {has}",
                self.position.line
            ))
            .try_this("correct the number or the file"));
        }
        self.open = Some(input);
        Ok(())
    }

    /// Reads a line without its end; false at the end of the last file.
    pub(super) async fn read(&mut self, line: &mut Vec<u8>) -> Result<bool, Failure> {
        while let Some(input) = &mut self.open {
            let read = input.read_line(line).await;
            let number = self.position.earlier_lines + input.line_number();
            if !matches!(read, Ok(false)) {
                self.position.line = number;
                self.add_directory_fields(line);
                return read;
            }
            (self.open, self.position.file, self.position.earlier_lines) =
                (None, self.position.file + 1, number.saturating_sub(1));
            self.position.line = self.position.line.max(self.position.earlier_lines);
            Box::pin(self.open())
                .await
                .inspect_err(|_| self.position.line += 1)?;
        }
        Ok(false)
    }

    /// Adds the fields from the file's directories to a JSON object, unless it has them itself.
    fn add_directory_fields(&self, line: &mut Vec<u8>) {
        let Some(file) = self
            .file()
            .filter(|file| self.is_json && !file.fields.is_empty())
        else {
            return;
        };
        let Some(own) = members(bytes_without_bom(line)) else {
            return;
        };
        let mut fields = file.fields.clone();
        fields.retain(|key, _| own.iter().all(|(name, _)| name != key));
        let comma = if own.is_empty() || fields.is_empty() {
            ""
        } else {
            ","
        };
        line.truncate(line.trim_ascii_end().len().saturating_sub(1));
        line.extend(
            comma
                .bytes()
                .chain(serde_json::Value::from(fields).to_string().bytes().skip(1)),
        );
    }
}
