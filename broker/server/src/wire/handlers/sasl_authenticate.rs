//! `SaslAuthenticate` 0–2: the tokens of the mechanism that `SaslHandshake` named.
//!
//! As in Apache Kafka, every failure returns `SASL_AUTHENTICATION_FAILED` with the same message after a
//! delay, and closes the connection. Deviations: an unknown SCRAM user still gets a challenge and fails like
//! a wrong password; delegation token names are ordinary users. The session lifetime is 0: reauthentication
//! is not required, and an attempt gets `ILLEGAL_SASL_STATE`.

use broker_protocol::{
    ErrorCode,
    messages::{SaslAuthenticateRequest, SaslAuthenticateResponse},
};

use super::Context;
use crate::security::SaslSession;

/// Before authentication.
pub(super) fn handle(
    context: &Context<'_>,
    session: &mut SaslSession,
    request: &SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    session.authenticate(&request.auth_bytes, context.broker.security.logins())
}

/// After authentication, or where there is none.
pub(super) fn too_late() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("no authentication is in progress on this connection".into()),
        ..SaslAuthenticateResponse::default()
    }
}
