//! The connections, threads and memory that the datasets of one job share.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::staging::taken_over;
use loader_dataset::layout::Layout;
use loader_dataset::plan::Task;
use loader_hive::Metastore;
use loader_store::{Patience, Stores};
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, config};
use crate::followers::hive::HiveContext;
use crate::followers::iceberg::IcebergContext;
use crate::followers::{DatasetHead, Follower, TableUpdates};
use crate::job::JobConfig;
use crate::job::clients::{client_config, metastore};
use crate::job::placeholders::placeholder;
use crate::quantity::in_bytes;
use crate::run::engine::Engine;
use crate::run::memory::TaskMemory;
use crate::run::task::TaskContext;
use crate::run::yarn;
use crate::source::infer::FieldSearches;
use crate::source::topic_state::{ClusterGroups, GroupCache};

/// The most memory that a dataset takes outside its tasks, for samples, plan and manifest.
const MEMORY_OF_DRIVER: usize = 64 << 20;
/// Each application has a Java client on this machine.
const MAX_APPLICATIONS: usize = 4;

/// The shared resources of one job. Clones share them too.
#[derive(Debug, Clone)]
pub struct Session {
    job: Arc<JobConfig>,
    shared: Arc<SessionResources>,
    pub(super) is_on_yarn: bool,
    waits_for_source: bool,
}

#[derive(Debug)]
struct SessionResources {
    stores: Arc<Stores>,
    iceberg: IcebergContext,
    /// A failure is kept too, so that a thousand datasets do not wait for a dead cluster one after another.
    client: OnceCell<Result<Client, broker_client::Error>>,
    /// One permit for each task that may run on this machine.
    slots: Arc<Semaphore>,
    memory: TaskMemory,
    metastore: Option<Metastore>,
    groups: GroupCache,
    field_searches: FieldSearches,
}

impl Session {
    /// Creates a session, which connects on first use.
    #[must_use]
    pub fn new(job: &JobConfig, patience: Patience) -> Self {
        let memory = TaskMemory::for_tasks(
            &job.engine,
            job.engine.thread_count(),
            job.output.parquet.row_group_bytes,
        );
        let slots = Semaphore::new(job.engine.thread_count().min(memory.max_tasks));
        let iceberg = |stores| IcebergContext::new(Some(job), stores);
        Self::sharing(job, patience, Arc::new(slots), memory, iceberg)
    }

    fn sharing(
        job: &JobConfig,
        patience: Patience,
        slots: Arc<Semaphore>,
        memory: TaskMemory,
        iceberg: impl FnOnce(Arc<Stores>) -> IcebergContext,
    ) -> Self {
        let stores = Arc::new(crate::job::clients::stores(job, patience));
        let shared = SessionResources {
            iceberg: iceberg(Arc::clone(&stores)),
            stores,
            client: OnceCell::new(),
            slots,
            memory,
            metastore: metastore(job),
            groups: GroupCache::default(),
            field_searches: FieldSearches::default(),
        };
        Self {
            job: Arc::new(job.clone()),
            shared: Arc::new(shared),
            is_on_yarn: false,
            waits_for_source: false,
        }
    }

    /// Returns a session that connects and reads its secrets again, but shares the threads and the memory of this one.
    #[doc(hidden)]
    #[must_use]
    pub fn reconnected(&self, patience: Patience) -> Self {
        Self::sharing(
            &self.job,
            patience,
            self.slots(),
            self.shared.memory.clone(),
            |stores| self.shared.iceberg.reconnected(stores),
        )
    }

    /// Sends the tasks of this session's loads to YARN.
    ///
    /// # Errors
    /// [`Error::Refused`] if containers cannot run the job's tasks.
    pub fn on_yarn(self) -> Result<Self, Error> {
        yarn::check(self.job())?;
        Ok(Self {
            is_on_yarn: true,
            ..self
        })
    }

    /// Retries the first connection to the source until `source.retry_deadline`, like any later one.
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_for_source(self) -> Self {
        Self {
            waits_for_source: true,
            ..self
        }
    }

    /// Returns a session with the same resources, whose job has the overrides for the dataset at a location.
    #[must_use]
    pub fn of_dataset(&self, location: &str) -> Self {
        match self.job.of_dataset(location) {
            Cow::Borrowed(_) => self.clone(),
            Cow::Owned(own) => Self {
                job: Arc::new(own),
                ..self.clone()
            },
        }
    }

    /// The job.
    #[must_use]
    pub fn job(&self) -> &JobConfig {
        &self.job
    }

    /// The number of datasets to load side by side. It exceeds the threads, because a load also waits.
    #[must_use]
    pub fn datasets_at_once(&self) -> usize {
        let job = self.job();
        // Each of a few named datasets has the whole machine for its budget.
        if job.limits.time_budget.is_some() && !job.source.has_patterns() {
            return 1;
        }
        if self.is_on_yarn {
            return MAX_APPLICATIONS;
        }
        (4 * job.engine.thread_count())
            .min(in_bytes(job.engine.memory) / MEMORY_OF_DRIVER)
            .max(1)
    }

    /// Returns the client of the source.
    ///
    /// # Errors
    /// The error of the session's only attempt to connect.
    pub async fn client(&self) -> Result<Client, broker_client::Error> {
        let connect = || match self.waits_for_source {
            true => Client::connect_patiently(client_config(self.job())),
            false => Client::connect(client_config(self.job())),
        };
        self.shared.client.get_or_init(connect).await.clone()
    }

    /// Makes the session's only attempt to connect to the source now, and gives up after `limit` at the latest.
    /// [`Self::client`] returns its result.
    #[doc(hidden)]
    pub async fn connect_within(&self, limit: Duration) {
        let mut config = client_config(self.job());
        config.connect_timeout = config.connect_timeout.min(limit);
        self.shared
            .client
            .get_or_init(|| Client::connect(config))
            .await;
    }

    /// Returns the offsets of the groups that the job backs up. They may be a minute old, unless they were read first.
    pub(crate) async fn groups(&self, client: &Client) -> Arc<ClusterGroups> {
        let patterns = self
            .job
            .backup
            .as_ref()
            .map_or(&[][..], |backup| &backup.groups);
        self.shared.groups.get(client, patterns).await
    }

    /// Reads the groups of a backup before any record, for all datasets of this session.
    ///
    /// An application commits its input after it has written its output. With later offsets, a restored application would
    /// skip input whose output the backup lacks.
    #[doc(hidden)]
    pub async fn read_groups_first(&self) {
        // Each dataset's load reports an outage.
        if self.job.backup.is_some()
            && let Ok(client) = self.client().await
        {
            // A failure must not last for all datasets.
            if self.groups(&client).await.omission.is_none() {
                self.shared.groups.freeze();
            }
        }
    }

    pub(crate) fn field_searches(&self) -> &FieldSearches {
        &self.shared.field_searches
    }

    /// The stores.
    #[must_use]
    pub fn stores(&self) -> &Stores {
        &self.shared.stores
    }

    /// Opens the store of a dataset.
    ///
    /// # Errors
    /// Any store error; [`Error::Config`] for a location that cannot hold a dataset.
    pub async fn locate(&self, location: &str) -> Result<DatasetLocation, Error> {
        let (store, root) = self.stores().open(location).await?;
        let text = root.to_string();
        let inside = |part: &str| part.starts_with("run=") || part == ".logferry";
        if text == "/" || text.split('/').any(inside) {
            return Err(config(format!(
                "{location} cannot hold a dataset: it is the root of a store, or inside another dataset"
            )));
        }
        Ok(DatasetLocation {
            store,
            layout: Layout::new(root),
        })
    }

    /// Returns the context for the job's Hive tables.
    #[must_use]
    pub fn hive(&self) -> HiveContext<'_> {
        HiveContext {
            job: self.job(),
            metastore: self.shared.metastore.as_ref(),
        }
    }

    /// Returns the context for the job's Iceberg tables.
    #[must_use]
    pub fn iceberg(&self) -> &IcebergContext {
        &self.shared.iceberg
    }

    /// Returns the tables to update: those that the job configures, and an Iceberg table that the dataset belongs to.
    pub(crate) fn followers(&self, at: DatasetHead<'_>) -> Vec<Box<dyn Follower + '_>> {
        let has_table = self.job().table().is_some() || at.pin().is_some();
        let hive = self.job().hive.as_ref().map(|_| Box::new(self.hive()) as _);
        let iceberg = has_table.then(|| Box::new(self.iceberg()) as _);
        hive.into_iter().chain(iceberg).collect()
    }

    /// Gives the followers of a dataset all its published runs.
    pub(crate) async fn catch_up(&self, at: DatasetHead<'_>) -> Result<TableUpdates, Error> {
        let mut updates = TableUpdates::default();
        for follower in self.followers(at) {
            follower.catch_up(at, &mut updates).await?;
        }
        Ok(updates)
    }

    /// Returns the memory of each of a run's tasks. A job's only dataset also has that of the threads without a task.
    pub(crate) fn memory(&self, tasks: usize) -> TaskMemory {
        let job = self.job();
        let mut memory = self.shared.memory.clone();
        if placeholder(job).is_none()
            || (job.source.topics.len() == 1 && !job.source.has_patterns())
        {
            let among_fewer = TaskMemory::for_tasks(
                &job.engine,
                tasks.min(job.engine.thread_count()),
                job.output.parquet.row_group_bytes,
            );
            memory.prefetch_bytes = among_fewer.prefetch_bytes;
            memory.max_closing = among_fewer.max_closing;
        }
        memory
    }

    pub(crate) fn slots(&self) -> Arc<Semaphore> {
        Arc::clone(&self.shared.slots)
    }

    /// Runs tasks here or on YARN, until they end, `stop` is cancelled or the lease is `lost`.
    pub(crate) async fn run_tasks(
        &self,
        engine: &Engine,
        context: &TaskContext,
        tasks: Vec<Task>,
        stop: &CancellationToken,
        lost: &CancellationToken,
    ) -> Result<(), Error> {
        let interrupted = async {
            tokio::select! {
                () = stop.cancelled(), if self.is_on_yarn => Error::Stopped,
                () = lost.cancelled() => taken_over(&context.staging).into(),
            }
        };
        if self.is_on_yarn {
            return Box::pin(yarn::run(self.job(), engine, context, tasks, interrupted)).await;
        }
        tokio::select! {
            done = engine.run_in(&self.shared.slots, context, tasks, stop) => done,
            error = interrupted => Err(error),
        }
    }
}
