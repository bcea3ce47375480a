//! Writes the files of one task of a converted run.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use loader_dataset::commit::staging::Staging;
use loader_dataset::failpoint;
use loader_dataset::history::Rejected;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_dataset::plan::Plan;
use loader_dataset::report::AttemptReport;
use loader_store::ops;

use super::old_rows::OldRows;
use super::reshape::{SpanReshaping, records_of};
use super::span::Span;
use super::{Conversion, OldDataset};
use crate::error::Error;
use crate::run::memory::TaskMemory;
use crate::run::task::files::{FileContext, TaskFiles};
use crate::scan::{Scan, ScanSink as _};
use crate::source::connection::mask_key;
use crate::source::schemas::SchemaResolver;
use crate::transform::{Chunk, RecordTransform, Regrouping};
use crate::untaken::Kind;

/// The copy of one span.
pub(super) struct SpanCopy<'a> {
    pub(super) conversion: Conversion<'a>,
    pub(super) old: &'a OldDataset<'a>,
    pub(super) span: &'a Span,
    pub(super) plan: &'a Plan,
    pub(super) regrouping: Regrouping,
    pub(super) reshaping: Option<SpanReshaping>,
}

impl SpanCopy<'_> {
    pub(super) async fn write_files(
        &mut self,
        task: u32,
        staging: &Staging,
    ) -> Result<AttemptReport, Error> {
        let to = self.conversion.to;
        let paths = staging.paths();
        for directory in [paths.tasks(), paths.task(task), paths.done(task)] {
            ops::make_directory(&*to.place.store, &directory)
                .await
                .map_err(|error| staging.fenced_if_gone(error))?;
        }
        let memory = TaskMemory::for_tasks(
            &to.session.job().engine,
            1,
            self.plan.parquet.row_group_bytes,
        );
        let context = FileContext {
            place: to.place.clone(),
            staging: paths.clone(),
            plan: Arc::new(self.plan.clone()),
            memory: memory.clone(),
        };
        let mut files = TaskFiles::new(
            context,
            task,
            None,
            paths.done(task),
            self.regrouping.schema(),
        );

        for kind in [FileKind::Data, FileKind::Rejected] {
            if self
                .reshaping
                .as_ref()
                .is_some_and(|reshaping| reshaping.decodes(kind))
            {
                Box::pin(self.decode(task, kind, &memory, &mut files)).await?;
            } else {
                self.copy(task, kind, &mut files).await?;
            }
        }

        let written = files.close().await?;
        for (sum, decoded) in self
            .regrouping
            .event_time_from
            .iter_mut()
            .zip(written.event_time_from)
        {
            *sum += decoded;
        }
        let mut report = AttemptReport::default();
        report.files = written.files;
        failpoint!("convert.written");
        Ok(report)
    }

    async fn copy(
        &mut self,
        task: u32,
        kind: FileKind,
        files: &mut TaskFiles,
    ) -> Result<(), Error> {
        let mut batches = OldRows::new(self.conversion, self.old, self.span, task, kind);
        while let Some(mut old) = batches.next().await? {
            if kind == FileKind::Rejected {
                let rows = RecordBatch::new_empty(Arc::clone(self.regrouping.schema()));
                files
                    .write(Chunk {
                        rows,
                        groups: Vec::new(),
                        rejected: Some(old.rows),
                        samples: Vec::new(),
                        counts: BTreeMap::new(),
                    })
                    .await?;
                continue;
            }
            if let Some(reshaping) = &mut self.reshaping {
                old.rows = reshaping.reshape(&old.rows)?;
            }
            let has_bad_times = old
                .runs
                .iter()
                .any(|run| run.untaken.total(Kind::BadTimes) > 0);
            let window_ms =
                (has_bad_times || self.conversion.reshapes).then(|| self.window_ms(old.runs, task));
            files
                .write(
                    self.regrouping
                        .regroup(&old.rows, old.timestamp_ms, window_ms)?,
                )
                .await?;
        }
        Ok(())
    }

    /// Passes whole records through the job's decoder.
    async fn decode(
        &mut self,
        task: u32,
        kind: FileKind,
        memory: &TaskMemory,
        files: &mut TaskFiles,
    ) -> Result<(), Error> {
        let job = self.conversion.to.session.job();
        let plan = self.plan;
        let mut settings = plan.transform_settings();
        settings.clusters = self
            .old
            .source(
                &self.span.last().origin_of(task).cluster_id,
                self.span.last(),
            )
            .clusters(job);
        let transform = RecordTransform::with_settings(Arc::new(settings), &plan.format)?
            .with_mask_key(mask_key(plan).await?)?
            .with_guessed(&plan.guessed_columns);
        let schemas = SchemaResolver::new(
            &plan.source,
            job.source.registry.as_ref(),
            Some(&self.conversion.from.place),
            None,
        );
        let mut on_rejected = |_: &Rejected<'_>| {};
        let mut scan = Scan::of_stored(transform, memory, Some(files), &mut on_rejected);

        let mut batches = OldRows::new(self.conversion, self.old, self.span, task, kind);
        while let Some(old) = batches.next().await? {
            // A drain applies the window, so it must come before the next batch's.
            scan.transform.set_window(self.window_ms(old.runs, task));
            scan.push_stored(
                records_of(&old.rows, kind, self.span.last())?,
                plan,
                &schemas,
            )
            .await?;
            scan.drain().await?;
        }
        let outcomes = scan.outcomes().await?;
        if let Some(reshaping) = &mut self.reshaping {
            reshaping.note_decoded(task, kind, outcomes, &scan.transform);
        }
        Ok(())
    }

    /// Returns the event times that any of these runs would have accepted.
    fn window_ms(&self, runs: &[Manifest], task: u32) -> (i64, i64) {
        let mut earliest_ms = i64::MAX;
        let mut latest_ms = i64::MIN;
        for run in runs {
            let last_load_ms = run.origin_of(task).planned_at_ms;
            // A converted run holds many loads, and has only the last one's time.
            let oldest_row_ms = run.converted.as_ref().and_then(|_| {
                run.data_files()
                    .filter_map(|file| file.min_event_time_ms)
                    .min()
            });
            let first_load_ms = oldest_row_ms.unwrap_or(i64::MAX).min(last_load_ms);

            let new = if self.conversion.reshapes {
                &self.plan.grouping
            } else {
                &run.grouping
            };
            for window in [new, &run.grouping]
                .into_iter()
                .filter(|window| window.event_time == new.event_time)
            {
                earliest_ms =
                    earliest_ms.min(first_load_ms.saturating_sub(window.max_past.as_ms()));
                latest_ms = latest_ms.max(last_load_ms.saturating_add(window.max_future.as_ms()));
            }
        }
        (earliest_ms, latest_ms)
    }
}
