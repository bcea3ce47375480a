//! Reads the rows or the rejected records of one task of a span, from runs or from a table.

use std::collections::VecDeque;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use futures::TryStreamExt as _;
use loader_dataset::data_file::FileRows;
use loader_dataset::manifest::{FileKind, Manifest, PublishedFile};
use loader_rows::conform::{Matching, conform};

use super::span::Span;
use super::table::SpanRows;
use super::{Conversion, OldDataset};
use crate::dataset::DatasetFile;
use crate::error::Error;
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::rejected::rejected_schema;
use crate::transform::TransformError;

/// Rows with the columns of a plain dataset.
pub(super) struct OldBatch<'a> {
    pub(super) rows: RecordBatch,
    /// The run that loaded them, or the whole span if that is unknown.
    pub(super) runs: &'a [Manifest],
    /// It stands for their records' timestamps if they have no coordinates.
    pub(super) timestamp_ms: i64,
}

pub(super) struct OldRows<'a> {
    conversion: Conversion<'a>,
    span: &'a Span,
    columns: SchemaRef,
    table: Option<SpanRows<'a>>,
    /// The files of runs that are left, last first. With a table, they only measure the progress.
    files: Vec<(&'a Manifest, &'a PublishedFile)>,
    checksums: ChecksumCheck,
    open: Option<FileRows>,
    picked: VecDeque<OldBatch<'a>>,
}

impl<'a> OldRows<'a> {
    pub(super) fn new(
        conversion: Conversion<'a>,
        old: &'a OldDataset<'a>,
        span: &'a Span,
        task: u32,
        kind: FileKind,
    ) -> Self {
        let schema = old.schema_of(span);
        let mut table = old
            .table
            .as_ref()
            .filter(|_| kind == FileKind::Data)
            .map(|table| table.rows_of((span, task), &schema));
        if let Some(table) = &mut table {
            table.files.reverse();
        }
        let all = span
            .runs
            .iter()
            .flat_map(|run| run.files.iter().map(move |file| (run, file)));
        let own = all.filter(|(run, file)| {
            file.kind == kind && (!run.kind().is_retry() || file.task == task)
        });
        Self {
            conversion,
            span,
            columns: if kind == FileKind::Data {
                schema.to_arrow()
            } else {
                rejected_schema()
            },
            table,
            files: own.rev().collect(),
            checksums: ChecksumCheck::default(),
            open: None,
            picked: VecDeque::new(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<OldBatch<'a>>, Error> {
        if self.table.is_some() {
            return self.next_of_table().await;
        }
        let place = &self.conversion.from.place;
        while let Some(&(run, file)) = self.files.last() {
            let Some(open) = &mut self.open else {
                let stored = run.file_schema(file.kind);
                let source = DatasetFile::of_run(place, run, file, &stored)?;
                source.require_intact(place, &mut self.checksums).await?;
                self.open = Some(source.read(&stored, None).await?);
                continue;
            };
            if let Some(rows) = open.try_next().await? {
                let rows = conform(&rows, &self.columns, Matching::Identity)
                    .map_err(TransformError::from)?;
                return Ok(Some(OldBatch {
                    rows,
                    runs: std::slice::from_ref(run),
                    timestamp_ms: file.min_event_time_ms.unwrap_or(-1),
                }));
            }
            self.open = None;
            self.files.pop();
            self.conversion.to.progress.advance(file.bytes);
        }
        Ok(None)
    }

    async fn next_of_table(&mut self) -> Result<Option<OldBatch<'a>>, Error> {
        while self.picked.is_empty()
            && let Some(table) = &mut self.table
            && let Some(&file) = table.files.last()
        {
            let Some(open) = &mut self.open else {
                file.require_intact(&self.conversion.from.place, &mut self.checksums)
                    .await?;
                self.open = Some(file.read(&table.stored, None).await?);
                continue;
            };
            let Some(rows) = open.try_next().await? else {
                self.open = None;
                table.files.pop();
                continue;
            };
            for (number, rows) in table
                .pick(&rows)
                .map_err(|error| file.stored().invalid(error))?
            {
                let all = self.span.runs.as_slice();
                let runs = all
                    .iter()
                    .find(|run| Some(run.number) == number)
                    .map_or(all, std::slice::from_ref);
                self.picked.push_back(OldBatch {
                    rows,
                    runs,
                    timestamp_ms: -1,
                });
            }
        }
        if self.picked.is_empty() {
            self.conversion
                .to
                .progress
                .advance(self.files.drain(..).map(|(_, file)| file.bytes).sum());
        }
        Ok(self.picked.pop_front())
    }
}
