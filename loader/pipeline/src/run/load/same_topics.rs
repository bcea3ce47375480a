//! Detects a topic that was recreated between planning and publishing.

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, RecordMatch};
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::{Plan, PlannedPartition};

use crate::error::Error;

/// Checks that the topic ids still match the plan (I6). A topic recreated since would mix two logs.
pub(super) async fn confirm_topics(client: &Client, plan: &Plan) -> Result<(), Error> {
    if plan.tasks.is_empty() {
        return Ok(());
    }

    let mut topics: Vec<TopicName> = plan.partitions.iter().map(|p| p.topic.clone()).collect();
    topics.dedup();
    let current = client.topics(Some(&topics)).await?;

    for planned in plan.partitions.iter().filter(|p| p.topic_id.is_some()) {
        let found = current.iter().find(|topic| topic.name == planned.topic);
        if found.is_some_and(|topic| topic.error.is_none() && topic.topic_id != planned.topic_id) {
            let topic = planned.topic.clone();
            return Err(broker_client::Error::TopicReplaced { topic }.into());
        }
    }
    Ok(())
}

/// Does the work of [`confirm_topics`] for topics without an id: each partition must still hold the oldest record
/// that identifies its log.
pub(super) async fn confirm_records(
    client: &Client,
    plan: &Plan,
    completed: &CompletedTasks,
    base: Option<&Manifest>,
) -> Result<(), Error> {
    const MAX_CONCURRENT_FETCHES: usize = 8;
    let oldest = |planned: &PlannedPartition| {
        let first_read = completed.records_read(planned).next()?;
        let position =
            base.and_then(|run| run.partition(&plan.key(&planned.topic, planned.partition)));
        let continued = position
            .filter(|position| !plan.has_gap(&position.key))
            .and_then(|position| position.last_record);
        Some((planned.partition, continued.unwrap_or(first_read)))
    };

    for partitions in plan.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let Some(first) = partitions
            .first()
            .filter(|first| first.topic_id.is_none_or(|id| id.is_derived()))
        else {
            continue;
        };

        let topic = first.topic.clone();
        let records: Vec<_> = partitions.iter().filter_map(oldest).collect();
        let found = client
            .match_records(&topic, &records, MAX_CONCURRENT_FETCHES)
            .await?;
        if found.values().any(|found| *found == RecordMatch::Different) {
            return Err(broker_client::Error::TopicReplaced { topic }.into());
        }
    }
    Ok(())
}
