//! `ConsumerGroupHeartbeat` 0–1: a member of a group whose coordinator assigns (KIP-848).
//!
//! Deviations from Apache Kafka: a pattern has no Unicode classes; a member of an
//! unknown group gets `UNKNOWN_MEMBER_ID` and joins again; a classic group is converted only between its rebalances; a
//! member that waits for partitions gets a shorter interval from the coordinator.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
    time::Duration,
};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse},
};
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use super::{Context, Operation, Resource};
use crate::{
    coordinator::{ASSIGNORS, Beat, Refusal, Requester, VisibleTopics, own},
    pattern::matching,
};

/// First version in which the client chooses its member id (KIP-1082).
const BRINGS_ID: i16 = 1;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let beaten = match check(context, version, &request).await {
        Ok(()) => {
            context
                .broker
                .groups
                .beat(
                    &request.group_id,
                    beat(context, client_id, &request),
                    context,
                )
                .await
        }
        Err(refusal) => Err(refusal),
    };
    beaten.unwrap_or_else(|Refusal(code, message)| ConsumerGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: message.map(Into::into),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

async fn check(
    context: &Context<'_>,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), Refusal> {
    let require = |operation, resource| {
        context
            .require(operation, resource)
            .map_err(|(code, message)| Refusal::new(code, message))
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
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if request
        .server_assignor
        .as_ref()
        .is_some_and(|name| !ASSIGNORS.contains(&&**name))
    {
        return Err(Refusal::new(
            ErrorCode::UnsupportedAssignor,
            format!(
                "the assignor is unknown; set group.remote.assignor to {}",
                ASSIGNORS.join(" or ")
            ),
        ));
    }
    let Some(pattern) = request
        .subscribed_topic_regex
        .clone()
        .filter(|pattern| !pattern.is_empty())
    else {
        return Ok(());
    };
    // The group will match the pattern under its lock, so a slow one is found out here, off the runtime's threads.
    let topics = context.topics();
    let tried = context
        .broker
        .unpacking
        .run(move || matching(&pattern, topics, |name| name))
        .await;
    let tried = tried.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    tried
        .map(drop)
        .map_err(|message| Refusal::new(ErrorCode::InvalidRegularExpression, message))
}

fn beat(
    context: &Context<'_>,
    client_id: Option<&ByteString>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Beat {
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
    Beat {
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
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl VisibleTopics for Context<'_> {
    fn viewer(&self) -> u64 {
        hash(
            self.subject()
                .map(|subject| (subject.user, subject.address)),
        )
    }

    fn stamp(&self) -> u64 {
        hash(
            self.visible_topics()
                .iter()
                .map(|topic| topic.topic_id)
                .collect::<Vec<_>>(),
        )
    }

    fn topics(&self) -> Vec<ByteString> {
        let topics = self.visible_topics().into_iter();
        topics.map(|topic| topic.name.to_byte_string()).collect()
    }
}

impl Requester for Context<'_> {
    fn hold(&self, bytes: usize) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode> {
        self.broker.groups.hold(bytes)
    }
}
