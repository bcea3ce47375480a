//! Turns a record of the counts topic into a count, or finds out what an invalid one was about. No I/O.

use std::ops::Range;

use broker_client::audit::{Count, MAX_SERVER_BYTES};
use broker_client::protocol::ids::TopicName;
use broker_common::saved_text::bytes_without_bom;
use serde::Deserialize;

use crate::floor;
use crate::settings::AuditSettings;

/// The size limit of a count.
const MAX_COUNT_BYTES: usize = 64 << 10;
/// The times that are milliseconds since the epoch, from 1973 on. Seconds lie below, and microseconds above.
const MILLISECONDS: Range<i64> = 100_000_000_000..100_000_000_000_000;

pub(super) struct InvalidCount {
    pub(super) fault: String,
    pub(super) affected: AffectedRecords,
}

/// The records that an invalid count may have counted.
pub(super) enum AffectedRecords {
    /// No records of an audited topic.
    NoAuditedTopic,
    /// Those of one topic, within its window if that is readable.
    Topic(TopicName, Option<Range<i64>>),
    /// Records of any topic.
    AnyTopic,
}

/// Returns a count with the name under which its topic is audited, or `None` if it is not.
pub(super) fn parse(
    json: &[u8],
    audited_name: impl Fn(TopicName) -> Option<TopicName>,
    settings: &AuditSettings,
) -> Result<Option<(TopicName, Count)>, InvalidCount> {
    let json = bytes_without_bom(json);
    valid_count(json, &audited_name, settings).map_err(|fault| InvalidCount {
        fault,
        affected: affected_by(json, &audited_name),
    })
}

fn valid_count(
    json: &[u8],
    audited_name: impl Fn(TopicName) -> Option<TopicName>,
    settings: &AuditSettings,
) -> Result<Option<(TopicName, Count)>, String> {
    if json.len() > MAX_COUNT_BYTES {
        return Err("it is larger than 64 KiB".to_owned());
    }
    let mut count: Count = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let topic =
        TopicName::new(std::mem::take(&mut count.topic)).map_err(|error| error.to_string())?;
    let Some(topic) = audited_name(topic) else {
        return Ok(None);
    };
    fault_of(&count, settings).map_or(Ok(Some((topic, count))), |fault| Err(fault.to_owned()))
}

fn affected_by(
    json: &[u8],
    audited_name: impl Fn(TopicName) -> Option<TopicName>,
) -> AffectedRecords {
    #[derive(Deserialize)]
    struct Named {
        topic: String,
    }
    #[derive(Deserialize)]
    struct Timed {
        window_start_ms: i64,
        window_end_ms: i64,
    }
    if json.trim_ascii().is_empty() {
        return AffectedRecords::NoAuditedTopic;
    }
    let Ok(Named { topic }) = serde_json::from_slice(json) else {
        return AffectedRecords::AnyTopic;
    };
    let Some(topic) = TopicName::new(topic).ok().and_then(audited_name) else {
        return AffectedRecords::NoAuditedTopic;
    };
    let timed = serde_json::from_slice::<Timed>(json).ok();
    let window = timed.map(|timed| timed.window_start_ms..timed.window_end_ms);
    let is_readable =
        |window: &Range<i64>| !window.is_empty() && MILLISECONDS.contains(&window.end);
    AffectedRecords::Topic(topic, window.filter(is_readable))
}

fn fault_of(count: &Count, settings: &AuditSettings) -> Option<&'static str> {
    let (start, end) = (count.window_start_ms, count.window_end_ms);
    let span = i128::from(count.last_sequence) - i128::from(count.first_sequence) + 1;
    let fault = if count.version != 1 {
        "its version is not 1"
    } else if !(1..=MAX_SERVER_BYTES).contains(&count.server.len()) {
        "its server is empty or longer than 255 bytes"
    } else if start >= end || floor(start, settings.window_ms) != floor(end - 1, settings.window_ms)
    {
        "its window does not lie within one window of the audit; see `audit.window`"
    } else if end < MILLISECONDS.start {
        "its window is before 1974, so its times are probably not milliseconds"
    } else if count.sent_ms.unwrap_or(end) > settings.until_ms() {
        "it was sent more than a day in the future, or its times are not milliseconds"
    } else if count.first_sequence < 0 || span < count.count.into() {
        "its sequences are negative, or fewer than its count"
    } else {
        return None;
    };
    Some(fault)
}
