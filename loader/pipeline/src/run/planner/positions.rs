//! Determines the start and end of each partition in a plan, and detects gaps.

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::{AcceptedGap, GapReason, LeftOut, PartitionState};
use loader_dataset::plan::PlannedPartition;

use super::PlanRequest;
use crate::error::{Error, LostOffsets};
use crate::source::known_positions::KnownPositions;
use crate::source::snapshot::{LogOffsets, TopicSnapshot};

#[derive(Debug, Default)]
pub(super) struct Positions {
    pub(super) partitions: Vec<PlannedPartition>,
    pub(super) accepted_gaps: Vec<AcceptedGap>,
    pub(super) left_out: Vec<LeftOut>,
}

impl Positions {
    fn add(&mut self, decision: PositionDecision, lost: &mut Vec<LostOffsets>) {
        match decision {
            PositionDecision::Go(planned) => self.partitions.push(planned),
            PositionDecision::Jump(planned, gap) => {
                self.partitions.push(planned);
                self.accepted_gaps.push(gap);
            }
            PositionDecision::Lost(offsets) => lost.push(offsets),
        }
    }
}

pub(super) fn decide(request: &PlanRequest<'_>) -> Result<Positions, Error> {
    let states = request
        .newest
        .map_or(&[][..], |manifest| &manifest.partitions);
    let known = request
        .source
        .positions(states, request.job.source.continues_cluster.as_deref());
    let cluster_id = &request.source.cluster_id;
    if let Some(state) = known.unconfirmed_move {
        return Err(unconfirmed_move(state, cluster_id));
    }
    let mut positions = Positions::default();
    let mut lost = missing_topics(&known, &request.source.missing)?;
    for topic in &request.source.topics {
        let is_here = |state: &PartitionState| state.key.cluster_id == *cluster_id;
        let has_moved_here = known.of_topic(&topic.topic).any(is_here);
        for state in known
            .of_topic(&topic.topic)
            .filter(|state| !topic.has_partition(state.key.partition))
        {
            let may_jump = request.accept_gap && (is_here(state) || !has_moved_here);
            positions.add(decide_missing(state, topic, may_jump), &mut lost);
        }
        for partition in &topic.partitions {
            let previous = known.get(&topic.topic, partition.partition);
            match &partition.offsets {
                Err(reason) => positions.left_out.push(LeftOut {
                    topic: topic.topic.clone(),
                    partition: partition.partition,
                    reason: reason.clone(),
                }),
                Ok(log) => {
                    let at = PartitionPlanner {
                        topic,
                        partition: partition.partition,
                        log,
                        request,
                    };
                    let decision = at.decide(previous, !known.has_topic(&topic.topic));
                    positions.add(decision, &mut lost);
                }
            }
        }
    }
    if !lost.is_empty() {
        return Err(Error::OffsetsGone { lost });
    }
    positions
        .partitions
        .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(positions)
}

/// The same topic under another cluster id has moved: loading it as a new one would load everything twice.
fn unconfirmed_move(state: &PartitionState, cluster_id: &str) -> Error {
    let topic = &state.key.topic;
    let old = &state.key.cluster_id;
    Error::Config {
        problems: vec![format!(
            "topic {topic} was loaded into this dataset from cluster `{old}`, but the brokers now belong to cluster \
             `{cluster_id}`; if the new cluster continues the old one with the same offsets, set \
             `source.continues_cluster = \"{old}\"`"
        )],
    }
}

/// Checks topics that do not exist. They are lost if they were loaded before, and a mistake in the job otherwise.
fn missing_topics(
    known: &KnownPositions<'_>,
    missing: &[TopicName],
) -> Result<Vec<LostOffsets>, Error> {
    let new: Vec<_> = missing
        .iter()
        .filter(|topic| !known.has_topic(topic))
        .cloned()
        .collect();
    if !new.is_empty() {
        return Err(Error::UnknownTopics { topics: new });
    }
    let states = missing.iter().flat_map(|topic| known.of_topic(topic));
    let gone = states.map(|state| LostOffsets::TopicGone {
        topic: state.key.topic.clone(),
        partition: state.key.partition,
        previous_end: state.end,
    });
    Ok(gone.collect())
}

/// Decides on a partition that a recreated topic lacks. It counts as an empty log, so that it starts at 0 if the topic
/// grows again.
fn decide_missing(
    state: &PartitionState,
    topic: &TopicSnapshot,
    accept_gap: bool,
) -> PositionDecision {
    let name = topic.topic.clone();
    let partition = state.key.partition;
    let mut planned = PlannedPartition::new(name.clone(), partition, 0..0);
    planned.topic_id = topic.topic_id;
    planned.continue_from(state);
    if state.end == 0 && !state.is_of_other_topic(topic.topic_id) {
        return PositionDecision::Go(planned);
    }
    // Under the same id, these brokers are behind, and the partition's records may come back.
    let is_same_topic =
        topic.topic_id.is_some_and(|id| !id.is_derived()) && topic.topic_id == state.topic_id;
    if accept_gap && !is_same_topic {
        let gap = AcceptedGap {
            topic: name,
            partition,
            reason: GapReason::TopicRecreated,
            previous_end: state.end,
            start: 0,
        };
        return PositionDecision::Jump(planned, gap);
    }
    PositionDecision::Lost(LostOffsets::PartitionGone {
        topic: name,
        partition,
        previous_end: state.end,
    })
}

enum PositionDecision {
    Go(PlannedPartition),
    Jump(PlannedPartition, AcceptedGap),
    Lost(LostOffsets),
}

/// One partition being planned.
struct PartitionPlanner<'a> {
    topic: &'a TopicSnapshot,
    partition: i32,
    log: &'a LogOffsets,
    request: &'a PlanRequest<'a>,
}

impl PartitionPlanner<'_> {
    fn decide(&self, previous: Option<&PartitionState>, topic_is_new: bool) -> PositionDecision {
        let Some(previous) = previous else {
            // I7: the job's `start` applies only to a topic's first load.
            let asked = if topic_is_new {
                self.log.start_at
            } else {
                None
            };
            let LogOffsets { earliest, end, .. } = *self.log;
            let start = asked.unwrap_or(earliest).clamp(earliest, end.max(earliest));
            if let Some(asked) = asked.filter(|asked| *asked != start)
                && self.request.job.source.start.is_takeover()
            {
                let missed = LostOffsets::StartMissed {
                    topic: self.topic.topic.clone(),
                    partition: self.partition,
                    start: asked,
                    log_start: earliest,
                    log_end: end,
                };
                if !self.request.accept_gap {
                    return PositionDecision::Lost(missed);
                }
                tracing::warn!("{missed}; starting at offset {start}");
            }
            return PositionDecision::Go(self.planned(None, start));
        };
        let broken = self.log.break_after(previous, self.topic.topic_id);
        match broken.or_else(|| self.accepted_gap_of_copy(previous.end)) {
            None => PositionDecision::Go(self.planned(Some(previous), previous.end)),
            Some((reason, start))
                if self.request.accept_gap
                    || self.log.continue_at.is_some()
                    || self.topic.excuses(reason) =>
            {
                let gap = AcceptedGap {
                    topic: self.topic.topic.clone(),
                    partition: self.partition,
                    reason,
                    previous_end: previous.end,
                    start,
                };
                PositionDecision::Jump(self.planned(Some(previous), start), gap)
            }
            Some((reason, start)) => PositionDecision::Lost(LostOffsets::Broken {
                topic: self.topic.topic.clone(),
                partition: self.partition,
                reason,
                previous_end: previous.end,
                start,
                log_start: self.log.earliest,
                log_end: self.log.end,
            }),
        }
    }

    /// Returns the break at a position after which a copy has a gap, if gaps are accepted.
    fn accepted_gap_of_copy(&self, position: i64) -> Option<(GapReason, i64)> {
        let start = self
            .topic
            .first_offset_after_gaps(self.partition, position..self.log.end);
        (self.request.accept_gap && start > position).then_some((GapReason::Retention, start))
    }

    fn planned(&self, previous: Option<&PartitionState>, start: i64) -> PlannedPartition {
        let limit = self.request.job.limits.max_offsets_per_partition;
        let limit = limit
            .and_then(|most| i64::try_from(most).ok())
            .unwrap_or(i64::MAX);
        let end = self
            .log
            .job_end()
            .max(start)
            .min(start.saturating_add(limit));
        let mut planned =
            PlannedPartition::new(self.topic.topic.clone(), self.partition, start..end);
        planned.topic_id = self.topic.topic_id;
        if let Some(previous) = previous {
            planned.continue_from(previous);
        }
        planned.leader_epoch = self.log.leader_epoch;
        planned.holes_allowed = self.topic.compacted
            || self.topic.is_purged
            || start < self.log.restored_end
            || self.request.job.source.allow_holes;
        planned
    }
}
