//! The group state machine: members, timers and rebalances.
//!
//! ```text
//!           first join                 all have joined,              the leader's
//!                                      or time is up                 assignment
//!   Empty ─────────────► PreparingRebalance ───► CompletingRebalance ──────────► Stable
//!     ▲                     │    ▲                    │                            │
//!     └── none joined ──────┘    └── a member joins, leaves or expires ────────────┘
//! ```
//! Nothing here waits. Requests arrive with a response channel (`requests.rs`), time advances through
//! [`Group::tick`], and state is written to the [`Journal`] before it is acknowledged.
//!
//! Kafka: `GroupCoordinatorService`'s classic groups, KIP-62 (two timeouts), KIP-134 (initial delay), KIP-345 (static
//! members), KIP-394 (a member must know its id).

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        JoinGroupResponse, SyncGroupResponse, describe_groups::DescribedGroupMember,
        join_group::JoinGroupResponseMember, list_groups::ListedGroup,
    },
};
use bytes::Bytes;
use tokio::time::Instant;

use super::{
    consumers::{Consumers, GroupPart, TopicCatalog},
    member::{GroupMember, MemberProfile, reply, vote},
    offsets::GroupOffsets,
    records::{RecordKey, StoredGroup, StoredMember},
};
use crate::config::groups::GroupConfig;

/// Persistent storage for group state.
pub(crate) trait Journal {
    /// Writes records atomically; null values are tombstones.
    ///
    /// # Errors
    /// The code for the client.
    fn write(&self, records: &[(RecordKey, Option<Bytes>)]) -> Result<(), ErrorCode>;

    /// Returns the size limit of one record's key and value.
    fn max_record_bytes(&self) -> usize;
}

/// The context of a transition: clocks, limits and journal.
#[derive(Clone, Copy)]
pub(crate) struct GroupContext<'a> {
    /// Monotonic time, for deadlines.
    pub(crate) now: Instant,
    /// Milliseconds since 1970, for persisted records.
    pub(crate) wall_ms: i64,
    /// The group configuration.
    pub(crate) config: &'a GroupConfig,
    /// The group's journal.
    pub(crate) journal: &'a dyn Journal,
    /// The broker's topics.
    pub(crate) topics: &'a dyn TopicCatalog,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupState {
    /// No members; perhaps offsets.
    Empty,
    /// Members are joining.
    PreparingRebalance {
        /// The deadline for members to join.
        deadline: Instant,
        /// The latest time to which new members can extend an empty group's first rebalance.
        put_off_until: Option<Instant>,
        /// True if a member joined since the last extension.
        grown: bool,
    },
    /// The leader is assigning.
    CompletingRebalance {
        /// The deadline for members to request their assignment.
        deadline: Instant,
    },
    /// The assignment is available to all members.
    Stable,
    /// Deleted. A caller that still holds the group must look it up again.
    Dead,
}

impl GroupState {
    /// Kafka's name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance { .. } => "PreparingRebalance",
            Self::CompletingRebalance { .. } => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// A group's entry in `DescribeGroups`.
#[derive(Debug)]
pub(crate) struct GroupDescription {
    pub(crate) state: &'static str,
    pub(crate) protocol_type: ByteString,
    pub(crate) protocol: ByteString,
    pub(crate) members: Vec<DescribedGroupMember>,
}

/// A consumer group, or another that uses the same protocol.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: ByteString,
    pub(super) state: GroupState,
    pub(super) generation: i32,
    /// Set by the first member, and kept while the group is empty.
    pub(super) protocol_type: Option<ByteString>,
    /// The protocol chosen for this generation.
    pub(super) protocol: Option<ByteString>,
    pub(super) leader: Option<ByteString>,
    pub(super) members: BTreeMap<ByteString, GroupMember>,
    /// Member ids by instance id.
    pub(super) instances: HashMap<ByteString, ByteString>,
    /// Assigned member ids that have not been used to join yet, with their deadlines.
    pub(super) promised: HashMap<ByteString, Instant>,
    /// Wall clock when the last member left.
    pub(super) empty_since_ms: i64,
    /// True if the journal holds group metadata, not only offsets.
    pub(super) stored: bool,
    /// The members while the coordinator assigns (KIP-848). The classic state is then `Empty`.
    pub(super) consumers: Option<Box<Consumers>>,
    /// The parts of `consumers` whose records are out of date.
    pub(super) unstored: BTreeSet<GroupPart>,
    /// The committed offsets.
    pub(crate) offsets: GroupOffsets,
}

impl Group {
    pub(crate) fn new(id: ByteString, wall_ms: i64) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: HashMap::new(),
            promised: HashMap::new(),
            empty_since_ms: wall_ms,
            stored: false,
            consumers: None,
            unstored: BTreeSet::new(),
            offsets: GroupOffsets::default(),
        }
    }

    /// Restores a group from the journal. Its members must heartbeat within their session timeout.
    pub(crate) fn restored(id: ByteString, stored: StoredGroup, now: Instant) -> Self {
        let mut group = Self::new(id, stored.since_ms);
        group.stored = true;
        group.generation = stored.generation;
        group.protocol_type = Some(stored.protocol_type).filter(|name| !name.is_empty());
        group.protocol = stored.protocol;
        for member in stored.members {
            let protocol = group.protocol.clone().unwrap_or_default();
            let (member_id, member) = restored_member(member, protocol, now);
            group.insert(member_id, member);
        }
        if !group.members.is_empty() {
            group.state = GroupState::Stable;
            group.leader = stored.leader;
        }
        group
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state
    }

    /// Returns true if the group has no members, pending members or offsets.
    pub(super) fn is_vacant(&self) -> bool {
        self.state == GroupState::Empty
            && self.count_members() == 0
            && self.promised.is_empty()
            && self.offsets.is_empty()
    }

    /// Members that have joined.
    pub(super) fn count_members(&self) -> usize {
        self.consumers
            .as_ref()
            .map_or(self.members.len(), |consumers| consumers.len())
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let state = match self.state {
            GroupState::PreparingRebalance { deadline, .. }
            | GroupState::CompletingRebalance { deadline } => Some(deadline),
            GroupState::Empty | GroupState::Stable | GroupState::Dead => None,
        };
        let members = self.members.values().filter_map(GroupMember::expires);
        let promised = self.promised.values().copied();
        let consumers = self
            .consumers
            .as_ref()
            .and_then(|consumers| consumers.next_deadline());
        members.chain(promised).chain(state).chain(consumers).min()
    }

    /// Handles expired deadlines: unused member ids, sessions and the rebalance.
    pub(crate) fn tick(&mut self, at: &GroupContext<'_>) {
        self.promised.retain(|_, until| *until > at.now);
        self.expire_consumers(at);
        let due = |member: &GroupMember| member.expires().is_some_and(|expires| expires <= at.now);
        if self.remove_where(due) {
            self.rebalance(at);
        }
        match self.state {
            GroupState::CompletingRebalance { deadline } if deadline <= at.now => {
                if self.remove_where(|member| member.syncing.is_none()) {
                    self.rebalance(at);
                }
            }
            GroupState::PreparingRebalance { deadline, .. } if deadline <= at.now => {
                self.time_to_join_is_up(at);
            }
            GroupState::Empty
            | GroupState::Stable
            | GroupState::Dead
            | GroupState::PreparingRebalance { .. }
            | GroupState::CompletingRebalance { .. } => {}
        }
        self.complete_join_if_all_are_here(at);
    }

    /// Removes the matching members. Returns true if there were any.
    fn remove_where(&mut self, gone: impl Fn(&GroupMember) -> bool) -> bool {
        let members = self.members.iter().filter(|(_, member)| gone(member));
        let ids: Vec<ByteString> = members.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            self.remove(id);
        }
        !ids.is_empty()
    }

    /// Adds a member; the caller begins a rebalance.
    pub(super) fn add(
        &mut self,
        member_id: ByteString,
        profile: MemberProfile,
        protocol_type: ByteString,
        at: &GroupContext<'_>,
    ) {
        self.protocol_type = Some(protocol_type);
        self.leader.get_or_insert_with(|| member_id.clone());
        self.insert(member_id, GroupMember::new(profile, at.now));
        if let GroupState::PreparingRebalance { grown, .. } = &mut self.state {
            *grown = true;
        }
    }

    pub(super) fn insert(&mut self, member_id: ByteString, member: GroupMember) {
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances
                .insert(instance_id.clone(), member_id.clone());
        }
        self.members.insert(member_id, member);
    }

    /// Removes a member and fails its pending requests with `UNKNOWN_MEMBER_ID`.
    pub(super) fn remove(&mut self, member_id: &ByteString) {
        let Some(mut member) = self.members.remove(member_id) else {
            return;
        };
        dismiss(&mut member, member_id, ErrorCode::UnknownMemberId);
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.remove(instance_id);
        }
        if self.leader.as_ref() == Some(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Discards the group after its persisted state was deleted. Its members must rejoin from scratch.
    pub(super) fn disband(&mut self) {
        self.remove_where(|_| true);
        self.consumers = None;
        self.promised.clear();
        self.offsets = GroupOffsets::default();
        self.state = GroupState::Dead;
    }

    /// Ends the group here because another broker coordinates it. Waiting members look for that broker.
    pub(super) fn move_away(&mut self) {
        for (member_id, member) in &mut self.members {
            dismiss(member, member_id, ErrorCode::NotCoordinator);
        }
        self.disband();
    }

    /// Begins a rebalance, unless one is being prepared.
    pub(super) fn rebalance(&mut self, at: &GroupContext<'_>) {
        let delay = at.config.initial_rebalance_delay;
        match self.state {
            GroupState::PreparingRebalance { .. } | GroupState::Dead => return,
            GroupState::Empty if !delay.is_zero() => {
                let timeout = self.rebalance_timeout();
                self.state = GroupState::PreparingRebalance {
                    deadline: at.now + delay.min(timeout),
                    put_off_until: Some(at.now + timeout),
                    grown: false,
                };
                return;
            }
            GroupState::CompletingRebalance { .. } => {
                for member in self.members.values_mut() {
                    member.assignment = Bytes::new();
                    if member.syncing.is_some() {
                        member.seen = at.now;
                        answer_sync(member, refused_sync(ErrorCode::RebalanceInProgress));
                    }
                }
            }
            GroupState::Empty | GroupState::Stable => {}
        }
        self.prepare(at);
    }

    fn prepare(&mut self, at: &GroupContext<'_>) {
        self.state = GroupState::PreparingRebalance {
            deadline: at.now + self.rebalance_timeout(),
            put_off_until: None,
            grown: false,
        };
    }

    /// Waits for a static member to rejoin or expire, when only absent static members remain. Nothing else
    /// can change the state, so a rebalance timeout of 0 would make the timer spin.
    fn wait_for_static_members(&mut self, at: &GroupContext<'_>) {
        self.prepare(at);
        let sessions = self.members.values().filter_map(GroupMember::expires).min();
        if let GroupState::PreparingRebalance { deadline, .. } = &mut self.state {
            *deadline = sessions.map_or(*deadline, |first| first.max(*deadline));
        }
    }

    /// Returns the longest rebalance timeout of any member.
    fn rebalance_timeout(&self) -> Duration {
        let timeouts = self
            .members
            .values()
            .map(|member| member.profile.rebalance_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// Completes the join phase if all members have joined. An empty group's first rebalance still waits out
    /// its delay.
    pub(super) fn complete_join_if_all_are_here(&mut self, at: &GroupContext<'_>) {
        let GroupState::PreparingRebalance {
            put_off_until: None,
            ..
        } = self.state
        else {
            return;
        };
        let all_joined = self.members.values().all(|member| member.joining.is_some());
        if all_joined && self.promised.is_empty() {
            self.complete_join(at);
        }
    }

    fn time_to_join_is_up(&mut self, at: &GroupContext<'_>) {
        if let GroupState::PreparingRebalance {
            deadline,
            put_off_until: Some(until),
            grown: true,
        } = self.state
            && deadline < until
        {
            self.state = GroupState::PreparingRebalance {
                deadline: until.min(at.now + at.config.initial_rebalance_delay),
                put_off_until: Some(until),
                grown: false,
            };
            return;
        }
        self.complete_join(at);
    }

    /// Starts a generation. Members that have not joined are removed, unless they are static.
    fn complete_join(&mut self, at: &GroupContext<'_>) {
        let missing = |member: &GroupMember| member.joining.is_none();
        self.remove_where(|member| missing(member) && member.profile.instance_id.is_none());
        if !self.members.is_empty() && self.members.values().all(missing) {
            self.wait_for_static_members(at);
            return;
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        if self.members.is_empty() {
            self.become_empty(at);
            return;
        }
        let here = |id: &&ByteString| self.members.get(*id).is_some_and(|member| !missing(member));
        if self.leader.as_ref().filter(here).is_none() {
            self.leader = self.members.keys().find(here).cloned();
        }
        self.protocol = self.choose();
        self.state = GroupState::CompletingRebalance {
            deadline: at.now + self.rebalance_timeout(),
        };
        let ids: Vec<ByteString> = self.members.keys().cloned().collect();
        for id in &ids {
            let response = self.joined(id, false);
            if let Some(member) = self.members.get_mut(id)
                && let Some(answer) = member.joining.take()
            {
                member.seen = at.now;
                reply(answer, response);
            }
        }
    }

    fn become_empty(&mut self, at: &GroupContext<'_>) {
        self.state = GroupState::Empty;
        self.protocol = None;
        self.leader = None;
        self.empty_since_ms = at.wall_ms;
        if let Err(code) = self.store(at) {
            // At worst, a restart restores stale members, which then expire.
            tracing::warn!(group = %self.id, ?code, "cannot persist the empty group");
        }
    }

    /// The protocol that the members agree on.
    pub(super) fn choose(&self) -> Option<ByteString> {
        let profiles = self.members.values().map(|member| &member.profile);
        vote(&profiles.collect::<Vec<_>>())
    }

    /// The response to a member's join in this generation.
    pub(super) fn joined(
        &self,
        member_id: &ByteString,
        skip_assignment: bool,
    ) -> JoinGroupResponse {
        let is_leader = self.leader.as_ref() == Some(member_id);
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().filter(|_| is_leader);
        let members = members.map(|(id, member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.profile.instance_id.clone(),
            metadata: member.profile.metadata(protocol),
        });
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: skip_assignment && is_leader,
            member_id: member_id.clone(),
            members: members.collect(),
            ..JoinGroupResponse::default()
        }
    }

    /// Builds the `DescribeGroups` entry. Only a complete generation includes metadata and assignments.
    pub(crate) fn describe(&self) -> GroupDescription {
        let stable = self.state == GroupState::Stable;
        let protocol = self.protocol.clone().filter(|_| stable).unwrap_or_default();
        let part = |bytes: Bytes| if stable { bytes } else { Bytes::new() };
        let members = self
            .members
            .iter()
            .map(|(id, member)| DescribedGroupMember {
                member_id: id.clone(),
                group_instance_id: member.profile.instance_id.clone(),
                client_id: member.profile.client_id.clone(),
                client_host: member.profile.client_host.clone(),
                member_metadata: part(member.profile.metadata(&protocol)),
                member_assignment: part(member.assignment.clone()),
            });
        GroupDescription {
            state: self.state.name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol,
        }
    }

    /// Builds the `ListGroups` entry, or returns `None` if the group is dead.
    pub(crate) fn listed(&self) -> Option<ListedGroup> {
        let (state, kind) = self.consumers.as_ref().map_or_else(
            || (self.state.name(), "classic"),
            |consumers| (consumers.state(), "consumer"),
        );
        (self.state != GroupState::Dead).then(|| ListedGroup {
            group_id: self.id.clone(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            group_state: ByteString::from_static(state),
            group_type: ByteString::from_static(kind),
        })
    }

    /// Persists the generation.
    ///
    /// # Errors
    /// The journal write failed. An oversized record gives `UNKNOWN_SERVER_ERROR`, as in Kafka.
    pub(super) fn store(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        let millis = |time: Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| StoredMember {
            member_id: id.clone(),
            instance_id: member.profile.instance_id.clone(),
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            rebalance_timeout_ms: millis(member.profile.rebalance_timeout),
            session_timeout_ms: millis(member.profile.session_timeout),
            metadata: member.profile.metadata(protocol),
            assignment: member.assignment.clone(),
        });
        let stored = StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since_ms: at.wall_ms,
            members: members.collect(),
        };
        let key = RecordKey::Group {
            group: self.id.clone(),
        };
        let written = at.journal.write(&[(key, Some(stored.encode()))]);
        written.map_err(|code| {
            if code == ErrorCode::InvalidCommitOffsetSize {
                ErrorCode::UnknownServerError
            } else {
                code
            }
        })?;
        self.stored = true;
        Ok(())
    }

    /// Returns true if the generation, with this member but without assignments, could fit in a record under
    /// some protocol.
    pub(super) fn has_room(
        &self,
        member_id: &str,
        profile: &MemberProfile,
        at: &GroupContext<'_>,
    ) -> bool {
        let replaced = |id: &str, member: &GroupMember| {
            let instance_id = &member.profile.instance_id;
            id == member_id || (instance_id.is_some() && *instance_id == profile.instance_id)
        };
        let others = self.members.iter();
        let others = others.filter(|(id, member)| !replaced(id, member));
        let others = others.map(|(id, member)| member.profile.least_stored_bytes(id));
        let all: usize = others.sum::<usize>() + profile.least_stored_bytes(member_id);
        all + self.id.len() <= at.journal.max_record_bytes()
    }
}

fn restored_member(
    stored: StoredMember,
    protocol: ByteString,
    now: Instant,
) -> (ByteString, GroupMember) {
    let duration = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let profile = MemberProfile {
        instance_id: stored.instance_id,
        client_id: stored.client_id,
        client_host: stored.client_host,
        session_timeout: duration(stored.session_timeout_ms),
        rebalance_timeout: duration(stored.rebalance_timeout_ms),
        protocols: vec![(protocol, stored.metadata)],
        held: None,
    };
    let member = GroupMember {
        assignment: stored.assignment,
        ..GroupMember::new(profile, now)
    };
    (stored.member_id, member)
}

/// Fails a member's pending requests.
pub(super) fn dismiss(member: &mut GroupMember, member_id: &ByteString, code: ErrorCode) {
    if let Some(answer) = member.joining.take() {
        reply(answer, refused_join(code, member_id.clone()));
    }
    answer_sync(member, refused_sync(code));
}

pub(super) fn answer_sync(member: &mut GroupMember, response: SyncGroupResponse) {
    if let Some(answer) = member.syncing.take() {
        reply(answer, response);
    }
}

pub(crate) fn refused_join(code: ErrorCode, member_id: ByteString) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        protocol_name: None,
        member_id,
        ..JoinGroupResponse::default()
    }
}

pub(crate) fn refused_sync(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code: code.code(),
        ..SyncGroupResponse::default()
    }
}
