//! One attempt of one task: reads ranges and atomically produces files and a report.
//!
//! ```text
//! scan ─► per directory: encoder ─► attempt/00000.part … ─► attempt/attempt.json
//! ```
//! An attempt reads exactly its ranges from their stored starts, and deletes only its own abandoned files.

mod buffer;
mod diagnosis;
mod encoder;
pub(crate) mod files;
mod overlap;
mod row_group;
mod sink;
pub(crate) mod spool;

use std::sync::Arc;

use broker_client::Client;
use broker_registry::client::RegistrySettings;
use loader_dataset::commit::run_log::Attempt;
use loader_dataset::layout::StagingLayout;
use loader_dataset::plan::{Plan, Task};
use loader_dataset::report::AttemptReport;
use loader_dataset::{DatasetLocation, failpoint};
use loader_store::StorePath;
use tokio::sync::Semaphore;

use self::files::{FileContext, TaskFiles};
use self::overlap::OverlappedFiles;
use crate::error::Error;
use crate::run::memory::TaskMemory;
use crate::scan::progress::{Progress, Stage, StageClock};
use crate::scan::{Scan, ScanSource, range};
use crate::source::connection::mask_key;
use crate::source::schemas::SchemaResolver;
use crate::transform::{Counts, RecordTransform};
use crate::untaken::Untaken;

/// The context shared by all attempts of a plan.
#[derive(Debug, Clone)]
pub(crate) struct TaskContext {
    pub(crate) place: DatasetLocation,
    /// The run's staging directory.
    pub(crate) staging: StagingLayout,
    pub(crate) plan: Arc<Plan>,
    pub(crate) client: Client,
    /// The source of schemas. Unlike the plan's copy, it may hold a password.
    pub(crate) registry: Option<RegistrySettings>,
    /// The task's part of the memory.
    pub(crate) memory: TaskMemory,
    /// The engine's threads, of which the task may borrow an idle one.
    pub(crate) idle_threads: Option<Arc<Semaphore>>,
    /// True if offsets that retention deletes meanwhile are recorded as skipped.
    pub(crate) accepts_expiry: bool,
    /// The receiver of progress reports.
    pub(crate) progress: Arc<dyn Progress>,
}

impl TaskContext {
    fn source(&self) -> ScanSource<'_> {
        ScanSource {
            accepts_expiry: self.accepts_expiry,
            ..ScanSource::of_plan(&self.client, &self.plan, self.memory.prefetch_bytes)
        }
    }
}

/// Runs one attempt and makes it the task's result, unless another attempt was first.
///
/// CPU work happens on the caller's thread, so run it where blocking is allowed. Cancel safety: dropping the
/// future leaves an unfinished attempt directory, which is never read.
///
/// # Errors
/// Fails if a range cannot be read and written completely.
pub(crate) async fn run_attempt(context: &TaskContext, task: &Task) -> Result<(), Error> {
    let attempt = Attempt::begin(&context.place, &context.staging, task.task).await?;
    let report = match write_files(context, task, &attempt.directory).await {
        Ok(report) => report,
        Err(error) => return Err(diagnosis::explained(context, error).await),
    };
    failpoint!("task.files_closed");
    Ok(attempt.finish(&report).await?)
}

async fn write_files(
    context: &TaskContext,
    task: &Task,
    directory: &StorePath,
) -> Result<AttemptReport, Error> {
    let plan = &context.plan;
    let memory = &context.memory;
    let transform =
        RecordTransform::with_settings(Arc::new(plan.transform_settings()), &plan.format)?
            .with_mask_key(mask_key(plan).await?)?
            .with_guessed(&plan.guessed_columns)
            .with_max_pending(2 * memory.pending_bytes);
    let files = FileContext {
        place: context.place.clone(),
        staging: context.staging.clone(),
        plan: Arc::clone(plan),
        memory: memory.clone(),
    };
    let files = TaskFiles::new(
        files,
        task.task,
        task.ranges.first(),
        directory.clone(),
        transform.schema(),
    );
    let mut scan = Scan {
        sink: OverlappedFiles::new(
            files,
            context.idle_threads.clone(),
            Arc::clone(&context.progress),
        ),
        transform,
        pending_bytes: memory.pending_bytes,
        oversize: &memory.oversize,
        clock: StageClock::start(&*context.progress),
    };
    let schemas = SchemaResolver::new(
        &plan.source,
        context.registry.as_ref(),
        Some(&context.place),
        Some(&context.staging),
    );
    let mut ranges = Vec::with_capacity(task.ranges.len());
    let client = context.source().reading_ahead(&task.ranges);
    let source = ScanSource {
        client: &client,
        ..context.source()
    };
    for range in &task.ranges {
        let writer_schema = |part, id| schemas.writer(plan.format_of(part), &range.topic, part, id);
        ranges.push(scan.read(source, range, writer_schema).await?);
    }
    drop(client);
    scan.drain().await?;
    let mut files = scan.sink.files().await?;
    failpoint!("task.written");
    let written = files.close().await?;
    scan.clock.lap(Stage::Encode);
    let mut report = report(task, ranges, written, scan.transform.untaken())?;
    report.fields = plan.drift.map(|_| scan.transform.field_counts());
    Ok(report)
}

/// Combines the counts of the ranges with those of the files.
fn report(
    task: &Task,
    mut ranges: Vec<range::RangeCounts>,
    written: files::WrittenFiles,
    mut untaken: Untaken,
) -> Result<AttemptReport, Error> {
    let mut report = AttemptReport::default();
    for range in &mut ranges {
        untaken.merge(&range.untaken);
        let by_partition = |last| (range.loaded.partition, last);
        report
            .last_records
            .extend(range.last_record.map(by_partition));
        if let Some(content) = range.last_content {
            report.last_contents.insert(range.loaded.partition, content);
        }
        report
            .last_aborts
            .extend(range.last_abort.map(by_partition));
        if !range.epoch_starts.is_empty() {
            report.epoch_starts.insert(
                range.loaded.partition,
                std::mem::take(&mut range.epoch_starts),
            );
        }
        let nothing = Counts::default();
        let counts = written
            .counts
            .get(&(range.loaded.topic.clone(), range.loaded.partition));
        range.take_counts(counts.unwrap_or(&nothing));
    }
    report.task = task.task;
    report.ranges = range::settle(ranges)?;
    report.files = written.files;
    report.rejected_samples = written.samples;
    report.unknown_fields = written.counts.values().map(|c| c.unknown_fields).sum();
    report.event_time_from = written.event_time_from;
    report.untaken = untaken;
    Ok(report)
}
