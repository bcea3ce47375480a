//! Topic changes that clients request, on a single broker or in a cluster. Each is durable, and visible on
//! this broker, when it returns.

use std::{collections::HashSet, sync::Arc};

use broker_protocol::{ErrorCode, TopicName};
use broker_replication::BrokerId;
use uuid::Uuid;

pub(crate) use self::in_cluster::{check_replicas, create as create_in_cluster, create_as};
use super::topic_config::Overrides;
use crate::{cluster::node::Node, error::change::ChangeError, pool::JobFailed};

pub(crate) mod access;
mod in_cluster;

/// The partitions and replicas of a new topic.
#[derive(Debug, Clone)]
pub(crate) enum ReplicaAssignment {
    /// The broker chooses the replicas; `factor` is `None` for the default.
    Spread {
        partitions: usize,
        factor: Option<usize>,
    },
    /// The client has chosen the replicas of each partition.
    Assigned(Vec<Vec<BrokerId>>),
}

/// A topic to create.
#[derive(Debug, Clone)]
pub(crate) struct TopicSpec {
    pub(crate) name: TopicName,
    pub(crate) shape: ReplicaAssignment,
    pub(crate) overrides: Overrides,
    /// Validates the request without creating anything.
    pub(crate) validate_only: bool,
}

/// A topic that was created or validated.
#[derive(Debug)]
pub(crate) struct CreatedTopic {
    /// Nil after a validation.
    pub(crate) topic_id: Uuid,
    pub(crate) partitions: usize,
    pub(crate) factor: usize,
    pub(crate) overrides: Overrides,
}

/// Creates a topic.
pub(crate) async fn create(node: &Arc<Node>, spec: TopicSpec) -> Result<CreatedTopic, ChangeError> {
    if let Some(member) = &node.member {
        return in_cluster::create(member, &node.config, spec).await;
    }
    let partitions = match &spec.shape {
        ReplicaAssignment::Spread {
            partitions,
            factor: None | Some(1),
        } => *partitions,
        ReplicaAssignment::Spread {
            factor: Some(factor),
            ..
        } => {
            let message =
                format!("the replication factor must be 1, not {factor}: there is only one broker");
            return Err(ChangeError::refusal(
                ErrorCode::InvalidReplicationFactor,
                message,
            ));
        }
        ReplicaAssignment::Assigned(replicas) => {
            check_alone(node, replicas)?;
            replicas.len()
        }
    };
    on_disk(node, move |node| {
        let topic_id = if spec.validate_only {
            node.topics.check_create(&spec.name, partitions)?;
            Uuid::nil()
        } else {
            node.topics
                .create(&spec.name, partitions, spec.overrides.clone())?
                .topic_id
        };
        Ok(CreatedTopic {
            topic_id,
            partitions,
            factor: 1,
            overrides: spec.overrides,
        })
    })
    .await
}

/// Adds partitions up to `total`, on the `assigned` brokers if given.
pub(crate) async fn grow(
    node: &Arc<Node>,
    name: TopicName,
    total: usize,
    assigned: Option<Vec<Vec<BrokerId>>>,
    validate_only: bool,
) -> Result<(), ChangeError> {
    if let Some(member) = &node.member {
        return in_cluster::grow(member, &node.config, &name, total, assigned, validate_only).await;
    }
    check_alone(node, assigned.as_deref().unwrap_or_default())?;
    if validate_only {
        return Ok(());
    }
    on_disk(node, move |node| node.topics.grow(name.as_str(), total)).await
}

/// Replaces a topic's settings with the result of `edit`, which may be called more than once.
pub(crate) async fn configure(
    node: &Arc<Node>,
    name: TopicName,
    validate_only: bool,
    edit: impl Fn(&Overrides) -> Result<Overrides, ChangeError> + Send + 'static,
) -> Result<(), ChangeError> {
    match &node.member {
        Some(member) => in_cluster::configure(member, &name, validate_only, edit).await,
        None => {
            on_disk(node, move |node| {
                node.topics.configure(&name, validate_only, edit)
            })
            .await
        }
    }
}

/// Deletes topics. A single broker calls `on_deleted` with each name; a member learns of it from its next view.
pub(crate) async fn delete(
    node: &Arc<Node>,
    topic_ids: HashSet<Uuid>,
    on_deleted: impl Fn(&str) + Send + 'static,
) -> Result<(), ChangeError> {
    if let Some(member) = &node.member {
        return in_cluster::delete(member, &topic_ids).await;
    }
    on_disk(node, move |node| {
        for name in node.topics.delete_all(&topic_ids)? {
            on_deleted(name.as_str());
        }
        Ok(())
    })
    .await
}

/// Runs a single broker's change on the pool.
pub(crate) async fn on_disk<T: Send + 'static>(
    node: &Arc<Node>,
    change: impl FnOnce(&Node) -> Result<T, ChangeError> + Send + 'static,
) -> Result<T, ChangeError> {
    let this = Arc::clone(node);
    let changed = node.pool.run(move || change(&this)).await;
    changed.unwrap_or_else(|JobFailed| {
        let message = "the change failed with an internal broker error";
        Err(ChangeError::refusal(ErrorCode::KafkaStorageError, message))
    })
}

fn check_alone(node: &Node, replicas: &[Vec<BrokerId>]) -> Result<(), ChangeError> {
    let node_id = node.config.node_id;
    if replicas.iter().all(|replicas| *replicas == [node_id]) {
        return Ok(());
    }
    let message = format!("each new partition must be assigned to node {node_id} alone");
    Err(ChangeError::refusal(
        ErrorCode::InvalidReplicaAssignment,
        message,
    ))
}
