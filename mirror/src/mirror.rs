//! The mirror's control loop: tracks topics and leaders, and assigns partitions to fetchers.
//!
//! One loop makes all decisions and waits only for events. Slow work runs in concurrent tasks: refreshing
//! source metadata, following a topic at the target, resolving one leader's positions, and copying.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_client::manage::Listing;
use broker_client::protocol::ids::{TopicId, TopicName};
use futures::future::BoxFuture;
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::config::MirrorConfig;
use crate::context::MirrorContext;
use crate::discovery::SourceMetadata;
use crate::dyn_target::{AnyTarget, TargetPartition};
use crate::error::{Error, PartitionError};
use crate::fetcher::RETRY_BACKOFF;
use crate::fetcher_manager::FetcherManager;
use crate::follow::FollowRequest;
use crate::mailbox::Mailbox;
use crate::orphans::OrphanWatch;
use crate::partition::ReleaseReason;
use crate::positions::{self, PositionRequest, ResolvedPosition};
use crate::rate_limit::RateLimit;
use crate::status::{Board, State};
use crate::target::{Followed, SourceTopic, Target, TargetError};
use crate::topic::{Assignment, Leader, PartitionPhase, PartitionSlot, RetrySchedule, TopicState};
use crate::{freshness, groups, lag};

mod source;

/// Topics that are followed at the target at a time.
const MAX_CONCURRENT_TOPICS: usize = 32;
/// Concurrent topic lookups per leader, so that an unresponsive leader does not delay the others.
const MAX_CONCURRENT_LOOKUPS: usize = 16;
/// A delay that combines successive leader changes into one refresh.
const REFRESH_DEBOUNCE: Duration = Duration::from_millis(200);

/// The leader of each partition.
type Leaders = BTreeMap<(TopicName, i32), Leader>;

enum Event {
    Metadata(broker_client::Result<SourceMetadata>),
    Followed {
        topic: TopicName,
        topic_id: TopicId,
        outcome: Result<Followed<TargetPartition>, TargetError>,
    },
    /// The topic has an id, but its copy has the derived one.
    CopiedWithoutId(TopicName),
    Placed {
        topic: TopicName,
        topic_id: TopicId,
        placed: Vec<ResolvedPosition>,
    },
}

/// Copies topics of one cluster into a target.
pub struct Mirror<T: Target>(ControlLoop, PhantomData<fn() -> T>);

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
        let control = ControlLoop::new(client, Box::new(Arc::new(target)), config, board).await?;
        Ok(Self(control, PhantomData))
    }

    /// Gives the copies this age limit and no size limit, instead of their sources' limits. It needs
    /// [`MirrorConfig::sync_configs`] without [`MirrorConfig::follow_log_start`].
    #[must_use]
    pub const fn with_retention(mut self, retention: Option<Duration>) -> Self {
        self.0.retention = retention;
        self
    }

    /// Declares that other mirrors stand by for this one. It then never shortens the retention that it finds on a copy.
    #[must_use]
    pub const fn with_standby(mut self, has_standby: bool) -> Self {
        self.0.has_standby = has_standby;
        self
    }

    /// Returns the id of the source cluster.
    #[must_use]
    pub fn source_id(&self) -> &str {
        &self.0.cluster_id
    }

    /// Returns a function that tells, also while the mirror runs, whether [another has taken over](Target::is_fenced).
    pub fn fence_probe(&self) -> impl Fn() -> bool + use<T> {
        let context = Arc::clone(&self.0.context);
        move || context.target.is_fenced()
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

struct ControlLoop {
    context: Arc<MirrorContext>,
    config: MirrorConfig,
    retention: Option<Duration>,
    has_standby: bool,
    cluster_id: String,
    /// The cluster that is written to.
    target_id: String,
    topics: BTreeMap<TopicName, TopicState>,
    leaders: Leaders,
    /// The topics whose copies are older than their ids, which an upgrade of Kafka has assigned.
    copied_without_id: BTreeSet<TopicName>,
    work: JoinSet<Event>,
    follow_permits: Arc<Semaphore>,
    /// By leader.
    lookup_permits: BTreeMap<i32, Arc<Semaphore>>,
    fetchers: FetcherManager,
    generations: u64,
    /// The last source failure that was logged.
    failing: Option<String>,
}

impl ControlLoop {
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
        let context = Arc::new(MirrorContext {
            client,
            target,
            board: Arc::clone(board),
            refresh: Notify::new(),
            returned: Mailbox::default(),
            follow_log_start: config.follow_log_start,
            start: config.start,
            rate_limit: RateLimit::new(config.max_bytes_per_second),
            failed_comparisons: Mutex::default(),
        });
        Ok(Self {
            fetchers: FetcherManager::new(&context),
            context,
            config,
            cluster_id,
            target_id,
            topics: BTreeMap::new(),
            leaders: BTreeMap::new(),
            copied_without_id: BTreeSet::new(),
            work: JoinSet::new(),
            follow_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_TOPICS)),
            lookup_permits: BTreeMap::new(),
            retention: None,
            has_standby: false,
            generations: 0,
            failing: None,
        })
    }

    fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (context, wanted) = (Arc::clone(&self.context), self.config.sync_groups.clone());
            let interval = self.config.refresh_interval;
            let groups = groups::run_sync(&context, &wanted, interval);
            let lag = lag::poll_source_ends(&context, interval);
            let freshness = async {
                if context.target.keeps_offsets() {
                    freshness::report_source_ends(&context, interval / 2).await;
                }
            };
            let orphans = OrphanWatch::new(&context, self.config.clone(), self.cluster_id.clone());
            tokio::join!(
                self.copy(stop.clone()),
                stop.run_until_cancelled(orphans.run()),
                stop.run_until_cancelled(freshness),
                stop.run_until_cancelled(groups),
                stop.run_until_cancelled(lag)
            );
        })
    }

    async fn copy(mut self, stop: CancellationToken) {
        let context = Arc::clone(&self.context);
        // The time of the next source refresh; `None` while one is running.
        let mut next_refresh = Some(Instant::now());
        let mut ticks = tokio::time::interval(RETRY_BACKOFF.min(self.config.refresh_interval));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut regular = Instant::now();
        loop {
            let due = next_refresh;
            let look = async move {
                match due {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                Some(done) = self.work.join_next() => match done {
                    Ok(Event::Metadata(looked)) => {
                        let next = regular.max(Instant::now() + REFRESH_DEBOUNCE);
                        next_refresh = Some(next);
                        self.handle_metadata(looked);
                    }
                    Ok(event) => self.handle_event(event),
                    Err(error) => {
                        error!(%error, "a mirror task failed; restarting it");
                        let refresh = Instant::now() + self.config.refresh_interval;
                        next_refresh = next_refresh.or(Some(refresh));
                        self.reset_pending();
                    }
                },
                () = context.returned.notified() => self.collect_released(),
                failed = self.fetchers.ended() => if let Some(node_id) = failed {
                    self.lost(node_id);
                },
                () = context.refresh.notified(), if next_refresh.is_some() => {
                    next_refresh = next_refresh.min(Some(Instant::now() + REFRESH_DEBOUNCE));
                }
                () = look => {
                    next_refresh = None;
                    let is_regular = regular <= Instant::now();
                    if is_regular {
                        regular = Instant::now() + self.config.refresh_interval;
                    }
                    self.discover(is_regular);
                }
                _ = ticks.tick() => self.assign_all(),
            }
        }
        self.work.shutdown().await;
        self.fetchers.stop().await;
    }

    fn handle_event(&mut self, event: Event) {
        let name = match event {
            // The loop schedules the next refresh.
            Event::Metadata(_) => return,
            Event::CopiedWithoutId(topic) => {
                self.copied_without_id.insert(topic);
                return self.context.refresh.notify_one();
            }
            Event::Followed {
                topic,
                topic_id,
                outcome,
            } => {
                self.followed(&topic, topic_id, outcome);
                topic
            }
            Event::Placed {
                topic,
                topic_id,
                placed,
            } => {
                for placed in placed {
                    self.handle_position(&topic, topic_id, placed);
                }
                topic
            }
        };
        self.assign(&name);
    }

    /// Handles the target's response for a topic.
    fn followed(
        &mut self,
        name: &TopicName,
        topic_id: TopicId,
        outcome: Result<Followed<TargetPartition>, TargetError>,
    ) {
        let refresh = self.config.refresh_interval;
        let topic = self.topics.get_mut(name);
        let Some(topic) = topic.filter(|topic| topic.topic_id == topic_id) else {
            return;
        };
        topic.is_following = false;
        // A refused topic may be a copy from the target that is only marked as such a moment later.
        topic.cycle_checked |= matches!(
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
                not_copied(
                    &self.context.board,
                    &self.fetchers,
                    name,
                    topic,
                    &error.into(),
                );
                return;
            }
        };
        topic.again = RetrySchedule::now();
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
            let place = self.context.board.place(name, partition);
            match to {
                Ok(to) => {
                    if slot.begun(to, is_new) {
                        begun += 1;
                        self.fetchers.recall(slot);
                        note_begun(&place);
                    }
                }
                Err(error) => {
                    slot.to = None;
                    self.fetchers.recall(slot);
                    place.set_state(State::from(&PartitionError::Target(error)));
                }
            }
        }
        if begun > 0 {
            info!(topic = %name, partitions = begun, "copying a topic");
        }
    }

    /// Handles the result of a partition lookup.
    fn handle_position(&mut self, name: &TopicName, topic_id: TopicId, placed: ResolvedPosition) {
        let refresh = self.config.refresh_interval;
        let Some(topic) = self.topics.get_mut(name) else {
            // The lookup recreated the topic's status entries.
            self.context.board.forget(name);
            return;
        };
        if topic.topic_id != topic_id {
            let partitions = topic.slots.len();
            self.context.board.forget_from(name, partitions);
            return;
        }
        let ResolvedPosition { wanted, outcome } = placed;
        let Some(slot) = topic.slot(wanted.partition) else {
            return;
        };
        let leader = match &slot.phase {
            PartitionPhase::Resolving { generation, leader }
                if *generation == wanted.generation =>
            {
                *leader
            }
            // A newer lookup has superseded this one.
            PartitionPhase::Resolving { .. }
            | PartitionPhase::Idle
            | PartitionPhase::Followed(_) => {
                return;
            }
        };
        slot.phase = PartitionPhase::Idle;
        if slot.to.as_ref() != Some(&wanted.to) {
            return;
        }
        match outcome {
            Ok(copy) => {
                slot.is_new = false;
                slot.phase = PartitionPhase::Followed(Assignment {
                    generation: copy.generation,
                    leader,
                    position: copy.position,
                    recalled: copy.recalled.clone(),
                });
                self.fetchers.give(leader.node_id, copy);
            }
            Err(halt) => {
                if halt.is_gone() {
                    slot.to = None;
                    topic.is_due = true;
                } else {
                    slot.again.after(halt.is_retriable(), refresh);
                    let place = self.context.board.place(name, wanted.partition);
                    place.set_state(State::from(&halt));
                }
            }
        }
    }

    /// Collects the copies that fetchers have returned.
    fn collect_released(&mut self) {
        let refresh = self.config.refresh_interval;
        for copy in self.context.returned.take() {
            let Some(topic) = self.topics.get_mut(&copy.topic) else {
                continue;
            };
            let Some(slot) = topic.slot(copy.partition) else {
                continue;
            };
            let PartitionPhase::Followed(handed) = &slot.phase else {
                continue;
            };
            if handed.generation != copy.generation {
                continue;
            }
            if copy.position > handed.position {
                slot.again = RetrySchedule::now();
            }
            slot.phase = PartitionPhase::Idle;
            match copy.leaves {
                // Recalled.
                None if slot.to.is_some() => {
                    copy.place.set_state_quietly(State::Beginning);
                }
                None => {}
                Some(ReleaseReason::Stopped) => slot.again.after(false, refresh),
                Some(ReleaseReason::Lost) => slot.again.after(true, refresh),
                Some(ReleaseReason::Gone) => {
                    slot.to = None;
                    topic.is_due = true;
                }
            }
            self.assign(&copy.topic);
        }
    }

    /// Resets all pending work after an unidentified task has failed.
    fn reset_pending(&mut self) {
        for topic in self.topics.values_mut() {
            topic.is_due |= std::mem::take(&mut topic.is_following);
            for slot in &mut topic.slots {
                if matches!(slot.phase, PartitionPhase::Resolving { .. }) {
                    slot.phase = PartitionPhase::Idle;
                    slot.again.after(true, self.config.refresh_interval);
                }
            }
        }
    }

    /// Handles a failed fetcher, whose copies were dropped with it.
    fn lost(&mut self, node_id: i32) {
        for topic in self.topics.values_mut() {
            for slot in &mut topic.slots {
                if matches!(&slot.phase, PartitionPhase::Followed(handed) if handed.leader.node_id == node_id)
                {
                    slot.phase = PartitionPhase::Idle;
                    slot.again.after(true, self.config.refresh_interval);
                }
            }
        }
    }

    fn assign_all(&mut self) {
        let names: Vec<TopicName> = self.topics.keys().cloned().collect();
        for name in names {
            self.assign(&name);
        }
    }

    /// Starts the work that is due for a topic.
    fn assign(&mut self, name: &TopicName) {
        self.follow_topic(name);
        self.request_positions(name);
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
            let (context, permits) = (Arc::clone(&self.context), Arc::clone(&self.follow_permits));
            let topic_id = topic.topic_id;
            let request = FollowRequest {
                topic: source,
                cycle_checked: topic.cycle_checked,
                is_elected: self.has_standby,
            };
            self.work.spawn(async move {
                let _permit = permits.acquire().await;
                let topic = request.topic.name.clone();
                let derived = TopicId::derived(&request.topic.cluster_id, &topic);
                let outcome = request.send(&context).await;
                if matches!(outcome, Err(TargetError::Refused(_)))
                    && topic_id != derived
                    && context.target.id_of_copy(&topic).await == Ok(Some(derived))
                {
                    return Event::CopiedWithoutId(topic);
                }
                Event::Followed {
                    topic,
                    topic_id,
                    outcome,
                }
            });
        }
    }

    /// Looks up unassigned partitions, and recalls partitions whose leader changed.
    fn request_positions(&mut self, name: &TopicName) {
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        let mut by_node: BTreeMap<i32, Vec<PositionRequest>> = BTreeMap::new();
        let topic_id = topic.topic_id;
        for (partition, slot) in topic.numbered() {
            let leader = self.leaders.get(&(name.clone(), partition));
            let Some(&leader) = leader else {
                no_leader(&self.context.board, name, partition, slot);
                continue;
            };
            let begins = match &slot.phase {
                PartitionPhase::Idle => slot.again.is_due(),
                PartitionPhase::Resolving { leader: asked, .. } => *asked != leader,
                PartitionPhase::Followed(handed) if handed.leader != leader => {
                    self.fetchers.recall(slot);
                    false
                }
                PartitionPhase::Followed(_) => false,
            };
            let Some(to) = slot.to.clone().filter(|_| begins) else {
                continue;
            };
            self.generations += 1;
            let generation = self.generations;
            slot.phase = PartitionPhase::Resolving { generation, leader };
            let wanted = PositionRequest {
                partition,
                to,
                is_new: slot.is_new,
                leader,
                generation,
            };
            by_node.entry(leader.node_id).or_default().push(wanted);
        }
        for (node_id, wanted) in by_node {
            let new = || Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS));
            let permits = Arc::clone(self.lookup_permits.entry(node_id).or_insert_with(new));
            let context = Arc::clone(&self.context);
            let topic = name.clone();
            self.work.spawn(async move {
                let _permit = permits.acquire().await;
                Event::Placed {
                    placed: positions::resolve_positions(&context, &topic, topic_id, wanted).await,
                    topic,
                    topic_id,
                }
            });
        }
    }
}

/// Records that a partition has a new copy.
fn note_begun(place: &crate::status::StatusHandle) {
    place.set_state_quietly(State::Beginning);
    place.note(|status| {
        status.forget_offsets();
        status.begun_at = Instant::now();
    });
}

fn no_leader(board: &Board, name: &TopicName, partition: i32, slot: &PartitionSlot) {
    if matches!(slot.phase, PartitionPhase::Idle) && slot.to.is_some() && slot.again.is_due() {
        let reason = "the partition currently has no leader at the source".to_owned();
        board
            .place(name, partition)
            .set_state(State::Retrying { reason });
    }
}

/// Halts all partitions of a topic, with one log line.
fn not_copied(
    board: &Board,
    fetchers: &FetcherManager,
    name: &TopicName,
    topic: &mut TopicState,
    halt: &PartitionError,
) {
    log_halt(name, &mut topic.logged_reason, halt);
    for (partition, slot) in topic.numbered() {
        slot.to = None;
        fetchers.recall(slot);
        board
            .place(name, partition)
            .set_state_quietly(State::from(halt));
    }
    if let PartitionError::Target(TargetError::Circle) = halt {
        // No action is needed: mirrors in opposite directions see each other's copies.
        board.forget(name);
    }
}

/// Logs the reason that a topic is not copied, unless it is unchanged.
fn log_halt(name: &TopicName, logged_reason: &mut Option<String>, halt: &PartitionError) {
    let reason = halt.to_string();
    if logged_reason.as_ref() == Some(&reason) {
        return;
    }
    if let PartitionError::Target(TargetError::Paused(_) | TargetError::Promoted(_)) = halt {
        info!(topic = %name, reason, "skipping a paused or promoted topic");
    } else {
        warn!(topic = %name, reason, "cannot copy a topic");
    }
    *logged_reason = Some(reason);
}
