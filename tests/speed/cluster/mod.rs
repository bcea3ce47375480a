//! Compares three of our brokers and one ZooKeeper with three Apache Kafka nodes, taking turns within one run.
//!
//! Each measurement has a topic of its own, with six partitions, which is deleted afterwards. The shortest run that
//! yields every figure is `cluster --rounds 1 --sections article,latency,failover --kills 1`.

#[path = "../../compat/brokers.rs"]
mod brokers;
mod clients;
mod side;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use test_support::{Scratch, random_topic};

use crate::load::{self, Load};
use crate::peers::{Peer, Spent};
use crate::rounds::{Rounds, short};
use crate::{SINGLE, fill_page_cache, java_producer, say};
use brokers::{NODES, wait_for_brokers};
use clients::{Client, Writes};
use side::Side;

const PARTITIONS: i32 = 6;
const PATIENCE: Duration = Duration::from_secs(120);

/// The records in each round of `latency`, and in each step of its warm-up.
const TIMED: u64 = 3_000;
const WARM_UP_STEP: u64 = 10_000;
const MOST_WARM_UP_STEPS: u64 = 10;

/// The sizes of the part `cluster`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Records in each round of `cpu`, and in each of the two loads that warm up for `cpu` and `article`.
    #[arg(long, default_value_t = 5_000_000)]
    records: u64,
    /// Records in each row of `article`. Each takes 330 bytes of disk until its row ends.
    #[arg(long, default_value_t = 50_000_000)]
    article_records: u64,
    /// Brokers that `failover` kills, one after the other.
    #[arg(long, default_value_t = NODES)]
    kills: usize,
    /// The sections to run, in this order.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "cpu,java,single,latency,article,failover"
    )]
    sections: Vec<Section>,
    /// An earlier build of logferry, which takes the place of Apache Kafka.
    #[arg(long, value_name = "FILE")]
    earlier: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Section {
    /// Records per CPU second of all servers, with acks=1 and acks=all.
    Cpu,
    /// The same with one and with three of Java's producers, which have their default settings, and with one replica.
    Java,
    /// Three replicas beside a single broker of logferry, with one of Java's producers.
    Single,
    /// Latency with acks=all: end to end, and for Java's producers until the acknowledgement.
    Latency,
    /// The table of the article on two million writes a second, once. Its rows for three replicas are the loads
    /// of `cpu`, but longer.
    Article,
    /// The gap in writes when a leader is killed or stopped. It leaves Kafka's JVMs cold.
    Failover,
}

/// Runs the chosen sections.
pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    let mut bench = Bench {
        sides: [
            Side::ours()?,
            options
                .earlier
                .as_deref()
                .map_or_else(Side::kafka, Side::earlier)?,
        ],
        pages: Vec::new(),
        rounds,
    };
    let writes = |name, replicas, acks, producers, records| Writes {
        name,
        replicas,
        client: Client::Kcat(acks),
        producers,
        records,
    };
    let replicated = [
        writes("3 replicas, acks=1", 3, "1", 1, options.records),
        writes("3 replicas, acks=all", 3, "all", 1, options.records),
    ];
    let java = [
        ("Java, 1 replica", 1, 1),
        ("Java, 1 producer", 3, 1),
        ("Java, 3 producers", 3, 3),
    ];
    let java = java.map(|(name, replicas, producers)| Writes {
        client: Client::Java,
        ..writes(name, replicas, "all", producers, options.records)
    });
    let records = options.article_records;
    let article = [
        writes("article: 1 replica", 1, "1", 1, records),
        writes("article: 3, async", 3, "1", 1, records),
        writes("article: 3, sync", 3, "all", 1, records),
        writes("article: 3 producers", 3, "1", 3, records),
    ];
    say(
        "100-byte records, 6 partitions; librdkafka with batches of at most 64 KB, unless Java is named",
    )?;
    let measures_cpu =
        |section: &Section| matches!(section, Section::Cpu | Section::Java | Section::Article);
    if options.sections.iter().any(measures_cpu) {
        for writes in &replicated {
            bench.once(&Writes {
                name: "(to warm up)",
                ..*writes
            })?;
        }
    }
    for section in &options.sections {
        match section {
            Section::Cpu => replicated.iter().try_for_each(|writes| bench.cpu(writes))?,
            Section::Java => java.iter().try_for_each(|writes| bench.cpu(writes))?,
            Section::Single => bench.beside_single_broker(options.records)?,
            Section::Latency => bench.latency()?,
            Section::Article => article.iter().try_for_each(|writes| bench.once(writes))?,
            Section::Failover => bench.failover(options.kills)?,
        }
    }
    Ok(())
}

struct Bench {
    /// Ours first.
    sides: [Side; 2],
    /// The files of [`fill_page_cache`], which runs again whenever a deleted topic has freed memory.
    pages: Vec<Scratch>,
    rounds: usize,
}

impl Bench {
    /// Produces to each side in turn. Returns the cost and the records per batch.
    fn produce(&mut self, writes: &Writes) -> Result<Vec<(Spent, i64)>> {
        let mut spent = Vec::new();
        for side in &mut self.sides {
            self.pages.push(fill_page_cache()?);
            let topic = random_topic("writes");
            let measure =
                |side: &mut Side| Ok((side.measure(&topic, writes)?, side.batch_records(&topic)?));
            spent.push(side.with_topic(&topic, writes.replicas, measure)?);
        }
        Ok(spent)
    }

    /// Prints the rates of a single run.
    fn once(&mut self, writes: &Writes) -> Result<()> {
        let (name, records) = (writes.name, writes.total());
        let both = self.produce(writes)?;
        for ((spent, batch), side) in both.iter().zip(&self.sides) {
            say(&format!(
                "{name:<24} {:<14} {:>9} records/s {:>9} records/CPU s ({records} records, {batch} a batch)",
                side.name(),
                short(spent.per_second(records)),
                short(spent.per_cpu_second(records)),
            ))?;
        }
        let [(ours, _), (other, _)] = both.as_array().context("not two sides")?;
        say(&format!(
            "{name:<24} {:<14} {:>9.2} records/s {:>9.2} records/CPU s",
            "ratio",
            ours.per_second(records) / other.per_second(records),
            ours.per_cpu_second(records) / other.per_cpu_second(records),
        ))
    }

    fn cpu(&mut self, writes: &Writes) -> Result<()> {
        let rounds = (0..=self.rounds).map(|_| self.produce(writes));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let (name, records) = (writes.name, writes.total());
        self.print(name, "records/CPU s", &rounds, |(spent, _)| {
            spent.per_cpu_second(records)
        })?;
        self.print(name, "records/s", &rounds, |(spent, _)| {
            spent.per_second(records)
        })
    }

    fn beside_single_broker(&mut self, records: u64) -> Result<()> {
        let writes = Writes {
            name: "Java, 3 replicas",
            replicas: 3,
            client: Client::Java,
            producers: 1,
            records,
        };
        let [cluster, _] = &mut self.sides;
        let mut figures = Vec::new();
        for _ in 0..self.rounds {
            self.pages.push(fill_page_cache()?);
            let topic = &*random_topic("single").leak();
            let replicated = cluster.with_topic(topic, 3, |side| side.measure(topic, &writes))?;

            let single = Peer::ours()?;
            single.create_topic(topic, PARTITIONS)?;
            let alone = single.measure(|| writes.produce(&single.address, topic))?;
            figures.push(Vec::from(
                [replicated, alone].map(|spent| spent.per_cpu_second(writes.total())),
            ));
        }

        let names = vec![cluster.name(), "single broker"];
        Rounds { names, figures }.print(writes.name, "records/CPU s")
    }

    /// Measures with pre-encoded requests, which leave out the client's share, with librdkafka and with Java.
    ///
    /// All rounds use one topic: a new one could be led by a JVM that has never been the leader.
    fn latency(&self) -> Result<()> {
        let topic = &*random_topic("latency").leak();
        let raw = |side: &Side, records| {
            let load = Load {
                topic,
                records,
                value_bytes: 100,
                ..SINGLE
            };
            load::latencies(side.leader(topic)?, &load, -1).with_context(|| side.describe(topic))
        };
        for side in &self.sides {
            side.create_topic(topic, 3)?;
            warm_up(side, raw)?;
        }
        self.percentiles("raw", raw)?;
        self.percentiles("librdkafka", |side, records| {
            clients::latencies(side.bootstrap(), topic, records)
                .with_context(|| side.describe(topic))
        })?;
        for (client, producers) in [("1 Java, ack", 1), ("3 Java, ack", 3)] {
            self.percentiles(client, |side, records| {
                java_producer::latencies((side.bootstrap(), topic), producers, records)
                    .with_context(|| side.describe(topic))
            })?;
        }
        let mut sides = self.sides.iter();
        sides.try_for_each(|side| side.delete_topic(topic))
    }

    fn percentiles(
        &self,
        client: &str,
        measure: impl Fn(&Side, u64) -> Result<Vec<Duration>>,
    ) -> Result<()> {
        let mut rounds = Vec::new();
        for _ in 0..=self.rounds {
            let took = self.sides.iter().map(|side| measure(side, TIMED));
            rounds.push(took.collect::<Result<Vec<_>>>()?);
        }
        for percent in [50, 99] {
            let name = format!("acks=all, {client} p{percent}");
            self.print(&name, "ms", &rounds, |took| milliseconds(took, percent))?;
        }
        Ok(())
    }

    /// Kills brokers in turn, then restarts one cleanly. Each leads two partitions of the new topic.
    fn failover(&mut self, kills: usize) -> Result<()> {
        for turn in 0..=kills {
            let (node, is_kill) = (turn % NODES, turn < kills);
            for side in &mut self.sides {
                let topic = random_topic("failover");
                let bootstrap = side.bootstrap().to_owned();
                let seen = side.with_topic(&topic, 3, |side| {
                    if !is_kill {
                        return clients::interruption(&bootstrap, &topic, || side.restart(node));
                    }
                    let seen = clients::interruption(&bootstrap, &topic, || {
                        side.kill(node)?;
                        wait_for_brokers(&bootstrap, NODES - 1)
                    })?;
                    side.restart(node)?;
                    Ok(seen)
                })?;
                let fault = if is_kill { "kill -9" } else { "clean restart" };
                say(&format!(
                    "{:<24} {:<14} {:>9.2} s without writes, {} records failed; session time-out {:?}",
                    format!("{fault} of node {}", node + 1),
                    side.name(),
                    seen.gap.as_secs_f64(),
                    seen.failed,
                    side.session_timeout(),
                ))?;
            }
        }
        Ok(())
    }

    /// Prints one figure of all rounds but the first, which warms up.
    fn print<T>(
        &self,
        name: &str,
        unit: &str,
        rounds: &[Vec<T>],
        figure: impl Fn(&T) -> f64,
    ) -> Result<()> {
        let row = |round: &Vec<T>| round.iter().map(&figure).collect();
        let rounds = Rounds {
            names: self.sides.iter().map(Side::name).collect(),
            figures: rounds.iter().skip(1).map(row).collect(),
        };
        rounds.print(name, unit)
    }
}

/// Sends single records until two steps in a row have not lowered the best 99th percentile by a tenth. A JVM compiles
/// this path in stages, over tens of thousands of requests.
fn warm_up(side: &Side, measure: impl Fn(&Side, u64) -> Result<Vec<Duration>>) -> Result<()> {
    let (mut best, mut steady) = (f64::INFINITY, 0);
    for step in 1..=MOST_WARM_UP_STEPS {
        let took = measure(side, WARM_UP_STEP)?;
        let (p50, p99) = (milliseconds(&took, 50), milliseconds(&took, 99));
        say(&format!(
            "{:<24} {:<14} p50 {p50:.2} ms, p99 {p99:.2} ms after {} records",
            "(to warm up)",
            side.name(),
            step * WARM_UP_STEP,
        ))?;
        steady = if p99 < best * 0.9 { 0 } else { steady + 1 };
        best = best.min(p99);
        if steady == 2 {
            return Ok(());
        }
    }
    say(&format!("{} may still be warming up", side.name()))
}

fn milliseconds(took: &[Duration], percent: usize) -> f64 {
    load::percentile(took, percent).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}
