//! A group whose coordinator assigns the partitions (KIP-848). Members move towards a target one by one, so the others
//! never stop.
//!
//! ```text
//!  a member comes, goes or subscribes;    assignors      each heartbeat: give up, confirm,
//!  a topic changes ─► group epoch + 1 ─► new target ─►   then take the partitions that are free ─► member epoch
//! ```
//! - `heartbeat`: requests. `target`: subscriptions to a target, by one of the `assignors`. `member`: the way there.
//! - `classic`: members with the old protocol. `conversion`: a group's moves between the protocols.
//! - `records`: persistence. `describe`: the group as operators see it.
//!
//! A change takes effect in memory and marks its [`GroupPart`]s. No member learns of it before those are written.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use broker_protocol::{ByteString, ErrorCode};
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use self::{
    assignors::ASSIGNORS,
    heartbeat::{Heartbeat, Requester},
    records::GroupPart,
    target::PatternMatch,
};
use self::{member::Consumer, target::AdoptedMatch};

mod assignors;
mod classic;
mod conversion;
mod describe;
mod heartbeat;
mod member;
mod records;
mod target;
#[cfg(test)]
mod tests;

/// A partition: its topic's id and its index.
type TopicIdPartition = (Uuid, i32);

/// A topic's id and partition count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicSize {
    pub(super) id: Uuid,
    pub(super) partitions: i32,
}

/// The broker's topics.
pub(crate) trait TopicCatalog {
    fn size_of(&self, name: &str) -> Option<TopicSize>;
    fn name_of(&self, id: Uuid) -> Option<ByteString>;
}

/// Topics with their partition counts, for tests. A topic's id is its position plus one.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) struct FixedTopics<'a>(pub(super) &'a [(&'a str, i32)]);

#[cfg(any(test, feature = "fuzzing"))]
impl TopicCatalog for FixedTopics<'_> {
    fn size_of(&self, name: &str) -> Option<TopicSize> {
        let (id, (_, partitions)) = (1..).zip(self.0).find(|(_, (known, _))| *known == name)?;
        Some(TopicSize {
            id: Uuid::from_u128(id),
            partitions: *partitions,
        })
    }

    fn name_of(&self, id: Uuid) -> Option<ByteString> {
        let (_, (name, _)) = (1..)
            .zip(self.0)
            .find(|(known, _)| *known == id.as_u128())?;
        Some((*name).into())
    }
}

/// An error code, and the explanation if the code needs one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeartbeatError(pub(crate) ErrorCode, pub(crate) Option<String>);

impl HeartbeatError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self(code, Some(message.into()))
    }
}

impl From<ErrorCode> for HeartbeatError {
    fn from(code: ErrorCode) -> Self {
        Self(code, None)
    }
}

/// The members of a group, and their assignments.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    epoch: i32,
    /// The group epoch for which the members' targets were computed.
    target_epoch: i32,
    members: BTreeMap<ByteString, Consumer>,
    /// The number of members that may still read each partition. It exceeds 1 only if a classic assignor wanted that.
    owners: HashMap<TopicIdPartition, usize>,
    /// The subscribed topics that existed at the last assignment; `None` if another one is due.
    topics: Option<BTreeMap<ByteString, TopicSize>>,
    /// The topics that each pattern matches for each viewer.
    matches: HashMap<(ByteString, Option<u64>), AdoptedMatch>,
    /// The parts that have changed since the group last collected them.
    changed: BTreeSet<GroupPart>,
}

impl Consumers {
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns true if the coordinator has computed the targets for the present members.
    pub(super) fn is_assigned(&self) -> bool {
        self.target_epoch == self.epoch && self.topics.is_some()
    }

    /// Returns Kafka's name of the group's state.
    pub(super) fn state(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.target_epoch != self.epoch {
            "Assigning"
        } else if self
            .members
            .values()
            .all(|member| member.has_reached(self.epoch))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.members.values().map(Consumer::deadline).min()
    }

    /// Begins a new group epoch, which calls for a new target.
    fn advance(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.changed.insert(GroupPart::Epoch);
    }

    fn insert(&mut self, id: ByteString, member: Consumer) {
        claim(&mut self.owners, member.owned());
        self.changed.extend(GroupPart::of_member(&id));
        self.members.insert(id, member);
    }

    /// Takes a member out and frees its partitions.
    fn take(&mut self, id: &str) -> Option<Consumer> {
        let (id, member) = self.members.remove_entry(id)?;
        release(&mut self.owners, member.owned());
        self.changed.extend(GroupPart::of_member(&id));
        Some(member)
    }

    fn remove(&mut self, id: &str) {
        if self.take(id).is_some() {
            self.advance();
        }
    }

    /// Returns the id of the member that has an instance id.
    fn holder_of(&self, instance_id: &ByteString) -> Option<ByteString> {
        let mut members = self.members.iter();
        let holder =
            members.find(|(_, member)| member.details.instance_id.as_ref() == Some(instance_id));
        holder.map(|(id, _)| id.clone())
    }

    /// Returns a member, if it still has the instance id that it names.
    fn member(&self, id: &str, instance_id: Option<&ByteString>) -> Result<&Consumer, ErrorCode> {
        match self.members.get(id) {
            Some(member)
                if instance_id
                    .is_none_or(|named| member.details.instance_id.as_ref() == Some(named)) =>
            {
                Ok(member)
            }
            _ if instance_id
                .and_then(|named| self.holder_of(named))
                .is_some() =>
            {
                Err(ErrorCode::FencedInstanceId)
            }
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Moves a member a step towards its target. `owned` is its report, if it sent one. Returns true if its assignment
    /// changed.
    fn reconcile(
        &mut self,
        id: &ByteString,
        owned: Option<&BTreeSet<TopicIdPartition>>,
        now: Instant,
    ) -> bool {
        let Some(member) = self
            .members
            .get_mut(id)
            .filter(|member| !member.has_reached(self.target_epoch))
        else {
            return false;
        };
        let before = member.current.clone();
        member.step(self.target_epoch, owned, &mut self.owners, now);
        if member.current != before {
            self.changed.insert(GroupPart::Current(id.clone()));
        }
        member.current.assigned != before.assigned
    }
}

fn claim<'a>(
    owners: &mut HashMap<TopicIdPartition, usize>,
    partitions: impl Iterator<Item = &'a TopicIdPartition>,
) {
    for partition in partitions {
        *owners.entry(*partition).or_default() += 1;
    }
}

fn release<'a>(
    owners: &mut HashMap<TopicIdPartition, usize>,
    partitions: impl Iterator<Item = &'a TopicIdPartition>,
) {
    for partition in partitions {
        match owners.get_mut(partition) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(owners.remove(partition)),
        }
    }
}

/// Groups sorted partitions by topic.
fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a TopicIdPartition>,
) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    partitions.for_each(|(topic, index)| topics.entry(*topic).or_default().push(*index));
    topics
}
