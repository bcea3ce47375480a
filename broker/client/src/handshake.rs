//! The first exchange of a connection: `ApiVersions`.
//!
//! The client tries version 3 first. A broker that does not support it returns error 35 in the version 0
//! format (KIP-511), and the client falls back to version 0. The response header never has tagged fields.

use std::sync::Arc;
use std::time::Duration;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::messages::{ApiVersionsRequest, Message};

use crate::connection::Connection;
use crate::error::Result;
use crate::request_context::RequestContext;
use crate::versions::Versions;

/// First version of `ApiVersions` that names the client.
const NAMED: i16 = 3;

/// Requests the supported API versions on a new connection.
pub(crate) async fn versions(connection: &Connection, limit: Duration) -> Result<Versions> {
    let request = ApiVersionsRequest {
        client_software_name: ByteString::from_static("logferry"),
        client_software_version: ByteString::from_static(env!("CARGO_PKG_VERSION")),
    };
    let mut answer = connection.exchange(NAMED, limit, &request).await?;
    let refused = ErrorCode::UnsupportedVersion.code().to_be_bytes();
    let mut version = NAMED;
    // The code follows the correlation id.
    if answer.get(4..6) == Some(&refused) {
        version = 0;
        answer = connection
            .exchange(version, limit, &ApiVersionsRequest::default())
            .await?;
    }
    let response = connection.decode::<ApiVersionsRequest>(version, answer)?;
    RequestContext::new(ApiVersionsRequest::NAME).check(response.error_code, None)?;
    Ok(Versions::new(
        Arc::clone(connection.address()),
        &response.api_keys,
    ))
}
