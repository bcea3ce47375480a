//! The invariants K1 to K4 and K6, as properties of one world.

use crate::log::Records;
use crate::real::{N, Real};
use crate::steps::Step;
use crate::world::World;

/// The rounds of everybody's duties within which a partition must heal.
const ROUNDS: usize = 8;

fn must(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(violation) }
}

/// Returns the first invariant that fails.
pub(crate) fn check(world: &World, real: &mut Real) -> Result<(), &'static str> {
    check_safety(world, real)?;
    let healed = healed(*world, real).ok_or("K6: all are back, and the partition does not heal")?;
    check_safety(&healed, real)
}

fn check_safety(world: &World, real: &Real) -> Result<(), &'static str> {
    let owed = if world.is_excused {
        Records::default()
    } else {
        world.acknowledged
    };
    for at in (0..N).filter(|at| world.leads(*at)) {
        let (me, log) = (world.brokers[at].process, world.brokers[at].log);
        let is_rival = |other| world.leads(other) && world.brokers[other].process.epoch == me.epoch;
        must(
            !(0..at).any(is_rival),
            "K3: two leaders in one leader epoch",
        )?;
        if i32::from(me.epoch) >= real.state(world.stored).leader_epoch {
            must(
                log.covers(owed),
                "K1: the leader lacks an acknowledged record",
            )?;
            must(
                me.high_watermark < me.epoch_start || log.below(me.high_watermark).covers(owed),
                "K4: the high watermark went back",
            )?;
        }
    }
    for (a, b) in [(0, 1), (0, 2), (1, 2)].map(|(a, b)| (&world.brokers[a], &world.brokers[b])) {
        let stable = a.process.high_watermark.min(b.process.high_watermark);
        must(
            world.is_excused || a.log.below(stable) == b.log.below(stable),
            "K2: two logs differ below both high watermarks",
        )?;
        let mut pairs = a.log.iter().zip(b.log.iter());
        must(
            pairs.all(|(a, b)| a == b || world.epochs[a] != world.epochs[b]),
            "K3: two records have one offset and one leader epoch",
        )?;
    }
    must(
        !world.has_wasted,
        "K1: R7 gave up an acknowledged record that a live broker had",
    )
}

/// Brings all brokers back and runs their duties until the partition is whole.
fn healed(mut world: World, real: &mut Real) -> Option<World> {
    for at in 0..N {
        world.take(real, Step::Register(at));
    }
    for _ in 0..ROUNDS {
        world.take(real, Step::Look);
        for step in [Step::Read, Step::Fetch, Step::Fetch] {
            (0..N).for_each(|at| world.take(real, step(at)));
        }
        let Some(at) = (0..N).find(|at| world.leads(*at)) else {
            continue;
        };
        let propose = Step::Propose {
            at,
            slow: 0,
            live: u8::MAX,
        };
        for step in [propose, Step::Store(at), Step::Read(at)] {
            world.take(real, step);
        }
        let leader = &world.brokers[at];
        let is_whole = |other: usize| {
            real.state(world.stored)
                .isr
                .contains(&world.life(real, other))
                && world.brokers[other].log == leader.log
        };
        if (0..N).all(is_whole) && leader.process.high_watermark == leader.log.len() {
            return Some(world);
        }
    }
    None
}
