//! Decodes one file of rejected records, as a trial or into the files of a task.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt as _;
use loader_dataset::commit::run_log::Attempt;
use loader_dataset::commit::staging::Staging;
use loader_dataset::failpoint;
use loader_dataset::history::Rejected;
use loader_dataset::manifest::SupersededFile;
use loader_dataset::plan::Plan;
use loader_dataset::report::AttemptReport;
use loader_store::StorePath;

use super::reasons::Reasons;
use super::rejected_files::RejectedFile;

use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::privacy::MaskKey;
use crate::run::memory::TaskMemory;
use crate::run::task::files::{FileContext, TaskFiles};
use crate::scan::Scan;
use crate::source::connection::mask_key;
use crate::source::schemas::SchemaResolver;
use crate::transform::RecordTransform;

/// The context that the files of one retry share.
pub(super) struct RetryTask<'a> {
    dataset: &'a OpenDataset,
    plan: &'a Plan,
    schemas: SchemaResolver<'a>,
    mask_key: Option<MaskKey>,
    memory: TaskMemory,
}

/// The outcome of one file.
pub(super) struct DecodedFile {
    pub(super) entry: SupersededFile,
    pub(super) directories: BTreeSet<String>,
    /// It has no ranges, because no position moves, and after a trial no files.
    pub(super) report: AttemptReport,
}

impl<'a> RetryTask<'a> {
    pub(super) async fn new(
        dataset: &'a OpenDataset,
        plan: &'a Plan,
        staging: Option<&'a Staging>,
    ) -> Result<Self, Error> {
        let job = dataset.session.job();
        Ok(Self {
            dataset,
            plan,
            schemas: SchemaResolver::new(
                &plan.source,
                job.source.registry.as_ref(),
                Some(&dataset.place),
                staging.map(Staging::paths),
            ),
            mask_key: mask_key(plan).await?,
            memory: TaskMemory::for_tasks(&job.engine, 1, plan.parquet.row_group_bytes),
        })
    }

    /// Writes the rows of a file, and its records that are still rejected, as the result of a task.
    pub(super) async fn write(
        &self,
        file: &RejectedFile,
        task: u32,
        staging: &Staging,
    ) -> Result<(SupersededFile, AttemptReport), Error> {
        let attempt = Attempt::begin(&self.dataset.place, staging.paths(), task).await?;
        let output = (staging, task, attempt.directory.clone());
        let DecodedFile {
            mut entry,
            mut report,
            ..
        } = self
            .decode(file, Some(output), &mut Reasons::default())
            .await?;
        (entry.task, report.task) = (task, task);
        attempt.finish(&report).await?;
        failpoint!("retry.written");
        Ok((entry, report))
    }

    /// With `output`, it writes the files of that task into that directory.
    pub(super) async fn decode(
        &self,
        file: &RejectedFile,
        output: Option<(&Staging, u32, StorePath)>,
        reasons: &mut Reasons,
    ) -> Result<DecodedFile, Error> {
        let (plan, memory, transform) = (self.plan, &self.memory, self.transform(file)?);
        let mut files = output.map(|(staging, task, directory)| {
            let context = FileContext {
                place: self.dataset.place.clone(),
                staging: staging.paths().clone(),
                plan: Arc::new(plan.clone()),
                memory: memory.clone(),
            };
            TaskFiles::new(context, task, None, directory, transform.schema())
        });
        let mut on_rejected = |record: &Rejected<'_>| reasons.add(record);
        let mut scan = Scan::of_stored(transform, memory, files.as_mut(), &mut on_rejected);
        let mut batches = file.batches().await?;
        while let Some(rows) = batches.try_next().await? {
            scan.push_stored(file.records(&rows)?, plan, &self.schemas)
                .await?;
        }
        let mut entry = file.entry.clone();
        entry.ranges = scan.outcomes().await?;
        self.dataset.progress.advance(file.contents.stored().bytes);

        let mut report = AttemptReport::default();
        report.untaken = scan.transform.untaken();
        report.fields = plan.drift.map(|_| scan.transform.field_counts());
        let directories = std::mem::take(&mut scan.sink.directories);
        drop(scan);
        if let Some(mut files) = files {
            let written = files.close().await?;
            report.unknown_fields = written
                .counts
                .values()
                .map(|counts| counts.unknown_fields)
                .sum();
            report.files = written.files;
            report.event_time_from = written.event_time_from;
        }
        Ok(DecodedFile {
            entry,
            directories,
            report,
        })
    }

    /// Returns a transform with the plan time and the clusters of the load that read the file's records.
    fn transform(&self, file: &RejectedFile) -> Result<RecordTransform, Error> {
        let mut settings = self.plan.transform_settings();
        settings.plan_time_ms = file.entry.origin.planned_at_ms;
        settings.clusters = file.source.clusters(self.dataset.session.job());
        Ok(
            RecordTransform::with_settings(Arc::new(settings), &self.plan.format)?
                .with_mask_key(self.mask_key.clone())?
                .with_guessed(&self.plan.guessed_columns),
        )
    }
}
