//! Loads the same events as Protobuf and as an access log, beside JSON, Avro and Python scripts.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{Workload, script};
use crate::cost::{Cost, output, take_turns};
use crate::fill_page_cache;
use crate::peers::logferry;
use crate::rounds::Rounds;

const ACCESS_LOG: &str = "access log";

pub(crate) fn run(records: u64, rounds: usize) -> Result<()> {
    let (_pages, workload) = (fill_page_cache()?, Workload::new(records)?);
    let python = |name, arguments: &[&str]| {
        let mut command = script(&workload.python, name, workload.scratch.path());
        command.args(arguments);
        command
    };
    output(&mut python("access_log.py", &[]))?;
    for format in ["json", "avro", "protobuf", "combined_log"] {
        workload.produce(format)?;
    }
    let (ours, broker) = (
        |format| workload.load_command(format, false),
        workload.broker.address.as_str(),
    );
    let protobuf = [
        ("Protobuf", ours("protobuf")?),
        ("Avro", ours("avro")?),
        (
            "Python, Confluent",
            python("load_python.py", &["protobuf", broker, "confluent"]),
        ),
        (
            "Python, Google",
            python("load_python.py", &["protobuf", broker]),
        ),
    ];
    workload.compare_formats("load, Protobuf", &protobuf, rounds)?;
    let lines = [
        (ACCESS_LOG, workload.access_log_command()?),
        ("JSON", ours("json")?),
    ];
    workload.compare_formats("load, access log", &lines, rounds)
}

/// Loads JSON and Avro with this build and an `earlier` one in turns.
pub(crate) fn compare_builds(records: u64, rounds: usize, earlier: &Path) -> Result<()> {
    let (_pages, workload) = (fill_page_cache()?, Workload::new(records)?);
    for format in ["json", "avro"] {
        workload.produce(format)?;
        let (today, mut before) = (workload.load_command(format, false)?, Command::new(earlier));
        before.args(today.get_args());
        workload.compare_formats(
            &format!("load, {format}"),
            &[("this build", today), ("earlier build", before)],
            rounds,
        )?;
    }
    Ok(())
}

impl Workload {
    fn compare_formats(
        &self,
        title: &str,
        loaders: &[(&'static str, Command)],
        rounds: usize,
    ) -> Result<()> {
        let costs = take_turns(loaders, rounds, |name| match name {
            ACCESS_LOG => self.count_lines_and_remove(),
            _ => self.verify_and_remove(name),
        })?;
        let names: Vec<_> = loaders.iter().map(|(name, _)| *name).collect();
        Rounds::of(&names, &costs, |cost| cost.per_cpu_second(self.records))
            .print(title, "records/CPU s")?;
        Rounds::of(&names, &costs, Cost::megabytes).print(title, "MB at the peak")
    }

    fn access_log_command(&self) -> Result<Command> {
        let (directory, broker) = (self.scratch.path().display(), &self.broker.address);
        let job = format!(
            "source = {{ brokers = ['{broker}'], topics = ['combined_log'] }}
            output.dataset = '{directory}/output'
            records.format = 'combined_log'
            grouping = {{ keys = [{{ name = 'hour', time = '%H' }}], event_time = ['time'], max_past = '36500d' }}
            schema.coordinates = false"
        );
        let file = self.scratch.path().join("access_log.toml");
        fs::write(&file, job)?;
        let mut command = logferry();
        command.arg("load").arg(file).args(["--create", "--json"]);
        Ok(command)
    }

    fn count_lines_and_remove(&self) -> Result<()> {
        let dataset = self.scratch.path().join("output");
        let manifest: Value =
            serde_json::from_slice(&fs::read(dataset.join("run=000001/_manifest.json"))?)?;
        let files = manifest
            .pointer("/body/files")
            .and_then(Value::as_array)
            .context("no files")?;
        let rows: u64 = files
            .iter()
            .filter_map(|file| file.get("rows")?.as_u64())
            .sum();
        ensure!(rows == self.records, "the access log has {rows} rows");
        Ok(fs::remove_dir_all(dataset)?)
    }
}
