//! Responses for features that this broker lacks: ACLs, quotas, users kept through Kafka's API, and transactions.
//!
//! Tools treat a missing API as an outdated broker, so the first three behave like Apache Kafka without an
//! authorizer, quotas or stored users. Changes are refused with an explanation.

use broker_protocol::{
    ByteString, ErrorCode,
    frame::RequestHeader,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, ApiKey, CreateAclsRequest, CreateAclsResponse,
        DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, Message,
        alter_client_quotas::QuotaEntryResult,
        alter_user_scram_credentials::AlterUserScramCredentialsResult,
        create_acls::AclCreationResult, delete_acls::DeleteAclsFilterResult,
        describe_user_scram_credentials::DescribeUserScramCredentialsResult,
    },
};
use bytes::Bytes;
use tracing::warn;

use super::{Context, Refused, Reply, once_each, reply::answered};
use crate::wire::security::printable;

const NO_ACLS: &str = "this broker has no ACLs";
const NO_QUOTAS: &str = "this broker has no quotas";
const NO_USERS: &str = "this broker keeps its users in broker.sasl.users_file only";

/// Handles a request about ACLs, quotas or users; refuses any other.
pub(super) fn call(
    api: ApiKey,
    header: &RequestHeader,
    mut body: Bytes,
) -> Result<Option<Reply>, Refused> {
    let version = header.api_version;
    macro_rules! answer {
        ($api:ident, $handler:ident) => {
            if api == ApiKey::$api {
                return answered(
                    &$handler(Message::decode(&mut body, version)?),
                    version,
                    header,
                );
            }
        };
    }
    answer!(DescribeAcls, describe_acls);
    answer!(CreateAcls, create_acls);
    answer!(DeleteAcls, delete_acls);
    answer!(DescribeClientQuotas, describe_quotas);
    answer!(AlterClientQuotas, alter_quotas);
    answer!(DescribeUserScramCredentials, describe_users);
    answer!(AlterUserScramCredentials, alter_users);
    Err(Refused::NotServed { api, version })
}

/// Logs once for each client that its transactions are refused: some clients retry without showing the reason.
pub(super) fn warn_of_transactions(context: &Context<'_>, client_id: Option<&ByteString>) {
    let client = printable(client_id.map_or("", |id| id));
    if context
        .broker
        .transactional_clients
        .is_new(&(&client, context.peer.ip()))
    {
        warn!(
            client, peer = %context.peer,
            "transactional producer refused: this broker has no transactions; remove transactional.id from the client"
        );
    }
}

fn describe_acls(_: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(ByteString::from_static(NO_ACLS)),
        ..DescribeAclsResponse::default()
    }
}

fn create_acls(request: CreateAclsRequest) -> CreateAclsResponse {
    let results = request.creations.into_iter().map(|_| AclCreationResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(ByteString::from_static(NO_ACLS)),
    });
    CreateAclsResponse {
        throttle_time_ms: 0,
        results: results.collect(),
    }
}

fn delete_acls(request: DeleteAclsRequest) -> DeleteAclsResponse {
    let results = request.filters.into_iter().map(|_| DeleteAclsFilterResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(ByteString::from_static(NO_ACLS)),
        matching_acls: Vec::new(),
    });
    DeleteAclsResponse {
        throttle_time_ms: 0,
        filter_results: results.collect(),
    }
}

fn describe_quotas(_: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_message: None,
        ..DescribeClientQuotasResponse::default()
    }
}

fn alter_quotas(request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let entries = request.entries.into_iter().map(|entry| QuotaEntryResult {
        error_code: ErrorCode::PolicyViolation.code(),
        error_message: Some(ByteString::from_static(NO_QUOTAS)),
        entity: entry.entity,
    });
    AlterClientQuotasResponse {
        throttle_time_ms: 0,
        entries: entries.collect(),
    }
}

fn describe_users(
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = once_each(request.users.unwrap_or_default(), |user| user.name.clone());
    let results = users
        .into_iter()
        .map(|user| DescribeUserScramCredentialsResult {
            user: user.name,
            error_code: ErrorCode::ResourceNotFound.code(),
            error_message: Some(ByteString::from_static(NO_USERS)),
            credential_infos: Vec::new(),
        });
    DescribeUserScramCredentialsResponse {
        error_message: None,
        results: results.collect(),
        ..DescribeUserScramCredentialsResponse::default()
    }
}

fn alter_users(request: AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.into_iter().map(|user| user.name);
    let set = request.upsertions.into_iter().map(|user| user.name);
    let users = once_each(deleted.chain(set).collect(), ByteString::clone);
    let results = users
        .into_iter()
        .map(|user| AlterUserScramCredentialsResult {
            user,
            error_code: ErrorCode::PolicyViolation.code(),
            error_message: Some(ByteString::from_static(NO_USERS)),
        });
    AlterUserScramCredentialsResponse {
        throttle_time_ms: 0,
        results: results.collect(),
    }
}
