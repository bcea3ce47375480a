//! Finds the offsets at which another loader stopped: in a consumer group, in the logs and file names of Kafka
//! Connect's sinks, or in a file.
//!
//! A topic without any position is refused, because a misspelled name would otherwise load everything again.

mod connect;
mod connect_s3;
pub(super) mod file;

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel};

use crate::error::{Error, refused};
use crate::job::{JobConfig, StartAt};

/// The next offset to load, by partition.
type StartOffsets = BTreeMap<i32, i64>;

const NEW_TOPIC: &str = "if the takeover is done and the topic is new, remove `source.start`";

/// Returns the first offset of each of `partitions`, which are all of the topic's. A partition that is left
/// out starts at its earliest offset.
pub(crate) async fn offsets(
    client: &Client,
    job: &JobConfig,
    topic: &TopicName,
    partitions: &[i32],
) -> Result<StartOffsets, Error> {
    let offsets = match &job.source.start {
        StartAt::Group(group) => of_group(client, group, topic, partitions).await?,
        StartAt::Connect(location) => {
            match connect_s3::offsets(client, job, location, topic, partitions).await? {
                Some(found) => found,
                None => connect::offsets(client, job, location, topic, partitions).await?,
            }
        }
        StartAt::Offsets(path) => file::offsets(path, topic, partitions, NEW_TOPIC).await?,
        StartAt::Earliest | StartAt::Latest | StartAt::Time(_) => StartOffsets::new(),
    };
    match offsets
        .keys()
        .find(|partition| !partitions.contains(partition))
    {
        Some(unknown) => Err(refused(
            format!(
                "`source.start` has a position for {topic}-{unknown}, but the source has no such partition"
            ),
            "check that `source.start` belongs to this cluster",
        )),
        None => Ok(offsets),
    }
}

async fn of_group(
    client: &Client,
    group: &str,
    topic: &TopicName,
    partitions: &[i32],
) -> Result<StartOffsets, Error> {
    let committed = client.committed_offsets(group, topic, partitions).await?;
    // A group has no offset for a partition that has never had a record.
    let is_known = committed.values().any(Option::is_some);
    let logs = client
        .log_ranges(topic, partitions, IsolationLevel::ReadUncommitted)
        .await?;
    let of = |partition: &i32| match committed.get(partition).copied().flatten() {
        Some(offset) => Ok((*partition, offset)),
        None if is_known && matches!(logs.get(partition), Some(Ok(log)) if log.end == 0) => {
            Ok((*partition, 0))
        }
        None => Err(Error::NoCommittedOffset {
            group: group.to_owned(),
            topic: topic.clone(),
            partition: *partition,
        }),
    };
    partitions.iter().map(of).collect()
}
