//! The broker's life cycle: open the data directory, serve, shut down.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use broker_log::{
    LogDir, LogDirConfig, RecoveryReport,
    disk::{Disk, RealDisk},
};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{error, info, warn};

use crate::{
    clock::{Clock, SystemClock},
    cluster::{
        file_store::EmbeddedMetadata,
        topic_config::{Overrides, TopicConfig},
        topics::Topics,
    },
    config::Config,
    coordinator::Coordinator,
    descriptors,
    error::Error,
    metrics::Metrics,
    mirrored::{Claims, MirrorTarget, Rights, finish_promotions},
    pool::Pool,
    replica::{housekeeping, space::Space},
    seldom::OnceEach,
    shared::{Shared, budget},
    steady_clock::SteadyClock,
    wire::{
        connection::RequestMemory,
        fetch_sessions::FetchSessions,
        listener::{self, Listeners},
        security::{
            Security,
            reload::{self, Reloader},
        },
    },
};

/// Limit on batches being decompressed concurrently.
const UNPACKING: usize = 2;

/// Reports lost records. Gaps left by compaction, locally or at a mirror's source, are not losses.
fn judge_holes(report: &mut RecoveryReport, topics: &Topics) {
    let topic = topics.get(report.partition.topic.as_str());
    if topic.is_some_and(|topic| topic.config.log.compacted || topic.mirror.is_some()) {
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
    pub fn open(config: Config) -> Result<Self, Error> {
        Self::open_with(config, Arc::new(SystemClock), Arc::new(RealDisk))
    }

    /// Like [`Self::open`], with a custom clock and file system. Only the logs use the file system.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn open_with(
        config: Config,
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
        let mut opened = LogDir::open(&config.data_dir, dir_config)
            .map_err(|source| Error::logs(&config.data_dir, source))?;
        let mut warnings = security.protect(&config, is_new);
        let store = EmbeddedMetadata::open(&config.data_dir, config.node_id)?;
        let reports = opened.partitions.iter().map(|(_, report)| report.clone());
        let mut recovery: Vec<RecoveryReport> = reports.collect();
        let seconds = begun.elapsed().as_secs_f64();
        metrics.state.recovery_seconds.set(seconds);
        warnings.append(&mut opened.warnings);
        warnings.extend(warning);
        let last_written_ms = opened.last_written_ms;
        let config = Arc::new(config);
        let topics = Topics::open(
            Arc::clone(&config),
            opened,
            Box::new(store),
            clock.now_ms(),
            metrics.flush_seconds.clone(),
        )?;
        let topics = Arc::new(topics);
        finish_promotions(&topics, &*clock);
        for report in &mut recovery {
            judge_holes(report, &topics);
        }
        let work = TaskTracker::new();
        let pool = Pool::new(work.clone());
        let groups = Coordinator::new(
            Arc::clone(&config),
            Arc::clone(&clock),
            Arc::clone(&topics),
            pool.clone(),
            work.clone(),
        );
        let shared = Shared {
            request_memory: RequestMemory::new(&config),
            fetch_budget: budget(config.fetch_bytes_in_flight.as_u64()),
            fetch_files: Arc::new(Semaphore::new(plan.answers)),
            fetch_sessions: FetchSessions::new(config.max_fetch_sessions),
            pool,
            unpacking: Pool::with_places(UNPACKING, work.clone()),
            groups: Arc::new(groups),
            space: Space::new(config.min_free_bytes.as_u64()),
            security,
            metrics,
            mirrors: Claims::default(),
            mirror_rights: Rights::open(&config.data_dir)?,
            transactional_clients: OnceEach::default(),
            max_connections: plan.connections,
            producer_ids: Mutex::new(0..0),
            steady_clock: SteadyClock::new(&*clock, last_written_ms),
            config,
            clock,
            topics,
            work,
        };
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

    #[cfg(any(test, fuzzing))]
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

    /// Returns the cluster id, which is created with the data directory and stored in it.
    pub fn cluster_id(&self) -> String {
        self.shared.topics.cluster_id()
    }

    /// Returns a factory for in-process mirror targets. Its argument is the mirror's display name.
    pub fn mirror_targets(&self) -> impl Fn(String) -> MirrorTarget + use<> {
        let shared = Arc::clone(&self.shared);
        move |name| MirrorTarget::new(&shared, name)
    }

    /// Opens the configured listeners, for [`Self::serve`]. Port 0 takes a free one.
    ///
    /// # Errors
    /// An address is in use or not local.
    pub async fn bind(&self) -> Result<Listeners, Error> {
        Listeners::bind(&self.shared.config).await
    }

    /// Serves clients until `stop` is cancelled. Then stops accepting, gives each connection up to
    /// `drain_timeout` to finish its current request, and closes the logs.
    ///
    /// Not cancel safe: dropping the future leaves the data directory as a crash would.
    ///
    /// # Errors
    /// The logs could not be flushed and closed; the next start recovers them. If disk failures take every
    /// partition offline, the broker stops with [`Error::AllOffline`].
    pub fn serve(
        self,
        mut listeners: Listeners,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let shared = self.shared;
            let config = Arc::clone(&shared.config);
            for report in self.recovery.iter().filter(|report| !report.clean) {
                info!(%report, "log recovered");
            }
            for warning in &self.warnings {
                warn!("{warning}");
            }
            shared
                .security
                .warn_at_start(&config, shared.clock.now_ms());
            // Log a full disk at startup rather than at the first append.
            let _logged = shared.take_space(0, shared.clock.monotonic());
            for (name, address) in listeners.addresses() {
                info!(%address, listener = name, data_dir = %config.data_dir.display(), "broker is listening");
            }
            let admin = listeners.take_admin();
            if let Some(admin) = &admin {
                admin.pages.opened(&shared);
            }
            let stop = stop.child_token();
            let (connections, upkeep) = (TaskTracker::new(), TaskTracker::new());
            let abort = CancellationToken::new();
            housekeeping::spawn(&shared, &upkeep, &stop);
            let groups = Arc::clone(&shared.groups);
            let ready = self.ready;
            upkeep.spawn(async move {
                groups.load().await;
                if !ready.send_replace(groups.is_loaded()) && groups.is_loaded() {
                    info!("broker is ready");
                }
            });
            upkeep.spawn(reload::run(
                Arc::clone(&shared),
                self.reloader,
                stop.clone(),
            ));
            let serving = listener::run(&shared, listeners, &connections, &stop, &abort);
            let watching = async {
                let lost = housekeeping::disk_failed(&shared, &stop).await;
                stop.cancel();
                lost
            };
            let ((), lost) = tokio::join!(serving, watching);
            if let Some(partitions) = lost {
                error!(partitions, "every partition is offline, stopping");
            }
            if let Some(admin) = &admin {
                admin.pages.draining();
            }
            shared.groups.stop();

            drain(&connections, config.drain_timeout, &abort).await;
            upkeep.close();
            upkeep.wait().await;
            if let Some(admin) = &admin {
                admin.pages.closing();
            }
            shared.work.close();
            shared.work.wait().await;
            let closed = tokio::task::spawn_blocking(move || close(&shared)).await;
            if let Some(partitions) = lost {
                let path = config.data_dir.clone();
                return Err(Error::AllOffline { path, partitions });
            }
            closed.unwrap_or_else(|_| {
                Err(Error::Internal {
                    operation: "closing the logs",
                })
            })
        })
    }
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
        match shared.topics.dir().shutdown(logs, -1) {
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
