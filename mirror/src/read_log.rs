//! Reads a whole partition through Kafka's protocol.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, FetchOptions, IsolationLevel};
use broker_common::causes::in_full;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};

use crate::target::{CopyBatches, TargetError};

/// The size limit of a batch that is read record by record, once it is decompressed.
pub(crate) const LARGEST_DECOMPRESSED: usize = 512 << 20;

/// Returns the offsets of one partition's log.
pub(crate) async fn log_range(
    client: &Client,
    topic: &TopicName,
    partition: i32,
    isolation: IsolationLevel,
) -> broker_client::Result<Range<i64>> {
    let mut logs = client.log_ranges(topic, &[partition], isolation).await?;
    logs.remove(&partition).unwrap_or(Ok(0..0))
}

/// Reads a whole partition of a target that has Kafka's protocol, for `Target::read_copy`.
pub fn read_log(client: Client, topic: TopicName, partition: i32) -> CopyBatches {
    let options = FetchOptions {
        isolation: IsolationLevel::ReadUncommitted,
        prefetch_bytes: None,
    };
    let opened = async move {
        let offsets = log_range(&client, &topic, partition, options.isolation).await?;
        let fetch = client.fetch_range(topic, partition, offsets, options);
        Ok(stream::try_unfold(fetch, |mut fetch| async move {
            Ok(fetch.next().await?.map(|fetched| (fetched.batch, fetch)))
        }))
    };
    let unavailable = |error: broker_client::Error| TargetError::Unavailable(in_full(&error));
    opened.try_flatten_stream().map_err(unavailable).boxed()
}
