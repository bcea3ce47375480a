//! The terms that a mirror and its target share, inside a broker and over the append API.

mod gaps;

pub use self::gaps::{CopyGap, CopyGaps};
use crate::{ErrorCode, TopicId, TopicName, causes::in_full};

/// A description of a source topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The cluster it is in.
    pub cluster_id: String,
    /// The partition count.
    pub partitions: usize,
    /// The copy's complete topic-level settings, by Kafka's names; `None` leaves them unchanged.
    pub settings: Option<Vec<(String, String)>>,
}

/// The position of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    /// First offset of the copy.
    pub log_start_offset: i64,
    /// The source offset after the last record copied, where the mirror continues.
    pub log_end_offset: i64,
    /// The source's leader epoch of the last record; `None` if it never held one.
    pub leader_epoch: Option<i32>,
}

/// The end of a source's partition at a time. A copy that has reached it is complete up to that time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceEnd {
    /// The source's high watermark.
    pub offset: i64,
    /// A time at which the source had no later record, in milliseconds since the epoch.
    pub time_ms: i64,
}

impl SourceEnd {
    /// Returns the end `offset` as of `time_ms`.
    #[must_use]
    pub const fn new(offset: i64, time_ms: i64) -> Self {
        Self { offset, time_ms }
    }
}

/// The time up to which a copy is known to have all records of its source. An unknown time is the earliest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Freshness(i64);

impl Freshness {
    /// The age above which a copy is stale. Mirrors report every few seconds.
    const MAX_AGE_MS: i64 = 60_000;

    /// Reads the timestamp that `ListOffsets` gives with the latest offset. Returns `None` unless the log is a copy.
    #[must_use]
    pub fn from_timestamp(timestamp: i64) -> Option<Self> {
        (timestamp >= 0).then_some(Self(timestamp))
    }

    /// Returns the time in milliseconds since the epoch; `None` if no mirror has reported to the present leader.
    #[must_use]
    pub fn time_ms(self) -> Option<i64> {
        (self.0 > 0).then_some(self.0)
    }

    /// Returns true if the copy may lack records that are older than a minute.
    #[must_use]
    pub const fn is_stale(self, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.0) > Self::MAX_AGE_MS
    }
}

/// The action to take when the target rejects a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// Do not retry until an operator has fixed the cause.
    Refused,
    /// Try again later.
    Retriable,
    /// Begin the topic again.
    Gone,
    /// Wait until an operator resumes the copy. This is not a failure.
    Paused,
    /// Stop writing: the topic is no longer a copy. This is not a failure.
    Promoted,
}

impl RefusalKind {
    /// Returns the number on the wire.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Refused => 0,
            Self::Retriable => 1,
            Self::Gone => 2,
            Self::Paused => 3,
            Self::Promoted => 4,
        }
    }

    /// Treats unknown codes as retriable.
    #[must_use]
    pub const fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Refused,
            2 => Self::Gone,
            3 => Self::Paused,
            4 => Self::Promoted,
            _ => Self::Retriable,
        }
    }
}

/// A rejection by the target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Its code.
    pub code: ErrorCode,
    /// The target's description of the problem and its remedy.
    pub message: String,
    /// The action to take.
    pub kind: RefusalKind,
    /// The partition's state, if this mirror may write to it.
    pub standing: Option<Standing>,
}
impl Refusal {
    /// Returns the retriable refusal that stands for a request without a response.
    #[must_use]
    pub fn unanswered(error: &dyn std::error::Error) -> Self {
        Self {
            code: ErrorCode::NetworkException,
            message: in_full(error),
            kind: RefusalKind::Retriable,
            standing: None,
        }
    }
}
