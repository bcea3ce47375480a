//! Kills of brokers and producers under transactional load.
//!
//! ```text
//! seed ─► new brokers; four producers, which note each transaction in a ledger
//!   each step: SIGKILL for one broker and one producer ─► both start again ─► a new transaction commits
//!              (`logferry load` runs beside some steps)
//!   finally: SIGKILL for all producers ─► their open transactions time out
//!            ─► the ledgers, a read_committed reader, the groups' offsets and the dataset must agree
//! ```
//! A seed fixes the kills but not the scheduling, so a failure may need several tries.

mod ledger;
mod programs;
mod servers;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use test_support::{Scratch, wait_until};

use self::ledger::Counts;
use self::programs::{NAMES, Producer, Site};
use self::servers::Servers;
use crate::PATIENCE;
use crate::campaign::seeds;
use crate::rng::Rng;

const TOPIC: &str = "transactions";
const PARTITIONS: i32 = 6;

/// The size of a run.
#[derive(Debug, Clone, Copy)]
struct Plan {
    /// The name of the folders that keep the logs of a failure.
    name: &'static str,
    servers: fn() -> Result<Servers>,
    /// The steps of each seed.
    steps: usize,
    /// The loads that run beside these steps.
    loads: usize,
    /// The producers' `transaction.timeout.ms`.
    timeout: Duration,
}

const ONE: Plan = Plan {
    name: "transactions-one",
    servers: Servers::one,
    steps: 40,
    loads: 4,
    timeout: Duration::from_secs(10),
};

#[test]
fn a_few_kills_leave_each_transaction_whole_or_unseen() -> Result<()> {
    let plan = Plan {
        name: "transactions-few",
        steps: 4,
        loads: 1,
        timeout: Duration::from_secs(3),
        ..ONE
    };
    run(plan, 0..1)
}

#[test]
#[ignore = "A broker and its transactional producers are killed hundreds of times. A reader, the groups' offsets and \
            a dataset must agree with what the producers recorded. Run: tests/long transactions_one"]
fn long_transactions_one() -> Result<()> {
    run(ONE, seeds(0..5)?)
}

#[test]
#[ignore = "The same kills as in `transactions_one` hit a cluster of three brokers. \
            Run: tests/long transactions_three"]
fn long_transactions_three() -> Result<()> {
    let plan = Plan {
        name: "transactions-three",
        servers: Servers::three,
        ..ONE
    };
    run(plan, seeds(0..5)?)
}

fn run(plan: Plan, seeds: Range<u64>) -> Result<()> {
    let (started, mut counts) = (Instant::now(), Counts::new());
    for seed in seeds {
        let (mut servers, scratch) = ((plan.servers)()?, Scratch::new("logferry-ledgers-")?);
        let site = Site {
            brokers: &servers.bootstrap(),
            folder: scratch.path(),
            timeout: plan.timeout,
        };
        let outcome = run_seed(plan, site, &mut servers, Rng(seed), &mut counts);
        if let Err(error) = servers.check().and(outcome) {
            let name = format!("{}-{seed}", plan.name);
            // A failure to keep the files must not hide the error.
            keep(site.folder, &name).ok();
            let error = error.context(format!("seed {seed} has failed"));
            return Err(servers.explain(&error, &name));
        }
        let took = started.elapsed();
        eprintln!("{}: up to seed {seed}, {took:.0?}: {counts:?}", plan.name);
    }
    Ok(())
}

fn run_seed(
    plan: Plan,
    site: Site<'_>,
    servers: &mut Servers,
    mut rng: Rng,
    counts: &mut Counts,
) -> Result<()> {
    let start = |name| Producer::start(site, name, rng.next());
    let producers = NAMES.into_iter().map(start).collect::<Result<_>>()?;
    let mut world = World {
        site,
        servers,
        producers,
        rng,
    };
    world.wait_for_commits(NAMES.len())?;
    for _ in 0..plan.loads {
        std::thread::scope(|scope| {
            let load = scope.spawn(|| programs::load(site));
            (0..plan.steps / plan.loads).try_for_each(|_| world.step())?;
            load.join().map_err(|_| anyhow!("the load has panicked"))?
        })?;
    }
    world.wait_for_commits(NAMES.len())?;
    for producer in &mut world.producers {
        producer.process.kill()?;
    }
    world.servers.wait_until_whole()?;
    *counts.entry("broker kills".to_owned()).or_default() += plan.steps;
    *counts.entry("producer kills".to_owned()).or_default() += plan.steps + NAMES.len();
    prove(site, &world.producers, counts)
}

/// Everything that a kill can strike.
struct World<'a> {
    site: Site<'a>,
    servers: &'a mut Servers,
    producers: Vec<Producer>,
    rng: Rng,
}

impl World<'_> {
    /// Kills a producer and a broker, in either order.
    fn step(&mut self) -> Result<()> {
        let broker = self.rng.pick(&[0, 1, 2]) % self.servers.count();
        let victim = self.rng.pick(&[0, 1, 2, 3]);
        // Only a producer that has begun its work can die in a transaction.
        let has_begun = |it: &Producer| Ok(it.ledger()?.transactions.len() > it.first);
        self.wait("begins", |all| has_begun(&all[victim]))?;
        let producer_first = self.rng.chance(50);
        for is_producer in [producer_first, !producer_first] {
            pause(self.rng.below(150));
            if is_producer {
                let producer = &mut self.producers[victim];
                producer.process.kill()?;
                *producer = Producer::start(self.site, producer.name, self.rng.next())?;
            } else {
                self.servers.kill(broker)?;
            }
        }
        if self.rng.chance(15) && self.servers.count() > 1 {
            // The other brokers must take over the partitions and the coordinators.
            self.wait_for_commits(NAMES.len())?;
        }
        self.servers.start(broker)?;
        self.wait_for_commits(1)
    }

    /// Waits until `count` producers have each begun and committed another transaction.
    fn wait_for_commits(&mut self, count: usize) -> Result<()> {
        let next = |it: &Producer| Ok(it.ledger()?.transactions.len());
        let next: Vec<usize> = self.producers.iter().map(next).collect::<Result<_>>()?;
        self.wait("commits", |all| {
            let mut done = 0;
            for (producer, next) in all.iter().zip(&next) {
                done += usize::from(producer.ledger()?.has_commit_from(*next));
            }
            Ok(done >= count)
        })
    }

    fn replace_failed(&mut self) -> Result<()> {
        for producer in &mut self.producers {
            if producer.has_failed()? {
                // The seed's later kills must not depend on the failures.
                *producer =
                    Producer::start(self.site, producer.name, producer.process.pid().into())?;
            }
        }
        Ok(())
    }

    fn wait(&mut self, verb: &str, condition: impl Fn(&[Producer]) -> Result<bool>) -> Result<()> {
        let mut met = Ok(false);
        let waited = wait_until(2 * PATIENCE, || {
            met = self
                .replace_failed()
                .and_then(|()| condition(&self.producers));
            !matches!(met, Ok(false))
        });
        met?;
        waited.with_context(|| format!("a producer {verb} no transaction"))
    }
}

/// Compares the ledgers with the topic, the groups' offsets and the dataset.
fn prove(site: Site<'_>, producers: &[Producer], counts: &mut Counts) -> Result<()> {
    let found = programs::inspect(site)?;
    for producer in producers {
        let mut ledger = producer.ledger()?;
        let last = (ledger.transactions.len(), found.offsets[producer.name]);
        ledger.offsets.push(last);
        ledger.check(producer.name, &found.records, counts)?;
    }
    let seen = found.records.len();
    ensure!(found.stored > seen, "no aborted record has reached the log");
    *counts.entry("records seen".to_owned()).or_default() += seen;
    *counts.entry("records hidden".to_owned()).or_default() += found.stored - seen;

    programs::load(site)?;
    let rows = programs::dataset(site)?;
    let differs = |at: &usize| rows.get(*at) != found.records.get(*at);
    if let Some(at) = (0..rows.len().max(seen)).find(differs) {
        let (row, record) = (rows.get(at), found.records.get(at));
        anyhow::bail!("the dataset has {row:?} where the reader sees {record:?}");
    }
    let version = found.version;
    ensure!(
        version == 2,
        "Java's producer was offered version {version}"
    );
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "no runtime runs here")]
fn pause(milliseconds: u64) {
    std::thread::sleep(Duration::from_millis(milliseconds));
}

/// Copies the ledgers and the producers' logs to the place where [`Servers::explain`] keeps the brokers' logs.
fn keep(folder: &Path, name: &str) -> Result<()> {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(&kept)?;
    for name in NAMES {
        for file in [format!("{name}.ledger"), format!("{name}.log")] {
            fs::copy(folder.join(&file), kept.join(&file))?;
        }
    }
    Ok(())
}
