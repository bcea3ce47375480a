//! Checks the hops from the first tier to the last, by offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use super::TopicFacts;
use super::findings::Findings;
use super::sums::WindowTotals;
use super::tier_offsets::{OffsetsByTier, TierOffsets};
use crate::finding::{Cause, Finding, Offsets};
use crate::ledger::{PartitionWindow, Window};
use crate::number_set::NumberSet;
use crate::ranges::{END, RangeSet};
use crate::report::TierNumbers;
use crate::runs::{MAX_NAMED_REJECTS, Rejects};

/// The maximum number of producer instances, and of offset ranges, that one finding lists.
const MAX_NAMED: usize = 100;

/// The offsets of a window that make a finding, by the index of the tier, cause and partition.
type SuspectOffsets = BTreeMap<(usize, Cause), BTreeMap<i32, RangeSet>>;

/// Adds the records of a window to the numbers of each tier, and finds the tier at which each fault arose.
pub(super) fn check_window(
    (facts, holdings): (&TopicFacts<'_>, &OffsetsByTier<'_>),
    window: &Window,
    sum: &mut WindowTotals,
    findings: &mut Findings<'_>,
) {
    let deadline_ms = match facts.ledger.settled.contains(sum.time.start) {
        // Each window in the sum has its own, which `settled` checks.
        true => i64::MAX,
        false => facts.settings.deadline(sum.time.start),
    };
    let mut suspects = SuspectOffsets::new();
    for part in &window.parts {
        let (mut before, mut late_from) = (None, END);
        let tiers = holdings.tiers.iter().zip(&mut sum.tiers).enumerate();
        for (index, ((_, partitions), numbers)) in tiers {
            let Some(holding) = partitions.get(&part.partition) else {
                continue;
            };
            let late = holding.observations.end_after(deadline_ms).min(late_from)..late_from;
            late_from = late.start;
            let own = holding.for_window(&sum.time, &part.firsts, facts.settings);
            if !count(part, &own, late_from, numbers) {
                for (cause, offsets) in new_faults(&own, before, late) {
                    if part.firsts.count_in(&offsets) > 0 {
                        suspects
                            .entry((index, cause))
                            .or_default()
                            .insert(part.partition, offsets);
                    }
                }
            }
            before = Some(holding);
        }
    }
    for ((index, cause), offsets) in suspects {
        if let Some(hop) = holdings.hops().nth(index) {
            let finding = Finding::new(cause, sum.time.clone(), hop);
            let finding = describe(finding, (facts, window), &offsets, findings);
            findings.add(finding);
        }
    }
    check_unmarked(facts, window, sum, findings);
    check_rejects(holdings, window, sum, findings);
}

/// Adds a partition's records to a tier's numbers. Returns true if all are surely there, and were on time.
fn count(
    part: &PartitionWindow,
    holding: &TierOffsets,
    late_from: u64,
    numbers: &mut TierNumbers,
) -> bool {
    let (all, present) = (part.firsts.len(), part.firsts.count_in(&holding.held));
    let pending = part.firsts.count_in(&holding.pending);
    let held = holding.held.iter();
    let late: u64 = held
        .map(|held| part.firsts.count(held.start.max(late_from)..held.end))
        .sum();
    numbers.add(&TierNumbers {
        present,
        missing: all - present - pending,
        doubled: part.doubles.count_in(&holding.held),
        late,
        not_yet: pending,
        ..TierNumbers::default()
    });
    present == all && late == 0 && holding.rewritten.is_empty() && holding.partly_held.is_empty()
}

/// Returns the offsets with a fault that the tier before does not have.
fn new_faults(
    holding: &TierOffsets,
    before: Option<&TierOffsets>,
    late: Range<u64>,
) -> [(Cause, RangeSet); 5] {
    let (offered, awaited) = match before {
        Some(before) => (
            before.held.clone().with(&before.pending),
            before.pending.clone(),
        ),
        None => Default::default(),
    };
    let passed_over = offered.without(&holding.held).without(&holding.pending);
    [
        (Cause::Dropped, passed_over.without(&holding.pruned)),
        (Cause::Pruned, holding.pruned.clone()),
        (
            Cause::Uncertain,
            holding.rewritten.clone().with(&holding.partly_held),
        ),
        (Cause::Behind, holding.pending.clone().without(&awaited)),
        (Cause::Late, holding.held.clone().within(late)),
    ]
}

/// Adds the record count to the finding. Also lists offsets and sequences, unless the tier is merely behind.
fn describe(
    mut finding: Finding,
    (facts, window): (&TopicFacts<'_>, &Window),
    offsets: &BTreeMap<i32, RangeSet>,
    findings: &mut Findings<'_>,
) -> Finding {
    let is_named = finding.cause != Cause::Behind;
    let mut affected = Vec::new();
    for part in &window.parts {
        let Some(ranges) = offsets.get(&part.partition) else {
            continue;
        };
        finding.records += part.firsts.count_in(ranges);
        if is_named {
            let ranges = ranges.clone().within(part.firsts.hull());
            let hit = ranges
                .iter()
                .filter(|range| part.firsts.count(range.clone()) > 0);
            affected.extend(hit.map(|range| (part.partition, &part.firsts, range)));
        }
    }
    list_offsets(&mut finding, &affected);
    for share in window.shares.iter().filter(|_| is_named) {
        let (sequences, is_exact) = share.sequences_at(|partition| offsets.get(&partition));
        let server = facts.ledger.servers.get(&share.server);
        if let Some(server) =
            server.filter(|_| sequences.len() > 0 && finding.servers.len() < MAX_NAMED)
        {
            finding
                .servers
                .push(findings.name(&server.name, &sequences, is_exact));
        }
    }
    finding
}

/// Lists the offsets that each partition's set has within a range or, if that list is too long, the ranges themselves.
fn list_offsets(finding: &mut Finding, ranges: &[(i32, &NumberSet, Range<u64>)]) {
    let at = |partition, Range { start, end }| Offsets {
        partition,
        start,
        end,
    };
    let exact = ranges.iter().flat_map(|(partition, set, range)| {
        let runs = set.runs(range.clone(), true, MAX_NAMED + 1);
        runs.into_iter().map(move |run| at(*partition, run))
    });
    finding.offsets = exact.take(MAX_NAMED + 1).collect();
    if finding.offsets.len() > MAX_NAMED {
        finding.offsets.clear();
        finding.note = (ranges.len() > MAX_NAMED).then(|| {
            format!(
                "--json lists only {MAX_NAMED} of {} offset ranges",
                ranges.len()
            )
        });
        for (partition, set, range) in ranges.iter().take(MAX_NAMED) {
            finding.has_other_offsets |= set.count(range.clone()) < range.end - range.start;
            finding.offsets.push(at(*partition, range.clone()));
        }
    }
}

fn check_unmarked(
    facts: &TopicFacts<'_>,
    window: &Window,
    sum: &mut WindowTotals,
    findings: &mut Findings<'_>,
) {
    let records = window.unmarked();
    if records < window.unmarked_before {
        findings.add(Finding::new(
            Cause::Unread,
            sum.time.clone(),
            findings.first_hop,
        ));
    }
    if facts.settings.allow_unmarked {
        sum.produced = sum.produced.saturating_add(records);
    } else if records > 0 {
        let parts = window.parts.iter().filter(|part| part.unmarked.len() > 0);
        let unmarked: Vec<_> = parts
            .map(|part| (part.partition, &part.unmarked, part.unmarked.hull()))
            .collect();
        let mut finding = Finding::new(Cause::Unmarked, sum.time.clone(), findings.first_hop);
        finding.records = records;
        list_offsets(&mut finding, &unmarked);
        findings.add(finding);
    }
}

/// Moves the rejected records out of the dataset's present and duplicated ones.
fn check_rejects(
    holdings: &OffsetsByTier<'_>,
    window: &Window,
    sum: &mut WindowTotals,
    findings: &mut Findings<'_>,
) {
    if holdings.rejects.is_empty() {
        return;
    }
    let (Some(hop), Some(numbers)) = (holdings.hops().last(), sum.tiers.last_mut()) else {
        return;
    };
    let mut finding = Finding::new(Cause::Rejected, sum.time.clone(), hop);
    let (mut servers, mut are_all_named) = (BTreeMap::<&str, NumberSet>::new(), true);
    let mut rejected = Vec::new();
    for part in &window.parts {
        let found = holdings.rejects.get(&(sum.time.start, part.partition));
        for Rejects {
            offsets,
            sequences,
            reason,
        } in found.into_iter().flatten()
        {
            are_all_named &= offsets.len() <= MAX_NAMED_REJECTS;
            finding.records += part.firsts.count_common(offsets);
            numbers.doubled = numbers
                .doubled
                .saturating_sub(part.doubles.count_common(offsets));
            if rejected.is_empty() {
                finding.detail.clone_from(reason);
            }
            rejected.push((part.partition, offsets, offsets.hull()));
            for (server, sequences) in sequences {
                servers.entry(server).or_default().extend(sequences.clone());
            }
        }
    }
    if finding.records > 0 {
        numbers.rejected = finding.records.min(numbers.present);
        numbers.present -= numbers.rejected;
        list_offsets(&mut finding, &rejected);
        let servers = servers.iter().filter(|_| are_all_named).take(MAX_NAMED);
        finding.servers = servers
            .map(|(server, set)| findings.name(server, set, true))
            .collect();
        findings.add(finding);
    }
}
