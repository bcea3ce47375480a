//! Decodes one file of rejected records, as a trial or into the files of a task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::TryStreamExt as _;
use loader_dataset::commit::run_log::Attempt;
use loader_dataset::commit::staging::Staging;
use loader_dataset::failpoint;
use loader_dataset::history::each_rejected;
use loader_dataset::manifest::{LoadedRange, RetriedRange, SupersededFile};
use loader_dataset::plan::Plan;
use loader_dataset::report::AttemptReport;
use loader_store::StorePath;

use super::reasons::Reasons;
use super::rejected_files::RejectedFile;
use super::stored_records::StoredRecord;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::privacy::MaskKey;
use crate::run::memory::TaskMemory;
use crate::run::task::files::{FileContext, TaskFiles};
use crate::scan::progress::{Quiet, StageClock};
use crate::scan::{Scan, ScanSink};
use crate::source::connection::mask_key;
use crate::source::schemas::SchemaResolver;
use crate::transform::{Chunk, RecordTransform, TransformError};
use crate::untaken::Untaken;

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
        let files = output.map(|(staging, task, directory)| {
            let context = FileContext {
                place: self.dataset.place.clone(),
                staging: staging.paths().clone(),
                plan: Arc::new(plan.clone()),
                memory: memory.clone(),
            };
            TaskFiles::new(context, task, None, directory, transform.schema())
        });
        let mut scan = Scan {
            sink: OutcomeSink {
                files,
                reasons,
                ranges: BTreeMap::new(),
                directories: BTreeSet::new(),
            },
            transform,
            pending_bytes: memory.pending_bytes,
            oversize: &memory.oversize,
            clock: StageClock::start(&Quiet),
        };
        let mut batches = file.batches().await?;
        while let Some(batch) = batches.try_next().await? {
            for StoredRecord {
                topic,
                partition,
                offset,
                batch,
            } in file.records(&batch)?
            {
                let new = || LoadedRange::new(topic.clone(), partition, offset..offset).into();
                let range: &mut RetriedRange = scan
                    .sink
                    .ranges
                    .entry((topic.as_str().into(), partition))
                    .or_insert_with(new);
                range.span.end = offset + 1;
                range.recovered.bits.insert(offset.cast_unsigned());
                let writer_schema =
                    |part, id| self.schemas.writer(plan.format_of(part), &topic, part, id);
                scan.push(
                    (topic.as_str(), partition),
                    batch,
                    offset..offset + 1,
                    writer_schema,
                )
                .await?;
            }
        }
        scan.drain().await?;
        self.dataset.progress.advance(file.contents.stored().bytes);
        scan.sink
            .finish(file.entry.clone(), scan.transform.untaken())
            .await
    }

    /// Returns a transform with the plan time and the clusters of the load that read the file's records.
    fn transform(&self, file: &RejectedFile) -> Result<RecordTransform, Error> {
        let mut settings = self.plan.transform_settings();
        settings.plan_time_ms = file.entry.origin.planned_at_ms;
        settings.clusters = file.source.clusters(self.dataset.session.job());
        Ok(
            RecordTransform::with_settings(Arc::new(settings), &self.plan.format)?
                .with_mask_key(self.mask_key.clone())?
                .with_guessed(&self.plan.guessed_columns)
                .with_max_pending(2 * self.memory.pending_bytes),
        )
    }
}

/// Notes the outcome of each record, and passes the rows on to any files.
struct OutcomeSink<'a> {
    files: Option<TaskFiles>,
    reasons: &'a mut Reasons,
    /// Until the end, `recovered` has all offsets that were read.
    ranges: BTreeMap<(Arc<str>, i32), RetriedRange>,
    directories: BTreeSet<String>,
}

impl OutcomeSink<'_> {
    async fn finish(
        self,
        mut entry: SupersededFile,
        untaken: Untaken,
    ) -> Result<DecodedFile, Error> {
        for mut range in self.ranges.into_values() {
            range.span.counts.filtered = range
                .recovered
                .bits
                .len()
                .saturating_sub(range.span.counts.total());
            range.recovered.bits -= &range.rejected.bits;
            entry.ranges.push(range);
        }
        let mut report = AttemptReport::default();
        report.untaken = untaken;
        if let Some(mut files) = self.files {
            let written = files.close().await?;
            report.unknown_fields = written
                .counts
                .values()
                .map(|counts| counts.unknown_fields)
                .sum();
            (report.files, report.event_time_from) = (written.files, written.event_time_from);
        }
        Ok(DecodedFile {
            entry,
            directories: self.directories,
            report,
        })
    }
}

impl ScanSink for OutcomeSink<'_> {
    type Rows = Chunk;

    fn drain(transform: &mut RecordTransform) -> Result<Chunk, TransformError> {
        transform.drain()
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        match &mut self.files {
            Some(files) => files.make_room(bytes).await,
            None => Ok(()),
        }
    }

    async fn write(&mut self, chunk: Chunk) -> Result<(), Error> {
        for (key, found) in &chunk.counts {
            if let Some(RetriedRange { span, .. }) = self.ranges.get_mut(key) {
                span.counts.rows += found.rows;
                span.counts.rejected += found.rejected;
                span.counts.tombstones_skipped += found.tombstones_skipped;
            }
        }
        if let Some(rejected) = &chunk.rejected {
            each_rejected(rejected, &mut |record| {
                self.reasons.add(record);
                if let Some(range) = self
                    .ranges
                    .get_mut(&(record.topic.into(), record.partition))
                {
                    range.rejected.bits.insert(record.offset.cast_unsigned());
                }
            });
        }
        self.directories
            .extend(chunk.groups.iter().map(|group| group.directory.to_string()));
        match &mut self.files {
            Some(files) => files.write(chunk).await,
            None => Ok(()),
        }
    }
}
