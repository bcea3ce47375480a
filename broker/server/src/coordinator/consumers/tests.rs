//! Random comings and goings against the assignors and against a whole group.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_protocol::{ByteString, ErrorCode};
use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use uuid::Uuid;

use super::{
    ASSIGNORS, FixedTopics, Heartbeat, PatternMatch, Requester, TopicIdPartition, TopicSize,
    assignors::{AssignorMember, assign},
};
use crate::{
    config::groups::GroupConfig,
    coordinator::{
        records::{RecordKey, decode},
        restore::restore,
        state::{Group, GroupContext, Journal},
    },
};

const TOPICS: FixedTopics<'_> = FixedTopics(&[("a", 7), ("b", 5), ("c", 1)]);

/// Returns a source of numbers below its argument.
fn dice(mut seed: u64) -> impl FnMut(usize) -> usize {
    move |bound| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(seed >> 33).unwrap() % bound
    }
}

fn assigned(
    assignor: &str,
    members: &[(BTreeSet<Uuid>, BTreeSet<TopicIdPartition>)],
    topics: &[TopicSize],
) -> Vec<BTreeSet<TopicIdPartition>> {
    let members = members.iter().map(|(topics, target)| AssignorMember {
        name: "",
        topics: topics.clone(),
        target,
    });
    assign(assignor, &members.collect::<Vec<_>>(), topics)
}

#[test]
fn each_partition_goes_to_one_subscriber_and_the_result_is_stable() {
    for (seed, assignor) in (0..400).zip(ASSIGNORS.iter().cycle()) {
        let mut roll = dice(seed);
        let topics: Vec<TopicSize> = (0..4)
            .map(|id| TopicSize {
                id: Uuid::from_u128(id),
                partitions: i32::try_from(1 + roll(20)).unwrap(),
            })
            .collect();
        let mut members = Vec::new();
        for _ in 0..=roll(8) {
            members.push((
                topics
                    .iter()
                    .map(|topic| topic.id)
                    .filter(|_| roll(3) > 0)
                    .collect::<BTreeSet<_>>(),
                BTreeSet::new(),
            ));
            let targets = assigned(assignor, &members, &topics);
            members
                .iter_mut()
                .zip(&targets)
                .for_each(|(member, target)| member.1.clone_from(target));
            assert_eq!(
                assigned(assignor, &members, &topics),
                targets,
                "seed {seed}"
            );
        }
        for (topic, index) in topics
            .iter()
            .flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)))
        {
            let readers: Vec<_> = members
                .iter()
                .filter(|(topics, _)| topics.contains(&topic))
                .collect();
            let owners: Vec<_> = members
                .iter()
                .filter(|(_, target)| target.contains(&(topic, index)))
                .collect();
            assert_eq!(owners.len(), readers.len().min(1), "seed {seed}");
            let is_even = |owner: &&(_, BTreeSet<_>)| {
                *assignor == "range"
                    || readers
                        .iter()
                        .all(|reader| reader.1.len() + 1 >= owner.1.len())
            };
            assert!(
                owners
                    .iter()
                    .all(|owner| readers.contains(owner) && is_even(owner)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_new_member_takes_its_share_and_nothing_else_moves() {
    let topics = [1, 2].map(|id| TopicSize {
        id: Uuid::from_u128(id),
        partitions: 100,
    });
    let mut members: Vec<(BTreeSet<Uuid>, BTreeSet<TopicIdPartition>)> = Vec::new();
    for count in 1..=100 {
        members.push((topics.map(|topic| topic.id).into(), BTreeSet::new()));
        let targets = assigned("uniform", &members, &topics);
        let gained = members
            .iter()
            .zip(&targets)
            .map(|((_, before), target)| target.difference(before).count());
        assert_eq!(gained.sum::<usize>(), 200 / count);
        members
            .iter_mut()
            .zip(targets)
            .for_each(|(member, target)| member.1 = target);
    }
}

/// A journal that keeps the last value of each key, takes small batches only, and fails on demand.
#[derive(Default)]
struct Compacted {
    values: RefCell<HashMap<RecordKey, Bytes>>,
    /// The number of writes before the failures begin.
    failing_in: RefCell<Option<usize>>,
}

impl Journal for Compacted {
    fn write(&self, records: &[(RecordKey, Option<Bytes>)]) -> Result<(), ErrorCode> {
        if let Some(left) = &mut *self.failing_in.borrow_mut() {
            *left = left
                .checked_sub(1)
                .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        }
        for (key, value) in records {
            match value {
                Some(value) => self.values.borrow_mut().insert(key.clone(), value.clone()),
                None => self.values.borrow_mut().remove(key),
            };
        }
        Ok(())
    }

    fn max_record_bytes(&self) -> usize {
        200
    }
}

struct Anyone;

impl Requester for Anyone {
    fn hold(&self, _: usize) -> Result<Arc<OwnedSemaphorePermit>, ErrorCode> {
        Ok(Arc::new(
            Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
        ))
    }
}

fn joining(id: usize) -> Heartbeat {
    Heartbeat {
        member_id: id.to_string().into(),
        rebalance_timeout: Some(Duration::from_secs(60)),
        topics: Some(["a".into()].into()),
        pattern: Some(if id.is_multiple_of(2) { "b|c" } else { "" }.into()),
        owned: Some(BTreeSet::new()),
        matched: Some(PatternMatch {
            pattern: "b|c".into(),
            stamp: 1,
            listed: Instant::now(),
            names: Some(["b".into(), "c".into()].into()),
        }),
        ..Heartbeat::default()
    }
}

/// Sends a heartbeat, and acts on the response unless it `is_lost`.
fn heartbeat(group: &mut Group, member: &mut Heartbeat, is_lost: bool, at: &GroupContext<'_>) {
    match group.consumer_heartbeat(member, &Anyone, at) {
        _ if is_lost => {}
        Ok(response) => {
            member.epoch = response.member_epoch;
            let topics = response.assignment.unwrap().topic_partitions.into_iter();
            member.owned = Some(
                topics
                    .flat_map(|topic| {
                        topic
                            .partitions
                            .into_iter()
                            .map(move |index| (topic.topic_id, index))
                    })
                    .collect(),
            );
        }
        Err(refusal) if refusal.0 == ErrorCode::CoordinatorNotAvailable => {}
        Err(_) => (member.epoch, member.owned) = (0, Some(BTreeSet::new())),
    }
}

#[test]
fn no_partition_has_two_readers_under_lost_responses_failed_writes_and_restarts() {
    let (config, id) = (GroupConfig::default(), ByteString::from_static("group"));
    for seed in 0..200 {
        let (mut roll, journal) = (dice(seed), Compacted::default());
        let at = GroupContext {
            now: Instant::now(),
            wall_ms: 0,
            config: &config,
            journal: &journal,
            topics: &TOPICS,
        };
        let (mut group, mut members) =
            (Group::new(id.clone(), 0), BTreeMap::from([(0, joining(0))]));
        for step in 0..200 + 6 * 6 {
            let is_calm = step >= 200;
            let number = if is_calm { step % 6 } else { roll(6) };
            journal
                .failing_in
                .replace((!is_calm && roll(8) == 0).then(|| roll(3)));
            match roll(20) {
                0 if !is_calm => {
                    let values = journal.values.borrow();
                    let entries = values
                        .iter()
                        .map(|(key, value)| decode(Some(&key.encode()), Some(value)).unwrap());
                    group = restore(entries, Vec::new(), &config, 0)
                        .next()
                        .unwrap_or_else(|| Group::new(id.clone(), 0));
                }
                1 | 2 if !is_calm => {
                    members.remove(&number);
                    drop(group.consumer_heartbeat(
                        &Heartbeat {
                            epoch: -1,
                            ..joining(number)
                        },
                        &Anyone,
                        &at,
                    ));
                }
                fate => heartbeat(
                    &mut group,
                    members.entry(number).or_insert_with(|| joining(number)),
                    !is_calm && fate < 6,
                    &at,
                ),
            }
            let read: Vec<&TopicIdPartition> = members
                .values()
                .flat_map(|member| member.owned.iter().flatten())
                .collect();
            assert_eq!(
                read.iter().collect::<BTreeSet<_>>().len(),
                read.len(),
                "seed {seed}, step {step}"
            );
        }
        let read = members
            .values()
            .flat_map(|member| member.owned.iter().flatten())
            .count();
        assert_eq!(
            (read, group.consumers.unwrap().state()),
            (13, "Stable"),
            "seed {seed}"
        );
    }
}

#[test]
fn a_late_or_failed_match_takes_no_topic_from_a_member() {
    let (config, journal, now) = (GroupConfig::default(), Compacted::default(), Instant::now());
    let at = GroupContext {
        now,
        wall_ms: 0,
        config: &config,
        journal: &journal,
        topics: &TOPICS,
    };
    let (mut group, mut member) = (Group::new("group".into(), 0), joining(0));
    let first = member.matched.clone().unwrap();
    let late = PatternMatch {
        listed: now - Duration::from_secs(1),
        names: Some(BTreeSet::new()),
        ..first.clone()
    };
    let failed = PatternMatch {
        names: None,
        ..first.clone()
    };
    for (viewer, matched) in [(0, first), (0, late), (1, failed)] {
        (member.viewer, member.matched) = (viewer, Some(matched));
        heartbeat(&mut group, &mut member, false, &at);
        assert_eq!(member.owned.as_ref().unwrap().len(), 13, "{member:?}");
    }
}
