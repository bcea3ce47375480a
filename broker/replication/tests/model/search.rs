//! The breadth-first search, whose first counterexample is a shortest one.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::iter::successors;

use crate::faults::Bounds;
use crate::hash::{Map, fingerprint};
use crate::invariants::check;
use crate::real::Real;
use crate::steps::{Step, steps};
use crate::world::World;

/// The end of a search.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The number of distinct worlds that were reached.
    pub(crate) worlds: usize,
    /// The invariant that failed, and the steps that lead there.
    pub(crate) violation: Option<(&'static str, Vec<Step>)>,
}

/// Visits every world within the bounds, until an invariant fails.
pub(crate) fn search(bounds: Bounds) -> Outcome {
    let real = &mut Real::new(bounds);
    let first = World::new(real);
    let mut parents = Map::default();
    parents.insert(fingerprint(&first), 0);
    let mut queue = VecDeque::from([first]);
    let mut violation = None;
    while let Some(world) = queue.pop_front() {
        let print = fingerprint(&world);
        if let Err(invariant) = check(&world, real) {
            violation = Some((invariant, trace(real, &parents, print)));
            break;
        }
        for step in steps(&world, &bounds) {
            let new = after(world, real, step);
            if new != world
                && let Entry::Vacant(entry) = parents.entry(fingerprint(&new))
            {
                entry.insert(print);
                queue.push_back(new);
            }
        }
    }
    Outcome {
        worlds: parents.len(),
        violation,
    }
}

/// Takes the given steps, and returns the first invariant that fails.
pub(crate) fn replay(bounds: Bounds, trace: &[Step]) -> Result<(), &'static str> {
    let real = &mut Real::new(bounds);
    let mut world = World::new(real);
    for step in trace {
        assert!(
            steps(&world, &bounds).contains(step),
            "{step:?} is impossible in {world:?}"
        );
        world.take(real, *step);
        check(&world, real)?;
    }
    Ok(())
}

fn after(mut world: World, real: &mut Real, step: Step) -> World {
    world.take(real, step);
    world
}

/// Finds the steps to a world again, by the fingerprints of its ancestors.
fn trace(real: &mut Real, parents: &Map<u64, u64>, last: u64) -> Vec<Step> {
    let path: Vec<u64> = successors(Some(last), |print| parents.get(print).copied()).collect();
    let mut world = World::new(real);
    let mut trace = Vec::new();
    for print in path.into_iter().rev().skip(2) {
        let mut steps = steps(&world, &real.bounds).into_iter();
        let step = steps
            .find(|step| fingerprint(&after(world, real, *step)) == print)
            .unwrap();
        world.take(real, step);
        trace.push(step);
    }
    trace
}
