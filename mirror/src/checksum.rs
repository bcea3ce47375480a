//! Compares a copy with its source by the checksum of its last batch, where their leader epochs cannot be compared.
//!
//! A cluster stamps its own epochs on a copy. After a demotion, or when such a copy is recreated, the two sides may
//! therefore hold the same records under unrelated epochs.

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::RecordBatch;
use broker_client::protocol::topic_settings::MIRROR_LAST_EPOCH;
use broker_client::{Client, Error, FetchOptions, IsolationLevel};

use crate::context::MirrorContext;
use crate::error::PartitionError;
use crate::partition::MirroredPartition;

/// Returns true if a side has epochs of its own and the source, whose log ends at `source_end`, has the copy's last
/// batch at the same offset.
pub(crate) async fn last_batch_matches(
    context: &MirrorContext,
    copy: &MirroredPartition,
    source_end: i64,
) -> Result<bool, PartitionError> {
    let (topic, last) = (&copy.topic, copy.position - 1);
    if last < copy.log_start || last >= source_end {
        return Ok(false);
    }
    if !context.target.has_own_epochs(topic).await?
        && !has_own_epochs(&context.client, topic)
            .await
            .unwrap_or(false)
    {
        return Ok(false);
    }
    let Some(ours) = context
        .target
        .checksum_at(topic, copy.partition, last)
        .await?
    else {
        return Ok(false);
    };
    let theirs = checksum_at(&context.client, topic, copy.partition, last).await;
    Ok(theirs.map_err(PartitionError::Source)? == Some(ours))
}

/// Returns true if a topic is or was a copy in a logferry cluster.
///
/// # Errors
/// The topic's settings cannot be read.
pub async fn has_own_epochs(client: &Client, topic: &TopicName) -> broker_client::Result<bool> {
    Ok(client
        .topic_config(topic, MIRROR_LAST_EPOCH)
        .await?
        .is_some())
}

/// Returns the checksum of the batch with this offset, which lies below the log's end; `None` if it has been deleted.
///
/// # Errors
/// The batch cannot be fetched.
pub async fn checksum_at(
    client: &Client,
    topic: &TopicName,
    partition: i32,
    offset: i64,
) -> broker_client::Result<Option<u32>> {
    let batch = batch_at(client, topic, partition, offset).await?;
    Ok(batch.map(|batch| batch.header().crc))
}

/// Returns the batch with this offset, which lies below the log's end; `None` if it has been deleted.
///
/// # Errors
/// The batch cannot be fetched.
pub async fn batch_at(
    client: &Client,
    topic: &TopicName,
    partition: i32,
    offset: i64,
) -> broker_client::Result<Option<RecordBatch>> {
    let options = FetchOptions {
        isolation: IsolationLevel::ReadUncommitted,
        prefetch_bytes: None,
    };
    let range = offset..offset + 1;
    let mut fetch = client.fetch_range(topic.clone(), partition, range, options);
    match fetch.next().await {
        Ok(found) => Ok(found.map(|found| found.batch)),
        Err(Error::OffsetOutOfRange { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
