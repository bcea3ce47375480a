//! The history of a topic's logs in one cluster, as the passes saw it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Delays;
use crate::ranges::{END, Ranges};
use crate::rules::Rules;

/// The arrivals that are timed while the next tier stands still. Later ones share the time of the last.
const MOST_ARRIVALS: usize = 1024;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tier {
    pub(crate) name: String,
    pub(crate) logs: BTreeMap<i32, Log>,
    /// The delays from the tier before.
    pub(crate) delays: Delays,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Log {
    /// The offsets at the last look.
    pub(crate) offsets: Range<u64>,
    /// The offsets at any look. Retention does not make a record missing.
    pub(crate) held: Ranges,
    pub(crate) looks: Looks,
    /// The offsets that the next tier has not reached, oldest first.
    arrivals: VecDeque<Arrived>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Arrived {
    offsets: Range<u64>,
    seen_ms: i64,
    /// The time since the look before.
    resolution_ms: i64,
}

/// The end of a log over time: pairs of a look's time and the end that it saw.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Looks(Vec<(i64, u64)>);

impl Looks {
    /// Adds the newest look. Of the others, it keeps those that were the first after a deadline.
    pub(crate) fn add(&mut self, time_ms: i64, end: u64, rules: &Rules) {
        let is_needless = match self.0.as_slice() {
            [.., (_, last)] if *last == end => true,
            [.., (before, _), (last, _)] => rules.due_before(*before) == rules.due_before(*last),
            _ => false,
        };
        if is_needless {
            self.0.pop();
        }
        self.0.push((time_ms, end));
    }

    /// Returns the end at the first look after a deadline. Later offsets are late.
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
    pub(crate) fn look(
        &mut self,
        found: &BTreeMap<i32, Range<u64>>,
        previous_ms: Option<i64>,
        rules: &Rules,
    ) {
        for partition in found.keys() {
            self.logs.entry(*partition).or_insert_with(|| {
                let mut log = Log::default();
                log.looks.0.extend(previous_ms.map(|ms| (ms, 0)));
                log
            });
        }
        for (partition, log) in &mut self.logs {
            let before = log.offsets.end;
            log.offsets = found.get(partition).cloned().unwrap_or(before..before);
            log.held.remove(log.offsets.end..END);
            log.held.add(log.offsets.clone());
            log.looks.add(rules.now_ms, log.offsets.end, rules);
            if let Some(previous_ms) = previous_ms.filter(|_| before < log.offsets.end) {
                log.arrive(Arrived {
                    offsets: before.max(log.offsets.start)..log.offsets.end,
                    seen_ms: rules.now_ms,
                    resolution_ms: rules.now_ms - previous_ms,
                });
            }
        }
    }

    /// Measures the delay of a partition's offsets below `end`, which the next tier had at `time_ms`.
    pub(crate) fn pass_on(
        &mut self,
        (partition, end): (i32, u64),
        time_ms: i64,
        next: &mut Delays,
    ) {
        let Some(Log { arrivals, .. }) = self.logs.get_mut(&partition) else {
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
    pub(crate) fn end_here(&mut self) {
        self.logs.values_mut().for_each(|log| log.arrivals.clear());
    }

    pub(super) fn expire(&mut self, since_ms: i64) {
        self.delays.expire(since_ms);
        for log in self.logs.values_mut() {
            log.looks.0.retain(|(time_ms, _)| *time_ms >= since_ms);
            log.arrivals.retain(|arrived| arrived.seen_ms >= since_ms);
        }
    }
}

impl Log {
    fn arrive(&mut self, new: Arrived) {
        let is_full = self.arrivals.len() >= MOST_ARRIVALS;
        match self.arrivals.back_mut().filter(|_| is_full) {
            Some(last) => {
                last.offsets.end = last.offsets.end.max(new.offsets.end);
                last.resolution_ms = last.resolution_ms.max(new.seen_ms - last.seen_ms);
            }
            None => self.arrivals.push_back(new),
        }
    }
}
