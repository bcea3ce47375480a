//! Creates, checks and reads a registry's topic.

use std::ops::Range;

use broker_client::protocol::record::Record;
use broker_client::protocol::topic_settings::RESTORED_ENDS;
use broker_client::protocol::{ErrorCode, TopicName};
use broker_client::{BatchKind, Client, FetchOptions, IsolationLevel, TopicMetadata, TopicSetting};

use super::Error;

/// The size limit of a decompressed batch.
const MAX_BATCH_BYTES: usize = 256 << 20;
const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;

pub(super) fn unusable(topic: &TopicName, problem: &str) -> Error {
    Error::Topic {
        topic: topic.clone(),
        problem: problem.to_owned(),
    }
}

/// Creates the topic, or checks that the existing one keeps its records and their order.
/// A new topic gets `replicas`, or by default one on each of up to three running brokers.
pub(super) async fn prepare(
    client: &Client,
    topic: &TopicName,
    replicas: Option<usize>,
) -> Result<(), Error> {
    let found = client.topics(Some(std::slice::from_ref(topic))).await?;
    let Some(existing) = found.iter().find(|found| found.error.is_none()) else {
        let replicas = replicas.unwrap_or(client.cluster().await?.brokers.len().clamp(1, 3));
        // An id that a power cut erased would be given out again.
        let settings = [("cleanup.policy", "compact"), ("flush.messages", "1")];
        return match client
            .create_topic(topic, 1, replicas.try_into().unwrap_or(1), &settings)
            .await
        {
            Err(broker_client::Error::Kafka {
                code: ErrorCode::TopicAlreadyExists,
                ..
            }) => Ok(()),
            created => Ok(created?),
        };
    };
    if existing.partitions.len() != 1 {
        return Err(unusable(topic, "it must have exactly one partition"));
    }
    match client.topic_config(topic, "cleanup.policy").await {
        Ok(Some(policy)) if policy.contains("delete") => Err(unusable(
            topic,
            "retention would delete schemas; set its cleanup.policy to compact",
        )),
        // The registry's user may lack the right to describe the topic.
        _ => Ok(()),
    }
}

/// Returns the reason to wait, if the topic is offline or being restored, or if the one that was `first_found` is gone. A
/// restored topic has its old id.
pub(super) async fn reason_to_wait(
    client: &Client,
    topic: &TopicName,
    first_found: &mut Option<TopicMetadata>,
) -> Result<Option<&'static str>, Error> {
    const AWAITS_RESTORE: &str =
        "awaits its restore; without a backup, restart the registry to begin with no schemas";
    let found = client.topics(Some(std::slice::from_ref(topic))).await?;
    let Some(found) = found.into_iter().find(|found| found.error.is_none()) else {
        return Ok(first_found.is_some().then_some(AWAITS_RESTORE));
    };
    if first_found.get_or_insert_with(|| found.clone()).topic_id != found.topic_id {
        return Ok(Some(AWAITS_RESTORE));
    }
    if found.partitions.iter().any(|one| one.leader.is_none()) {
        return Ok(Some("has no leader"));
    }

    // The registry's user may lack the right to describe the topic.
    let settings = client.topic_settings(topic).await.unwrap_or_default();
    Ok(TopicSetting::is_being_restored(&settings).then_some("is being restored"))
}

/// Returns the offset at which a restore has ended, if one has made the topic and this user may describe it.
pub(super) async fn restored_end(client: &Client, topic: &TopicName) -> Option<i64> {
    let end = client.topic_config(topic, RESTORED_ENDS).await.ok()??;
    end.parse().ok()
}

pub(super) async fn log_range(client: &Client, topic: &TopicName) -> Result<Range<i64>, Error> {
    let mut ranges = client.log_ranges(topic, &[0], ISOLATION).await?;
    Ok(ranges.remove(&0).transpose()?.unwrap_or_default())
}

pub(super) async fn read_records(
    client: &Client,
    topic: &TopicName,
    wanted: Range<i64>,
    mut visit: impl FnMut(&Record<'_>),
) -> Result<(), Error> {
    let options = FetchOptions {
        isolation: ISOLATION,
        prefetch_bytes: None,
    };
    let mut fetch = client.fetch_range(topic.clone(), 0, wanted.clone(), options);
    while let Some(fetched) = fetch.next().await? {
        let damaged = |error| unusable(topic, &format!("a batch is damaged: {error}"));
        if fetched.kind == BatchKind::Data {
            for record in &fetched.batch.records(MAX_BATCH_BYTES).map_err(damaged)? {
                let record = record.map_err(damaged)?;
                if wanted.contains(&record.offset) {
                    visit(&record);
                }
            }
        }
    }
    Ok(())
}
