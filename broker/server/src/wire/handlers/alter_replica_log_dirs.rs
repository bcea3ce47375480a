//! `AlterReplicaLogDirs` 1–2: begins to move logs between this broker's directories, or chooses the directory of a future
//! replica.
//!
//! Deviation from Apache Kafka: a directory without room for the log gives `KAFKA_STORAGE_ERROR` at once.

use std::{collections::BTreeMap, sync::Arc};

use broker_common::causes::in_full;
use broker_log::TopicPartition;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        alter_replica_log_dirs::{
            AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
        },
    },
};
use tracing::warn;

use super::{Context, Operation, Resource, code_of};
use crate::pool::JobFailed;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    // The last directory that is named for a partition counts.
    let mut wanted = BTreeMap::<ByteString, BTreeMap<i32, ByteString>>::new();
    for dir in request.dirs {
        for topic in dir.topics {
            let paths = topic.partitions.iter().map(|at| (*at, dir.path.clone()));
            wanted.entry(topic.name).or_default().extend(paths);
        }
    }

    let allowed = context.check(Operation::Alter, Resource::Cluster);
    let mut response = AlterReplicaLogDirsResponse::default();
    for (topic_name, paths) in wanted {
        let mut partitions = Vec::with_capacity(paths.len());
        for (partition_index, path) in paths {
            let outcome = match allowed {
                Ok(()) => begin(context, &topic_name, partition_index, &path).await,
                Err(code) => Err(code),
            };
            partitions.push(AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: code_of(&outcome),
            });
        }
        response.results.push(AlterReplicaLogDirTopicResult {
            topic_name,
            partitions,
        });
    }
    response
}

async fn begin(
    context: &Context<'_>,
    topic: &str,
    index: i32,
    path: &str,
) -> Result<(), ErrorCode> {
    let topics = Arc::clone(&context.broker.topics);
    let target = Arc::clone(topics.dirs().named(path).ok_or(ErrorCode::LogDirNotFound)?);
    let topic = topics.get(topic).ok_or(ErrorCode::ReplicaNotAvailable)?;
    let partition = match topic.partition(index) {
        Ok(partition) => Arc::clone(partition),
        Err(code @ ErrorCode::KafkaStorageError) if !topics.is_in_cluster() => return Err(code),
        Err(ErrorCode::UnknownTopicOrPartition) => return Err(ErrorCode::ReplicaNotAvailable),
        Err(_) => {
            let id = TopicPartition {
                topic: topic.name.clone(),
                partition: index,
            };
            topics.dirs().prefer(id, target);
            return Err(ErrorCode::ReplicaNotAvailable);
        }
    };

    let mut moves = topics.dirs().lock_moves().await;
    let request = move || {
        let requested = moves.request(&partition, &target);
        topics.dirs().move_requested.notify_one();
        requested.map_err(|error| {
            // The response has no field for the reason.
            warn!(partition = %partition.id(), to = target.name(), error = in_full(&error), "refusing a move");
            ErrorCode::KafkaStorageError
        })
    };
    let requested = context.broker.pool.run(request).await;
    requested.map_err(|JobFailed| ErrorCode::UnknownServerError)?
}
