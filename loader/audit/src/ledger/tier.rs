//! The history of a topic's logs in one cluster, as the passes saw it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Delays;
use crate::ranges::{END, RangeSet};
use crate::settings::AuditSettings;

/// The maximum number of arrival times kept while the next tier is stalled. Later arrivals share the last one.
const MAX_ARRIVALS: usize = 1024;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tier {
    pub(crate) name: String,
    pub(crate) logs: BTreeMap<i32, TierLog>,
    /// The delays from the previous tier.
    pub(crate) delays: Delays,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TierLog {
    /// The offsets at the last observation.
    pub(crate) offsets: Range<u64>,
    /// All offsets ever observed, so that retention does not make a record count as missing.
    pub(crate) held: RangeSet,
    pub(crate) observations: EndOffsetHistory,
    /// The offsets that the next tier has not reached, oldest first.
    arrivals: VecDeque<ArrivedRange>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ArrivedRange {
    offsets: Range<u64>,
    seen_ms: i64,
    /// The time since the previous observation.
    resolution_ms: i64,
}

/// Pairs of an observation's time and the log end offset at that time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EndOffsetHistory(Vec<(i64, u64)>);

impl EndOffsetHistory {
    /// Adds the newest observation. Of the others, it keeps those that were the first after a deadline.
    pub(crate) fn add(&mut self, time_ms: i64, end: u64, settings: &AuditSettings) {
        let is_needless = match self.0.as_slice() {
            [.., (_, last)] if *last == end => true,
            [.., (before, _), (last, _)] => {
                settings.due_before(*before) == settings.due_before(*last)
            }
            _ => false,
        };
        if is_needless {
            self.0.pop();
        }
        self.0.push((time_ms, end));
    }

    pub(super) fn retime_newest(&mut self, from_ms: i64, to_ms: i64) {
        if let Some((time_ms, _)) = self.0.last_mut().filter(|(time_ms, _)| *time_ms == from_ms) {
            *time_ms = to_ms;
        }
    }

    /// Returns the end at the first observation after a deadline. Later offsets are late.
    pub(crate) fn end_after(&self, deadline_ms: i64) -> u64 {
        let index = self
            .0
            .partition_point(|(time_ms, _)| *time_ms < deadline_ms);
        self.0.get(index).map_or(END, |(_, end)| *end)
    }
}

impl Tier {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// Notes the offsets of each partition. The records of a partition that is gone count as deleted.
    pub(crate) fn observe(
        &mut self,
        found: &BTreeMap<i32, Range<u64>>,
        previous_ms: Option<i64>,
        settings: &AuditSettings,
    ) {
        for partition in found.keys() {
            self.logs.entry(*partition).or_insert_with(|| {
                let mut log = TierLog::default();
                log.observations.0.extend(previous_ms.map(|ms| (ms, 0)));
                log
            });
        }
        for (partition, log) in &mut self.logs {
            let before = log.offsets.end;
            log.offsets = found.get(partition).cloned().unwrap_or(before..before);
            log.held.remove(log.offsets.end..END);
            log.held.add(log.offsets.clone());
            log.observations
                .add(settings.now_ms, log.offsets.end, settings);
            if let Some(previous_ms) = previous_ms.filter(|_| before < log.offsets.end) {
                log.arrive(ArrivedRange {
                    offsets: before.max(log.offsets.start)..log.offsets.end,
                    seen_ms: settings.now_ms,
                    resolution_ms: settings.now_ms - previous_ms,
                });
            }
        }
    }

    /// Measures the delay of a partition's offsets below `end`, which the next tier had at `time_ms`.
    pub(crate) fn measure_delays(
        &mut self,
        (partition, end): (i32, u64),
        time_ms: i64,
        next: &mut Delays,
    ) {
        let Some(TierLog { arrivals, .. }) = self.logs.get_mut(&partition) else {
            return;
        };
        while let Some(arrived) = arrivals
            .front_mut()
            .filter(|first| first.offsets.start < end)
        {
            let passed = end.min(arrived.offsets.end) - arrived.offsets.start;
            let delays = next.at(arrived.seen_ms, arrived.resolution_ms);
            delays.add(time_ms - arrived.seen_ms, passed);
            arrived.offsets.start += passed;
            arrivals.pop_front_if(|first| first.offsets.is_empty());
        }
    }

    /// Forgets the arrivals, because no tier follows.
    pub(crate) fn clear_arrivals(&mut self) {
        self.logs.values_mut().for_each(|log| log.arrivals.clear());
    }

    pub(super) fn expire(&mut self, since_ms: i64) {
        self.delays.expire(since_ms);
        for log in self.logs.values_mut() {
            log.observations
                .0
                .retain(|(time_ms, _)| *time_ms >= since_ms);
            log.arrivals.retain(|arrived| arrived.seen_ms >= since_ms);
        }
    }
}

impl TierLog {
    fn arrive(&mut self, new: ArrivedRange) {
        let is_full = self.arrivals.len() >= MAX_ARRIVALS;
        match self.arrivals.back_mut().filter(|_| is_full) {
            Some(last) => {
                last.offsets.end = last.offsets.end.max(new.offsets.end);
                last.resolution_ms = last.resolution_ms.max(new.seen_ms - last.seen_ms);
            }
            None => self.arrivals.push_back(new),
        }
    }
}
