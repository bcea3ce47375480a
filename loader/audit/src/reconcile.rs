//! Turns a topic's ledger into its report. No I/O.
//!
//! ```text
//! ledger ─► producers: counts against sequences ────┐
//!        └► tier_offsets ─► tiers: offsets present ─┴─► findings ─► verdicts of windows, hours and the topic
//!                                                    └► sums
//! ```

mod findings;
mod producers;
mod settled;
mod sums;
#[cfg(test)]
mod tests;
mod tier_offsets;
mod tiers;

use std::ops::Range;

use self::findings::Findings;
pub(crate) use self::settled::needs_windows;
use self::sums::WindowTotals;
pub(crate) use self::tier_offsets::DatasetTopic;
use self::tier_offsets::OffsetsByTier;
use crate::finding::{Cause, Finding, Kind, time};
use crate::ledger::{Histogram, Ledger, UnreadSpan};
use crate::report::{Delay, Span, TopicReport};
use crate::scope::{PRODUCERS, SOURCE};
use crate::settings::{AuditSettings, Question};
use crate::{HOUR_MS, ceil, floor};

pub(crate) struct TopicFacts<'a> {
    pub(crate) topic: &'a str,
    pub(crate) ledger: &'a Ledger,
    pub(crate) dataset: Option<&'a DatasetTopic<'a>>,
    pub(crate) settings: &'a AuditSettings,
    /// The clusters that have another topic of this name.
    pub(crate) unrelated: Vec<&'a str>,
    /// The reason that this pass did not see the logs.
    pub(crate) problem: Option<String>,
    /// The time since which an open transaction hides records or counts.
    pub(crate) open_transaction_ms: Option<i64>,
    /// The counts of its clusters that were deleted unread.
    pub(crate) unread_counts: Vec<UnreadSpan>,
}

impl TopicFacts<'_> {
    /// Returns `None` if the settled hours must first be reopened.
    pub(crate) fn report(&self, question: &Question) -> Option<TopicReport> {
        let holdings = &OffsetsByTier::of(self);
        let (ledger, window_ms) = (self.ledger, self.settings.window_ms);
        let range = self.range(question);
        let mut findings = Findings::new(range.clone(), self.first_hop());
        producers::check_producer_sessions(self, &mut findings);
        self.check_time(&range, &mut findings);

        let mut total = WindowTotals::new(range.clone(), holdings);
        let (mut hours, mut windows) = (self.hours(&range), Vec::new());
        let mut sum = WindowTotals::new(0..0, holdings);
        let mut kept = ledger.windows.range(range.clone()).peekable();
        for hour in &mut hours {
            let mut of_hour = WindowTotals::new(hour.from_ms..hour.to_ms, holdings);
            while let Some((start, window)) = kept.next_if(|(start, _)| **start < hour.to_ms) {
                sum.reset(*start..start + window_ms);
                producers::check_window(self, window, &mut sum, &mut findings);
                tiers::check_window((self, holdings), window, &mut sum, &mut findings);
                of_hour.add(&sum);
                windows.extend(question.windows.then(|| sum.span(ledger, holdings)));
            }
            total.add(&of_hour);
            *hour = of_hour.span(ledger, holdings);
        }

        if !settled::sums_suffice(self, holdings, findings.earliest_ms) {
            return None;
        }
        let mut total = total.span_with_tiers(ledger, holdings);
        for spans in [&mut hours, &mut windows, std::slice::from_mut(&mut total)] {
            findings.give_verdicts(spans);
        }
        // A directory grouped by another time has rows in all these windows, so a complete prefix proves nothing.
        let complete_through_ms = findings
            .complete_through()
            .filter(|through| self.settings.directory_asked_ms.is_none() || *through == range.end);
        let (findings, findings_left_out) = findings.finish();
        Some(TopicReport {
            topic: self.topic.to_owned(),
            dataset: self
                .dataset
                .as_ref()
                .map(|dataset| dataset.location.to_owned()),
            total,
            complete_through_ms,
            delays: self.delays(&range, holdings),
            hours,
            windows,
            findings,
            findings_left_out,
            runs: self
                .dataset
                .map(DatasetTopic::newest_runs)
                .unwrap_or_default(),
        })
    }

    /// The time of the newest observation that verdicts may rely on: all that had arrived by then was read.
    fn observed_ms(&self) -> i64 {
        let observed_ms = self.ledger.observed_ms.unwrap_or(0);
        observed_ms.min(self.open_transaction_ms.unwrap_or(observed_ms))
    }

    /// The windows of the records that were lost with a truncated or replaced log.
    fn replaced(&self) -> impl Iterator<Item = Range<i64>> {
        let times = self
            .dataset
            .iter()
            .flat_map(|dataset| dataset.replaced.iter());
        times.map(|time| time.start.cast_signed()..time.end.cast_signed())
    }

    /// The names of the producers and of the first tier.
    fn first_hop(&self) -> (&str, &str) {
        (
            PRODUCERS,
            self.ledger
                .tiers
                .first()
                .map_or(SOURCE, |first| &first.name),
        )
    }

    /// Returns the windows to check. Without an end, they go to the last one that is due or has records.
    fn range(&self, question: &Question) -> Range<i64> {
        let mut windows = self.ledger.windows.iter().rev();
        let last = windows.find(|(_, window)| window.has_records());
        let last = last.map_or(0, |(start, _)| start + self.settings.window_ms);
        let asked = question.range(self.settings, last);
        match self.settings.directory_asked_ms {
            Some(asked_ms) => self.widened(&asked, asked_ms),
            None => asked,
        }
    }

    /// Extends the hour of a directory over the windows that hold records of it, or may have held some.
    fn widened(&self, hour: &Range<i64>, asked_ms: i64) -> Range<i64> {
        let settings = self.settings;
        let lead_ms = settings
            .grace_ms
            .min(settings.max_delay_ms.unwrap_or(i64::MAX));
        // Without a limit, a stream that never pauses would keep every hour open.
        let until_ms = match settings.max_delay_ms {
            Some(delay_ms) => hour.end.saturating_add(delay_ms),
            None => asked_ms.max(hour.end + settings.grace_ms),
        };
        let reach = floor(hour.start - lead_ms, settings.window_ms).max(settings.since_ms)
            ..ceil(until_ms.min(settings.until_ms()), settings.window_ms);
        let mut unseen = Findings::new(reach.clone(), self.first_hop());
        if !settings.fields.event_time.is_counted {
            producers::check_producer_sessions(self, &mut unseen);
            self.check_time(&reach, &mut unseen);
        }
        let unproven = unseen
            .finish()
            .0
            .into_iter()
            .filter(|finding| finding.kind == Kind::Unproven);
        let starts = self
            .ledger
            .event_times
            .windows_of((hour, &reach), &self.ledger.windows);
        let starts = starts
            .chain(unproven.map(|finding| hour.start.clamp(finding.from_ms, finding.to_ms - 1)));
        starts
            .map(|ms| floor(ms, settings.window_ms))
            .fold(hour.clone(), |all, start| {
                all.start.min(start)..all.end.max(start + settings.window_ms)
            })
    }

    /// Returns an empty span for each hour of the range that can have windows.
    fn hours(&self, range: &Range<i64>) -> Vec<Span> {
        let from = range.start.max(self.settings.since_ms);
        let to = range.end.min(self.settings.until_ms());
        let hours =
            (floor(from, HOUR_MS) / HOUR_MS..ceil(to, HOUR_MS) / HOUR_MS).filter(|_| from < to);
        let span = |hour: i64| Span {
            from_ms: from.max(hour * HOUR_MS),
            to_ms: to.min((hour + 1) * HOUR_MS),
            ..Span::default()
        };
        hours.map(span).collect()
    }

    /// Reports the time ranges that cannot be verified, regardless of their counts.
    fn check_time(&self, range: &Range<i64>, findings: &mut Findings<'_>) {
        let (settings, hop) = (self.settings, self.first_hop());
        let with = |cause, time, detail| Finding {
            detail,
            ..Finding::new(cause, time, hop)
        };
        findings.add(Finding::new(
            Cause::Forgotten,
            range.start..settings.since_ms,
            hop,
        ));
        let open_ms = settings.due_before(self.observed_ms()).max(range.start);
        findings.add(match &self.problem {
            Some(problem) => with(Cause::Unobserved, range.clone(), problem.clone()),
            None if self.open_transaction_ms.is_some()
                && open_ms < settings.due_before(settings.now_ms) =>
            {
                let since = time(self.observed_ms());
                let detail = format!("a transaction from {since} is open, and hides later records");
                with(Cause::Unobserved, open_ms..range.end, detail)
            }
            None => with(
                Cause::Open,
                open_ms..range.end,
                time(settings.deadline(open_ms.min(settings.until_ms()))),
            ),
        });
        if let Some(problem) = self.dataset.as_ref().and_then(|dataset| dataset.problem) {
            findings.add(with(Cause::Unobserved, range.clone(), problem.to_owned()));
        }
        // Counts reveal the windows of deleted records. Unmarked records may have been in any window.
        let deleted =
            self.ledger
                .unread
                .iter()
                .filter_map(|unread| match settings.allow_unmarked {
                    true => Some(UnreadSpan {
                        from_ms: None,
                        ..*unread
                    }),
                    false => unread.from_ms.is_some().then_some(*unread),
                });
        for unread in deleted.chain(self.unread_counts.iter().copied()) {
            findings.add(Finding::new(
                Cause::Unread,
                unread.windows(settings.window_ms),
                hop,
            ));
        }
        for time in self.replaced() {
            findings.add(Finding::new(Cause::Replaced, time, hop));
        }
        for time in self.ledger.invalid.iter() {
            findings.add(Finding::new(
                Cause::InvalidCount,
                time.start.cast_signed()..time.end.cast_signed(),
                hop,
            ));
        }
        if self.ledger.begins_with_copy {
            findings.add(Finding::new(Cause::NoOriginal, range.clone(), hop));
        }
        for stranger in &self.unrelated {
            findings.add(Finding::new(
                Cause::NotACopy,
                range.clone(),
                (PRODUCERS, stranger),
            ));
        }
    }

    fn delays(&self, range: &Range<i64>, holdings: &OffsetsByTier<'_>) -> Vec<Delay> {
        let clusters = self.ledger.tiers.iter().map(|tier| &tier.delays);
        let hops = holdings
            .hops()
            .zip(clusters.chain([&self.ledger.dataset_delays]));
        let delay = |(from, to): (&str, &str), sum: Histogram| {
            Some(Delay {
                from: from.to_owned(),
                to: to.to_owned(),
                p50_ms: sum.percentile(50)?,
                p99_ms: sum.percentile(99)?,
                most_ms: sum.most_ms,
                resolution_ms: sum.resolution_ms,
            })
        };
        hops.filter_map(|(hop, delays)| delay(hop, delays.sum(range)))
            .collect()
    }
}
