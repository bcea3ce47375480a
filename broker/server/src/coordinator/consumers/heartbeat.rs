//! The requests of members with the new protocol: one heartbeat to join, stay and leave; and their commits.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ConsumerGroupHeartbeatResponse,
        consumer_group_heartbeat::{Assignment, TopicPartitions},
        leave_group::MemberIdentity,
    },
};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Consumers, GroupPart, HeartbeatError, PatternMatch, TopicIdPartition, by_topic,
    member::{AWAY, Consumer, MemberDetails, MemberState},
};
use crate::coordinator::{
    records::CommittedOffset,
    requests::RequestingMember,
    state::{Group, GroupContext, GroupState},
};

/// A member that waits for partitions sends this many heartbeats in one interval, to get them soon after they are free.
const HASTE: u32 = 10;

/// A heartbeat. `None` stands for "unchanged".
#[derive(Debug, Clone, Default)]
pub(crate) struct Heartbeat {
    pub(crate) member_id: ByteString,
    /// 0 to join, negative to leave.
    pub(crate) epoch: i32,
    pub(crate) instance_id: Option<ByteString>,
    pub(crate) rack: Option<ByteString>,
    pub(crate) client_id: ByteString,
    pub(crate) client_host: ByteString,
    pub(crate) rebalance_timeout: Option<Duration>,
    pub(crate) topics: Option<BTreeSet<ByteString>>,
    /// Empty to subscribe to no pattern.
    pub(crate) pattern: Option<ByteString>,
    pub(crate) assignor: Option<ByteString>,
    pub(crate) owned: Option<BTreeSet<TopicIdPartition>>,
    /// A number that clients share only if they have the same rights.
    pub(crate) viewer: u64,
    /// The result of the member's pattern, if it is new or the topics have changed.
    pub(crate) matched: Option<PatternMatch>,
}

/// The client that sends a heartbeat.
pub(crate) trait Requester {
    /// Reserves memory for the member.
    fn hold(&self, bytes: usize) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode>;
}

impl Heartbeat {
    /// Returns the details after this heartbeat, unless it states none.
    fn amend(&self, known: &MemberDetails) -> Option<MemberDetails> {
        let texts = [&self.rack, &self.pattern, &self.assignor];
        if self.rebalance_timeout.is_none()
            && self.topics.is_none()
            && texts.iter().all(|text| text.is_none())
        {
            return None;
        }
        let newer = |stated: &Option<ByteString>, known: &Option<ByteString>| {
            stated.as_ref().or(known.as_ref()).cloned()
        };
        Some(MemberDetails {
            instance_id: newer(&self.instance_id, &known.instance_id),
            rack: newer(&self.rack, &known.rack),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&known.topics).clone(),
            pattern: newer(&self.pattern, &known.pattern).filter(|pattern| !pattern.is_empty()),
            rebalance_timeout: self.rebalance_timeout.unwrap_or(known.rebalance_timeout),
            assignor: newer(&self.assignor, &known.assignor),
            classic: None,
        })
    }
}

fn full() -> HeartbeatError {
    HeartbeatError::new(
        ErrorCode::GroupMaxSizeReached,
        "the group has reached groups.max_members; raise it, or use fewer consumers",
    )
}

impl Group {
    /// Handles a heartbeat. The first one of a classic group converts it.
    ///
    /// # Errors
    /// The member is unknown or fenced, the group is full or cannot be converted, or the journal write failed.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        requester: &dyn Requester,
        at: &GroupContext<'_>,
    ) -> Result<ConsumerGroupHeartbeatResponse, HeartbeatError> {
        if self.state == GroupState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        if self.consumers.is_none() && heartbeat.epoch == 0 {
            // A joiner that would be refused must not make the classic group rebalance.
            if let Some(details) = heartbeat.amend(&MemberDetails::default()) {
                drop(requester.hold(details.check_size(&heartbeat.member_id, at)?)?);
                let has_place = details
                    .instance_id
                    .is_some_and(|id| self.instances.contains_key(&id));
                if !has_place && self.members.len() >= at.config.max_members {
                    return Err(full());
                }
            }
            self.upgrade(at)?;
        }
        let response = self.with_consumers(at, |consumers| {
            Ok(consumers.heartbeat(heartbeat, requester, at))
        });
        response.unwrap_or(Err(ErrorCode::UnknownMemberId))?
    }

    /// Checks the member that an `OffsetFetch` names.
    ///
    /// # Errors
    /// The member is unknown, or has missed an epoch.
    pub(crate) fn check_reader(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self
            .consumers
            .as_ref()
            .filter(|_| epoch >= 0)
            .map(|consumers| consumers.member(member_id, None))
            .transpose()?
        {
            Some(member) if member.current.epoch != epoch => Err(ErrorCode::StaleMemberEpoch),
            _ => Ok(()),
        }
    }
}

impl Consumers {
    fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        requester: &dyn Requester,
        at: &GroupContext<'_>,
    ) -> Result<ConsumerGroupHeartbeatResponse, HeartbeatError> {
        let id = &heartbeat.member_id;
        let mut response = ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: heartbeat.epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        };
        if heartbeat.epoch < 0 {
            return self.leave(heartbeat).map(|()| response);
        }
        let blank = MemberDetails::default();
        let known = if heartbeat.epoch == 0 {
            &blank
        } else {
            &self.check_epoch(heartbeat)?.details
        };
        if let Some(details) = heartbeat
            .amend(known)
            .filter(|details| heartbeat.epoch == 0 || details != known)
        {
            let held = requester.hold(details.check_size(id, at)?)?;
            if heartbeat.epoch == 0 {
                self.admit(id, details.instance_id.as_ref(), false, at)?;
            }
            self.set_details(id, details, Some(held));
        }
        self.adopt_match(id, heartbeat.viewer, heartbeat.matched.as_ref());
        self.refresh(id, at.topics);
        let moved = self.reconcile(id, heartbeat.owned.as_ref(), at.now);
        let member = self.members.get_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        member.expires = at.now + at.config.consumer_session_timeout;
        let current = &member.current;
        // A client repeats all its details after an error, such as a lost response.
        if moved || heartbeat.epoch != current.epoch || heartbeat.rebalance_timeout.is_some() {
            let topics = by_topic(current.assigned.keys()).into_iter();
            let topics = topics.map(|(topic_id, partitions)| TopicPartitions {
                topic_id,
                partitions,
            });
            response.assignment = Some(Box::new(Assignment {
                topic_partitions: topics.collect(),
            }));
        }
        let interval = at.config.consumer_heartbeat_interval
            / if current.progress == MemberState::Waiting {
                HASTE
            } else {
                1
            };
        response.heartbeat_interval_ms = i32::try_from(interval.as_millis()).unwrap_or(i32::MAX);
        response.member_epoch = current.epoch;
        Ok(response)
    }

    /// Accepts a member's epoch, or the one before if it reads nothing beyond its assignment.
    fn check_epoch(&self, heartbeat: &Heartbeat) -> Result<&Consumer, HeartbeatError> {
        let member = self.member(&heartbeat.member_id, heartbeat.instance_id.as_ref())?;
        let current = &member.current;
        let is_within = |owned: &BTreeSet<TopicIdPartition>| {
            owned.iter().all(|partition| {
                current.assigned.contains_key(partition) || current.revoking.contains_key(partition)
            })
        };
        let missed_one = current.epoch > 0
            && heartbeat.epoch == current.previous_epoch
            && heartbeat.owned.as_ref().is_some_and(is_within);
        if member.details.classic.is_none() && (heartbeat.epoch == current.epoch || missed_one) {
            return Ok(member);
        }
        let message = format!(
            "the member's epoch is {}, not {}; it must give up its partitions and join again",
            current.epoch, heartbeat.epoch
        );
        Err(HeartbeatError::new(ErrorCode::FencedMemberEpoch, message))
    }

    /// Gives a joining member its slot: its own, its instance's or a new one. With the classic protocol, a member
    /// `displaces` one that is still there.
    pub(super) fn admit(
        &mut self,
        id: &ByteString,
        instance_id: Option<&ByteString>,
        displaces: bool,
        at: &GroupContext<'_>,
    ) -> Result<(), HeartbeatError> {
        let holder = instance_id.and_then(|named| self.holder_of(named));
        let is_present =
            |member: &Consumer| member.current.epoch != AWAY && member.details.classic.is_none();
        if let Some(holder) = holder.as_ref().filter(|holder| *holder != id) {
            if !displaces && self.members.get(holder).is_some_and(is_present) {
                let message = format!(
                    "member {holder} still has this instance id; close it, or wait for its session to end"
                );
                return Err(HeartbeatError::new(
                    ErrorCode::UnreleasedInstanceId,
                    message,
                ));
            }
            self.remove(id);
        }
        if let Some(member) = self.take(holder.as_ref().unwrap_or(id)) {
            self.insert(id.clone(), member.inherited());
            return Ok(());
        }
        if self.members.len() >= at.config.max_members {
            return Err(full());
        }
        self.insert(id.clone(), Consumer::new(MemberDetails::default(), at.now));
        self.advance();
        Ok(())
    }

    pub(super) fn set_details(
        &mut self,
        id: &ByteString,
        details: MemberDetails,
        held: Option<Arc<OwnedSemaphorePermit>>,
    ) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.held = held;
        if member.details != details {
            member.details = details;
            self.changed.insert(GroupPart::Member(id.clone()));
            self.topics = None;
        }
    }

    fn leave(&mut self, heartbeat: &Heartbeat) -> Result<(), HeartbeatError> {
        let id = &heartbeat.member_id;
        let returns = self
            .member(id, heartbeat.instance_id.as_ref())?
            .details
            .instance_id
            .is_some()
            && heartbeat.epoch == AWAY;
        if !returns {
            self.remove(id);
        } else if let Some(mut member) = self.take(id).map(Consumer::inherited) {
            member.current.epoch = AWAY;
            self.insert(id.clone(), member);
        }
        Ok(())
    }

    /// Removes the members that a `LeaveGroup` names, and returns a code for each.
    pub(in crate::coordinator) fn remove_all(
        &mut self,
        members: &[MemberIdentity],
    ) -> Vec<ErrorCode> {
        let remove = |named: &MemberIdentity| {
            let instance_id = named.group_instance_id.as_ref();
            let holder = instance_id
                .filter(|_| named.member_id.is_empty())
                .and_then(|instance_id| self.holder_of(instance_id));
            let id = holder.as_ref().unwrap_or(&named.member_id);
            let checked = self.member(id, instance_id).map(drop);
            checked
                .map(|()| self.remove(id))
                .err()
                .unwrap_or(ErrorCode::None)
        };
        members.iter().map(remove).collect()
    }

    /// Checks that a member may commit. An older epoch passes if the member has had each partition since (KIP-1251).
    pub(in crate::coordinator) fn check_commit(
        &self,
        caller: &RequestingMember,
        offsets: &[(ByteString, i32, CommittedOffset)],
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let member = self.member(&caller.member_id, caller.instance_id.as_ref())?;
        let current = &member.current;
        let has_kept = |(topic, index, _): &(ByteString, i32, CommittedOffset)| {
            let partition = at.topics.size_of(topic).map(|size| (size.id, *index));
            let since = partition.and_then(|partition| {
                current
                    .assigned
                    .get(&partition)
                    .or_else(|| current.revoking.get(&partition))
            });
            since.is_some_and(|since| *since <= caller.generation)
        };
        let is_older = (0..current.epoch).contains(&caller.generation);
        if (caller.generation == current.epoch && current.epoch != AWAY)
            || (is_older && offsets.iter().all(has_kept))
        {
            Ok(())
        } else if member.details.classic.is_some() {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }
}
