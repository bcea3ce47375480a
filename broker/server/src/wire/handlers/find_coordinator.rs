//! `FindCoordinator` 0–4: the leader of the group's partition of `__consumer_offsets`, or the single broker.
//!
//! Deviation: there are no transactions, so a transactional id has no coordinator; the error is one that clients do not
//! retry. The API is offered from version 0 on because librdkafka up to 2.x takes it for the sign of a broker that
//! knows lz4, and `kcat` uses groups with nothing newer.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};

use super::{Context, absent_features::warn_of_transactions};
use crate::cluster::{layout::Layout, topic_config::CONSUMER_OFFSETS};

/// First version that asks for several.
const SEVERAL: i16 = 4;
/// The type of key that is a group.
const GROUP: i8 = 0;
/// The type of key that is a transactional id.
const TRANSACTION: i8 = 1;
const UNKNOWN_TYPE: ByteString = ByteString::from_static("unknown key type");
const NOT_SERVED: ByteString = ByteString::from_static(
    "the broker is stopping, or the group's partition of __consumer_offsets is offline",
);
const NO_TRANSACTIONS: ByteString = ByteString::from_static("this broker has no transactions");

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if request.key_type == TRANSACTION {
        warn_of_transactions(context, client_id);
    }
    if request.key_type == GROUP && context.broker.member.is_some() {
        // A failure is logged, and leaves every group without a coordinator.
        let _made = context.broker.groups.make_topic().await;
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

fn find(context: &Context<'_>, layout: &Layout, key_type: i8, key: &ByteString) -> Coordinator {
    let none = |code: ErrorCode, message| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: code.code(),
        error_message: Some(message),
        ..Coordinator::default()
    };
    if key_type == TRANSACTION {
        return none(ErrorCode::UnsupportedVersion, NO_TRANSACTIONS);
    }
    if key_type != GROUP {
        return none(ErrorCode::InvalidRequest, UNKNOWN_TYPE);
    }
    let Some(node) = coordinator(context, layout, key).and_then(|id| layout.node(id)) else {
        return none(ErrorCode::CoordinatorNotAvailable, NOT_SERVED);
    };
    Coordinator {
        key: key.clone(),
        node_id: node.id,
        host: node.host.clone().into(),
        port: node.port,
        error_message: None,
        ..Coordinator::default()
    }
}

fn coordinator(context: &Context<'_>, layout: &Layout, group: &str) -> Option<i32> {
    let broker = context.broker;
    if broker.member.is_none() {
        let is_served =
            broker.groups.check_served(group) != Err(ErrorCode::CoordinatorNotAvailable);
        return is_served.then_some(layout.controller);
    }
    let topic = broker.topics.get(CONSUMER_OFFSETS)?;
    layout
        .placement(&topic, broker.groups.home_of(group))
        .leader
}
