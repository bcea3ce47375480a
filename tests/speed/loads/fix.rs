//! `logferry fix` beside the load of the same rows, at two sizes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use test_support::Scratch;

use crate::cost::{Cost, cost, output, warm_memory};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;

/// The topics, each with the number of times that it has the file.
const TOPICS: [(&str, usize); 2] = [("tenfold", 10), ("single", 1)];

/// The input of the part `fix`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// A file with one JSON object on each line. Its first field of integers becomes one of floats.
    file: PathBuf,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    let broker = Peer::ours()?;
    for (topic, copies) in TOPICS {
        broker.create_topic(topic, 6)?;
        for _ in 0..copies {
            let mut produce = logferry();
            produce.args(["produce", topic, "-b", &broker.address, "--file"]);
            output(produce.arg(&options.file))?;
        }
    }

    for (kind, flags) in [("plain", &[][..]), ("table", &["--iceberg"])] {
        let mut beside_load = Vec::new();
        let mut by_size = Vec::new();
        for _ in 0..rounds {
            let [large, small] = TOPICS.map(|(topic, _)| {
                let scratch = Scratch::new("logferry-speed-")?;
                load_and_fix(&broker.address, topic, flags, scratch.path())
            });
            let [load, fix] = large?;
            let [_, small_fix] = small?;
            beside_load.push(vec![fix.clone(), load]);
            by_size.push(vec![fix, small_fix]);
        }

        Rounds::of(&["fix", "load"], &beside_load, |cost| {
            cost.cpu.as_secs_f64()
        })
        .print(kind, "CPU s")?;
        let sizes = TOPICS.map(|(topic, _)| topic);
        Rounds::of(&sizes, &by_size, |cost| cost.wall.as_secs_f64())
            .print(kind, "s for the fix")?;
        Rounds::of(&sizes, &by_size, Cost::megabytes).print(kind, "MB at its peak")?;
    }
    Ok(())
}

/// Loads a topic with the job of `init`, changes one type, and fixes the dataset. Returns the costs of both.
fn load_and_fix(brokers: &str, topic: &str, flags: &[&str], directory: &Path) -> Result<[Cost; 2]> {
    let mut init = logferry();
    init.args(["init", topic, "-o-", "-b", brokers, "--dataset"]);
    let job = output(init.arg(directory.join("dataset")).args(flags))?;

    let measure = |job: &str, arguments: [&str; 2]| {
        let file = directory.join("job.toml");
        fs::write(&file, job)?;
        warm_memory();
        cost(logferry().args(arguments).arg(file))
    };
    Ok([
        measure(&job, ["load", "--create"])?,
        measure(
            &job.replacen("\"int64\"", "\"float64\"", 1),
            ["fix", "--execute"],
        )?,
    ])
}
