//! Members with the classic protocol in a group whose coordinator assigns.
//!
//! A join reports the member's partitions and returns at once, with its epoch as the generation and without a leader. A
//! sync returns its assignment. A heartbeat asks it to join again whenever it has a step to take.

use std::collections::BTreeSet;

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{JoinGroupResponse, SyncGroupResponse},
    subscription::{ByName, CONSUMER, Subscription, encode_assignment},
};
use bytes::Bytes;

use super::{
    Consumers, HeartbeatError, TopicCatalog, TopicIdPartition, by_topic,
    member::{ClassicDetails, Consumer, MemberDetails, MemberState},
};
use crate::coordinator::{
    member::{MemberProfile, new_member_id},
    requests::{JoinParams, RequestingMember, SyncParams},
    state::{Group, GroupContext, refused_join},
};

/// Returns the partitions whose topics exist.
pub(super) fn with_ids(
    partitions: &ByName,
    catalog: &dyn TopicCatalog,
) -> BTreeSet<TopicIdPartition> {
    let topics = partitions
        .iter()
        .filter_map(|(name, indexes)| Some((catalog.size_of(name)?.id, indexes)));
    topics
        .flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index)))
        .collect()
}

impl MemberDetails {
    pub(super) fn of_classic(profile: &MemberProfile, topics: BTreeSet<ByteString>) -> Self {
        Self {
            instance_id: profile.instance_id.clone(),
            client_id: profile.client_id.clone(),
            client_host: profile.client_host.clone(),
            topics,
            rebalance_timeout: profile.rebalance_timeout,
            classic: Some(ClassicDetails {
                session_timeout: profile.session_timeout,
                protocols: profile
                    .protocols
                    .iter()
                    .map(|(name, _)| name.clone())
                    .collect(),
            }),
            ..Self::default()
        }
    }
}

impl Consumer {
    /// Encodes the member's assignment for the classic protocol.
    pub(super) fn classic_assignment(&self, catalog: &dyn TopicCatalog) -> Bytes {
        let topics = by_topic(self.current.assigned.keys()).into_iter();
        encode_assignment(
            &topics
                .filter_map(|(id, indexes)| Some((catalog.name_of(id)?, indexes)))
                .collect(),
        )
    }
}

impl Group {
    /// Handles a classic join if the coordinator assigns. An empty group becomes classic instead.
    pub(in crate::coordinator) fn join_consumers(
        &mut self,
        join: &JoinParams,
        at: &GroupContext<'_>,
    ) -> Result<Option<JoinGroupResponse>, ErrorCode> {
        if self
            .consumers
            .as_ref()
            .is_none_or(|consumers| consumers.is_empty())
        {
            return self.drop_consumers(at).map(|()| None);
        }
        let is_new = join.member_id.is_empty();
        let id = if is_new {
            new_member_id(&join.profile)
        } else {
            join.member_id.clone()
        };
        if is_new && join.needs_id && join.profile.instance_id.is_none() {
            if self.count_members() + self.promised.len() >= at.config.max_members {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            self.promised
                .insert(id.clone(), at.now + join.profile.session_timeout);
            return Ok(Some(refused_join(ErrorCode::MemberIdRequired, id)));
        }
        let is_new = is_new || self.promised.remove(&id).is_some();
        self.with_consumers(at, |consumers| consumers.join_classic(id, is_new, join, at))
            .transpose()
    }
}

impl Consumers {
    fn join_classic(
        &mut self,
        id: ByteString,
        is_new: bool,
        join: &JoinParams,
        at: &GroupContext<'_>,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let profile = &join.profile;
        let offered = profile
            .protocols
            .iter()
            .find(|(name, _)| self.all_know(name));
        let (protocol, metadata) = offered
            .filter(|_| join.protocol_type == CONSUMER)
            .ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let subscription = Subscription::decode(metadata.clone())
            .map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        let mut details = MemberDetails::of_classic(profile, subscription.topics);
        details
            .check_size(&id, at)
            .map_err(|HeartbeatError(code, _)| code)?;
        if is_new {
            self.admit(&id, profile.instance_id.as_ref(), true, at)
                .map_err(|HeartbeatError(code, _)| code)?;
        } else {
            let known = &self.member(&id, profile.instance_id.as_ref())?.details;
            details.instance_id = known
                .classic
                .as_ref()
                .map(|_| known.instance_id.clone())
                .ok_or(ErrorCode::UnknownMemberId)?;
        }
        self.set_details(&id, details, profile.held.clone());
        self.refresh(&id, at.topics);
        self.reconcile(&id, Some(&with_ids(&subscription.owned, at.topics)), at.now);
        let member = self
            .members
            .get_mut(&id)
            .ok_or(ErrorCode::UnknownMemberId)?;
        member.expires = at.now + profile.session_timeout;
        member
            .due
            .take_if(|_| member.current.progress != MemberState::Revoking);
        Ok(JoinGroupResponse {
            generation_id: member.current.epoch,
            protocol_type: Some(ByteString::from_static(CONSUMER)),
            protocol_name: Some(protocol.clone()),
            member_id: id,
            ..JoinGroupResponse::default()
        })
    }

    /// Returns true if every classic member has an assignor, so that the group can become classic again.
    pub(super) fn all_know(&self, protocol: &ByteString) -> bool {
        let mut classic = self
            .members
            .values()
            .filter_map(|member| member.details.classic.as_ref());
        classic.all(|classic| classic.protocols.contains(protocol))
    }

    /// Checks a classic member's generation and renews its session.
    fn see(
        &mut self,
        caller: &RequestingMember,
        at: &GroupContext<'_>,
    ) -> Result<&mut Consumer, ErrorCode> {
        self.member(&caller.member_id, caller.instance_id.as_ref())?;
        let member = self
            .members
            .get_mut(&caller.member_id)
            .ok_or(ErrorCode::UnknownMemberId)?;
        let classic = member
            .details
            .classic
            .as_ref()
            .ok_or(ErrorCode::UnknownMemberId)?;
        if caller.generation != member.current.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        member.expires = at.now + classic.session_timeout;
        Ok(member)
    }

    pub(in crate::coordinator) fn sync_classic(
        &mut self,
        sync: &SyncParams,
        at: &GroupContext<'_>,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let member = self.see(&sync.caller, at)?;
        let first = member
            .details
            .classic
            .as_ref()
            .and_then(|classic| classic.protocols.first());
        Ok(SyncGroupResponse {
            protocol_type: Some(ByteString::from_static(CONSUMER)),
            protocol_name: sync.protocol.as_ref().or(first).cloned(),
            assignment: member.classic_assignment(at.topics),
            ..SyncGroupResponse::default()
        })
    }

    pub(in crate::coordinator) fn heartbeat_classic(
        &mut self,
        caller: &RequestingMember,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.see(caller, at)?;
        self.refresh(&caller.member_id, at.topics);
        let member = self
            .members
            .get_mut(&caller.member_id)
            .ok_or(ErrorCode::UnknownMemberId)?;
        let has_step = member.current.epoch != self.target_epoch
            || member.current.progress == MemberState::Revoking
            || member
                .target
                .iter()
                .any(|partition| !self.owners.contains_key(partition));
        if !has_step {
            return Ok(());
        }
        member
            .due
            .get_or_insert(at.now + member.details.rebalance_timeout);
        Err(ErrorCode::RebalanceInProgress)
    }
}
