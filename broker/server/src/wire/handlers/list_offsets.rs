//! `ListOffsets` 1–10: the offset of a time, and the special ones: −1 latest, −2 earliest, −3 of the largest time,
//! −4 earliest on this broker's disk, −5 latest in tiered storage.
//!
//! As in Apache Kafka without tiered storage, −4 is the earliest offset and −5 finds nothing. A special
//! timestamp in a version that predates it gives `UNSUPPORTED_VERSION`, and a duplicate partition
//! `INVALID_REQUEST`. Deviations: the timeout of version 10 is unused, since no lookup is remote, and the latest offset
//! of a mirror's copy has the copy's freshness as its timestamp.

use std::{collections::HashMap, sync::Arc};

use broker_log::{PartitionReader, TimestampedOffset};
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ListOffsetsRequest, ListOffsetsResponse,
        list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
        },
    },
};

use super::{Context, Operation};
use crate::{pool::JobFailed, rate_limited::warn_rate_limited, replica::partition::Partition};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// First version that returns leader epochs.
const WITH_LEADER_EPOCH: i16 = 4;
/// First version with a code for a new leader whose high watermark may be too low (KIP-207).
const WAITS: i16 = 5;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// The version that introduced each special timestamp.
const SPECIAL: [(i64, i16); 5] = [
    (LATEST, 1),
    (EARLIEST, 1),
    (MAX_TIMESTAMP, 7),
    (EARLIEST_LOCAL, 8),
    (LATEST_TIERED, 9),
];

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let committed = request.isolation_level == 1;
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut times: HashMap<(ByteString, i32), usize> = HashMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let named = (topic.name.clone(), partition.partition_index);
            *times.entry(named).or_default() += 1;
        }
    }
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            let partition = context.led(&topic.name, wanted.partition_index, Operation::Describe);
            let named = (topic.name.clone(), wanted.partition_index);
            let found = match partition {
                _ if times.get(&named).is_some_and(|times| *times > 1) => {
                    Err(ErrorCode::InvalidRequest)
                }
                Ok(partition) => find(context, version, committed, partition, &wanted).await,
                Err(code) => Err(code),
            };
            let answer = ListOffsetsPartitionResponse {
                partition_index: wanted.partition_index,
                ..ListOffsetsPartitionResponse::default()
            };
            partitions.push(match found {
                Ok(found) => ListOffsetsPartitionResponse {
                    offset: found.offset,
                    timestamp: found.timestamp,
                    leader_epoch: if version >= WITH_LEADER_EPOCH {
                        found.leader_epoch
                    } else {
                        -1
                    },
                    ..answer
                },
                Err(code) => ListOffsetsPartitionResponse {
                    error_code: code.code(),
                    offset: -1,
                    timestamp: -1,
                    leader_epoch: -1,
                    ..answer
                },
            });
        }
        topics.push(ListOffsetsTopicResponse {
            name: topic.name,
            partitions,
        });
    }
    ListOffsetsResponse {
        topics,
        ..ListOffsetsResponse::default()
    }
}

#[derive(Debug, Clone, Copy)]
struct ListedOffset {
    offset: i64,
    timestamp: i64,
    leader_epoch: i32,
}

impl ListedOffset {
    const NOTHING: Self = Self {
        offset: -1,
        timestamp: -1,
        leader_epoch: -1,
    };
}

async fn find(
    context: &Context<'_>,
    version: i16,
    committed: bool,
    partition: Arc<Partition>,
    wanted: &ListOffsetsPartition,
) -> Result<ListedOffset, ErrorCode> {
    let offered = |(time, since): &(i64, i16)| *time == wanted.timestamp && *since <= version;
    if wanted.timestamp < 0 && !SPECIAL.iter().any(offered) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    let is_start = [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED].contains(&wanted.timestamp);
    if !is_start && !partition.knows_high_watermark() {
        return Err(if version >= WAITS {
            ErrorCode::OffsetNotAvailable
        } else {
            ErrorCode::LeaderNotAvailable
        });
    }
    let offsets = partition.reader().offsets();
    let visible_end = if committed {
        offsets.last_stable
    } else {
        offsets.high_watermark
    };
    let timestamp = match wanted.timestamp {
        LATEST => {
            return Ok(ListedOffset {
                offset: visible_end,
                timestamp: partition.end_timestamp(offsets.high_watermark),
                leader_epoch: partition.leader_epoch(),
            });
        }
        LATEST_TIERED => return Ok(ListedOffset::NOTHING),
        EARLIEST | EARLIEST_LOCAL => {
            let epoch = partition.reader().leader_epoch_at(offsets.log_start);
            return Ok(ListedOffset {
                offset: offsets.log_start,
                timestamp: -1,
                leader_epoch: epoch.unwrap_or(-1),
            });
        }
        timestamp => timestamp,
    };
    let searched = Arc::clone(&partition);
    let found = context
        .broker
        .searching
        .run(context.client(), move || {
            search(searched.reader(), timestamp)
        })
        .await
        .map_err(|JobFailed| ErrorCode::KafkaStorageError)?;
    match found {
        Ok(Some(found)) if found.offset >= visible_end => Ok(ListedOffset::NOTHING),
        Ok(Some(found)) => Ok(ListedOffset {
            offset: found.offset,
            timestamp: found.timestamp_ms,
            leader_epoch: found.leader_epoch.unwrap_or(-1),
        }),
        Ok(None) => Ok(ListedOffset::NOTHING),
        Err(error) => {
            let code = error.error_code();
            let error = &error as &dyn std::error::Error;
            warn_rate_limited!(partition = %partition.id(), error, "timestamp lookup failed");
            Err(code)
        }
    }
}

/// Finds the first record at or after a time, or the record with the largest time. Blocks on the disk.
fn search(
    reader: &PartitionReader,
    timestamp: i64,
) -> broker_log::Result<Option<TimestampedOffset>> {
    if timestamp != MAX_TIMESTAMP {
        return reader.offset_for_timestamp(timestamp);
    }
    let largest = reader
        .survey_unstated_times(|| true)?
        .max(reader.max_timestamp_ms());
    largest.map_or(Ok(None), |largest| reader.offset_for_timestamp(largest))
}
