//! Elects the longest log when all eligible replicas have lost data, or an operator allows an unclean election (R7).

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_client::Dialer;
use broker_common::causes::in_full;
use broker_log::TopicPartition;
use broker_protocol::{
    ErrorCode, TopicName,
    messages::{
        OffsetForLeaderEpochRequest,
        offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic},
    },
};
use broker_replication::{BrokerId, Event, Life, Position, longest_log, needs_longest_log, next};
use futures::future::join_all;
use tokio::time::sleep;
use tracing::warn;

use super::log_write_result;
use crate::{
    cluster::{
        member::Member,
        zookeeper::{ClusterView, ControllerEpoch, PIPELINE, StoredState, ZkSession},
    },
    rate_limited::warn_rate_limited,
};

/// The shortest interval between checks for partitions that need such an election.
const INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition without a leader.
#[derive(Debug)]
pub(super) struct Leaderless {
    pub(super) id: TopicPartition,
    pub(super) stored: Arc<StoredState>,
    pub(super) min_isr: usize,
    /// True if an operator accepts the loss of records.
    pub(super) is_unclean: bool,
}

/// A replica, its partition, and the leader epoch up to which its log counts.
type LogEndQuery<'a> = (BrokerId, &'a Leaderless, i32);

/// The answers by partition and replica: the end of the log, or `None` if the replica has no usable log.
type LogEnds = HashMap<(TopicPartition, BrokerId), Option<Position>>;

/// Holds the elections that are due, until the future is dropped.
pub(super) async fn run(member: &Member, dialer: &Dialer) {
    let mut views = member.views();
    loop {
        sleep(INTERVAL).await;
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(session) = member.session()
            && let Some(term) = session.controller_epoch(&view)
            && let partitions = due(&view)
            && !partitions.is_empty()
        {
            for some in partitions.chunks(PIPELINE) {
                elect(member, dialer, (&session, term), &view, some).await;
            }
        } else {
            // A new session always publishes a new view.
            drop(views.changed().await);
        }
    }
}

fn due(view: &ClusterView) -> Vec<Leaderless> {
    let brokers = view.registrations();
    let mut due = Vec::new();
    for (name, topic) in view.live_topics() {
        let is_unclean = topic.allows_unclean_election();
        let min_isr = topic.min_isr();
        let states = (0..)
            .zip(&topic.states)
            .filter_map(|(index, stored)| Some((index, stored.as_ref()?)));
        for (partition, stored) in states.filter(|(_, stored)| stored.state.leader.is_none()) {
            let state = &stored.state;
            let is_stuck = next(state, Event::Brokers(&brokers), min_isr) == *state;
            if is_stuck && (is_unclean || needs_longest_log(state, &brokers)) {
                let id = TopicPartition {
                    topic: name.clone(),
                    partition,
                };
                due.push(Leaderless {
                    id,
                    stored: Arc::clone(stored),
                    min_isr,
                    is_unclean,
                });
            }
        }
    }
    due
}

/// Elects the longest log of each partition whose live replicas all answer. Returns the number of elections.
pub(super) async fn elect(
    member: &Member,
    dialer: &Dialer,
    (session, term): (&ZkSession, ControllerEpoch),
    view: &ClusterView,
    partitions: &[Leaderless],
) -> usize {
    let mut questions = Vec::new();
    for partition in partitions {
        let state = &partition.stored.state;
        let replicas = state.replicas.iter();
        questions.extend(replicas.map(|broker| (*broker, partition, state.leader_epoch)));
    }
    let ends = ask_all(member, dialer, view, &questions).await;
    let complete = partitions
        .iter()
        .filter_map(|partition| Some((partition, partition.logs(view, &ends)?)));
    let complete: Vec<_> = complete.collect();
    // A dry run of the comparison collects the further log ends that it needs.
    questions.clear();
    for (partition, logs) in &complete {
        longest_log(&partition.stored.state, logs, |life, epoch| {
            questions.push((life.broker, partition, epoch));
            None
        });
    }
    let shared = ask_all(member, dialer, view, &questions).await;
    let elections = complete.into_iter().filter_map(|(partition, logs)| {
        let until = |life: Life, _| *shared.get(&(partition.id.clone(), life.broker))?;
        let leader = longest_log(&partition.stored.state, &logs, until)?;
        Some(async move {
            let Leaderless {
                id,
                stored,
                min_isr,
                ..
            } = partition;
            let new = StoredState {
                state: next(&stored.state, Event::Elect(leader), *min_isr),
                controller_epoch: term.epoch(),
                ..StoredState::clone(stored)
            };
            log_write_result(session.store(id, &new, Some(term)).await)
                .then(|| report(id, leader, &logs))
        })
    });
    join_all(elections).await.into_iter().flatten().count()
}

fn report(partition: &TopicPartition, leader: Life, logs: &[(Life, Position)]) {
    let ends: Vec<_> = logs
        .iter()
        .map(|(life, position)| (life.broker, position.end))
        .collect();
    warn!(
        %partition, leader = leader.broker, ?ends,
        "no replica is known to have every record, so the longest log leads; acknowledged records may be lost"
    );
}

impl Leaderless {
    /// Returns the logs of the live replicas, or `None` while the election must wait for one.
    fn logs(&self, view: &ClusterView, answers: &LogEnds) -> Option<Vec<(Life, Position)>> {
        let (state, mut logs) = (&self.stored.state, Vec::new());
        for &broker in &state.replicas {
            let Some(live) = view.brokers.get(&broker) else {
                continue;
            };
            let epoch = live.registration.epoch;
            let is_eligible = state.eligible.iter().any(|life| life.broker == broker);
            match *answers.get(&(self.id.clone(), broker))? {
                Some(position) => logs.push((Life { broker, epoch }, position)),
                // An eligible replica's log that cannot be opened now may still be the longest.
                None if is_eligible && !self.is_unclean => return None,
                None => {}
            }
        }
        Some(logs)
    }
}

async fn ask_all(
    member: &Member,
    dialer: &Dialer,
    view: &ClusterView,
    questions: &[LogEndQuery<'_>],
) -> LogEnds {
    let brokers = view.brokers.keys();
    let asked = brokers.map(|broker| ask(member, dialer, view, *broker, questions));
    join_all(asked).await.into_iter().flatten().collect()
}

/// Asks a broker for the ends of its logs, up to the named epochs. It answers only once it has stopped writing them.
async fn ask(
    member: &Member,
    dialer: &Dialer,
    view: &ClusterView,
    broker: BrokerId,
    questions: &[LogEndQuery<'_>],
) -> LogEnds {
    let mut topics: BTreeMap<&TopicName, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
    for &(asked, Leaderless { id, stored, .. }, leader_epoch) in questions {
        if asked == broker {
            topics
                .entry(&id.topic)
                .or_default()
                .push(OffsetForLeaderPartition {
                    partition: id.partition,
                    current_leader_epoch: stored.state.leader_epoch,
                    leader_epoch,
                });
        }
    }
    let mut answers = LogEnds::new();
    let Some(address) = member
        .address_of(view, broker)
        .filter(|_| !topics.is_empty())
    else {
        return answers;
    };
    let topics = topics.into_iter();
    let topics = topics.map(|(name, partitions)| OffsetForLeaderTopic {
        topic: name.to_byte_string(),
        partitions,
    });
    let request = OffsetForLeaderEpochRequest {
        replica_id: member.id(),
        topics: topics.collect(),
    };
    let response = async {
        dialer
            .dial(&address)
            .await?
            .call(request, REQUEST_TIMEOUT)
            .await
    }
    .await;
    let response = response.inspect_err(|error| {
        warn_rate_limited!(
            broker,
            error = in_full(error),
            "an election waits for this broker's answer"
        );
    });
    for topic in response.into_iter().flat_map(|response| response.topics) {
        let Ok(name) = TopicName::try_from(topic.topic) else {
            continue;
        };
        for end in topic.partitions {
            let position = Position {
                last_epoch: Some(end.leader_epoch).filter(|epoch| *epoch >= 0),
                end: end.end_offset,
            };
            let code = ErrorCode::from_i16(end.error_code);
            if [ErrorCode::None, ErrorCode::KafkaStorageError].contains(&code) {
                let id = TopicPartition {
                    topic: name.clone(),
                    partition: end.partition,
                };
                answers.insert((id, broker), (code == ErrorCode::None).then_some(position));
            }
        }
    }
    answers
}
