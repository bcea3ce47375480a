//! Checks the hop from the producers to the first tier, by counts and sequences.

use std::collections::BTreeMap;
use std::ops::Range;

use super::TopicFacts;
use super::findings::Findings;
use super::sums::WindowTotals;
use crate::finding::{Cause, Finding, Named, time};
use crate::ledger::{MIN_SKEW_MS, ProducerInstance, ProducerKey, ProducerWindow, Window};
use crate::ranges::{RangeSet, around};
use crate::{ceil, floor};

/// Until its first count, a backfill looks like a producer that stopped at the time of its records.
const BACKFILL_ADVICE: &str =
    "if it has just begun a backfill, audit again once the current window has ended";

/// A producer instance's counts in one window, compared with its records.
#[derive(Default)]
struct ProducerBalance {
    counted: u64,
    /// The counted records that no log has.
    absent: u64,
    /// The records in the logs beyond the counts.
    uncounted: u64,
    /// The sequences of the counts that no log has. It exceeds `absent` if the counts span other windows.
    unseen: u64,
    is_contradictory: bool,
}

/// Returns true if the producer instance's next count may still be on its way.
fn is_running(facts: &TopicFacts<'_>, server: &ProducerInstance) -> bool {
    !server.is_closed && facts.observed_ms() < facts.settings.deadline(server.heard_ms)
}

/// Returns true if the count of a window, or of the sequences below `end`, may still come in time.
fn is_awaited(
    facts: &TopicFacts<'_>,
    server: &ProducerInstance,
    window_start_ms: i64,
    end: u64,
) -> bool {
    let is_open = facts.observed_ms() < facts.settings.deadline(window_start_ms);
    is_open || (is_running(facts, server) && end > server.counted_to)
}

/// Finds the windows in which a producer instance may have produced records of which the audit knows nothing.
pub(super) fn check_producer_sessions(facts: &TopicFacts<'_>, findings: &mut Findings<'_>) {
    let (ledger, settings) = (facts.ledger, facts.settings);
    let mut starts: Vec<_> = ledger
        .servers
        .values()
        .map(|s| (s.host(), s.first_ms))
        .collect();
    starts.sort_unstable();
    for server in ledger.servers.values().filter(|server| !server.is_closed) {
        let named = Named::new(&server.name, Vec::new(), true);
        let from_ms = floor(
            server.through_ms.unwrap_or(server.first_ms),
            settings.window_ms,
        );
        if is_running(facts, server) {
            findings.add_of(Cause::CountAwaited, from_ms..i64::MAX, 0, named);
            continue;
        }
        let next = starts.partition_point(|start| *start <= (server.host(), server.last_ms));
        let successor = starts.get(next).filter(|(host, _)| *host == server.host());
        let given_up_ms = server.last_ms.saturating_add(settings.silence_ms);
        let to_ms = successor.map_or(given_up_ms, |(_, first_ms)| given_up_ms.min(*first_ms));
        let to_ms = ceil(to_ms.saturating_add(1), settings.window_ms);
        findings.add(Finding {
            servers: vec![named],
            detail: time(server.last_ms),
            note: server
                .through_ms
                .is_none()
                .then(|| BACKFILL_ADVICE.to_owned()),
            ..Finding::new(Cause::Silent, from_ms..to_ms, findings.first_hop)
        });
    }
    let mut chains = BTreeMap::<ProducerKey, Vec<(i64, &ProducerWindow)>>::new();
    for (start, window) in &ledger.windows {
        for share in &window.shares {
            chains
                .entry(share.server)
                .or_default()
                .push((*start, share));
        }
    }
    for (id, chain) in chains {
        if let Some(server) = ledger.servers.get(&id) {
            check_chain(facts, (id, server), &chain, findings);
        }
    }
}

/// Finds the sequences that were lost together with their count.
fn check_chain(
    facts: &TopicFacts<'_>,
    (id, server): (ProducerKey, &ProducerInstance),
    chain: &[(i64, &ProducerWindow)],
    findings: &mut Findings<'_>,
) {
    let window_ms = facts.settings.window_ms;
    let whole = || Named::new(&server.name, Vec::new(), true);
    let mut links: Vec<(i64, Range<u64>)> = Vec::new();
    for (start, share) in chain {
        links.extend(share.sequence_ranges().map(|sequences| (*start, sequences)));
    }
    let spans = links.iter().map(|(_, sequences)| sequences.clone());
    let Some(kept) = spans.reduce(around) else {
        return;
    };
    let counted = counted_among_older(facts, id, chain, &kept);
    // Counts of older windows reveal a loss before the first kept sequence, or after the last.
    let older = &facts.ledger.older;
    let (before, after) = older.neighbours(id, &kept);
    links.extend(before.map(|end| (facts.settings.since_ms, end..end)));
    links.extend(after.map(|start| (floor(server.heard_ms, window_ms), start..start)));
    links.sort_by_key(|(start, sequences)| (sequences.start, sequences.end, *start));
    let Some((mut before_ms, Range { start: first, .. })) = links.first().cloned() else {
        return;
    };
    let (mut end, mut explained) = (first, 0_u64);
    for (start, sequences) in links {
        let gap = end..sequences.start;
        let uncounted: Vec<_> = counted.gaps_in(&gap).iter().collect();
        let absent: u64 = uncounted.iter().map(|range| server.unseen(range)).sum();
        if absent > 0 {
            let time = before_ms.min(start)..before_ms.max(start) + window_ms;
            if is_awaited(facts, server, before_ms.max(start), gap.end) {
                findings.add_of(Cause::CountAwaited, time, 0, whole());
            } else {
                let is_exact = !uncounted.iter().any(|range| older.overlaps(id, range));
                let named = findings.name_unseen(server, &uncounted, is_exact);
                findings.add_of(Cause::Gap, time, if is_exact { absent } else { 0 }, named);
            }
        }
        explained += server.unseen(&gap);
        if sequences.end >= end {
            (end, before_ms) = (sequences.end, start);
        }
    }
    // A count that spans other windows can hide such sequences.
    let all = server.unseen(&(first..end));
    if all > explained {
        let balances = chain
            .iter()
            .map(|(start, share)| (*start, share, ProducerBalance::of(server, share)));
        let absent = balances.clone().map(|(.., balance)| balance.absent);
        if all > absent.fold(explained, u64::saturating_add) {
            // If any count of a window is lost, one of its records can make up for a lost record.
            let hiding = balances.filter(|(_, share, balance)| {
                balance.unseen > balance.absent && !counted.covers(&share.span_through_counts())
            });
            for (start, ..) in hiding {
                // They may belong to the next window.
                let cause = match is_awaited(facts, server, start + window_ms, end) {
                    true => Cause::CountAwaited,
                    false => Cause::Gap,
                };
                findings.add_of(cause, start..start + window_ms, 0, whole());
            }
        }
    }
}

/// Returns the sequences that are known to be in a count, if older records lie among the `kept` sequences. Otherwise, or
/// if a record reuses a counted sequence, it returns none, so that only records can close a gap.
fn counted_among_older(
    facts: &TopicFacts<'_>,
    id: ProducerKey,
    chain: &[(i64, &ProducerWindow)],
    kept: &Range<u64>,
) -> RangeSet {
    let mut uncounted = chain.iter().filter_map(|(_, share)| share.last_uncounted());
    if facts.ledger.older.overlaps(id, kept)
        && let Some(coverage) = facts.ledger.coverage.get(&id)
        && let Some(counted) = coverage.counted()
        && !uncounted.any(|sequence| counted.contains(sequence))
    {
        return counted.clone();
    }
    RangeSet::default()
}

/// Compares each producer instance's counts with its records. Records missing in the first tier are missing in all.
pub(super) fn check_window(
    facts: &TopicFacts<'_>,
    window: &Window,
    sum: &mut WindowTotals,
    findings: &mut Findings<'_>,
) {
    for share in &window.shares {
        let Some(server) = facts.ledger.servers.get(&share.server) else {
            continue;
        };
        let balance = ProducerBalance::of(server, share);
        sum.produced = sum.produced.saturating_add(balance.counted);
        let bytes = share.counts.iter().map(|count| count.bytes);
        sum.bytes = bytes.fold(sum.bytes, u64::saturating_add);
        sum.servers
            .push((share.server, balance.counted, share.records()));
        if balance.absent > 0 {
            check_absent(facts, (server, share), &balance, sum, findings);
        }
        check_surplus(facts, (server, share), &balance, &sum.time, findings);
        check_duplicates_and_skew(facts, server, share, &sum.time, findings);
    }
    if window.outside > 0 {
        findings.add(Finding {
            records: window.outside,
            ..Finding::new(Cause::Undated, sum.time.clone(), findings.first_hop)
        });
    }
}

fn check_absent(
    facts: &TopicFacts<'_>,
    (server, share): (&ProducerInstance, &ProducerWindow),
    balance: &ProducerBalance,
    sum: &mut WindowTotals,
    findings: &mut Findings<'_>,
) {
    let TopicFacts {
        ledger, settings, ..
    } = facts;
    let lacking = share
        .counts
        .iter()
        .filter(|count| server.unseen(&count.sequences) > 0);
    let counted_ms = lacking
        .clone()
        .map(|count| count.arrived_ms)
        .fold(sum.time.end, i64::max);
    let cause = if facts.observed_ms() <= counted_ms + settings.grace_ms {
        Cause::InFlight
    } else if facts.replaced().any(|time| time.contains(&sum.time.start)) {
        Cause::Replaced
    } else if ledger
        .unread
        .iter()
        .any(|unread| unread.windows(settings.window_ms).contains(&sum.time.start))
    {
        Cause::Unread
    } else {
        Cause::Lost
    };
    // The dataset, which is the last tier, may have the records of a replaced log.
    for tier in sum
        .tiers
        .iter_mut()
        .rev()
        .skip(usize::from(cause == Cause::Replaced))
    {
        let lack = if cause == Cause::InFlight {
            &mut tier.not_yet
        } else {
            &mut tier.missing
        };
        *lack = lack.saturating_add(balance.absent);
    }
    let ranges: Vec<_> = lacking.map(|count| count.sequences.clone()).collect();
    let is_exact = balance.unseen == balance.absent;
    let named = findings.name_unseen(server, &ranges, is_exact);
    findings.add_of(cause, sum.time.clone(), balance.absent, named);
}

fn check_surplus(
    facts: &TopicFacts<'_>,
    (server, share): (&ProducerInstance, &ProducerWindow),
    balance: &ProducerBalance,
    time: &Range<i64>,
    findings: &mut Findings<'_>,
) {
    let named = || Named::new(&server.name, Vec::new(), true);
    if balance.is_contradictory {
        findings.add_of(Cause::Contradiction, time.clone(), 0, named());
    } else if balance.uncounted > 0 {
        let cause = if is_awaited(facts, server, time.start, share.end()) {
            Cause::CountAwaited
        } else {
            Cause::Uncounted
        };
        findings.add_of(cause, time.clone(), balance.uncounted, named());
    }
}

/// Reports duplicates and clock skew.
fn check_duplicates_and_skew(
    facts: &TopicFacts<'_>,
    server: &ProducerInstance,
    share: &ProducerWindow,
    time: &Range<i64>,
    findings: &mut Findings<'_>,
) {
    if share.copies > 0 {
        let named = findings.name(&server.name, &share.doubled, true);
        findings.add_of(Cause::Doubled, time.clone(), share.copies, named);
    }
    if share.skew_ms.saturating_abs() > facts.settings.grace_ms.max(MIN_SKEW_MS) {
        let minutes = (share.skew_ms.unsigned_abs() + 30_000) / 60_000;
        findings.add(Finding {
            servers: vec![Named::new(&server.name, Vec::new(), true)],
            detail: match share.skew_ms > 0 {
                true => format!("{minutes} min ahead of the broker's"),
                false => {
                    format!("{minutes} min behind the broker's, or its counts took that long")
                }
            },
            ..Finding::new(Cause::Skew, time.clone(), findings.first_hop)
        });
    }
}

impl ProducerBalance {
    fn of(server: &ProducerInstance, share: &ProducerWindow) -> Self {
        let (mut balance, mut end, mut sure) = (Self::default(), 0, 0_u64);
        for count in share.counts.iter().filter(|count| count.records > 0) {
            let unseen = server.unseen(&count.sequences);
            balance.is_contradictory |= count.sequences.start < end;
            balance.counted = balance.counted.saturating_add(count.records);
            balance.unseen = balance.unseen.saturating_add(unseen);
            // The other sequences in its span belong to other windows, and may be the unseen ones.
            sure = sure.saturating_add(unseen.saturating_sub(count.foreign_sequences()));
            end = count.sequences.end;
        }
        let records = share.records();
        let short = balance.counted.saturating_sub(records);
        balance.absent = sure.max(short.min(balance.unseen));
        balance.is_contradictory |= short > balance.unseen;
        balance.uncounted = records.saturating_sub(balance.counted.saturating_sub(balance.absent));
        if share.end() > end {
            balance.uncounted = balance.uncounted.max(1);
        } else if share.counts.is_empty() {
            // The records repeat sequences of other windows.
            balance.uncounted = share.copies;
        }
        balance
    }
}
