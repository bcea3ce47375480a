//! A group's moves between the classic protocol and the new one, while its members go on reading.
//!
//! ```text
//!  classic ── the first member with the new protocol joins ─────────► coordinator assigns
//!     ▲                                                                     │
//!     └────── only classic members are left, and have their targets ────────┘
//! ```

use std::collections::BTreeSet;

use broker_protocol::{
    ByteString, ErrorCode,
    subscription::{CONSUMER, Subscription, decode_assignment},
};
use tracing::{info, warn};

use super::{
    Consumers, GroupPart, HeartbeatError, TopicIdPartition,
    classic::with_ids,
    member::{Consumer, CurrentAssignment, MemberDetails, MemberState},
};
use crate::coordinator::{
    member::{GroupMember, MemberProfile},
    state::{Group, GroupContext, GroupState},
};

impl Group {
    /// Runs a change if the coordinator assigns, and writes its records. Returns `None` for a classic group.
    pub(in crate::coordinator) fn with_consumers<T>(
        &mut self,
        at: &GroupContext<'_>,
        change: impl FnOnce(&mut Consumers) -> Result<T, ErrorCode>,
    ) -> Option<Result<T, ErrorCode>> {
        self.consumers.as_ref()?;
        // A partition is free only once that is written, so no change builds on one that is not.
        if let Err(code) = self.store_parts(at) {
            return Some(Err(code));
        }
        let changed = change(self.consumers.as_mut()?);
        Some(self.conclude(at).and(changed))
    }

    /// Removes the members that have missed a deadline.
    pub(in crate::coordinator) fn expire_consumers(&mut self, at: &GroupContext<'_>) {
        let Some(consumers) = &mut self.consumers else {
            return;
        };
        let late = consumers
            .members
            .iter()
            .filter(|(_, member)| member.deadline() <= at.now);
        for id in late.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            info!(
                group = %self.id, member = %id,
                "member removed: it missed its session timeout or its rebalance timeout"
            );
            consumers.remove(&id);
        }
        if let Err(code) = self.conclude(at) {
            warn!(group = %self.id, ?code, "cannot persist the removal of members; the next heartbeat retries");
        }
    }

    fn conclude(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        let Some(consumers) = self
            .consumers
            .as_ref()
            .filter(|consumers| !consumers.changed.is_empty())
        else {
            return Ok(());
        };
        self.empty_since_ms = at.wall_ms;
        let is_settled_classic = |member: &Consumer| {
            member.details.classic.is_some() && member.has_reached(consumers.epoch)
        };
        let is_classic =
            !consumers.is_empty() && consumers.members.values().all(is_settled_classic);
        self.store_parts(at)?;
        if is_classic {
            self.downgrade(at)
        } else {
            Ok(())
        }
    }

    /// Lets the coordinator assign from now on. The members keep their partitions.
    pub(super) fn upgrade(&mut self, at: &GroupContext<'_>) -> Result<(), HeartbeatError> {
        // During a rebalance, the coordinator does not know which member reads a partition.
        if !matches!(self.state, GroupState::Empty | GroupState::Stable) {
            return Err(HeartbeatError::new(
                ErrorCode::CoordinatorLoadInProgress,
                "the classic group is rebalancing",
            ));
        }
        let Some(consumers) = self.converted(at) else {
            let message = "the group's classic members are not plain consumers, or their assignor passes data of its \
                           own; stop them before the first member with group.protocol=consumer joins";
            return Err(HeartbeatError::new(ErrorCode::GroupIdNotFound, message));
        };
        self.consumers = Some(Box::new(consumers));
        self.protocol_type = Some(ByteString::from_static(CONSUMER));
        (self.state, self.protocol, self.leader) = (GroupState::Empty, None, None);
        self.members.clear();
        self.instances.clear();
        Ok(())
    }

    fn converted(&self, at: &GroupContext<'_>) -> Option<Consumers> {
        let epoch = self.generation;
        let mut consumers = Consumers {
            epoch,
            target_epoch: epoch,
            changed: [GroupPart::Epoch, GroupPart::TargetEpoch].into(),
            ..Consumers::default()
        };
        let mut reports = Vec::new();
        for (id, member) in &self.members {
            let protocol = self
                .protocol
                .as_ref()
                .filter(|_| self.protocol_type.as_deref() == Some(CONSUMER))?;
            let subscription = Subscription::decode(member.profile.metadata(protocol)).ok()?;
            let details = MemberDetails::of_classic(&member.profile, subscription.topics);
            details.check_size(id, at).ok()?;
            let mut consumer = Consumer::new(details, member.seen + member.profile.session_timeout);
            consumer.target = with_ids(
                &decode_assignment(member.assignment.clone()).ok()??,
                at.topics,
            );
            let assigned = consumer
                .target
                .iter()
                .map(|partition| (*partition, 0))
                .collect();
            consumer.current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned,
                ..CurrentAssignment::default()
            };
            consumer.held.clone_from(&member.profile.held);
            consumers.insert(id.clone(), consumer);
            reports.push((id, with_ids(&subscription.owned, at.topics)));
        }
        reports
            .into_iter()
            .for_each(|(id, owned)| consumers.revoke_withheld(id, owned));
        Some(consumers)
    }

    /// Hands the assignment back to the members, which rebalance once.
    fn downgrade(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        let Some(consumers) = self.take_consumers() else {
            return Ok(());
        };
        for (id, consumer) in consumers.members {
            let assignment = consumer.classic_assignment(at.topics);
            let Consumer { details, held, .. } = consumer;
            let Some(classic) = details.classic else {
                continue;
            };
            let metadata = Subscription::encode(&details.topics);
            let profile = MemberProfile {
                instance_id: details.instance_id,
                client_id: details.client_id,
                client_host: details.client_host,
                session_timeout: classic.session_timeout,
                rebalance_timeout: details.rebalance_timeout,
                protocols: classic
                    .protocols
                    .into_iter()
                    .map(|name| (name, metadata.clone()))
                    .collect(),
                held,
            };
            self.insert(
                id,
                GroupMember {
                    assignment,
                    ..GroupMember::new(profile, at.now)
                },
            );
        }
        (self.state, self.protocol, self.leader) = (
            GroupState::Stable,
            self.choose(),
            self.members.keys().next().cloned(),
        );
        let stored = self.store(at).and_then(|()| self.store_parts(at));
        self.rebalance(at);
        stored
    }

    /// Makes a group without members classic, and deletes the records of the new protocol.
    pub(in crate::coordinator) fn drop_consumers(
        &mut self,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.take_consumers();
        self.store_parts(at)
    }

    fn take_consumers(&mut self) -> Option<Box<Consumers>> {
        let mut consumers = self.consumers.take()?;
        self.generation = consumers.epoch;
        self.unstored.append(&mut consumers.changed);
        self.unstored
            .extend([GroupPart::Epoch, GroupPart::TargetEpoch]);
        self.unstored
            .extend(consumers.members.keys().flat_map(GroupPart::of_member));
        Some(consumers)
    }
}

impl Consumers {
    /// Marks the partitions that a cooperative assignor has given to nobody because this member still reads them.
    fn revoke_withheld(&mut self, id: &ByteString, owned: BTreeSet<TopicIdPartition>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        for partition in owned {
            self.owners.entry(partition).or_insert_with(|| {
                member.current.revoking.insert(partition, 0);
                member.current.progress = MemberState::Revoking;
                1
            });
        }
    }
}
