//! Plans a load: checks the job against the dataset and determines the columns.

use broker_client::Client;
use loader_dataset::commit::dataset::{Dataset, LAYOUT, is_same_grouping, make_directories};
use loader_dataset::commit::latest::{latest_manifest, latest_number, read_manifest};
use loader_dataset::commit::run_log::finished;
use loader_dataset::commit::staging::{ResumedRun, Staging};
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_dataset::{DatasetLocation, Error as DatasetError, failpoint};

use super::{Driver, Load};
use crate::columns::{TableSchema, check_change_ignoring_case};
use crate::error::{Error, Exit, require_no_problems};
use crate::followers::{Access, DatasetHead, Planning, hive};
use crate::job::JobConfig;
use crate::partitioner::Grouping;
use crate::run::completeness;
use crate::run::planner::{PlanRequest, checked_skips, plan, resumption};
use crate::run::targets::is_matched;
use crate::source::infer::{self, InferenceInput, PinnedSchema};
use crate::source::schemas::SchemaResolver;
use crate::source::snapshot;

/// The maximum planning attempts while other runs keep publishing first.
const MAX_PLANS: u32 = 20;

impl Load {
    pub(super) async fn dataset(
        &self,
        place: &DatasetLocation,
        client: &Client,
    ) -> Result<Dataset, Error> {
        if let Some(dataset) = Dataset::read(place).await? {
            make_directories(place).await?;
            return Ok(dataset);
        }
        if !self.create {
            return Err(Error::NoDataset {
                location: self.location.clone(),
            });
        }
        Ok(self.new_dataset(client).await?.make(place).await?)
    }

    /// Builds the contents of `dataset.json`, inferring columns if the job declares none.
    pub(super) async fn new_dataset(&self, client: &Client) -> Result<Dataset, Error> {
        let snapshot = snapshot::take(client, &self.job, &self.topics, None, None).await?;
        let snapshot = snapshot.without_missing()?;
        let is_empty = snapshot.logs().all(|(.., log)| log.earliest == log.end);
        let schema = match infer::first_columns(client, &self.job, &snapshot).await {
            Err(error)
                if is_empty
                    && error.exit() == Exit::Usage
                    && is_matched(&self.job, &self.topics) =>
            {
                return Err(Error::NoRecords {
                    location: self.location.clone(),
                });
            }
            schema => schema?,
        };
        self.check(&schema)?;
        let (job, grouping) = (&self.job.name, self.job.grouping.clone());
        let mut dataset = Dataset::new(job, &snapshot.cluster_id, schema, grouping, self.now_ms);
        dataset.schema_inferred = !self.job.declares_columns();
        Ok(dataset)
    }

    /// Checks the schema against the job and reports every problem.
    fn check(&self, schema: &TableSchema) -> Result<(), Error> {
        let mut problems = shape_problems(&self.job, schema);
        if let Err(problem) = self.job.records.validate(schema) {
            problems.push(problem.to_string());
        }
        if let Err(problem) = self.job.output.parquet.validate() {
            problems.push(problem.to_string());
        }
        if let Some(problem) = self
            .job
            .records
            .whole_format()
            .and_then(|format| format.check(schema).err())
        {
            problems.push(problem.to_string());
        }
        require_no_problems(problems)
    }

    /// Plans a run. With `staging`, the schemas that it fetches are stored with the dataset.
    pub(super) async fn plan(
        &self,
        driver: &Driver,
        staging: Option<&StagingLayout>,
        newest: Option<&Manifest>,
    ) -> Result<Plan, Error> {
        let (job, client) = (&self.job, &driver.client);
        let pins = newest.filter(|manifest| manifest.pins());
        let mut problems = contradictions(
            &driver.dataset,
            job,
            pins.map(|run| (&run.schema, &run.grouping)),
        );
        problems.extend(
            newest
                .and_then(|run| other_kind_of_files(run, job))
                .map(str::to_owned),
        );
        require_no_problems(problems)?;
        let complete_at = completeness::boundary_ms(&self.job, self.now_ms);
        let mut source = snapshot::take(client, job, &self.topics, newest, complete_at).await?;
        if let Some(newest) = newest {
            source
                .confirm_earlier_positions(client, job, (&driver.place, newest))
                .await?;
        }
        let mut plan = plan(&PlanRequest {
            job,
            schema: &driver.dataset.schema,
            newest,
            source: &source,
            accept_gap: self.accept_gap,
            now_ms: self.now_ms,
        })?;
        let has_moved_here = plan.partitions.iter().any(PlannedPartition::is_renamed);
        if let Some(newest) = newest.filter(|_| !self.accept_cluster && !has_moved_here) {
            self.refuse_new_cluster(&driver.place, newest, &source.cluster_id)
                .await?;
        }
        plan.skips = checked_skips(&self.skips, &plan.partitions)?;
        let registry = job.source.registry.as_ref();
        let schemas = SchemaResolver::new(&plan.source, registry, Some(&driver.place), staging);
        let pinned = pins.map(|run| PinnedSchema {
            dataset: &driver.dataset,
            schema: &run.schema,
            partitions: &plan.partitions,
        });
        let input = InferenceInput::new(client, job, &source, schemas, pinned);
        let found = input.describe().await?;
        for warning in &found.warnings {
            tracing::warn!(dataset = self.location, "{warning}");
        }
        (plan.format, plan.schema, plan.guessed_columns) =
            (found.format, found.schema, found.guessed);
        if let Some(run) = pins {
            refuse_misfit(&run.schema, &plan.schema)?;
            infer::check_privacy_of_older_runs(&driver.place, job, &run.schema, &plan.schema)
                .await?;
            for warning in hive::evolution::check(job, run, &plan.schema)? {
                tracing::warn!(dataset = self.location, "{warning}");
            }
        }
        if plan.schema.cluster {
            plan.clusters = source.clusters(job);
        }
        self.check(&plan.schema)?;
        let access = Access::Write.or_if(self.accept_table, Access::Accept);
        let planning = Planning {
            at: DatasetHead::new(&driver.place, newest, access),
            dataset: driver.dataset.uuid,
            staging,
            has_work: plan.is_worth_publishing(),
        };
        for follower in driver.session.followers(planning.at) {
            follower.prepare(planning, &mut plan).await?;
        }
        Ok(plan)
    }

    /// Refuses a cluster that is new to the dataset if this job has loaded from another one: most
    /// likely its brokers are wrong. Only such a load reads older manifests.
    async fn refuse_new_cluster(
        &self,
        place: &DatasetLocation,
        newest: &Manifest,
        cluster: &str,
    ) -> Result<(), Error> {
        let is_known = |id: &str| {
            newest
                .partitions
                .iter()
                .any(|state| state.key.cluster_id == id)
        };
        if is_known(cluster)
            || self
                .job
                .source
                .continues_cluster
                .as_deref()
                .is_some_and(is_known)
        {
            return Ok(());
        }
        for number in (1..=newest.number.0).rev() {
            let run = match read_manifest(place, RunNumber(number)).await {
                // A load requires only the newest manifest to be valid.
                Err(DatasetError::Damaged { .. } | DatasetError::Inconsistent { .. }) => continue,
                read => read?,
            };
            if run.job == self.job.name && run.rewind.is_none() && is_known(&run.cluster_id) {
                return Err(Error::Refused {
                    problem: format!(
                        "job `{}` has loaded this dataset from cluster `{}`, but its brokers now belong to \
                         cluster `{cluster}`",
                        run.job, run.cluster_id
                    ),
                    remedy: "correct `source.brokers`; to load both clusters into this dataset, run once with \
                             --accept-cluster, or give the job another `name`".to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Stores a plan that has the finished tasks of a dead run, if they still fit.
    pub(super) async fn resumed_plan(
        &self,
        driver: &Driver,
        staging: &Staging,
        ResumedRun { plan, newest, .. }: ResumedRun,
    ) -> Result<(Plan, Option<Manifest>), Error> {
        let done = finished(&driver.place, staging, &plan).await?;
        // The claim served as the acknowledged write between the two reads of the newest run.
        let (base, done) = (newest.as_ref(), done.into_keys().collect());
        let now = self.plan(driver, Some(staging.paths()), base).await?;
        if let Some(merged) = resumption::merge(&plan, &done, now, self.accepts_expiry(base)) {
            staging.replace_plan(&merged).await?;
            return Ok((merged, newest));
        }
        if !done.is_empty() {
            tracing::warn!(
                "discarding the finished tasks of an earlier load: a log, its leader, the columns or --skip have changed since"
            );
        }
        staging.drop_plan().await?;
        self.stored_plan(driver, staging).await
    }

    /// Reads the newest run, plans, stores the plan and reads again, until the newest run is unchanged.
    pub(super) async fn stored_plan(
        &self,
        driver: &Driver,
        staging: &Staging,
    ) -> Result<(Plan, Option<Manifest>), Error> {
        for _ in 0..MAX_PLANS {
            let newest = latest_manifest(&driver.place).await?;
            let plan = self
                .plan(driver, Some(staging.paths()), newest.as_ref())
                .await?;
            if !plan.is_worth_publishing() {
                return Ok((plan, newest));
            }
            staging.write_plan(&plan).await?;
            if latest_number(&driver.place).await? == newest.as_ref().map(|m| m.number) {
                failpoint!("plan.settled");
                return Ok((plan, newest));
            }
            staging.drop_plan().await?;
        }
        Err(Error::Fenced {
            what: format!("other runs were published during all {MAX_PLANS} planning attempts"),
        })
    }
}

/// Lists the problems of these columns with the job's paths.
pub(crate) fn shape_problems(job: &JobConfig, schema: &TableSchema) -> Vec<String> {
    let mut problems = Vec::new();
    if let Err(found) = schema.validate(job.path_keys()) {
        problems.extend(found.0.iter().map(ToString::to_string));
    }
    if let Err(found) = job.grouping.check(schema) {
        problems.extend(found.0.iter().map(ToString::to_string));
    }
    problems
}

/// Lists the parts of a job that contradict the dataset, or the columns and grouping that a run has pinned.
pub(crate) fn contradictions(
    dataset: &Dataset,
    job: &JobConfig,
    pins: Option<(&TableSchema, &Grouping)>,
) -> Vec<String> {
    let mut problems = Vec::new();
    if pins.is_some_and(|(_, grouping)| !is_same_grouping(grouping, &job.grouping)) {
        problems.push(
            "`grouping` (keys, event_time, zone) differs from the dataset's, which was fixed by its \
             first run; use a new dataset, or start over with `logferry rewind JOB --to 0`"
                .to_owned(),
        );
    }
    if let (Some(declared), Some((columns, _))) = (&job.schema, pins)
        && let Err(refused) = check_change_ignoring_case(columns, declared)
    {
        problems.extend(refused.0.iter().map(ToString::to_string));
    }
    if dataset.layout != LAYOUT {
        problems.push(format!(
            "the dataset's layout is `{}`, but this build supports `{LAYOUT}`",
            dataset.layout
        ));
    }
    problems
}

/// Returns the problem of a job whose files would be of another kind than the newest run's.
fn other_kind_of_files(newest: &Manifest, job: &JobConfig) -> Option<&'static str> {
    match (&newest.table, &job.iceberg) {
        (Some(_), None) => Some("the dataset's files belong to an Iceberg table, but the job has no `[iceberg]`"),
        _ if !newest.pins() => None,
        (None, Some(_)) => Some(
            "the job has `[iceberg]`, but its dataset is plain; set `output.dataset` to a new directory, and run \
             `logferry convert JOB --from OLD_DATASET`",
        ),
        _ => (newest.file_format != job.output.format).then_some(
            "`output.format` differs from the dataset's files; use a new dataset, or start over with \
             `logferry rewind JOB --to 0`",
        ),
    }
}

/// Refuses columns from a reader schema that earlier runs contradict. Declared columns were checked before.
fn refuse_misfit(pinned: &TableSchema, planned: &TableSchema) -> Result<(), Error> {
    check_change_ignoring_case(pinned, planned).map(drop).map_err(|refused| Error::Refused {
        problem: format!("the reader schema does not fit the dataset's columns: {refused}"),
        remedy: "set `records.subject_version` to an earlier version, or declare the columns in `[schema]`; the \
                 newest `_manifest.json` lists the current ones"
            .to_owned(),
    })
}
