//! The result of an audit, as `logferry audit --json` prints it. Times are milliseconds since the epoch.

use broker_common::causes::in_full;
use serde::Serialize;

use crate::error::Error;
use crate::finding::{Finding, Verdict};
use crate::settings::{AuditSettings, Question};

/// The maximum number of errors that a summary keeps.
const MAX_ERRORS: usize = 20;

/// The result for all topics.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The job, or the topic that was asked for.
    pub name: String,
    /// The start of the audit.
    pub audited_at_ms: i64,
    /// The start of the first window.
    pub from_ms: i64,
    /// The end of the last window.
    pub to_ms: i64,
    /// The length of a window.
    pub window_ms: i64,
    /// The worst verdict of any topic.
    pub verdict: Verdict,
    /// The watermark: all windows from `from_ms` up to this time are complete in all topics.
    pub complete_through_ms: Option<i64>,
    /// The records that producers have counted.
    pub produced: u64,
    /// The number of topics with each verdict.
    pub verdicts: Verdicts,
    /// The text of each error.
    pub problems: Vec<String>,
    /// Faults that belong to no window.
    pub warnings: Vec<String>,
    /// The first failures to read a cluster, a dataset or a topic.
    #[serde(skip)]
    pub errors: Vec<Error>,
}

/// Numbers of topics.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[non_exhaustive]
pub struct Verdicts {
    /// See [`Verdict::Complete`].
    pub complete: u64,
    /// See [`Verdict::NotYet`].
    pub not_yet: u64,
    /// See [`Verdict::Unproven`].
    pub unproven: u64,
    /// See [`Verdict::Missing`].
    pub missing: u64,
}

/// The result for one topic.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct TopicReport {
    /// The topic.
    pub topic: String,
    /// The location of its dataset.
    pub dataset: Option<String>,
    /// The sums over all its windows.
    #[serde(flatten)]
    pub total: Span,
    /// The topic's own watermark.
    pub complete_through_ms: Option<i64>,
    /// The delays that could be measured.
    pub delays: Vec<Delay>,
    /// Each hour of UTC.
    pub hours: Vec<Span>,
    /// The windows with records or counts, if they were asked for.
    pub windows: Vec<Span>,
    /// The worst first, then by time.
    pub findings: Vec<Finding>,
    /// The findings beyond the limit.
    pub findings_left_out: usize,
    /// The newest runs that loaded from the topic, newest first.
    pub runs: Vec<Run>,
}

/// The numbers of a window, an hour or a whole report.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Span {
    /// Its start.
    pub from_ms: i64,
    /// Its exclusive end.
    pub to_ms: i64,
    /// Its verdict.
    pub verdict: Verdict,
    /// The records that producers have counted.
    pub produced: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The tiers in order. An hour without records and counts has none.
    pub tiers: Vec<TierNumbers>,
    /// The producer instances, starting with those whose numbers differ.
    pub servers: Vec<ServerNumbers>,
    /// The producer instances beyond the limit.
    pub servers_left_out: usize,
}

/// Records in one tier. Each record is either present, missing, rejected or not there yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TierNumbers {
    /// The tier's name.
    pub tier: String,
    /// The records that reached it, each counted once.
    pub present: u64,
    /// The records that were lost here or before.
    pub missing: u64,
    /// The duplicates of present records.
    pub doubled: u64,
    /// The records that arrived after the first observation or load past the window's deadline.
    pub late: u64,
    /// The records in the dataset's `_rejected`.
    pub rejected: u64,
    /// The records that may still come.
    pub not_yet: u64,
}

/// Records of one producer instance.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ServerNumbers {
    /// Its name.
    pub server: String,
    /// The records that it counted.
    pub produced: u64,
    /// Its records in the first tier.
    pub present: u64,
}

/// The time that records took from one tier to the next.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Delay {
    /// The earlier tier.
    pub from: String,
    /// The later tier.
    pub to: String,
    /// The median.
    pub p50_ms: u64,
    /// The 99th percentile.
    pub p99_ms: u64,
    /// The maximum.
    pub most_ms: u64,
    /// The longest time between two audits, by which a delay may be wrong.
    pub resolution_ms: u64,
}

/// A run of a dataset, with its records of all topics.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Run {
    /// Its number.
    pub run: u64,
    /// The time of its manifest.
    pub published_at_ms: i64,
    /// Its rows.
    pub rows: u64,
    /// Its rejected records.
    pub rejected: u64,
}

impl Summary {
    pub(crate) fn new(name: &str, question: &Question, settings: &AuditSettings) -> Self {
        let range = question.range(settings, 0);
        Self {
            name: name.to_owned(),
            audited_at_ms: settings.now_ms,
            from_ms: range.start,
            to_ms: range.end,
            window_ms: settings.window_ms,
            verdict: Verdict::Complete,
            complete_through_ms: Some(range.end),
            produced: 0,
            verdicts: Verdicts::default(),
            problems: Vec::new(),
            warnings: Vec::new(),
            errors: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, topic: &TopicReport) {
        self.from_ms = self.from_ms.min(topic.total.from_ms);
        self.to_ms = self.to_ms.max(topic.total.to_ms);
        self.verdict = self.verdict.max(topic.total.verdict);
        self.complete_through_ms = self.complete_through_ms.min(topic.complete_through_ms);
        self.produced = self.produced.saturating_add(topic.total.produced);
        self.verdicts.add(topic.total.verdict);
    }

    /// Notes a failure. Topics that were not seen may lack anything, so there is no watermark.
    pub(crate) fn fail(&mut self, error: Error) {
        self.verdict = self.verdict.max(Verdict::NotYet);
        self.complete_through_ms = None;
        match self.problems.len() {
            ..MAX_ERRORS => {
                self.problems.push(in_full(&error));
                self.errors.push(error);
            }
            MAX_ERRORS => self
                .problems
                .push("further problems are left out".to_owned()),
            _ => {}
        }
    }
}

impl TopicReport {
    /// Appends the report as JSON. It is internal to logferry, whose command is compiled for size and would be slower.
    ///
    /// # Errors
    /// None of its fields causes one.
    #[doc(hidden)]
    pub fn append_json(&self, buffer: &mut Vec<u8>) -> serde_json::Result<()> {
        serde_json::to_writer(buffer, self)
    }
}

impl Verdicts {
    pub(crate) const fn add(&mut self, verdict: Verdict) {
        *match verdict {
            Verdict::Complete => &mut self.complete,
            Verdict::NotYet => &mut self.not_yet,
            Verdict::Unproven => &mut self.unproven,
            Verdict::Missing => &mut self.missing,
        } += 1;
    }

    /// The number of all topics.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.complete + self.not_yet + self.unproven + self.missing
    }

    /// Returns the numbers with their verdicts, from the best to the worst.
    #[must_use]
    pub const fn each(&self) -> [(Verdict, u64); 4] {
        [
            (Verdict::Complete, self.complete),
            (Verdict::NotYet, self.not_yet),
            (Verdict::Unproven, self.unproven),
            (Verdict::Missing, self.missing),
        ]
    }
}

impl TierNumbers {
    /// Returns the numbers with their names in JSON.
    #[must_use]
    pub const fn each(&self) -> [(&'static str, u64); 6] {
        [
            ("present", self.present),
            ("missing", self.missing),
            ("doubled", self.doubled),
            ("late", self.late),
            ("rejected", self.rejected),
            ("not_yet", self.not_yet),
        ]
    }

    /// Adds other numbers. A producer may count anything, so the sums of absent records saturate.
    pub(crate) const fn add(&mut self, other: &Self) {
        self.present += other.present;
        self.missing = self.missing.saturating_add(other.missing);
        self.doubled += other.doubled;
        self.late += other.late;
        self.rejected += other.rejected;
        self.not_yet = self.not_yet.saturating_add(other.not_yet);
    }
}
