//! `DescribeAcls`, `CreateAcls` and `DeleteAcls` 1–3. Without `acls.enabled` they return `SECURITY_DISABLED`.
//!
//! Deviation from Apache Kafka: a host must be `*` or an IP address, because a name would never match.

use std::{collections::BTreeSet, net::IpAddr};

use broker_common::causes::in_full;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
        DescribeAclsRequest, DescribeAclsResponse,
        create_acls::{AclCreation, AclCreationResult},
        delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl},
        describe_acls::{AclDescription, DescribeAclsResource},
    },
};
use tracing::{info, warn};

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, invalid, outcome},
};
use crate::{
    access::{
        AccessDocument,
        acl::{Acl, CLUSTER, Kind, Pattern, Permission, WILDCARD},
    },
    cluster::changes::access::add_acls,
};

/// The code that matches every value in a filter.
const ANY: i8 = 1;
/// The pattern type of a filter for all ACLs that apply to a name.
const MATCH: i8 = 2;
/// The most filters in a request, each of which is compared with every ACL.
const MAX_FILTERS: usize = 1000;

fn allow(context: &Context<'_>, operation: Operation) -> Result<(), Refusal> {
    if !context.broker.config.acls.enabled {
        return Err((
            ErrorCode::SecurityDisabled,
            "ACLs are turned off; set enabled = true in [broker.acls]".to_owned(),
        ));
    }
    context.require(operation, Resource::Cluster)
}

fn log_change(context: &Context<'_>, added: usize, deleted: usize) {
    let principal = context.principal.to_string();
    info!(?principal, added, deleted, "ACLs changed");
    if !context.may(Operation::Alter, Resource::Cluster) {
        warn!(
            ?principal,
            "the user has taken away its own right to change ACLs; one of acls.super_users can give it back"
        );
    }
}

pub(super) fn describe(
    context: &Context<'_>,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let filter = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let checked = allow(context, Operation::Describe).and_then(|()| check(&filter));
    let rules = context.broker.access.rules();
    let found: Vec<&Acl> = rules
        .document
        .acls
        .iter()
        .filter(|acl| checked.is_ok() && matches(&filter, acl))
        .collect();
    let by_resource = found.chunk_by(|one, next| {
        (one.kind, one.pattern, &one.name) == (next.kind, next.pattern, &next.name)
    });
    let resources = by_resource.filter_map(|acls| {
        let first = acls.first()?;
        let acls = acls.iter().map(|acl| AclDescription {
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        });
        Some(DescribeAclsResource {
            resource_type: first.kind as i8,
            resource_name: first.name.as_str().into(),
            pattern_type: first.pattern as i8,
            acls: acls.collect(),
        })
    });
    let (error_code, error_message) = outcome(checked);
    DescribeAclsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        resources: resources.collect(),
    }
}

pub(super) async fn create(
    context: &Context<'_>,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let allowed = allow(context, Operation::Alter);
    let wanted: Vec<_> = request
        .creations
        .iter()
        .map(|creation| allowed.clone().and_then(|()| acl(creation)))
        .collect();
    let valid: BTreeSet<Acl> = wanted.iter().flatten().cloned().collect();
    let mut stored = Ok(());
    if !valid.is_empty() {
        stored = add_acls(&context.broker.node, valid)
            .await
            .map_err(|error| (error.error_code(), in_full(&error)))
            .map(|added| log_change(context, added, 0));
    }
    let results = wanted.into_iter().map(|wanted| {
        let (error_code, error_message) = outcome(wanted.and_then(|_| stored.clone()));
        AclCreationResult {
            error_code,
            error_message,
        }
    });
    CreateAclsResponse {
        throttle_time_ms: 0,
        results: results.collect(),
    }
}

fn acl(creation: &AclCreation) -> Result<Acl, Refusal> {
    let (Some(kind), Some(pattern), Some(operation), Some(permission)) = (
        Kind::of_code(creation.resource_type),
        Pattern::of_code(creation.resource_pattern_type),
        Operation::of_code(creation.operation),
        Permission::of_code(creation.permission_type),
    ) else {
        return invalid(
            "an ACL needs one resource type, pattern type, operation and permission type",
        );
    };
    let (name, principal, host) = (
        creation.resource_name.to_string(),
        creation.principal.to_string(),
        creation.host.to_string(),
    );
    if name.is_empty() || (kind == Kind::Cluster && name != CLUSTER) {
        return invalid(format!(
            "a resource needs a name, and the cluster's is {CLUSTER}"
        ));
    }
    if principal
        .split_once(':')
        .is_none_or(|(kind, name)| kind.is_empty() || name.is_empty())
    {
        return invalid("a principal has the form User:NAME, or User:* for everyone");
    }
    if host != WILDCARD && host.parse::<IpAddr>().is_err() {
        return invalid("a host must be * or one IP address");
    }
    Ok(Acl {
        kind,
        pattern,
        name,
        principal,
        host,
        operation,
        permission,
    })
}

pub(super) async fn delete(
    context: &Context<'_>,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let mut allowed = allow(context, Operation::Alter);
    if request.filters.len() > MAX_FILTERS {
        allowed = allowed
            .and_then(|()| invalid(format!("a request may have at most {MAX_FILTERS} filters")));
    }
    let wanted: Vec<_> = request
        .filters
        .into_iter()
        .map(|filter| {
            allowed
                .clone()
                .and_then(|()| check(&filter))
                .map(|()| filter)
        })
        .collect();
    let valid: Vec<_> = wanted.iter().flatten().cloned().collect();
    let mut deleted = Ok(Vec::new());
    if !valid.is_empty() {
        // An ACL that several filters match is reported under the first.
        let take = move |document: &mut AccessDocument| -> Vec<Vec<_>> {
            valid
                .iter()
                .map(|filter| {
                    document
                        .acls
                        .extract_if(.., |acl| matches(filter, acl))
                        .map(matching)
                        .collect()
                })
                .collect()
        };
        deleted = context
            .change_rules(take)
            .await
            .inspect(|found| {
for acl in found.iter().flatten() {
    info!(principal = ?context.principal.to_string(), peer = %context.peer, resource = ?acl.resource_name, granted_to = ?acl.principal, "a client has deleted an ACL");
}
log_change(context, 0, found.iter().map(Vec::len).sum()); });
    }
    let (stored, mut found) = (
        deleted.as_ref().map(drop).map_err(Clone::clone),
        deleted.into_iter().flatten(),
    );
    let results = wanted.into_iter().map(|wanted| {
        let matching_acls = wanted
            .as_ref()
            .ok()
            .and_then(|_| found.next())
            .unwrap_or_default();
        let (error_code, error_message) = outcome(wanted.and_then(|_| stored.clone()));
        DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls,
        }
    });
    DeleteAclsResponse {
        throttle_time_ms: 0,
        filter_results: results.collect(),
    }
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.kind as i8,
        resource_name: acl.name.into(),
        pattern_type: acl.pattern as i8,
        principal: acl.principal.into(),
        host: acl.host.into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}

fn check(filter: &DeleteAclsFilter) -> Result<(), Refusal> {
    let known = [
        (
            filter.resource_type_filter,
            Kind::of_code(filter.resource_type_filter).is_some(),
        ),
        (
            filter.pattern_type_filter,
            filter.pattern_type_filter == MATCH
                || Pattern::of_code(filter.pattern_type_filter).is_some(),
        ),
        (
            filter.operation,
            Operation::of_code(filter.operation).is_some(),
        ),
        (
            filter.permission_type,
            Permission::of_code(filter.permission_type).is_some(),
        ),
    ];
    match known
        .into_iter()
        .find(|(code, is_known)| *code != ANY && !is_known)
    {
        Some((code, _)) => invalid(format!("the filter has the unknown code {code}")),
        None => Ok(()),
    }
}

fn matches(filter: &DeleteAclsFilter, acl: &Acl) -> bool {
    let is = |wanted: i8, code: i8| wanted == ANY || wanted == code;
    let equals = |wanted: &Option<ByteString>, text: &str| {
        wanted.as_ref().is_none_or(|wanted| wanted == text)
    };
    let is_resource = match filter.pattern_type_filter {
        MATCH => filter
            .resource_name_filter
            .as_ref()
            .is_none_or(|name| acl.covers(name)),
        pattern => {
            is(pattern, acl.pattern as i8) && equals(&filter.resource_name_filter, &acl.name)
        }
    };
    is_resource
        && is(filter.resource_type_filter, acl.kind as i8)
        && equals(&filter.principal_filter, &acl.principal)
        && equals(&filter.host_filter, &acl.host)
        && is(filter.operation, acl.operation as i8)
        && is(filter.permission_type, acl.permission as i8)
}
