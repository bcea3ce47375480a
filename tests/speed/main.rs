//! Benchmarks the broker against Apache Kafka and the floor, taking turns within one run.
//!
//! ```text
//! cargo bench --bench speed -- [produce | fetch | latency | memory | documents | transactions
//!                               | audited | audit | cluster | loads | formats | file | shapes | threads | partitions
//!                               | distance | mirror | distant-mirror | sql | tables | tools] [--rounds N]
//!
//!                  ┌─► logferry broker ─┐
//!  pre-encoded ────┼─► Apache Kafka     ├──► records per CPU second of the server, a ratio for each round,
//!  requests        └─► the floor        ┘    the median of the ratios
//! ```
//!
//! The floor does only the work that every broker must: receive, check the CRC, write to the page cache,
//! respond.
//!
//! Needs `tests/packages` (for the JVM), 40 GB of free disk, and a machine that does nothing else.

mod audit;
mod cluster;
mod cost;
mod floor;
mod java_producer;
mod load;
mod loads;
mod mirror;
mod peers;
mod rounds;
mod sql;
mod tables;
mod tools;
mod transactions;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use load::Load;
use peers::Peer;
use rounds::{Rounds, short};
use test_support::Scratch;

/// Benchmarks the broker against Apache Kafka and a minimal baseline server.
#[derive(Debug, Parser)]
#[command(name = "speed")]
struct Arguments {
    /// Rounds to take the median of, after one round that warms up the JVM.
    #[arg(long, global = true, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Passed by `cargo bench` to every benchmark.
    #[arg(long, global = true, hide = true)]
    bench: bool,
    /// The part to run; all by default.
    #[command(subcommand)]
    part: Option<Part>,
}

#[derive(Debug, Clone, Subcommand)]
enum Part {
    /// Batches of 8, 66 and 550 KB, and one record per request.
    Produce {
        /// Compare with this earlier build of logferry instead.
        #[arg(long, value_name = "FILE")]
        earlier: Option<PathBuf>,
    },
    /// A topic read repeatedly over one connection.
    Fetch {
        /// Compare with this earlier build of logferry instead.
        #[arg(long, value_name = "FILE")]
        earlier: Option<PathBuf>,
    },
    /// The 99th percentile of end-to-end latency.
    Latency,
    /// Resident memory: idle, after a load, with 5,000 partitions.
    Memory,
    /// The loads of the Kafka paper of 2011 and of the article on two million writes a second, once each.
    Documents,
    /// Transactions of 100 and of 10,000 records. Runs only by name.
    Transactions,
    /// The CPU time that `--audit` adds to `logferry produce`. Runs only by name.
    Audited,
    /// The time and memory of an audit of 10,000 topics and 48 hours. Runs only by name.
    Audit(audit::Options),
    /// Three brokers beside three of Apache Kafka, with replicas: CPU, latency, failover. Runs only by name.
    Cluster(cluster::Options),
    /// JSON and Avro to Parquet, beside Spark, a Python script and two file readers. Runs only by name.
    Loads {
        /// Records in each topic.
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        records: u64,
    },
    /// Protobuf and access logs to Parquet, beside Avro, JSON and Python scripts. Runs only by name.
    Formats {
        /// Records in each topic.
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        records: u64,
        /// Compare loads of JSON and Avro with this earlier build of logferry instead.
        #[arg(long, value_name = "FILE")]
        earlier: Option<PathBuf>,
    },
    /// A file of JSON lines to Parquet, beside an earlier build and `convert --reshape`. Runs only by name.
    File(loads::files::Options),
    /// `logferry fix` beside the load of a file of JSON lines. Runs only by name.
    Fix(loads::fix::Options),
    /// `logferry export` beside the load of a file of JSON lines. Runs only by name.
    Export(loads::export::Options),
    /// Flat, nested, change and sparse events to Parquet, beside three file readers. Runs only by name.
    #[command(alias = "nested")]
    Shapes(loads::shapes::Options),
    /// A load of 1,000 partitions at 30 ms, beside Spark and a Python script. Runs only by name.
    Partitions,
    /// A load of one partition at 30 ms, beside the same without a delay. Runs only by name.
    Distance {
        /// Records in the partition.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        records: u64,
    },
    /// Mirrors of one partition at 80 ms. Runs only by name.
    DistantMirror {
        /// An earlier build of logferry, to compare with.
        #[arg(long, value_name = "FILE")]
        earlier: Option<PathBuf>,
    },
    /// The elapsed time of a load on one thread and on two. Runs only by name.
    Threads {
        /// Records in the topic.
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        records: u64,
    },
    /// `logferry mirror` beside Apache Kafka's own mirror. Runs only by name.
    Mirror {
        /// Records in each round, rounded down to a multiple of 3,600. Each takes 660 bytes of disk.
        #[arg(long, default_value_t = 3_600_000, value_parser = clap::value_parser!(u64).range(mirror::REQUEST_RECORDS..))]
        records: u64,
    },
    /// Queries and windows, beside jq, a file reader and Kafka Streams. Runs only by name.
    Sql(sql::Options),
    /// Iceberg tables beside Kafka Connect, and over a year of loads. Runs only by name.
    Tables(tables::Options),
    /// `produce` and `cat`, beside kcat. Runs only by name.
    Tools {
        /// Lines in the file.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        records: u64,
        /// An earlier build of logferry, to compare with.
        #[arg(long, value_name = "FILE")]
        earlier: Option<PathBuf>,
    },
    /// The baseline server. The other parts start it automatically.
    #[command(hide = true)]
    Floor { address: String, folder: PathBuf },
}

/// 100 bytes per record, three producers, six partitions.
const fn batches(name: &'static str, topic: &'static str, batch_records: u64) -> Load {
    Load {
        name,
        topic,
        records: 5_000_000,
        value_bytes: 100,
        batch_records,
        partitions: 6,
        connections: 3,
    }
}

/// 200 bytes per record, one producer, one partition.
const fn paper(name: &'static str, topic: &'static str, records: u64, batch_records: u64) -> Load {
    Load {
        name,
        topic,
        records,
        value_bytes: 200,
        batch_records,
        partitions: 1,
        connections: 1,
    }
}

const LARGE_BATCHES: Load = batches("66 KB batches", "large", 600);
const SINGLE: Load = paper("one record a request", "single", 100_000, 1);

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let rounds = usize::from(arguments.rounds);
    let Some(part) = arguments.part else {
        memory()?;
        produce(rounds, None)?;
        fetch(rounds, None)?;
        latency(rounds)?;
        return documents();
    };
    match part {
        Part::Produce { earlier } => produce(rounds, earlier.as_deref()),
        Part::Fetch { earlier } => fetch(rounds, earlier.as_deref()),
        Part::Latency => latency(rounds),
        Part::Memory => memory(),
        Part::Documents => documents(),
        Part::Transactions => transactions::run(rounds),
        Part::Audited => audit::producer(rounds),
        Part::Audit(options) => audit::report(options, rounds),
        Part::Cluster(options) => cluster::run(&options, rounds),
        Part::Shapes(options) => loads::shapes::run(&options, rounds),
        Part::Partitions => loads::network::many_partitions(rounds),
        Part::Distance { records } => loads::network::one_partition(records, rounds),
        Part::DistantMirror { earlier } => mirror::run_distant(earlier.as_deref(), rounds),
        Part::Loads { records } => loads::run(records, rounds),
        Part::Formats { records, earlier } => match earlier {
            Some(earlier) => loads::formats::compare_builds(records, rounds, &earlier),
            None => loads::formats::run(records, rounds),
        },
        Part::File(options) => loads::files::run(&options, rounds),
        Part::Export(options) => loads::export::run(&options, rounds),
        Part::Fix(options) => loads::fix::run(&options, rounds),
        Part::Threads { records } => loads::threads::run(records, rounds),
        Part::Mirror { records } => mirror::run(records, rounds),
        Part::Sql(options) => sql::run(&options, rounds),
        Part::Tables(options) => tables::run(&options, rounds),
        Part::Tools { records, earlier } => tools::run(records, rounds, earlier.as_deref()),
        Part::Floor { address, folder } => floor::serve(&address, &folder),
    }
}

fn produce(rounds: usize, earlier: Option<&Path>) -> Result<()> {
    let _pages = fill_page_cache()?;
    let peers = match earlier {
        Some(program) => vec![Peer::ours()?, Peer::earlier(program)?],
        None => vec![Peer::ours()?, Peer::kafka()?, Peer::floor()?],
    };
    let loads = [
        batches("8 KB batches", "small", 75),
        LARGE_BATCHES,
        batches("550 KB batches", "huge", 5_000),
        SINGLE,
    ];
    for load in loads {
        for peer in &peers {
            peer.create_topic(load.topic, load.partitions)?;
        }
        let produce = |peer: &Peer| {
            let spent = peer.measure(|| load.produce(&peer.address))?;
            Ok(spent.per_cpu_second(load.total()))
        };
        Rounds::run(&peers, rounds, produce)?.print(load.name, "records/CPU s")?;
    }
    Ok(())
}

fn fetch(rounds: usize, earlier: Option<&Path>) -> Result<()> {
    /// Often enough for the kernel's clock, which counts CPU time in steps of 10 ms.
    const TIMES: usize = 6;
    let peers = [
        Peer::ours()?,
        earlier.map_or_else(Peer::kafka, Peer::earlier)?,
    ];
    let load = LARGE_BATCHES;
    for peer in &peers {
        peer.create_topic(load.topic, load.partitions)?;
        load.produce(&peer.address)?;
    }
    let fetch = |peer: &Peer| {
        let spent = peer.measure(|| load::fetch(&peer.address, &load, 1 << 20, TIMES))?;
        Ok(spent.per_cpu_second(load.total() * TIMES as u64))
    };
    Rounds::run(&peers, rounds, fetch)?.print("fetch, 1 MB a partition", "records/CPU s")
}

fn latency(rounds: usize) -> Result<()> {
    let peers = [Peer::ours()?, Peer::kafka()?];
    let load = Load {
        records: 3_000,
        ..SINGLE
    };
    for peer in &peers {
        peer.create_topic(load.topic, load.partitions)?;
    }
    let latency = |peer: &Peer| Ok(load::latency_p99(&peer.address, &load)?.as_secs_f64() * 1e3);
    Rounds::run(&peers, rounds, latency)?.print("end to end, p99", "ms")
}

fn memory() -> Result<()> {
    for peer in [Peer::ours()?, Peer::kafka()?] {
        let idle = peer.memory_mb()?;
        peer.create_topic(LARGE_BATCHES.topic, LARGE_BATCHES.partitions)?;
        LARGE_BATCHES.produce(&peer.address)?;
        load::fetch(&peer.address, &LARGE_BATCHES, 1 << 20, 1)?;
        let loaded = peer.memory_mb()?;
        peer.create_topic("wide", 5_000)?;
        let wide = peer.memory_mb()?;
        say(&format!(
            "{:<24} {:<14} idle {idle} MB, after a load {loaded} MB, with 5,000 partitions {wide} MB",
            "resident memory", peer.name
        ))?;
    }
    Ok(())
}

fn documents() -> Result<()> {
    let _pages = fill_page_cache()?;
    let peers = [Peer::ours()?, Peer::kafka()?];
    let fifties = paper("paper: batches of 50", "fifties", 10_000_000, 50);
    let article = Load {
        records: 50_000_000,
        connections: 1,
        ..batches("article: 50 million", "article", 75)
    };
    for load in [
        batches("(to warm up)", "warm", 75),
        paper("paper: batches of 1", "ones", 1_000_000, 1),
        fifties,
        article,
    ] {
        for peer in &peers {
            peer.create_topic(load.topic, load.partitions)?;
            let spent = peer.measure(|| load.produce(&peer.address))?;
            say_document(load.name, peer, load.total(), spent)?;
        }
    }
    for peer in &peers {
        let spent = peer.measure(|| load::fetch(&peer.address, &fifties, 200_000, 1))?;
        say_document("paper: 200 KB a fetch", peer, fifties.total(), spent)?;
    }
    Ok(())
}

fn say_document(name: &str, peer: &Peer, records: u64, spent: peers::Spent) -> Result<()> {
    let second = short(spent.per_second(records));
    let cpu_second = short(spent.per_cpu_second(records));
    let peer = peer.name;
    say(&format!(
        "{name:<24} {peer:<14} {second:>9} records/s {cpu_second:>9} records/CPU s"
    ))
}

/// Fills free memory with the pages of a sparse file. This faults in memory that a VM's host may have
/// reclaimed, which would otherwise slow down the first writer. The effect lasts as long as the file.
fn fill_page_cache() -> Result<Scratch> {
    let scratch = Scratch::new("logferry-pages-")?;
    let path = scratch.path().join("holes");
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let line = memory
        .lines()
        .find_map(|line| line.strip_prefix("MemFree:"));
    let free = line.and_then(|line| line.split_whitespace().next());
    let free_kib: u64 = free.context("no MemFree in /proc/meminfo")?.parse()?;
    File::create(&path)?.set_len(free_kib * 1024)?;
    let mut file = File::open(&path)?;
    let mut buffer = vec![0; 1 << 20];
    while file.read(&mut buffer)? > 0 {}
    Ok(scratch)
}

/// Prints a line immediately.
fn say(line: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{line}")?;
    Ok(())
}
