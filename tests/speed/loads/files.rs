//! Loads the user's own JSON lines with inferred columns, beside an earlier build.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::Value;
use test_support::Scratch;

use crate::cost::{Cost, output, take_turns};
use crate::fill_page_cache;
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;
use crate::say;

/// The input of the part `file`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// A file with one JSON object on each line.
    file: PathBuf,
    /// The number of times that the topic has the file.
    #[arg(long, default_value_t = 1)]
    copies: u32,
    /// An earlier build of logferry.
    #[arg(long, value_name = "FILE")]
    earlier: PathBuf,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    let (_pages, scratch, broker) = (
        fill_page_cache()?,
        Scratch::new("logferry-speed-")?,
        Peer::ours()?,
    );
    broker.create_topic("lines", 6)?;
    for _ in 0..options.copies {
        output(
            logferry()
                .args(["produce", "lines", "-b", &broker.address, "--file"])
                .arg(&options.file),
        )?;
    }
    let (job, dataset) = (
        scratch.path().join("job.toml"),
        scratch.path().join("output"),
    );
    let (address, directory) = (&broker.address, dataset.display());
    fs::write(
        &job,
        format!(
            "source = {{ brokers = ['{address}'], topics = ['lines'] }}\noutput.dataset = '{directory}'\ngrouping.keys = []"
        ),
    )?;
    let builds = [
        ("this build", logferry()),
        ("earlier build", Command::new(&options.earlier)),
    ];
    let builds = builds.map(|(name, mut command)| {
        command.arg("load").arg(&job).arg("--create");
        (name, command)
    });
    let records =
        u64::from(options.copies) * fs::read_to_string(&options.file)?.lines().count() as u64;
    let costs = take_turns(&builds, rounds, |name| {
        let manifest: Value =
            serde_json::from_slice(&fs::read(dataset.join("run=000001/_manifest.json"))?)?;
        let files = manifest
            .pointer("/body/files")
            .and_then(Value::as_array)
            .context("no files")?;
        let sum = |key| {
            files
                .iter()
                .filter_map(|file| file.get(key)?.as_u64())
                .sum::<u64>()
        };
        say(&format!(
            "{name}: {} of {records} records in {} bytes",
            sum("rows"),
            sum("bytes")
        ))?;
        Ok(fs::remove_dir_all(&dataset)?)
    })?;
    let names = builds.map(|(name, _)| name);
    Rounds::of(&names, &costs, |cost| cost.per_cpu_second(records))
        .print("load", "records/CPU s")?;
    Rounds::of(&names, &costs, Cost::megabytes).print("load", "MB at the peak")?;
    super::reshape::run(address, scratch.path(), rounds)
}
