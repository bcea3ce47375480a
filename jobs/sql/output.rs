//! Encodes the batches of a result in an output format.

use std::mem::take;
use std::sync::Arc;

use loader_job::failure::Failure;
use loader_sql::arrow::array::{RecordBatch, StructArray};
use loader_sql::arrow::datatypes::SchemaRef;
use loader_sql::arrow::error::ArrowError;
use loader_sql::arrow::ipc::writer::StreamWriter;
use loader_sql::{Settings, json};
use logferry_common::inexact::Inexact;
use logferry_common::sql::{OutputFormat, Sql};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use crate::text::{Csv, Table};

/// The size at which a row group is written.
const ROW_GROUP_BYTES: usize = 64 << 20;

/// The flags that change how values are written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Style {
    pub(crate) is_exact: bool,
    pub(crate) is_lossless: bool,
}

impl Style {
    pub(crate) const fn of(arguments: &Sql) -> Self {
        Self {
            is_exact: arguments.exact,
            is_lossless: arguments.lossless,
        }
    }

    /// Refuses a format that cannot have this style.
    pub(crate) fn check(self, format: OutputFormat) -> Result<(), Failure> {
        if format == OutputFormat::Csv && self.is_lossless {
            return Err(Failure::usage(
                "--lossless cannot be used with CSV, which does not distinguish bytes from text",
            )
            .try_this("choose JSON or Parquet, as with --output json"));
        }
        Ok(())
    }

    /// Makes the engine return the types that a format needs.
    pub(crate) const fn configure(self, format: OutputFormat, settings: &mut Settings) {
        let has_types = matches!(format, OutputFormat::Arrow | OutputFormat::Parquet);
        settings.settles_types = self.is_lossless || has_types;
        settings.returns_times_as_text = !has_types;
    }
}

pub(crate) enum Encoder {
    Table(Table),
    Json { is_lossless: bool },
    Csv(Csv),
    Arrow(Box<StreamWriter<Vec<u8>>>),
    Parquet(Box<ArrowWriter<Vec<u8>>>),
}

impl Encoder {
    pub(crate) fn new(
        format: OutputFormat,
        schema: &SchemaRef,
        style: Style,
        max_width: usize,
    ) -> Result<Self, ArrowError> {
        Ok(match format {
            OutputFormat::Table => Self::Table(Table::new(schema, max_width)),
            OutputFormat::Vertical => Self::Table(Table::new(schema, 0)),
            OutputFormat::Csv => Self::Csv(Csv::new(schema, style.is_exact)),
            OutputFormat::Arrow => {
                Self::Arrow(Box::new(StreamWriter::try_new(Vec::new(), schema)?))
            }
            OutputFormat::Parquet => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::ZSTD(ZstdLevel::default()));
                let writer =
                    ArrowWriter::try_new(Vec::new(), Arc::clone(schema), Some(properties.build()))?;
                Self::Parquet(Box::new(writer))
            }
            _ => Self::Json {
                is_lossless: style.is_lossless,
            },
        })
    }

    /// Returns the next bytes. Lines of JSON get the mark `inexact`. With `is_urgent`, a table does not wait for more rows
    /// to align with these.
    pub(crate) fn encode(
        &mut self,
        rows: &RecordBatch,
        inexact: Inexact,
        is_urgent: bool,
    ) -> Result<Vec<u8>, ArrowError> {
        match self {
            Self::Table(table) => table.encode(rows, is_urgent),
            Self::Csv(csv) => csv.encode(rows),
            Self::Json { is_lossless } => {
                let mut lines = Vec::new();
                json::for_each_with(&StructArray::from(rows.clone()), *is_lossless, |row| {
                    lines.extend_from_slice(row);
                    inexact.mark(&mut lines);
                    lines.push(b'\n');
                })?;
                Ok(lines)
            }
            Self::Arrow(writer) => writer.write(rows).map(|()| take(writer.get_mut())),
            Self::Parquet(writer) => {
                writer.write(rows)?;
                if writer.memory_size() >= ROW_GROUP_BYTES {
                    writer.flush()?;
                }
                Ok(take(writer.inner_mut()))
            }
        }
    }

    /// Returns the last bytes.
    pub(crate) fn finish(self) -> Result<Vec<u8>, ArrowError> {
        match self {
            Self::Table(mut table) => Ok(table.flush()),
            Self::Csv(mut csv) => Ok(csv.flush()),
            Self::Json { .. } => Ok(Vec::new()),
            Self::Arrow(writer) => writer.into_inner(),
            Self::Parquet(writer) => Ok(writer.into_inner()?),
        }
    }
}

/// The start of each message in Arrow's stream, and of its end.
const CONTINUATION: [u8; 4] = [0xff; 4];

/// Readers take an Arrow stream that stops between two messages for whole. This writes the start of each message with
/// the one before it, so that they fail however the program ends early.
pub(crate) struct TruncationGuard {
    is_enabled: bool,
    is_ahead: bool,
}

impl TruncationGuard {
    pub(crate) const fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            is_ahead: false,
        }
    }

    /// Takes whole messages, and returns the bytes to write.
    pub(crate) fn pass(&mut self, mut messages: Vec<u8>) -> Vec<u8> {
        if self.is_enabled {
            messages.extend(CONTINUATION);
        }
        let bytes = self.pass_last(messages);
        self.is_ahead = self.is_enabled;
        bytes
    }

    pub(crate) fn pass_last(&self, mut messages: Vec<u8>) -> Vec<u8> {
        if self.is_ahead && messages.starts_with(&CONTINUATION) {
            messages.drain(..CONTINUATION.len());
        }
        messages
    }
}
