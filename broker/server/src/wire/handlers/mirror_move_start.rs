//! `MirrorMoveStart` 0 (logferry only): sets a copy's first offset, or advances it to follow the source.

use broker_protocol::messages::{MirrorMoveStartRequest, MirrorMoveStartResponse};

use super::{Context, Operation};
use crate::mirrored::{MirrorAction, MirrorError, MirrorTarget};

pub(super) async fn handle(
    context: &Context<'_>,
    request: MirrorMoveStartRequest,
) -> MirrorMoveStartResponse {
    match change(context, &request).await {
        Ok(()) => MirrorMoveStartResponse::default(),
        Err(error) => MirrorMoveStartResponse {
            error_code: error.error_code().code(),
            error_kind: error.kind().code(),
            error_message: Some(error.to_string().into()),
        },
    }
}

async fn change(
    context: &Context<'_>,
    request: &MirrorMoveStartRequest,
) -> Result<(), MirrorError> {
    context.caller().check(
        &context.broker.mirrors,
        MirrorAction::Write(request.topic_id),
    )?;
    let target = MirrorTarget::elsewhere(&context.broker.mirrors);
    let (mirror_epoch, deadline) = (request.mirror_epoch, MirrorTarget::deadline());
    let topic = target
        .topic(request.topic_id, mirror_epoch, deadline)
        .await?;
    context.check_mirror(topic.name.as_str(), Operation::Delete)?;
    let written = target.find(&topic, request.partition, mirror_epoch, deadline)?;
    written.move_start(request.offset, request.begins).await
}
