//! The steps that can follow a world within the bounds.

use crate::faults::{Bounds, Failure, Fault};
use crate::real::N;
use crate::world::World;

/// One indivisible event. The first number is the broker at which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Append(usize),
    Fetch(usize),
    FetchWithoutAnswer(usize),
    Read(usize),
    /// A slow server of ZooKeeper answers.
    ReadOlder(usize),
    /// A leader considers its in-sync set, with one bit for each follower that is slow, or seems live.
    Propose {
        at: usize,
        slow: u8,
        live: u8,
    },
    /// ZooKeeper receives a leader's write.
    Store(usize),
    /// The controller acts on the present registrations.
    Look,
    /// The controller acts on the registrations of these lives; 0 stands for none.
    LookAtStale([u8; N]),
    Leave(usize),
    Register(usize),
    Expire(usize),
    /// The process ends, and the page cache stays.
    Kill(usize),
    PowerCut {
        at: usize,
        kept: u8,
    },
}

/// Returns the steps that are possible now. Some of them may change nothing.
pub(crate) fn steps(world: &World, bounds: &Bounds) -> Vec<Step> {
    let mut steps = Vec::with_capacity(64);
    steps.push(Step::Look);
    for at in 0..N {
        duties(world, bounds, at, &mut steps);
        failures(world, bounds, at, &mut steps);
    }
    if world.stale_views < bounds.stale_views {
        let [a, b, c] = world.brokers.map(|one| one.life);
        let views =
            (0..=a).flat_map(|a| (0..=b).flat_map(move |b| (0..=c).map(move |c| [a, b, c])));
        let stale = views.filter(|lives| *lives != world.registered());
        steps.extend(stale.map(Step::LookAtStale));
    }
    steps
}

fn duties(world: &World, bounds: &Bounds, at: usize, steps: &mut Vec<Step>) {
    let me = &world.brokers[at];
    if me.is_connected() {
        steps.push(Step::Read(at));
        let is_new = me.process.leader.is_none() && me.process.epoch == 0;
        let goes_back = bounds.breaks(Fault::OldFirstRead) && is_new && world.older > 0;
        steps.extend((me.process.behind == 2 || goes_back).then_some(Step::ReadOlder(at)));
        steps.extend((me.process.write > 0).then_some(Step::Store(at)));
    } else {
        steps.push(Step::Register(at));
    }
    if world.leads(at) {
        steps.extend((usize::from(world.appended) < bounds.records).then_some(Step::Append(at)));
        steps.extend((world.moves < bounds.moves).then_some(Step::Leave(at)));
        if me.process.write == 0 {
            let sets = || (0..1_u8 << N).filter(move |set| set >> at & 1 == 0);
            for slow in sets() {
                let live = sets().filter(|live| live & slow == 0);
                steps.extend(live.map(|live| Step::Propose { at, slow, live }));
            }
        }
    } else if me.process.leader.is_some() {
        steps.extend([Step::Fetch(at), Step::FetchWithoutAnswer(at)]);
    }
}

fn failures(world: &World, bounds: &Bounds, at: usize, steps: &mut Vec<Step>) {
    let me = &world.brokers[at];
    let may = |kind| world.failures < bounds.failures && bounds.kinds.contains(&kind);
    if me.has_session && (!me.process.is_up || may(Failure::Expiry)) {
        steps.push(Step::Expire(at));
    }
    if me.process.is_up && may(Failure::Kill) {
        steps.push(Step::Kill(at));
    }
    if !me.is_off() && may(Failure::PowerCut) {
        steps.extend((0..=me.log.len()).map(|kept| Step::PowerCut { at, kept }));
    }
}
