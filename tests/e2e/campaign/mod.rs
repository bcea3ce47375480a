//! A fault injection campaign that checks I1 to I7 together. A seed determines a series of steps, each of
//! which produces records, runs loads and injects faults.
//!
//! ```text
//! seed ─► plan (records, faults, timing, job settings)
//!           └─ step ─► produce ─► loads ─► strike ─► last ─► lift ─► exit codes ─► verify
//!                                 a reader polls throughout: whole runs only
//!         finally: every acknowledged record is present once and unchanged, except for accepted gaps
//! ```
//!
//! Loads reach a three-node Kafka and an HDFS through proxies ([`world`]). The producer's acknowledgements
//! define the expected data ([`ledger`]). The producer and the reader ([`watch`]) bypass the proxies.
//! Some records are too old for the loads, and a retry that admits them runs under the same faults.
//! Every fourth seed has Avro records, with a new schema for each batch and a [`registry`] that keeps dying.
//! [`changed_logs`] has the faults that change the log under a position, on three kinds of source.
//! [`table`] repeats the campaign on Iceberg tables.

mod changed_logs;
mod ledger;
mod plan;
mod registry;
mod step;
mod table;
mod watch;
mod world;

pub(crate) use world::fake_clock;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use plan::{KINDS, Kind, Moment, Plan, STEPS_PER_SEED, Step};
use step::{Outcome, Run};
use table::Catalog;
use world::World;

use crate::harness::{Job, Loaded, OurBroker, catching, now_ms};

/// CI chooses its seeds among these.
const USUAL: std::ops::Range<u64> = 0..20;

/// CI skips the last step of each seed.
const USUAL_STEPS: usize = STEPS_PER_SEED - 1;

/// Seeds that have found a bug. They always run.
const REGRESSIONS: &[u64] = &[];

#[test]
fn every_kind_of_fault_loses_and_doubles_nothing() {
    let whole = REGRESSIONS.iter().map(|seed| Plan::of(*seed));
    campaign(usual().chain(whole), World::start(), None);
}

/// Chooses few plans that cover every kind of fault: each is the one that adds the most kinds.
fn usual() -> impl Iterator<Item = Plan> {
    let shortened = |seed| {
        let mut plan = Plan::of(seed);
        plan.steps.truncate(USUAL_STEPS);
        plan
    };
    let has = |plan: &Plan, kind: &Kind| plan.steps.iter().any(|step| step.has(*kind));
    let mut missing = KINDS.to_vec();
    std::iter::from_fn(move || {
        let gain = |plan: &Plan| missing.iter().filter(|kind| has(plan, kind)).count();
        let best = USUAL
            .map(shortened)
            .max_by_key(gain)
            .filter(|plan| gain(plan) > 0)?;
        missing.retain(|kind| !has(&best, kind));
        Some(best)
    })
}

#[test]
fn the_usual_seeds_strike_with_every_kind() {
    let mut kinds: Vec<Kind> = usual()
        .flat_map(|plan| plan.steps)
        .flat_map(|step| step.kinds)
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    let mut all = KINDS.to_vec();
    all.sort_unstable();
    assert_eq!(kinds, all);
    for is_set in [false, true] {
        assert!(usual().any(|plan| plan.is_avro == is_set));
        assert!(usual().any(|plan| plan.on_hdfs == is_set));
    }
}

/// [`Kind::ClockStepped`] would test nothing unless this holds.
#[test]
fn a_load_with_a_wrong_clock_plans_by_it() {
    let broker = OurBroker::start();
    broker.create_topic("events", 1, &[]);
    let job = Job::new(&broker.address, "events", "[grouping]\nkeys = []\n");
    let mut command = job.load_command(&[]);
    let days_ahead = 200;
    let seconds = days_ahead * 86_400;
    fake_clock(&mut command, &job.dir.path().join("clock"), seconds);
    let loaded = Loaded::from(command.output().unwrap()).expect(0);
    let ahead = loaded.manifest()["planned_at_ms"].as_i64().unwrap() - now_ms();
    assert_eq!((ahead + 3_600_000) / 86_400_000, days_ahead, "{ahead} ms");
}

#[test]
#[ignore = "Each of 50 seeds produces records and runs loads under faults: kills, pauses, clock jumps, cut or silent \
            connections, safe mode, quotas, retention, new partitions and transactions. \
            Run: tests/long campaign [--seeds A..B]"]
fn long_campaign() {
    campaign(
        crate::harness::seeds(0..50).map(Plan::of),
        World::start(),
        None,
    );
}

#[test]
#[ignore = "The fault campaign runs on Avro topics, with a registry that is killed about once a second. \
            Run: tests/long avro [--seeds A..B]"]
fn long_avro() {
    let with_avro = |seed| Plan {
        is_avro: true,
        ..Plan::of(seed)
    };
    campaign(
        crate::harness::seeds(0..17).map(with_avro),
        World::start(),
        None,
    );
}

/// Runs the seeds, continuing after a failure. With a catalog, each dataset has a table there.
fn campaign(
    plans: impl Iterator<Item = Plan>,
    mut world: World,
    mut catalog: Option<&mut Catalog>,
) {
    let begin = Instant::now();
    let mut totals = Totals::default();
    let mut failed = Vec::new();
    for plan in plans {
        let seed = plan.seed;
        let proved = catching(|| {
            Run::new(&mut world, &plan, catalog.as_deref_mut()).all(|number, step, outcome| {
                eprintln!("{}", line(&plan, number, step, outcome));
                totals.add(step, outcome);
            })
        });
        match proved {
            Ok(records) => totals.records += records,
            Err(panic) => {
                eprintln!(
                    "seed {seed} FAILED: {panic}\n{plan:?}\nagain: tests/long NAME --seeds {seed}..{}",
                    seed + 1,
                );
                failed.push(seed);
                world.heal();
            }
        }
    }
    totals.print(begin.elapsed());
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

fn names(kinds: &[Kind]) -> String {
    let names: Vec<String> = kinds.iter().map(|kind| format!("{kind:?}")).collect();
    names.join(" + ")
}

fn line(plan: &Plan, number: usize, step: &Step, outcome: &Outcome) -> String {
    let moment = match step.moment {
        Moment::After(time) => format!("after {} ms", time.as_millis()),
        Moment::Step(name, 0) => format!("at {name}"),
        Moment::Step(name, before) => format!("at {name} no. {}", before + 1),
    };
    format!(
        "seed {} step {number} on {}: {} {moment}{}; {} loads; exits {:?}; {:.1} s",
        plan.seed,
        if plan.on_hdfs { "HDFS" } else { "disk" },
        names(&step.kinds),
        if outcome.struck { "" } else { " (not met)" },
        outcome.exits.len(),
        outcome.exits,
        outcome.took.as_secs_f64(),
    )
}

/// Totals over all steps.
#[derive(Debug, Default)]
struct Totals {
    kinds: BTreeMap<Kind, Row>,
    steps: u64,
    loads: u64,
    records: u64,
}

#[derive(Debug, Default)]
struct Row {
    steps: u64,
    struck: u64,
    exits: BTreeMap<i32, u64>,
}

impl Totals {
    fn add(&mut self, step: &Step, outcome: &Outcome) {
        self.steps += 1;
        self.loads += outcome.exits.len() as u64;
        for kind in &step.kinds {
            let row = self.kinds.entry(*kind).or_default();
            row.steps += 1;
            row.struck += u64::from(outcome.struck);
            for exit in &outcome.exits {
                *row.exits.entry(*exit).or_default() += 1;
            }
        }
    }

    fn print(&self, took: Duration) {
        eprintln!(
            "{} steps, {} loads under faults, {} records proved, {:.0} s",
            self.steps,
            self.loads,
            self.records,
            took.as_secs_f64()
        );
        eprintln!(
            "kind: steps, of these struck while the load ran, exits of the loads (-1: killed)"
        );
        for (kind, row) in &self.kinds {
            eprintln!("  {kind:?}: {}, {}, {:?}", row.steps, row.struck, row.exits);
        }
    }
}
