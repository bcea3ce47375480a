//! Finds the positions of Kafka Connect's S3 sink.
//!
//! ```text
//! <topics.dir>/<topic>/<any directories>/<topic>+<partition>+<first offset>.<extension>
//! ```
//! The names do not say where a file ends, so the sink's consumer group has the positions. The sink commits after it has
//! uploaded, so a file that begins at or after the group's offset shows that it did not stop cleanly.

use broker_client::Client;
use broker_client::protocol::TopicName;
use loader_store::Patience;

use super::StartOffsets;
use super::connect::{GROUP_PREFIX, walk};
use crate::error::{Error, refused};
use crate::job::JobConfig;

const STOP_CLEANLY: &str = "let the connector run until it has committed, and delete or stop it; for a group with another name, set `source.start = \"group:NAME\"`";
const NAME_ONE: &str = "set `source.start = \"group:NAME\"` to that of this sink";

/// Returns `None` unless the location is in a bucket, and has files of this sink.
pub(super) async fn offsets(
    client: &Client,
    job: &JobConfig,
    location: &str,
    topic: &TopicName,
    partitions: &[i32],
) -> Result<Option<StartOffsets>, Error> {
    let newest_files = newest_files(job, location, topic).await?;
    if newest_files.is_empty() {
        return Ok(None);
    }
    let (groups, errors) = client.groups().await?;
    errors.into_iter().next().map_or(Ok(()), Err)?;
    let mut stopped = Vec::new();
    let mut obstacles = String::new();
    for group in groups.iter().filter(|group| {
        group.starts_with(GROUP_PREFIX) && job.source.lag_group.as_ref() != Some(*group)
    }) {
        let committed = client.committed_offsets(group, topic, partitions).await?;
        let committed = StartOffsets::from_iter(
            committed
                .into_iter()
                .filter_map(|(partition, offset)| Some((partition, offset?))),
        );
        if committed.is_empty() {
            continue;
        }
        if client
            .describe_group(group)
            .await?
            .is_some_and(|found| !found.members.is_empty())
        {
            obstacles += &format!("; `{group}` is running");
        } else if let Some((partition, first)) = newest_files
            .iter()
            .find(|(partition, first)| committed.get(partition) <= Some(first))
        {
            obstacles +=
                &format!("; `{group}` has not committed the file {topic}+{partition}+{first}");
        } else {
            stopped.push((group, committed));
        }
    }
    match &stopped[..] {
        [] => Err(refused(
            format!(
                "no group named {GROUP_PREFIX}… has stopped after the files in {location}{obstacles}"
            ),
            STOP_CLEANLY,
        )),
        [(group, committed)] if obstacles.is_empty() => {
            tracing::warn!("{topic} continues at the offsets of `{group}`");
            Ok(Some(committed.clone()))
        }
        several => {
            let names = Vec::from_iter(several.iter().map(|(group, _)| group));
            Err(refused(
                format!("several connectors read {topic}; the files fit {names:?}{obstacles}"),
                NAME_ONE,
            ))
        }
    }
}

/// Returns the first offset of each partition's newest file.
async fn newest_files(
    job: &JobConfig,
    location: &str,
    topic: &TopicName,
) -> Result<StartOffsets, Error> {
    let mut newest = StartOffsets::new();
    if loader_store::s3::is_bucket_uri(location) {
        let stores = crate::job::clients::stores(job, Patience::default());
        let (store, root) = stores.open(location).await?;
        walk(&*store, root.join(topic.as_str()), |file| {
            if let Some((partition, first)) = partition_and_offset(topic, file.name()) {
                let known = newest.entry(partition).or_insert(first);
                *known = first.max(*known);
            }
        })
        .await?;
    }
    Ok(newest)
}

/// The sink's `file.delim` may be any character.
fn partition_and_offset(topic: &TopicName, name: &str) -> Option<(i32, i64)> {
    let mut rest = name.strip_prefix(topic.as_str())?.chars();
    let delimiter = rest.next()?;
    let (partition, rest) = rest.as_str().split_once(delimiter)?;
    partition
        .parse()
        .ok()
        .zip(rest.split('.').next()?.parse().ok())
}
