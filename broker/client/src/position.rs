//! The offsets at which a consumer begins and ends in a partition.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_protocol::ids::TopicName;
use tracing::warn;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::offsets::{IsolationLevel, OffsetSpec};

/// A position in a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The oldest record.
    Earliest,
    /// The end of the committed records.
    Latest,
    /// This offset, or the nearer end of the log if it lies outside.
    Offset(i64),
    /// The first record at or after these milliseconds since the epoch, or else the end.
    Time(i64),
}

/// Returns the offset of a position in each partition. It may lie before the log's start, but not after its end.
pub(crate) async fn look_up(
    client: &Client,
    topic: &TopicName,
    partitions: &[i32],
    position: Position,
) -> Result<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    if partitions.is_empty() {
        return Ok(offsets);
    }
    let list = |at| client.list_offsets(topic, partitions, at, IsolationLevel::ReadCommitted);
    let limit = match position {
        Position::Earliest => 0,
        Position::Offset(offset) => offset,
        Position::Latest | Position::Time(_) => i64::MAX,
    };
    for (partition, end) in list(OffsetSpec::Latest).await? {
        offsets.insert(partition, end?.offset.min(limit));
    }
    if let Position::Time(time) = position {
        for (partition, listed) in list(OffsetSpec::Timestamp(time.max(0))).await? {
            let offset = listed?.offset;
            if offset >= 0 {
                offsets.insert(partition, offset);
            }
        }
    }
    Ok(offsets)
}

/// Returns a group's stored offset if it is in the log, or else the oldest one if gaps are accepted.
pub(crate) fn within(
    group: &str,
    (topic, partition): (&TopicName, i32),
    offset: i64,
    log: &Range<i64>,
    accept_gap: bool,
) -> Result<i64> {
    if (log.start..=log.end).contains(&offset) {
        return Ok(offset);
    }
    let gap = Error::OffsetOutOfRange {
        topic: topic.clone(),
        partition,
        offset,
        log_start_offset: log.start,
        log_end_offset: log.end,
    };
    if !accept_gap {
        return Err(gap);
    }
    warn!(group, "{gap}, continuing at {}", log.start);
    Ok(log.start)
}
