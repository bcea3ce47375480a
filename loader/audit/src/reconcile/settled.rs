//! Tells whether the sums of settled hours give the same report as their windows.

use super::TopicFacts;
use super::tier_offsets::OffsetsByTier;
use crate::settings::{AuditSettings, Question};
use crate::{HOUR_MS, floor};

/// Returns true if a report needs the windows of the hour that begins at `start`, whatever they hold.
pub(crate) fn needs_windows(start: i64, question: &Question, settings: &AuditSettings) -> bool {
    let range = question.range(settings, 0);
    let is_cut = |ms: i64| ms != start && floor(ms, HOUR_MS) == start;
    question.windows
        || settings.directory_asked_ms.is_some()
        || is_cut(range.start)
        || is_cut(range.end)
        || start + HOUR_MS > settings.due_before(settings.now_ms)
}

/// Returns true if no finding, rejected record or late record concerns the time of the settled hours.
pub(super) fn sums_suffice(
    facts: &TopicFacts<'_>,
    holdings: &OffsetsByTier<'_>,
    earliest_finding_ms: i64,
) -> bool {
    let settled = &facts.ledger.settled;
    let Some(end_ms) = settled.end_ms() else {
        return true;
    };
    let is_on_time = |window_ms: i64, partition: i32, end: u64| {
        let deadline_ms = facts.settings.deadline(window_ms);
        let mut logs = holdings
            .tiers
            .iter()
            .filter_map(|(_, logs)| logs.get(&partition));
        logs.all(|log| end <= log.observations.end_after(deadline_ms))
    };
    earliest_finding_ms >= end_ms
        && !holdings
            .rejects
            .keys()
            .any(|(window_ms, _)| settled.contains(*window_ms))
        && settled.hours.iter().all(|(start, hour)| {
            let mut ends = hour.ends.iter();
            ends.all(|&(after_ms, partition, end)| is_on_time(start + after_ms, partition, end))
        })
}
