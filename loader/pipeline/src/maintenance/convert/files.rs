//! Writes the files of one task of a converted run.

use std::sync::Arc;

use futures::TryStreamExt as _;
use loader_dataset::commit::staging::Staging;
use loader_dataset::failpoint;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_dataset::plan::Plan;
use loader_dataset::report::AttemptReport;
use loader_store::ops;

use super::Conversion;
use super::span::Span;
use super::table::{OldTable, SpanRows};
use crate::dataset::DatasetFile;
use crate::error::Error;
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::run::memory::TaskMemory;
use crate::run::task::files::{FileContext, TaskFiles};
use crate::scan::ScanSink as _;
use crate::transform::{Chunk, Regrouping};
use crate::untaken::Kind;

impl Conversion<'_> {
    async fn copy_rows(
        self,
        rows: SpanRows<'_>,
        window_ms: Option<(i64, i64)>,
        regrouping: &mut Regrouping,
        output: &mut TaskFiles,
    ) -> Result<(), Error> {
        let mut checksums = ChecksumCheck::default();
        for file in &rows.files {
            file.require_intact(&self.from.place, &mut checksums)
                .await?;
            let mut batches = file.read(&rows.stored, None).await?;
            while let Some(batch) = batches.try_next().await? {
                let picked = rows
                    .pick(&batch)
                    .map_err(|error| file.stored().invalid(error))?;
                if picked.num_rows() > 0 {
                    output
                        .write(regrouping.regroup(&picked, -1, window_ms)?)
                        .await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn write_files(
        self,
        (span, task): (&Span, u32),
        (table, plan): (Option<&OldTable>, &Plan),
        regrouping: &mut Regrouping,
        staging: &Staging,
    ) -> Result<AttemptReport, Error> {
        let (paths, store) = (staging.paths(), &self.to.place.store);
        for directory in [paths.tasks(), paths.task(task), paths.done(task)] {
            ops::make_directory(&**store, &directory)
                .await
                .map_err(|error| staging.fenced_if_gone(error))?;
        }
        let memory = TaskMemory::for_tasks(
            &self.to.session.job().engine,
            1,
            plan.parquet.row_group_bytes,
        );
        let context = FileContext {
            place: self.to.place.clone(),
            staging: paths.clone(),
            plan: Arc::new(plan.clone()),
            memory,
        };
        let mut files = TaskFiles::new(context, task, None, paths.done(task), regrouping.schema());
        let schema = Arc::clone(regrouping.schema());
        if let Some(table) = table {
            let rows = table.rows_of((span, task), &plan.schema);
            self.copy_rows(rows, widest_window_ms(span, task), regrouping, &mut files)
                .await?;
        }
        for run in &span.runs {
            let window_ms = has_bad_times(run).then(|| window_ms(run, task));
            for file in run
                .files
                .iter()
                .filter(|file| !run.kind().is_retry() || file.task == task)
            {
                if table.is_some() && file.kind == FileKind::Data {
                    self.to.progress.advance(file.bytes);
                    continue;
                }
                let columns = run.file_schema(file.kind);
                let source = DatasetFile::of_run(&self.from.place, run, file, &columns)?;
                source
                    .require_intact(&self.from.place, &mut ChecksumCheck::default())
                    .await?;
                let mut batches = source.read(&columns, None).await?;
                while let Some(rows) = batches.try_next().await? {
                    let chunk = match file.kind == FileKind::Data {
                        true => regrouping.regroup(
                            &rows,
                            file.min_event_time_ms.unwrap_or(-1),
                            window_ms,
                        )?,
                        false => Chunk {
                            rows: arrow_array::RecordBatch::new_empty(Arc::clone(&schema)),
                            groups: Vec::new(),
                            rejected: Some(rows),
                            samples: Vec::new(),
                            counts: std::collections::BTreeMap::new(),
                        },
                    };
                    files.write(chunk).await?;
                }
                self.to.progress.advance(file.bytes);
            }
        }
        let mut report = AttemptReport::default();
        report.files = files.close().await?.files;
        failpoint!("convert.written");
        Ok(report)
    }
}

fn has_bad_times(run: &Manifest) -> bool {
    run.untaken.total(Kind::BadTimes) > 0
}

/// Returns the event times that a task of a run has accepted.
fn window_ms(run: &Manifest, task: u32) -> (i64, i64) {
    let (planned_ms, window) = (run.origin_of(task).planned_at_ms, &run.grouping);
    (
        planned_ms.saturating_sub(window.max_past.as_ms()),
        planned_ms.saturating_add(window.max_future.as_ms()),
    )
}

/// Returns the event times that any run of a span has accepted, if one has met others.
fn widest_window_ms(span: &Span, task: u32) -> Option<(i64, i64)> {
    let windows = span.runs.iter().map(|run| window_ms(run, task));
    windows
        .reduce(|one, next| (one.0.min(next.0), one.1.max(next.1)))
        .filter(|_| span.runs.iter().any(has_bad_times))
}
