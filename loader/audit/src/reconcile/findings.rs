//! Collects the findings of one topic, and derives the verdicts from them.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::finding::{Cause, Finding, Kind, Named, Verdict};
use crate::ledger::ProducerInstance;
use crate::number_set::NumberSet;
use crate::report::Span;

/// The maximum number of findings that a topic's report lists.
const MAX_LISTED: usize = 1000;
/// The maximum number of sequence ranges in a topic's findings. Beyond it, each set is shown as one range.
const MAX_RANGES: usize = 100_000;
/// The maximum number of ranges that one finding lists for one producer instance.
const MAX_RANGES_EACH: usize = 2000;

pub(super) struct Findings<'a> {
    range: Range<i64>,
    /// The names of the producers and of the first tier.
    pub(super) first_hop: (&'a str, &'a str),
    all: Vec<Finding>,
    /// The index of the last finding of each sort that may grow into the next window.
    growing: BTreeMap<(Cause, String), usize>,
    ranges_left: usize,
    /// The start of the earliest finding, even of one outside the range.
    pub(super) earliest_ms: i64,
}

impl<'a> Findings<'a> {
    pub(super) const fn new(range: Range<i64>, first_hop: (&'a str, &'a str)) -> Self {
        Self {
            range,
            first_hop,
            all: Vec::new(),
            growing: BTreeMap::new(),
            ranges_left: MAX_RANGES,
            earliest_ms: i64::MAX,
        }
    }

    /// Adds the part of a finding that is within the report's range. Waits and remarks without sequences are joined
    /// across adjacent windows.
    pub(super) fn add(&mut self, mut new: Finding) {
        if new.from_ms < new.to_ms {
            self.earliest_ms = self.earliest_ms.min(new.from_ms);
        }
        new.from_ms = new.from_ms.max(self.range.start);
        new.to_ms = new.to_ms.min(self.range.end);
        if new.from_ms >= new.to_ms {
            return;
        }
        let server = new.servers.first();
        if new.offsets.is_empty() && server.is_none_or(|named| named.sequences.is_empty()) {
            let subject = server.map_or(&new.tier, |named| &named.server).clone();
            let index = self
                .growing
                .entry((new.cause, subject))
                .or_insert(usize::MAX);
            let touches = |last: &&mut Finding| (last.from_ms..=last.to_ms).contains(&new.from_ms);
            if let Some(last) = self.all.get_mut(*index).filter(touches) {
                last.to_ms = last.to_ms.max(new.to_ms);
                last.records = last.records.saturating_add(new.records);
                return;
            }
            *index = self.all.len();
        }
        self.all.push(new);
    }

    /// Adds a finding about one producer instance's records on their way to the first tier.
    pub(super) fn add_of(&mut self, cause: Cause, time: Range<i64>, records: u64, server: Named) {
        self.add(Finding {
            records,
            servers: vec![server],
            ..Finding::new(cause, time, self.first_hop)
        });
    }

    /// Lists the sequences of a set.
    pub(super) fn name(&mut self, server: &str, set: &NumberSet, exact: bool) -> Named {
        self.name_in(server, (set, true), &[set.hull()], exact)
    }

    /// Lists a producer instance's sequences within the sorted ranges that are in no log.
    pub(super) fn name_unseen(
        &mut self,
        server: &ProducerInstance,
        ranges: &[Range<u64>],
        exact: bool,
    ) -> Named {
        self.name_in(&server.name, (&server.seen, false), ranges, exact)
    }

    /// Lists the sequences within the sorted `ranges` that are in `set` if `present`, and otherwise those not in it.
    fn name_in(
        &mut self,
        server: &str,
        (set, present): (&NumberSet, bool),
        ranges: &[Range<u64>],
        exact: bool,
    ) -> Named {
        let most = self.ranges_left.clamp(1, MAX_RANGES_EACH);
        let runs = ranges
            .iter()
            .flat_map(|range| set.runs(range.clone(), present, most + 1));
        let mut runs: Vec<Range<u64>> = runs.take(most + 1).collect();
        let is_whole = runs.len() <= most;
        if !is_whole {
            runs.truncate(most);
            if let Some(last) = runs.last_mut() {
                last.end = ranges
                    .iter()
                    .map(|range| range.end)
                    .max()
                    .unwrap_or(last.end);
            }
        }
        self.ranges_left = self.ranges_left.saturating_sub(runs.len());
        Named::new(server, runs, exact && is_whole)
    }

    /// Gives each of the sorted spans the worst verdict of the findings that overlap it.
    pub(super) fn give_verdicts(&self, spans: &mut [Span]) {
        for finding in self
            .all
            .iter()
            .filter(|finding| finding.kind <= Kind::NotYet)
        {
            let first = spans.partition_point(|span| span.to_ms <= finding.from_ms);
            let later = spans.iter_mut().skip(first);
            for span in later.take_while(|span| span.from_ms < finding.to_ms) {
                span.verdict = span.verdict.max(finding.kind.verdict());
            }
        }
    }

    /// Returns the end of the complete windows at the start of the range, if there are any.
    pub(super) fn complete_through(&self) -> Option<i64> {
        let open = self
            .all
            .iter()
            .filter(|finding| finding.kind.verdict() != Verdict::Complete);
        let through = open
            .map(|finding| finding.from_ms)
            .min()
            .unwrap_or(self.range.end);
        (through > self.range.start).then_some(through)
    }

    /// Returns the worst findings with their sentences, and the number of the others.
    pub(super) fn finish(mut self) -> (Vec<Finding>, usize) {
        self.all
            .sort_by_key(|finding| (finding.kind, finding.from_ms, finding.cause));
        let left_out = self.all.len().saturating_sub(MAX_LISTED);
        self.all.truncate(MAX_LISTED);
        self.all.iter_mut().for_each(Finding::explain);
        (self.all, left_out)
    }
}
