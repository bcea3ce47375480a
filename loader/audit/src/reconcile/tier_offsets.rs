//! Finds the offsets that each tier holds, still expects, or has skipped.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::PartitionState;
use uuid::Uuid;

use super::TopicFacts;
use crate::ledger::EndOffsetHistory;
use crate::number_set::NumberSet;
use crate::ranges::{END, RangeSet};
use crate::runs::{
    DatasetRuns, LoadedTopic, OffsetsByPartition, PrunedSpans, Rejects, RunDigest, topic_ids,
};
use crate::scope::{DATASET, PRODUCERS};
use crate::settings::AuditSettings;
use crate::{report, unsigned};

/// The maximum number of runs that a topic's report lists.
const RUNS_LISTED: usize = 3;

/// A topic in its dataset.
pub(crate) struct DatasetTopic<'a> {
    pub(crate) location: &'a str,
    pub(super) problem: Option<&'a str>,
    /// The names under which it was loaded.
    pub(crate) names: BTreeSet<&'a str>,
    /// The runs that loaded from it, oldest first.
    pub(crate) runs: Vec<(&'a RunDigest, &'a LoadedTopic)>,
    /// The position at which the next load continues, by partition.
    pub(crate) positions: BTreeMap<i32, &'a PartitionState>,
    /// The offset from which the log may hold other records than were loaded, by partition.
    pub(crate) rewritten_from: BTreeMap<i32, u64>,
    /// The runs that loaded an earlier topic of its name from the same cluster.
    pub(crate) runs_of_earlier_topic: Vec<(&'a RunDigest, &'a LoadedTopic)>,
    /// The windows of the records that were lost with a truncated or replaced log.
    pub(crate) replaced: RangeSet,
    pruned: &'a BTreeMap<Uuid, PrunedSpans>,
    recovered: &'a BTreeMap<Uuid, OffsetsByPartition>,
}

/// The offsets of one partition in one tier. All others are lost to it.
#[derive(Clone, Default)]
pub(super) struct TierOffsets {
    pub(super) held: RangeSet,
    pub(super) pending: RangeSet,
    /// The held offsets that may stand for other records than the log's.
    pub(super) rewritten: RangeSet,
    /// The held offsets of which some have no record any more.
    pub(super) partly_held: RangeSet,
    pub(super) pruned: RangeSet,
    /// The held offsets of which some were pruned, by the event time that divides them.
    pub(super) mixed: BTreeMap<i64, RangeSet>,
    pub(super) observations: EndOffsetHistory,
}

impl TierOffsets {
    /// Decides the `mixed` offsets for one window, if it has any. That takes windows of event time.
    pub(super) fn for_window(
        &self,
        time: &Range<i64>,
        offsets: &NumberSet,
        settings: &AuditSettings,
    ) -> Cow<'_, Self> {
        let mut own = Cow::Borrowed(self);
        for (before_ms, mixed) in &self.mixed {
            if offsets.count_in(mixed) == 0 {
                continue;
            }
            let Self {
                held,
                pruned,
                partly_held,
                ..
            } = own.to_mut();
            let is_divided = (time.start + 1..time.end).contains(before_ms);
            if is_divided || !settings.fields.event_time.is_counted {
                *partly_held = take(partly_held).with(mixed);
            } else if time.start < *before_ms {
                (*held, *pruned) = (take(held).without(mixed), take(pruned).with(mixed));
            }
        }
        own
    }
}

pub(super) struct OffsetsByTier<'a> {
    /// Each tier's name and partitions, in order.
    pub(super) tiers: Vec<(&'a str, BTreeMap<i32, TierOffsets>)>,
    /// The rejected records of the dataset, by window and partition.
    pub(super) rejects: BTreeMap<(i64, i32), Vec<&'a Rejects>>,
}

impl<'a> DatasetTopic<'a> {
    /// Finds a topic in a digest. It is known by its id under any name, or without ids by its name and cluster.
    pub(crate) fn new(
        loads: &'a DatasetRuns,
        topic: &'a TopicName,
        topic_id: Option<Uuid>,
        cluster_id: Option<&str>,
    ) -> Self {
        let DatasetRuns {
            location,
            digest,
            problem,
            names_by_id,
        } = loads;
        let topic = topic.as_str();
        let ids: Vec<_> = topic_ids(cluster_id.unwrap_or_default(), topic, topic_id).collect();
        let other_names = ids.iter().filter_map(|id| names_by_id.get(id)).flatten();
        let names: BTreeSet<&str> = other_names.map(String::as_str).chain([topic]).collect();
        let is_namesake = |cluster: &str, name: &str| cluster_id == Some(cluster) && name == topic;
        let is_it = |cluster: &str, name: &str, id: Option<Uuid>| {
            id.is_some_and(|id| ids.contains(&id))
                || (id.and(topic_id).is_none() && is_namesake(cluster, name))
                || topic_ids(cluster, name, id).any(|id| Some(id) == topic_id)
        };
        let (mut runs, mut runs_of_earlier_topic) = (Vec::new(), Vec::new());
        for run in &digest.runs {
            for (name, loaded) in names
                .iter()
                .filter_map(|name| run.topics.get_key_value(*name))
            {
                if is_it(&run.cluster_id, name, loaded.topic_id) {
                    runs.push((run, loaded));
                } else if is_namesake(&run.cluster_id, name) {
                    runs_of_earlier_topic.push((run, loaded));
                }
            }
        }
        let states = names
            .iter()
            .filter_map(|name| digest.positions.get(*name))
            .flatten();
        let mut states: Vec<_> = states
            .filter(|state| {
                is_it(
                    &state.key.cluster_id,
                    state.key.topic.as_str(),
                    state.topic_id.map(|id| id.0),
                )
            })
            .collect();
        // If several clusters have a position in one partition, the highest counts.
        states.sort_by_key(|state| (state.end, cluster_id == Some(&*state.key.cluster_id)));
        let positions = states.into_iter().map(|state| (state.key.partition, state));
        Self {
            location,
            problem: problem.as_deref(),
            runs,
            runs_of_earlier_topic,
            names,
            replaced: RangeSet::default(),
            pruned: &digest.pruned,
            recovered: &digest.recovered,
            positions: positions.collect(),
            rewritten_from: BTreeMap::new(),
        }
    }

    pub(super) fn newest_runs(&self) -> Vec<report::Run> {
        let newest = self.runs.iter().rev().take(RUNS_LISTED);
        let listed = newest.map(|(run, _)| report::Run {
            run: run.number,
            published_at_ms: run.published_ms,
            rows: run.rows,
            rejected: run.rejected,
        });
        listed.collect()
    }

    /// The offsets that the operator skipped, by partition.
    pub(crate) fn skipped(&self) -> BTreeMap<i32, RangeSet> {
        let mut skipped = BTreeMap::<i32, RangeSet>::new();
        for (partition, offsets) in self.runs.iter().flat_map(|(_, loaded)| &loaded.skipped) {
            skipped.entry(*partition).or_default().add(offsets.clone());
        }
        skipped
    }

    /// Replays the runs. `pending` stays empty.
    fn holdings(&self, settings: &AuditSettings) -> BTreeMap<i32, TierOffsets> {
        let (mut holdings, mut ends) = (BTreeMap::<i32, TierOffsets>::new(), BTreeMap::new());
        let mut previous_ms = None;
        for (run, loaded) in &self.runs {
            for (partition, from) in &loaded.reused {
                let holding = holdings.entry(*partition).or_default();
                for offsets in [
                    &mut holding.held,
                    &mut holding.pruned,
                    &mut holding.partly_held,
                ] {
                    offsets.remove(*from..END);
                }
            }
            for taken in &loaded.ranges {
                let holding = holdings.entry(taken.partition).or_default();
                let place = if run.is_pruned {
                    &mut holding.pruned
                } else {
                    &mut holding.held
                };
                place.add(taken.offsets.clone());
                if taken.has_holes {
                    holding.partly_held.add(taken.offsets.clone());
                }
                let is_first = ends.insert(taken.partition, taken.offsets.end).is_none();
                // The earlier runs have found nothing new in this partition.
                if let Some(previous_ms) = previous_ms.filter(|_| is_first) {
                    holding
                        .observations
                        .add(previous_ms, taken.offsets.start, settings);
                }
            }
            for ((topic, partition), offsets) in self.recovered.get(&run.uuid).into_iter().flatten()
            {
                if self.names.contains(&**topic) {
                    let own = holdings.entry(*partition).or_default();
                    own.pruned = take(&mut own.pruned).without(offsets);
                    own.held = take(&mut own.held).with(offsets);
                }
            }
            if let Some(PrunedSpans { before_ms, spans }) = self.pruned.get(&run.uuid) {
                for ((_, partition), (pruned, kept)) in spans
                    .iter()
                    .filter(|((topic, _), _)| self.names.contains(&**topic))
                {
                    let own = holdings.entry(*partition).or_default();
                    let gone = pruned.clone().without(kept);
                    own.held = take(&mut own.held).without(&gone);
                    own.pruned = take(&mut own.pruned).with(&gone);
                    let mixed = own.mixed.entry(*before_ms).or_default();
                    *mixed = take(mixed).with(pruned).without(&gone);
                }
            }
            previous_ms = Some(run.planned_ms);
            for (partition, end) in &ends {
                holdings.entry(*partition).or_default().observations.add(
                    run.planned_ms,
                    *end,
                    settings,
                );
            }
            for (partition, offsets) in &loaded.skipped {
                holdings
                    .entry(*partition)
                    .or_default()
                    .held
                    .remove(offsets.clone());
            }
        }
        for (partition, from) in &self.rewritten_from {
            let holding = holdings.entry(*partition).or_default();
            holding.rewritten = holding.held.clone().within(*from..END);
        }
        holdings
    }
}

impl<'a> OffsetsByTier<'a> {
    pub(super) fn of(facts: &'a TopicFacts<'a>) -> Self {
        let ledger = facts.ledger;
        let mut tiers: Vec<_> = ledger
            .tiers
            .iter()
            .map(|tier| (&*tier.name, BTreeMap::new()))
            .collect();
        let mut rejects = BTreeMap::<_, Vec<_>>::new();
        if let Some(dataset) = &facts.dataset {
            tiers.push((DATASET, dataset.holdings(facts.settings)));
            for (_, loaded) in dataset.runs.iter().filter(|(run, _)| !run.is_pruned) {
                for (key, found) in &loaded.rejects {
                    rejects.entry(*key).or_default().push(found);
                }
            }
        }
        let mut holdings = Self { tiers, rejects };
        for partition in ledger.cursors.keys() {
            holdings.fill(*partition, facts);
        }
        holdings
    }

    /// Completes each tier's offsets for one partition.
    fn fill(&mut self, partition: i32, facts: &TopicFacts<'_>) {
        // A tier can still get the offsets that the one before has now, or will get.
        let mut available = RangeSet::of(0..END);
        for (index, (_, holdings)) in self.tiers.iter_mut().enumerate() {
            let holding = holdings.entry(partition).or_default();
            let offsets = match facts
                .ledger
                .tiers
                .get(index)
                .map(|tier| tier.logs.get(&partition))
            {
                Some(Some(log)) => {
                    (holding.held, holding.observations) =
                        (log.held.clone(), log.observations.clone());
                    log.offsets.clone()
                }
                Some(None) => 0..0,
                None => {
                    let position = facts
                        .dataset
                        .as_ref()
                        .and_then(|dataset| dataset.positions.get(&partition));
                    0..position.map_or(0, |position| unsigned(position.end))
                }
            };
            holding.pending = available.within(offsets.end..END).without(&holding.held);
            available = RangeSet::of(offsets).with(&holding.pending);
        }
        // A record in a later tier has passed all earlier tiers. The first tier had every record that the audit read.
        let mut later = RangeSet::default();
        for (index, (_, holdings)) in self.tiers.iter_mut().enumerate().rev() {
            let holding = holdings.entry(partition).or_default();
            if index == 0 {
                later = RangeSet::of(0..END);
            }
            holding.held = later.with(&holding.held);
            holding.pending = take(&mut holding.pending).without(&holding.held);
            later = holding.held.clone().with(&holding.pruned);
        }
    }

    /// Yields the names of the previous tier and of the tier itself, for each tier.
    pub(super) fn hops(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let names = self.tiers.iter().map(|(name, _)| *name);
        [PRODUCERS].into_iter().chain(names.clone()).zip(names)
    }
}
