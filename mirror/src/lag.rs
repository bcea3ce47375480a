//! Tracks the lag of stalled partitions. They are not fetched, so the source is polled for their end offsets.
//!
//! The source may be gone when an operator promotes a copy, so the mirror also notes these ends at a logferry target,
//! as offset metadata of [`OWN_GROUP`].

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, CommittedOffset, IsolationLevel, OffsetSpec};
use futures::StreamExt as _;
use tokio::time::Instant;

use crate::context::MirrorContext;
use crate::groups::{GroupOffsets, OWN_GROUP};
use crate::status::State;

/// The text before the source's end offset in a note.
const SOURCE_END: &str = "source-end=";

const MAX_CONCURRENT_TOPICS: usize = 16;

/// Updates the stalled partitions in the [`Board`](crate::Board), until dropped.
pub(crate) async fn poll_source_ends(context: &MirrorContext, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let mut still: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
        for ((topic, partition), status) in context.board.all() {
            if status.is_stalled() {
                still.entry(topic).or_default().push(partition);
            }
        }
        let asked = still
            .iter()
            .map(|(topic, partitions)| ask(context, topic, partitions));
        let asked = futures::stream::iter(asked.collect::<Vec<_>>());
        asked
            .buffer_unordered(MAX_CONCURRENT_TOPICS)
            .collect::<()>()
            .await;
        if context.target.keeps_offsets() {
            commit_stalled_ends(context).await;
        }
    }
}

/// Notes the source's end for each stalled copy that may lag.
async fn commit_stalled_ends(context: &MirrorContext) {
    let mut notes = GroupOffsets::new();
    for (partition, status) in context.board.all() {
        // Without a known end or a pause, the name may belong to another topic.
        let has_copy = status.end().is_some() || status.state == State::Paused;
        if has_copy
            && status.is_stalled()
            && status.source_end_offset > status.log_end_offset.max(0)
        {
            let metadata = format!("{SOURCE_END}{}", status.source_end_offset);
            // Only the metadata counts, and the target moves this offset to the copy's start.
            notes.insert(
                partition,
                CommittedOffset {
                    offset: 0,
                    leader_epoch: None,
                    metadata,
                },
            );
        }
    }
    if !notes.is_empty()
        && let Err(error) = context.target.move_group(OWN_GROUP, &notes, &[]).await
    {
        tracing::debug!(%error, "cannot note the source's end offsets at the target");
    }
}

/// Returns the offsets by which a copy, whose partitions have these `ends`, is known to lag behind its source.
///
/// # Errors
/// The offsets of [`OWN_GROUP`] cannot be read.
pub async fn noted_lags(
    target: &Client,
    topic: &TopicName,
    ends: &BTreeMap<i32, i64>,
) -> broker_client::Result<BTreeMap<i32, i64>> {
    let partitions = ends
        .last_key_value()
        .map_or(0, |(last, _)| (0..=*last).count());
    let notes = crate::cycles::notes(target, topic, partitions).await?;
    let lags = notes.into_iter().filter_map(|(partition, note)| {
        let source_end: i64 = note?.metadata.strip_prefix(SOURCE_END)?.parse().ok()?;
        let lag = source_end.saturating_sub(*ends.get(&partition)?);
        (lag > 0).then_some((partition, lag))
    });
    Ok(lags.collect())
}

/// Polls one topic, keeping the previous values on failure.
async fn ask(context: &MirrorContext, topic: &TopicName, partitions: &[i32]) {
    let isolation = if context.target.keeps_offsets() {
        IsolationLevel::ReadUncommitted
    } else {
        IsolationLevel::ReadCommitted
    };
    let listed = context
        .client
        .list_offsets(topic, partitions, OffsetSpec::Latest, isolation);
    for (partition, listed) in listed.await.unwrap_or_default() {
        let Ok(listed) = listed else { continue };
        context.board.note(topic, partition, |status| {
            status.source_end_offset = listed.offset;
            status.answered_at = Some(Instant::now());
        });
    }
}
