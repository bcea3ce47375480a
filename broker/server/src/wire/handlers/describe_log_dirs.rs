//! `DescribeLogDirs` 1–4: the data directories, their partitions and their sizes.
//!
//! Offline partitions are omitted, as in Apache Kafka. A failure takes Kafka's whole directory offline but
//! only one partition here, so the directory reports `KAFKA_STORAGE_ERROR` only when no partition is left.

use std::sync::Arc;

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        DescribeLogDirsRequest, DescribeLogDirsResponse,
        describe_log_dirs::{
            DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
        },
    },
};

use super::{Context, Operation, Resource};
use crate::{
    cluster::topics::Topic,
    pool::JobFailed,
    replica::data_dirs::{DataDir, MoveQueue},
    shared::Shared,
};

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(code) = context.check(Operation::Describe, Resource::Cluster) {
        return DescribeLogDirsResponse {
            error_code: code.code(),
            ..DescribeLogDirsResponse::default()
        };
    }
    let broker = Arc::clone(context.broker);
    // No move ends meanwhile, so each log is in one directory.
    let moves = broker.topics.dirs().lock_moves().await;
    let described = context
        .broker
        .pool
        .run(move || {
            let dirs = broker.topics.dirs().iter();
            dirs.map(|dir| describe(&broker, dir, &moves, &request))
                .collect()
        })
        .await;
    let results = described.unwrap_or_else(|JobFailed| {
        vec![DescribeLogDirsResult {
            error_code: ErrorCode::KafkaStorageError.code(),
            ..DescribeLogDirsResult::default()
        }]
    });
    DescribeLogDirsResponse {
        results,
        ..DescribeLogDirsResponse::default()
    }
}

fn describe(
    broker: &Shared,
    dir: &DataDir,
    moves: &MoveQueue,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResult {
    let (online, offline) = broker.topics.count_partitions();
    let error = match online {
        0 if offline > 0 => ErrorCode::KafkaStorageError,
        _ => ErrorCode::None,
    };
    // Null asks for everything.
    let topics = match &request.topics {
        None => broker
            .topics
            .all()
            .iter()
            .filter_map(|topic| sizes(topic, dir, moves, |_| true))
            .collect(),
        Some(wanted) => wanted
            .iter()
            .filter_map(|wanted| {
                let topic = broker.topics.get(&wanted.topic)?;
                sizes(&topic, dir, moves, |index| {
                    wanted.partitions.contains(&index)
                })
            })
            .collect(),
    };
    let path = dir.logs.path();
    // −1 stands for unknown.
    let (total_bytes, usable_bytes) = rustix::fs::statvfs(path).map_or((-1, -1), |space| {
        let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(space.f_frsize));
        (
            bytes(space.f_blocks).unwrap_or(i64::MAX),
            bytes(space.f_bavail).unwrap_or(i64::MAX),
        )
    });
    DescribeLogDirsResult {
        error_code: error.code(),
        log_dir: dir.name().into(),
        topics,
        total_bytes,
        usable_bytes,
    }
}

fn sizes(
    topic: &Topic,
    dir: &DataDir,
    moves: &MoveQueue,
    wanted: impl Fn(i32) -> bool,
) -> Option<DescribeLogDirsTopic> {
    let partitions = topic.indexed().filter(|(index, _)| wanted(*index));
    let partitions = partitions.filter_map(|(partition_index, partition)| {
        let (id, reader) = partition.map(|partition| (partition.id(), partition.reader()))?;
        let size = reader.size_in_bytes();
        let is_future_key = !dir.logs.holds(id);
        let stored = match is_future_key {
            true => moves.copied_bytes(id, dir)?,
            false => size,
        };

        // A copy is made file by file, so its lag is estimated from its missing bytes.
        let offsets = reader.offsets();
        let missing = i128::from(size.saturating_sub(stored));
        let lag =
            i128::from(offsets.log_end - offsets.log_start) * missing / i128::from(size.max(1));
        Some(DescribeLogDirsPartition {
            partition_index,
            partition_size: i64::try_from(stored).unwrap_or(i64::MAX),
            offset_lag: i64::try_from(lag).unwrap_or(i64::MAX),
            is_future_key,
        })
    });
    let partitions: Vec<_> = partitions.collect();
    let name = ByteString::from(topic.name.clone());
    (!partitions.is_empty()).then_some(DescribeLogDirsTopic { name, partitions })
}
