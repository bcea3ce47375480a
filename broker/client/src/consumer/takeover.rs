//! The offsets at which a new owner begins and ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use broker_protocol::ids::TopicName;

use super::config::ConsumerConfig;
use crate::assignment::TopicPartition;
use crate::client::Client;
use crate::error::Result;
use crate::offsets::IsolationLevel;
use crate::position::{look_up, within};

#[derive(Debug, Default)]
pub(super) struct Takeover {
    /// The offsets to read.
    pub(super) ranges: BTreeMap<TopicPartition, Range<i64>>,
    /// The starts that are not the group's committed offsets.
    pub(super) new_starts: Vec<(TopicPartition, i64)>,
}

/// Looks up the ranges of the assigned partitions. [`ConsumerConfig::start`] applies only to `first_partitions`.
pub(super) async fn plan(
    client: &Client,
    config: &ConsumerConfig,
    first_partitions: &BTreeSet<TopicPartition>,
    assigned: &BTreeMap<TopicName, Vec<i32>>,
) -> Result<Takeover> {
    let mut takeover = Takeover::default();
    for (topic, partitions) in assigned {
        let committed = client
            .committed_offsets(&config.group, topic, partitions)
            .await?;
        let stored = |partition: i32| committed.get(&partition).copied().flatten();
        let mut unread = partitions.clone();
        unread.retain(|p| stored(*p).is_none() && first_partitions.contains(&(topic.clone(), *p)));
        let starts = look_up(client, topic, &unread, config.start).await?;
        let ends = match config.end {
            Some(end) => look_up(client, topic, partitions, end).await?,
            None => BTreeMap::new(),
        };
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
                None => log.start.max(starts.get(&partition).copied().unwrap_or(0)),
            };
            let end = ends.get(&partition).copied().unwrap_or(i64::MAX);
            takeover
                .ranges
                .insert((topic.clone(), partition), start..end);
            if stored != Some(start) {
                takeover
                    .new_starts
                    .push(((topic.clone(), partition), start));
            }
        }
    }
    Ok(takeover)
}
