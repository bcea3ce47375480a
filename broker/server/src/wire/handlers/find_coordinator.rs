//! `FindCoordinator` 0–4: the leader of the key's partition of its state topic, or the single broker.
//!
//! The API is offered from version 0 on because librdkafka up to 2.x takes it for the sign of a broker that knows lz4,
//! and `kcat` uses groups with nothing newer.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};

use super::{Context, Operation, Resource, refusal::Refusal};
use crate::cluster::{
    metadata::{BrokerAddress, ClusterMetadata},
    topic_config::{CONSUMER_OFFSETS, TRANSACTION_STATE},
};

/// First version that asks for several.
const SEVERAL: i16 = 4;
/// The type of key that is a group.
const GROUP: i8 = 0;
/// The type of key that is a transactional id.
const TRANSACTION: i8 = 1;
/// The type of key that is a partition of a share group.
const SHARE: i8 = 2;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let broker = context.broker;
    let mut keys = request
        .coordinator_keys
        .iter()
        .chain((version < SEVERAL).then_some(&request.key));
    if keys.any(|key| {
        resource(request.key_type, key)
            .is_ok_and(|resource| context.may(Operation::Describe, resource))
    }) {
        // As in Apache Kafka, this request creates the state topic. A failure is logged, and leaves every key in a
        // cluster without a coordinator.
        let _made = match request.key_type {
            GROUP => broker.groups.make_topic().await,
            _ => broker.transactions.make_topic().await,
        };
    }
    let layout = context.layout();
    if version < SEVERAL {
        let found = find(context, &layout, request.key_type, &request.key);
        return FindCoordinatorResponse {
            error_code: found.error_code,
            error_message: found.error_message,
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        };
    }
    let coordinators = request.coordinator_keys.into_iter();
    let coordinators = coordinators.map(|key| find(context, &layout, request.key_type, &key));
    FindCoordinatorResponse {
        coordinators: coordinators.collect(),
        ..FindCoordinatorResponse::default()
    }
}

fn find(
    context: &Context<'_>,
    layout: &ClusterMetadata,
    key_type: i8,
    key: &ByteString,
) -> Coordinator {
    let (key, node) = (key.clone(), coordinator(context, layout, key_type, key));
    match node {
        Ok(node) => Coordinator {
            key,
            node_id: node.id,
            host: node.host.clone().into(),
            port: node.port,
            error_message: None,
            ..Coordinator::default()
        },
        Err((code, message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: code.code(),
            error_message: Some(message.into()),
            ..Coordinator::default()
        },
    }
}

fn resource(key_type: i8, key: &str) -> Result<Resource<'_>, Refusal> {
    match key_type {
        GROUP => Ok(Resource::Group(key)),
        TRANSACTION => Ok(Resource::TransactionalId(key)),
        SHARE => Err((
            ErrorCode::InvalidRequest,
            "this broker has no share groups; use a consumer group".to_owned(),
        )),
        _ => Err((ErrorCode::InvalidRequest, "unknown key type".to_owned())),
    }
}

fn coordinator<'a>(
    context: &Context<'_>,
    layout: &'a ClusterMetadata,
    key_type: i8,
    key: &str,
) -> Result<&'a BrokerAddress, Refusal> {
    context.require(Operation::Describe, resource(key_type, key)?)?;
    let broker = context.broker;
    let (topic, home, served) = match key_type {
        GROUP => (
            CONSUMER_OFFSETS,
            broker.groups.partition_for(key),
            broker.groups.check_served(key),
        ),
        _ => (
            TRANSACTION_STATE,
            broker.transactions.partition_for(key),
            broker.transactions.check_served(key),
        ),
    };
    let leader = match &broker.member {
        None => (served != Err(ErrorCode::CoordinatorNotAvailable)).then_some(layout.controller),
        Some(_) => broker
            .topics
            .get(topic)
            .and_then(|topic| layout.placement(&topic, home).leader),
    };
    leader.and_then(|id| layout.node(id)).ok_or_else(|| {
        (
            ErrorCode::CoordinatorNotAvailable,
            format!("the broker is stopping, or the key's partition of {topic} is offline"),
        )
    })
}
