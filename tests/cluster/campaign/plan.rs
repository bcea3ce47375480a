//! Turns a seed into steps, each of which is a few overlapping faults.

use std::time::Duration;

use crate::BROKERS;
use crate::network::{Cut, End};
use crate::rng::Rng;

/// The session timeout of the campaign's brokers. Faults last from a fraction of it to several times as long.
pub(super) const SESSION_MS: u64 = 1200;

/// Something that happens to one broker's process or disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blow {
    /// SIGKILL, and a start when the fault ends.
    Kill,
    /// SIGKILL, and a start at once.
    Bounce,
    /// SIGTERM, and a start when the fault ends.
    Terminate,
    /// SIGSTOP.
    Pause,
    /// No free space.
    FullDisk,
    /// SIGKILL, and the loss of unflushed records.
    PowerCut,
    /// SIGKILL, and the loss of the data directory.
    Wipe,
}

/// A fault. Brokers and ZooKeeper's nodes count from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    Broker(usize, Blow),
    Network(Vec<Cut>),
    /// A broker's wall clock is wrong by these seconds.
    Clock(usize, i64),
    /// SIGKILL for these nodes.
    ZooKeeper(Vec<usize>),
}

/// Faults that begin one after another, and then end.
#[derive(Debug, Clone)]
pub(super) struct Step {
    /// True if the cluster must have healed before the step begins.
    pub(super) from_health: bool,
    /// Each fault with the time that passes after it begins.
    pub(super) faults: Vec<(Fault, Duration)>,
    /// The indexes of the faults in the order of their ends, with the time that passes after each.
    pub(super) ends: Vec<(usize, Duration)>,
}

impl Fault {
    /// Returns the broker that loses data.
    fn loser(&self) -> Option<usize> {
        let Self::Broker(broker, Blow::PowerCut | Blow::Wipe) = self else {
            return None;
        };
        Some(*broker)
    }

    /// Returns true if both cannot be in one step.
    fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Broker(one, _), Self::Broker(another, _)) => {
                one == another || (self.loser().is_some() && other.loser().is_some())
            }
            (Self::ZooKeeper(_), Self::ZooKeeper(_)) => true,
            _ => false,
        }
    }
}

/// Returns a seed's steps. A broker loses data only when the last one that did has caught up, as K1 demands.
pub(super) fn steps(rng: &mut Rng, count: usize) -> Vec<Step> {
    let mut behind = None;
    let step = |_| {
        let mut step = step(rng);
        let loser = step.faults.iter().find_map(|(fault, _)| fault.loser());
        step.from_health |= loser.is_some() && behind.is_some() && loser != behind;
        behind = loser.or_else(|| behind.filter(|_| !step.from_health));
        step
    };
    (0..count).map(step).collect()
}

fn step(rng: &mut Rng) -> Step {
    let wanted = rng.pick(&[1, 1, 2, 2, 3, 3]);
    // Some steps strike only brokers, so that the in-sync set often shrinks to one member or none.
    let only_brokers = rng.chance(25);
    let mut faults: Vec<(Fault, Duration)> = Vec::new();
    while faults.len() < wanted {
        let fault = if only_brokers { blow(rng) } else { fault(rng) };
        if !faults.iter().any(|(other, _)| other.excludes(&fault)) {
            let longest = rng.pick(&[SESSION_MS / 10, SESSION_MS, 2 * SESSION_MS]);
            let time = Duration::from_millis(longest / 2 + rng.below(longest / 2));
            faults.push((fault, time));
        }
    }
    let mut open: Vec<usize> = (0..faults.len()).collect();
    let mut ends = Vec::new();
    while !open.is_empty() {
        let index = rng.pick(&open);
        open.retain(|other| *other != index);
        let time = rng.pick(&[0, 0, 200, 800]);
        ends.push((index, Duration::from_millis(time)));
    }
    Step {
        from_health: rng.chance(60),
        faults,
        ends,
    }
}

fn broker(rng: &mut Rng) -> usize {
    rng.pick(&[0, 1, 2])
}

fn blow(rng: &mut Rng) -> Fault {
    use Blow::{Bounce, FullDisk, Kill, Pause, PowerCut, Terminate, Wipe};
    let blows = [
        Kill, Kill, Bounce, Terminate, Pause, Pause, FullDisk, PowerCut, PowerCut, Wipe,
    ];
    Fault::Broker(broker(rng), rng.pick(&blows))
}

fn fault(rng: &mut Rng) -> Fault {
    match rng.below(100) {
        0..45 => blow(rng),
        45..78 => Fault::Network(cuts(rng)),
        78..88 => {
            let seconds = rng.pick(&[30, 3600, 2 * 86_400]) * rng.pick(&[1, -1]);
            Fault::Clock(broker(rng), seconds)
        }
        88..97 => Fault::ZooKeeper(vec![broker(rng)]),
        _ => Fault::ZooKeeper(vec![0, 1, 2]),
    }
}

fn cuts(rng: &mut Rng) -> Vec<Cut> {
    let index = broker(rng);
    let [next, last] = [1, 2].map(|distance| (index + distance) % BROKERS);
    let [one, second, third] = [index, next, last].map(End::Broker);
    let split = |near: &[End], far: &[End]| -> Vec<Cut> {
        let pairs = near.iter().flat_map(|a| far.iter().map(|b| (*a, *b)));
        let both_ways = pairs.flat_map(|(a, b)| [Cut::Packets(a, b), Cut::Packets(b, a)]);
        both_ways.collect()
    };
    match rng.below(9) {
        0 => split(&[one], &[second, third, End::ZooKeeper]),
        1 => split(&[one, End::ZooKeeper], &[second, third]),
        2 => split(&[one], &[second, third]),
        3 => split(&[one], &[End::ZooKeeper]),
        4 => vec![Cut::Packets(one, End::ZooKeeper)],
        // Writes to ZooKeeper land, and their responses are lost.
        5 => vec![Cut::Packets(End::ZooKeeper, one)],
        6 => vec![Cut::Packets(one, rng.pick(&[second, third]))],
        7 => vec![Cut::Calls(index, next), Cut::Calls(index, last)],
        _ => vec![Cut::Calls(next, index), Cut::Calls(last, index)],
    }
}
