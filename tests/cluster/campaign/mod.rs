//! Seeded faults on three brokers and three nodes of ZooKeeper, under idempotent load with acks=all.
//!
//! ```text
//! seed ─► plan ─► a new cluster; writers, a consumer that commits, a watcher at each broker
//!   each step: (the cluster heals ─► proof) ─► one to three faults begin ─► they end
//!   finally: the cluster heals ─► proof
//! ```
//! A seed fixes the faults but not the scheduling, so a failure may need several tries.

mod lasting;
mod machine;
mod plan;
mod run;
mod world;

use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use test_support::{ZooKeeper, ZooKeeperOptions};
use tokio::runtime::Runtime;

use self::plan::{Blow, Fault, Step};
use self::run::Totals;
use crate::network::{self, Cut, End, Network};
use crate::rng::Rng;
use crate::tasks::locked;

const STEPS_PER_SEED: usize = 10;

/// The clusters that run side by side in the long campaign. Each mostly waits for timeouts.
const LANES: usize = 2;

#[test]
fn a_few_faults_lose_double_and_disorder_nothing() -> Result<()> {
    let isolate = [End::Broker(1), End::Broker(2), End::ZooKeeper];
    let isolate = isolate.map(|to| Cut::Packets(End::Broker(0), to)).to_vec();
    let strike = |broker, blow| Fault::Broker(broker, blow);
    // Each fault has the milliseconds that pass after its beginning and after its end.
    let steps = [
        vec![
            (Fault::Clock(1, 3600), 0, 0),
            (Fault::Network(isolate), 2000, 0),
        ],
        // The broker that has lost records returns first, and must not lead.
        vec![
            (strike(0, Blow::PowerCut), 0, 2500),
            (strike(1, Blow::Kill), 0, 0),
            (strike(2, Blow::Kill), 0, 0),
        ],
        vec![(strike(2, Blow::Terminate), 0, 0)],
    ];
    let time = Duration::from_millis;
    let steps = steps.map(|faults| Step {
        from_health: true,
        ends: (0..)
            .zip(&faults)
            .map(|(index, (_, _, ms))| (index, time(*ms)))
            .collect(),
        faults: faults
            .into_iter()
            .map(|(fault, ms, _)| (fault, time(ms)))
            .collect(),
    });
    let totals = in_world(1, |run| run(0, &steps))?;
    eprintln!("{totals}");
    Ok(())
}

#[test]
#[ignore = "Three brokers and three ZooKeeper nodes go through 300 steps of faults under idempotent load. \
            Run: tests/long cluster_campaign"]
fn long_cluster_campaign() -> Result<()> {
    let started = Instant::now();
    let (seeds, totals) = (Mutex::new(seeds(0..30)?), Mutex::default());
    let failed = Mutex::new(Vec::new());
    // A failed seed may leave faults behind, so its lane goes on in a new world.
    let lane = || {
        while !locked(&seeds).is_empty() {
            if let Err(error) = run_seeds(&seeds, &totals) {
                eprintln!("{error:#}");
                let mut failed = locked(&failed);
                failed.push(error.to_string());
                if failed.len() >= LANES {
                    return;
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..LANES {
            scope.spawn(lane);
        }
    });
    eprintln!("{} in {:.0?}", locked(&totals), started.elapsed());
    let (failed, left) = (locked(&failed), locked(&seeds));
    ensure!(failed.is_empty(), "{failed:?}; not run: seeds {left:?}");
    Ok(())
}

/// Runs seeds until none is left or one fails.
fn run_seeds(seeds: &Mutex<Range<u64>>, totals: &Mutex<Totals>) -> Result<()> {
    in_world(3, |run| {
        loop {
            let Some(seed) = locked(seeds).next() else {
                return Ok(());
            };
            let steps = plan::steps(&mut Rng(seed), STEPS_PER_SEED);
            let passed = run(seed, &steps).with_context(|| format!("seed {seed} has failed"))?;
            eprintln!("seed {seed} has passed: {passed}");
            *locked(totals) += passed;
        }
    })
}

/// Runs a seed's steps on a new cluster.
type Run<'a> = &'a mut dyn FnMut(u64, &[Step]) -> Result<Totals>;

/// Calls `work` in a private network that has an ensemble of `nodes`.
fn in_world<T: Send>(nodes: usize, work: impl FnOnce(Run<'_>) -> Result<T> + Send) -> Result<T> {
    with_ensemble(nodes, |runtime, network, zookeeper| {
        work(&mut |seed, steps| runtime.block_on(run::seed(seed, steps, network, zookeeper)))
    })
}

fn with_ensemble<T: Send>(
    nodes: usize,
    work: impl FnOnce(Runtime, &Network, &mut ZooKeeper) -> Result<T> + Send,
) -> Result<T> {
    // Maven is out of reach from inside.
    test_support::jars::ZOOKEEPER.fetch()?;
    network::isolated(|network| {
        let mut zookeeper = ZooKeeper::start(&ZooKeeperOptions {
            nodes,
            // The nodes are only killed, so their page cache suffices.
            properties: [("clientPortAddress", "0.0.0.0"), ("forceSync", "no")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            ..ZooKeeperOptions::default()
        })?;
        work(Runtime::new()?, network, &mut zookeeper)
    })
}

/// The seeds given to `tests/long NAME --seeds A..B`, or else `usual`.
pub(crate) fn seeds(usual: Range<u64>) -> Result<Range<u64>> {
    let Ok(named) = std::env::var("LOGFERRY_TEST_SEEDS") else {
        return Ok(usual);
    };
    let range = named.split_once("..");
    let (from, to) = range.ok_or_else(|| anyhow!("seeds are A..B, not {named}"))?;
    Ok(from.parse()?..to.parse()?)
}
