//! `JoinGroup` 0–9: joins a group. Responds when all members have joined or the rebalance times out.
//!
//! From version 4, a new dynamic member first receives its id (KIP-394). Deviations from Apache Kafka:
//!
//! - A client that disconnects while waiting drops out of the rebalance; Kafka counts it as joined.
//! - Protocol metadata is limited per member (`groups.max_member_bytes`) and in total
//!   (`groups.max_members_bytes`), and so is the number of groups (`POLICY_VIOLATION`).
//! - A member that would make its group too large for a record of `__consumer_offsets` gets
//!   `GROUP_MAX_SIZE_REACHED`; Kafka fails all members at their sync.

use std::{sync::Arc, time::Duration};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{JoinGroupRequest, JoinGroupResponse, join_group::JoinGroupRequestProtocol},
};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::Context;
use crate::coordinator::{JoinParams, MemberProfile, own, refused_join};

/// First version whose new members must know their id before they join.
const NEEDS_ID: i16 = 4;
/// First version that encodes an absent protocol as null instead of empty.
const NULL_PROTOCOL: i16 = 7;
/// First version that can say "do not assign".
const SKIPS_ASSIGNMENT: i16 = 9;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let mut response = match check(context, &request) {
        Ok(held) => {
            let groups = &context.broker.groups;
            let mut join = join(context, version, client_id, &request);
            join.profile.held = Some(held);
            groups.join(&request.group_id, join).await
        }
        Err(code) => refused_join(code, request.member_id),
    };
    if version < NULL_PROTOCOL {
        response.protocol_name.get_or_insert_default();
    }
    response
}

/// Runs the checks that do not depend on the group, and reserves memory for the member.
fn check(
    context: &Context<'_>,
    request: &JoinGroupRequest,
) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode> {
    context.check_member_of(&request.group_id)?;
    let config = &context.broker.config.groups;
    let session = duration(request.session_timeout_ms);
    if !(config.min_session_timeout..=config.max_session_timeout).contains(&session) {
        return Err(ErrorCode::InvalidSessionTimeout);
    }
    let protocols = request.protocols.iter();
    let bytes: usize = protocols.map(|p| p.name.len() + p.metadata.len()).sum();
    if bytes as u64 > config.max_member_bytes.as_u64() {
        return Err(ErrorCode::InvalidRequest);
    }
    context.broker.groups.hold(bytes)
}

fn join(
    context: &Context<'_>,
    version: i16,
    client_id: Option<&ByteString>,
    request: &JoinGroupRequest,
) -> JoinParams {
    let protocol = |protocol: &JoinGroupRequestProtocol| {
        let metadata = Bytes::copy_from_slice(&protocol.metadata);
        (own(&protocol.name), metadata)
    };
    let rebalance_timeout_ms = match request.rebalance_timeout_ms {
        timeout if timeout >= 0 => timeout,
        _ => request.session_timeout_ms,
    };
    JoinParams {
        member_id: own(&request.member_id),
        protocol_type: own(&request.protocol_type),
        profile: MemberProfile {
            instance_id: request.group_instance_id.as_ref().map(own),
            client_id: client_id.map(own).unwrap_or_default(),
            client_host: context.client_host(),
            session_timeout: duration(request.session_timeout_ms),
            rebalance_timeout: duration(rebalance_timeout_ms),
            protocols: request.protocols.iter().map(protocol).collect(),
            held: None,
        },
        needs_id: version >= NEEDS_ID,
        may_skip_assignment: version >= SKIPS_ASSIGNMENT,
    }
}

/// Converts milliseconds from the wire; negative values become zero.
fn duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
