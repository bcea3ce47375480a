//! The records that a producer sends.

use broker_protocol::ids::TopicName;
use bytes::Bytes;

/// A record to be produced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The destination topic.
    pub topic: TopicName,
    /// The partition. If `None`, the key determines it; without a key, the producer sticks to one partition
    /// per batch.
    pub partition: Option<i32>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order; names may repeat.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// Milliseconds since the epoch; the producer's clock if none.
    pub timestamp_ms: Option<i64>,
}

impl ProducerRecord {
    /// A record with a value and nothing else.
    pub fn new(topic: TopicName, value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::tombstone(topic)
        }
    }

    /// A record without value.
    pub fn tombstone(topic: TopicName) -> Self {
        let (key, value) = (None, None);
        Self {
            topic,
            partition: None,
            key,
            value,
            headers: Vec::new(),
            timestamp_ms: None,
        }
    }

    /// Sets the partition.
    #[must_use]
    pub fn with_partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<Option<Bytes>>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the timestamp, milliseconds since the epoch.
    #[must_use]
    pub fn with_timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// An upper bound of the record's size in a batch, before compression.
    pub(crate) fn size(&self) -> usize {
        encoded_size(self.payload_bytes(), &self.headers)
    }

    /// The size of its key and value.
    pub(crate) fn payload_bytes(&self) -> usize {
        length(self.key.as_ref()) + length(self.value.as_ref())
    }
}

/// Returns an upper bound of the size in a batch of a record whose key and value have `payload_bytes`.
pub(super) fn encoded_size(payload_bytes: usize, headers: &[(String, Option<Bytes>)]) -> usize {
    /// The maximum encoded size of the length, attributes, two deltas, and three lengths or counts.
    const FIXED: usize = 40;
    /// Two lengths as varints.
    const PER_HEADER: usize = 10;
    let headers = headers
        .iter()
        .map(|(name, value)| PER_HEADER + name.len() + length(value.as_ref()));
    FIXED + payload_bytes + headers.sum::<usize>()
}

pub(super) fn length(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(0, Bytes::len)
}
