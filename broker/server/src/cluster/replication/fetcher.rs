//! The follower's side of replication: a few connections to each leader fetch all partitions that it leads.
//!
//! ```text
//!  roles ─► lanes ─► Fetch ─► append, truncate or restart ─► next Fetch confirms the records
//! ```
//! `broker-follow` builds the requests. They belong to a fetch session, so they name only the partitions that changed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use broker_client::{Dialer, Peer};
use broker_common::causes::in_full;
use broker_follow::{Answer, Key, Lane, SMALL_LANE, Sink, Slot, record_bytes};
use broker_log::Visibility;
use broker_protocol::{
    ErrorCode,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{FetchPartition, ReplicaState},
    },
    record::{RecordBatch, batches},
};
use broker_replication::{BrokerId, EpochEnd, Life};
use bytes::Bytes;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::throttle::{PartitionFacts, Throttles};
use crate::{
    cluster::{
        member::{Member, isolation::IDLE_FETCH_WAIT},
        node::Node,
    },
    rate_limited::warn_rate_limited,
    replica::partition::{FetchPosition, Partition, PartitionError, Writer},
};

/// The size limit of a response, which its first batch may exceed.
const MAX_BYTES: i32 = 8 << 20;
/// The same for one partition.
pub(super) const PARTITION_MAX_BYTES: i32 = 2 << 20;
/// The usual wait of a fetch at the leader. It must stay well below the silence after which an isolated leader stops (R12).
const SHORT_WAIT: Duration = Duration::from_millis(500);
/// The most partitions for which one connection to a leader suffices.
const SINGLE_LANE_PARTITIONS: usize = 100;
/// The partitions of the first of several connections. They are few, because it fetches them all at least every
/// [`SHORT_WAIT`], to show that this broker still follows.
const FIRST_LANE_PARTITIONS: usize = 10;
/// The initial and the maximum backoff of a partition after an error.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// The time that a fetch gets to finish once the partitions have changed, and the pause after a failed connection.
const GRACE: Duration = Duration::from_millis(50);

/// Identifies a fetcher, which has one connection to a leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct FetcherKey {
    leader: BrokerId,
    address: String,
    /// The bytes per second for replicas that a reassignment is adding; 0 for no limit.
    rate: u64,
    /// Tells the connections to one leader apart.
    number: usize,
}

/// A partition and the leader epoch in which it is followed.
#[derive(Debug, Clone)]
struct FollowedPartition {
    key: Key,
    partition: Arc<Partition>,
    /// The leader epoch and log end of the next or the current fetch.
    from: FetchPosition,
    /// True if only flushed records may be confirmed.
    flushes: bool,
    /// True if consumers may read from this replica, which then needs each new high watermark at once.
    serves: bool,
}

impl PartialEq for FollowedPartition {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.partition, &other.partition)
            && (self.from.leader_epoch, self.flushes) == (other.from.leader_epoch, other.flushes)
    }
}

impl Sink for FollowedPartition {
    fn key(&self) -> Key {
        self.key
    }

    fn wanted(&self) -> Option<FetchPartition> {
        let offsets = self.partition.reader().offsets();
        Some(FetchPartition {
            partition: self.key.1,
            current_leader_epoch: self.from.leader_epoch,
            fetch_offset: self.from.position.end,
            last_fetched_epoch: self.from.position.last_epoch.unwrap_or(-1),
            log_start_offset: offsets.log_start,
            partition_max_bytes: PARTITION_MAX_BYTES,
            high_watermark: if self.serves {
                offsets.high_watermark
            } else {
                i64::MAX
            },
            ..FetchPartition::default()
        })
    }
}

/// Keeps one task for each [`FetcherKey`], until the future is dropped.
pub(crate) async fn run(node: &Arc<Node>, member: &Member, dialer: &Arc<Dialer>, me: Life) {
    let mut applied = member.applied();
    let mut lanes: BTreeMap<FetcherKey, watch::Sender<Arc<[FollowedPartition]>>> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        applied.mark_unchanged();
        let routes = routes(node, member, me);
        lanes.retain(|route, _| routes.contains_key(route));
        for (route, followed) in routes {
            if let Some(lane) = lanes.get(&route) {
                if **lane.borrow() != *followed {
                    lane.send_replace(followed.into());
                }
                continue;
            }
            let (sender, followed) = watch::channel(followed.into());
            let settings = member.settings();
            let fetcher = ReplicaFetcher {
                node: Arc::clone(node),
                route: route.clone(),
                me,
                fetch_timeout: SHORT_WAIT + settings.max_replica_lag,
                idle_wait: match route.number {
                    0 => SHORT_WAIT,
                    _ => (settings.max_replica_lag / 4).clamp(SHORT_WAIT, IDLE_FETCH_WAIT),
                },
            };
            tasks.spawn(fetcher.run(Arc::clone(dialer), followed));
            lanes.insert(route, sender);
        }
        while tasks.try_join_next().is_some() {}
        if applied.changed().await.is_err() {
            return;
        }
    }
}

fn routes(node: &Node, member: &Member, me: Life) -> BTreeMap<FetcherKey, Vec<FollowedPartition>> {
    let view = member.view();
    let mut routes: BTreeMap<(BrokerId, u64), Vec<FollowedPartition>> = BTreeMap::new();
    let settings = view.broker_settings();
    let throttles = if settings.is_empty() {
        Throttles::default()
    } else {
        Throttles::of(&view)
    };
    for topic in node.topics.all() {
        for partition in topic.online() {
            let Writer::Leader(leader) = partition.writer() else {
                continue;
            };
            let index = partition.id().partition;
            let rate = topic.stored(index).and_then(|stored| {
                let state = &stored.state;
                let is_added = state.adding.contains(&me.broker) && !state.isr.contains(&me);
                let of_move = [
                    topic.config.catch_up_rate,
                    member.settings().catch_up_rate.as_u64(),
                ]
                .into_iter()
                .find(|rate| is_added && *rate > 0);
                let facts = PartitionFacts {
                    settings: &topic.overrides,
                    index,
                    state,
                };
                of_move
                    .into_iter()
                    .chain(throttles.rate(&settings, facts, me.broker))
                    .min()
            });
            let followed = routes.entry((leader, rate.unwrap_or(0))).or_default();
            followed.push(FollowedPartition {
                key: (topic.topic_id, partition.id().partition),
                partition: Arc::clone(partition),
                from: FetchPosition {
                    leader_epoch: partition.leader_epoch(),
                    position: partition.position(),
                },
                flushes: topic.config.log.visibility == Visibility::Flushed,
                serves: member.settings().rack.is_some(),
            });
        }
    }
    let mut lanes = BTreeMap::new();
    for ((leader, rate), followed) in routes {
        let Some(address) = member.address_of(&view, leader) else {
            continue;
        };
        let (first, others) = followed.split_at(match followed.len() {
            // Each lane would take the whole rate.
            all if rate > 0 => all,
            all @ ..=SINGLE_LANE_PARTITIONS => all,
            _ => FIRST_LANE_PARTITIONS,
        });
        for (number, some) in [first]
            .into_iter()
            .chain(others.chunks(SMALL_LANE))
            .enumerate()
        {
            lanes.insert(
                FetcherKey {
                    leader,
                    address: address.clone(),
                    rate,
                    number,
                },
                some.to_vec(),
            );
        }
    }
    lanes
}

/// The task that fetches the partitions of one [`FetcherKey`].
struct ReplicaFetcher {
    node: Arc<Node>,
    route: FetcherKey,
    me: Life,
    /// The time limit of a fetch.
    fetch_timeout: Duration,
    /// The wait while all records are committed. It is short enough that the leader does not take it for lag.
    idle_wait: Duration,
}

impl ReplicaFetcher {
    /// Fetches until this fetcher is removed.
    async fn run(
        self,
        dialer: Arc<Dialer>,
        mut changes: watch::Receiver<Arc<[FollowedPartition]>>,
    ) {
        let (mut lane, mut peer) = (Lane::new(true), None);
        changes.mark_changed();
        while let Ok(changed) = changes.has_changed() {
            if changed {
                lane.remove(|_| true);
                for followed in changes.borrow_and_update().iter() {
                    lane.insert(followed.clone());
                }
            }
            // The time is read first, so that no pause after a failed flush ends before the request.
            let now = Instant::now();
            self.take_positions(&mut lane).await;
            // A new high watermark ends no wait, so the wait is short while one is due.
            let is_idle = lane.slots().all(|slot| {
                let offsets = slot.sink.partition.reader().offsets();
                offsets.high_watermark == offsets.log_end
            });
            let longest = if is_idle { self.idle_wait } else { SHORT_WAIT };
            let max_wait = lane
                .resumes_at()
                .map_or(longest, |end| longest.min(end - now));
            let mut waiting = changes.clone();
            let outdated = async {
                drop(waiting.changed().await);
                sleep(GRACE).await;
            };
            let Some(request) = lane.request(self.request(max_wait), now) else {
                drop(tokio::time::timeout(max_wait, outdated).await);
                continue;
            };
            let fetched = tokio::select! {
                fetched = self.fetch(&dialer, peer.take(), request) => fetched,
                // A leader answers one request of a connection at a time, so the next fetch needs a new connection.
                () = outdated => continue,
            };
            match fetched {
                Ok((connection, response)) => {
                    peer = Some(connection);
                    self.take(&mut lane, response).await;
                }
                Err(error) => {
                    let FetcherKey {
                        leader, address, ..
                    } = &self.route;
                    warn_rate_limited!(
                        leader,
                        address,
                        error = in_full(&error),
                        "cannot fetch from a leader, retrying"
                    );
                    sleep(GRACE).await;
                }
            }
        }
    }

    async fn fetch(
        &self,
        dialer: &Dialer,
        peer: Option<Peer>,
        request: FetchRequest,
    ) -> broker_client::Result<(Peer, FetchResponse)> {
        let peer = match peer {
            Some(peer) => peer,
            None => dialer.dial(&self.route.address).await?,
        };
        let response = peer.call(request, self.fetch_timeout).await?;
        Ok((peer, response))
    }

    /// Reads the positions that the next fetch confirms. Flushes the logs that need it, and pauses those that fail.
    async fn take_positions(&self, lane: &mut Lane<FollowedPartition>) {
        for slot in lane.slots() {
            let one = &mut slot.sink;
            one.from.position = one.partition.position();
            if one.flushes {
                let (end, now) = (one.from.position.end, self.node.clock.monotonic());
                if let Err(error) = one.partition.flush_to(&self.node.pool, end, now).await {
                    self.pause(slot, &error.message());
                }
            }
        }
    }

    fn pause(&self, slot: &mut Slot<FollowedPartition>, cause: &str) {
        // A leader often learns of its role a moment after its followers.
        if slot.back_off(BACKOFF) == BACKOFF.1 {
            let (partition, leader) = (slot.sink.partition.id(), self.route.leader);
            warn_rate_limited!(%partition, leader, error = cause, "cannot replicate, retrying");
        }
    }

    /// Returns a request without partitions.
    fn request(&self, max_wait: Duration) -> FetchRequest {
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.me.broker,
                replica_epoch: self.me.epoch,
            },
            max_wait_ms: i32::try_from(max_wait.as_millis())
                .unwrap_or(i32::MAX)
                .max(1),
            min_bytes: 1,
            max_bytes: if self.route.rate > 0 {
                PARTITION_MAX_BYTES
            } else {
                MAX_BYTES
            },
            ..FetchRequest::default()
        }
    }

    /// Applies a response, pauses the partitions that failed, and keeps to the throttle.
    async fn take(&self, lane: &mut Lane<FollowedPartition>, response: FetchResponse) {
        let bytes = record_bytes(&response) as u64;
        if let Some(code) = lane.receive(response) {
            let leader = self.route.leader;
            warn_rate_limited!(leader, %code, "a leader refused a fetch, retrying");
            return sleep(GRACE).await;
        }
        while let Some((slot, answer)) = lane.next_answer() {
            match apply(&self.node, &slot.sink.partition, slot.sink.from, answer).await {
                Ok(()) => slot.succeeded(),
                Err(cause) => self.pause(slot, &cause),
            }
        }
        if let Some(micros) = (bytes * 1_000_000).checked_div(self.route.rate) {
            sleep(Duration::from_micros(micros)).await;
        }
    }
}

/// Applies one partition's part of a response.
async fn apply(
    node: &Node,
    partition: &Arc<Partition>,
    from: FetchPosition,
    answer: Answer,
) -> Result<(), String> {
    let failed = |code: ErrorCode| Err(format!("the leader answers {code}"));
    let data = match answer {
        Answer::Batches(data) => data,
        Answer::Diverged(common) => {
            let (epoch, end) = (common.epoch, common.end_offset);
            let cut = move |log: &Partition| log.truncate_diverged(from, EpochEnd { epoch, end });
            return on_disk(node, partition, cut).await;
        }
        Answer::OutOfRange(start @ 0..) => {
            return on_disk(node, partition, move |log| log.start_again(from, start)).await;
        }
        Answer::OutOfRange(_) => return failed(ErrorCode::OffsetOutOfRange),
        Answer::Failed(code) => return failed(code),
    };
    let records = data.records.unwrap_or_default().into_bytes();
    if !records.is_empty() || data.high_watermark > partition.reader().offsets().high_watermark {
        append(node, partition, from, records, data.high_watermark).await?;
    }
    let (own, start) = (partition.reader().offsets(), data.log_start_offset);
    if start.min(own.high_watermark) > own.log_start {
        let from = FetchPosition {
            position: partition.position(),
            ..from
        };
        on_disk(node, partition, move |log| log.follow_start(from, start)).await?;
    }
    Ok(())
}

async fn append(
    node: &Node,
    partition: &Arc<Partition>,
    mut from: FetchPosition,
    records: Bytes,
    high_watermark: i64,
) -> Result<(), String> {
    let now = node.now();
    if !records.is_empty() {
        let taken = node.take_space(partition.id(), records.len(), now.monotonic);
        taken.map_err(|full| full.to_string())?;
        node.note_write(partition.id(), records.len(), || "replication".to_owned());
    }
    let batches: Result<Vec<RecordBatch>, _> = batches(records).collect();
    let batches = batches.map_err(|error| in_full(&error))?;
    // A leader that is deposed while it sends from its file may send what its successor wrote there.
    let epochs = from.position.last_epoch.unwrap_or(i32::MIN)..=from.leader_epoch;
    let mut stamped = batches
        .iter()
        .map(|batch| batch.header().partition_leader_epoch);
    if let Some(epoch) = stamped.find(|epoch| !epochs.contains(epoch)) {
        return Err(format!(
            "a batch has the leader epoch {epoch}, outside {epochs:?}"
        ));
    }
    // The leader's log may start in the middle of a batch.
    let first = batches.first().map(|batch| batch.header().base_offset);
    if let Some(first) =
        first.filter(|first| from.position.last_epoch.is_none() && *first < from.position.end)
    {
        on_disk(node, partition, move |log| log.start_again(from, first)).await?;
        from.position.end = first;
    }
    partition.settled().await;
    let copied = partition.copy(from, &batches, high_watermark, now);
    if copied.map_err(|error| error.message())? {
        let flushed = partition.flush_to(&node.pool, partition.position().end, now.monotonic);
        flushed.await.map_err(|error| error.message())?;
    }
    Ok(())
}

async fn on_disk(
    node: &Node,
    partition: &Arc<Partition>,
    change: impl FnOnce(&Partition) -> Result<(), PartitionError> + Send + 'static,
) -> Result<(), String> {
    let partition = Arc::clone(partition);
    let changed = node.pool.run(move || change(&partition)).await;
    let changed = changed.unwrap_or(Err(PartitionError::Poisoned));
    changed.map_err(|error| error.message())
}
