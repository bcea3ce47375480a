//! The offsets at which a new owner begins and ends.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_protocol::ids::TopicName;

use super::membership::MemberInGeneration;
use super::offsets::GroupOffsets;
use crate::assignment::TopicPartition;
use crate::error::Result;
use crate::offsets::IsolationLevel;
use crate::position::{Position, look_up, within};

/// The offsets to read in each partition.
pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// Looks up the ranges of the assigned partitions. One without an offset or a start begins at its oldest record.
///
/// A start that is not the group's offset is committed, which fixes it for all later owners.
pub(super) async fn run(
    group: &GroupOffsets,
    member: &MemberInGeneration,
    assigned: &BTreeMap<TopicName, Vec<i32>>,
) -> Result<Ranges> {
    let GroupOffsets {
        client,
        config,
        starts,
        ..
    } = group;
    let (mut ranges, mut new_starts) = (Ranges::new(), Vec::new());
    for (topic, partitions) in assigned {
        let committed = client
            .committed_offsets(&config.group, topic, partitions)
            .await?;
        let stored = |partition: i32| committed.get(&partition).copied().flatten();
        let ends = match config.end {
            Some(end) => look_up(client, topic, partitions, end).await?,
            None => BTreeMap::new(),
        };
        if config.end == Some(Position::Latest) {
            client.warn_of_open_transactions(topic, &ends).await;
        }
        let logs = client.log_ranges(topic, partitions, IsolationLevel::ReadUncommitted);
        for (partition, log) in logs.await? {
            let (log, stored) = (log?, stored(partition));
            let start = match stored {
                Some(offset) => within(
                    &config.group,
                    (topic, partition),
                    offset,
                    &log,
                    config.accept_gap,
                )?,
                None => log.start.max(
                    starts
                        .get(&(topic.clone(), partition))
                        .copied()
                        .unwrap_or(0),
                ),
            };
            let end = ends.get(&partition).copied().unwrap_or(i64::MAX);
            ranges.insert((topic.clone(), partition), start..end);
            if stored != Some(start) {
                new_starts.push(((topic.clone(), partition), start));
            }
        }
    }
    group.commit(member, &new_starts).await?;
    Ok(ranges)
}
