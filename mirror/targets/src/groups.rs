//! Offsets of consumer groups at a target that is reached as a client.

use std::collections::BTreeMap;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, CommittedOffset, IsolationLevel};
use broker_common::causes::in_full;
use mirror::{GroupOffsets, TargetError};

/// Advances a group to these offsets, never backwards and never outside the copy. Returns false, and changes
/// nothing, if the group has members at the target.
pub(super) async fn advance(
    target: &Client,
    group: &str,
    offsets: &GroupOffsets,
) -> Result<bool, TargetError> {
    let mut by_topic: BTreeMap<&TopicName, BTreeMap<i32, CommittedOffset>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let of_topic = by_topic.entry(topic).or_default();
        of_topic.insert(*partition, offset.clone());
    }
    let mut outcome = Ok(true);
    for (topic, wanted) in by_topic {
        match advance_in(target, group, topic, wanted).await {
            Ok(()) => {}
            Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => return Ok(false),
            // The failure does not affect the group's other topics.
            Err(error) => outcome = Err(TargetError::Unavailable(in_full(&error))),
        }
    }
    outcome
}

async fn advance_in(
    target: &Client,
    group: &str,
    topic: &TopicName,
    wanted: BTreeMap<i32, CommittedOffset>,
) -> broker_client::Result<()> {
    let ahead = ahead(target, group, topic, wanted).await?;
    if ahead.is_empty() {
        return Ok(());
    }
    target.commit(group, topic, &ahead).await
}

/// Returns the offsets that move the group forward in a topic, clamped to the copy.
async fn ahead(
    target: &Client,
    group: &str,
    topic: &TopicName,
    mut wanted: BTreeMap<i32, CommittedOffset>,
) -> broker_client::Result<BTreeMap<i32, CommittedOffset>> {
    let partitions: Vec<i32> = wanted.keys().copied().collect();
    let here = target.committed_offsets(group, topic, &partitions).await?;
    let isolation = IsolationLevel::ReadUncommitted;
    let mut logs = target.log_ranges(topic, &partitions, isolation).await?;
    wanted.retain(|partition, at| {
        let Some(Ok(log)) = logs.remove(partition) else {
            return false;
        };
        // The copy may have been recreated or truncated.
        at.offset = at.offset.clamp(log.start, log.end);
        let here = here.get(partition).copied().flatten();
        here.is_none_or(|here| here <= at.offset)
    });
    Ok(wanted)
}
