//! The offsets at which a new owner begins and ends.

use std::collections::BTreeMap;
use std::ops::Range;

use super::config::ConsumerConfig;
use super::error::{Error, Result};
use super::registry::{GroupRegistry, each};
use crate::assignment::TopicPartition;
use crate::client::Client;
use crate::offsets::IsolationLevel;
use crate::position::{look_up, within};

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
) -> Result<BTreeMap<TopicPartition, Range<i64>>> {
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
    let starts = look_up(client, &config.topic, &unread, config.start).await?;
    let ends = match config.end {
        Some(end) => look_up(client, &config.topic, partitions, end).await?,
        None => BTreeMap::new(),
    };
    let logs = client.log_ranges(&config.topic, partitions, IsolationLevel::ReadUncommitted);
    let (mut ranges, mut writes) = (BTreeMap::new(), Vec::new());
    for (partition, log) in logs.await? {
        let (log, stored) = (log?, stored.get(&partition));
        let start = match stored {
            Some(stored) => {
                let place = (&config.topic, partition);
                within(&config.group, place, stored.offset, &log, config.accept_gap).map_err(
                    |gap| Error::OutOfRange {
                        path: registry.absolute(&registry.offset_path(partition)),
                        source: Box::new(gap),
                    },
                )?
            }
            None => log.start.max(starts.get(&partition).copied().unwrap_or(0)),
        };
        ranges.insert(
            (config.topic.clone(), partition),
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
