//! The coordinator's assignors. Both are pure, and leave their own result as it is.
//!
//! - `uniform` balances the partitions over the members, and moves as few as it can.
//! - `range` cuts each topic into consecutive ranges, so that equal topics give a member equal indexes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet},
};

use uuid::Uuid;

use super::{TopicIdPartition, TopicSize};

pub(super) const DEFAULT: &str = "uniform";
const RANGE: &str = "range";
/// The names that a member may ask for.
pub(crate) const ASSIGNORS: [&str; 2] = [DEFAULT, RANGE];

/// A member as the assignors see it.
#[derive(Debug)]
pub(super) struct AssignorMember<'a> {
    /// A name that outlasts the member's restart, if it has one.
    pub(super) name: &'a str,
    pub(super) topics: BTreeSet<Uuid>,
    /// Its target until now.
    pub(super) target: &'a BTreeSet<TopicIdPartition>,
}

/// Returns the target of each member, in their order.
pub(super) fn assign(
    assignor: &str,
    members: &[AssignorMember<'_>],
    topics: &[TopicSize],
) -> Vec<BTreeSet<TopicIdPartition>> {
    let mut assignments = vec![MemberAssignment::default(); members.len()];
    if assignor == RANGE {
        deal_ranges(members, topics, &mut assignments);
    } else {
        let kept = keep(members, topics, &mut assignments);
        deal_rest(members, topics, &kept, &mut assignments);
        while even_out(members, &mut assignments) {}
    }
    assignments
        .into_iter()
        .map(MemberAssignment::into_partitions)
        .collect()
}

/// One member's partitions.
#[derive(Debug, Clone, Default)]
struct MemberAssignment {
    topics: BTreeMap<Uuid, Vec<i32>>,
    count: usize,
}

impl MemberAssignment {
    fn add(&mut self, (topic, index): TopicIdPartition) {
        self.topics.entry(topic).or_default().push(index);
        self.count += 1;
    }

    /// Takes a partition of the topic that this hand has most of, among the `wanted` ones.
    fn give(&mut self, wanted: &BTreeSet<Uuid>) -> Option<TopicIdPartition> {
        let topics = self
            .topics
            .iter_mut()
            .filter(|(topic, _)| wanted.contains(*topic));
        let (topic, indexes) = topics.max_by_key(|(_, indexes)| indexes.len())?;
        let index = indexes.pop()?;
        self.count -= 1;
        Some((*topic, index))
    }

    fn into_partitions(self) -> BTreeSet<TopicIdPartition> {
        let topics = self.topics.into_iter();
        topics
            .flat_map(|(topic, indexes)| indexes.into_iter().map(move |index| (topic, index)))
            .collect()
    }
}

fn deal_ranges(
    members: &[AssignorMember<'_>],
    topics: &[TopicSize],
    assignments: &mut [MemberAssignment],
) {
    let mut seats: Vec<_> = members.iter().zip(assignments).collect();
    seats.sort_by_key(|(member, _)| member.name);
    for topic in topics {
        let mut readers: Vec<_> = seats
            .iter_mut()
            .filter(|(member, _)| member.topics.contains(&topic.id))
            .collect();
        let mut indexes = 0..topic.partitions;
        for (left, (_, assignment)) in (1..=readers.len()).rev().zip(&mut readers) {
            let share = indexes.len().div_ceil(left);
            indexes
                .by_ref()
                .take(share)
                .for_each(|index| assignment.add((topic.id, index)));
        }
    }
}

/// Leaves each member the partitions that it may still have, and returns them all.
fn keep(
    members: &[AssignorMember<'_>],
    topics: &[TopicSize],
    assignments: &mut [MemberAssignment],
) -> HashSet<TopicIdPartition> {
    let counts: HashMap<Uuid, i32> = topics
        .iter()
        .map(|topic| (topic.id, topic.partitions))
        .collect();
    let mut kept = HashSet::new();
    for (member, assignment) in members.iter().zip(assignments) {
        for &(topic, index) in member.target {
            let exists = counts
                .get(&topic)
                .is_some_and(|count| (0..*count).contains(&index));
            if exists && member.topics.contains(&topic) && kept.insert((topic, index)) {
                assignment.add((topic, index));
            }
        }
    }
    kept
}

/// Gives each other partition to the reader that has fewest.
fn deal_rest(
    members: &[AssignorMember<'_>],
    topics: &[TopicSize],
    kept: &HashSet<TopicIdPartition>,
    assignments: &mut [MemberAssignment],
) {
    for topic in topics {
        let partitions = (0..topic.partitions).map(|index| (topic.id, index));
        let mut rest = partitions
            .filter(|partition| !kept.contains(partition))
            .peekable();
        if rest.peek().is_none() {
            continue;
        }
        let readers = members
            .iter()
            .zip(&*assignments)
            .enumerate()
            .filter(|(_, (member, _))| member.topics.contains(&topic.id));
        let mut readers: BinaryHeap<_> = readers
            .map(|(at, (_, assignment))| Reverse((assignment.count, at)))
            .collect();
        for partition in rest {
            if let Some(mut fewest) = readers.peek_mut()
                && let Some(assignment) = assignments.get_mut(fewest.0.1)
            {
                assignment.add(partition);
                fewest.0.0 += 1;
            }
        }
    }
}

/// Moves partitions from the largest assignments to those with at least two fewer. Returns true if it moved any.
///
/// Each move lowers the sum of the squared counts, so repeating this ends.
fn even_out(members: &[AssignorMember<'_>], assignments: &mut [MemberAssignment]) -> bool {
    let mut by_count: BTreeSet<(usize, usize)> = assignments
        .iter()
        .enumerate()
        .map(|(at, assignment)| (assignment.count, at))
        .collect();
    let mut moved = false;
    while let Some((most, giver)) = by_count.pop_last() {
        let mut takers = by_count.iter().take_while(|(count, _)| count + 1 < most);
        let found = takers.find_map(|&(count, taker)| {
            let partition = assignments
                .get_mut(giver)?
                .give(&members.get(taker)?.topics)?;
            assignments.get_mut(taker)?.add(partition);
            Some((count, taker))
        });
        if let Some((count, taker)) = found {
            by_count.remove(&(count, taker));
            by_count.extend([(count + 1, taker), (most - 1, giver)]);
            moved = true;
        }
    }
    moved
}
