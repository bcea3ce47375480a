//! Offsets of consumer groups at a target that is reached as a client.

use std::collections::BTreeMap;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, CommittedOffset, IsolationLevel};
use broker_common::causes::in_full;
use mirror::{GroupOffsets, TargetError};

/// Moves a group to these offsets, but never outside the copy. It goes backwards only from a commit with one of the texts in
/// `own_metadata`. Returns false, and changes nothing, if the group has members at the target.
pub(super) async fn place(
    target: &Client,
    group: &str,
    offsets: &GroupOffsets,
    own_metadata: &[String],
) -> Result<bool, TargetError> {
    let mut by_topic: BTreeMap<&TopicName, BTreeMap<i32, CommittedOffset>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let of_topic = by_topic.entry(topic).or_default();
        of_topic.insert(*partition, offset.clone());
    }
    let mut outcome = Ok(true);
    for (topic, wanted) in by_topic {
        match place_in(target, group, topic, wanted, own_metadata).await {
            Ok(()) => {}
            Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => return Ok(false),
            // The failure does not affect the group's other topics.
            Err(error) => outcome = Err(TargetError::Unavailable(in_full(&error))),
        }
    }
    outcome
}

async fn place_in(
    target: &Client,
    group: &str,
    topic: &TopicName,
    mut wanted: BTreeMap<i32, CommittedOffset>,
    own_metadata: &[String],
) -> broker_client::Result<()> {
    let partitions: Vec<i32> = wanted.keys().copied().collect();
    let here = target.committed(group, topic, &partitions, IsolationLevel::ReadCommitted);
    let mut here = here.await?;
    let logs = target.log_ranges(topic, &partitions, IsolationLevel::ReadUncommitted);
    let mut logs = logs.await?;

    wanted.retain(|partition, at| {
        let Some(Ok(log)) = logs.remove(partition) else {
            return false;
        };
        // The copy may have been recreated or truncated.
        at.offset = at.offset.clamp(log.start, log.end);
        let here = here.remove(partition).flatten();
        here.is_none_or(|here| here.offset <= at.offset || own_metadata.contains(&here.metadata))
    });
    if wanted.is_empty() {
        return Ok(());
    }
    target.commit(group, topic, &wanted).await
}
