//! `logferry load task`: one task of a stored plan, for YARN and other schedulers.

use std::sync::Arc;

use broker_client::Client;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::staging::{read_plan, taken_over};
use loader_dataset::layout::{Layout, StagingLayout};
use loader_store::{S3Settings, Stores};
use loader_store::{StoreConfig, StorePath};

use super::same_topics::confirm_topics;
use crate::error::{Error, config, refused};
use crate::job::EngineConfig;
use crate::run::engine::attempts;
use crate::run::memory::TaskMemory;
use crate::run::task::TaskContext;
use crate::run::yarn::failures;
use crate::scan::progress::Progress;
use crate::source::connection::{planned_client_config, restored};

/// The settings of tasks that run apart from their load.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SingleTask {
    /// The settings of the store.
    pub store: StoreConfig,
    /// The settings for a plan in a bucket.
    pub s3: Option<S3Settings>,
    /// The memory and the number of attempts. The other keys have no effect.
    pub engine: EngineConfig,
    /// The receiver of progress reports.
    pub progress: Arc<dyn Progress>,
}

impl SingleTask {
    /// Returns the settings with their required parts.
    #[must_use]
    pub const fn new(
        store: StoreConfig,
        engine: EngineConfig,
        progress: Arc<dyn Progress>,
    ) -> Self {
        Self {
            store,
            s3: None,
            engine,
            progress,
        }
    }

    /// Runs one task, unless it is done. If its load is waiting, it learns the reason of a failure.
    ///
    /// # Errors
    /// [`Error::Refused`] if the plan has no such task; otherwise the same as a task within a load.
    pub fn run<'a>(
        &'a self,
        plan_location: &'a str,
        task: u32,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let stores = Stores::new(self.store.clone()).with_s3(
                self.s3.clone().unwrap_or_default(),
                self.engine.spill_dir.clone(),
            );
            let (store, path) = stores.open(plan_location).await?;
            let Some(directory) = path.parent().filter(|_| path.name() == "plan.json") else {
                return Err(config(format!(
                    "{plan_location} is not the plan.json of a staging directory"
                )));
            };
            let place = DatasetLocation {
                store,
                layout: Layout::new(dataset_root(&directory)?),
            };
            require_usable(&place).await?;

            let staging = StagingLayout::at(directory);
            let result = Box::pin(self.run_at(&place, &staging, task)).await;
            if let Err(error) = &result {
                failures::leave(&place, &staging, task, error).await;
            }
            result
        })
    }

    async fn run_at(
        &self,
        place: &DatasetLocation,
        staging: &StagingLayout,
        task: u32,
    ) -> Result<(), Error> {
        let plan = match read_plan(place, staging).await {
            Err(loader_dataset::Error::Store(loader_store::Error::NotFound { .. }))
                if place.store.stat(&place.layout.dataset()).await?.is_some() =>
            {
                return Err(taken_over(staging).into());
            }
            plan => Arc::new(plan?),
        };
        let Some(work) = plan.tasks.iter().find(|t| t.task == task) else {
            return Err(refused(
                format!("the plan has no task {task}"),
                "pass a line that `logferry load JOB --plan-only` has printed",
            ));
        };
        if place.store.stat(&staging.done(task)).await?.is_some() {
            return Ok(());
        }
        let client = Client::connect_patiently(planned_client_config(&plan)?).await?;
        let found = client.cluster().await?.cluster_id.unwrap_or_default();
        if found != plan.source.cluster_id {
            return Err(Error::WrongCluster {
                planned: plan.source.cluster_id.clone(),
                found,
            });
        }
        confirm_topics(&client, &plan).await?;
        self.progress.planned(&plan, 0);
        let context = TaskContext {
            idle_threads: None,
            accepts_expiry: place.store.stat(&staging.accepts_expiry()).await?.is_some(),
            place: place.clone(),
            staging: staging.clone(),
            plan: Arc::clone(&plan),
            client,
            registry: restored(plan.source.registry.as_ref())?,
            memory: TaskMemory::for_tasks(&self.engine, 1, plan.parquet.row_group_bytes),
            progress: Arc::clone(&self.progress),
        };
        let retries = usize::try_from(self.engine.attempts.saturating_sub(1)).unwrap_or(0);
        attempts(&context, work, retries).await
    }
}

/// `<dataset>/.logferry/staging/<uuid>` → `<dataset>`
fn dataset_root(staging: &StorePath) -> Result<StorePath, Error> {
    let root = staging
        .parent()
        .and_then(|p| p.parent())
        .and_then(|p| p.parent());
    root.ok_or_else(|| {
        config(format!(
            "{staging} is not the staging directory of a dataset"
        ))
    })
}
