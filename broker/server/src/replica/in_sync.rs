//! The leader's duty to keep the in-sync sets current (R4, R5).

use std::{sync::Arc, time::Duration};

use broker_replication::{Life, State};
use futures::future::join_all;
use tracing::{debug, info};

use crate::{
    cluster::{
        member::Member,
        zookeeper::{PIPELINE, Stored},
    },
    shared::Shared,
};

/// The time between two looks at the followers.
const INTERVAL: Duration = Duration::from_millis(200);

/// Stores the changes that the leaders propose, until the future is dropped. A proposal is repeated until its
/// partition has read a newer state.
pub(crate) async fn run(shared: &Arc<Shared>, member: &Member) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut proposals = Vec::new();
        for topic in shared.topics.all() {
            for partition in topic.online() {
                // A follower outside the in-sync set stops holding the high watermark back without any event.
                if partition.can_commit() {
                    partition.settled().await;
                    partition.commit();
                }
                let index = partition.id().partition;
                if let (Some((state, version)), Some(old)) =
                    (partition.proposal(), topic.stored(index))
                {
                    let new = Stored {
                        state,
                        version,
                        ..Stored::clone(old)
                    };
                    proposals.push((partition.id().clone(), new));
                }
            }
        }
        let Some(session) = member.session() else {
            continue;
        };
        for some in proposals.chunks(PIPELINE) {
            let writes = some.iter().map(|(id, new)| session.store(id, new, None));
            for ((partition, new), stored) in some.iter().zip(join_all(writes).await) {
                match stored {
                    Ok(()) => {
                        info!(%partition, in_sync = ?brokers(&new.state), "in-sync replicas changed")
                    }
                    Err(error) => debug!(%partition, %error, "in-sync replicas not stored"),
                }
            }
        }
    }
}

fn brokers(state: &State) -> Vec<i32> {
    state.isr.iter().map(|life: &Life| life.broker).collect()
}
