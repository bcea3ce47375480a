//! Topic changes in a cluster: a compare-and-set in ZooKeeper, then a wait until this broker has applied it.

use std::collections::HashSet;

use broker_protocol::{ErrorCode, TopicName};
use broker_replication::{BrokerId, Host, place};
use tracing::info;
use uuid::Uuid;

use super::{CreatedTopic, ReplicaAssignment, TopicSpec};
use crate::{
    cluster::{
        member::{CasRetries, Member},
        topic_config::{MIN_ISR, Overrides},
        zookeeper::{ClusterView, NewTopic, TopicOrigin},
    },
    config::BrokerConfig,
    error::change::ChangeError,
};

/// The number of replicas from which a topic can lose one and still have two in sync.
const SAFE_FACTOR: usize = 3;
/// A rough partition limit, checked before replicas are assigned; [`NewTopic::fits`] has the exact one.
const MAX_PARTITIONS: usize = 100_000;

/// Creates a topic. With three or more replicas, `min.insync.replicas` is 2 by default.
pub(crate) async fn create(
    member: &Member,
    config: &BrokerConfig,
    spec: TopicSpec,
) -> Result<CreatedTopic, ChangeError> {
    let topic_id = if spec.validate_only {
        Uuid::nil()
    } else {
        Uuid::new_v4()
    };
    create_as(member, config, spec, topic_id, &TopicOrigin::default()).await
}

/// Creates a topic with a given id and origin.
pub(crate) async fn create_as(
    member: &Member,
    config: &BrokerConfig,
    spec: TopicSpec,
    topic_id: Uuid,
    origin: &TopicOrigin,
) -> Result<CreatedTopic, ChangeError> {
    let TopicSpec {
        name,
        shape,
        mut overrides,
        validate_only,
    } = spec;
    let mut attempts = CasRetries::new(member);
    loop {
        let (session, view) = attempts.next().await?;
        if view.topic(name.as_str()).is_some() {
            return Err(ChangeError::Exists { topic: name });
        }
        let replicas = match &shape {
            ReplicaAssignment::Spread { partitions, factor } => spread(
                &view,
                *partitions,
                factor.unwrap_or(member.settings().replication_factor),
            )?,
            ReplicaAssignment::Assigned(replicas) => replicas.clone(),
        };
        let factor = replicas.first().map_or(0, Vec::len);
        check_new(&view, config, &replicas, factor)?;
        overrides.has_safe_min_isr = factor >= SAFE_FACTOR && overrides.get(MIN_ISR).is_none();
        let partitions = replicas.len();
        let topic = NewTopic {
            name: name.clone(),
            topic_id,
            replicas,
            overrides: overrides.clone(),
            origin: origin.clone(),
        };
        if !validate_only {
            if !attempts.stored(session.create_topic(&topic)).await? {
                continue;
            }
            info!(topic = %name, partitions, replicas = factor, "topic created");
            attempts
                .shown(|view| has_states(view, &name, partitions))
                .await;
        }
        return Ok(CreatedTopic {
            topic_id,
            partitions,
            factor,
            overrides,
        });
    }
}

fn has_states(view: &ClusterView, name: &TopicName, partitions: usize) -> bool {
    let topic = view.topic(name.as_str());
    topic.is_some_and(|topic| topic.states.iter().flatten().count() >= partitions)
}

pub(super) async fn grow(
    member: &Member,
    config: &BrokerConfig,
    name: &TopicName,
    total: usize,
    assigned: Option<Vec<Vec<BrokerId>>>,
    validate_only: bool,
) -> Result<(), ChangeError> {
    let mut attempts = CasRetries::new(member);
    loop {
        let (session, view) = attempts.next().await?;
        let old = view.topic(name.as_str()).ok_or(ChangeError::Unknown)?;
        let current = old.assigned.len();
        if total <= current {
            return Err(ChangeError::NotMore {
                current,
                wanted: total,
            });
        }
        let first = old.stored(0).map(|stored| stored.state.target().len());
        let factor = first.unwrap_or_else(|| old.assigned.first().map_or(1, Vec::len));
        let added = assigned
            .clone()
            .map_or_else(|| spread(&view, total - current, factor), Ok)?;
        check_new(&view, config, &added, factor)?;
        let replicas: Vec<_> = old.replicas().cloned().chain(added).collect();
        check_fits(&replicas)?;
        if validate_only {
            return Ok(());
        }
        if attempts
            .stored(session.grow_topic(name.as_str(), old, &replicas))
            .await?
        {
            info!(topic = %name, partitions = total, "partitions added");
            attempts.shown(|view| has_states(view, name, total)).await;
            return Ok(());
        }
    }
}

pub(super) async fn configure(
    member: &Member,
    name: &TopicName,
    validate_only: bool,
    edit: impl Fn(&Overrides) -> Result<Overrides, ChangeError> + Send,
) -> Result<(), ChangeError> {
    let (name, mut attempts) = (name.as_str(), CasRetries::new(member));
    loop {
        let (session, view) = attempts.next().await?;
        let old = view.topic(name).ok_or(ChangeError::Unknown)?;
        let mut overrides = edit(&old.overrides)?;

        // Tools replace all settings with those that they know, which must not lower the number of replicas for acks=all.
        let was_set = old.overrides.get(MIN_ISR).is_some();
        let is_safe =
            old.overrides.has_safe_min_isr || (was_set && old.least_replicas() >= SAFE_FACTOR);
        overrides.has_safe_min_isr = is_safe && overrides.get(MIN_ISR).is_none();
        if validate_only {
            return Ok(());
        }
        // Settings that look unchanged are written too, because the view may be behind.
        if attempts
            .stored(session.configure_topic(name, old, &overrides))
            .await?
        {
            info!(topic = name, "settings changed");
            let is_old = |view: &ClusterView| {
                view.topic(name)
                    .is_some_and(|now| now.config_version <= old.config_version)
            };
            attempts.shown(|view| !is_old(view)).await;
            return Ok(());
        }
    }
}

pub(super) async fn delete(member: &Member, topic_ids: &HashSet<Uuid>) -> Result<(), ChangeError> {
    if topic_ids.is_empty() {
        return Ok(());
    }
    let mut attempts = CasRetries::new(member);
    let (session, view) = attempts.next().await?;
    let doomed = view
        .live_topics()
        .filter(|(_, topic)| topic_ids.contains(&topic.topic_id));
    for (name, topic) in doomed.collect::<Vec<_>>() {
        // A conflict means that another request has deleted the topic.
        attempts
            .stored(session.delete_topic(name.as_str(), topic))
            .await?;
        info!(topic = %name, "topic deleted");
    }
    attempts
        .shown(|view| {
            !view
                .live_topics()
                .any(|(_, topic)| topic_ids.contains(&topic.topic_id))
        })
        .await;
    Ok(())
}

/// Returns the brokers that take new replicas, with their load.
fn hosts(view: &ClusterView) -> Vec<Host> {
    let staying = view
        .brokers
        .iter()
        .filter(|(_, broker)| !broker.node.logferry.leaving);
    let hosts = staying.map(|(id, broker)| Host {
        broker: *id,
        rack: broker.node.rack.clone(),
        leaders: 0,
        replicas: 0,
    });
    let mut hosts: Vec<Host> = hosts.collect();
    for replicas in view.live_topics().flat_map(|(_, topic)| topic.replicas()) {
        for host in hosts
            .iter_mut()
            .filter(|host| replicas.contains(&host.broker))
        {
            host.replicas += 1;
            host.leaders += usize::from(replicas.first() == Some(&host.broker));
        }
    }
    hosts
}

fn spread(
    view: &ClusterView,
    partitions: usize,
    factor: usize,
) -> Result<Vec<Vec<BrokerId>>, ChangeError> {
    if partitions > MAX_PARTITIONS {
        return Err(too_large(partitions));
    }
    let mut hosts = hosts(view);
    // A new broker would otherwise lead every partition until it has as many as the others.
    let most = hosts.iter().map(|host| host.leaders).max().unwrap_or(0);
    for host in &mut hosts {
        host.leaders = host.leaders.max(most.saturating_sub(1));
    }
    let placed: Option<Vec<_>> = (0..partitions).map(|_| place(&mut hosts, factor)).collect();
    placed.ok_or_else(|| {
        let message = format!(
            "{factor} replicas need as many running brokers, and the cluster has {}; start more, or ask for fewer \
             replicas (the default is cluster.replication_factor)",
            hosts.len()
        );
        ChangeError::refusal(ErrorCode::InvalidReplicationFactor, message)
    })
}

/// Checks the replicas of new partitions, and that no broker would exceed `max_partitions`.
fn check_new(
    view: &ClusterView,
    config: &BrokerConfig,
    replicas: &[Vec<BrokerId>],
    factor: usize,
) -> Result<(), ChangeError> {
    check_fits(replicas)?;
    for replicas in replicas {
        check_replicas(view, replicas, &[])?;
        if replicas.len() != factor {
            let message = format!(
                "every partition of the topic must have {factor} replicas, not {}",
                replicas.len()
            );
            return Err(ChangeError::refusal(
                ErrorCode::InvalidReplicaAssignment,
                message,
            ));
        }
    }
    let added = |host: &Host| {
        replicas
            .iter()
            .filter(|replicas| replicas.contains(&host.broker))
            .count()
    };
    let loads = hosts(view).into_iter().filter(|host| added(host) > 0);
    match loads.map(|host| host.replicas + added(&host)).max() {
        Some(wanted) if wanted > config.max_partitions as usize => Err(ChangeError::TooMany {
            wanted,
            limit: config.max_partitions,
        }),
        Some(_) | None => Ok(()),
    }
}

fn check_fits(replicas: &[Vec<BrokerId>]) -> Result<(), ChangeError> {
    NewTopic::fits(replicas)
        .then_some(())
        .ok_or_else(|| too_large(replicas.len()))
}

fn too_large(partitions: usize) -> ChangeError {
    let message = format!(
        "{partitions} partitions of one topic do not fit in a ZooKeeper node; use several topics"
    );
    ChangeError::refusal(ErrorCode::InvalidPartitions, message)
}

/// Checks that a partition's replicas are distinct, and that each is running or among the `present` ones.
pub(crate) fn check_replicas(
    view: &ClusterView,
    replicas: &[BrokerId],
    present: &[BrokerId],
) -> Result<(), ChangeError> {
    let unknown = replicas
        .iter()
        .find(|id| !view.brokers.contains_key(id) && !present.contains(id));
    let message = match unknown {
        Some(id) => format!(
            "broker {id} is not running; the cluster has {:?}",
            view.brokers.keys().collect::<Vec<_>>()
        ),
        None if replicas.is_empty() => "a partition needs at least one replica".to_owned(),
        None if replicas.iter().collect::<HashSet<_>>().len() < replicas.len() => {
            "a partition's replicas must be on different brokers".to_owned()
        }
        None => return Ok(()),
    };
    Err(ChangeError::refusal(
        ErrorCode::InvalidReplicaAssignment,
        message,
    ))
}
