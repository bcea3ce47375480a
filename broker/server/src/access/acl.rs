//! Access control lists with Apache Kafka's meaning.
//!
//! A resource's ACLs are those for its name, for `*` and for each prefix of its name. Among those for the client's user
//! and host, one that denies the operation decides; otherwise one must allow it, or an operation that implies it.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::config::acls::USER;

/// The name that stands for every resource, user or host.
pub(crate) const WILDCARD: &str = "*";
/// The name of the one resource of type [`Kind::Cluster`].
pub(crate) const CLUSTER: &str = "kafka-cluster";

/// Defines an enum whose discriminants are Kafka's codes.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(crate) enum $name {
            $($variant = $code,)+
        }

        impl $name {
            pub(crate) const fn of_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

coded! {
    /// A type of resource. No request here uses the last two.
    Kind { Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7, }
}
coded! {
    /// The way in which an ACL's name matches.
    Pattern { Literal = 3, Prefixed = 4, }
}
coded! {
    /// An ACL's effect.
    Permission { Deny = 2, Allow = 3, }
}
coded! {
    /// An operation on a resource. No request here needs the last three.
    Operation {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9,
        DescribeConfigs = 10, AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

impl Operation {
    /// Returns true if a permission for this operation includes `wanted`.
    fn implies(self, wanted: Self) -> bool {
        matches!(
            (self, wanted),
            (
                Self::Read | Self::Write | Self::Delete | Self::Alter,
                Self::Describe
            ) | (Self::AlterConfigs, Self::DescribeConfigs)
        )
    }
}

/// One ACL. It is stored as an array of its fields, because the document's size is limited.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "AclRow", into = "AclRow")]
pub(crate) struct Acl {
    pub(crate) kind: Kind,
    pub(crate) pattern: Pattern,
    pub(crate) name: String,
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) operation: Operation,
    pub(crate) permission: Permission,
}

type AclRow = (Kind, Pattern, String, String, String, Operation, Permission);

impl From<AclRow> for Acl {
    fn from((kind, pattern, name, principal, host, operation, permission): AclRow) -> Self {
        Self {
            kind,
            pattern,
            name,
            principal,
            host,
            operation,
            permission,
        }
    }
}

impl From<Acl> for AclRow {
    fn from(acl: Acl) -> Self {
        (
            acl.kind,
            acl.pattern,
            acl.name,
            acl.principal,
            acl.host,
            acl.operation,
            acl.permission,
        )
    }
}

/// The client that asks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AclSubject<'a> {
    /// The spellings of its user's name, without `User:`.
    pub(crate) names: &'a [String],
    pub(crate) address: IpAddr,
}

impl Acl {
    /// Returns true if the ACL's pattern includes a resource of its type.
    pub(crate) fn covers(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == name || self.name == WILDCARD,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Returns the ACL's effect on a client's operation, if it has one.
    fn effect(&self, subject: AclSubject<'_>, wanted: Operation) -> Option<Permission> {
        let is_user = self
            .principal
            .strip_prefix(USER)
            .is_some_and(|name| name == WILDCARD || subject.names.iter().any(|own| own == name));
        let is_host = || {
            self.host == WILDCARD
                || self
                    .host
                    .parse()
                    .is_ok_and(|host: IpAddr| host.to_canonical() == subject.address.to_canonical())
        };
        let is_operation = [wanted, Operation::All].contains(&self.operation)
            || (self.permission == Permission::Allow && self.operation.implies(wanted));
        (is_operation && is_user && is_host()).then_some(self.permission)
    }
}

/// The ACLs by resource.
#[derive(Debug, Clone, Default)]
pub(crate) struct AclIndex(HashMap<Kind, AclsByName>);

/// The ACLs for one type of resource.
#[derive(Debug, Clone, Default)]
struct AclsByName {
    literal: HashMap<String, Vec<Acl>>,
    prefixed: HashMap<String, Vec<Acl>>,
    /// The lengths of the prefixes.
    lengths: BTreeSet<usize>,
}

impl AclsByName {
    fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let literal = [name, WILDCARD]
            .into_iter()
            .filter_map(|name| self.literal.get(name));
        literal.flatten().chain(self.of_prefixes(name))
    }

    fn of_prefixes<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        self.lengths
            .range(..=name.len())
            .filter_map(|length| self.prefixed.get(name.get(..*length)?))
            .flatten()
    }
}

impl AclIndex {
    pub(super) fn of(acls: &BTreeSet<Acl>) -> Self {
        let mut index = Self::default();
        for acl in acls {
            index.insert(acl);
        }
        index
    }

    pub(super) fn insert(&mut self, acl: &Acl) {
        let names = self.0.entry(acl.kind).or_default();
        let by_name = match acl.pattern {
            Pattern::Literal => &mut names.literal,
            Pattern::Prefixed => {
                names.lengths.insert(acl.name.len());
                &mut names.prefixed
            }
        };
        by_name
            .entry(acl.name.clone())
            .or_default()
            .push(acl.clone());
    }

    /// Returns true if the client may perform an operation, or `None` if the resource has no ACL for anyone.
    pub(crate) fn allows(
        &self,
        subject: AclSubject<'_>,
        operation: Operation,
        kind: Kind,
        name: &str,
    ) -> Option<bool> {
        let mut acls = self.0.get(&kind)?.of(name).peekable();
        acls.peek()?;
        // `Deny` sorts before `Allow`, so a denial wins.
        Some(acls.filter_map(|acl| acl.effect(subject, operation)).min() == Some(Permission::Allow))
    }

    /// Returns true if some ACL allows an operation on resources of a type, and no ACL denies it on all of them.
    pub(crate) fn allows_some(
        &self,
        subject: AclSubject<'_>,
        operation: Operation,
        kind: Kind,
    ) -> bool {
        let Some(names) = self.0.get(&kind) else {
            return false;
        };
        let denies = |acl: &Acl| acl.effect(subject, operation) == Some(Permission::Deny);
        let all = names
            .literal
            .values()
            .chain(names.prefixed.values())
            .flatten();
        let mut allowing =
            all.filter(|acl| acl.effect(subject, operation) == Some(Permission::Allow));
        !names
            .literal
            .get(WILDCARD)
            .into_iter()
            .flatten()
            .any(denies)
            && allowing.any(|acl| match acl.pattern {
                Pattern::Literal => acl.name == WILDCARD || !names.of(&acl.name).any(denies),
                Pattern::Prefixed => !names.of_prefixes(&acl.name).any(denies),
            })
    }
}
