//! `MirrorBegin` 0 (logferry only): a standalone mirror creates or resumes the copy of a topic.

use broker_protocol::{
    ByteString, ErrorCode, TopicId, TopicName,
    copies::Standing,
    messages::{
        MirrorBeginRequest, MirrorBeginResponse,
        mirror_begin::{MirrorBeginPartition, MirrorSetting},
    },
};

use super::{Context, Operation};
use crate::mirrored::{BegunCopy, MirrorAction, MirrorError, MirrorTarget, MirroredTopic};

pub(super) async fn handle(
    context: &Context<'_>,
    request: MirrorBeginRequest,
) -> MirrorBeginResponse {
    let limit = context.broker.config.max_request_bytes.as_u64();
    let mut response = MirrorBeginResponse {
        max_request_bytes: i32::try_from(limit).unwrap_or(i32::MAX),
        ..MirrorBeginResponse::default()
    };
    match begin(context, request).await {
        Ok(begun) => {
            response.mirror_epoch = begun.mirror_epoch;
            response.is_new = begun.is_new;
            response.left_out = begun.left_out.into_iter().map(Into::into).collect();
            response.partitions = (0..).zip(begun.partitions).map(partition).collect();
        }
        Err(BeginError::Name(message)) => {
            response.error_code = ErrorCode::InvalidTopicException.code();
            response.error_message = Some(message);
        }
        Err(BeginError::Mirror(error)) => {
            response.error_code = error.error_code().code();
            response.error_kind = error.kind().code();
            response.error_message = Some(error.to_string().into());
        }
    }
    response
}

enum BeginError {
    Name(ByteString),
    Mirror(MirrorError),
}

impl From<MirrorError> for BeginError {
    fn from(error: MirrorError) -> Self {
        Self::Mirror(error)
    }
}

async fn begin(
    context: &Context<'_>,
    request: MirrorBeginRequest,
) -> Result<BegunCopy, BeginError> {
    let name = TopicName::try_from(request.topic);
    let settings = request.settings.map(|settings| {
        let pair = |setting: MirrorSetting| (setting.name.to_string(), setting.value.to_string());
        settings.into_iter().map(pair).collect()
    });
    let topic = MirroredTopic {
        name: name.map_err(|error| BeginError::Name(error.to_string().into()))?,
        topic_id: TopicId(request.topic_id),
        cluster_id: request.source_cluster_id.to_string(),
        partitions: usize::try_from(request.partition_count).unwrap_or(0),
        settings,
    };
    // A mirror creates, grows, configures and recreates its copy.
    for operation in [
        Operation::Write,
        Operation::Create,
        Operation::Alter,
        Operation::AlterConfigs,
        Operation::Delete,
    ] {
        context.check_mirror(topic.name.as_str(), operation)?;
    }
    let caller = context.caller();
    caller.check(
        &context.broker.mirrors,
        MirrorAction::Write(request.topic_id),
    )?;
    let target = MirrorTarget::elsewhere(&context.broker.mirrors);
    let begun = target.begin(topic, request.mirror_epoch, &caller, request.validate_only);
    Ok(begun.await?)
}

fn partition((partition, at): (i32, Result<Standing, MirrorError>)) -> MirrorBeginPartition {
    let mut answer = MirrorBeginPartition {
        partition,
        ..MirrorBeginPartition::default()
    };
    match at {
        Ok(at) => {
            answer.log_start_offset = at.log_start_offset;
            answer.log_end_offset = at.log_end_offset;
            answer.leader_epoch = at.leader_epoch.unwrap_or(-1);
        }
        Err(error) => {
            answer.error_code = error.error_code().code();
            answer.error_kind = error.kind().code();
            answer.error_message = Some(error.to_string().into());
        }
    }
    answer
}
