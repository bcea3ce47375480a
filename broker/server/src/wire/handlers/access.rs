//! A client's way to a topic, and the operations that Kafka's access control distinguishes.

use std::sync::Arc;

use broker_protocol::{ByteString, ErrorCode};
use uuid::Uuid;

use super::Context;
use crate::{cluster::topics::Topic, replica::partition::Partition};

/// An operation on a resource, with Kafka's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

/// A topic as a request names it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Named<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl<'a> From<&'a str> for Named<'a> {
    fn from(name: &'a str) -> Self {
        Self::Name(name)
    }
}

impl<'a> From<&'a ByteString> for Named<'a> {
    fn from(name: &'a ByteString) -> Self {
        Self::Name(name)
    }
}

impl From<Uuid> for Named<'_> {
    fn from(id: Uuid) -> Self {
        Self::Id(id)
    }
}

impl Context<'_> {
    /// Looks up a topic for an operation. The broker has no access control lists, so it allows every operation.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_OR_PARTITION` for a name, `UNKNOWN_TOPIC_ID` for an id.
    pub(super) fn topic<'n>(
        &self,
        named: impl Into<Named<'n>>,
        operation: Operation,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let topics = &self.broker.topics;
        match named.into() {
            Named::Name(name) => topics.get(name).ok_or(ErrorCode::UnknownTopicOrPartition),
            // A follower with the public id of a recreated copy holds a log of the deleted topic.
            Named::Id(id) => topics
                .by_id(id)
                .filter(|topic| operation != Operation::ClusterAction || topic.topic_id == id)
                .ok_or(ErrorCode::UnknownTopicId),
        }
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

/// Builds Kafka's bit mask of authorized operations.
fn mask(allowed: &[Operation]) -> i32 {
    allowed
        .iter()
        .fold(0, |bits, operation| bits | (1 << *operation as u32))
}

/// Returns the operations that a client may perform on a topic.
pub(super) fn topic_operations() -> i32 {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    mask(&[
        Read,
        Write,
        Create,
        Delete,
        Alter,
        Describe,
        DescribeConfigs,
        AlterConfigs,
    ])
}

/// Returns the operations that a client may perform on a group.
pub(super) fn group_operations() -> i32 {
    mask(&[Operation::Read, Operation::Delete, Operation::Describe])
}

/// Returns the operations that a client may perform on the cluster.
pub(super) fn cluster_operations() -> i32 {
    use Operation::{
        Alter, AlterConfigs, ClusterAction, Create, Describe, DescribeConfigs, IdempotentWrite,
    };
    mask(&[
        Create,
        Alter,
        Describe,
        ClusterAction,
        DescribeConfigs,
        AlterConfigs,
        IdempotentWrite,
    ])
}
