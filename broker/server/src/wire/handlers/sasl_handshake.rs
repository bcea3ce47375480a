//! `SaslHandshake` 0–1: selects the authentication mechanism.
//!
//! Version 0 is advertised because librdkafka uses it to detect SASL support. Unlike Apache Kafka, the broker
//! refuses it with `UNSUPPORTED_VERSION`, because it sends tokens without `SaslAuthenticate`. After
//! authentication, and on listeners without SASL, the response is `ILLEGAL_SASL_STATE`, as in Kafka.

use broker_protocol::{
    ErrorCode,
    messages::{SaslHandshakeRequest, SaslHandshakeResponse},
};

use super::Context;
use crate::security::SaslSession;

/// First version after which tokens travel in `SaslAuthenticate`.
const WITH_AUTHENTICATE: i16 = 1;

/// Before authentication.
pub(super) fn handle(
    context: &Context<'_>,
    session: &mut SaslSession,
    version: i16,
    request: &SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    if version < WITH_AUTHENTICATE {
        *session = SaslSession::Failed("SaslHandshake version 0".into());
        return refused(ErrorCode::UnsupportedVersion);
    }
    session.handshake(&request.mechanism, context.broker.security.logins())
}

/// After authentication, or where there is none.
pub(super) fn too_late() -> SaslHandshakeResponse {
    refused(ErrorCode::IllegalSaslState)
}

fn refused(code: ErrorCode) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: code.code(),
        ..SaslHandshakeResponse::default()
    }
}
