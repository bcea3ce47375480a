//! `MirrorAppend` 0 (logferry only): appends batches at their original offsets, for a topic's newest mirror.
//!
//! Each partition's result includes its offsets, even on error, so a mirror learns whether an earlier append
//! arrived.

use broker_protocol::{
    ErrorCode,
    messages::{
        MirrorAppendRequest, MirrorAppendResponse,
        mirror_append::{
            MirrorAppendPartition, MirrorAppendTopic, MirrorAppendTopicResult,
            MirrorPartitionResult,
        },
    },
};
use tracing::warn;
use uuid::Uuid;

use super::Context;
use crate::mirrored::{Action, MirrorError, MirrorErrorKind, MirrorTarget, MirroredAt};

pub(super) async fn handle(
    context: &Context<'_>,
    request: MirrorAppendRequest,
) -> MirrorAppendResponse {
    let target = MirrorTarget::elsewhere(context.broker);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let MirrorAppendTopic {
            topic_id,
            mirror_epoch,
            partitions,
        } = topic;
        let allowed = context
            .applicant()
            .check(context.broker, Action::Write(topic_id));
        let mut results = Vec::with_capacity(partitions.len());
        for wanted in partitions {
            results.push(one(&target, allowed.clone(), topic_id, mirror_epoch, wanted).await);
        }
        topics.push(MirrorAppendTopicResult {
            topic_id,
            partitions: results,
        });
    }
    MirrorAppendResponse { topics }
}

async fn one(
    target: &MirrorTarget,
    allowed: Result<(), MirrorError>,
    topic_id: Uuid,
    mirror_epoch: i32,
    wanted: MirrorAppendPartition,
) -> MirrorPartitionResult {
    let mut result = MirrorPartitionResult {
        partition: wanted.partition,
        ..MirrorPartitionResult::default()
    };
    let found = allowed.and_then(|()| target.find(topic_id, wanted.partition, mirror_epoch));
    let appended = match found {
        Ok(at) => {
            let appended = append(target, &at, wanted).await;
            // Report the current offsets, whatever the outcome.
            let now = target.find(topic_id, result.partition, mirror_epoch);
            stand(&mut result, now.as_ref().unwrap_or(&at));
            appended
        }
        Err(error) => Err(error),
    };
    if let Err(error) = appended {
        let (code, message) = (error.error_code(), error.to_string());
        // The `space` module already logs a full disk.
        if code == ErrorCode::KafkaStorageError && error.kind() != MirrorErrorKind::Retriable {
            warn!(%topic_id, partition = result.partition, error = message, "a mirror's append failed");
        }
        result.error_code = code.code();
        result.error_kind = error.kind().code();
        result.error_message = Some(message.into());
    }
    result
}

async fn append(
    target: &MirrorTarget,
    at: &MirroredAt,
    wanted: MirrorAppendPartition,
) -> Result<(), MirrorError> {
    let Some(records) = wanted.records else {
        return Ok(());
    };
    let appended = target.append_bytes(&at.partition, wanted.log_end_offset, records.into_bytes());
    appended.await.map(drop)
}

fn stand(result: &mut MirrorPartitionResult, at: &MirroredAt) {
    result.log_start_offset = at.log_start_offset;
    result.log_end_offset = at.log_end_offset;
    result.leader_epoch = at.leader_epoch.unwrap_or(-1);
}
