//! A client's rights, and its way to a topic. Every handler checks through these functions.

use std::sync::Arc;

use broker_common::causes::in_full;
use broker_protocol::{ByteString, ErrorCode};
use uuid::Uuid;

use super::{Context, Operation, refusal::Refusal};
use crate::{
    access::{
        AccessDocument,
        acl::{AclSubject, CLUSTER, Kind},
    },
    cluster::{changes::access, topics::Topic},
    mirrored::MirrorError,
    rate_limited::warn_rate_limited,
    replica::partition::Partition,
    security::printable,
};

/// The object of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    Cluster,
}

impl<'a> Resource<'a> {
    /// Returns its type, its name, and the code that refuses it.
    const fn parts(self) -> (Kind, &'a str, ErrorCode) {
        match self {
            Self::Topic(name) => (Kind::Topic, name, ErrorCode::TopicAuthorizationFailed),
            Self::Group(name) => (Kind::Group, name, ErrorCode::GroupAuthorizationFailed),
            Self::TransactionalId(name) => (
                Kind::TransactionalId,
                name,
                ErrorCode::TransactionalIdAuthorizationFailed,
            ),
            Self::Cluster => (
                Kind::Cluster,
                CLUSTER,
                ErrorCode::ClusterAuthorizationFailed,
            ),
        }
    }

    const fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, Write,
        };
        match self {
            Self::Topic(_) => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::TransactionalId(_) => &[Write, Describe],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
        }
    }
}

/// A topic as a request names it.
#[derive(Debug, Clone, Copy)]
pub(super) enum TopicSelector<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl<'a> From<&'a str> for TopicSelector<'a> {
    fn from(name: &'a str) -> Self {
        Self::Name(name)
    }
}

impl<'a> From<&'a ByteString> for TopicSelector<'a> {
    fn from(name: &'a ByteString) -> Self {
        Self::Name(name)
    }
}

impl From<Uuid> for TopicSelector<'_> {
    fn from(id: Uuid) -> Self {
        Self::Id(id)
    }
}

impl Context<'_> {
    /// Returns the client as ACLs see it, or `None` if it may do everything.
    pub(super) fn subject(&self) -> Option<AclSubject<'_>> {
        let acls = &self.broker.config.acls;
        let names = self.principal.spellings();
        (acls.enabled && !acls.is_super_user(names)).then(|| AclSubject {
            names,
            address: self.peer.ip(),
        })
    }

    /// Returns true if the client may perform an operation. A refusal is not logged.
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let (kind, name, _) = resource.parts();
        self.subject().is_none_or(|subject| {
            let allowed = self
                .broker
                .access
                .rules()
                .acls
                .allows(subject, operation, kind, name);
            allowed.unwrap_or(self.broker.config.acls.allow_everyone_if_no_acl_found)
        })
    }

    /// Returns true if the client may write to some topic.
    pub(super) fn may_write_somewhere(&self) -> bool {
        // No topic has this name, so only the default and the wildcard decide it.
        self.may(Operation::Write, Resource::Topic(""))
            || self.subject().is_none_or(|subject| {
                self.broker
                    .access
                    .rules()
                    .acls
                    .allows_some(subject, Operation::Write, Kind::Topic)
            })
    }

    /// Checks an operation that the client has asked for.
    ///
    /// # Errors
    /// The resource's `…_AUTHORIZATION_FAILED`.
    pub(super) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.may(operation, resource) {
            return Ok(());
        }
        let (kind, name, code) = resource.parts();
        warn_rate_limited!(
            user = %format_args!("\"{}\"", self.principal.shown()), peer = %self.peer, ?operation, ?kind, resource = printable(name),
            "request denied by the ACLs"
        );
        Err(code)
    }

    /// Like [`Self::check`], for a response that has room for a message.
    pub(super) fn require(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Refusal> {
        self.check(operation, resource).map_err(|code| {
            let (kind, name, _) = resource.parts();
            // A response may repeat the message for each partition, so the names are cut short.
            let user = self.principal.shown();
            let name = printable(name);
            (
                code,
                format!("User:{user} lacks the right {operation:?} on {kind:?} {name}"),
            )
        })
    }

    /// Checks that the client may take part in a group, and that it names one.
    pub(super) fn check_member_of(&self, group: &str) -> Result<(), ErrorCode> {
        self.check(Operation::Read, Resource::Group(group))?;
        (!group.is_empty())
            .then_some(())
            .ok_or(ErrorCode::InvalidGroupId)
    }

    /// Checks an operation on a topic that a right on the cluster allows as well.
    pub(super) fn require_of_topic(
        &self,
        operation: Operation,
        topic: &str,
    ) -> Result<(), Refusal> {
        if self.may(operation, Resource::Cluster) {
            Ok(())
        } else {
            self.require(operation, Resource::Topic(topic))
        }
    }

    /// Like [`Self::check`], for a mirror's operation on a copy.
    pub(super) fn check_mirror(
        &self,
        topic: &str,
        operation: Operation,
    ) -> Result<(), MirrorError> {
        self.check(operation, Resource::Topic(topic))
            .map_err(|_| MirrorError::NotAuthorized {
                user: self.principal.name().to_owned(),
                operation: format!("{operation:?}"),
                topic: topic.to_owned(),
            })
    }

    /// Returns Kafka's bit mask of the operations that the client may perform, if it `wants` that.
    pub(super) fn operations(&self, wants: bool, resource: Resource<'_>) -> i32 {
        if !wants {
            return i32::MIN;
        }
        if matches!(resource, Resource::Cluster) && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let allowed = resource
            .operations()
            .iter()
            .filter(|operation| self.may(**operation, resource));
        allowed.fold(0, |bits, operation| bits | (1 << *operation as u32))
    }

    /// Stores a change of the ACLs, quotas or users.
    pub(super) async fn change_rules<T: Send + 'static>(
        &self,
        edit: impl Fn(&mut AccessDocument) -> T + Send + Sync + 'static,
    ) -> Result<T, Refusal> {
        let changed = access::change(&self.broker.node, edit).await;
        changed.map_err(|error| (error.error_code(), in_full(&error)))
    }

    /// Looks up a topic for an operation. A client without the right does not learn whether a name exists.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED`; `UNKNOWN_TOPIC_OR_PARTITION` for a name, `UNKNOWN_TOPIC_ID` for an id.
    pub(super) fn topic<'n>(
        &self,
        named: impl Into<TopicSelector<'n>>,
        operation: Operation,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let (topics, is_broker) = (&self.broker.topics, operation == Operation::ClusterAction);
        let check = |name: &str| {
            let resource = if is_broker {
                Resource::Cluster
            } else {
                Resource::Topic(name)
            };
            self.check(operation, resource)
                .map_err(|_| ErrorCode::TopicAuthorizationFailed)
        };
        match named.into() {
            TopicSelector::Name(name) => check(name)
                .and_then(|()| topics.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)),
            TopicSelector::Id(id) => {
                // A follower with the public id of a recreated copy holds a log of the deleted topic.
                let topic = topics
                    .by_id(id)
                    .filter(|topic| !is_broker || topic.topic_id == id);
                let topic = topic.ok_or(ErrorCode::UnknownTopicId)?;
                check(topic.name.as_str())?;
                Ok(topic)
            }
        }
    }

    /// Returns the topics that the client may describe.
    pub(super) fn visible_topics(&self) -> Vec<Arc<Topic>> {
        let mut topics = self.broker.topics.all();
        topics.retain(|topic| self.may(Operation::Describe, Resource::Topic(topic.name.as_str())));
        topics
    }

    /// Looks up a partition that this broker must lead.
    ///
    /// # Errors
    /// See [`Self::topic`] and [`Topic::led`].
    pub(super) fn led(
        &self,
        topic: &str,
        index: i32,
        operation: Operation,
    ) -> Result<Arc<Partition>, ErrorCode> {
        self.topic(topic, operation)?.led(index).cloned()
    }
}
