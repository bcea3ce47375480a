//! The controller: the one broker that creates states, removes dead members, elects leaders and completes moves and
//! deletions. It keeps nothing of its own, so any broker can take over at any moment.
//!
//! - This file: the election of the controller, and its rounds over all partitions.
//! - `longest_log`: the election among replicas that may all have lost data (R7).
//! - `requests`: the changes that operators ask for.

use std::{collections::HashMap, sync::Arc, time::Duration};

use broker_client::{Dialer, zookeeper::api};
use broker_log::TopicPartition;
use broker_replication::{Event, first_state, next};
use futures::future::join_all;
use tokio::time::timeout;
use tracing::{debug, info};
use uuid::Uuid;

use super::{
    member::Member,
    zookeeper::{ClusterView, ControllerEpoch, PIPELINE, StoredState, ZkSession, is_conflict},
};
use crate::rate_limited::warn_rate_limited;

mod longest_log;
pub(crate) mod requests;

/// The time after which a round is repeated without a new view, for the writes that failed.
const INTERVAL: Duration = Duration::from_secs(1);

/// The version of a state that does not exist yet.
const ABSENT: i32 = -1;

/// Competes in the controller election, and acts as the controller if elected, until the future is dropped.
pub(crate) async fn run(member: &Member, dialer: &Dialer) {
    // Asking replicas for their logs takes time, which must not delay ordinary elections.
    tokio::join!(rounds(member), longest_log::run(member, dialer));
}

async fn rounds(member: &Member) {
    let mut views = member.views();
    let mut controller = Controller::default();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let is_settled = match member.session() {
            Some(session) => match session.controller_epoch(&view) {
                Some(term) => controller.round(&session, &view, term).await,
                None => log_write_result(session.try_become_controller(member.id(), &view).await),
            },
            None => false,
        };
        match is_settled {
            true => drop(views.changed().await),
            false => drop(timeout(INTERVAL, views.changed()).await),
        }
    }
}

/// Logs a failed write, unless another write merely came first. Returns true for success.
fn log_write_result(written: Result<(), api::Error>) -> bool {
    match written {
        Ok(()) => return true,
        Err(error) if is_conflict(&error) => debug!(%error, "another write came first"),
        Err(error) => {
            warn_rate_limited!(%error, "the controller cannot write to ZooKeeper, retrying");
        }
    }
    false
}

#[derive(Debug, Default)]
struct Controller {
    term: Option<ControllerEpoch>,
    /// The versions that this controller has replaced and that the view still shows, by topic id and partition.
    replaced: HashMap<(Uuid, i32), i32>,
}

impl Controller {
    /// Returns true if the view calls for no further write, so that only a new view needs another round.
    async fn round(
        &mut self,
        session: &ZkSession,
        view: &ClusterView,
        term: ControllerEpoch,
    ) -> bool {
        if self.term.replace(term) != Some(term) {
            info!(
                controller_epoch = term.epoch(),
                "this broker is the controller"
            );
        }
        let writes = self.plan(view, term);
        let mut stored = 0;
        for some in writes.chunks(PIPELINE) {
            let sent = some.iter().map(|(id, new)| async move {
                match new.version {
                    ABSENT => session.store_first(id, new, Some(term)).await,
                    _ => session.store(id, new, Some(term)).await,
                }
            });
            for ((id, new), written) in some.iter().zip(join_all(sent).await) {
                if log_write_result(written) {
                    debug!(partition = %id, state = ?new.state, "state stored");
                    self.replaced
                        .insert((new.topic_id, id.partition), new.version);
                    stored += 1;
                }
            }
        }
        if stored > 0 {
            let leaderless = writes
                .iter()
                .filter(|(_, new)| new.state.leader.is_none())
                .count();
            info!(
                partitions = stored,
                leaderless, "the controller changed states"
            );
        }
        let mut is_settled = writes.is_empty();
        for (name, topic) in &view.topics {
            let written = if topic.deleted {
                session.purge(name, topic, term).await
            } else if !topic.replicas().eq(&topic.assigned) {
                session.copy_replicas(name, topic, term).await
            } else {
                continue;
            };
            log_write_result(written);
            is_settled = false;
        }
        is_settled
    }

    /// Returns the partition states that must change to match the brokers' registrations.
    fn plan(
        &mut self,
        view: &ClusterView,
        term: ControllerEpoch,
    ) -> Vec<(TopicPartition, StoredState)> {
        let brokers = view.registrations();
        let replaced = std::mem::take(&mut self.replaced);
        let mut writes = Vec::new();
        for (name, topic) in view.live_topics() {
            let (topic_id, min_isr) = (topic.topic_id, topic.min_isr());
            for (partition, (assigned, old)) in (0..).zip(topic.assigned.iter().zip(&topic.states))
            {
                let version = old.as_ref().map_or(ABSENT, |old| old.version);
                if replaced.get(&(topic_id, partition)) == Some(&version) {
                    self.replaced.insert((topic_id, partition), version);
                    continue;
                }
                let mut state = match old {
                    None => first_state(assigned, &brokers),
                    Some(old) => Some(next(&old.state, Event::Brokers(&brokers), min_isr)),
                };
                if let Some(least) = topic.origin.promoted_in.max(topic.origin.created_in) {
                    state = state.map(|state| next(&state, Event::Raise(least), min_isr));
                }
                let state = state.filter(|new| old.as_ref().is_none_or(|old| *new != old.state));
                writes.extend(state.map(|state| {
                    let id = TopicPartition {
                        topic: name.clone(),
                        partition,
                    };
                    (
                        id,
                        StoredState {
                            topic_id,
                            version,
                            controller_epoch: term.epoch(),
                            state,
                        },
                    )
                }));
            }
        }
        writes
    }
}
