//! Examples of the rules: placement, elections, reassignment, and the counterexamples of past bugs.

#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker_replication::{
    BrokerId, Brokers, EpochEnd, Event, Host, Leadership, Life, Log, Position, Registration, State,
    Verdict, compare, first_state, longest_log, needs_longest_log, next, place,
};

const MIN_ISR: usize = 2;

fn hosts(count: BrokerId, rack: impl Fn(BrokerId) -> Option<String>) -> Vec<Host> {
    let host = |broker| Host {
        broker,
        rack: rack(broker),
        leaders: 0,
        replicas: 0,
    };
    (0..count).map(host).collect()
}

fn place_many(hosts: &mut [Host], partitions: usize, factor: usize) -> Vec<Vec<BrokerId>> {
    (0..partitions)
        .map(|_| place(hosts, factor).unwrap())
        .collect()
}

/// Returns the number of times that each broker occurs, in the order of the brokers.
fn counts(brokers: impl Iterator<Item = BrokerId>) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    brokers.for_each(|broker| *counts.entry(broker).or_insert(0) += 1);
    counts.into_values().collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn life(broker: BrokerId) -> Life {
    Life { broker, epoch: 1 }
}

fn live(ids: &[BrokerId]) -> Brokers {
    let first = Registration {
        epoch: 1,
        intact_since: 1,
        leaving: false,
    };
    ids.iter().map(|id| (*id, first)).collect()
}

fn all() -> Brokers {
    live(&[1, 2, 3, 4, 5, 6])
}

fn leaving(ids: &[BrokerId]) -> Brokers {
    let mut brokers = all();
    for (id, registration) in &mut brokers {
        registration.leaving = ids.contains(id);
    }
    brokers
}

fn healthy() -> State {
    first_state(&[1, 2, 3], &all()).unwrap()
}

fn look(state: &State, brokers: &Brokers) -> State {
    next(state, Event::Brokers(brokers), MIN_ISR)
}

fn reassign(state: &State, target: &[BrokerId]) -> State {
    next(state, Event::Reassign(target), MIN_ISR)
}

fn join(state: &State, broker: BrokerId) -> State {
    next(
        state,
        Event::Isr {
            add: &[life(broker)],
            remove: &[],
        },
        MIN_ISR,
    )
}

fn members(state: &State) -> Vec<BrokerId> {
    state.isr.iter().map(|life| life.broker).collect()
}

#[test]
fn placement_spreads_leaders_and_replicas_evenly() {
    for count in 3..=12 {
        let placed = place_many(&mut hosts(count, |_| None), 100, 3);
        let leaders = counts(placed.iter().map(|replicas| replicas[0]));
        let replicas = counts(placed.concat().into_iter());
        assert_eq!(leaders.len(), usize::try_from(count).unwrap());
        assert!(spread(&leaders) <= 1, "leaders: {leaders:?}");
        assert!(spread(&replicas) <= 2, "replicas: {replicas:?}");
    }
}

#[test]
fn placement_uses_each_rack_before_it_repeats_one() {
    for (racks, factor) in [(3, 3), (4, 3), (2, 3), (3, 2)] {
        let mut hosts = hosts(7, |broker| Some((broker % racks).to_string()));
        for replicas in place_many(&mut hosts, 50, factor) {
            let used: BTreeSet<_> = replicas.iter().map(|broker| broker % racks).collect();
            assert_eq!(
                used.len(),
                factor.min(racks.try_into().unwrap()),
                "{replicas:?}"
            );
            assert_eq!(BTreeSet::from_iter(&replicas).len(), factor, "{replicas:?}");
        }
    }
}

#[test]
fn placement_refuses_more_replicas_than_brokers() {
    assert_eq!(place(&mut hosts(2, |_| None), 3), None);
    assert_eq!(place(&mut hosts(2, |_| None), 0), None);
    assert_eq!(place(&mut hosts(1, |_| None), 1), Some(vec![0]));
}

#[test]
fn the_leaderships_of_a_dead_broker_go_to_all_others() {
    for count in (3..=12).chain([21]) {
        let ids: Vec<BrokerId> = (0..count).collect();
        let placed = place_many(
            &mut hosts(count, |_| None),
            10 * ids.len() * (ids.len() - 1),
            3,
        );
        for dead in 0..count {
            let mut others = live(&ids);
            others.remove(&dead);
            let led = placed.iter().filter(|replicas| replicas[0] == dead);
            let states = led.map(|replicas| first_state(replicas, &live(&ids)).unwrap());
            let heirs = counts(states.map(|state| look(&state, &others).leader.unwrap()));
            assert_eq!(heirs.len(), others.len(), "the heirs of {dead}: {heirs:?}");
            assert!(
                heirs.iter().all(|share| *share <= 15),
                "a fair share is 10: {heirs:?}"
            );
        }
    }
}

#[test]
fn a_reassignment_grows_catches_up_and_shrinks() {
    let grown = reassign(&healthy(), &[4, 2, 3]);
    assert_eq!(
        (&grown.replicas[..], grown.leader, grown.leader_epoch),
        (&[4, 2, 3, 1][..], Some(1), 1)
    );
    assert_eq!(look(&grown, &all()), grown);
    assert_eq!(reassign(&grown, &[4, 2, 3]), grown);

    let done = look(&join(&grown, 4), &all());
    assert_eq!((&done.replicas[..], done.leader), (&[4, 2, 3][..], Some(4)));
    assert_eq!(members(&done), [2, 3, 4]);
    assert!(!done.is_moving() && done.leader_epoch > grown.leader_epoch);
}

#[test]
fn a_reassignment_waits_until_enough_members_remain() {
    let brokers = live(&[1, 2]);
    let waiting = look(&reassign(&healthy(), &[1, 3]), &brokers);
    assert_eq!(
        (members(&waiting), &waiting.removing[..]),
        (vec![1, 2], &[2][..])
    );
    assert_eq!(look(&join(&waiting, 3), &all()).replicas, [1, 3]);
}

#[test]
fn raising_the_leader_epoch_changes_nothing_else_and_never_lowers_it() {
    let raised = next(&healthy(), Event::Raise(1000), MIN_ISR);
    assert_eq!(
        raised,
        State {
            leader_epoch: 1000,
            ..healthy()
        }
    );
    assert_eq!(next(&raised, Event::Raise(7), MIN_ISR), raised);
}

#[test]
fn a_cancelled_reassignment_returns_to_the_origin() {
    let moving = join(&reassign(&healthy(), &[4, 5, 6]), 4);
    let back = look(&reassign(&moving, &moving.origin()), &all());
    assert_eq!(
        back,
        State {
            leader_epoch: 3,
            ..healthy()
        }
    );
}

#[test]
fn a_replaced_reassignment_keeps_a_new_member_until_the_end() {
    let moving = join(&reassign(&healthy(), &[4, 5, 3]), 4);
    let replaced = reassign(&moving, &[6, 2, 3]);
    assert_eq!(
        (&replaced.adding[..], &replaced.removing[..]),
        (&[6][..], &[4, 1][..])
    );
    assert_eq!(members(&look(&join(&replaced, 6), &all())), [2, 3, 6]);
}

#[test]
fn a_leaving_leader_hands_over_to_a_member_that_stays() {
    let moved = look(&healthy(), &leaving(&[1, 2]));
    assert_eq!((moved.leader, moved.leader_epoch), (Some(3), 1));
    assert_eq!(members(&moved), [1, 2, 3]);
    assert_eq!(look(&moved, &leaving(&[1, 2])), moved);
}

#[test]
fn a_leaving_leader_stays_if_all_members_leave() {
    assert_eq!(look(&healthy(), &leaving(&[1, 2, 3])), healthy());
}

#[test]
fn the_preferred_leader_returns_once_it_is_in_sync() {
    let without = look(&healthy(), &live(&[2, 3]));
    assert_eq!(without.leader, Some(2));
    assert_eq!(look(&without, &all()), without);
    let back = look(&join(&without, 1), &all());
    assert_eq!((back.leader, back.leader_epoch), (Some(1), 2));
}

#[test]
fn a_busy_leader_waits_a_while_for_a_follower_that_is_about_to_join() {
    let alone = first_state(&[1, 2], &live(&[1])).unwrap();
    let seconds = Duration::from_secs;
    let mut leader = Leadership::begin(alone, 0, 1, seconds(10), 0, seconds(0));
    leader.fetched(life(2), 5, 5, seconds(1));
    assert_eq!(leader.committed(9, seconds(2), |_| true), Some(5));
    assert_eq!(leader.committed(9, seconds(2), |_| false), Some(9));
    assert_eq!(leader.committed(9, seconds(12), |_| true), Some(9));
}

#[test]
fn fetches_of_other_partitions_count_only_while_a_fetch_of_this_one_may_wait() {
    let seconds = Duration::from_secs;
    let mut leader = Leadership::begin(healthy(), 0, MIN_ISR, seconds(30), 0, seconds(0));
    leader.fetched(life(2), 0, 0, seconds(1));
    // Broker 3 has never fetched this partition, so it counts for nothing.
    for (now, broker, silence) in [(4, 2, 0), (9, 2, 3), (4, 3, 3)] {
        let last_fetch = |id| (id == broker).then_some(seconds(now));
        assert_eq!(
            leader.followers_silent_for(seconds(now), seconds(5), last_fetch),
            Some(seconds(silence))
        );
    }
}

#[test]
fn outdated_registrations_do_not_cost_a_broker_its_eligibility() {
    // Broker 1 had a power cut, caught up in its second life, and was the last to lead. Broker 2 is down.
    let second = Life {
        broker: 1,
        epoch: 2,
    };
    let state = State {
        replicas: vec![1, 2],
        eligible: vec![second, life(2)],
        ..State::default()
    };
    let after_outdated = look(&state, &live(&[1]));
    let present = Registration {
        epoch: 2,
        intact_since: 2,
        leaving: false,
    };
    assert!(look(&after_outdated, &Brokers::from([(1, present)])).is_led_by(second));

    let alone = State {
        replicas: vec![1],
        eligible: vec![second],
        ..State::default()
    };
    assert!(!needs_longest_log(&look(&alone, &live(&[1])), &live(&[1])));
}

/// A log with the offsets 50 to 99, all of leader epoch 1.
struct Fifty;

impl Log for Fifty {
    fn start(&self) -> i64 {
        50
    }

    fn position(&self) -> Position {
        Position {
            last_epoch: Some(1),
            end: 100,
        }
    }

    fn end_of(&self, epoch: i32) -> Option<EpochEnd> {
        (epoch >= 1).then_some(EpochEnd { epoch: 1, end: 100 })
    }
}

fn emptied(end: i64) -> Position {
    Position {
        last_epoch: None,
        end,
    }
}

#[test]
fn a_follower_that_retention_has_emptied_keeps_its_log_end() {
    // After a restart at 50, a member that is elected would give the committed offsets up to 99 to new records.
    for end in [50, 70, 100] {
        assert_eq!(compare(&Fifty, emptied(end)), Verdict::Continue, "{end}");
    }
    for end in [49, 101] {
        assert_eq!(compare(&Fifty, emptied(end)), Verdict::Restart, "{end}");
    }
}

#[test]
fn a_log_that_retention_has_emptied_is_longer_than_one_that_ends_before_it() {
    let beside = |end| {
        let logs = [(life(1), emptied(end)), (life(2), Fifty.position())];
        longest_log(&last_members(&[1, 2]), &logs, |_, _| None)
    };
    assert_eq!(beside(101), Some(life(1)));
    assert_eq!(beside(100), Some(life(2)));
    assert_eq!(beside(0), Some(life(2)));
}

fn last_members(ids: &[BrokerId]) -> State {
    State {
        eligible: ids.iter().copied().map(life).collect(),
        ..State::default()
    }
}

fn at(epoch: i32, end: i64) -> Position {
    Position {
        last_epoch: Some(epoch),
        end,
    }
}

#[test]
fn a_replica_that_left_earlier_wins_only_if_it_continues_the_longest_log_of_the_last_members() {
    let winner = |other: Position, until: Option<Position>| {
        let logs = [(life(1), at(1, 10)), (life(2), at(3, 20)), (life(3), other)];
        let until = |asked, epoch| until.filter(|_| (asked, epoch) == (life(3), 3));
        longest_log(&last_members(&[1, 2]), &logs, until).map(|life| life.broker)
    };
    for (other, until, expected) in [
        (at(3, 21), None, Some(3)),
        (at(2, 30), None, Some(2)),
        (emptied(21), None, Some(3)),
        (at(4, 30), None, None),
        (at(4, 30), Some(at(3, 20)), Some(3)),
        (at(4, 30), Some(at(3, 19)), Some(2)),
        (at(4, 30), Some(at(2, 25)), Some(2)),
        (at(4, 30), Some(emptied(20)), Some(3)),
        (at(4, 30), Some(emptied(19)), Some(2)),
    ] {
        assert_eq!(winner(other, until), expected, "{other:?}, {until:?}");
    }
}
