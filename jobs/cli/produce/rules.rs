//! The settings by which a topic refuses a record, or deletes it at once.
//!
//! The broker still decides. `produce` uses the settings only to know which responses it must wait for.

use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Clock as _, ProducerRecord, SystemClock, TopicSetting};
use bytes::Bytes;

/// Time for the broker to describe the topic.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit assumed for a topic that this user may not describe.
const ASSUMED_LIMIT: usize = 512 << 10;
/// Most bytes that the headers of a batch, a record and a codec add.
const HEADER_BYTES: usize = 160;
/// Most bytes that the lengths of one of a record's headers take.
const LENGTHS_BYTES: usize = 10;
/// Allowance for the difference between the broker's clock and ours.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// A topic's limits, as far as they are known.
#[derive(Debug)]
pub(super) struct TopicRules {
    max_batch_bytes: usize,
    needs_key: bool,
    max_before_ms: Option<i64>,
    max_after_ms: Option<i64>,
    retention_ms: Option<i64>,
}

impl TopicRules {
    /// Asks once. A failure is no error: producing needs no right to describe the topic.
    pub(super) async fn ask(client: &Client, topic: &TopicName) -> Self {
        let asked = client.settings_of_topics(std::slice::from_ref(topic));
        let answer = tokio::time::timeout(DESCRIBE_TIMEOUT, asked).await.ok();
        let settings = answer.and_then(|answer| answer.ok()?.remove(topic)?.ok());
        Self::of(&settings.unwrap_or_default())
    }

    fn of(settings: &[TopicSetting]) -> Self {
        let text = |name: &str| TopicSetting::value_in(settings, name).unwrap_or_default();
        let least = |names: &[&str]| {
            let numbers = names
                .iter()
                .filter_map(|name| text(name).parse::<i64>().ok());
            numbers.filter(|number| *number >= 0).min()
        };
        let keeps_times = text("message.timestamp.type") != "LogAppendTime";
        let bound =
            |name| least(&[name, "message.timestamp.difference.max.ms"]).filter(|_| keeps_times);
        let policy = text("cleanup.policy");
        let limit = least(&["max.message.bytes", "segment.bytes"]);
        Self {
            max_batch_bytes: limit
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(ASSUMED_LIMIT),
            needs_key: policy.contains("compact"),
            max_before_ms: bound("message.timestamp.before.max.ms"),
            max_after_ms: bound("message.timestamp.after.max.ms"),
            retention_ms: least(&["retention.ms"])
                .filter(|_| keeps_times && policy.contains("delete")),
        }
    }

    /// Bytes of records that fit a batch even if a codec makes them a little larger.
    pub(super) fn safe_bytes(&self) -> usize {
        let overhead = HEADER_BYTES + self.max_batch_bytes / 64;
        self.max_batch_bytes.saturating_sub(overhead).max(1)
    }

    /// Returns true if the record is near or beyond one of the limits.
    pub(super) fn may_refuse(&self, record: &ProducerRecord) -> bool {
        let size = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| name.len() + size(value) + LENGTHS_BYTES);
        let bytes = size(&record.key) + size(&record.value) + headers.sum::<usize>();
        let nears = |distance: i64, bound: Option<i64>| {
            bound.is_some_and(|bound| distance > bound - CLOCK_MARGIN_MS.min(bound / 2))
        };
        bytes > self.safe_bytes()
            || (self.needs_key && record.key.is_none())
            || age_ms(record).is_some_and(|age| {
                nears(age, self.max_before_ms) || nears(age.saturating_neg(), self.max_after_ms)
            })
    }

    /// Returns `retention.ms` if the record is older than that.
    pub(super) fn retention_exceeded_by(&self, record: &ProducerRecord) -> Option<i64> {
        let retention_ms = self.retention_ms?;
        (age_ms(record)? > retention_ms).then_some(retention_ms)
    }
}

fn age_ms(record: &ProducerRecord) -> Option<i64> {
    let time = record.timestamp_ms?;
    Some(SystemClock.now_ms().saturating_sub(time))
}
