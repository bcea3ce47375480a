//! Detects source topics that are themselves copies from the target, which would create a cycle.
//!
//! A copy in logferry records its origin in a setting. A copy in another Kafka cluster records it at the end
//! of the offset metadata of [`OWN_GROUP`].

use std::collections::BTreeMap;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{
    Client, CommittedOffset, Error, IsolationLevel, TopicMetadata, TopicOrigin, TopicSetting,
};
use broker_common::causes::in_full;

use crate::groups::OWN_GROUP;
use crate::target::TargetError;

/// The prefix of a logferry mirror's offset metadata.
const NOTE: &str = "logferry";
/// The topic that stores group offsets.
const OFFSETS: &str = "__consumer_offsets";

/// Returns true if a topic in logferry is a copy from this cluster, directly or through renames, and not promoted.
pub(crate) fn is_copy_from(topic: &TopicName, settings: &[TopicSetting], cluster_id: &str) -> bool {
    TopicSetting::value_in(settings, MIRROR).is_some_and(|source| {
        source == cluster_id
            || TopicOrigin::of_copy(topic, settings)
                .is_some_and(|origin| origin.cluster_id == cluster_id)
    })
}

/// Refuses a topic of the source that was copied from the cluster `target_id`.
///
/// # Errors
/// [`TargetError::Circle`], or the request to the source failed.
pub async fn refuse_circles(
    source: &Client,
    target_id: &str,
    topic: &TopicName,
    partitions: usize,
) -> Result<(), TargetError> {
    let (settings, notes) = tokio::join!(
        source.topic_settings(topic),
        notes(source, topic, partitions)
    );
    let (settings, notes) = (if_allowed(settings)?, if_allowed(notes)?);
    let mut notes = notes.into_values().flatten();
    let is_copy = is_copy_from(topic, &settings, target_id)
        || notes.any(|offset| origin_by(&offset.metadata) == Some(target_id));
    if is_copy {
        return Err(TargetError::Circle);
    }
    Ok(())
}

/// Returns the offset metadata that mirrors stored for a copy. Skips a cluster that never had a group,
/// because the request would create its offsets topic.
pub(crate) async fn notes(
    source: &Client,
    topic: &TopicName,
    partitions: usize,
) -> broker_client::Result<BTreeMap<i32, Option<CommittedOffset>>> {
    let Ok(offsets) = TopicName::new(OFFSETS) else {
        return Ok(BTreeMap::new());
    };
    let found = source.topics(Some(&[offsets])).await?;
    let is_missing =
        |topic: &TopicMetadata| topic.error == Some(ErrorCode::UnknownTopicOrPartition);
    if found.iter().all(is_missing) {
        return Ok(BTreeMap::new());
    }
    let partitions: Vec<i32> = (0..).take(partitions).collect();
    // Pending commits do not matter: a copy's offset is first committed before any of its records.
    let isolation = IsolationLevel::ReadUncommitted;
    source
        .committed(OWN_GROUP, topic, &partitions, isolation)
        .await
}

/// Extracts the origin cluster from offset metadata.
fn origin_by(note: &str) -> Option<&str> {
    note.starts_with(NOTE).then(|| note.rsplit(' ').next())?
}

/// Treats an authorization error as an empty result, since it need not prevent copying.
fn if_allowed<T: Default>(answer: broker_client::Result<T>) -> Result<T, TargetError> {
    const REFUSED: [ErrorCode; 3] = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::GroupAuthorizationFailed,
        ErrorCode::ClusterAuthorizationFailed,
    ];
    answer.or_else(|error| {
        let is_refused = error.code().is_some_and(|code| REFUSED.contains(&code));
        if is_refused || matches!(error, Error::UnsupportedApi { .. }) {
            Ok(T::default())
        } else {
            Err(TargetError::Unavailable(in_full(&error)))
        }
    })
}
