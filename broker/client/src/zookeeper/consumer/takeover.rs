//! The offsets at which a new owner begins and ends.

use std::collections::BTreeMap;
use std::ops::Range;

use tracing::warn;

use super::config::{ConsumerConfig, Position};
use super::error::{Error, Result};
use super::registry::{GroupRegistry, each};
use crate::client::Client;
use crate::offsets::{IsolationLevel, OffsetSpec};

/// Returns the range to read of each claimed partition. `first_partitions` is the number of partitions that the
/// topic had when the group began.
///
/// Each start is written back. That fences the former owner, and fixes the start of a new group for all later owners.
pub(super) async fn ranges(
    client: &Client,
    config: &ConsumerConfig,
    registry: &GroupRegistry,
    partitions: &[i32],
    first_partitions: usize,
) -> Result<BTreeMap<i32, Range<i64>>> {
    let (mut stored, mut unread) = (BTreeMap::new(), Vec::new());
    let found = each(partitions.to_vec(), |partition| registry.stored(partition)).await;
    for (&partition, found) in partitions.iter().zip(found) {
        match found? {
            Some(found) => {
                stored.insert(partition, found);
            }
            None if usize::try_from(partition).is_ok_and(|p| p < first_partitions) => {
                unread.push(partition);
            }
            None => {}
        }
    }
    let starts = look_up(client, config, &unread, config.start).await?;
    let ends = match config.end {
        Some(end) => look_up(client, config, partitions, end).await?,
        None => BTreeMap::new(),
    };
    let logs = client.log_ranges(&config.topic, partitions, IsolationLevel::ReadUncommitted);
    let (mut ranges, mut writes) = (BTreeMap::new(), Vec::new());
    for (partition, log) in logs.await? {
        let (log, stored) = (log?, stored.get(&partition));
        let start = match stored {
            Some(stored) => within(config, registry, partition, stored.offset, &log)?,
            None => log.start.max(starts.get(&partition).copied().unwrap_or(0)),
        };
        ranges.insert(
            partition,
            start..ends.get(&partition).copied().unwrap_or(i64::MAX),
        );
        writes.push((partition, start, stored.map(|stored| stored.version)));
    }
    let written = each(writes, |(p, start, version)| {
        registry.write(p, start, version)
    })
    .await;
    written.into_iter().collect::<Result<()>>()?;
    Ok(ranges)
}

/// Returns a stored offset if it is in the log, or else the oldest one if gaps are accepted.
fn within(
    config: &ConsumerConfig,
    registry: &GroupRegistry,
    partition: i32,
    offset: i64,
    log: &Range<i64>,
) -> Result<i64> {
    if (log.start..=log.end).contains(&offset) {
        return Ok(offset);
    }
    let source = Box::new(crate::Error::OffsetOutOfRange {
        topic: config.topic.clone(),
        partition,
        offset,
        log_start_offset: log.start,
        log_end_offset: log.end,
    });
    if !config.accept_gap {
        let path = registry.absolute(&registry.offset_path(partition));
        return Err(Error::OutOfRange { path, source });
    }
    warn!(
        group = config.group,
        "{source}, continuing at {}", log.start
    );
    Ok(log.start)
}

/// Returns the offset of a position in each partition. It may lie before the log's start, but not after its end.
async fn look_up(
    client: &Client,
    config: &ConsumerConfig,
    partitions: &[i32],
    position: Position,
) -> Result<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    if partitions.is_empty() {
        return Ok(offsets);
    }
    let list =
        |at| client.list_offsets(&config.topic, partitions, at, IsolationLevel::ReadCommitted);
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
