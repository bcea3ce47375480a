//! The calls of the real state function and of the real `Leadership`.
//!
//! Each distinct value gets a number and each call is made once, so that a world is a few bytes.

use std::time::Duration;

use broker_replication::{
    BrokerId, Brokers, Event, Leadership, Life, Registration, State, first_state,
    needs_longest_log, next,
};

use crate::faults::{Bounds, Fault};
use crate::hash::Map;

/// The number of brokers.
pub(crate) const N: usize = 3;

/// The number of a [`State`]; 0 stands for none.
pub(crate) type StateId = u16;
/// The number of a [`Leader`]; 0 stands for none.
pub(crate) type LeaderId = u32;

/// The time of all fetches.
const EARLY: Duration = Duration::ZERO;
const MAX_LAG: Duration = Duration::from_secs(1);
/// A time at which every fetch is too old.
const LATE: Duration = Duration::from_secs(2);

/// The controller's view of one registration. Broker epoch 0 stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Seen {
    pub(crate) life: u8,
    pub(crate) intact_since: u8,
    pub(crate) leaving: bool,
}

pub(crate) type View = [Seen; N];

/// A call that changes a [`Leadership`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Call {
    /// A leader epoch begins at a log end.
    Begin(StateId, u8),
    /// A state was read; true if its version is higher.
    Update(StateId, bool),
    Fetched {
        follower: u8,
        life: u8,
        end: u8,
    },
    /// The sets `slow` and `live` have one bit for each broker.
    Propose {
        high_watermark: u8,
        log_end: u8,
        slow: u8,
        live: u8,
    },
}

/// A leadership, and what the driver has told it and heard from it.
#[derive(Clone)]
pub(crate) struct Leader {
    real: Leadership,
    version: i32,
    /// The life of each follower that fetched last.
    lives: [u8; N],
    pub(crate) proposal: StateId,
}

/// A leader without its version number, which would make the number of worlds infinite.
type LeaderKey = (Leadership, [u8; N], StateId, Option<State>);

/// The values and the results of all calls so far.
pub(crate) struct Real {
    pub(crate) bounds: Bounds,
    states: Vec<State>,
    state_ids: Map<State, StateId>,
    leaders: Vec<Leader>,
    leader_ids: Map<LeaderKey, LeaderId>,
    calls: Map<(LeaderId, Call), LeaderId>,
    looks: Map<(StateId, View), (StateId, bool)>,
}

pub(crate) fn life(broker: usize, epoch: u8) -> Life {
    Life {
        broker: broker as BrokerId,
        epoch: epoch.into(),
    }
}

fn brokers(view: View) -> Brokers {
    let live = (0..).zip(view).filter(|(_, seen)| seen.life > 0);
    let registration = |seen: Seen| Registration {
        epoch: seen.life.into(),
        intact_since: seen.intact_since.into(),
        leaving: seen.leaving,
    };
    live.map(|(id, seen)| (id, registration(seen))).collect()
}

impl Real {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            states: Vec::new(),
            state_ids: Map::default(),
            leaders: Vec::new(),
            leader_ids: Map::default(),
            calls: Map::default(),
            looks: Map::default(),
        }
    }

    pub(crate) fn state(&self, id: StateId) -> &State {
        &self.states[usize::from(id) - 1]
    }

    pub(crate) fn leader(&self, id: LeaderId) -> &Leader {
        &self.leaders[id as usize - 1]
    }

    fn number(&mut self, state: State) -> StateId {
        *self.state_ids.entry(state).or_insert_with_key(|state| {
            self.states.push(state.clone());
            self.states.len().try_into().unwrap()
        })
    }

    /// Numbers the state that a write puts in place of `old`.
    fn successor(&mut self, old: &State, mut new: State) -> StateId {
        if self.bounds.breaks(Fault::EligibleStays) {
            let former = old.isr.iter().chain(&old.eligible).copied();
            new.eligible = former
                .filter(|life| new.member(life.broker).is_none())
                .collect();
            new.eligible.sort_unstable();
        }
        self.number(new)
    }

    pub(crate) fn first(&mut self, view: View) -> StateId {
        self.number(first_state(&[0, 1, 2], &brokers(view)).unwrap())
    }

    /// Returns the state after the controller has seen the registrations, and whether it needs the longest log.
    pub(crate) fn look(&mut self, id: StateId, view: View) -> (StateId, bool) {
        if let Some(known) = self.looks.get(&(id, view)) {
            return *known;
        }
        let (old, mut brokers) = (self.state(id).clone(), brokers(view));
        for (id, found) in &mut brokers {
            let was_killed = found.intact_since < found.epoch;
            if self.bounds.breaks(Fault::AnyEligible)
                || (self.bounds.breaks(Fault::LastStopIntact) && was_killed)
            {
                found.intact_since = 0;
            }
            if self.bounds.breaks(Fault::GoneById) {
                found.epoch = old.member(*id).map_or(found.epoch, |member| member.epoch);
            }
        }
        let new = next(&old, Event::Brokers(&brokers), self.bounds.min_isr);
        let needs_log = needs_longest_log(&new, &brokers);
        let result = (self.successor(&old, new), needs_log);
        self.looks.insert((id, view), result);
        result
    }

    pub(crate) fn elect(&mut self, id: StateId, life: Life) -> StateId {
        let old = self.state(id).clone();
        let new = next(&old, Event::Elect(life), self.bounds.min_isr);
        self.successor(&old, new)
    }

    /// Returns the leader after a call.
    pub(crate) fn call(&mut self, id: LeaderId, call: Call) -> LeaderId {
        if let Some(known) = self.calls.get(&(id, call)) {
            return *known;
        }
        let leader = self.apply(id, call);
        let mut blank = leader.real.clone();
        let pending = blank
            .propose(0, 0, EARLY, |_| false)
            .map(|(state, _)| state.clone());
        blank.update(leader.real.stored(), i32::MAX, self.bounds.leaders_min_isr);
        let key = (blank, leader.lives, leader.proposal, pending);
        let new = *self.leader_ids.entry(key).or_insert_with(|| {
            self.leaders.push(leader);
            self.leaders.len().try_into().unwrap()
        });
        self.calls.insert((id, call), new);
        new
    }

    fn apply(&mut self, id: LeaderId, call: Call) -> Leader {
        match call {
            Call::Begin(state, log_end) => self.begin(id, state, log_end),
            Call::Update(state, is_newer) => {
                let mut leader = self.leader(id).clone();
                if is_newer || self.bounds.breaks(Fault::ForgottenWrite) {
                    (leader.version, leader.proposal) = (leader.version + 1, 0);
                }
                let min_isr = self.bounds.leaders_min_isr;
                leader
                    .real
                    .update(&self.as_read(state), leader.version, min_isr);
                leader
            }
            Call::Fetched {
                follower,
                life,
                end,
            } => {
                let mut leader = self.leader(id).clone();
                leader.lives[usize::from(follower)] = life;
                leader.fetched(follower.into(), end.into(), EARLY);
                leader
            }
            Call::Propose {
                high_watermark,
                log_end,
                slow,
                live,
            } => {
                let mut leader = self.leader(id).clone();
                let now = if slow == 0 { EARLY } else { LATE };
                leader.repeat_fetches(!slow, now);
                let is_live = |life: Life| live >> life.broker & 1 == 1;
                let proposal =
                    leader
                        .real
                        .propose(high_watermark.into(), log_end.into(), now, is_live);
                if let Some((new, version)) = proposal.map(|(new, at)| (new.clone(), at)) {
                    assert_eq!(version, leader.version, "the version of a proposal");
                    leader.proposal = self.successor(leader.real.stored(), new);
                }
                leader.repeat_fetches(!slow, EARLY);
                leader
            }
        }
    }

    /// Begins a leadership. Only a fault passes an `earlier` one.
    fn begin(&self, earlier: LeaderId, state: StateId, log_end: u8) -> Leader {
        let start = if self.bounds.breaks(Fault::NoEpochStart) {
            0
        } else {
            log_end.into()
        };
        let min_isr = self.bounds.leaders_min_isr;
        let real = Leadership::begin(self.as_read(state), 0, min_isr, MAX_LAG, start, EARLY);
        let mut leader = Leader {
            real,
            version: 0,
            lives: [0; N],
            proposal: 0,
        };
        if earlier > 0 {
            let earlier = self.leader(earlier);
            leader.lives = earlier.lives;
            for follower in 0..N {
                if let Some(end) = earlier.real.end_of(follower as BrokerId) {
                    leader.fetched(follower, end, EARLY);
                }
            }
        }
        leader
    }

    /// Returns a state as a leader reads it.
    fn as_read(&self, id: StateId) -> State {
        let mut state = self.state(id).clone();
        if self.bounds.breaks(Fault::EligibleStays) && state.isr.len() >= self.bounds.min_isr {
            state.eligible.clear();
        }
        state
    }

    /// Returns the committed offset. It is asked for late, when the leader waits for members only.
    pub(crate) fn committed(&self, id: LeaderId, log_end: u8) -> Option<u8> {
        let leader = self.leader(id);
        let committed = |real: &Leadership| real.committed(log_end.into(), LATE, |_| true);
        let end = match self.miscounted(leader) {
            None => committed(&leader.real),
            Some(state) => {
                let mut misled = leader.real.clone();
                misled.update(&state, leader.version + 1, 1);
                committed(&misled)
            }
        };
        end.map(|end| end as u8)
    }

    /// Returns a state with the members that a leader waits for if R2 or R3 is broken.
    fn miscounted(&self, leader: &Leader) -> Option<State> {
        let (fault, stored) = (self.bounds.fault?, leader.real.stored());
        let proposed = if leader.proposal > 0 {
            self.state(leader.proposal)
        } else {
            stored
        };
        let both = || stored.isr.iter().chain(&proposed.isr).copied();
        let is_newest = |life: &Life| life.epoch >= leader.lives[life.broker as usize].into();
        let moves = leader.real.has_quorum() && stored.eligible.is_empty();
        let isr = match (fault, moves) {
            (Fault::SmallIsr, false) => both().collect(),
            (Fault::EligibleIgnored, false) if leader.real.has_quorum() => both().collect(),
            (Fault::OldLifeIgnored, true) => both().filter(is_newest).collect(),
            (Fault::EarlyRemoval, true) => proposed.isr.clone(),
            (Fault::LateAddition, true) => stored.isr.clone(),
            _ => return None,
        };
        Some(State {
            isr,
            eligible: Vec::new(),
            ..stored.clone()
        })
    }
}

impl Leader {
    /// Records a fetch as caught up at `now`, so that only [`Call::Propose`] decides that a follower is slow.
    fn fetched(&mut self, follower: usize, end: i64, now: Duration) {
        self.real
            .fetched(life(follower, self.lives[follower]), end, end, now);
    }

    /// Moves the last fetches of a set of followers to another time.
    fn repeat_fetches(&mut self, followers: u8, now: Duration) {
        for follower in (0..N).filter(|follower| followers >> follower & 1 == 1) {
            if let Some(end) = self.real.end_of(follower as BrokerId) {
                self.fetched(follower, end, now);
            }
        }
    }
}
