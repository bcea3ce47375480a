//! Group requests, one transition each: join, sync, heartbeat, leave and commit validation.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{JoinGroupResponse, SyncGroupResponse, leave_group::MemberIdentity},
};
use bytes::Bytes;

use super::{
    member::{MemberProfile, ResponseSender, new_member_id, reply},
    records::CommittedOffset,
    state::{Group, GroupContext, GroupState, answer_sync, dismiss, refused_join, refused_sync},
};
use crate::rate_limited::warn_rate_limited;

/// A request to join.
#[derive(Debug, Clone)]
pub(crate) struct JoinParams {
    /// Empty for a new member.
    pub(crate) member_id: ByteString,
    /// The protocol type that the member expects.
    pub(crate) protocol_type: ByteString,
    /// The member's profile.
    pub(crate) profile: MemberProfile,
    /// True if a new dynamic member must rejoin with its assigned id (version 4, KIP-394).
    pub(crate) needs_id: bool,
    /// True if the client supports skipping the assignment (version 9, KIP-814).
    pub(crate) may_skip_assignment: bool,
}

/// The requesting member and its generation.
#[derive(Debug, Clone)]
pub(crate) struct RequestingMember {
    pub(crate) member_id: ByteString,
    pub(crate) instance_id: Option<ByteString>,
    pub(crate) generation: i32,
}

/// A request for an assignment.
#[derive(Debug, Clone)]
pub(crate) struct SyncParams {
    pub(crate) caller: RequestingMember,
    pub(crate) protocol_type: Option<ByteString>,
    pub(crate) protocol: Option<ByteString>,
    /// The assignments of all members, sent by the leader.
    pub(crate) assignments: Vec<(ByteString, Bytes)>,
}

enum JoinOutcome {
    Answered(JoinGroupResponse),
    /// The response waits for the generation to complete.
    Waits(ByteString),
}

impl Group {
    /// Handles a join. Responds immediately or when the generation is complete.
    pub(crate) fn join(
        &mut self,
        join: JoinParams,
        answer: ResponseSender<JoinGroupResponse>,
        at: &GroupContext<'_>,
    ) {
        let member_id = join.member_id.clone();
        let admission = match self.join_consumers(&join, at) {
            Ok(None) => self.admit(join, at),
            Ok(Some(response)) => Ok(JoinOutcome::Answered(response)),
            Err(code) => Err(code),
        };
        let admission =
            admission.unwrap_or_else(|code| JoinOutcome::Answered(refused_join(code, member_id)));
        match admission {
            JoinOutcome::Answered(response) => {
                reply(answer, response);
            }
            JoinOutcome::Waits(member_id) => {
                if let Some(member) = self.members.get_mut(&member_id) {
                    member.seen = at.now;
                    member.joining = Some(answer);
                }
            }
        }
        self.complete_join_if_all_are_here(at);
    }

    fn admit(&mut self, join: JoinParams, at: &GroupContext<'_>) -> Result<JoinOutcome, ErrorCode> {
        if self.state == GroupState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        if join.protocol_type.is_empty() || join.profile.protocols.is_empty() || !self.fits(&join) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if !self.has_room(&join.member_id, &join.profile, at) {
            warn_rate_limited!(
                group = %self.id, client = %join.profile.client_id,
                "member refused: the group would not fit in a record of __consumer_offsets; raise that topic's \
                 max.message.bytes"
            );
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if join.member_id.is_empty() {
            self.admit_new(join, at)
        } else {
            self.admit_known(join, at)
        }
    }

    /// Returns true if the members would still have a protocol in common.
    fn fits(&self, join: &JoinParams) -> bool {
        if self.members.is_empty() {
            return true;
        }
        let known_to_all = |name: &str| self.members.values().all(|m| m.profile.knows(name));
        self.protocol_type.as_ref() == Some(&join.protocol_type)
            && join
                .profile
                .protocols
                .iter()
                .any(|(name, _)| known_to_all(name))
    }

    fn admit_new(
        &mut self,
        join: JoinParams,
        at: &GroupContext<'_>,
    ) -> Result<JoinOutcome, ErrorCode> {
        let holder = join.profile.instance_id.as_ref();
        if let Some(holder) = holder.and_then(|name| self.instances.get(name)).cloned() {
            return self.replace(&holder, join, at);
        }
        if self.members.len() + self.promised.len() >= at.config.max_members {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let member_id = new_member_id(&join.profile);
        if join.needs_id && join.profile.instance_id.is_none() {
            self.promised
                .insert(member_id.clone(), at.now + join.profile.session_timeout);
            return Ok(JoinOutcome::Answered(refused_join(
                ErrorCode::MemberIdRequired,
                member_id,
            )));
        }
        self.add(member_id.clone(), join.profile, join.protocol_type, at);
        self.rebalance(at);
        Ok(JoinOutcome::Waits(member_id))
    }

    fn admit_known(
        &mut self,
        join: JoinParams,
        at: &GroupContext<'_>,
    ) -> Result<JoinOutcome, ErrorCode> {
        let member_id = join.member_id.clone();
        if join.profile.instance_id.is_none() && self.promised.remove(&member_id).is_some() {
            self.add(member_id.clone(), join.profile, join.protocol_type, at);
            self.rebalance(at);
            return Ok(JoinOutcome::Waits(member_id));
        }
        self.check_member(&member_id, join.profile.instance_id.as_ref())?;
        let Some(member) = self.members.get_mut(&member_id) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        let unchanged = member.profile.protocols == join.profile.protocols;
        let leads = self.leader.as_ref() == Some(&member_id);
        let answer_again = match self.state {
            // The response was lost.
            GroupState::CompletingRebalance { .. } => unchanged,
            // A leader that joins again wants a new assignment.
            GroupState::Stable => unchanged && !leads,
            GroupState::PreparingRebalance { .. } => false,
            GroupState::Empty | GroupState::Dead => return Err(ErrorCode::UnknownMemberId),
        };
        member.seen = at.now;
        if answer_again {
            return Ok(JoinOutcome::Answered(self.joined(&member_id, false)));
        }
        // A static member keeps its instance id even if the request has only the member id.
        let instance_id = member.profile.instance_id.take();
        member.profile = MemberProfile {
            instance_id,
            ..join.profile
        };
        if let Some(earlier) = member.joining.take() {
            // A member's newer request supersedes its pending one.
            let code = ErrorCode::RebalanceInProgress;
            reply(earlier, refused_join(code, member_id.clone()));
        }
        self.rebalance(at);
        Ok(JoinOutcome::Waits(member_id))
    }

    /// Replaces and fences the previous member with the same instance id.
    fn replace(
        &mut self,
        holder: &ByteString,
        join: JoinParams,
        at: &GroupContext<'_>,
    ) -> Result<JoinOutcome, ErrorCode> {
        let Some(mut member) = self.members.remove(holder) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        dismiss(&mut member, holder, ErrorCode::FencedInstanceId);
        let former = std::mem::replace(&mut member.profile, join.profile);
        member.seen = at.now;
        let member_id = new_member_id(&member.profile);
        let led = self.leader.as_ref() == Some(holder);
        self.take_place(holder, &member_id, led);
        self.members.insert(member_id.clone(), member);
        if self.state == GroupState::Stable && self.choose() == self.protocol {
            if let Err(code) = self.store(at) {
                self.put_back(holder, &member_id, led, former);
                return Err(code);
            }
            let mut response = self.joined(&member_id, join.may_skip_assignment);
            if led && !join.may_skip_assignment {
                // A client that cannot skip the assignment must not consider itself the leader.
                response.leader = holder.clone();
                response.members = Vec::new();
            }
            return Ok(JoinOutcome::Answered(response));
        }
        self.rebalance(at);
        Ok(JoinOutcome::Waits(member_id))
    }

    fn take_place(&mut self, old: &ByteString, new: &ByteString, leads: bool) {
        for holder in self.instances.values_mut().filter(|holder| *holder == old) {
            *holder = new.clone();
        }
        if leads {
            self.leader = Some(new.clone());
        }
    }

    fn put_back(
        &mut self,
        holder: &ByteString,
        member_id: &ByteString,
        led: bool,
        former: MemberProfile,
    ) {
        if let Some(mut member) = self.members.remove(member_id) {
            member.profile = former;
            self.take_place(member_id, holder, led);
            self.members.insert(holder.clone(), member);
        }
    }

    /// Checks that the member exists and currently holds its instance id.
    fn check_member(
        &self,
        member_id: &ByteString,
        instance_id: Option<&ByteString>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.instances.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if holder != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) {
            Ok(())
        } else {
            Err(ErrorCode::UnknownMemberId)
        }
    }

    fn check_caller(&self, caller: &RequestingMember) -> Result<(), ErrorCode> {
        if self.state == GroupState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.check_member(&caller.member_id, caller.instance_id.as_ref())?;
        if caller.generation == self.generation {
            Ok(())
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    fn see(&mut self, member_id: &ByteString, at: &GroupContext<'_>) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.seen = at.now;
        }
    }

    /// Submits the leader's assignment, or waits for it.
    pub(crate) fn sync(
        &mut self,
        sync: SyncParams,
        answer: ResponseSender<SyncGroupResponse>,
        at: &GroupContext<'_>,
    ) {
        if let Some(consumers) = &mut self.consumers {
            return reply(
                answer,
                consumers
                    .sync_classic(&sync, at)
                    .unwrap_or_else(refused_sync),
            );
        }
        let member_id = sync.caller.member_id.clone();
        if let Err(code) = self.check_sync(&sync) {
            reply(answer, refused_sync(code));
            return;
        }
        if let Some(member) = self.members.get_mut(&member_id) {
            member.seen = at.now;
            if let Some(earlier) = member.syncing.replace(answer) {
                // A member's newer request supersedes its pending one.
                reply(earlier, refused_sync(ErrorCode::RebalanceInProgress));
            }
        }
        match self.state {
            GroupState::Stable => self.answer_syncs(at),
            GroupState::CompletingRebalance { .. } if self.leader.as_ref() == Some(&member_id) => {
                self.assign(sync.assignments, at);
            }
            GroupState::CompletingRebalance { .. }
            | GroupState::PreparingRebalance { .. }
            | GroupState::Empty
            | GroupState::Dead => {}
        }
    }

    fn check_sync(&self, sync: &SyncParams) -> Result<(), ErrorCode> {
        self.check_caller(&sync.caller)?;
        let agrees = |mine: &Option<ByteString>, theirs: &Option<ByteString>| {
            theirs.is_none() || mine.is_none() || mine == theirs
        };
        if !agrees(&self.protocol_type, &sync.protocol_type)
            || !agrees(&self.protocol, &sync.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        match self.state {
            GroupState::CompletingRebalance { .. } | GroupState::Stable => Ok(()),
            GroupState::PreparingRebalance { .. } => Err(ErrorCode::RebalanceInProgress),
            GroupState::Empty | GroupState::Dead => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Persists and distributes the leader's assignment. Omitted members get an empty one; otherwise they
    /// would keep partitions that were reassigned.
    fn assign(&mut self, assignments: Vec<(ByteString, Bytes)>, at: &GroupContext<'_>) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        for (member_id, assignment) in assignments {
            if let Some(member) = self.members.get_mut(&member_id) {
                // Copy, so that the request's buffer can be freed.
                member.assignment = Bytes::copy_from_slice(&assignment);
            }
        }
        match self.store(at) {
            Ok(()) => {
                self.state = GroupState::Stable;
                self.answer_syncs(at);
            }
            Err(code) => {
                for member in self.members.values_mut() {
                    member.assignment = Bytes::new();
                    answer_sync(member, refused_sync(code));
                }
                self.rebalance(at);
            }
        }
    }

    fn answer_syncs(&mut self, at: &GroupContext<'_>) {
        for member in self.members.values_mut() {
            if member.syncing.is_some() {
                member.seen = at.now;
                let response = SyncGroupResponse {
                    protocol_type: self.protocol_type.clone(),
                    protocol_name: self.protocol.clone(),
                    assignment: member.assignment.clone(),
                    ..SyncGroupResponse::default()
                };
                answer_sync(member, response);
            }
        }
    }

    /// Handles a heartbeat.
    ///
    /// # Errors
    /// A code that makes the member rejoin, with or without its id.
    pub(crate) fn heartbeat(
        &mut self,
        caller: &RequestingMember,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        if let Some(outcome) =
            self.with_consumers(at, |consumers| consumers.heartbeat_classic(caller, at))
        {
            return outcome;
        }
        self.check_caller(caller)?;
        self.see(&caller.member_id, at);
        match self.state {
            GroupState::PreparingRebalance { .. } => Err(ErrorCode::RebalanceInProgress),
            GroupState::Empty | GroupState::Dead => Err(ErrorCode::UnknownMemberId),
            GroupState::CompletingRebalance { .. } | GroupState::Stable => Ok(()),
        }
    }

    /// Removes members and returns a code for each.
    pub(crate) fn leave(
        &mut self,
        members: &[MemberIdentity],
        at: &GroupContext<'_>,
    ) -> Vec<ErrorCode> {
        if let Some(left) = self.with_consumers(at, |consumers| Ok(consumers.remove_all(members))) {
            return left.unwrap_or_else(|code| vec![code; members.len()]);
        }
        let left = members.iter().map(|member| self.leave_one(member));
        let left: Vec<Result<(), ErrorCode>> = left.collect();
        if left.iter().any(Result::is_ok) && !matches!(self.state, GroupState::Empty) {
            self.rebalance(at);
        }
        self.complete_join_if_all_are_here(at);
        let code = |left: Result<(), ErrorCode>| left.err().unwrap_or(ErrorCode::None);
        left.into_iter().map(code).collect()
    }

    fn leave_one(&mut self, member: &MemberIdentity) -> Result<(), ErrorCode> {
        if member.group_instance_id.is_none() && self.promised.remove(&member.member_id).is_some() {
            return Ok(());
        }
        let instance_id = member.group_instance_id.as_ref();
        let named = instance_id.and_then(|name| self.instances.get(name));
        let member_id = match named {
            Some(holder) if member.member_id.is_empty() => holder.clone(),
            _ => member.member_id.clone(),
        };
        self.check_member(&member_id, instance_id)?;
        self.remove(&member_id);
        Ok(())
    }

    /// Drops the pending join or sync of a disconnected client. The member may return within its session
    /// timeout.
    pub(crate) fn abandon(&mut self, at: &GroupContext<'_>) {
        for member in self.members.values_mut() {
            let joining = member.joining.take_if(|answer| answer.is_closed());
            let syncing = member.syncing.take_if(|answer| answer.is_closed());
            if joining.is_some() || syncing.is_some() {
                member.seen = at.now;
            }
        }
    }

    /// Checks that the caller may commit these offsets, under either protocol. A producer that names no member may
    /// commit `in_transaction` whatever the group's state (KIP-447).
    ///
    /// # Errors
    /// See [`Self::check_commit`].
    pub(super) fn check_offsets(
        &mut self,
        caller: &RequestingMember,
        offsets: &[(ByteString, i32, CommittedOffset)],
        in_transaction: bool,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let is_anonymous =
            caller.generation < 0 && caller.member_id.is_empty() && caller.instance_id.is_none();
        match self
            .consumers
            .as_ref()
            .filter(|consumers| !consumers.is_empty())
        {
            _ if self.state == GroupState::Dead => Err(ErrorCode::CoordinatorNotAvailable),
            _ if in_transaction && is_anonymous => Ok(()),
            Some(consumers) => match consumers.check_commit(caller, offsets, at) {
                Err(ErrorCode::StaleMemberEpoch) if in_transaction => {
                    Err(ErrorCode::IllegalGeneration)
                }
                checked => checked,
            },
            None if in_transaction => self.check_caller(caller),
            None => self.check_commit(caller, at),
        }
    }

    /// Checks that the caller may commit offsets. A member's commit counts as a heartbeat.
    ///
    /// # Errors
    /// Not a member, not of this generation, or the generation is not complete.
    pub(crate) fn check_commit(
        &mut self,
        caller: &RequestingMember,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let from_outside = caller.generation < 0;
        if from_outside && self.members.is_empty() && self.state != GroupState::Dead {
            return Ok(());
        }
        if from_outside && caller.member_id.is_empty() && caller.instance_id.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.check_caller(caller)?;
        if matches!(self.state, GroupState::CompletingRebalance { .. }) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        self.see(&caller.member_id, at);
        Ok(())
    }
}
