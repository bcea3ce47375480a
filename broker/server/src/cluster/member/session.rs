//! Keeps a session with ZooKeeper, this broker's registration, and the view.

use std::{sync::Arc, time::Duration};

use broker_client::{
    Dialer,
    zookeeper::{Ensemble, api},
};
use broker_common::causes::in_full;
use broker_replication::Life;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{Member, file::MemberRecord};
use crate::{
    cluster::{
        file_store,
        node::Node,
        replication::checkpoint,
        zookeeper::{BrokerNode, Endpoint, RegistrationExtras, Watches, ZkSession},
    },
    error::{Error, Kind, cluster::ClusterError},
    rate_limited::warn_rate_limited,
    replica::high_watermarks::HighWatermarks,
};

/// The pause after a failed request.
const RETRY: Duration = Duration::from_millis(200);

/// The time that a stopping broker spends on its last checkpoint, and on deleting its registration.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes part in the cluster and runs `duties` until `stop`, then hands the leaderships over and resigns.
///
/// # Errors
/// The broker cannot be a member, or a log has gone offline. An unreachable ZooKeeper is waited for.
pub(crate) async fn run<F: Future<Output = Error>>(
    member: &Arc<Member>,
    node: &Arc<Node>,
    endpoints: &[Endpoint],
    stop: &CancellationToken,
    duties: impl FnOnce(Arc<Dialer>) -> F,
) -> Result<(), Error> {
    let ensemble = member.settings.ensemble().await?;
    let dialer = Dialer::new(&member.settings.client(&node.config)).await;
    let dialer = dialer.map_err(ClusterError::from)?;
    let dialer = member.peers.dialer.get_or_init(|| Arc::new(dialer));
    let leave = async {
        stop.cancelled().await;
        member.hand_over(node.config.drain_timeout).await;
    };
    let outcome = tokio::select! {
        error = Box::pin(keep(node, member, &ensemble, endpoints)) => Err(error),
        error = Box::pin(duties(Arc::clone(dialer))) => Err(error),
        () = leave => Ok(()),
    };
    let mut written = HighWatermarks::default();
    let stored = timeout(RESIGN_TIMEOUT, checkpoint::store(node, &mut written)).await;
    if let Err(error) = stored.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        warn!(%error, "cannot store the high watermarks; the next start uses older ones");
    }
    if let Some(session) = member.replace_session(None) {
        drop(timeout(RESIGN_TIMEOUT, session.resign(member.id)).await);
    }
    outcome
}

/// Opens one session after another, and returns only on an error that is not retriable.
async fn keep(
    node: &Arc<Node>,
    member: &Arc<Member>,
    ensemble: &Ensemble,
    endpoints: &[Endpoint],
) -> Error {
    let keeper = SessionKeeper {
        node,
        member,
        endpoints,
    };
    info!(zookeeper = ensemble.address, "waiting for ZooKeeper");
    loop {
        let Err(error) = keeper.run_session(ensemble).await;
        // A certificate that expires at ZooKeeper must not end all brokers at once (R12).
        let goes_on =
            matches!(error, Error::Cluster(ClusterError::Tls(_))) && member.life.get().is_some();
        if !goes_on && !matches!(&error, Error::Cluster(error) if error.kind() == Kind::Retriable) {
            return error;
        }
        member.replace_session(None);
        warn_rate_limited!(
            zookeeper = ensemble.address,
            error = in_full(&error),
            "no session with ZooKeeper, retrying"
        );
        sleep(RETRY).await;
    }
}

struct SessionKeeper<'a> {
    node: &'a Arc<Node>,
    member: &'a Arc<Member>,
    endpoints: &'a [Endpoint],
}

impl SessionKeeper<'_> {
    /// Runs one session to its end.
    async fn run_session(&self, ensemble: &Ensemble) -> Result<std::convert::Infallible, Error> {
        let session = Arc::new(ZkSession::open(ensemble).await?);
        self.check_cluster(&session, ensemble).await?;
        let watches = Watches::set(&session).await.map_err(ClusterError::from)?;
        // The registration is a write, so the reads after it are no older than it (R1).
        self.register(&session).await?;
        self.member.replace_session(Some(Arc::clone(&session)));
        let first_view = self.member.view().number + 1;
        tokio::select! {
            error = self.follow(&session, watches) => Err(error.into()),
            never = self.renew(&session, first_view) => Ok(never),
        }
    }

    /// Checks that the chroot holds this directory's cluster. A new directory adopts the cluster, or founds one.
    async fn check_cluster(&self, session: &ZkSession, ensemble: &Ensemble) -> Result<(), Error> {
        let own = self.node.topics.cluster_id();
        if !own.is_empty() {
            let found = session.cluster_id(Some(&own)).await?;
            let address = ensemble.address.clone();
            return found
                .map(drop)
                .ok_or_else(|| ClusterError::NoCluster { address, own }.into());
        }
        let cluster_id = session.create_cluster(None).await?;
        self.on_disk(move |node, member| {
            let config = &node.config;
            file_store::write_cluster_id(&config.data_dir, &cluster_id, config.node_id)?;
            node.topics.adopt_cluster_id(cluster_id);
            member
                .file
                .change(node.topics.dir(), |record| record.stamp(&config.data_dir))
        })
        .await
    }

    async fn register(&self, session: &ZkSession) -> Result<(), Error> {
        let Member { id, file, life, .. } = &**self.member;
        let (last, own) = (session.last_broker_epoch(*id).await?, file.record());
        if last > own.epoch && life.get().is_some() {
            return Err(ClusterError::IdTaken {
                node_id: *id,
                at: String::new(),
            }
            .into());
        }
        if last > own.epoch && own.intact_since.is_some() {
            warn!(
                "the data directory is older than this broker's last run; it copies the records again before it leads"
            );
            self.change_file(|record| record.intact_since = None)
                .await?;
        }
        let registration = session.register(*id, &self.node()).await?;
        let epoch = registration.epoch;
        if life.get().is_none() {
            if Some(epoch) <= own.epoch {
                return Err(ClusterError::OlderStore.into());
            }
            self.change_file(move |record| {
                (record.epoch, record.intact_since) =
                    (Some(epoch), Some(registration.intact_since));
            })
            .await?;
            life.get_or_init(|| Life { broker: *id, epoch });
        }
        session
            .store_broker_epoch(*id, epoch)
            .await
            .map_err(ClusterError::from)?;
        info!(node_id = id, broker_epoch = epoch, session_timeout = ?session.timeout(), "registered in ZooKeeper");
        Ok(())
    }

    fn node(&self) -> BrokerNode {
        let (member, record) = (self.member, self.member.file.record());
        let presence = RegistrationExtras {
            epoch: member.life.get().map(|life| life.epoch),
            intact_since: record.intact_since,
            leaving: member.leaving.is_cancelled(),
            directory: record.identity(),
            reads_broker_settings: true,
            faults: member.faults.borrow().clone(),
        };
        BrokerNode::new(self.endpoints, member.settings.rack.clone(), presence)
    }

    /// Publishes a view after each change, until the session or its registration ends.
    async fn follow(&self, session: &ZkSession, mut watches: Watches) -> ClusterError {
        loop {
            match watches.read(session, &self.member.view()).await {
                Ok(view) => {
                    let own = view.brokers.get(&self.member.id);
                    if own.is_none_or(|own| own.session != session.id()) {
                        return api::Error::SessionExpired.into();
                    }
                    self.member.view.send_replace(Arc::new(view));
                    if let Err(error) = watches.wait().await {
                        return error.into();
                    }
                }
                Err(error) if session.is_over() || error.kind() != Kind::Retriable => return error,
                Err(error) => {
                    warn_rate_limited!(
                        error = in_full(&error),
                        "cannot read the cluster's state, retrying"
                    );
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Extends the lease while ZooKeeper answers, and announces the broker's faults and that it is leaving.
    async fn renew(&self, session: &ZkSession, first_view: u64) -> std::convert::Infallible {
        let member = self.member;
        // The roles from before this session may belong to others by now.
        member.wait_applied(|view| view.number >= first_view).await;
        let (mut announced, mut faults) = (false, member.faults.subscribe());
        // The faults may have changed since the registration.
        let registered = member
            .view()
            .brokers
            .get(&member.id)
            .map(|own| own.node.logferry.faults.clone());
        if registered.as_ref() != Some(&faults.borrow()) {
            faults.mark_changed();
        }
        loop {
            let asked = Instant::now();
            if session.ping().await.is_ok() {
                *member.lease.lock() = Some(asked + session.timeout());
            }
            tokio::select! {
                () = sleep(session.timeout() / 5) => {}
                Ok(()) = faults.changed() => {
                    if session.announce(member.id, &self.node()).await.is_err() {
                        faults.mark_changed();
                        sleep(RETRY).await;
                    }
                }
                () = member.leaving.cancelled(), if !announced => {
                    announced = session.announce(member.id, &self.node()).await.is_ok();
                    if !announced {
                        sleep(RETRY).await;
                    }
                }
            }
        }
    }

    async fn change_file(
        &self,
        edit: impl FnOnce(&mut MemberRecord) + Send + 'static,
    ) -> Result<(), Error> {
        self.on_disk(|node, member| member.file.change(node.topics.dir(), edit))
            .await
    }

    async fn on_disk(
        &self,
        work: impl FnOnce(&Node, &Member) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (node, member) = (Arc::clone(self.node), Arc::clone(self.member));
        let done = self.node.pool.run(move || work(&node, &member)).await;
        done.unwrap_or(Err(Error::Internal {
            operation: "writing cluster.json",
        }))
    }
}
