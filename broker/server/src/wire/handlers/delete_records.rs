//! `DeleteRecords` 0–2: advances the log start to an offset, or to the high watermark for −1.
//!
//! Refused for internal topics, which would lose groups, and for compact-only topics, as in Apache Kafka.
//! Deviation: the response does not wait for the followers, which delete the records after their next fetch.

use std::sync::Arc;

use broker_protocol::{
    ErrorCode,
    messages::{
        DeleteRecordsRequest, DeleteRecordsResponse,
        delete_records::{
            DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
        },
    },
};
use tracing::warn;

use super::{Context, Operation};
use crate::pool::JobFailed;

/// The offset that stands for the high watermark.
const ALL: i64 = -1;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            let deleted = delete(context, &topic.name, &wanted).await;
            let (low_watermark, code) = match deleted {
                Ok(log_start) => (log_start, ErrorCode::None),
                Err(code) => (-1, code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: wanted.partition_index,
                low_watermark,
                error_code: code.code(),
            });
        }
        topics.push(DeleteRecordsTopicResult {
            name: topic.name,
            partitions,
        });
    }
    DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    }
}

/// Advances the log start offset and returns it.
async fn delete(
    context: &Context<'_>,
    topic: &str,
    wanted: &DeleteRecordsPartition,
) -> Result<i64, ErrorCode> {
    let topic = context.topic(topic, Operation::Delete)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    topic.check_own().map_err(|_| ErrorCode::PolicyViolation)?;
    let log = &topic.config.log;
    if log.compacted && !log.deletes {
        return Err(ErrorCode::PolicyViolation);
    }
    let partition = Arc::clone(topic.led(wanted.partition_index)?);
    let offset = wanted.offset;
    if offset < ALL {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let changed = Arc::clone(&partition);
    let change = move || {
        changed.with_log_for_long(|log| {
            let offset = if offset == ALL {
                log.high_watermark()
            } else {
                offset
            };
            log.advance_log_start(offset)
        })
    };
    match context.broker.pool.run(change).await {
        Ok(Ok(log_start)) => {
            partition.wake_followers();
            Ok(log_start)
        }
        Ok(Err(error)) => {
            let code = error.error_code();
            if code == ErrorCode::KafkaStorageError {
                warn!(partition = %partition.id(), error = error.message(), "cannot delete records");
            }
            Err(code)
        }
        Err(JobFailed) => Err(ErrorCode::KafkaStorageError),
    }
}
