//! `MirrorSourceEnds` 0 (logferry only): notes the source's ends, from which a copy's freshness follows.

use broker_protocol::copies::SourceEnd;
use broker_protocol::messages::{MirrorSourceEndsRequest, MirrorSourceEndsResponse};

use super::{Context, Operation};
use crate::mirrored::{MirrorAction, MirrorError, MirrorTarget};

pub(super) async fn handle(
    context: &Context<'_>,
    request: MirrorSourceEndsRequest,
) -> MirrorSourceEndsResponse {
    let (target, deadline) = (
        MirrorTarget::elsewhere(&context.broker.mirrors),
        MirrorTarget::deadline(),
    );
    let topic: Result<_, MirrorError> = async {
        context.caller().check(
            &context.broker.mirrors,
            MirrorAction::Write(request.topic_id),
        )?;
        let topic = target
            .topic(request.topic_id, request.mirror_epoch, deadline)
            .await?;
        context.check_mirror(topic.name.as_str(), Operation::Write)?;
        Ok(topic)
    }
    .await;
    let noted = request.partitions.iter().map(|end| {
        let found = topic
            .clone()
            .and_then(|topic| target.find(&topic, end.partition, request.mirror_epoch, deadline));
        let noted = found.map(|copy| copy.note_source_end(SourceEnd::new(end.offset, end.time_ms)));
        noted.err().map_or(0, |error| error.error_code().code())
    });
    MirrorSourceEndsResponse {
        error_codes: noted.collect(),
    }
}
