//! The mirror's control loop: tracks topics and leaders, and assigns partitions to followers.
//!
//! One loop makes all decisions and waits only for events. Slow work runs in concurrent tasks: refreshing
//! source metadata, following a topic at the target, placing one leader's partitions, and copying.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_client::manage::Listing;
use broker_client::protocol::ids::{TopicId, TopicName};
use futures::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::begin::{self, Placed, Wanted};
use crate::board::{Board, State};
use crate::budget::Budget;
use crate::circles::refuse_circles;
use crate::config::MirrorConfig;
use crate::copy::Leave;
use crate::crew::Crew;
use crate::erased::{AnyTarget, Partition};
use crate::error::{Error, Halt};
use crate::follower::{Common, PAUSE};
use crate::groups;
use crate::hand::Hand;
use crate::lag;
use crate::look::Look;
use crate::target::{Followed, SourceTopic, Target, TargetError};
use crate::topic::{Again, Handed, Leader, Phase, Slot, Topic};

mod source;

/// Topics that are followed at the target at a time.
const FOLLOWED_AT_A_TIME: usize = 32;
/// Concurrent topic lookups per leader, so that an unresponsive leader does not delay the others.
const PLACED_AT_A_TIME: usize = 16;
/// A delay that combines successive leader changes into one refresh.
const GATHER: Duration = Duration::from_millis(200);

/// The leader of each partition.
type Leaders = BTreeMap<(TopicName, i32), Leader>;

/// An event for the loop.
enum News {
    Looked(broker_client::Result<Look>),
    Followed {
        topic: TopicName,
        topic_id: TopicId,
        outcome: Result<Followed<Partition>, TargetError>,
    },
    /// The topic has an id, but its copy has the derived one.
    CopiedWithoutId(TopicName),
    Placed {
        topic: TopicName,
        topic_id: TopicId,
        placed: Vec<Placed>,
    },
}

/// Copies topics of one cluster into a target.
pub struct Mirror<T: Target>(Control, PhantomData<fn() -> T>);

impl<T: Target> Mirror<T> {
    /// Creates a mirror of the cluster that `client` is connected to. All lookups use the client's deadlines.
    /// Prefer short deadlines, since failures are retried, and a short metadata age, since the mirror tracks
    /// leaders itself. `board` shows each partition's progress while the mirror runs.
    ///
    /// # Errors
    /// The cluster does not respond, has no id, or is the target itself.
    pub async fn new(
        client: Client,
        target: T,
        config: MirrorConfig,
        board: &Arc<Board>,
    ) -> Result<Self, Error> {
        let control = Control::new(client, Box::new(Arc::new(target)), config, board).await?;
        Ok(Self(control, PhantomData))
    }

    /// Copies until `stop`, then completes in-flight appends and cancels lookups. Dropping the future is like
    /// a kill: the copies stay consistent up to their ends.
    pub async fn run(self, stop: CancellationToken) {
        self.0.run(stop).await;
    }
}

impl<T: Target> std::fmt::Debug for Mirror<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mirror")
            .field("config", &self.0.config)
            .field("cluster_id", &self.0.cluster_id)
            .finish_non_exhaustive()
    }
}

/// The state of the control loop.
struct Control {
    common: Arc<Common>,
    config: MirrorConfig,
    cluster_id: String,
    /// The cluster that is written to.
    target_id: String,
    topics: BTreeMap<TopicName, Topic>,
    leaders: Leaders,
    /// The topics whose copies are older than their ids, which an upgrade of Kafka has assigned.
    copied_without_id: BTreeSet<TopicName>,
    work: JoinSet<News>,
    follow_permits: Arc<Semaphore>,
    /// By leader.
    place_permits: BTreeMap<i32, Arc<Semaphore>>,
    crew: Crew,
    tickets: u64,
    /// The last source failure that was logged.
    failing: Option<String>,
}

impl Control {
    async fn new(
        client: Client,
        target: Box<dyn AnyTarget>,
        mut config: MirrorConfig,
        board: &Arc<Board>,
    ) -> Result<Self, Error> {
        config.follow_log_start &= target.keeps_offsets();
        let cluster = client.cluster().await?;
        let cluster_id = cluster.cluster_id.ok_or(Error::NoClusterId)?;
        let target_id = target.cluster_id();
        if cluster_id == target_id {
            return Err(Error::SameCluster { cluster_id });
        }
        Box::pin(client.warn_of_hidden(Listing::Topics, config.selection.patterns())).await?;
        let common = Arc::new(Common {
            client,
            target,
            board: Arc::clone(board),
            refresh: Notify::new(),
            returned: Hand::default(),
            follow_log_start: config.follow_log_start,
            start: config.start,
            budget: Budget::new(config.max_bytes_per_second),
        });
        Ok(Self {
            crew: Crew::new(&common),
            common,
            config,
            cluster_id,
            target_id,
            topics: BTreeMap::new(),
            leaders: BTreeMap::new(),
            copied_without_id: BTreeSet::new(),
            work: JoinSet::new(),
            follow_permits: Arc::new(Semaphore::new(FOLLOWED_AT_A_TIME)),
            place_permits: BTreeMap::new(),
            tickets: 0,
            failing: None,
        })
    }

    fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (common, wanted) = (Arc::clone(&self.common), self.config.sync_groups.clone());
            let interval = self.config.refresh_interval;
            let groups = groups::keep_in_step(&common, &wanted, interval);
            let lag = lag::keep_known(&common, interval);
            tokio::join!(
                self.copy(stop.clone()),
                stop.run_until_cancelled(groups),
                stop.run_until_cancelled(lag)
            );
        })
    }

    async fn copy(mut self, stop: CancellationToken) {
        let common = Arc::clone(&self.common);
        // The time of the next source refresh; `None` while one is running.
        let mut next_look = Some(Instant::now());
        let mut ticks = tokio::time::interval(PAUSE.min(self.config.refresh_interval));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut regular = Instant::now();
        loop {
            let due = next_look;
            let look = async move {
                match due {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                Some(done) = self.work.join_next() => match done {
                    Ok(News::Looked(looked)) => {
                        let next = regular.max(Instant::now() + GATHER);
                        next_look = Some(next);
                        self.looked(looked);
                    }
                    Ok(news) => self.happened(news),
                    Err(error) => {
                        error!(%error, "a mirror task failed; restarting it");
                        let refresh = Instant::now() + self.config.refresh_interval;
                        next_look = next_look.or(Some(refresh));
                        self.reset_pending();
                    }
                },
                () = common.returned.rung() => self.take_back(),
                failed = self.crew.ended() => if let Some(node_id) = failed {
                    self.lost(node_id);
                },
                () = common.refresh.notified(), if next_look.is_some() => {
                    next_look = next_look.min(Some(Instant::now() + GATHER));
                }
                () = look => {
                    next_look = None;
                    let is_regular = regular <= Instant::now();
                    if is_regular {
                        regular = Instant::now() + self.config.refresh_interval;
                    }
                    self.look(is_regular);
                }
                _ = ticks.tick() => self.send_out_all(),
            }
        }
        self.work.shutdown().await;
        self.crew.stop().await;
    }

    fn happened(&mut self, news: News) {
        let name = match news {
            // The loop schedules the next refresh.
            News::Looked(_) => return,
            News::CopiedWithoutId(topic) => {
                self.copied_without_id.insert(topic);
                return self.common.refresh.notify_one();
            }
            News::Followed {
                topic,
                topic_id,
                outcome,
            } => {
                self.followed(&topic, topic_id, outcome);
                topic
            }
            News::Placed {
                topic,
                topic_id,
                placed,
            } => {
                for placed in placed {
                    self.placed(&topic, topic_id, placed);
                }
                topic
            }
        };
        self.send_out(&name);
    }

    /// Handles the target's response for a topic.
    fn followed(
        &mut self,
        name: &TopicName,
        topic_id: TopicId,
        outcome: Result<Followed<Partition>, TargetError>,
    ) {
        let refresh = self.config.refresh_interval;
        let topic = self.topics.get_mut(name);
        let Some(topic) = topic.filter(|topic| topic.topic_id == topic_id) else {
            return;
        };
        topic.is_following = false;
        // A refused topic may be a copy from the target that is only marked as such a moment later.
        topic.is_no_circle |= matches!(
            outcome,
            Ok(_) | Err(TargetError::Paused(_) | TargetError::Promoted(_))
        );
        let Followed {
            partitions,
            is_new,
            left_out,
        } = match outcome {
            Ok(followed) => followed,
            Err(error) => {
                topic.again.after(error.is_retriable(), refresh);
                topic.is_due |= error.is_retriable();
                not_copied(&self.common.board, &self.crew, name, topic, &error.into());
                return;
            }
        };
        topic.again = Again::now();
        if topic.logged_reason.take().is_some() {
            info!(topic = %name, "resumed copying the topic");
        }
        if topic.logged_settings != left_out {
            if !left_out.is_empty() {
                let settings = left_out.join("; ");
                warn!(topic = %name, settings, "some source settings are not applied to the copy");
            }
            topic.logged_settings = left_out;
        }
        let mut begun = 0;
        for ((partition, slot), to) in topic.numbered().zip(partitions) {
            let place = self.common.board.place(name, partition);
            match to {
                Ok(to) => {
                    if slot.begun(to, is_new) {
                        begun += 1;
                        self.crew.recall(slot);
                        note_begun(&place);
                    }
                }
                Err(error) => {
                    slot.to = None;
                    self.crew.recall(slot);
                    place.turn(State::from(&Halt::Target(error)));
                }
            }
        }
        if begun > 0 {
            info!(topic = %name, partitions = begun, "copying a topic");
        }
    }

    /// Handles the result of a partition lookup.
    fn placed(&mut self, name: &TopicName, topic_id: TopicId, placed: Placed) {
        let refresh = self.config.refresh_interval;
        let Some(topic) = self.topics.get_mut(name) else {
            // The lookup put the topic back on the board.
            self.common.board.forget(name);
            return;
        };
        if topic.topic_id != topic_id {
            let partitions = topic.slots.len();
            self.common.board.forget_from(name, partitions);
            return;
        }
        let Placed { wanted, outcome } = placed;
        let Some(slot) = topic.slot(wanted.partition) else {
            return;
        };
        let leader = match &slot.phase {
            Phase::Placing { ticket, leader } if *ticket == wanted.ticket => *leader,
            // A newer lookup has superseded this one.
            Phase::Placing { .. } | Phase::Idle | Phase::Followed(_) => return,
        };
        slot.phase = Phase::Idle;
        if slot.to.as_ref() != Some(&wanted.to) {
            return;
        }
        match outcome {
            Ok(copy) => {
                slot.is_new = false;
                slot.phase = Phase::Followed(Handed {
                    ticket: copy.ticket,
                    leader,
                    position: copy.position,
                    recalled: copy.recalled.clone(),
                });
                self.crew.give(leader.node_id, copy);
            }
            Err(halt) => {
                if halt.is_gone() {
                    slot.to = None;
                    topic.is_due = true;
                } else {
                    slot.again.after(halt.is_retriable(), refresh);
                    let place = self.common.board.place(name, wanted.partition);
                    place.turn(State::from(&halt));
                }
            }
        }
    }

    /// Collects the copies that followers have returned.
    fn take_back(&mut self) {
        let refresh = self.config.refresh_interval;
        for copy in self.common.returned.take() {
            let Some(topic) = self.topics.get_mut(&copy.topic) else {
                continue;
            };
            let Some(slot) = topic.slot(copy.partition) else {
                continue;
            };
            let Phase::Followed(handed) = &slot.phase else {
                continue;
            };
            if handed.ticket != copy.ticket {
                continue;
            }
            if copy.position > handed.position {
                slot.again = Again::now();
            }
            slot.phase = Phase::Idle;
            match copy.leaves {
                // Recalled.
                None if slot.to.is_some() => {
                    copy.place.turn_quietly(State::Beginning);
                }
                None => {}
                Some(Leave::Stopped) => slot.again.after(false, refresh),
                Some(Leave::Lost) => slot.again.after(true, refresh),
                Some(Leave::Gone) => {
                    slot.to = None;
                    topic.is_due = true;
                }
            }
            self.send_out(&copy.topic);
        }
    }

    /// Resets all pending work after an unidentified task has failed.
    fn reset_pending(&mut self) {
        for topic in self.topics.values_mut() {
            topic.is_due |= std::mem::take(&mut topic.is_following);
            for slot in &mut topic.slots {
                if matches!(slot.phase, Phase::Placing { .. }) {
                    slot.phase = Phase::Idle;
                    slot.again.after(true, self.config.refresh_interval);
                }
            }
        }
    }

    /// Handles a failed follower, whose copies were dropped with it.
    fn lost(&mut self, node_id: i32) {
        for topic in self.topics.values_mut() {
            for slot in &mut topic.slots {
                if matches!(&slot.phase, Phase::Followed(handed) if handed.leader.node_id == node_id)
                {
                    slot.phase = Phase::Idle;
                    slot.again.after(true, self.config.refresh_interval);
                }
            }
        }
    }

    fn send_out_all(&mut self) {
        let names: Vec<TopicName> = self.topics.keys().cloned().collect();
        for name in names {
            self.send_out(&name);
        }
    }

    /// Starts the work that is due for a topic.
    fn send_out(&mut self, name: &TopicName) {
        self.follow_topic(name);
        self.place_partitions(name);
    }

    /// Asks the target to create or describe the topic, if that is due.
    fn follow_topic(&mut self, name: &TopicName) {
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        if topic.is_due && !topic.is_following && topic.again.is_due() && topic.is_described {
            topic.is_due = false;
            topic.is_following = true;
            let source = SourceTopic {
                name: name.clone(),
                topic_id: topic.topic_id,
                cluster_id: self.cluster_id.clone(),
                partitions: topic.slots.len(),
                settings: topic.settings.clone(),
            };
            let (common, permits) = (Arc::clone(&self.common), Arc::clone(&self.follow_permits));
            let is_no_circle = topic.is_no_circle;
            self.work.spawn(async move {
                let _permit = permits.acquire().await;
                let (topic, topic_id) = (source.name.clone(), source.topic_id);
                let derived = TopicId::derived(&source.cluster_id, &topic);
                let outcome = follow(&common, source, is_no_circle).await;
                if matches!(outcome, Err(TargetError::Refused(_)))
                    && topic_id != derived
                    && common.target.id_of_copy(&topic).await == Ok(Some(derived))
                {
                    return News::CopiedWithoutId(topic);
                }
                News::Followed {
                    topic,
                    topic_id,
                    outcome,
                }
            });
        }
    }

    /// Looks up unassigned partitions, and recalls partitions whose leader changed.
    fn place_partitions(&mut self, name: &TopicName) {
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        let mut by_node: BTreeMap<i32, Vec<Wanted>> = BTreeMap::new();
        let topic_id = topic.topic_id;
        for (partition, slot) in topic.numbered() {
            let leader = self.leaders.get(&(name.clone(), partition));
            let Some(&leader) = leader else {
                no_leader(&self.common.board, name, partition, slot);
                continue;
            };
            let begins = match &slot.phase {
                Phase::Idle => slot.again.is_due(),
                Phase::Placing { leader: asked, .. } => *asked != leader,
                Phase::Followed(handed) if handed.leader != leader => {
                    self.crew.recall(slot);
                    false
                }
                Phase::Followed(_) => false,
            };
            let Some(to) = slot.to.clone().filter(|_| begins) else {
                continue;
            };
            self.tickets += 1;
            let ticket = self.tickets;
            slot.phase = Phase::Placing { ticket, leader };
            let wanted = Wanted {
                partition,
                to,
                is_new: slot.is_new,
                leader,
                ticket,
            };
            by_node.entry(leader.node_id).or_default().push(wanted);
        }
        for (node_id, wanted) in by_node {
            let new = || Arc::new(Semaphore::new(PLACED_AT_A_TIME));
            let permits = Arc::clone(self.place_permits.entry(node_id).or_insert_with(new));
            let common = Arc::clone(&self.common);
            let topic = name.clone();
            self.work.spawn(async move {
                let _permit = permits.acquire().await;
                News::Placed {
                    placed: begin::place(&common, &topic, topic_id, wanted).await,
                    topic,
                    topic_id,
                }
            });
        }
    }
}

/// Follows a topic at the target. The first call checks that the topic did not originate there.
async fn follow(
    common: &Common,
    topic: SourceTopic,
    is_no_circle: bool,
) -> Result<Followed<Partition>, TargetError> {
    if !is_no_circle {
        let target_id = common.target.cluster_id();
        refuse_circles(&common.client, &target_id, &topic.name, topic.partitions).await?;
    }
    common.target.follow(topic).await
}

/// Records that a partition has a new copy.
fn note_begun(place: &crate::board::Place) {
    place.turn_quietly(State::Beginning);
    place.note(|status| {
        status.forget_offsets();
        status.begun_at = Instant::now();
    });
}

fn no_leader(board: &Board, name: &TopicName, partition: i32, slot: &Slot) {
    if matches!(slot.phase, Phase::Idle) && slot.to.is_some() && slot.again.is_due() {
        let reason = "the partition currently has no leader at the source".to_owned();
        board
            .place(name, partition)
            .turn(State::Retrying { reason });
    }
}

/// Halts all partitions of a topic, with one log line.
fn not_copied(board: &Board, crew: &Crew, name: &TopicName, topic: &mut Topic, halt: &Halt) {
    log_halt(name, &mut topic.logged_reason, halt);
    for (partition, slot) in topic.numbered() {
        slot.to = None;
        crew.recall(slot);
        board.place(name, partition).turn_quietly(State::from(halt));
    }
    if let Halt::Target(TargetError::Circle) = halt {
        // No action is needed: mirrors in opposite directions see each other's copies.
        board.forget(name);
    }
}

/// Logs the reason that a topic is not copied, unless it is unchanged.
fn log_halt(name: &TopicName, logged_reason: &mut Option<String>, halt: &Halt) {
    let reason = halt.to_string();
    if logged_reason.as_ref() == Some(&reason) {
        return;
    }
    if let Halt::Target(TargetError::Paused(_) | TargetError::Promoted(_)) = halt {
        info!(topic = %name, reason, "skipping a paused or promoted topic");
    } else {
        warn!(topic = %name, reason, "cannot copy a topic");
    }
    *logged_reason = Some(reason);
}
