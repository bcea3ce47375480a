//! The broker's life cycle: open the data directory, serve, shut down.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use broker_common::sync::Mutex;
use broker_log::{
    LogDirConfig, RecoveryReport,
    disk::{Disk, RealDisk},
};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{error, info, warn};

use crate::cluster::file_store::read_cluster_id;
use crate::error::DataDirError;
use crate::replica::data_dirs::OpenedDirs;
use crate::{
    access::Access,
    background::{housekeeping, membership},
    clock::{Clock, SystemClock},
    cluster::{
        file_store::EmbeddedMetadata,
        member::{Member, session},
        node::Node,
        topic_config::{Overrides, TopicConfig},
        topics::Topics,
        zookeeper::Endpoint,
    },
    config::{BrokerConfig, security::SecurityProtocol},
    coordinator::transactions,
    descriptors,
    error::Error,
    http_access::HttpAccess,
    metrics::Metrics,
    mirrored::{MirrorTarget, finish_promotions},
    pool::BlockingPool,
    security::{Security, reload::Reloader},
    shared::Shared,
    steady_clock::SteadyClock,
    wire::listener::{self, Listeners},
};

/// Reports lost records. Gaps left by compaction, locally or at a mirror's source, are not losses.
fn report_holes(report: &mut RecoveryReport, topics: &Topics) {
    let topic = topics.get(report.partition.topic.as_str());
    // A member learns its topics' settings only later.
    if topics.is_in_cluster()
        || topic.is_some_and(|topic| topic.config.log.compacted || topic.mirror.is_some())
    {
        report.excuse_gaps();
    }
    for hole in &report.holes {
        warn!(
            topic = %report.partition.topic, partition = report.partition.partition,
            from_offset = hole.start, to_offset = hole.end,
            "flushed records are missing; restore the segment files, or continue without them"
        );
    }
}

fn open_topics(
    config: &Arc<BrokerConfig>,
    opened: OpenedDirs,
    clock: &dyn Clock,
    metrics: &Metrics,
) -> Result<Topics, Error> {
    let (config, flush_seconds) = (Arc::clone(config), metrics.events.flush_seconds.clone());
    if config.cluster.is_some() {
        return Topics::open_in_cluster(config, opened, flush_seconds);
    }
    if opened.had_several
        && !opened.partitions.is_empty()
        && read_cluster_id(&config.data_dir, config.node_id)?.is_none()
    {
        return Err(DataDirError::NoMetadata {
            path: config.data_dir.clone(),
        }
        .into());
    }
    let store = Box::new(EmbeddedMetadata::open(&config.data_dir, config.node_id)?);
    let topics = Topics::open(config, opened, store, clock.now_ms(), flush_seconds)?;
    finish_promotions(&topics, clock);
    Ok(topics)
}

/// An open broker that is not serving yet. Dropping it leaves the directory as a crash would.
#[derive(Debug)]
pub struct Broker {
    shared: Arc<Shared>,
    recovery: Vec<RecoveryReport>,
    warnings: Vec<String>,
    ready: watch::Sender<bool>,
    reloader: Reloader,
}

impl Broker {
    /// Opens the data directory, creating it if needed: locks it, recovers the logs and reads the metadata.
    ///
    /// Blocks on the disk. After an unclean shutdown this includes scanning the log tails.
    ///
    /// # Errors
    /// Invalid configuration, a directory in use by another broker, corrupt metadata or a disk failure. A
    /// single log that cannot be opened is not an error: its partition goes offline.
    pub fn new(config: BrokerConfig) -> Result<Self, Error> {
        Self::with_parts(config, Arc::new(SystemClock), Arc::new(RealDisk))
    }

    /// Like [`Self::new`], with a custom clock and file system. Only the logs use the file system.
    ///
    /// # Errors
    /// See [`Self::new`].
    pub fn with_parts(
        config: BrokerConfig,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
    ) -> Result<Self, Error> {
        config
            .validate()
            .map_err(|problems| Error::Config { problems })?;
        let security = Security::open(&config)?;
        let log = TopicConfig::new(&config, &Overrides::default()).log;
        let files = LogDirConfig::default().max_open_files;
        let (plan, warning) = descriptors::plan(&config, files, descriptors::limit())?;
        let dir_config = LogDirConfig {
            log,
            disk,
            max_open_files: plan.files,
        };
        let metrics = Metrics::new();
        let begun = Instant::now();
        let is_new = matches!(config.data_dir.try_exists(), Ok(false));
        let mut opened = OpenedDirs::open(&config, dir_config)?;
        let mut warnings = security.protect(&config, is_new);
        let member = Member::open(&config, &opened, &clock)?;
        let reports = opened.partitions.iter().map(|(_, report)| report.clone());
        let mut recovery: Vec<RecoveryReport> = reports.collect();
        let seconds = begun.elapsed().as_secs_f64();
        metrics.state.recovery_seconds.set(seconds);
        warnings.append(&mut opened.warnings);
        warnings.extend(warning);
        let last_written_ms = opened.last_written_ms;
        let config = Arc::new(config);
        let topics = Arc::new(open_topics(&config, opened, &*clock, &metrics)?);
        for report in &mut recovery {
            report_holes(report, &topics);
        }
        let access = Access::open(&config, &security)?;
        topics.adopt_settings(&access.rules().document.broker_settings);
        let work = TaskTracker::new();
        let node = Node {
            access,
            producer_ids: Mutex::new(0..0),
            steady_clock: SteadyClock::new(&*clock, last_written_ms),
            pool: BlockingPool::new(work.clone()),
            security,
            metrics,
            config,
            clock,
            topics,
            member,
            work,
        };
        let shared = Shared::open(Arc::new(node), &plan)?;
        Ok(Self {
            shared: Arc::new(shared),
            recovery,
            warnings,
            ready: watch::Sender::new(false),
            reloader: Reloader::default(),
        })
    }

    /// Returns a channel that turns true once the logs are open and the groups are loaded. It closes with the
    /// broker.
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns a handle for reloading certificates and users.
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    /// Returns the certificates, users and ACLs for an HTTP service in this process. `service` names it in the log.
    /// Use it once the broker is [ready](Self::readiness): a member of a cluster has no ACLs before.
    pub fn http_access(&self, service: &'static str, protocol: SecurityProtocol) -> HttpAccess {
        HttpAccess::new(&self.shared, service, protocol)
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns one recovery report per partition.
    pub fn recovery(&self) -> &[RecoveryReport] {
        &self.recovery
    }

    /// Returns warnings about the data directory and system limits, one sentence each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the cluster id, which is stored in the data directory. A new member has none until it serves.
    pub fn cluster_id(&self) -> String {
        self.shared.topics.cluster_id()
    }

    /// Returns a factory for in-process mirror targets. Its argument is the mirror's display name.
    pub fn mirror_targets(&self) -> impl Fn(String) -> MirrorTarget + use<> {
        let shared = Arc::clone(&self.shared);
        move |name| MirrorTarget::new(&shared.mirrors, name)
    }

    /// Opens the configured listeners, for [`Self::serve`]. Port 0 takes a free one.
    ///
    /// # Errors
    /// An address is in use or not local.
    pub async fn bind(&self) -> Result<Listeners, Error> {
        Listeners::open(&self.shared.config).await
    }

    /// Serves clients until `stop` is cancelled. A member of a cluster first waits for ZooKeeper, and hands its
    /// leaderships over at the end. Then stops accepting, gives each connection up to
    /// `drain_timeout` to finish its current request, and closes the logs.
    ///
    /// Not cancel safe: dropping the future leaves the data directory as a crash would.
    ///
    /// # Errors
    /// The logs could not be flushed and closed; the next start recovers them. If disk failures take every
    /// partition offline, the broker stops with [`Error::AllOffline`]. See also [`Error::Cluster`].
    pub fn serve(
        self,
        mut listeners: Listeners,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let shared = self.shared;
            let config = Arc::clone(&shared.config);
            log_start(&shared, &self.recovery, &self.warnings, &listeners);
            let admin = listeners.take_admin();
            if let Some(admin) = &admin {
                admin.pages.opened(&shared);
            }
            // A member goes on serving after `stop`, until its leaderships have moved.
            let (asked_to_stop, stop) = (stop, CancellationToken::new());
            let (connections, upkeep) = (TaskTracker::new(), TaskTracker::new());
            let abort = CancellationToken::new();
            housekeeping::spawn(&shared, &upkeep, &stop);
            upkeep.spawn(become_ready(Arc::clone(&shared), self.ready, stop.clone()));
            upkeep.spawn(housekeeping::reload_security(
                Arc::clone(&shared),
                self.reloader,
                stop.clone(),
            ));
            let endpoints = listeners.endpoints();
            let serving = async {
                if stop.run_until_cancelled(entered(&shared)).await.is_some() {
                    listener::run(&shared, listeners, &connections, &stop, &abort).await;
                }
            };
            let living = async {
                let lived = live(&shared, &endpoints, &asked_to_stop).await;
                stop.cancel();
                lived
            };
            let ((), lived) = tokio::join!(serving, living);
            if let Some(admin) = &admin {
                admin.pages.draining();
            }
            shared.groups.stop();
            shared.transactions.stop();

            drain(&connections, config.drain_timeout, &abort).await;
            upkeep.close();
            upkeep.wait().await;
            if let Some(admin) = &admin {
                admin.pages.closing();
            }
            shared.work.close();
            shared.work.wait().await;
            let closed = tokio::task::spawn_blocking(move || close(&shared)).await;
            lived?;
            closed.unwrap_or_else(|_| {
                Err(Error::Internal {
                    operation: "closing the logs",
                })
            })
        })
    }
}

fn log_start(
    shared: &Shared,
    recovery: &[RecoveryReport],
    warnings: &[String],
    listeners: &Listeners,
) {
    let config = &shared.config;
    for report in recovery.iter().filter(|report| !report.clean) {
        info!(%report, "log recovered");
    }
    for warning in warnings {
        warn!("{warning}");
    }
    shared.security.warn_at_start(config, shared.clock.now_ms());
    // Log a full disk at startup rather than at the first append.
    for dir in shared.topics.dirs().iter() {
        let _logged = dir.take_space(0, shared.clock.monotonic());
    }
    for (name, address) in listeners.addresses() {
        info!(%address, listener = name, data_dir = %config.data_dir.display(), "broker is listening");
    }
}

/// Waits until a member's partitions have their first roles.
async fn entered(shared: &Shared) {
    if let Some(member) = &shared.member {
        member.wait_applied(|_| true).await;
    }
}

/// Loads a single broker's groups and transactions, or waits for a member to enter its cluster, and reports readiness.
async fn become_ready(shared: Arc<Shared>, ready: watch::Sender<bool>, stop: CancellationToken) {
    let is_ready = if shared.member.is_some() {
        stop.run_until_cancelled(entered(&shared)).await.is_some()
    } else {
        shared.groups.load().await;
        Box::pin(transactions::load(&shared.transactions)).await;
        shared.groups.is_loaded() && shared.transactions.is_loaded()
    };
    if !ready.send_replace(is_ready) && is_ready {
        info!("broker is ready");
    }
}

/// Returns when the broker must stop serving: at `stop`, or with the error that ends it.
async fn live(
    shared: &Arc<Shared>,
    endpoints: &[Endpoint],
    stop: &CancellationToken,
) -> Result<(), Error> {
    if let Some(member) = &shared.member {
        let duties = |dialer| membership::run(shared, member, dialer);
        return session::run(member, &shared.node, endpoints, stop, duties).await;
    }
    let Some(partitions) = housekeeping::disk_failed(shared, stop).await else {
        return Ok(());
    };
    error!(partitions, "every partition is offline, stopping");
    let path = shared.config.data_dir.clone();
    Err(Error::AllOffline { path, partitions })
}

/// Waits up to `patience` for connections to finish, then aborts them.
async fn drain(connections: &TaskTracker, patience: Duration, abort: &CancellationToken) {
    connections.close();
    if tokio::time::timeout(patience, connections.wait())
        .await
        .is_err()
    {
        warn!(
            connections = connections.len(),
            "closing connections that did not drain in time"
        );
        abort.cancel();
        connections.wait().await;
    }
}

fn close(shared: &Shared) -> Result<(), Error> {
    let logs = shared.topics.close();
    if shared.config.flush_on_shutdown {
        match shared.topics.dirs().shutdown(logs) {
            Ok(()) => info!("broker stopped, logs flushed"),
            Err(broker_log::Error::NotClosed { topic, partition }) => warn!(
                %topic, partition,
                "broker stopped, logs flushed; this partition was offline, so the next start checks the tail of \
                 every log"
            ),
            Err(source) => return Err(Error::logs(&shared.config.data_dir, source)),
        }
    } else {
        info!("broker stopped, logs not flushed");
    }
    Ok(())
}
