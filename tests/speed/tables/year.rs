//! A year of hourly loads with late events, into a table that is maintained daily and into a plain dataset.
//!
//! The loads follow each other at once. The table keeps 120 snapshots, as five days of real time would.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::thread;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;
use test_support::{Python, Scratch};

use super::command;
use crate::cost::{Cost, cost, output};
use crate::peers::Peer;
use crate::rounds::{Rounds, Summary};
use crate::say;
use crate::sql::archive::{EVENTS_PER_RUN, hourly_events, hourly_job, middle_hour};

const QUERY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/speed/tables/query_hour.py"
);
const PACKAGES: &[&str] = &[
    "pyiceberg[hive,pyiceberg-core]==0.12.0",
    "pyarrow==27.0.0",
    "duckdb==2.0.1",
];
const ICEBERG: &str = "[iceberg]
min_age = '0s'
properties = { 'history.expire.max-snapshot-age-ms' = '1', 'history.expire.min-snapshots-to-keep' = '120' }";
/// The loads around the tenth, and before the end, whose median is taken.
const SAMPLES: u64 = 9;
const PARTITIONS: &str = "import collections, json, sys
from pyiceberg.table import StaticTable
files = collections.Counter(task.file.partition[0] for task in StaticTable.from_metadata(sys.argv[1]).scan().plan_files())
print(json.dumps(collections.Counter(files.values())))";

pub(super) fn run(days: u64, rounds: usize) -> Result<()> {
    let (scratch, broker, runs) = (Scratch::new("logferry-speed-")?, Peer::ours()?, days * 24);
    let (directory, python) = (
        scratch.path(),
        Python::with_packages("python-iceberg", PACKAGES)?,
    );
    fs::write(directory.join("year.json"), hourly_events(runs))?;
    broker.create_topic("year", 1)?;
    output(&mut command(
        directory,
        &[
            "produce",
            "year",
            "--brokers",
            &broker.address,
            "--file",
            "year.json",
        ],
    ))?;
    fs::write(
        directory.join("plain.toml"),
        hourly_job(&broker.address, "plain"),
    )?;
    fs::write(
        directory.join("table.toml"),
        format!("{}\n{ICEBERG}", hourly_job(&broker.address, "table")),
    )?;
    thread::scope(|scope| {
        let plain = scope.spawn(|| {
            (0..runs).try_for_each(|_| {
                output(&mut command(directory, &["load", "plain.toml", "--create"])).map(drop)
            })
        });
        fill_table(directory, runs)?;
        plain
            .join()
            .map_err(|_| anyhow!("the plain loads panicked"))?
    })?;
    let report: Value = serde_json::from_str(&output(&mut command(
        directory,
        &["verify", "table.toml", "--json"],
    ))?)?;
    ensure!(
        report.pointer("/table/rows") == Some(&(runs * EVENTS_PER_RUN).into()),
        "{report}"
    );
    let table = directory.join("table/_iceberg");
    let counts: BTreeMap<u64, u64> =
        serde_json::from_str(&python.run(PARTITIONS, &[&table.to_string_lossy()])?)?;
    say(&format!("partitions by their number of files: {counts:?}"))?;

    let (hour, names) = (
        middle_hour(runs)?.strftime("%Y-%m-%dT%H").to_string(),
        ["pyiceberg", "duckdb", "duckdb-glob"],
    );
    let mut figures = Vec::new();
    for _ in 0..rounds {
        let query = |reader| {
            let printed = output(
                python
                    .command()
                    .args(["-B", QUERY, reader, &hour])
                    .current_dir(directory),
            )?;
            serde_json::from_str::<(Value, f64)>(&printed).context("no figures")
        };
        let (results, seconds): (Vec<_>, Vec<_>) =
            names.into_iter().map(query).collect::<Result<_>>()?;
        ensure!(
            results.iter().all(|result| Some(result) == results.first()),
            "the readers differ: {results:?}"
        );
        figures.push(seconds);
    }
    Rounds {
        names: names.to_vec(),
        figures,
    }
    .print(&format!("one hour of {runs}"), "CPU s")
}

fn fill_table(directory: &Path, runs: u64) -> Result<()> {
    let (mut early, mut late) = (Vec::new(), Vec::new());
    let median_ms =
        |costs: &[Cost]| Summary::of(costs.iter().map(|cost| cost.cpu.as_secs_f64() * 1e3)).median;
    for run in 1..=runs {
        let mut load = command(directory, &["load", "table.toml", "--create"]);
        match run {
            _ if run.abs_diff(10) <= SAMPLES / 2 => early.push(cost(&load)?),
            _ if run > runs - SAMPLES => late.push(cost(&load)?),
            _ => drop(output(&mut load)?),
        }
        if run % 24 == 0 {
            let spent = cost(&command(directory, &["maintain", "table.toml"]))?;
            if run == runs || run % (24 * 73) == 0 || run == 24 * 10 {
                let (files, bytes) = size_of_metadata(directory)?;
                spent.print(
                    "maintenance",
                    &format!("day {}", run / 24),
                    &format!("{bytes} bytes of metadata in {files} files"),
                )?;
            }
        }
    }
    let (early, late) = (median_ms(&early), median_ms(&late));
    say(&format!(
        "the tenth load took {early:.1} ms of CPU, and the last {late:.1} ms: {:.2} times as much",
        late / early
    ))
}

/// Returns the number of the table's metadata files that are not empty, and their size.
fn size_of_metadata(directory: &Path) -> Result<(usize, u64)> {
    let entries = fs::read_dir(directory.join("table/_iceberg/metadata"))?;
    let sizes = entries
        .map(|entry| Ok(entry?.metadata()?.len()))
        .collect::<Result<Vec<_>>>()?;
    Ok((
        sizes.iter().filter(|size| **size > 0).count(),
        sizes.iter().sum(),
    ))
}
