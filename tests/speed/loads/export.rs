//! `logferry export` beside the load of the same rows, at two sizes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::Value;
use test_support::Scratch;

use crate::cost::{Cost, cost, output, warm_memory};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;

/// The topics, each with the number of times that it has the file.
const TOPICS: [(&str, i64); 2] = [("tenfold", 10), ("single", 1)];
const HOUR_MS: i64 = 3_600_000;

/// The input of the part `export`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// A file with one JSON object on each line. Each record gets the fields `event_id` and `ts`.
    file: PathBuf,
    /// The number of past hours over which the records are spread.
    #[arg(long, default_value_t = 3)]
    hours: i64,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    let broker = Peer::ours()?;
    for (topic, copies) in TOPICS {
        broker.create_topic(topic, 6)?;
        for copy in 0..copies {
            produce(&broker.address, topic, options, copy)?;
        }
    }

    for (kind, more) in [("all rows", ""), ("unique_by", "unique_by = ['event_id']")] {
        let mut beside_load = Vec::new();
        let mut by_size = Vec::new();
        for _ in 0..rounds {
            let [large, small] = TOPICS.map(|(topic, _)| {
                let scratch = Scratch::new("logferry-speed-")?;
                load_and_export(&broker.address, topic, more, scratch.path())
            });
            let [load, export] = large?;
            let [_, small_export] = small?;
            beside_load.push(vec![export.clone(), load]);
            by_size.push(vec![export, small_export]);
        }

        Rounds::of(&["export", "load"], &beside_load, |cost| {
            cost.cpu.as_secs_f64()
        })
        .print(kind, "CPU s")?;
        let sizes = TOPICS.map(|(topic, _)| topic);
        Rounds::of(&sizes, &by_size, |cost| cost.wall.as_secs_f64())
            .print(kind, "s for the export")?;
        Rounds::of(&sizes, &by_size, Cost::megabytes).print(kind, "MB at its peak")?;
    }
    Ok(())
}

/// Produces the file once, with every fiftieth record twice.
fn produce(brokers: &str, topic: &str, options: &Options, copy: i64) -> Result<()> {
    let text = fs::read_to_string(&options.file)?;
    let count = i64::try_from(text.lines().count())?;
    let first_ms =
        (jiff::Timestamp::now().as_millisecond() / HOUR_MS - options.hours - 1) * HOUR_MS;

    let mut records = String::new();
    for (number, line) in (0..).zip(text.lines()) {
        let mut record: Value = line.parse()?;
        let fields = record.as_object_mut().context("a line is no object")?;
        fields.remove("hour");
        fields.insert(
            "event_id".to_owned(),
            format!(
                "{:016x}",
                (copy * count + number).wrapping_mul(0x2545_F491_4F6C_DD1D)
            )
            .into(),
        );
        fields.insert(
            "ts".to_owned(),
            (first_ms + number * options.hours * HOUR_MS / count).into(),
        );
        records += &format!("{record}\n").repeat(if number % 50 == 0 { 2 } else { 1 });
    }

    let scratch = Scratch::new("logferry-speed-")?;
    let file = scratch.path().join("records.json");
    fs::write(&file, records)?;
    output(
        logferry()
            .args(["produce", topic, "-b", brokers, "--file"])
            .arg(file),
    )
    .map(drop)
}

/// Loads a topic without an export, and then exports it. Returns the costs of both.
fn load_and_export(brokers: &str, topic: &str, more: &str, directory: &Path) -> Result<[Cost; 2]> {
    let home = directory.display();
    let job = format!(
        "[source]\nbrokers = ['{brokers}']\ntopics = ['{topic}']\n[output]\ndataset = '{home}/dataset'\n\
         [grouping]\nevent_time = ['ts']\n[completeness]\ngrace = '0s'\n"
    );
    let export = format!(
        "{job}[export]\npath = '{home}/export/dt={{year}}-{{month}}-{{day}}/hour={{hour}}'\n{more}\n"
    );

    let measure = |job: &str, arguments: &[&str]| {
        let file = directory.join("job.toml");
        fs::write(&file, job)?;
        warm_memory();
        cost(logferry().args(arguments).arg(file))
    };
    Ok([
        measure(&job, &["load", "--create"])?,
        measure(&export, &["export"])?,
    ])
}
