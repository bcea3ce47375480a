//! The state function: every change of a partition's [`State`].

use crate::divergence::Position;
use crate::state::{BrokerId, Brokers, Life, Registration, State, without};

/// A reason to change a partition's state.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// The leader changes the in-sync set (R4, R5).
    Isr {
        /// Followers that have caught up.
        add: &'a [Life],
        /// Followers that have fallen behind.
        remove: &'a [BrokerId],
    },
    /// The controller has read the registrations. It removes dead brokers, elects, completes reassignments and moves
    /// leaderships (R5, R6, R10, R11).
    Brokers(&'a Brokers),
    /// The controller gives a partition without a leader to the longest log (R7).
    Elect(Life),
    /// The controller starts a move to these distinct brokers, in place of any move in progress (R11).
    Reassign(&'a [BrokerId]),
    /// The controller raises the leader epoch to at least this one, which sets a promoted copy's own records apart.
    Raise(i32),
}

/// Returns the state of a new partition, or `None` while none of its brokers is live.
#[must_use]
pub fn first_state(replicas: &[BrokerId], brokers: &Brokers) -> Option<State> {
    let mut state = State {
        replicas: replicas.to_vec(),
        ..State::default()
    };
    for life in replicas.iter().filter_map(|id| present(brokers, *id)) {
        insert(&mut state.isr, life);
    }
    state.leader = Some(best_member(&state, brokers)?.broker);
    Some(state)
}

/// Returns the state after `event`, which equals `old` if there is nothing to store.
#[must_use]
pub fn next(old: &State, event: Event<'_>, min_isr: usize) -> State {
    let mut new = old.clone();
    match event {
        Event::Isr { add, remove } => {
            let follows = |broker| old.leader != Some(broker) && old.replicas.contains(&broker);
            for life in add.iter().filter(|life| follows(life.broker)) {
                insert(&mut new.isr, *life);
            }
            retire(&mut new, |life| {
                follows(life.broker) && remove.contains(&life.broker)
            });
        }
        Event::Brokers(brokers) => {
            retire(&mut new, |life| present(brokers, life.broker) != Some(life));
            complete_move(&mut new, min_isr);
            choose_leader(&mut new, brokers);
        }
        Event::Elect(life) => {
            if old.leader.is_none() && old.replicas.contains(&life.broker) {
                lead(&mut new, life);
            }
        }
        Event::Reassign(target) => begin_move(&mut new, target),
        Event::Raise(least) => new.leader_epoch = old.leader_epoch.max(least),
    }
    let State { isr, eligible, .. } = &mut new;
    eligible.retain(|life| isr.iter().all(|member| member.broker != life.broker));
    if new.isr.len() >= new.quorum(min_isr) {
        new.eligible.clear();
    }
    new
}

/// Returns true if only a comparison of logs can find a leader: all eligible replicas are back, and none is intact
/// (R7). `state` must be a result of [`Event::Brokers`] with the same `brokers`.
#[must_use]
pub fn needs_longest_log(state: &State, brokers: &Brokers) -> bool {
    let is_back = |life: &Life| registration_since(brokers, *life).is_some();
    state.leader.is_none() && state.eligible.iter().all(is_back)
}

/// Returns the replica that leads after a comparison of logs, or `None` while an answer is missing (R7).
///
/// The longest log of the eligible replicas has every committed record that one of them has. Another replica wins only
/// if its log continues that one: it may end in a later epoch's uncommitted records and still lack committed ones.
/// `until` asks a replica for [`Log::position_until`](crate::Log::position_until) an epoch.
pub fn longest_log(
    state: &State,
    logs: &[(Life, Position)],
    mut until: impl FnMut(Life, i32) -> Option<Position>,
) -> Option<Life> {
    let was_last = |life: &Life| state.eligible.iter().any(|last| last.broker == life.broker);
    let mut rivals = logs.to_vec();
    rivals.retain(|(life, _)| was_last(life));
    let Some((
        _,
        Position {
            last_epoch: Some(epoch),
            end,
        },
    )) = longest(&rivals)
    else {
        return longest(logs).map(|(life, _)| life);
    };
    let mut is_complete = true;
    rivals = logs.to_vec();
    rivals.retain(|(life, log)| {
        if was_last(life) {
            return true;
        }
        let shared = if log.last_epoch > Some(epoch) {
            until(*life, epoch)
        } else {
            Some(*log)
        };
        is_complete &= shared.is_some();
        // Without an epoch, retention has deleted all that lies below the position.
        shared.is_some_and(|shared| {
            shared.end >= end && shared.last_epoch.is_none_or(|last| last == epoch)
        })
    });
    longest(&rivals)
        .filter(|_| is_complete)
        .map(|(life, _)| life)
}

/// Returns the longest log by last epoch, then by end; the first of equals.
fn longest(logs: &[(Life, Position)]) -> Option<(Life, Position)> {
    // A log that retention has emptied has no epoch, but all offsets below its end were committed.
    let positions = logs.iter().map(|(_, position)| position);
    let emptied = positions.filter(|position| position.last_epoch.is_none());
    let committed = emptied.map(|position| position.end).max();
    let whole = logs.iter().filter(|(_, log)| Some(log.end) >= committed);
    whole.rev().max_by_key(|(_, position)| *position).copied()
}

fn present(brokers: &Brokers, broker: BrokerId) -> Option<Life> {
    let epoch = brokers.get(&broker)?.epoch;
    Some(Life { broker, epoch })
}

/// Returns the registration of this incarnation or a later one. An earlier one is stale and says nothing about it.
fn registration_since(brokers: &Brokers, life: Life) -> Option<&Registration> {
    let found = brokers.get(&life.broker);
    found.filter(|found| found.epoch >= life.epoch)
}

/// Adds an incarnation to an ordered set, replacing any other of the same broker.
fn insert(set: &mut Vec<Life>, life: Life) {
    set.retain(|other| other.broker != life.broker);
    let at = set.partition_point(|other| other.broker < life.broker);
    set.insert(at, life);
}

/// Moves members from the in-sync set to the eligible ones. [`next`] forgets them if enough members remain.
fn retire(state: &mut State, goes: impl Fn(Life) -> bool) {
    for life in state.isr.extract_if(.., |life| goes(*life)) {
        insert(&mut state.eligible, life);
    }
    state.leader = state.leader.filter(|id| state.member(*id).is_some());
}

fn lead(state: &mut State, life: Life) {
    insert(&mut state.isr, life);
    state.leader = Some(life.broker);
    state.leader_epoch = state.leader_epoch.saturating_add(1);
}

fn is_leaving(brokers: &Brokers, broker: BrokerId) -> bool {
    brokers.get(&broker).is_none_or(|found| found.leaving)
}

/// Returns the first member in the order of the replicas, avoiding brokers that are stopping or have a full disk.
fn best_member(state: &State, brokers: &Brokers) -> Option<Life> {
    let members = state.replicas.iter().filter_map(|id| state.member(*id));
    members.min_by_key(|life| is_leaving(brokers, life.broker))
}

fn choose_leader(state: &mut State, brokers: &Brokers) {
    let best = best_member(state, brokers);
    let chosen = match state.leader {
        None => best.or_else(|| intact_candidate(state, brokers)),
        Some(leader) => best.filter(|best| {
            let is_preferred = state.replicas.first() == Some(&best.broker);
            best.broker != leader
                && !is_leaving(brokers, best.broker)
                && (is_preferred || is_leaving(brokers, leader))
        }),
    };
    if let Some(life) = chosen {
        lead(state, life);
    }
}

/// Returns the current incarnation of an eligible broker that has lost nothing since it left the in-sync set.
fn intact_candidate(state: &State, brokers: &Brokers) -> Option<Life> {
    let is_intact = |life: &&Life| {
        let found = registration_since(brokers, **life);
        found.is_some_and(|found| found.intact_since <= life.epoch)
    };
    let candidate = state.eligible.iter().find(is_intact)?;
    present(brokers, candidate.broker)
}

fn begin_move(state: &mut State, target: &[BrokerId]) {
    if target.is_empty() || target == state.target() {
        return;
    }
    // A replica that an earlier move added counts as settled once it may hold committed records alone.
    let holds = |id: &BrokerId| {
        let mut holders = state.isr.iter().chain(&state.eligible);
        !state.adding.contains(id) || holders.any(|life| life.broker == *id)
    };
    let settled: Vec<BrokerId> = state.replicas.iter().copied().filter(holds).collect();
    state.adding = without(target, &settled);
    state.removing = without(&settled, target);
    state.replicas = [target, &state.removing].concat();
    state.leader_epoch = state.leader_epoch.saturating_add(1);
}

/// Drops the old replicas once the new ones are in sync and enough members remain.
fn complete_move(state: &mut State, min_isr: usize) {
    if !state.is_moving() {
        return;
    }
    let target = state.target();
    let staying = state
        .isr
        .iter()
        .filter(|life| target.contains(&life.broker));
    let caught_up = state.adding.iter().all(|id| state.member(*id).is_some());
    if !caught_up || staying.count() < min_isr.min(target.len()).max(1) {
        return;
    }
    state.isr.retain(|life| target.contains(&life.broker));
    state.leader = state.leader.filter(|leader| target.contains(leader));
    state.replicas = target;
    state.adding.clear();
    state.removing.clear();
    state.leader_epoch = state.leader_epoch.saturating_add(1);
}
