//! The cost of merging one hour, beside that of loading it, and the bytes that a search for one user then reads.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use test_support::Scratch;

use super::command;
use crate::cost::{Cost, cost, output, warm_memory};
use crate::loads::{generate, python};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;
use crate::say;

const LOOKUP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/speed/tables/find_user.py"
);
const BY_USER: &str = "iceberg.sort_by = ['user_id']\noutput.parquet.bloom_filters = ['user_id']";

pub(super) fn run(records: u64, rounds: usize) -> Result<()> {
    let python = python()?;
    let scratch = Scratch::new("logferry-speed-")?;
    let directory = scratch.path();
    let broker = Peer::ours()?;
    generate(&python, directory, records)?;
    for (topic, copies) in [("small", 1), ("large", 10)] {
        broker.create_topic(topic, 6)?;
        for _ in 0..copies {
            output(&mut command(
                directory,
                &[
                    "produce",
                    topic,
                    "-b",
                    &broker.address,
                    "--file",
                    "events.json",
                ],
            ))?;
        }
    }

    for (title, keys) in [("by time", ""), ("by user", BY_USER)] {
        let mut costs = Vec::new();
        for _ in 0..rounds {
            let (large_load, large) = load_and_merge(directory, &broker, "large", keys)?;
            let (_, small) = load_and_merge(directory, &broker, "small", keys)?;
            costs.push(vec![large, large_load, small]);
        }
        let names = ["large merge", "its load", "small merge"];
        Rounds::of(&names, &costs, |cost| cost.cpu.as_secs_f64()).print(title, "CPU s")?;
        Rounds::of(&names, &costs, Cost::megabytes).print(title, "MB at the peak")?;
    }
    say(&output(
        python
            .command()
            .arg(LOOKUP)
            .arg(logferry().get_program())
            .current_dir(directory),
    )?)
}

/// Replaces the table. It has no partitions, so that all rows are merged like those of one hour.
fn load_and_merge(
    directory: &Path,
    broker: &Peer,
    topic: &str,
    keys: &str,
) -> Result<(Cost, Cost)> {
    let dataset = directory.join("table");
    if dataset.try_exists()? {
        fs::remove_dir_all(&dataset)?;
    }
    let job = format!(
        "source = {{ brokers = ['{}'], topics = ['{topic}'] }}
        output.dataset = '{}'
        grouping = {{ keys = [], event_time = ['ts'], max_past = '36500d' }}
        limits.task_bytes = '64MiB'
        iceberg.min_age = '0s'
        iceberg.file_bytes = '2GiB'
        {keys}",
        broker.address,
        dataset.display()
    );
    fs::write(directory.join("job.toml"), job)?;
    let measure = |command: Command| {
        warm_memory();
        cost(&command)
    };
    let load = measure(command(directory, &["load", "job.toml", "--create"]))?;
    Ok((
        load,
        measure(command(
            directory,
            &["maintain", "job.toml", "--snapshot-age", "0s"],
        ))?,
    ))
}
