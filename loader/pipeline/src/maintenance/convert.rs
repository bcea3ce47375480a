//! `logferry convert`: copies a dataset into a new one, positions included.
//!
//! ```text
//! the old runs that are left ─► a span of them ─► regroup its rows ─► publish one run ─► the table takes it ─► … ─► merge
//! ```
//! Each new run names the last old run that it holds, so the command can be killed and repeated. It only reads the old
//! dataset.

mod columns;
mod files;
mod old_rows;
mod reshape;
mod span;
mod table;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::{Dataset, is_same_grouping};
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::Staging;
use loader_dataset::conversion::ConversionNote;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Alert, ConversionOrigin, FileKind, Manifest, bytes_in, rows_in};
use loader_dataset::plan::{Plan, PlannedSource};
use loader_dataset::topic_states::TopicStates;
use loader_dataset::{DatasetLocation, failpoint};
use loader_rows::column_change::with_newest_fields;
use loader_rows::columns::TableSchema;
use loader_rows::decode::ValueFormat;
use serde::Serialize;

use self::files::SpanCopy;
use self::reshape::{SpanReshaping, has_whole_records};
use self::span::Span;
use self::table::OldTable;
use super::maintain::Maintenance;
use super::stored_records::source_of;
use crate::dataset::{OpenDataset, Snapshot};
use crate::error::{Error, config, refused, require_no_problems};
use crate::followers::{Access, DatasetHead, Planning};
use crate::job::JobConfig;
use crate::now_ms;
use crate::quantity::Period;
use crate::run::job_checks::{missing_layout_columns, shape_problems};
use crate::run::load::lease_timeout;
use crate::source::snapshot::SourceSnapshot;
use crate::transform::Regrouping;
use crate::untaken::{Kind, Untaken};

/// The new runs after which the table is maintained, so that its files and manifests stay few.
const RUNS_PER_MAINTENANCE: usize = 200;
const START_OVER: &str = "delete the new dataset and any table of it in a catalog, which still have those rows, and convert again";

/// The conversion of one dataset.
#[derive(Debug, Clone, Copy)]
pub struct Conversion<'a> {
    /// The old dataset.
    pub from: &'a OpenDataset,
    /// The new dataset.
    pub to: &'a OpenDataset,
    /// True if the rows get the columns of the new dataset's job.
    pub reshapes: bool,
}

/// The effect of a conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConversionReport {
    /// The location of the old dataset.
    pub from: String,
    /// The table.
    pub table: Option<String>,
    /// The old runs that it has copied.
    pub runs: usize,
    /// Their rows.
    pub rows: u64,
    /// The last old run that the table has.
    pub through: Option<RunNumber>,
    /// The untaken data of reshaped rows.
    #[serde(skip_serializing_if = "Untaken::is_empty")]
    pub untaken: Untaken,
    /// The reshaped runs that had no rest column, and so lack the fields that they had no column for.
    pub runs_without_rest: usize,
    /// The alert that is open after reshaping.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<Alert>,
}

/// The new dataset, with its newest run.
struct NewDataset {
    dataset: Dataset,
    newest: Option<Manifest>,
    /// The job's plan, if the rows are reshaped.
    reshaped: Option<Plan>,
}

/// The old dataset as it was when the command began.
struct OldDataset<'a> {
    dataset: Dataset,
    newest: Manifest,
    snapshot: Snapshot<'a>,
    table: Option<OldTable>,
}

impl OldDataset<'_> {
    /// The columns with which a span is read.
    fn schema_of(&self, span: &Span) -> TableSchema {
        span.last().schema.clone().widened_to(&self.newest.schema)
    }

    /// Describes the topics that a run knows in one cluster.
    fn source(&self, cluster_id: &str, run: &Manifest) -> SourceSnapshot {
        let keys = run
            .partitions
            .iter()
            .map(|state| &state.key)
            .filter(|key| key.cluster_id == cluster_id);
        source_of(
            cluster_id,
            keys.map(|key| &key.topic).collect(),
            &[run, &self.newest],
        )
    }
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
    /// Copies the runs that the new dataset lacks.
    ///
    /// # Errors
    /// [`Error::Refused`] if the new dataset has a run of its own, or the old one was rewound or erased from since the
    /// conversion began.
    pub fn run(self) -> BoxFuture<'a, Result<ConversionReport, Error>> {
        Box::pin(async move {
            let (job, mut old) = (self.to.session.job(), self.read_old().await?);
            old.table = Box::pin(OldTable::open(self.from, &old.newest)).await?;
            let newest = latest_if_any(&self.to.place).await?;
            let mut report = ConversionReport {
                through: self.converted_through(&old, newest.as_ref())?,
                ..ConversionReport::default()
            };
            let (left, bytes) = self.runs_left(&mut old.snapshot, report.through).await?;
            let mut new = Box::pin(self.open_new(&old, &left, newest)).await?;
            let maintenance = Maintenance {
                min_age: Some(Period::from_ms(0)),
                ..Maintenance::default()
            };
            self.to.progress.begin("copying", bytes);
            let (mut left, mut published) = (left.into_iter().peekable(), 0);
            let is_plain = job.table().is_none();
            while let Some(span) = Span::read(&old.snapshot, &mut left, is_plain).await? {
                let staging = Staging::without_plan(&self.to.place, lease_timeout(job)).await?;
                let copied = Box::pin(self.copy(&span, &old, &new, &staging)).await;
                staging.discard().await;
                let run = new.newest.insert(copied?);
                failpoint!("convert.published");
                report.runs += span.runs.len();
                report.through = span.runs.last().map(|run| run.number);
                report.rows += rows_in(&run.files, FileKind::Data);
                if self.reshapes {
                    report.untaken.merge(&run.untaken);
                    if span.last().schema.rest_column.is_none()
                        && !has_whole_records(job, span.last())
                    {
                        report.runs_without_rest += span.runs.len();
                    }
                }

                // A Hive table still shows the old dataset, so it waits for the first load.
                if is_plain {
                    continue;
                }
                let at = DatasetHead::new(&self.to.place, Some(run), Access::Write);
                self.to.session.catch_up(at).await?;
                published += 1;
                if published % RUNS_PER_MAINTENANCE == 0 {
                    let quiet = OpenDataset::new(&self.to.session, self.to.place.clone());
                    maintenance.run(&quiet).await?;
                }
            }
            // An erasure during the copy may have missed rows that were already read.
            self.converted_through(&self.read_old().await?, new.newest.as_ref())?;
            self.write_note(&old, true).await?;

            if let Some(table) = &old.table {
                table
                    .compare(self.copied_rows().await?, self.reshapes)
                    .await?;
            }
            if job.table().is_some() {
                report.table = maintenance.run(self.to).await?.table;
            }
            if self.reshapes && old.snapshot.removals.erasures() > 0 {
                tracing::warn!(
                    "if an earlier `logferry erase` could not judge some raw or rejected records, run it again on the new dataset"
                );
            }
            report.untaken.retain(|kind, _| kind != Kind::EmptyColumns);
            report.alert = new
                .newest
                .and_then(|run| run.alert)
                .filter(|_| self.reshapes);
            Ok(report)
        })
    }

    /// Makes loads wait for a conversion that has not begun yet. A mistake is left for [`Self::run`] to report.
    pub async fn announce(self) {
        if let Ok(None) = latest_if_any(&self.to.place).await
            && let Ok(old) = Box::pin(self.read_old()).await
            && let Err(error) = self.write_note(&old, false).await
        {
            tracing::info!(%error, "cannot announce a conversion");
        }
    }

    async fn write_note(self, old: &OldDataset<'_>, is_finished: bool) -> Result<(), Error> {
        let note = ConversionNote {
            from: self.from.place.uri(),
            dataset: old.dataset.uuid,
            is_finished,
        };
        Ok(note.write(&self.to.place).await?)
    }

    async fn open_new(
        self,
        old: &OldDataset<'_>,
        left: &[(RunNumber, RunState)],
        newest: Option<Manifest>,
    ) -> Result<NewDataset, Error> {
        let job = self.to.session.job();
        let reshaped = match self.reshapes {
            true => Some(Box::pin(self.plan_reshaping(old, left, newest.as_ref())).await?),
            false => None,
        };

        // The note precedes the dataset, in which a load would otherwise begin at the start of the topic.
        let existing = Dataset::read(&self.to.place).await?;
        if existing.is_some() {
            require_usable(&self.to.place).await?;
        }
        self.write_note(old, false).await?;
        let dataset = match existing {
            Some(dataset) => dataset,
            None => {
                let schema = reshaped
                    .as_ref()
                    .map_or(&old.newest.schema, |plan| &plan.schema);
                let mut new = Dataset::new(
                    &job.name,
                    &old.dataset.cluster_id,
                    schema.clone(),
                    job.grouping.clone(),
                    now_ms(),
                );
                new.schema_inferred = if self.reshapes {
                    !job.declares_columns()
                } else {
                    old.dataset.schema_inferred
                };
                new.make(&self.to.place).await?
            }
        };

        // The copy of a backup needs the topics' settings too, if only to protect it from a prune.
        if newest.is_none()
            && (!self.reshapes || self.to.session.job().backup.is_some())
            && let Some(states) = TopicStates::read(&self.from.place).await?
        {
            states.write(&self.to.place).await?;
        }
        Ok(NewDataset {
            dataset,
            newest,
            reshaped,
        })
    }

    /// Whole records are masked when they are decoded.
    fn unhidden_fields(self, run: &Manifest) -> Vec<&'a str> {
        let job = self.to.session.job();
        if self.reshapes && has_whole_records(job, run) {
            return Vec::new();
        }
        unhidden_fields(job, run)
    }

    async fn copied_rows(self) -> Result<u64, Error> {
        let mut rows = 0;
        Runs::of(&self.to.place)
            .await?
            .visit_published(|run| {
                let data = run.files.iter().filter(|file| file.kind == FileKind::Data);
                rows += data.map(|file| file.rows).sum::<u64>();
            })
            .await?;
        Ok(rows)
    }

    async fn read_old(self) -> Result<OldDataset<'a>, Error> {
        let from = self.from.place.uri();
        if self.to.session.job().table().is_none() && !self.reshapes {
            return Err(config(
                "the job has no `[iceberg]`, so there is no table to convert into; a plain dataset needs --reshape".to_owned(),
            ));
        }
        let old = canonical_root(&self.from.place);
        let new = canonical_root(&self.to.place);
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
        let dataset = Dataset::read(&self.from.place)
            .await?
            .ok_or_else(|| refused(format!("there is no dataset at {from}"), "check --from"))?;
        let snapshot = self.from.snapshot().await?;
        let newest = snapshot.newest.clone().filter(Manifest::pins);
        let newest = newest.ok_or_else(|| {
            refused(
                format!("{from} has no run to convert"),
                "run `logferry load JOB --create` instead",
            )
        })?;
        self.from.require_switched(&newest).await?;
        if let Some(path) = self.unhidden_fields(&newest).first() {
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
            snapshot,
            table: None,
        })
    }

    /// Returns the last old run that the new dataset has.
    fn converted_through(
        self,
        old: &OldDataset<'_>,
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
            Some(origin) if origin.reshaped != self.reshapes => Err(refused(
                "--reshape was added or removed since the conversion began",
                START_OVER,
            )),
            Some(origin) if origin.erasures != old.snapshot.removals.erasures() => Err(refused(
                "rows were erased from the old dataset since the conversion began",
                START_OVER,
            )),
            Some(origin) if origin.last_rewrite != old.newest.last_rewrite() => Err(refused(
                "`logferry fix` has rewritten the old dataset since the conversion began",
                START_OVER,
            )),
            Some(origin) => Ok(Some(origin.through.number)),
        }
    }

    /// Returns the old runs after the converted ones, oldest first, and their size.
    async fn runs_left(
        self,
        old: &mut Snapshot<'_>,
        through: Option<RunNumber>,
    ) -> Result<(Vec<(RunNumber, RunState)>, u64), Error> {
        if old.runs.missing() > 0 {
            return Err(refused(
                "runs of the old dataset are missing; `logferry verify` names them",
                "restore them, or give them up with `logferry prune OLD_JOB --missing`",
            ));
        }
        let began_ms = Dataset::read(&self.to.place)
            .await?
            .map_or(i64::MAX, |new| new.made_at_ms);
        let (mut left, mut bytes, mut warned) = (Vec::new(), 0, BTreeSet::new());
        while let Some(live) = old.next_after(through.unwrap_or(RunNumber(0))).await? {
            let (run, state) = (live.manifest, live.state);
            let has_rows = rows_in(&live.files, FileKind::Data) > 0;
            let unhidden = self.unhidden_fields(&run).into_iter();
            for path in unhidden.filter(|path| has_rows && warned.insert(*path)) {
                tracing::warn!(
                    "{} was loaded before `[privacy]` hid `{path}`; `convert` copies that field unchanged from this run and from older runs",
                    run.number.directory()
                );
            }
            if state != RunState::Rewound
                && run
                    .superseded()
                    .iter()
                    .any(|file| Some(file.run.number) <= through)
                && run.planned_at_ms >= began_ms
            {
                return Err(refused(
                    "rejected records of the old dataset were retried since the conversion began",
                    START_OVER,
                ));
            }
            if state != RunState::Rewound && run.pins() {
                left.push((run.number, state));
                bytes += bytes_in(&live.files);
            }
        }
        if through.is_some_and(|through| old.runs.is_rewound(through)) {
            return Err(refused(
                "the old dataset was rewound since the conversion began",
                START_OVER,
            ));
        }
        left.reverse();
        Ok((left, bytes))
    }

    /// Returns the plan for the files of a span, after the tables have got its columns.
    async fn plan_span(
        self,
        span: &Span,
        old: &OldDataset<'_>,
        new: &NewDataset,
        staging: &Staging,
    ) -> Result<Plan, Error> {
        let job = self.to.session.job();
        let newest = new.newest.as_ref();
        let mut plan = new
            .reshaped
            .clone()
            .unwrap_or_else(|| Plan::new(&job.name, PlannedSource::default(), 0));
        plan.planned_at_ms = span.last().planned_at_ms;
        plan.base = newest.map(Manifest::run_ref);
        plan.grouping = job.grouping.clone();
        plan.parquet = job.output.parquet.clone();
        plan.limits.max_groups = usize::MAX;
        if !self.reshapes {
            plan.schema = old.schema_of(span);
        } else if !has_whole_records(job, span.last()) {
            columns::limit_to_stored(&mut plan.schema, &span.last().schema);
        }
        if let Some(run) = newest.filter(|_| self.reshapes) {
            plan.schema = plan.schema.ordered_after(&run.schema);
        }
        require_no_problems(shape_problems(job, &plan.schema))?;
        if newest.is_none() {
            for problem in missing_layout_columns(job, &plan.schema) {
                tracing::warn!("{problem}");
            }
        }
        if newest.is_some_and(|run| !is_same_grouping(&run.grouping, &plan.grouping)) {
            return Err(refused(
                "`grouping` has changed since the conversion began",
                "restore the `grouping` that it began with",
            ));
        }

        // The table must not take the types for inferred ones.
        let format = std::mem::replace(&mut plan.format, ValueFormat::Raw);
        let planning = Planning {
            at: DatasetHead::new(&self.to.place, newest, Access::Write),
            dataset: new.dataset.uuid,
            staging: Some(staging.paths()),
            has_work: true,
        };
        for follower in self.to.session.followers(planning.at) {
            follower.prepare(planning, &mut plan).await?;
        }
        plan.format = format;
        for (new, old) in plan.table.iter_mut().zip(&old.newest.table) {
            new.owner.has_epoch_millis = old.owner.has_epoch_millis;
            new.owner.has_lenient_text = old.owner.has_lenient_text;
        }
        Ok(plan)
    }

    /// Publishes the rows of a span as the new dataset's next run.
    async fn copy(
        self,
        span: &Span,
        old: &OldDataset<'_>,
        new: &NewDataset,
        staging: &Staging,
    ) -> Result<Manifest, Error> {
        let job = self.to.session.job();
        let plan = self.plan_span(span, old, new, staging).await?;
        let mut manifest = span.manifest(new.newest.as_ref(), staging.run());
        let reshaping = self.reshapes.then(|| {
            SpanReshaping::new(
                job,
                &manifest,
                &with_newest_fields(old.schema_of(span), &old.newest.schema),
                &plan,
            )
        });
        let mut copy = SpanCopy {
            conversion: self,
            old,
            span,
            plan: &plan,
            regrouping: Regrouping::new(&plan.transform_settings())?,
            reshaping,
        };

        // The files of a retry keep their tasks, which link them to their origins.
        let mut completed = CompletedTasks::default();
        for task in (0..).take(manifest.superseded().len().max(1)) {
            completed
                .reports
                .insert(task, Box::pin(copy.write_files(task, staging)).await?);
        }
        manifest.files = completed
            .reports
            .values()
            .flat_map(|report| report.files.values().cloned())
            .collect();
        manifest
            .files
            .sort_by(|one, other| one.path.cmp(&other.path));

        let SpanCopy {
            regrouping,
            mut reshaping,
            ..
        } = copy;
        if let Some(reshaping) = &mut reshaping {
            reshaping.recount(&mut manifest, regrouping.untaken());
            manifest.file_format = job.output.format;
            manifest.compatibility = plan.parquet.compatibility;
            // The claims were made for the old hours.
            if reshape::regroups(&old.newest, &plan) {
                manifest.complete_hours.clear();
                manifest.complete_before_ms = None;
            }
        }
        let counts = manifest.counts();
        let mut origin = ConversionOrigin::new(
            old.dataset.uuid,
            span.last().run_ref(),
            old.snapshot.removals.erasures(),
        );
        origin.removed_rows = counts
            .rows
            .saturating_sub(rows_in(&manifest.files, FileKind::Data));
        origin.removed_rejected = counts
            .rejected
            .saturating_sub(rows_in(&manifest.files, FileKind::Rejected));
        origin.reshaped = self.reshapes;
        origin.last_rewrite = old.newest.last_rewrite();
        manifest.converted = Some(origin);
        manifest.schema = plan.schema;
        manifest.grouping = plan.grouping;
        manifest.table = plan.table;
        manifest.event_time_from = regrouping.event_time_from;
        if let Some(reshaping) = reshaping {
            reshaping.judge(&mut manifest, new.newest.as_ref(), &old.newest, job);
        }

        let published = publish_as(&self.to.place, staging, &completed, manifest).await?;
        published.ok_or_else(|| Error::Fenced {
            what: "another conversion or load has published into the new dataset".to_owned(),
        })
    }
}
