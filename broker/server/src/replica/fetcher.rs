//! The follower's side of replication: a few connections to each leader fetch all partitions that it leads.
//!
//! ```text
//!  roles ─► lanes ─► Fetch ─► append, cut or start again ─► next Fetch confirms the records
//! ```

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_client::{Dialer, Peer};
use broker_log::Visibility;
use broker_protocol::{
    ErrorCode,
    causes::in_full,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{FetchPartition, FetchTopic, PartitionData, ReplicaState},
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
use uuid::Uuid;

use super::partition::{Copied, Partition, Unavailable, Writer};
use crate::{cluster::member::Member, seldom::warn_seldom, shared::Shared};

/// The size limit of a response, which its first batch may exceed.
const MAX_BYTES: i32 = 8 << 20;
/// The same for one partition.
const PARTITION_MAX_BYTES: i32 = 2 << 20;
/// The most partitions of one connection. Their request stays below the size that needs the leader's request memory,
/// which the producers that wait for this follower may hold.
const LANE_PARTITIONS: usize = 800;
/// The longest wait of a fetch at the leader.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The first and the longest pause of a partition after an error.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// The time that a fetch gets to finish once the partitions have changed, and the pause after a failed connection.
const GRACE: Duration = Duration::from_millis(50);

/// One connection's share of the partitions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    leader: BrokerId,
    address: String,
    /// True for replicas that a reassignment is adding, which `catch_up_rate` limits.
    throttled: bool,
    /// Tells the connections to one leader apart.
    number: usize,
}

/// A partition and the leader epoch in which it is followed.
#[derive(Debug, Clone)]
struct Followed {
    topic_id: Uuid,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// True if only flushed records may be confirmed.
    flushes: bool,
}

impl PartialEq for Followed {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.partition, &other.partition)
            && (self.leader_epoch, self.flushes) == (other.leader_epoch, other.flushes)
    }
}

impl Followed {
    fn key(&self) -> Key {
        (self.topic_id, self.partition.id().partition)
    }
}

/// A topic id and a partition index.
type Key = (Uuid, i32);

/// The partitions of a request, each with its place in the lane and the terms of its fetch.
type Asked = HashMap<Key, (usize, Followed, Copied)>;

/// Keeps one task for each route, until the future is dropped.
pub(crate) async fn run(shared: &Arc<Shared>, member: &Member, dialer: &Arc<Dialer>, me: Life) {
    let mut applied = member.applied();
    let mut lanes: BTreeMap<Route, watch::Sender<Arc<[Followed]>>> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        applied.mark_unchanged();
        let routes = routes(shared, member, me);
        lanes.retain(|route, _| routes.contains_key(route));
        for (route, followed) in routes {
            if let Some(lane) = lanes.get(&route) {
                if **lane.borrow() != *followed {
                    lane.send_replace(followed.into());
                }
                continue;
            }
            let (sender, followed) = watch::channel(followed.into());
            let lane = Lane {
                shared: Arc::clone(shared),
                route: route.clone(),
                me,
                paused: HashMap::new(),
                turn: 0,
            };
            tasks.spawn(lane.run(Arc::clone(dialer), followed));
            lanes.insert(route, sender);
        }
        while tasks.try_join_next().is_some() {}
        if applied.changed().await.is_err() {
            return;
        }
    }
}

fn routes(shared: &Shared, member: &Member, me: Life) -> BTreeMap<Route, Vec<Followed>> {
    let view = member.view();
    let throttles = member.settings().catch_up_rate.as_u64() > 0;
    let mut routes: BTreeMap<(BrokerId, bool), Vec<Followed>> = BTreeMap::new();
    for topic in shared.topics.all() {
        for partition in topic.online() {
            let Writer::Leader(leader) = partition.writer() else {
                continue;
            };
            let catches_up = topic
                .stored(partition.id().partition)
                .is_some_and(|stored| {
                    stored.state.adding.contains(&me.broker) && !stored.state.isr.contains(&me)
                });
            let followed = routes.entry((leader, throttles && catches_up)).or_default();
            followed.push(Followed {
                topic_id: topic.topic_id,
                partition: Arc::clone(partition),
                leader_epoch: partition.leader_epoch(),
                flushes: topic.config.log.visibility == Visibility::Flushed,
            });
        }
    }
    let mut lanes = BTreeMap::new();
    for ((leader, throttled), followed) in routes {
        let Some(address) = member.address_of(&view, leader) else {
            continue;
        };
        for (number, some) in followed.chunks(LANE_PARTITIONS).enumerate() {
            lanes.insert(
                Route {
                    leader,
                    address: address.clone(),
                    throttled,
                    number,
                },
                some.to_vec(),
            );
        }
    }
    lanes
}

/// The task of one route.
struct Lane {
    shared: Arc<Shared>,
    route: Route,
    me: Life,
    /// The partitions with a recent error: the end and the length of their pause.
    paused: HashMap<Key, (Instant, Duration)>,
    /// The place after the last partition with records. The next request begins there, so that none starves.
    turn: usize,
}

impl Lane {
    /// Fetches until the route is dropped.
    async fn run(mut self, dialer: Arc<Dialer>, mut changes: watch::Receiver<Arc<[Followed]>>) {
        let mut peer = None;
        while let Ok(changed) = changes.has_changed() {
            if changed {
                self.paused.clear();
            }
            let followed = Arc::clone(&changes.borrow_and_update());
            self.flush(&followed).await;
            let (request, asked) = self.request(&followed);
            let mut waiting = changes.clone();
            let outdated = async {
                drop(waiting.changed().await);
                sleep(GRACE).await;
            };
            if asked.is_empty() {
                drop(tokio::time::timeout(self.max_wait(), outdated).await);
                continue;
            }
            let fetched = tokio::select! {
                fetched = self.fetch(&dialer, peer.take(), request) => fetched,
                // A leader answers one request of a connection at a time, so the next fetch needs a new connection.
                () = outdated => continue,
            };
            match fetched {
                Ok((connection, response)) => {
                    peer = Some(connection);
                    self.take(response, &asked).await;
                }
                Err(error) => {
                    let Route {
                        leader, address, ..
                    } = &self.route;
                    warn_seldom!(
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
        let cluster = self.shared.config.cluster.as_ref();
        let patience = cluster.map_or(Duration::ZERO, |cluster| cluster.max_replica_lag);
        let response = peer.call(request, MAX_WAIT + patience).await?;
        Ok((peer, response))
    }

    /// Flushes the logs whose next fetch must confirm only flushed records, and pauses those that fail.
    async fn flush(&mut self, followed: &[Followed]) {
        for one in followed.iter().filter(|one| one.flushes) {
            let (end, now) = (one.partition.position().end, self.shared.clock.monotonic());
            if let Err(error) = one.partition.flush_to(&self.shared.pool, end, now).await {
                self.pause(one, &error.message());
            }
        }
    }

    fn pause(&mut self, followed: &Followed, cause: &str) {
        let (least, most) = BACKOFF;
        let pause = self
            .paused
            .get(&followed.key())
            .map_or(least, |(_, last)| most.min(*last * 2));
        self.paused
            .insert(followed.key(), (Instant::now() + pause, pause));
        // A leader often learns of its role a moment after its followers.
        if pause == most {
            let (partition, leader) = (followed.partition.id(), self.route.leader);
            warn_seldom!(%partition, leader, error = cause, "cannot replicate, retrying");
        }
    }

    /// Returns the time until a paused partition is due, at most [`MAX_WAIT`].
    fn max_wait(&self) -> Duration {
        let now = Instant::now();
        let ends = self.paused.values().map(|(end, _)| *end);
        let left = ends.filter(|end| *end > now).map(|end| end - now);
        left.fold(MAX_WAIT, Duration::min)
    }

    fn request(&self, followed: &[Followed]) -> (FetchRequest, Asked) {
        let (max_wait, now) = (self.max_wait(), Instant::now());
        // A follower that serves consumers needs each new high watermark at once.
        let cluster = self.shared.config.cluster.as_ref();
        let serves = cluster.is_some_and(|cluster| cluster.rack.is_some());

        let rotated = followed
            .iter()
            .enumerate()
            .cycle()
            .skip(self.turn)
            .take(followed.len());
        let is_due = |(_, one): &(usize, &Followed)| {
            self.paused
                .get(&one.key())
                .is_none_or(|(end, _)| *end <= now)
        };
        let (mut topics, mut asked) = (Vec::<FetchTopic>::new(), HashMap::new());
        for (place, one) in rotated.filter(is_due) {
            let (position, offsets) = (one.partition.position(), one.partition.reader().offsets());
            let wanted = FetchPartition {
                partition: one.partition.id().partition,
                current_leader_epoch: one.leader_epoch,
                fetch_offset: position.end,
                last_fetched_epoch: position.last_epoch.unwrap_or(-1),
                log_start_offset: offsets.log_start,
                partition_max_bytes: PARTITION_MAX_BYTES,
                high_watermark: if serves {
                    offsets.high_watermark
                } else {
                    i64::MAX
                },
                ..FetchPartition::default()
            };
            match topics
                .last_mut()
                .filter(|topic| topic.topic_id == one.topic_id)
            {
                Some(topic) => topic.partitions.push(wanted),
                None => topics.push(FetchTopic {
                    topic_id: one.topic_id,
                    partitions: vec![wanted],
                    ..FetchTopic::default()
                }),
            }
            let leader_epoch = one.leader_epoch;
            asked.insert(
                one.key(),
                (
                    place,
                    one.clone(),
                    Copied {
                        leader_epoch,
                        position,
                    },
                ),
            );
        }
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.me.broker,
                replica_epoch: self.me.epoch,
            },
            max_wait_ms: i32::try_from(max_wait.as_millis())
                .unwrap_or(i32::MAX)
                .max(1),
            min_bytes: 1,
            max_bytes: if self.route.throttled {
                PARTITION_MAX_BYTES
            } else {
                MAX_BYTES
            },
            topics,
            ..FetchRequest::default()
        };
        (request, asked)
    }

    /// Applies a response, pauses the partitions that failed, and keeps to the throttle.
    async fn take(&mut self, response: FetchResponse, asked: &Asked) {
        if response.responses.is_empty() {
            let (leader, code) = (self.route.leader, ErrorCode::from_i16(response.error_code));
            warn_seldom!(leader, %code, "a leader refused a fetch, retrying");
            return sleep(GRACE).await;
        }
        let mut bytes = 0;
        for topic in response.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let Some((place, followed, from)) = asked.get(&key) else {
                    continue;
                };
                let size = data.records.as_ref().map_or(0, |records| records.len());
                if size > 0 {
                    (bytes, self.turn) = (bytes + size, place + 1);
                }
                match apply(&self.shared, &followed.partition, *from, data).await {
                    Ok(()) => drop(self.paused.remove(&key)),
                    Err(cause) => self.pause(followed, &cause),
                }
            }
        }
        if let Some(cluster) = self
            .shared
            .config
            .cluster
            .as_ref()
            .filter(|_| self.route.throttled)
        {
            let micros = bytes as u64 * 1_000_000 / cluster.catch_up_rate.as_u64().max(1);
            sleep(Duration::from_micros(micros)).await;
        }
    }
}

/// Applies one partition's part of a response.
async fn apply(
    shared: &Shared,
    partition: &Arc<Partition>,
    from: Copied,
    data: PartitionData,
) -> Result<(), String> {
    let (start, common) = (data.log_start_offset, &data.diverging_epoch);
    let code = ErrorCode::from_i16(data.error_code);
    if code == ErrorCode::OffsetOutOfRange && start >= 0 {
        return on_disk(shared, partition, move |log| log.start_again(from, start)).await;
    }
    if code != ErrorCode::None {
        return Err(format!("the leader answers {code}"));
    }
    if common.epoch >= 0 {
        let (epoch, end) = (common.epoch, common.end_offset);
        let cut = move |log: &Partition| log.cut_back(from, EpochEnd { epoch, end });
        return on_disk(shared, partition, cut).await;
    }
    let records = data.records.unwrap_or_default().into_bytes();
    if !records.is_empty() || data.high_watermark > partition.reader().offsets().high_watermark {
        append(shared, partition, from, records, data.high_watermark).await?;
    }
    let own = partition.reader().offsets();
    if start.min(own.high_watermark) > own.log_start {
        let from = Copied {
            position: partition.position(),
            ..from
        };
        on_disk(shared, partition, move |log| log.follow_start(from, start)).await?;
    }
    Ok(())
}

async fn append(
    shared: &Shared,
    partition: &Arc<Partition>,
    mut from: Copied,
    records: Bytes,
    high_watermark: i64,
) -> Result<(), String> {
    let now = shared.now();
    if !records.is_empty() {
        let taken = shared.take_space(records.len(), now.monotonic);
        taken.map_err(|full| full.to_string())?;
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
        on_disk(shared, partition, move |log| log.start_again(from, first)).await?;
        from.position.end = first;
    }
    partition.settled().await;
    let copied = partition.copy(from, &batches, high_watermark, now);
    if copied.map_err(|error| error.message())? {
        let flushed = partition.flush_to(&shared.pool, partition.position().end, now.monotonic);
        flushed.await.map_err(|error| error.message())?;
    }
    Ok(())
}

async fn on_disk(
    shared: &Shared,
    partition: &Arc<Partition>,
    change: impl FnOnce(&Partition) -> Result<(), Unavailable> + Send + 'static,
) -> Result<(), String> {
    let partition = Arc::clone(partition);
    let changed = shared.pool.run(move || change(&partition)).await;
    let changed = changed.unwrap_or(Err(Unavailable::Poisoned));
    changed.map_err(|error| error.message())
}
