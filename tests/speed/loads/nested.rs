//! Loads nested JSON with inferred columns, beside polars and `DuckDB`, which read a file.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use test_support::{Scratch, node_modules};

use super::{python, script};
use crate::cost::{Cost, output, take_turns};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;
use crate::say;

pub(crate) fn run(earlier: Option<&Path>, rounds: usize) -> Result<()> {
    let (python, scratch, broker) = (python()?, Scratch::new("logferry-speed-")?, Peer::ours()?);
    let (directory, address) = (scratch.path(), &broker.address);
    let modules = node_modules(
        "webhooks",
        include_str!("../../e2e/columns/webhooks/package.json"),
        include_str!("../../e2e/columns/webhooks/package-lock.json"),
    )?;
    let nested = |part: &str| {
        let mut command = script(&python, "nested.py", directory);
        command.arg(part);
        command
    };
    let load = |mut command: Command| {
        command
            .args(["load", "job.toml", "--create"])
            .current_dir(directory);
        command
    };
    let mut loaders = vec![
        ("logferry", load(logferry())),
        ("polars", nested("polars")),
        ("DuckDB", nested("duckdb")),
    ];
    loaders.extend(earlier.map(|binary| ("earlier build", load(Command::new(binary)))));
    let names = Vec::from_iter(loaders.iter().map(|(name, _)| *name));
    for (topic, copies) in [("flights", "3"), ("github", "100")] {
        let examples = modules.join("@octokit/webhooks-examples/api.github.com/index.json");
        let records: u64 = output(nested(topic).arg(copies).arg(examples))?.parse()?;
        broker.create_topic(topic, 6)?;
        output(
            logferry()
                .args(["produce", topic, "-b", address, "--file", "nested.json"])
                .current_dir(directory),
        )?;
        let job = format!(
            "source = {{ brokers = ['{address}'], topics = ['{topic}'] }}
             output.dataset = 'output'
             grouping.keys = []
             schema.coordinates = false"
        );
        fs::write(directory.join("job.toml"), job)?;
        let costs = take_turns(&loaders, rounds, |name| {
            let (rows, bytes): (u64, u64) = serde_json::from_str(&output(&mut nested("rows"))?)?;
            ensure!(rows == records, "{name} wrote {rows} of {records} rows");
            say(&format!("{topic}, {name}: {bytes} bytes"))?;
            Ok(fs::remove_dir_all(directory.join("output"))?)
        })?;
        Rounds::of(&names, &costs, |cost| cost.per_cpu_second(records))
            .print(topic, "records/CPU s")?;
        Rounds::of(&names, &costs, Cost::megabytes).print(topic, "MB at the peak")?;
    }
    Ok(())
}
