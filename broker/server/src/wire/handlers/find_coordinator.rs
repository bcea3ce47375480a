//! `FindCoordinator` 0–4: this broker, for every group.
//!
//! Deviation: there are no transactions, so a transactional id has no coordinator; the error is one that clients do not
//! retry. The API is offered from version 0 on because librdkafka up to 2.x takes it for the sign of a broker that
//! knows lz4, and `kcat` uses groups with nothing newer.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};

use super::{Context, absent_features::warn_of_transactions};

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

pub(super) fn handle(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if request.key_type == TRANSACTION {
        warn_of_transactions(context, client_id);
    }
    if version < SEVERAL {
        let found = find(context, request.key_type, &request.key);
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
    let coordinators = coordinators.map(|key| find(context, request.key_type, &key));
    FindCoordinatorResponse {
        coordinators: coordinators.collect(),
        ..FindCoordinatorResponse::default()
    }
}

fn find(context: &Context<'_>, key_type: i8, key: &ByteString) -> Coordinator {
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
    if context.broker.groups.check_served(key) == Err(ErrorCode::CoordinatorNotAvailable) {
        return none(ErrorCode::CoordinatorNotAvailable, NOT_SERVED);
    }
    let (host, port) = context.advertised();
    Coordinator {
        key: key.clone(),
        node_id: context.broker.config.node_id,
        host: host.into(),
        port,
        error_message: None,
        ..Coordinator::default()
    }
}
