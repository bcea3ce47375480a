//! `MirrorAppend` 0 (logferry only): appends batches at their original offsets, for a topic's newest mirror.
//!
//! Each partition's result includes its offsets, even on error, so a mirror learns whether an earlier append
//! arrived. All partitions are appended before the first waits for its replicas.

use broker_protocol::{
    ErrorCode,
    messages::{
        MirrorAppendRequest, MirrorAppendResponse,
        mirror_append::{MirrorAppendTopicResult, MirrorPartitionResult},
    },
};
use tracing::warn;
use uuid::Uuid;

use super::{Context, Operation};
use crate::mirrored::{MirrorAction, MirrorError, MirrorErrorKind, MirrorTarget, WriteTarget};

/// A partition whose append has been tried.
struct AppendAttempt<'a> {
    partition: i32,
    /// `None` if this mirror may not write here.
    written: Option<WriteTarget<'a>>,
    error: Option<MirrorError>,
}

pub(super) async fn handle(
    context: &Context<'_>,
    request: MirrorAppendRequest,
) -> MirrorAppendResponse {
    let (target, deadline) = (
        MirrorTarget::elsewhere(&context.broker.mirrors),
        MirrorTarget::deadline(),
    );
    let mut tried = Vec::with_capacity(request.topics.len());
    for wanted in request.topics {
        let (topic_id, mirror_epoch) = (wanted.topic_id, wanted.mirror_epoch);
        let found = target.topic(topic_id, mirror_epoch, deadline).await;
        let topic = context
            .caller()
            .check(&context.broker.mirrors, MirrorAction::Write(topic_id))
            .and(found)
            .and_then(|topic| {
                context
                    .check_mirror(topic.name.as_str(), Operation::Write)
                    .map(|()| topic)
            });
        let mut partitions = Vec::with_capacity(wanted.partitions.len());
        for wanted in wanted.partitions {
            let partition = wanted.partition;
            let found = topic
                .clone()
                .and_then(|topic| target.find(&topic, partition, mirror_epoch, deadline));
            let error = match (&found, wanted.records) {
                (Ok(written), Some(records)) => written
                    .append(wanted.log_end_offset, records.into_bytes())
                    .await
                    .err(),
                (Ok(_), None) => None,
                (Err(error), _) => Some(error.clone()),
            };
            partitions.push(AppendAttempt {
                partition,
                written: found.ok(),
                error,
            });
        }
        tried.push((topic_id, partitions));
    }
    let mut topics = Vec::with_capacity(tried.len());
    for (topic_id, tried) in tried {
        let mut partitions = Vec::with_capacity(tried.len());
        for tried in tried {
            partitions.push(result(topic_id, tried).await);
        }
        topics.push(MirrorAppendTopicResult {
            topic_id,
            partitions,
        });
    }
    MirrorAppendResponse { topics }
}

async fn result(topic_id: Uuid, tried: AppendAttempt<'_>) -> MirrorPartitionResult {
    let AppendAttempt {
        partition,
        written,
        mut error,
    } = tried;
    let mut result = MirrorPartitionResult {
        partition,
        ..MirrorPartitionResult::default()
    };
    if let Some(written) = written {
        match written.position().await {
            Ok(at) => {
                result.log_start_offset = at.log_start_offset;
                result.log_end_offset = at.log_end_offset;
                result.leader_epoch = at.leader_epoch.unwrap_or(-1);
            }
            Err(unknown) => error = error.or(Some(unknown)),
        }
    }
    if let Some(error) = error {
        let (code, message) = (error.error_code(), error.to_string());
        // The `space` module already logs a full disk.
        if code == ErrorCode::KafkaStorageError && error.kind() != MirrorErrorKind::Retriable {
            warn!(%topic_id, partition, error = message, "a mirror's append failed");
        }
        result.error_code = code.code();
        result.error_kind = error.kind().code();
        result.error_message = Some(message.into());
    }
    result
}
