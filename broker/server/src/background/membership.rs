//! The background tasks of a broker that is registered in a cluster.

use std::{collections::HashSet, sync::Arc, time::Duration};

use broker_client::Dialer;
use broker_common::causes::in_full;
use broker_protocol::TopicId;
use broker_replication::Life;
use tokio::time::{sleep, timeout};
use tracing::{error, warn};
use uuid::Uuid;

use super::disks;
use crate::{
    cluster::{
        controller,
        member::{Member, isolation},
        replication::{checkpoint, fetcher, in_sync, repair},
    },
    coordinator::transactions,
    error::{Error, cluster::ClusterError},
    shared::Shared,
};

/// The time between two checks of the free space, and between two attempts to create a log.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs the tasks once the broker has registered, and returns only an error that ends the membership.
pub(crate) async fn run(shared: &Arc<Shared>, member: &Arc<Member>, dialer: Arc<Dialer>) -> Error {
    drop(member.views().wait_for(|view| view.number > 0).await);
    let Some(&me) = member.life.get() else {
        return Error::Internal {
            operation: "registering",
        };
    };
    let others = async {
        tokio::join!(
            controller::run(member, &dialer),
            fetcher::run(&shared.node, member, &dialer, me),
            in_sync::run(shared, member),
            checkpoint::run(shared, &member.replication),
            Box::pin(repair::run(shared, member)),
            Box::pin(isolation::run(shared, member)),
            watch_disk(shared, member),
            shared.groups.follow_leaderships(member),
            Box::pin(transactions::follow_leaderships(
                &shared.transactions,
                member
            )),
        )
    };
    tokio::select! {
        error = reconcile(shared, member, me) => error,
        error = first_broken_log(shared, member) => error,
        _ = others => Error::Internal { operation: "replication" },
    }
}

/// Brings logs and roles in line with each view.
async fn reconcile(shared: &Arc<Shared>, member: &Arc<Member>, me: Life) -> Error {
    let mut views = member.views();
    let (mut deleted, mut strays) = (HashSet::new(), HashSet::new());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let (broker, this, doomed) = (
            Arc::clone(shared),
            Arc::clone(member),
            std::mem::take(&mut deleted),
        );
        // Role changes must not wait for a slot in the pool.
        let hosted = shared.work.spawn_blocking(move || {
            this.replication.set_brokers(view.registrations());
            broker.access.follow(
                view.access.as_ref().map(|(document, _)| document),
                &broker.security,
            );
            let hosted = broker.topics.reconcile(&this, &view, me, &doomed);
            // A new partition may have signalled before it was listed, so signal again.
            this.replication.request_checkpoint();
            this.replication.log_broke.notify_one();
            for name in &hosted.gone {
                broker.groups.forget_topic(name.as_str());
            }
            this.applied.send_replace(view);
            hosted
        });
        let Ok(hosted) = hosted.await else {
            return Error::Internal {
                operation: "taking the partitions' roles",
            };
        };
        let unknown: Vec<Uuid> = hosted.unknown.difference(&strays).copied().collect();
        for &topic_id in &unknown {
            let Some(session) = member.session() else {
                break;
            };
            match session.was_deleted(topic_id).await {
                Ok(Some(true)) => drop(deleted.insert(topic_id)),
                Ok(None) => {
                    strays.insert(topic_id);
                    error!(
                        topic_id = %TopicId(topic_id),
                        "the data directory has logs of a topic that the cluster never had; they stay as they are, \
                         and block a topic of the same name until they are moved away"
                    );
                }
                Ok(Some(false)) => {}
                Err(_) => break,
            }
        }
        if hosted.created || !deleted.is_empty() {
            continue;
        }
        let patience = if hosted.failed || !unknown.is_empty() {
            INTERVAL
        } else {
            INTERVAL * 60
        };
        drop(timeout(patience, views.changed()).await);
    }
}

/// Announces a full disk, so that other replicas lead and writes do not wait for this one (R5, R10).
async fn watch_disk(shared: &Arc<Shared>, member: &Member) {
    loop {
        let broker = Arc::clone(shared);
        if shared
            .pool
            .run(move || disks::check_space(&broker))
            .await
            .is_ok()
        {
            let dirs = shared.topics.dirs().iter();
            let full = Vec::from_iter(dirs.filter_map(|dir| dir.fault()));
            member.announce(|faults| {
                faults.full_disk = !full.is_empty();
                faults.full_directories = full;
            });
        }
        sleep(INTERVAL).await;
    }
}

/// Waits for a log to go offline or be poisoned. The broker must then leave, because it may lead the partition and may
/// have lost pages.
async fn first_broken_log(shared: &Arc<Shared>, member: &Arc<Member>) -> Error {
    let partition = loop {
        member.replication.log_broke.notified().await;
        if let Some(partition) = shared.topics.first_broken() {
            break partition;
        }
    };
    let (broker, this) = (Arc::clone(shared), Arc::clone(member));
    let noted = shared.work.spawn_blocking(move || {
        this.file
            .change(broker.topics.dir(), |record| record.intact_since = None)
    });
    if let Ok(Ok(Err(error))) = timeout(INTERVAL, noted).await {
        warn!(
            error = in_full(&error),
            "cannot record the loss; empty the data directory before the next start"
        );
    }
    ClusterError::Offline {
        partition: partition.to_string(),
    }
    .into()
}
