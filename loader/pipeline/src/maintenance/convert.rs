//! `logferry convert`: copies a plain dataset into a new one whose files belong to a table, positions included.
//!
//! ```text
//! the old runs that are left ─► a span of them ─► regroup its rows ─► publish one run ─► the table takes it ─► … ─► merge
//! ```
//! Each new run names the last old run that it holds, so the command can be killed and repeated. It only reads the old
//! dataset.

mod span;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{latest_if_any, latest_manifest};
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::StoredFile;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{ConversionOrigin, FileKind, Manifest};
use loader_dataset::plan::{Plan, PlannedSource};
use loader_dataset::removals::Removals;
use loader_dataset::report::AttemptReport;
use loader_dataset::{DatasetLocation, failpoint};
use loader_store::ops;
use serde::Serialize;

use self::span::Span;
use super::maintain::Maintenance;
use super::steps::StepProgress;
use crate::error::{Error, config, refused};
use crate::followers::iceberg::{TablePlanning, follow};
use crate::job::JobConfig;
use crate::quantity::Period;
use crate::run::load::lease_timeout;
use crate::run::memory::TaskMemory;
use crate::run::session::Session;
use crate::run::task::files::{FileContext, TaskFiles};
use crate::scan::ScanSink as _;
use crate::transform::{Chunk, Regrouping};

/// The new runs after which the table is maintained, so that its files and manifests stay few.
const RUNS_PER_MAINTENANCE: usize = 200;
const START_OVER: &str = "delete the new dataset and any table of it in a catalog, which still have those rows, and convert again";

/// The conversion of one dataset.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Conversion<'a> {
    /// The session of the new dataset's job.
    pub session: &'a Session,
    /// The plain dataset.
    pub from: &'a DatasetLocation,
    /// The new dataset.
    pub to: &'a DatasetLocation,
    /// The receiver of progress reports.
    pub progress: &'a dyn StepProgress,
    /// The time, in milliseconds since the epoch.
    pub now_ms: i64,
}

/// The effect of a conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConversionReport {
    /// The table.
    pub table: Option<String>,
    /// The old runs that it has copied.
    pub runs: usize,
    /// Their rows.
    pub rows: u64,
    /// The last old run that the table has.
    pub through: Option<RunNumber>,
}

/// The plain dataset as it was when the command began.
struct OldDataset {
    dataset: Dataset,
    newest: Manifest,
    removals: Removals,
}

/// Returns the URI of a dataset as a path, in which the symbolic links of a local disk are resolved.
fn canonical_root(place: &DatasetLocation) -> PathBuf {
    let uri = place.uri();
    let path = Path::new(place.layout.root().as_str());
    let mut ancestors = path.ancestors().filter(|_| uri.starts_with("file:"));
    let resolved = ancestors.find_map(|existing| {
        Some(
            existing
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(existing).ok()?),
        )
    });
    resolved.unwrap_or_else(|| uri.into())
}

/// Returns the fields that the job masks or excludes, and that the rows of an old run have as they came.
fn unhidden_fields<'a>(job: &'a JobConfig, old: &Manifest) -> Vec<&'a str> {
    let Some(wanted) = &job.privacy else {
        return Vec::new();
    };
    let applied = old.schema.privacy.as_ref();
    let is_applied = |path: &str| {
        applied.is_some_and(|rules| {
            rules.covers(path)
                || rules
                    .mask
                    .iter()
                    .chain(&rules.exclude)
                    .any(|rule| rule == path)
        })
    };
    let has_plain_keys = old.schema.stores_key() && applied.is_none_or(|rules| rules.keeps_key);
    let paths = wanted
        .mask
        .iter()
        .chain(&wanted.exclude)
        .map(String::as_str);
    let key = (has_plain_keys && !wanted.keep_key).then_some("_key");
    paths.filter(|path| !is_applied(path)).chain(key).collect()
}

impl<'a> Conversion<'a> {
    /// Returns the conversion of `from` into the job's dataset `to`.
    #[must_use]
    pub const fn new(
        session: &'a Session,
        [from, to]: [&'a DatasetLocation; 2],
        progress: &'a dyn StepProgress,
        now_ms: i64,
    ) -> Self {
        Self {
            session,
            from,
            to,
            progress,
            now_ms,
        }
    }

    /// Copies the runs that the new dataset lacks.
    ///
    /// # Errors
    /// [`Error::Refused`] if the new dataset has a run of its own, or the old one was rewound or erased from since the
    /// conversion began.
    #[must_use]
    pub fn run(self) -> BoxFuture<'a, Result<ConversionReport, Error>> {
        Box::pin(async move {
            let (job, old) = (self.session.job(), self.read_old().await?);
            let mut newest = latest_if_any(self.to).await?;
            let mut report = ConversionReport {
                through: self.converted_through(&old, newest.as_ref())?,
                ..ConversionReport::default()
            };
            let (left, bytes) = self.runs_left(newest.as_ref()).await?;
            let dataset = match Dataset::read(self.to).await? {
                Some(dataset) => dataset,
                None => {
                    let mut new = Dataset::new(
                        &job.name,
                        &old.dataset.cluster_id,
                        old.newest.schema.clone(),
                        job.grouping.clone(),
                        self.now_ms,
                    );
                    new.schema_inferred = old.dataset.schema_inferred;
                    new.make(self.to).await?
                }
            };
            let mut maintenance =
                Maintenance::new(self.session, &crate::scan::progress::Quiet, self.now_ms);
            maintenance.min_age = Some(Period::from_ms(0));
            self.progress.begin("copying", bytes);
            let (mut left, mut published) = (left.into_iter().peekable(), 0);
            while let Some(span) = Span::read(self.from, &old.removals, &mut left).await? {
                let staging = Staging::without_plan(self.to, lease_timeout(job)).await?;
                let copied =
                    Box::pin(self.copy(&span, &old, (&dataset, newest.as_ref()), &staging)).await;
                staging.discard().await;
                let run = newest.insert(copied?);
                failpoint!("convert.published");
                (report.runs, report.through) = (
                    report.runs + span.runs.len(),
                    span.runs.last().map(|run| run.number),
                );
                report.rows += run
                    .files
                    .iter()
                    .filter(|file| file.kind == FileKind::Data)
                    .map(|file| file.rows)
                    .sum::<u64>();
                follow(self.session.iceberg(), self.to, Some(run)).await?;
                published += 1;
                if published % RUNS_PER_MAINTENANCE == 0 {
                    maintenance.run(self.to).await?;
                }
            }
            // An erasure during the copy may have missed rows that were already read.
            self.converted_through(&self.read_old().await?, newest.as_ref())?;
            maintenance.progress = self.progress;
            report.table = maintenance.run(self.to).await?.table;
            Ok(report)
        })
    }

    async fn read_old(self) -> Result<OldDataset, Error> {
        let from = self.from.uri();
        if self.session.job().iceberg.is_none() {
            return Err(config(
                "the job has no `[iceberg]`, so there is no table to convert into".to_owned(),
            ));
        }
        let (old, new) = (canonical_root(self.from), canonical_root(self.to));
        if old.starts_with(&new) || new.starts_with(&old) {
            return Err(refused(
                format!(
                    "a dataset cannot be converted in place: {} and {} overlap",
                    old.display(),
                    new.display()
                ),
                "set `output.dataset` to a new directory beside the old one",
            ));
        }
        let dataset = Dataset::read(self.from)
            .await?
            .ok_or_else(|| refused(format!("there is no dataset at {from}"), "check --from"))?;
        let removals = Removals::read(self.from).await?;
        let newest = latest_manifest(self.from).await?.filter(Manifest::pins);
        let newest = newest.ok_or_else(|| {
            refused(
                format!("{from} has no run to convert"),
                "run `logferry load JOB --create` instead",
            )
        })?;
        if newest.table.is_some() {
            return Err(refused(
                format!("{from} already belongs to a table"),
                "name a plain dataset with --from",
            ));
        }
        if let Some(path) = unhidden_fields(self.session.job(), &newest).first() {
            return Err(refused(
                format!(
                    "`[privacy]` hides `{path}`, but the old dataset has it as it came, and a conversion copies rows unchanged"
                ),
                "convert with the old job's `[privacy]`; to apply new rules to old records, load them again into a new dataset",
            ));
        }
        Ok(OldDataset {
            dataset,
            newest,
            removals,
        })
    }

    /// Returns the last old run that the new dataset has.
    fn converted_through(
        self,
        old: &OldDataset,
        newest: Option<&Manifest>,
    ) -> Result<Option<RunNumber>, Error> {
        let Some(newest) = newest else {
            return Ok(None);
        };
        match &newest.converted {
            None => Err(refused(
                format!(
                    "the new dataset has a run of its own, {}",
                    newest.number.directory()
                ),
                "if it was converted before, nothing is left to do: its loads continue where the conversion ended; otherwise set `output.dataset` to a new directory",
            )),
            Some(origin) if origin.dataset != old.dataset.uuid => Err(refused(
                "the new dataset was converted from another dataset",
                "check --from",
            )),
            Some(origin) if origin.erasures != old.removals.erasures() => Err(refused(
                "rows were erased from the old dataset since the conversion began",
                START_OVER,
            )),
            Some(origin) => Ok(Some(origin.through.number)),
        }
    }

    /// Returns the old runs after the converted ones, oldest first, and their size.
    async fn runs_left(
        self,
        newest: Option<&Manifest>,
    ) -> Result<(Vec<(RunNumber, RunState)>, u64), Error> {
        let through = newest
            .and_then(|run| run.converted.as_ref())
            .map(|origin| origin.through.number);
        let (mut runs, mut left, mut bytes) = (Runs::of(self.from).await?, Vec::new(), 0);
        if runs.missing() > 0 {
            return Err(refused(
                "runs of the old dataset are missing; `logferry verify` names them",
                "restore them, or give them up with `logferry prune OLD_JOB --missing`",
            ));
        }
        let mut warned = BTreeSet::new();
        while let Some((run, state)) = runs.next_after(through.unwrap_or(RunNumber(0))).await? {
            let has_rows = state == RunState::Published && run.counts().rows > 0;
            let unhidden = unhidden_fields(self.session.job(), &run).into_iter();
            for path in unhidden.filter(|path| has_rows && warned.insert(*path)) {
                tracing::warn!(
                    "{} was loaded before `[privacy]` hid `{path}`; `convert` copies that field unchanged from this run and from older runs",
                    run.number.directory()
                );
            }
            if state != RunState::Rewound && run.pins() {
                left.push((run.number, state));
                bytes += run
                    .files
                    .iter()
                    .filter(|_| state == RunState::Published)
                    .map(|file| file.bytes)
                    .sum::<u64>();
            }
        }
        if through.is_some_and(|through| runs.is_rewound(through)) {
            return Err(refused(
                "the old dataset was rewound since the conversion began",
                START_OVER,
            ));
        }
        left.reverse();
        Ok((left, bytes))
    }

    /// Publishes the rows of a span as the run after `newest`.
    async fn copy(
        self,
        span: &Span,
        old: &OldDataset,
        (dataset, newest): (&Dataset, Option<&Manifest>),
        staging: &Staging,
    ) -> Result<Manifest, Error> {
        let (job, mut manifest) = (self.session.job(), span.manifest(newest, staging.run()));
        let mut plan = Plan::new(&job.name, PlannedSource::default(), manifest.planned_at_ms);
        plan.schema = manifest.schema.clone().widened_to(&old.newest.schema);
        (plan.grouping, plan.parquet, plan.limits.max_groups) =
            (job.grouping.clone(), job.output.parquet.clone(), usize::MAX);
        let problems = [
            plan.schema
                .validate(job.path_keys())
                .err()
                .map(|found| found.to_string()),
            plan.grouping
                .check(&plan.schema)
                .err()
                .map(|found| found.to_string()),
        ];
        if problems.iter().any(Option::is_some) {
            return Err(Error::Config {
                problems: problems.into_iter().flatten().collect(),
            });
        }
        if newest.is_some_and(|run| {
            !loader_dataset::commit::dataset::is_same_grouping(&run.grouping, &plan.grouping)
        }) {
            return Err(refused(
                "`grouping` has changed since the conversion began",
                "restore the `grouping` that it began with",
            ));
        }
        let planning = TablePlanning {
            context: self.session.iceberg(),
            place: self.to,
            staging: staging.paths(),
            dataset: dataset.uuid,
            newest,
            accepts: false,
        };
        let pin = planning.pin(&plan, true).await?;
        let mut regrouping = Regrouping::new(&plan.schema, &plan.grouping, &pin.field_ids)?;
        plan.table = Some(pin);
        let report = self
            .write_files(span, &plan, &mut regrouping, staging)
            .await?;

        let mut origin = ConversionOrigin::new(
            old.dataset.uuid,
            span.last().run_ref(),
            old.removals.erasures(),
        );
        manifest.files = report.files.values().cloned().collect();
        manifest
            .files
            .sort_by(|one, other| one.path.cmp(&other.path));
        let (counts, rows) = (manifest.counts(), |kind| {
            manifest
                .files
                .iter()
                .filter(|file| file.kind == kind)
                .map(|file| file.rows)
                .sum::<u64>()
        });
        (origin.removed_rows, origin.removed_rejected) = (
            counts.rows.saturating_sub(rows(FileKind::Data)),
            counts.rejected.saturating_sub(rows(FileKind::Rejected)),
        );
        (manifest.schema, manifest.grouping, manifest.table) =
            (plan.schema, plan.grouping, plan.table);
        (manifest.event_time_from, manifest.converted) = (regrouping.event_time_from, Some(origin));
        let mut completed = CompletedTasks::default();
        completed.reports.insert(0, report);
        let published = publish_as(self.to, staging, &completed, manifest).await?;
        published.ok_or_else(|| Error::Fenced {
            what: "another conversion or load has published into the new dataset".to_owned(),
        })
    }

    async fn write_files(
        self,
        span: &Span,
        plan: &Plan,
        regrouping: &mut Regrouping,
        staging: &Staging,
    ) -> Result<AttemptReport, Error> {
        let (paths, store) = (staging.paths(), &self.to.store);
        for directory in [paths.tasks(), paths.task(0), paths.done(0)] {
            ops::make_directory(&**store, &directory)
                .await
                .map_err(|error| staging.fenced_if_gone(error))?;
        }
        let memory =
            TaskMemory::for_tasks(&self.session.job().engine, 1, plan.parquet.row_group_bytes);
        let context = FileContext {
            store,
            staging: paths,
            plan,
            memory: &memory,
        };
        let (mut files, schema) = (
            TaskFiles::new(context, (0, None), paths.done(0), regrouping.schema()),
            Arc::clone(regrouping.schema()),
        );
        for run in &span.runs {
            for file in &run.files {
                let path = self.from.file(run.number, &file.path)?;
                // A copy with a new checksum must not cover up damage.
                if loader_dataset::data_file::checksum_of(&*self.from.store, &path).await?
                    != file.checksum
                {
                    return Err(Error::Inconsistent {
                        path,
                        problem: "does not have the checksum of its manifest".to_owned(),
                    });
                }
                let stored = StoredFile::new(Arc::clone(&self.from.store), path, file.bytes);
                let mut batches = stored
                    .rows(run.format_of(file.kind), run.file_schema(file.kind), None)
                    .await?;
                while let Some(rows) = batches.try_next().await? {
                    let chunk = match file.kind == FileKind::Data {
                        true => regrouping.regroup(&rows, file.min_event_time_ms.unwrap_or(-1))?,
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
                self.progress.advance(file.bytes);
            }
        }
        let mut report = AttemptReport::default();
        report.files = files.close().await?.files;
        failpoint!("convert.written");
        Ok(report)
    }
}
