//! What the name of a field says about a value that looks like a time.

use crate::field_names::is_in;

/// The meaning of a name. The likeliest event time comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimeName {
    /// The time of the event, such as `ts` or `occurredAt`.
    Event,
    /// The time of an action, such as `created_at` or `startTime`.
    Action,
    /// A time that a record may not have yet, such as `cancelled_at`.
    Completion,
    /// The name does not suggest a time.
    Unknown,
    /// A time on the record's way, such as `received_at`.
    Transport,
    /// The time of something else, such as `birth_date` or `last_login`.
    Unrelated,
    /// An id, a version or a measure, such as `order_id` or `cpu_time`.
    Id,
}

const ID: &str = "id ids uid uuid guid key seq sequence nonce version etag offset lsn duration elapsed latency cpu total taken spent bytes size count";
const TIME: &str = "t ts tst time timestamp tstamp datetime date dt at epoch unixtime when created updated modified published occurred";
const EVENT: &str = "t ts tst time timestamp tstamp stamp datetime date dt at epoch unixtime when event eventtime occurred utc unix iso s sec seconds ms millis us micros ns nano nanos";
const COMPLETION: &str = "end ended stop stopped finish finished completed closed cancelled canceled deleted resolved merged paid shipped refunded";
const TRANSPORT: &str = "receive received ingest ingested ingestion sent processed processing observed collector upload uploaded delivered enqueued etl";
const UNRELATED: &str = "birth birthday birthdate born dob expire expires expiry expiration due deadline until previous prev next first since login signup registered session boot build";

impl TimeName {
    pub(crate) fn of(key: &str) -> Self {
        let words = words(key);
        let has = |list| words.iter().any(|word| is_in(list, word));
        let is_time = has(TIME)
            || words
                .iter()
                .any(|word| word.ends_with("timestamp") || word == "eventtime");

        if has(ID) {
            Self::Id
        } else if has(UNRELATED) {
            Self::Unrelated
        } else if !is_time {
            Self::Unknown
        } else if has(TRANSPORT) {
            Self::Transport
        } else if words.iter().all(|word| is_in(EVENT, word)) {
            Self::Event
        } else if has(COMPLETION) {
            Self::Completion
        } else {
            Self::Action
        }
    }

    /// Returns true if a number with this name may be taken for a time. Unrelated times, such as births, may lie outside the
    /// years in which their size gives their unit.
    pub(crate) const fn is_of_time(self) -> bool {
        matches!(
            self,
            Self::Event | Self::Action | Self::Completion | Self::Transport
        )
    }
}

/// Splits `eventTime` and `event_time` alike.
fn words(key: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for c in key.chars() {
        if c.is_uppercase() && follows_lower_case {
            spaced.push(' ');
        }
        follows_lower_case = c.is_lowercase();
        spaced.push(if c.is_alphabetic() {
            c.to_ascii_lowercase()
        } else {
            ' '
        });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}
