//! Tracks the lag of stalled partitions. They are not fetched, so the source is polled for their end offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{IsolationLevel, OffsetSpec};
use futures::StreamExt as _;
use tokio::time::Instant;

use crate::follower::Common;

/// Topics polled concurrently.
const AT_A_TIME: usize = 16;

/// Updates the stalled partitions on the board, until dropped.
pub(crate) async fn keep_known(common: &Common, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let mut still: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
        for ((topic, partition), status) in common.board.all() {
            if status.stands_still() {
                still.entry(topic).or_default().push(partition);
            }
        }
        let asked = still
            .iter()
            .map(|(topic, partitions)| ask(common, topic, partitions));
        let asked = futures::stream::iter(asked.collect::<Vec<_>>());
        asked.buffer_unordered(AT_A_TIME).collect::<()>().await;
    }
}

/// Polls one topic, keeping the previous values on failure.
async fn ask(common: &Common, topic: &TopicName, partitions: &[i32]) {
    let isolation = if common.target.keeps_offsets() {
        IsolationLevel::ReadUncommitted
    } else {
        IsolationLevel::ReadCommitted
    };
    let listed = common
        .client
        .list_offsets(topic, partitions, OffsetSpec::Latest, isolation);
    for (partition, listed) in listed.await.unwrap_or_default() {
        let Ok(listed) = listed else { continue };
        common.board.note(topic, partition, |status| {
            status.source_end_offset = listed.offset;
            status.answered_at = Some(Instant::now());
        });
    }
}
