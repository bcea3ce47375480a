//! Samples the gauges for logs, disk, groups and file descriptors.

use broker_replication::State;

use super::{lag, mirrors};
use crate::{
    background::disks,
    cluster::{member::Member, topics::Topic},
    descriptors,
    metrics::ClusterMetrics,
    replica::partition::Partition,
    shared::Shared,
};

/// The most pairs of group and topic that get series, because clients choose how many there are.
const MAX_LAG_SERIES: usize = 2000;

/// The most topics, and the most writers, that get series for each data directory.
const MAX_DIRECTORY_SERIES: usize = 10;

/// Sums over all partitions.
#[derive(Debug, Default)]
struct PartitionTotals {
    online: usize,
    offline: usize,
    segments: usize,
    bytes: u64,
    unflushed_bytes: u64,
}

/// Updates [`crate::metrics::SampledMetrics`]. Blocks on the disk and briefly on appends.
pub(super) fn observe(shared: &Shared) {
    let state = &shared.metrics.state;
    let each = shared.config.metrics_per_partition;
    let mirrors = shared.mirrors.claims.reports(shared.clock.now_ms());
    mirrors::observe(&shared.metrics.mirrors, &mirrors, each);
    if each {
        // Drop the series of deleted topics.
        state.partition_start.reset();
        state.partition_end.reset();
        state.partition_bytes.reset();
    }
    if let Some(member) = &shared.member {
        observe_cluster(&shared.metrics.cluster, member);
    }
    let topics = shared.topics.all();
    let mut sum = PartitionTotals::default();
    for topic in &topics {
        for (index, partition) in topic.indexed() {
            match partition.filter(|partition| sum.add(partition)) {
                Some(partition) if each => observe_partition(shared, topic, index, partition),
                Some(_) => {}
                None => sum.offline += 1,
            }
        }
    }
    state.topics.set(signed(topics.len()));
    state.online.set(signed(sum.online));
    state.offline.set(signed(sum.offline));
    state.log_segments.set(signed(sum.segments));
    state.log_bytes.set(signed(sum.bytes));
    state.unflushed_bytes.set(signed(sum.unflushed_bytes));
    observe_directories(shared);
    if let Some(end_s) = shared.security.certificate_end_s() {
        let end = state.certificate_end.with_label_values::<&str>(&[]);
        end.set(end_s);
    }
    let (groups, members) = shared.groups.count();
    state.groups.set(signed(groups));
    state.members.set(signed(members));
    observe_lag(shared);
    let (ids, open) = shared.transactions.count();
    state.transactional_ids.set(signed(ids));
    state.open_transactions.set(signed(open));
    state.max_files.set(signed(descriptors::limit()));
    if let Some(open) = descriptors::open() {
        state.open_files.set(signed(open));
    }
}

impl PartitionTotals {
    /// Adds an online partition to the sums. Returns false if it is offline.
    fn add(&mut self, partition: &Partition) -> bool {
        let looked = partition.with_log(|log| Ok((log.segments(), log.unflushed_bytes())));
        let Ok((segments, unflushed_bytes)) = looked else {
            return false;
        };
        if partition.is_offline() {
            return false;
        }
        self.online += 1;
        self.segments += segments;
        self.bytes += partition.reader().size_in_bytes();
        self.unflushed_bytes += unflushed_bytes;
        true
    }
}

fn observe_directories(shared: &Shared) {
    let state = &shared.metrics.state;
    state.directory_topic_bytes.reset();
    state.directory_writes.reset();

    let mut free_bytes = Vec::new();
    for dir in shared.topics.dirs().iter() {
        if let Ok(free) = dir.logs.free_bytes() {
            let gauge = state.directory_free_bytes.with_label_values(&[dir.name()]);
            gauge.set(signed(free));
            free_bytes.push(free);
        }
        for (topic, bytes) in disks::largest_topics(shared, dir, MAX_DIRECTORY_SERIES) {
            let labels = [dir.name(), topic.as_str()];
            let gauge = state.directory_topic_bytes.with_label_values(&labels);
            gauge.set(signed(bytes));
        }
        for share in dir.writes.largest(MAX_DIRECTORY_SERIES) {
            let labels = [dir.name(), share.topic.as_str(), &share.writer];
            let gauge = state.directory_writes.with_label_values(&labels);
            gauge.set(signed(share.percent));
        }
    }
    if let Some(least) = free_bytes.into_iter().min() {
        state.free_bytes.set(signed(least));
    }
}

fn observe_lag(shared: &Shared) {
    let (rows, state) = (lag::of_groups(shared, Vec::new()), &shared.metrics.state);
    let gauges = [
        &state.group_lag,
        &state.uncommitted_partitions,
        &state.uncommitted_records,
        &state.unknown_partitions,
    ];
    for gauge in gauges {
        gauge.reset();
    }
    for row in rows.iter().take(MAX_LAG_SERIES) {
        let values = [
            row.lag,
            Some(row.uncommitted_partitions),
            row.uncommitted_records,
            Some(row.unknown_partitions),
        ];
        for (gauge, value) in gauges.iter().zip(values) {
            if let Some(value) = value {
                gauge
                    .with_label_values(&[&row.group, &row.topic])
                    .set(value);
            }
        }
    }
}

fn observe_partition(shared: &Shared, topic: &Topic, index: i32, partition: &Partition) {
    let state = &shared.metrics.state;
    let index = index.to_string();
    let labels = [topic.name.as_str(), &index];
    let offsets = partition.reader().offsets();
    state
        .partition_start
        .with_label_values(&labels)
        .set(offsets.log_start);
    state
        .partition_end
        .with_label_values(&labels)
        .set(offsets.log_end);
    state
        .partition_bytes
        .with_label_values(&labels)
        .set(signed(partition.reader().size_in_bytes()));
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Samples the member's view.
fn observe_cluster(gauges: &ClusterMetrics, member: &Member) {
    let view = member.view();
    let led = |holds: fn(&State, usize) -> bool| {
        let each = view.live_topics().map(|(_, topic)| {
            let states = topic.states.iter().flatten().map(|stored| &stored.state);
            let min_isr = topic.min_isr();
            states
                .filter(|state| state.leader == Some(member.id()) && holds(state, min_isr))
                .count()
        });
        each.sum()
    };
    let is_controller = view
        .controller
        .is_some_and(|(node, _)| node.brokerid == member.id());
    let has_session = member.has_live_session();
    let leaderless = view.states().filter(|state| state.leader.is_none());
    let under_replicated = led(|state, _| state.isr.len() < state.origin().len());
    let under_min_isr = led(|state, min_isr| state.isr.len() < min_isr);
    for (gauge, value) in [
        (&gauges.zookeeper_session, has_session.into()),
        (&gauges.controller, (is_controller && has_session).into()),
        (&gauges.brokers, view.brokers.len()),
        (&gauges.leaderless, leaderless.count()),
        (&gauges.led, led(|_, _| true)),
        (&gauges.under_replicated, under_replicated),
        (&gauges.under_min_isr, under_min_isr),
        (&gauges.reassigning, led(|state, _| state.is_moving())),
    ] {
        gauge.with_label_values::<&str>(&[]).set(signed(value));
    }
}
