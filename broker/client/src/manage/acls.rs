//! Lists, creates and deletes ACLs.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use broker_protocol::messages::create_acls::AclCreation;
use broker_protocol::messages::delete_acls::DeleteAclsFilter;
use broker_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest,
};
use serde::{Serialize, Serializer};

use super::check;
use crate::client::Client;
use crate::error::Result;
use crate::versions::ANY;

/// The code that matches every value in a filter.
const EVERY: i8 = 1;
/// The most filters that a logferry broker takes in one request.
const MAX_FILTERS: usize = 1000;

/// Defines an enum with Kafka's codes and names. Parsing ignores case, `-` and `_`.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = concat!("Kafka's code ", $code, ".")] $variant,)+
            /// A code that this build does not know.
            Unknown(i8),
        }

        impl $name {
            const fn of_code(code: i8) -> Self {
                match code {
                    $($code => Self::$variant,)+
                    other => Self::Unknown(other),
                }
            }

            const fn code(self) -> i8 {
                match self {
                    $(Self::$variant => $code,)+
                    Self::Unknown(code) => code,
                }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let text = text.replace(['-', '_'], "");
                let mut all = [$(Self::$variant),+].into_iter();
                all.find(|one| one.to_string().eq_ignore_ascii_case(&text))
                    .ok_or_else(|| format!("expected one of {}", [$(stringify!($variant)),+].join(", ")))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }
    };
}

coded! {
    /// A type of resource.
    ResourceType { Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7, }
}
coded! {
    /// The way in which an ACL's name matches.
    PatternType { Literal = 3, Prefixed = 4, }
}
coded! {
    /// An ACL's effect.
    Permission { Deny = 2, Allow = 3, }
}
coded! {
    /// An operation on a resource.
    Operation {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9,
        DescribeConfigs = 10, AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

/// One ACL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct Acl {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The resource's name, a prefix, or `*`.
    pub name: String,
    /// The way in which the name matches.
    pub pattern_type: PatternType,
    /// The principal, such as `User:alice` or `User:*`.
    pub principal: String,
    /// The client's IP address, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// The effect.
    pub permission: Permission,
}

impl Acl {
    /// The name of the one resource of type [`ResourceType::Cluster`].
    pub const CLUSTER: &str = "kafka-cluster";

    /// Creates an ACL that allows an operation on a literal name from every host.
    #[must_use]
    pub fn allowing(
        principal: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Self {
        Self {
            resource_type,
            name: name.to_owned(),
            pattern_type: PatternType::Literal,
            principal: principal.to_owned(),
            host: "*".to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    /// Returns true if the ACL applies to a resource: by its name, a prefix or `*`.
    #[must_use]
    pub fn covers(&self, resource_type: ResourceType, name: &str) -> bool {
        self.resource_type == resource_type
            && match self.pattern_type {
                PatternType::Prefixed => name.starts_with(&self.name),
                PatternType::Literal | PatternType::Unknown(_) => {
                    self.name == name || self.name == "*"
                }
            }
    }
}

impl Client {
    /// Lists all ACLs.
    ///
    /// # Errors
    /// `SECURITY_DISABLED` if the cluster has no ACLs; `CLUSTER_AUTHORIZATION_FAILED`; a timeout.
    pub async fn acls(&self) -> Result<BTreeSet<Acl>> {
        let request = |_| DescribeAclsRequest {
            resource_type_filter: EVERY,
            resource_name_filter: None,
            pattern_type_filter: EVERY,
            principal_filter: None,
            host_filter: None,
            operation: EVERY,
            permission_type: EVERY,
        };
        let response = self.ask(request).await?;
        check::<DescribeAclsRequest>(response.error_code, response.error_message.as_ref())?;
        let acls = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|acl| Acl {
                resource_type: ResourceType::of_code(resource.resource_type),
                name: resource.resource_name.to_string(),
                pattern_type: PatternType::of_code(resource.pattern_type),
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::of_code(acl.operation),
                permission: Permission::of_code(acl.permission_type),
            })
        });
        Ok(acls.collect())
    }

    /// Creates ACLs in one request. Idempotent.
    ///
    /// # Errors
    /// The first refusal, after which the other ACLs may exist; a timeout.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<()> {
        let creation = |acl: &Acl| AclCreation {
            resource_type: acl.resource_type.code(),
            resource_name: acl.name.as_str().into(),
            resource_pattern_type: acl.pattern_type.code(),
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let request = |_| CreateAclsRequest {
            creations: acls.iter().map(creation).collect(),
        };
        let read = |response: CreateAclsResponse| {
            response.results.iter().try_for_each(|one| {
                check::<CreateAclsRequest>(one.error_code, one.error_message.as_ref())
            })
        };
        self.on_controller(None, &ANY, request, read).await
    }

    /// Deletes exactly these ACLs. Idempotent.
    ///
    /// # Errors
    /// The first refusal, after which other ACLs may be gone; a timeout.
    pub async fn delete_acls(&self, acls: &[Acl]) -> Result<()> {
        let filter = |acl: &Acl| DeleteAclsFilter {
            resource_type_filter: acl.resource_type.code(),
            resource_name_filter: Some(acl.name.as_str().into()),
            pattern_type_filter: acl.pattern_type.code(),
            principal_filter: Some(acl.principal.as_str().into()),
            host_filter: Some(acl.host.as_str().into()),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let read = |response: DeleteAclsResponse| {
            for result in &response.filter_results {
                check::<DeleteAclsRequest>(result.error_code, result.error_message.as_ref())?;
                for one in &result.matching_acls {
                    check::<DeleteAclsRequest>(one.error_code, one.error_message.as_ref())?;
                }
            }
            Ok(())
        };
        for some in acls.chunks(MAX_FILTERS) {
            let request = |_| DeleteAclsRequest {
                filters: some.iter().map(filter).collect(),
            };
            self.on_controller(None, &ANY, request, read).await?;
        }
        Ok(())
    }
}
