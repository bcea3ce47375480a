//! The changes of a partition that operators ask the controller for.

use std::sync::Arc;

use broker_client::Dialer;
use broker_common::causes::in_full;
use broker_log::TopicPartition;
use broker_protocol::ErrorCode;
use broker_replication::{BrokerId, Event, next};
use tracing::info;

use super::longest_log::{self, Leaderless};
use crate::{
    cluster::{
        changes::check_replicas,
        member::{CasRetries, Member},
        zookeeper::{ClusterView, ControllerEpoch, StoredState, ZkSession},
    },
    config::BrokerConfig,
    error::change::ChangeError,
};

fn term(session: &ZkSession, view: &ClusterView) -> Result<ControllerEpoch, ChangeError> {
    let message = "this broker is not the controller; ask the one that Metadata names";
    session
        .controller_epoch(view)
        .ok_or_else(|| ChangeError::refusal(ErrorCode::NotController, message))
}

/// Checks that this broker is the controller.
pub(crate) fn check_controller(member: &Member) -> Result<(), ChangeError> {
    let message = "this broker has no session with ZooKeeper";
    let session = member
        .session()
        .ok_or_else(|| ChangeError::refusal(ErrorCode::NotController, message))?;
    term(&session, &member.view()).map(drop)
}

/// Returns a partition's state and its `min.insync.replicas`.
fn find<'a>(
    view: &'a ClusterView,
    id: &TopicPartition,
) -> Result<(&'a Arc<StoredState>, usize), ChangeError> {
    let topic = view.topic(id.topic.as_str());
    let found = topic.and_then(|topic| Some((topic.stored(id.partition)?, topic.min_isr())));
    found.ok_or_else(|| {
        ChangeError::refusal(ErrorCode::UnknownTopicOrPartition, "no such partition")
    })
}

/// Starts reassigning a partition to `target`; `None` reverts to the original replicas (R11).
pub(crate) async fn reassign(
    member: &Member,
    id: &TopicPartition,
    target: Option<&[BrokerId]>,
    may_change_factor: bool,
) -> Result<(), ChangeError> {
    let mut attempts = CasRetries::new(member);
    loop {
        let (session, view) = attempts.next().await?;
        let term = term(&session, &view)?;
        let (old, min_isr) = find(&view, id)?;
        let target = match target {
            None if old.state.is_moving() => old.state.origin(),
            None => {
                let message = "no reassignment is in progress, so there is nothing to cancel";
                return Err(ChangeError::refusal(
                    ErrorCode::NoReassignmentInProgress,
                    message,
                ));
            }
            Some(target) => {
                check_replicas(&view, target, &old.state.replicas)?;
                let factor = old.state.target().len();
                if target.len() != factor && !may_change_factor {
                    let message =
                        format!("the partition has {factor} replicas, not {}", target.len());
                    return Err(ChangeError::refusal(
                        ErrorCode::InvalidReplicationFactor,
                        message,
                    ));
                }
                target.to_vec()
            }
        };
        let new = StoredState {
            state: next(&old.state, Event::Reassign(&target), min_isr),
            controller_epoch: term.epoch(),
            ..StoredState::clone(old)
        };
        if new.state == old.state {
            return Ok(());
        }
        if attempts.stored(session.store(id, &new, Some(term))).await? {
            info!(partition = %id, replicas = ?target, "reassignment started");
            attempts
                .shown(|view| !find(view, id).is_ok_and(|(now, _)| now.version <= old.version))
                .await;
            return Ok(());
        }
    }
}

/// Waits for the preferred replica to lead. The controller elects it automatically as soon as it can.
pub(crate) async fn elect_preferred(
    member: &Member,
    id: &TopicPartition,
) -> Result<(), ChangeError> {
    let leads =
        |stored: &StoredState| stored.state.leader == stored.state.replicas.first().copied();
    let view = member.view();
    let (stored, _) = find(&view, id)?;
    if leads(stored) {
        return Err(ChangeError::refusal(
            ErrorCode::ElectionNotNeeded,
            "the preferred replica leads",
        ));
    }
    let is_member = stored
        .state
        .replicas
        .first()
        .and_then(|id| stored.state.member(*id))
        .is_some();
    let is_done = |view: &ClusterView| find(view, id).is_ok_and(|(stored, _)| leads(stored));
    if is_member && CasRetries::new(member).shown(is_done).await {
        return Ok(());
    }
    let message = "the preferred replica is not in sync; it takes over by itself once it is";
    Err(ChangeError::refusal(
        ErrorCode::PreferredLeaderNotAvailable,
        message,
    ))
}

/// Gives a partition without a leader to the longest log among its live replicas, which may lose records.
pub(crate) async fn elect_unclean(
    member: &Member,
    config: &BrokerConfig,
    id: &TopicPartition,
) -> Result<(), ChangeError> {
    let mut attempts = CasRetries::new(member);
    // Metadata omits a dead leader before the controller has removed it, and a clean election may still follow.
    let is_pending = |view: &ClusterView| {
        find(view, id).is_ok_and(|(stored, min_isr)| {
            next(
                &stored.state,
                Event::Brokers(&view.registrations()),
                min_isr,
            ) != stored.state
        })
    };
    let (session, view) = loop {
        let (session, view) = attempts.next().await?;
        if !is_pending(&view) && attempts.shown(|shown| shown.number >= view.number).await {
            break (session, view);
        }
    };
    let term = term(&session, &view)?;
    let (stored, min_isr) = find(&view, id)?;
    if stored.state.leader.is_some() {
        return Err(ChangeError::refusal(
            ErrorCode::ElectionNotNeeded,
            "the partition has a leader",
        ));
    }
    let unavailable =
        |message| ChangeError::refusal(ErrorCode::EligibleLeadersNotAvailable, message);
    let dialer = Dialer::new(&member.settings().client(config)).await;
    let dialer = dialer.map_err(|error| unavailable(in_full(&error)))?;
    let leaderless = [Leaderless {
        id: id.clone(),
        stored: Arc::clone(stored),
        min_isr,
        is_unclean: true,
    }];
    if longest_log::elect(member, &dialer, (&session, term), &view, &leaderless).await == 0 {
        return Err(unavailable(
            "no replica is live, or a live one does not answer; start one".to_owned(),
        ));
    }
    attempts
        .shown(|view| !find(view, id).is_ok_and(|(now, _)| now.version <= stored.version))
        .await;
    Ok(())
}
