//! This broker's membership in a cluster.
//!
//! ```text
//!  session: connect, register, watch ─► view ─┬─► controller
//!                                             └─► background: logs and roles ─► applied ─► fetchers, groups, requests
//! ```
//! Without ZooKeeper the view is frozen, and the broker keeps serving under the last known states, unless `isolation`
//! finds them outdated (R12).

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use broker_common::sync::Mutex;
use broker_replication::{BrokerId, Life};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

pub(crate) use self::{cas_retries::CasRetries, file::MemberFile};
use super::{
    file_store,
    metadata::PeerPlacements,
    zookeeper::{BrokerFaults, ClusterView, ZkSession},
};
use crate::replica::data_dirs::OpenedDirs;
use crate::{
    clock::Clock,
    config::{BrokerConfig, cluster::ClusterConfig},
    error::{Error, cluster::ClusterError},
    replica::partition::Replication,
};

mod cas_retries;
mod file;
pub(crate) mod isolation;
mod peers;
pub(crate) mod session;

/// A broker's membership in a cluster.
#[derive(Debug)]
pub(crate) struct Member {
    id: BrokerId,
    settings: ClusterConfig,
    /// The name of the inter-broker listener.
    listener: String,
    pub(crate) file: MemberFile,
    pub(crate) replication: Arc<Replication>,
    /// Set at the first registration.
    pub(crate) life: OnceLock<Life>,
    /// The session, once it has registered this broker.
    session: Mutex<Option<Arc<ZkSession>>>,
    /// The newest view.
    view: watch::Sender<Arc<ClusterView>>,
    /// The newest view whose roles the partitions have taken.
    pub(crate) applied: watch::Sender<Arc<ClusterView>>,
    /// The time before which the session cannot have expired.
    lease: Mutex<Option<Instant>>,
    leaving: CancellationToken,
    /// The faults that the registration should name.
    faults: watch::Sender<BrokerFaults>,
    /// The partitions as another broker knows them, while this one has no session.
    peer_placements: watch::Sender<Option<Arc<PeerPlacements>>>,
    peers: peers::Peers,
}

impl Member {
    /// Returns the configured membership, if any, and checks the logs for lost data. Blocks on the disk.
    ///
    /// # Errors
    /// The directory belongs to a single broker but a cluster is configured, or the reverse; or the disk fails.
    pub(crate) fn open(
        config: &BrokerConfig,
        opened: &OpenedDirs,
        clock: &Arc<dyn Clock>,
    ) -> Result<Option<Arc<Self>>, Error> {
        let path = config.data_dir.clone();
        let (settings, file) = match (&config.cluster, MemberFile::read(&path)?) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err(ClusterError::NotAlone { path }.into()),
            (Some(settings), Some(file)) => (settings, file),
            (Some(settings), None) => {
                if file_store::read_cluster_id(&path, config.node_id)?.is_some()
                    || !(opened.partitions.is_empty() || opened.had_several)
                {
                    return Err(ClusterError::NotJoined { path }.into());
                }
                (settings, MemberFile::new(&path))
            }
        };
        file.begin(opened)?;
        let listener = settings.peer_listener(config).map(|listener| listener.name);
        Ok(Some(Arc::new(Self {
            id: config.node_id,
            listener: listener.unwrap_or_default(),
            file,
            replication: Arc::new(Replication::new(
                Arc::clone(clock),
                settings.max_replica_lag,
            )),
            settings: settings.clone(),
            life: OnceLock::new(),
            session: Mutex::default(),
            view: watch::Sender::default(),
            applied: watch::Sender::default(),
            lease: Mutex::default(),
            leaving: CancellationToken::new(),
            faults: watch::Sender::default(),
            peer_placements: watch::Sender::default(),
            peers: peers::Peers::default(),
        })))
    }

    /// Returns this broker's `node_id`.
    pub(crate) fn id(&self) -> BrokerId {
        self.id
    }

    /// Returns `[broker.cluster]`.
    pub(crate) fn settings(&self) -> &ClusterConfig {
        &self.settings
    }

    /// Returns the newest view.
    pub(crate) fn view(&self) -> Arc<ClusterView> {
        Arc::clone(&self.view.borrow())
    }

    /// Subscribes to the views.
    pub(crate) fn views(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.view.subscribe()
    }

    /// Subscribes to the views whose roles the partitions have taken.
    pub(crate) fn applied(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.applied.subscribe()
    }

    /// Waits until the partitions have taken the roles of a view that satisfies `holds`. Cancel safe.
    pub(crate) async fn wait_applied(&self, mut holds: impl FnMut(&ClusterView) -> bool) {
        // The sender lives as long as `self`.
        drop(
            self.applied()
                .wait_for(|view| view.number > 0 && holds(view))
                .await,
        );
    }

    /// Returns the session, or `None` until a new one has registered this broker.
    pub(crate) fn session(&self) -> Option<Arc<ZkSession>> {
        self.session.lock().clone()
    }

    fn replace_session(&self, session: Option<Arc<ZkSession>>) -> Option<Arc<ZkSession>> {
        let mut slot = self.session.lock();
        std::mem::replace(&mut slot, session)
    }

    /// Counts this broker's replicas that are not in sync, except those that a reassignment is adding. Returns `None`
    /// before its view has itself.
    pub(crate) fn lagging_replicas(&self) -> Option<usize> {
        let (me, view) = (self.life.get()?, self.view());
        let states = view
            .live_topics()
            .flat_map(|(_, topic)| topic.states.iter().flatten())
            .map(|stored| &stored.state);
        let lagging = states.filter(|state| {
            state.replicas.contains(&me.broker)
                && !state.adding.contains(&me.broker)
                && !state.isr.contains(me)
        });
        view.brokers
            .contains_key(&me.broker)
            .then(|| lagging.count())
    }

    /// Returns true if, by this machine's clock, the session cannot have expired.
    pub(crate) fn has_live_session(&self) -> bool {
        !self.remaining_lease().is_zero()
    }

    /// Returns the time before the session can expire.
    fn remaining_lease(&self) -> Duration {
        let lease = self.lease.lock();
        lease.map_or(Duration::ZERO, |end| {
            end.saturating_duration_since(Instant::now())
        })
    }

    /// Changes the faults in this broker's registration. ZooKeeper is updated asynchronously.
    pub(crate) fn announce(&self, edit: impl FnOnce(&mut BrokerFaults)) {
        self.faults.send_if_modified(|faults| {
            let before = faults.clone();
            edit(faults);
            *faults != before
        });
    }

    /// Returns the partitions as another broker knows them, if this one has no session.
    pub(crate) fn peer_placements(&self) -> Option<Arc<PeerPlacements>> {
        self.peer_placements.borrow().clone()
    }

    /// Returns the address at which this broker reaches another.
    pub(crate) fn address_of(&self, view: &ClusterView, broker: BrokerId) -> Option<String> {
        let address = view.brokers.get(&broker)?.node.address(&self.listener);
        if address.is_none() {
            crate::rate_limited::warn_rate_limited!(
                broker,
                listener = self.listener,
                "a broker has no inter-broker listener of this name; use the same `cluster.listener` on every broker"
            );
        }
        address.map(str::to_owned)
    }

    /// Waits until this broker leads nothing that another could lead (R10).
    async fn hand_over(&self, limit: Duration) {
        self.leaving.cancel();
        if !self.has_live_session() {
            return;
        }
        let is_done = |view: &ClusterView| {
            let stays = |id| {
                view.brokers
                    .get(&id)
                    .is_some_and(|broker| !broker.registration.leaving)
            };
            let mut led = view.states().filter(|state| state.leader == Some(self.id));
            !stays(self.id) && !led.any(|state| state.isr.iter().any(|life| stays(life.broker)))
        };
        match timeout(limit, self.wait_applied(is_done)).await {
            Ok(()) => info!("leaderships handed over"),
            Err(_) => warn!(
                "stopping before all leaderships have moved; their writes pause until the next election"
            ),
        }
    }
}
