//! Plans a load, and stores its plan.

use std::time::Instant;

use broker_client::Client;
use broker_common::quantity::millis;
use loader_dataset::commit::dataset::{Dataset, make_directories};
use loader_dataset::commit::latest::{is_still_newest, latest_manifest};
use loader_dataset::commit::run_log::finished;
use loader_dataset::commit::staging::{ResumedRun, Staging};
use loader_dataset::layout::StagingLayout;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_dataset::{DatasetLocation, failpoint};
use loader_iceberg::io::OWN_PREFIX;
use uuid::Uuid;

use super::{Driver, Load};
use crate::error::{Error, Exit, refused};
use crate::followers::{Access, DatasetHead, Planning};
use crate::job::placeholders::{SPLIT_BY_FIELD, unknown_placeholder};
use crate::run::completeness;
use crate::run::conversion::OpenConversion;
use crate::run::held_types::HeldTypes;
use crate::run::job_checks::{check_job, check_schema, set_columns};
use crate::run::planner::{PlanRequest, checked_skips, plan, resumption};
use crate::run::session::Session;
use crate::run::targets::{has_begun, is_matched};
use crate::source::infer::{InferenceInput, PinnedSchema, SampleSource};
use crate::source::one_registry::check_one_registry;
use crate::source::schemas::SchemaResolver;
use crate::source::snapshot::{self, SourceSnapshot};

/// The maximum planning attempts while other runs keep publishing first.
const MAX_PLANS: u32 = 20;

/// A plan, and the run that it continues.
pub(super) struct PlannedRun {
    pub(super) plan: Plan,
    pub(super) newest: Option<Manifest>,
}

/// Returns the id by which a table knows a dataset that has lost its `dataset.json`.
pub(super) async fn former_uuid(
    place: &DatasetLocation,
    may_create: bool,
) -> Result<Option<Uuid>, Error> {
    let Some(pin) = latest_manifest(place).await.ok().and_then(|run| run?.table) else {
        return Ok(None);
    };
    // Another load may have created the dataset just now.
    if Dataset::read(place).await?.is_some() {
        return Ok(None);
    }
    let remedy = match pin
        .data
        .as_deref()
        .and_then(|path| path.rsplit_once(OWN_PREFIX)?.1.parse().ok())
    {
        Some(uuid) if may_create => return Ok(Some(uuid)),
        Some(_) => {
            "remove any lifecycle rule that expires objects; then run `logferry load JOB --create`, which writes it again, and `logferry verify JOB`"
        }
        None => "restore that file from a backup",
    };
    Err(refused(
        format!(
            "{} is missing, but the dataset has runs",
            place.store.uri(&place.layout.dataset())
        ),
        remedy,
    ))
}

impl Load {
    pub(super) async fn open_or_create_dataset(
        &self,
        session: &Session,
        place: &DatasetLocation,
        client: &Client,
    ) -> Result<Dataset, Error> {
        if let Some(dataset) = Dataset::read(place).await? {
            make_directories(place).await?;
            return Ok(dataset);
        }
        let former = former_uuid(place, self.create).await?;
        if let Some(conversion) = OpenConversion::of(place, None).await? {
            Box::pin(conversion.require_finished(session)).await?;
        }
        if !self.create {
            return Err(Error::NoDataset {
                location: self.location.clone(),
            });
        }
        let mut dataset = self.new_dataset(session, client).await?;
        dataset.uuid = former.unwrap_or(dataset.uuid);
        Ok(dataset.make(place).await?)
    }

    /// Builds the contents of `dataset.json`, inferring columns if the job declares none.
    pub(super) async fn new_dataset(
        &self,
        session: &Session,
        client: &Client,
    ) -> Result<Dataset, Error> {
        // A job that has a dataset under such a name already goes on, also with its new topics.
        if let Some(problem) = unknown_placeholder(&self.job)
            && !has_begun(session).await?
        {
            return Err(refused(problem, SPLIT_BY_FIELD));
        }

        let snapshot = snapshot::take(client, &self.job, &self.topics, None, None).await?;
        let snapshot = snapshot.without_missing()?;
        check_one_registry(client, &self.job, &snapshot).await?;

        let is_empty = snapshot.logs().all(|(.., log)| log.earliest == log.end);
        let mut input = InferenceInput::of_new_dataset(client, &self.job, &snapshot)?;
        input.field_searches = Some(session.field_searches());
        let schema = match input.describe().await {
            Err(error)
                if is_empty
                    && error.exit() == Exit::Usage
                    && is_matched(&self.job, &self.topics) =>
            {
                return Err(Error::NoRecords {
                    location: self.location.clone(),
                });
            }
            found => found?.schema,
        };
        check_schema(&self.job, &schema)?;

        let job = &self.job.name;
        let grouping = self.job.grouping.clone();
        let mut dataset = Dataset::new(job, &snapshot.cluster_id, schema, grouping, self.now_ms);
        dataset.schema_inferred = !self.job.declares_columns();
        Ok(dataset)
    }

    /// Plans a run. With `staging`, the schemas that it fetches are stored with the dataset.
    pub(super) async fn plan(
        &self,
        driver: &Driver,
        staging: Option<&StagingLayout>,
        newest: Option<&Manifest>,
    ) -> Result<Plan, Error> {
        let client = &driver.client;
        let pins = newest.filter(|manifest| manifest.pins());
        let held = Box::pin(HeldTypes::of(&self.job, &driver.place, pins)).await?;
        let job = &*held.job;
        let conversion = OpenConversion::of(&driver.place, newest).await?;
        if let Some(conversion) = &conversion {
            Box::pin(conversion.require_finished(&driver.session)).await?;
        }
        check_job(&driver.dataset, job, newest)?;

        let source = self.query_source(driver, newest).await?;
        if let Some(newest) = newest {
            Box::pin(self.refuse_moved_source(driver, newest, &source)).await?;
        }
        let plan_with = |accept_gap| {
            plan(&PlanRequest {
                job,
                schema: &driver.dataset.schema,
                newest,
                source: &source,
                accept_gap,
                now_ms: self.now_ms,
            })
        };
        // The old dataset may hold the records of a gap, so not even the operator's consent skips them.
        if let Some(conversion) = &conversion
            && matches!(plan_with(false), Err(Error::OffsetsGone { .. }))
        {
            Box::pin(conversion.require_all_copied(&driver.session)).await?;
        }
        let mut plan = plan_with(self.accept_gap)?;
        if let Some(newest) = newest {
            Box::pin(self.refuse_new_cluster(driver, newest, &source, &plan)).await?;
        }

        // The skips come first, because a gap that they cover needs no consent.
        plan.skips = checked_skips(&self.skips, &plan.partitions)?;
        if self.accept_gap {
            source.skip_gaps(&mut plan);
        } else {
            source.refuse_gaps(&plan)?;
        }

        let registry = job.source.registry.as_ref();
        let schemas = SchemaResolver::new(&plan.source, registry, Some(&driver.place), staging);
        let partitions = plan.partitions.clone();
        let pinned = pins.map(|run| PinnedSchema {
            dataset: &driver.dataset,
            schema: &run.schema,
            partitions: &partitions,
        });
        let mut input =
            InferenceInput::new(SampleSource::Logs(client), job, &source, schemas, pinned);
        input.field_searches = Some(driver.session.field_searches());
        input.missed = &driver.missed;
        set_columns(&mut plan, input, &driver.place, &self.location, pins).await?;
        plan.guessed_columns.extend(held.columns.iter().cloned());
        Box::pin(self.plan_current(&driver.place, &mut plan, &source, newest)).await?;

        // The tables come last, because they take their columns from the plan.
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

    /// Asks the source for its logs, and how they continue the positions of `newest`.
    async fn query_source(
        &self,
        driver: &Driver,
        newest: Option<&Manifest>,
    ) -> Result<SourceSnapshot, Error> {
        let job = &self.job;
        let client = &driver.client;
        let complete_at = completeness::boundary_ms(&self.job, self.now_ms);
        let mut source = snapshot::take(client, job, &self.topics, newest, complete_at).await?;

        if let Some(newest) = newest {
            source
                .confirm_earlier_positions(client, job, &driver.place, newest)
                .await?;
        }
        if let Some(path) = &self.continue_at {
            Box::pin(source.continue_replaced_topics(client, job, newest, path, self.accept_gap))
                .await?;
        }
        if self.accept_gap {
            Box::pin(source.locate_gaps(client, job, newest, &self.skips)).await?;
        }
        check_one_registry(client, job, &source).await?;
        Ok(source)
    }

    /// Stores a plan that has the finished tasks of a dead run, if they still fit.
    pub(super) async fn store_resumed_plan(
        &self,
        driver: &Driver,
        staging: &Staging,
        dead: ResumedRun,
    ) -> Result<PlannedRun, Error> {
        let ResumedRun { plan, newest, .. } = dead;
        let reports = finished(&driver.place, staging, &plan).await?;
        let done = reports.into_keys().collect();

        // Taking the dead run over was the acknowledged write between the two reads of the newest run.
        let base = newest.as_ref();
        let fresh_plan = Box::pin(self.plan(driver, Some(staging.paths()), base)).await?;
        if let Some(merged) =
            resumption::merge(&plan, &done, fresh_plan, self.accepts_expiry(driver, base))
        {
            staging.replace_plan(&merged).await?;
            return Ok(PlannedRun {
                plan: merged,
                newest,
            });
        }

        if !done.is_empty() {
            tracing::warn!(
                "discarding the finished tasks of an earlier load: a log, its leader, the columns or --skip have changed since"
            );
        }
        staging.drop_plan().await?;
        Box::pin(self.store_new_plan(driver, staging)).await
    }

    /// Reads the newest run, plans, stores the plan and reads again, until the newest run is unchanged.
    pub(super) async fn store_new_plan(
        &self,
        driver: &Driver,
        staging: &Staging,
    ) -> Result<PlannedRun, Error> {
        let mut repairs = Vec::new();
        let mut load = Box::new(self.clone());
        let started = Instant::now();
        for _ in 0..MAX_PLANS {
            let newest = latest_manifest(&driver.place).await?;
            let plan = Box::pin(load.plan(driver, Some(staging.paths()), newest.as_ref())).await?;
            if !plan.is_worth_publishing() {
                return Ok(PlannedRun { plan, newest });
            }

            // An acknowledged write between the two reads proves that the manifest of the first is durable.
            staging.write_plan(&plan).await?;
            if Box::pin(staging.yield_to_repair(&mut repairs)).await? {
                // The plan's time decides which event times are plausible.
                load.now_ms = self.now_ms.saturating_add(millis(started.elapsed()));
                continue;
            }
            if is_still_newest(&driver.place, newest.as_ref().map(|run| run.number)).await? {
                failpoint!("plan.settled");
                return Ok(PlannedRun { plan, newest });
            }
            staging.drop_plan().await?;
        }
        Err(Error::Fenced {
            what: format!("other runs were published during all {MAX_PLANS} planning attempts"),
        })
    }
}
