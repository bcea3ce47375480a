//! The findings of an audit: their causes, their effect on the verdict, and their wording.

use std::fmt::Write as _;
use std::ops::Range;

use serde::Serialize;

/// The maximum number of producer instances, sequence ranges or offset ranges in a finding's text.
const SHOWN: usize = 8;

/// The state of a span of time, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every record that was produced is in the last tier.
    #[default]
    Complete,
    /// Records or counts are still expected.
    NotYet,
    /// The counts or the records that would prove it are overdue or gone.
    Unproven,
    /// Records that were produced are lost.
    Missing,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Complete => "complete",
            Self::NotYet => "not yet",
            Self::Unproven => "unproven",
            Self::Missing => "missing",
        })
    }
}

/// The class of a finding, from the worst. Only the first three affect the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// See [`Verdict::Missing`].
    Missing,
    /// See [`Verdict::Unproven`].
    Unproven,
    /// See [`Verdict::NotYet`].
    NotYet,
    /// Records are in the dataset's `_rejected`.
    Rejected,
    /// Records were duplicated.
    Doubled,
    /// Records came after their deadline.
    Late,
    /// A producer's time is wrong.
    Clock,
}

/// The cause of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// Counted records are not in the first tier.
    Lost,
    /// A tier skipped records.
    Dropped,
    /// The dataset's run or day with these records was pruned, or has expired.
    Pruned,
    /// Records have no count.
    Uncounted,
    /// Records have no producer instance or no sequence.
    Unmarked,
    /// A producer instance stopped without a closing count.
    Silent,
    /// Sequences have neither a count nor a record.
    Gap,
    /// Counts and records of one producer instance contradict each other.
    Contradiction,
    /// Records or counts were gone before the audit read them.
    Unread,
    /// A run may hold other records at these offsets than the log does.
    Uncertain,
    /// A cluster has another topic of the same name.
    NotACopy,
    /// The first tier is a mirror's copy, which may lag.
    NoOriginal,
    /// A count of records could not be used.
    InvalidCount,
    /// The windows are older than `audit.keep`.
    Forgotten,
    /// The deadline has not passed.
    Open,
    /// A running producer instance has not counted the window.
    CountAwaited,
    /// Counted records are not in the first tier yet.
    InFlight,
    /// A tier has not reached records of the tier before it.
    Behind,
    /// The audit could not read all its inputs.
    Unobserved,
    /// The loader rejected records.
    Rejected,
    /// A producer sent records again.
    Doubled,
    /// Records came late.
    Late,
    /// A producer's clock differs from the broker's.
    Skew,
    /// Records have no time within the audit's days.
    Undated,
    /// A log was truncated or replaced after a load, so that only the dataset can still have some records.
    Replaced,
}

/// One fact about a span of time.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// Its class.
    pub kind: Kind,
    /// Its cause.
    pub cause: Cause,
    /// The start of its first window.
    pub from_ms: i64,
    /// The end of its last window.
    pub to_ms: i64,
    /// The tier at which it arose.
    pub tier: String,
    /// The tier before that.
    pub last_seen: String,
    /// The number of records; 0 if it is unknown.
    pub records: u64,
    /// The producer instances of these records.
    pub servers: Vec<Named>,
    /// The ranges of offsets that hold these records, perhaps among others.
    pub offsets: Vec<Offsets>,
    /// The finding as a sentence.
    pub text: String,
    /// A part of the sentence that only some causes have.
    #[serde(skip)]
    pub(crate) detail: String,
    /// True if `offsets` also hold other records.
    #[serde(skip)]
    pub(crate) has_other_offsets: bool,
    /// A clause at the end of the sentence.
    #[serde(skip)]
    pub(crate) note: Option<String>,
}

/// A producer instance and some of its sequences.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Named {
    /// Its name.
    pub server: String,
    /// Ranges, each with its first and its last sequence.
    pub sequences: Vec<[u64; 2]>,
    /// True if the ranges hold exactly the records. Otherwise the records are among them.
    pub exact: bool,
}

/// Offsets of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Offsets {
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub start: u64,
    /// The exclusive end.
    pub end: u64,
}

impl Kind {
    pub(crate) const fn verdict(self) -> Verdict {
        match self {
            Self::Missing => Verdict::Missing,
            Self::Unproven => Verdict::Unproven,
            Self::NotYet => Verdict::NotYet,
            Self::Rejected | Self::Doubled | Self::Late | Self::Clock => Verdict::Complete,
        }
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Missing | Self::Unproven | Self::NotYet => self.verdict().fmt(f),
            Self::Rejected => f.write_str("rejected"),
            Self::Doubled => f.write_str("doubled"),
            Self::Late => f.write_str("late"),
            Self::Clock => f.write_str("clock"),
        }
    }
}

impl Cause {
    const fn kind(self) -> Kind {
        match self {
            Self::Lost | Self::Dropped | Self::Pruned => Kind::Missing,
            Self::Uncounted
            | Self::Unmarked
            | Self::Silent
            | Self::Gap
            | Self::Contradiction
            | Self::Unread
            | Self::Uncertain
            | Self::Replaced
            | Self::NotACopy
            | Self::NoOriginal
            | Self::InvalidCount
            | Self::Forgotten => Kind::Unproven,
            Self::Open | Self::CountAwaited | Self::InFlight | Self::Behind | Self::Unobserved => {
                Kind::NotYet
            }
            Self::Rejected => Kind::Rejected,
            Self::Doubled => Kind::Doubled,
            Self::Late => Kind::Late,
            Self::Skew | Self::Undated => Kind::Clock,
        }
    }
}

impl Named {
    pub(crate) fn new(server: &str, ranges: Vec<Range<u64>>, exact: bool) -> Self {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        Self {
            server: server.to_owned(),
            sequences: ranges.map(|range| [range.start, range.end - 1]).collect(),
            exact,
        }
    }

    fn text(&self) -> String {
        let range = |[first, last]: &[u64; 2]| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        };
        let among = if self.exact { "" } else { "among " };
        let noun = match self.sequences.as_slice() {
            [] => return self.server.clone(),
            [[first, last]] if first == last => "sequence",
            _ => "sequences",
        };
        format!(
            "{}, {among}{noun} {}",
            self.server,
            list(&self.sequences, ", ", range)
        )
    }
}

impl Finding {
    /// Creates a finding about a tier, which follows `last_seen`.
    pub(crate) fn new(cause: Cause, time: Range<i64>, (last_seen, tier): (&str, &str)) -> Self {
        Self {
            kind: cause.kind(),
            cause,
            from_ms: time.start,
            to_ms: time.end,
            tier: tier.to_owned(),
            last_seen: last_seen.to_owned(),
            records: 0,
            servers: Vec::new(),
            offsets: Vec::new(),
            text: String::new(),
            detail: String::new(),
            has_other_offsets: false,
            note: None,
        }
    }

    /// Returns the sentence without producer instances and offsets.
    fn sentence(&self) -> String {
        let Self {
            tier,
            last_seen,
            detail,
            ..
        } = self;
        let records = match self.records {
            1 => "1 record".to_owned(),
            records => format!("{records} records"),
        };
        match self.cause {
            Cause::Lost => format!("{records} never reached {tier}, last seen at the producer"),
            Cause::Dropped => format!("{records} will not reach {tier}, last seen in {last_seen}"),
            Cause::Pruned => format!("pruning or expiry deleted {records}, last seen in {tier}"),
            Cause::Uncounted => format!("no count covers {records}"),
            Cause::Unmarked => {
                format!(
                    "{records} came without a server or a sequence; if their producers do not count, set `audit.allow_unmarked = true`, or see `logferry docs audit`"
                )
            }
            Cause::Silent => format!("a server fell silent after {detail} without a closing count"),
            Cause::Gap => "sequences have neither a record nor a count".to_owned(),
            Cause::Contradiction => {
                "counts contradict each other or the records' times: a restarted server kept its \
                                     name, or the broker replaces timestamps"
                    .to_owned()
            }
            Cause::Unread => {
                "records or counts were deleted or skipped before the audit read them, or are unreadable".to_owned()
            }
            Cause::Uncertain => {
                format!("{tier} may lack {records}, because the log was compacted, truncated or replaced, or their run partly pruned")
            }
            Cause::Replaced if self.records == 0 => {
                "a log was truncated or replaced after a load, and may have lost records together with their counts".to_owned()
            }
            Cause::Replaced => format!(
                "{tier} lacks {records} that the dataset may have, because a log was truncated or replaced after a load"
            ),
            Cause::NotACopy => format!(
                "{tier} has another topic of this name; if that is intended, set `topics` in its `audit.upstream`"
            ),
            Cause::NoOriginal => format!(
                "{tier} has only a mirror's copy; name the original's cluster in `audit.upstream`, with the mirror's \
                 `rename` if it has one, and grant Read on the topic there"
            ),
            Cause::InvalidCount => {
                "a count of records was invalid; see the audit's warning".to_owned()
            }
            Cause::Forgotten => "these windows are older than `audit.keep`".to_owned(),
            Cause::Open => {
                format!("records are still expected; the next deadline is {detail}")
            }
            Cause::CountAwaited => "a running server has not sent its count".to_owned(),
            Cause::InFlight => format!("{tier} still lacks {records} that the producer counted"),
            Cause::Behind => format!("{tier} is {records} behind {last_seen}"),
            Cause::Unobserved => format!("the audit is incomplete: {detail}"),
            Cause::Rejected => format!("the loader rejected {records} (first reason: {detail})"),
            Cause::Doubled => format!("a producer duplicated {records}"),
            Cause::Late => format!("{records} reached {tier} late"),
            Cause::Skew => format!("a server's clock is {detail}"),
            Cause::Undated => {
                format!("{records} came without a time, or with one older than `audit.keep` or more than a day ahead")
            }
        }
    }

    /// Fills in `text`.
    pub(crate) fn explain(&mut self) {
        let mut text = self.sentence();
        if !self.servers.is_empty() {
            let _infallible = write!(text, ": {}", list(&self.servers, "; ", Named::text));
        }
        if !self.offsets.is_empty() {
            let one =
                |at: &Offsets| format!("{}..{} of partition {}", at.start, at.end, at.partition);
            let among = if self.has_other_offsets { "among " } else { "" };
            let _infallible = write!(text, " ({among}offsets {})", list(&self.offsets, ", ", one));
        }
        if let Some(note) = &self.note {
            let _infallible = write!(text, "; {note}");
        }
        self.text = text;
    }
}

fn list<T>(items: &[T], separator: &str, text: impl Fn(&T) -> String) -> String {
    let shown: Vec<String> = items.iter().take(SHOWN).map(text).collect();
    match items.len() - shown.len() {
        0 => shown.join(separator),
        more => format!("{} and {more} more in --json", shown.join(separator)),
    }
}

/// Returns a time to the second, in UTC.
pub(crate) fn time(ms: i64) -> String {
    jiff::Timestamp::from_second(ms.div_euclid(1000))
        .map_or_else(|_| ms.to_string(), |time| time.to_string())
}
