//! `ConsumerGroupHeartbeat` 0–1: a member of a group whose coordinator assigns (KIP-848).
//!
//! Deviations from Apache Kafka: a pattern has no Unicode classes; a member of an unknown group gets
//! `UNKNOWN_MEMBER_ID` and joins again; a classic group is converted only between its rebalances; a member that waits
//! for partitions gets a shorter interval from the coordinator.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
    time::Duration,
};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse},
};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use uuid::Uuid;

use super::{Context, Operation, Resource};
use crate::{
    coordinator::{ASSIGNORS, Heartbeat, HeartbeatError, PatternMatch, Requester, own},
    pattern::matching,
    rate_limited::warn_rate_limited,
};

/// First version in which the client chooses its member id (KIP-1082).
const BRINGS_ID: i16 = 1;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let outcome = async {
        check(context, version, &request)?;
        let heartbeat = heartbeat(context, client_id, &request);
        let matched = match_pattern(context, &request.group_id, &heartbeat).await?;
        let heartbeat = Heartbeat {
            matched,
            ..heartbeat
        };
        context
            .broker
            .groups
            .consumer_heartbeat(&request.group_id, heartbeat, context)
            .await
    };
    outcome.await.unwrap_or_else(
        |HeartbeatError(code, message)| ConsumerGroupHeartbeatResponse {
            error_code: code.code(),
            error_message: message.map(Into::into),
            ..ConsumerGroupHeartbeatResponse::default()
        },
    )
}

fn check(
    context: &Context<'_>,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), HeartbeatError> {
    let require = |operation, resource| {
        context
            .require(operation, resource)
            .map_err(|(code, message)| HeartbeatError::new(code, message))
    };
    require(Operation::Read, Resource::Group(&request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        require(Operation::Describe, Resource::Topic(topic))?;
    }
    let (joins, is_id) = (request.member_epoch == 0, |id: &ByteString| {
        !id.trim().is_empty()
    });
    let checks = [
        (is_id(&request.group_id), "the group id is empty"),
        (
            is_id(&request.member_id)
                || (joins && version < BRINGS_ID && request.member_id.is_empty()),
            "the member id is empty",
        ),
        (
            request.instance_id.iter().all(is_id),
            "the instance id is empty",
        ),
        (request.member_epoch >= -2, "the member epoch is below -2"),
        (
            request.member_epoch != -2 || request.instance_id.is_some(),
            "only a static member may leave with epoch -2",
        ),
        (
            !joins || request.rebalance_timeout_ms >= 0,
            "a joining member must state its rebalance timeout",
        ),
        (
            !joins
                || request.subscribed_topic_names.is_some()
                || request.subscribed_topic_regex.is_some(),
            "a joining member must state its topics or a pattern",
        ),
        (
            !joins || request.topic_partitions.as_ref().is_some_and(Vec::is_empty),
            "a joining member must state that it owns no partition",
        ),
    ];
    if let Some((_, message)) = checks.into_iter().find(|(holds, _)| !holds) {
        return Err(HeartbeatError::new(ErrorCode::InvalidRequest, message));
    }
    if request
        .server_assignor
        .as_ref()
        .is_some_and(|name| !ASSIGNORS.contains(&&**name))
    {
        return Err(HeartbeatError::new(
            ErrorCode::UnsupportedAssignor,
            format!(
                "the assignor is unknown; set group.remote.assignor to {}",
                ASSIGNORS.join(" or ")
            ),
        ));
    }
    Ok(())
}

/// Matches a pattern that the heartbeat states, or the member's earlier one if the topics have changed. That can take
/// seconds, so it happens on the pool and outside the group's lock.
async fn match_pattern(
    context: &Context<'_>,
    group: &str,
    heartbeat: &Heartbeat,
) -> Result<Option<PatternMatch>, HeartbeatError> {
    let stated = heartbeat.pattern.clone().map(|pattern| (pattern, None));
    let earlier = || {
        context
            .broker
            .groups
            .pattern_of(group, &heartbeat.member_id, heartbeat.viewer)
    };
    let Some((pattern, known)) = stated
        .or_else(earlier)
        .filter(|(pattern, _)| !pattern.is_empty() && heartbeat.epoch >= 0)
    else {
        return Ok(None);
    };
    let (listed, topics) = (Instant::now(), context.visible_topics());
    let stamp = hash(
        topics
            .iter()
            .map(|topic| topic.topic_id)
            .collect::<Vec<_>>(),
    );
    if known == Some(stamp) {
        return Ok(None);
    }
    let (text, names) = (
        pattern.clone(),
        topics.into_iter().map(|topic| topic.name.to_byte_string()),
    );
    let found = context.broker.matching.run(context.client(), move || {
        matching(&text, names, |name| name)
    });
    let names = match found
        .await
        .map_err(|_| ErrorCode::CoordinatorNotAvailable)?
    {
        Ok(names) => Some(names.into_iter().collect()),
        Err(problem) if heartbeat.pattern.is_some() => {
            return Err(HeartbeatError::new(
                ErrorCode::InvalidRegularExpression,
                problem,
            ));
        }
        Err(problem) => {
            warn_rate_limited!(
                ?pattern,
                problem,
                "a subscription keeps the topics that it had"
            );
            None
        }
    };
    Ok(Some(PatternMatch {
        pattern,
        stamp,
        listed,
        names,
    }))
}

fn heartbeat(
    context: &Context<'_>,
    client_id: Option<&ByteString>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Heartbeat {
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.topic_id, *index))
            })
            .collect()
    });
    Heartbeat {
        member_id: if request.member_id.is_empty() {
            Uuid::new_v4().to_string().into()
        } else {
            own(&request.member_id)
        },
        epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(own),
        rack: request.rack_id.as_ref().map(own),
        client_id: client_id.map(own).unwrap_or_default(),
        client_host: context.client_host(),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms)
            .ok()
            .map(Duration::from_millis),
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(own).collect()),
        pattern: request.subscribed_topic_regex.as_ref().map(own),
        assignor: request.server_assignor.as_ref().map(own),
        owned,
        viewer: hash(
            context
                .subject()
                .map(|subject| (subject.names, subject.address)),
        ),
        matched: None,
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Requester for Context<'_> {
    fn hold(&self, bytes: usize) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode> {
        self.broker.groups.hold(bytes)
    }
}
