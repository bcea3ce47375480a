//! Determines the start and end of each partition in a plan, and detects gaps.

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::{AcceptedGap, GapReason, LeftOut, PartitionState};
use loader_dataset::plan::PlannedPartition;

use super::PlanRequest;
use crate::error::{Error, LostOffsets};
use crate::source::snapshot::{LogOffsets, TopicSnapshot};

/// The decided positions.
#[derive(Debug, Default)]
pub(super) struct Positions {
    pub(super) partitions: Vec<PlannedPartition>,
    pub(super) accepted_gaps: Vec<AcceptedGap>,
    pub(super) left_out: Vec<LeftOut>,
}

impl Positions {
    fn add(&mut self, decision: Decision, lost: &mut Vec<LostOffsets>) {
        match decision {
            Decision::Go(planned) => self.partitions.push(planned),
            Decision::Jump(planned, gap) => {
                self.partitions.push(planned);
                self.accepted_gaps.push(gap);
            }
            Decision::Lost(offsets) => lost.push(offsets),
        }
    }
}

pub(super) fn decide(request: &PlanRequest<'_>) -> Result<Positions, Error> {
    let known = Known::new(request)?;
    let mut positions = Positions::default();
    let mut lost = known.missing_topics(request)?;
    for topic in &request.source.topics {
        for state in known.missing_partitions(topic) {
            let may_jump =
                request.accept_gap && !known.is_of_other_cluster(state, &request.source.cluster_id);
            positions.add(decide_missing(state, topic, may_jump), &mut lost);
        }
        for partition in &topic.partitions {
            let previous = known.state(&topic.topic, partition.partition);
            match &partition.offsets {
                Err(reason) => positions.left_out.push(LeftOut {
                    topic: topic.topic.clone(),
                    partition: partition.partition,
                    reason: reason.clone(),
                }),
                Ok(log) => {
                    let at = At {
                        topic,
                        partition: partition.partition,
                        log,
                        request,
                    };
                    let decision = at.decide(previous, known.topic_is_new(&topic.topic));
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

/// The dataset's positions for the job's topics, from this cluster or the one it continues.
struct Known<'a> {
    states: BTreeMap<(&'a TopicName, i32), &'a PartitionState>,
}

impl<'a> Known<'a> {
    fn new(request: &PlanRequest<'a>) -> Result<Self, Error> {
        let ours = &request.source.cluster_id;
        let continued = request.job.source.continues_cluster.as_ref();
        let mut states = BTreeMap::new();
        let all = request
            .newest
            .map_or(&[][..], |manifest| &manifest.partitions);
        for state in all.iter().filter(|s| Some(&s.key.cluster_id) == continued) {
            states.insert((&state.key.topic, state.key.partition), state);
        }
        for state in all.iter().filter(|s| s.key.cluster_id == *ours) {
            states.insert((&state.key.topic, state.key.partition), state);
        }
        let known = Self { states };
        for state in all.iter().filter(|s| s.key.cluster_id != *ours) {
            known.refuse_unconfirmed_move(request, state)?;
        }
        Ok(known)
    }

    /// The same topic id under another cluster id is a topic that moved: loading it as a new one would
    /// load everything twice.
    fn refuse_unconfirmed_move(
        &self,
        request: &PlanRequest<'_>,
        state: &PartitionState,
    ) -> Result<(), Error> {
        let Some(topic_id) = state.topic_id else {
            return Ok(());
        };
        let moved = request
            .source
            .topics
            .iter()
            .any(|t| t.topic_id == Some(topic_id));
        if moved
            && !self
                .states
                .contains_key(&(&state.key.topic, state.key.partition))
        {
            return Err(Error::Config {
                problems: vec![format!(
                    "topic {} (id {topic_id}) was loaded into this dataset from cluster `{}`, but the \
                     brokers now belong to cluster `{}`; if the new cluster continues the old one with the \
                     same offsets, set `source.continues_cluster = \"{}\"`",
                    state.key.topic,
                    state.key.cluster_id,
                    request.source.cluster_id,
                    state.key.cluster_id
                )],
            });
        }
        Ok(())
    }

    fn state(&self, topic: &TopicName, partition: i32) -> Option<&'a PartitionState> {
        self.states.get(&(topic, partition)).copied()
    }

    /// Returns true if the topic has positions in the cluster `ours`, and `state` is not one of them.
    fn is_of_other_cluster(&self, state: &PartitionState, ours: &str) -> bool {
        let mut states = self.states.values();
        state.key.cluster_id != ours
            && states
                .any(|other| other.key.topic == state.key.topic && other.key.cluster_id == ours)
    }

    fn topic_is_new(&self, topic: &TopicName) -> bool {
        !self.states.keys().any(|(known, _)| *known == topic)
    }

    /// Checks topics that do not exist. They are lost if they were loaded before, and a mistake in the job
    /// otherwise.
    fn missing_topics(&self, request: &PlanRequest<'_>) -> Result<Vec<LostOffsets>, Error> {
        let (new, gone): (Vec<_>, Vec<_>) = request
            .source
            .missing
            .iter()
            .cloned()
            .partition(|topic| self.topic_is_new(topic));
        if !new.is_empty() {
            return Err(Error::UnknownTopics { topics: new });
        }
        Ok(gone
            .iter()
            .flat_map(|topic| self.states.values().filter(move |s| s.key.topic == *topic))
            .map(|state| LostOffsets::TopicGone {
                topic: state.key.topic.clone(),
                partition: state.key.partition,
                previous_end: state.end,
            })
            .collect())
    }

    fn missing_partitions(&self, topic: &TopicSnapshot) -> Vec<&'a PartitionState> {
        self.states
            .values()
            .copied()
            .filter(|state| state.key.topic == topic.topic)
            .filter(|state| {
                !topic
                    .partitions
                    .iter()
                    .any(|p| p.partition == state.key.partition)
            })
            .collect()
    }
}

/// Decides on a partition that a recreated topic lacks. It counts as an empty log, so that it starts at 0 if the topic
/// grows again.
fn decide_missing(state: &PartitionState, topic: &TopicSnapshot, accept_gap: bool) -> Decision {
    let (name, partition) = (topic.topic.clone(), state.key.partition);
    let mut planned = PlannedPartition::new(name.clone(), partition, 0..0);
    planned.topic_id = topic.topic_id;
    planned.previous = Some(state.into());
    if state.end == 0 && !state.is_of_other_topic(topic.topic_id) {
        return Decision::Go(planned);
    }
    // Under the same id, these brokers are behind, and the partition's records may come back.
    let is_same_topic = topic.topic_id.is_some() && topic.topic_id == state.topic_id;
    if accept_gap && !is_same_topic {
        let gap = AcceptedGap {
            topic: name,
            partition,
            reason: GapReason::TopicRecreated,
            previous_end: state.end,
            start: 0,
        };
        return Decision::Jump(planned, gap);
    }
    Decision::Lost(LostOffsets::PartitionGone {
        topic: name,
        partition,
        previous_end: state.end,
    })
}

enum Decision {
    Go(PlannedPartition),
    Jump(PlannedPartition, AcceptedGap),
    Lost(LostOffsets),
}

/// One partition being planned.
struct At<'a> {
    topic: &'a TopicSnapshot,
    partition: i32,
    log: &'a LogOffsets,
    request: &'a PlanRequest<'a>,
}

impl At<'_> {
    fn decide(&self, previous: Option<&PartitionState>, topic_is_new: bool) -> Decision {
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
                    return Decision::Lost(missed);
                }
                tracing::warn!("{missed}; starting at offset {start}");
            }
            return Decision::Go(self.planned(None, start));
        };
        match self.log.break_after(previous, self.topic.topic_id) {
            None => Decision::Go(self.planned(Some(previous), previous.end)),
            Some((reason, start)) if self.request.accept_gap => {
                let gap = AcceptedGap {
                    topic: self.topic.topic.clone(),
                    partition: self.partition,
                    reason,
                    previous_end: previous.end,
                    start,
                };
                Decision::Jump(self.planned(Some(previous), start), gap)
            }
            Some((reason, start)) => Decision::Lost(LostOffsets::Broken {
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

    fn planned(&self, previous: Option<&PartitionState>, start: i64) -> PlannedPartition {
        let limit = self.request.job.limits.max_offsets_per_partition;
        let limit = limit
            .and_then(|most| i64::try_from(most).ok())
            .unwrap_or(i64::MAX);
        let end = self.log.end.max(start).min(start.saturating_add(limit));
        let mut planned =
            PlannedPartition::new(self.topic.topic.clone(), self.partition, start..end);
        planned.topic_id = self.topic.topic_id;
        planned.previous = previous.map(Into::into);
        planned.leader_epoch = self.log.leader_epoch;
        planned.holes_allowed = self.topic.compacted || self.request.job.source.allow_holes;
        planned
    }
}
