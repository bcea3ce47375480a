//! Loads JSON of several shapes with inferred columns: beside programs that read a file, and beside its own plain case.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use test_support::{Python, Scratch, node_modules};

use super::{python, script};
use crate::cost::{Cost, output, take_turns};
use crate::peers::{Peer, logferry};
use crate::rounds::Rounds;
use crate::say;

const DEBEZIUM: &str = "records.envelope = 'debezium'";
/// Every flight passes, so that the load saves no work.
const FILTER: &str = "records.filter = [{ field = 'origin', is = ['EWR', 'JFK', 'LGA'] }]";
const MASK: &str = "privacy = { mask = ['tailnum'], secret_env = 'MASK_SECRET' }";
const MASK_OF_EMAIL: &str = "privacy = { mask = ['email'], secret_env = 'MASK_SECRET' }";

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The shapes to load.
    #[arg(value_enum, default_values = ["flat", "nested", "changes", "sparse", "contacts", "github"])]
    shapes: Vec<Shape>,
    /// The number of times that a topic has its records.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    copies: u32,
    /// An earlier build of logferry, which must write the same values.
    #[arg(long, value_name = "FILE")]
    earlier: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shape {
    Flat,
    Nested,
    Changes,
    Sparse,
    Contacts,
    Github,
}

type Loader = (&'static str, Command);

struct Workload<'a> {
    options: &'a Options,
    rounds: usize,
    python: Python,
    scratch: Scratch,
    broker: Peer,
}

pub(crate) fn run(options: &Options, rounds: usize) -> Result<()> {
    for shape in &options.shapes {
        let workload = Workload {
            options,
            rounds,
            python: python()?,
            scratch: Scratch::new("logferry-speed-")?,
            broker: Peer::ours()?,
        };
        match shape {
            Shape::Flat => workload.flat()?,
            Shape::Changes => workload.changes()?,
            Shape::Nested => drop(workload.beside_peers("nested", "")?),
            Shape::Sparse => drop(workload.beside_peers("sparse", "")?),
            Shape::Contacts => workload.contacts()?,
            Shape::Github => drop(workload.beside_peers("github", "")?),
        }
    }
    Ok(())
}

impl Workload<'_> {
    fn flat(&self) -> Result<()> {
        let records = self.beside_peers("flat", "")?;
        let mut loaders = vec![
            self.load("plain", "flat", "")?,
            self.load("filter", "flat", FILTER)?,
            self.load("mask", "flat", MASK)?,
        ];
        for (topic, codec) in [
            ("single", "none"),
            ("single_lz4", "lz4"),
            ("single_gzip", "gzip"),
        ] {
            self.broker.create_topic(topic, 6)?;
            output(&mut self.script("produce_singly.py", &[&self.broker.address, topic, codec]))?;
            loaders.push(self.load(topic, topic, "")?);
        }
        self.compare("flat", records, &loaders)
    }

    fn contacts(&self) -> Result<()> {
        let records = self.produce("contacts")?;
        let loaders = [
            self.load("plain", "contacts", "")?,
            self.load("mask", "contacts", MASK_OF_EMAIL)?,
        ];
        self.compare("contacts", records, &loaders)
    }

    fn changes(&self) -> Result<()> {
        let records = self.beside_peers("changes", DEBEZIUM)?;
        self.produce("unwrapped")?;
        self.produce("with_schemas")?;
        let loaders = [
            self.load("plain", "unwrapped", "")?,
            self.load("change events", "changes", DEBEZIUM)?,
            self.load("with schemas", "with_schemas", DEBEZIUM)?,
        ];
        self.compare("changes", records, &loaders)
    }

    /// Returns the number of records.
    fn beside_peers(&self, shape: &'static str, keys: &str) -> Result<u64> {
        let records = self.produce(shape)?;
        let peer = |name: &'static str| {
            (
                name,
                self.script("load_shape.py", &[&name.to_lowercase(), shape]),
            )
        };
        let mut loaders = vec![
            self.load_with(logferry(), "logferry", shape, keys)?,
            peer("polars"),
            peer("DuckDB"),
        ];
        loaders.extend((shape != "github").then(|| peer("ClickHouse")));
        if let Some(binary) = &self.options.earlier {
            loaders.push(self.load_with(Command::new(binary), "earlier build", shape, keys)?);
        }
        self.compare(shape, records, &loaders).map(|()| records)
    }

    /// Writes a file and a topic with the name of the shape, and returns the number of records.
    fn produce(&self, shape: &'static str) -> Result<u64> {
        let mut generate = self.script("shapes.py", &[shape, &self.options.copies.to_string()]);
        if shape == "github" {
            let modules = node_modules(
                "webhooks",
                include_str!("../../e2e/columns/webhooks/package.json"),
                include_str!("../../e2e/columns/webhooks/package-lock.json"),
            )?;
            generate.arg(modules.join("@octokit/webhooks-examples/api.github.com/index.json"));
        }
        let records = output(&mut generate)?.parse()?;
        self.broker.create_topic(shape, 6)?;
        let file = self.scratch.path().join(format!("{shape}.json"));
        output(
            logferry()
                .args(["produce", shape, "-b", &self.broker.address, "--file"])
                .arg(file),
        )?;
        Ok(records)
    }

    fn script(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = script(&self.python, name, self.scratch.path());
        command.args(arguments);
        command
    }

    /// The cost of one condition shows best in a load that writes nothing but the records' own fields.
    fn load(&self, name: &'static str, topic: &str, keys: &str) -> Result<Loader> {
        self.load_with(
            logferry(),
            name,
            topic,
            &format!("schema.coordinates = false\n{keys}"),
        )
    }

    fn load_with(
        &self,
        mut build: Command,
        name: &'static str,
        topic: &str,
        keys: &str,
    ) -> Result<Loader> {
        let address = &self.broker.address;
        let job = format!(
            "source = {{ brokers = ['{address}'], topics = ['{topic}'] }}
            output.dataset = 'output'
            grouping.keys = []
            {keys}"
        );
        let file = format!("{}.toml", name.replace(' ', "_"));
        fs::write(self.scratch.path().join(&file), job)?;
        build
            .args(["load", &file, "--create"])
            .env("MASK_SECRET", "0123456789abcdef".repeat(4))
            .current_dir(self.scratch.path());
        Ok((name, build))
    }

    fn compare(&self, shape: &str, records: u64, loaders: &[Loader]) -> Result<()> {
        let last_hash = Cell::new(None);
        let costs = take_turns(loaders, self.rounds, |name| {
            let digest = output(&mut self.script("load_shape.py", &["digest", shape]))?;
            let (rows, bytes, hash): (u64, u64, u64) = serde_json::from_str(&digest)?;
            ensure!(rows == records, "{name} wrote {rows} of {records} rows");
            if ["logferry", "earlier build"].contains(&name) {
                ensure!(
                    last_hash
                        .replace(Some(hash))
                        .is_none_or(|last| last == hash),
                    "{name} wrote other values"
                );
            }
            say(&format!("{shape}, {name}: {bytes} bytes"))?;
            Ok(fs::remove_dir_all(self.scratch.path().join("output"))?)
        })?;
        let names = Vec::from_iter(loaders.iter().map(|(name, _)| *name));
        Rounds::of(&names, &costs, |cost| cost.per_cpu_second(records))
            .print(shape, "records/CPU s")?;
        Rounds::of(&names, &costs, Cost::megabytes).print(shape, "MB at the peak")
    }
}
