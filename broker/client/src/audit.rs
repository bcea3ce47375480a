//! The producers' side of the audit: the marks on a record, and the counts that producers publish.
//!
//! A producer numbers its records per topic, and publishes how many it sent in each window. `docs/reference/audit.md`
//! is the contract, which [`Client::audited_producer`](crate::Client::audited_producer) implements.

use std::time::Duration;

use broker_protocol::ids::TopicName;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::{Error, Result};

/// The header with the name of the process that made a record.
pub const SERVER_HEADER: &str = "logferry.server";
/// The header with the record's number among this server's records in the topic, as decimal text.
pub const SEQUENCE_HEADER: &str = "logferry.sequence";
/// The default topic of the counts.
pub const COUNTS_TOPIC: &str = "logferry.audit";
/// The default length of a window.
pub const WINDOW: Duration = Duration::from_secs(600);
/// The maximum length of a server's name in bytes.
pub const MAX_SERVER_BYTES: usize = 255;

/// A monitoring event: the records that one server sent to one topic in one window since its previous count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Count {
    /// The version of this form, 1.
    #[serde(default = "version")]
    pub version: u32,
    /// The topic of the records.
    pub topic: String,
    /// The name of the process, `HOST/INSTANCE`.
    pub server: String,
    /// The start of the window, in milliseconds since the epoch.
    pub window_start_ms: i64,
    /// Its exclusive end.
    pub window_end_ms: i64,
    /// The number of records.
    pub count: u64,
    /// The size of their keys and values.
    #[serde(default)]
    pub bytes: u64,
    /// The lowest of their sequences. Without records: the next sequence.
    pub first_sequence: i64,
    /// The highest of their sequences. Without records: one less than the first.
    pub last_sequence: i64,
    /// The server's clock when it made the count. Default: the end of the window.
    #[serde(default)]
    pub sent_ms: Option<i64>,
    /// True if the server stops, and sends nothing more to the topic.
    #[serde(default)]
    pub closing: bool,
}

pub(crate) const fn version() -> u32 {
    1
}

/// The settings of an audited producer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AuditOptions {
    /// The name of the machine or service. The producer appends `/` and a random instance.
    pub host: String,
    /// The length of a window: whole seconds that divide an hour.
    pub window: Duration,
    /// The topic of the counts.
    pub counts_topic: String,
}

impl AuditOptions {
    /// Returns the default settings for a host.
    pub fn new(host: impl Into<String>) -> Self {
        Self {
            host: host.into(),
            window: WINDOW,
            counts_topic: COUNTS_TOPIC.to_owned(),
        }
    }
}

/// Returns the milliseconds of a window if it is a whole number of seconds that divides an hour.
#[must_use]
pub fn window_ms(window: Duration) -> Option<i64> {
    let ms = i64::try_from(window.as_millis()).ok()?;
    (ms > 0 && ms % 1000 == 0 && 3_600_000 % ms == 0).then_some(ms)
}

impl Client {
    /// Creates the topic of the counts unless it exists. The broker stamps its records, which lets the audit notice a
    /// producer's wrong clock.
    pub(crate) async fn require_counts_topic(&self, topic: &TopicName) -> Result<()> {
        let found = self.topics(Some(std::slice::from_ref(topic))).await?;
        if found.iter().any(|topic| topic.error.is_none()) {
            return Ok(());
        }
        let settings = [("message.timestamp.type", "LogAppendTime")];
        match self.create_topic(topic, 1, -1, &settings).await {
            Err(Error::Kafka {
                code: broker_protocol::ErrorCode::TopicAlreadyExists,
                ..
            }) => Ok(()),
            created => created,
        }
    }
}
