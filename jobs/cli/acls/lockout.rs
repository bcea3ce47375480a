//! Refuses a change after which its maker may be unable to change ACLs.
//!
//! No API tells a client its principal, its address as the broker sees it, or whether it is a super user. So the check
//! tries every principal and host that the client could be.

use std::collections::BTreeSet;

use broker_client::manage::{Acl, Operation, Permission, ResourceType};
use broker_client::{ClientConfig, SaslMechanism};

use crate::failure::Failure;
use crate::text::shell_quoted;

const EVERYONE: &str = "User:*";

pub(super) fn refuse(
    config: &ClientConfig,
    before: &BTreeSet<Acl>,
    after: &BTreeSet<Acl>,
) -> Result<(), Failure> {
    let (before, after) = (of_cluster(before), of_cluster(after));
    let both = || before.iter().chain(&after);
    let own = own_principal(config);
    // The wildcards stand for the principals and hosts that no ACL names.
    let principals: BTreeSet<&str> = match &own {
        Some(own) => BTreeSet::from([own.as_str()]),
        None => both()
            .map(|acl| &*acl.principal)
            .chain([EVERYONE])
            .collect(),
    };
    let hosts: BTreeSet<&str> = both().map(|acl| &*acl.host).chain(["*"]).collect();
    let loses = |principal: &str| {
        hosts.iter().any(|host| {
            matches!(
                (
                    may_administer(&before, principal, host),
                    may_administer(&after, principal, host)
                ),
                (Some(true), Some(false) | None) | (None, Some(false))
            )
        })
    };
    if !principals.into_iter().any(loses) {
        return Ok(());
    }
    let remedy = match &own {
        Some(own) if before.is_empty() => format!(
            "first run `logferry acls add --principal {} --operation Alter --cluster --execute`",
            shell_quoted(own)
        ),
        _ => "leave this user's rights on the cluster as they are".to_owned(),
    };
    let problem = format!(
        "the change may lock out {}, who needs Alter and Describe on the cluster to undo it; nothing has changed",
        own.as_deref().unwrap_or("this user")
    );
    Err(Failure::usage(problem)
        .try_this(remedy)
        .and_then_try("or add --accept-lockout, which is safe for a super user"))
}

fn of_cluster(acls: &BTreeSet<Acl>) -> Vec<&Acl> {
    acls.iter()
        .filter(|acl| acl.covers(ResourceType::Cluster, Acl::CLUSTER))
        .collect()
}

/// Returns `None` if the broker derives the principal from a certificate, a ticket or a token.
fn own_principal(config: &ClientConfig) -> Option<String> {
    match &config.sasl {
        Some(sasl)
            if matches!(
                sasl.mechanism,
                SaslMechanism::Gssapi | SaslMechanism::OAuthBearer
            ) =>
        {
            None
        }
        Some(sasl) => Some(format!("User:{}", sasl.username)),
        None if config
            .tls
            .as_ref()
            .is_some_and(|tls| tls.certificate_file.is_some()) =>
        {
            None
        }
        None => Some("User:ANONYMOUS".to_owned()),
    }
}

/// Returns true if the cluster's ACLs let a client list and change ACLs, or `None` if the broker's default decides.
fn may_administer(acls: &[&Acl], principal: &str, host: &str) -> Option<bool> {
    let has = |permission, operations: &[Operation]| {
        acls.iter().any(|acl| {
            acl.permission == permission
                && operations.contains(&acl.operation)
                && [principal, EVERYONE].contains(&&*acl.principal)
                && [host, "*"].contains(&&*acl.host)
        })
    };
    let is_denied = has(
        Permission::Deny,
        &[Operation::All, Operation::Alter, Operation::Describe],
    );
    (!acls.is_empty())
        .then(|| !is_denied && has(Permission::Allow, &[Operation::All, Operation::Alter]))
}
