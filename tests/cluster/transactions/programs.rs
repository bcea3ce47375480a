//! The programs that write and read: producers of two clients, Java's reader, and the loader.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use test_support::jars::KAFKA_CLIENTS;
use test_support::process::tail;
use test_support::{Process, Python};

use super::ledger::{Ledger, Record};
use super::{PARTITIONS, TOPIC};
use crate::PATIENCE;
use crate::brokers::binary;

/// The transactional ids, which are also the groups. Java speaks `transaction.version` 2, librdkafka 1.
pub(super) const NAMES: [&str; 4] = ["java-a", "librdkafka-a", "java-b", "librdkafka-b"];

const READ_DATASET: &str = "\
import duckdb, sys
for row in duckdb.execute('select _partition, _offset, value from read_parquet(?)', [sys.argv[1]]).fetchall():
    print(*row)
";

/// The surroundings that all programs of a seed share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) brokers: &'a str,
    /// Holds the ledgers, the programs' logs and the dataset.
    pub(super) folder: &'a Path,
    /// The producers' `transaction.timeout.ms`.
    pub(super) timeout: Duration,
}

/// A transactional id, and the process that uses it now.
#[derive(Debug)]
pub(super) struct Producer {
    pub(super) name: &'static str,
    pub(super) process: Process,
    /// The number of this process's first transaction.
    pub(super) first: usize,
    /// The number of errors that earlier processes have noted.
    errors: usize,
    ledger: PathBuf,
}

impl Producer {
    /// Starts a process that continues the ledger of `name`.
    pub(super) fn start(site: Site<'_>, name: &'static str, seed: u64) -> Result<Self> {
        let ledger = site.folder.join(format!("{name}.ledger"));
        fs::File::options()
            .create(true)
            .append(true)
            .open(&ledger)?;
        let notes = Ledger::parse(&fs::read_to_string(&ledger)?)?;
        let first = notes.transactions.len();
        let mut command = match name.starts_with("java") {
            true => java("Transactor")?,
            false => librdkafka()?,
        };
        command
            .args([site.brokers, TOPIC, &PARTITIONS.to_string(), name])
            .arg(&ledger)
            .args([first.to_string(), site.timeout.as_millis().to_string()])
            .arg((seed >> 1).to_string());
        let log = site.folder.join(format!("{name}.log"));
        Ok(Self {
            name,
            process: Process::start(name, &command, &log)?,
            first,
            errors: notes.errors.len(),
            ledger,
        })
    }

    pub(super) fn ledger(&self) -> Result<Ledger> {
        Ledger::parse(&fs::read_to_string(&self.ledger)?)
    }

    /// Returns true if the process has ended after an error of its client. Fails if it has ended without one.
    pub(super) fn has_failed(&self) -> Result<bool> {
        let ended = !self.process.is_running();
        if ended && self.ledger()?.errors.len() == self.errors {
            let printed = tail(&self.process.output()?, 12);
            bail!("{} has ended by itself:\n{printed}", self.name);
        }
        Ok(ended)
    }
}

/// The state that Java's clients find once no transaction is open.
#[derive(Debug, Default)]
pub(super) struct Inspection {
    /// The committed records, sorted.
    pub(super) records: Vec<Record>,
    /// The number of records, including aborted records.
    pub(super) stored: usize,
    /// Each group's offset.
    pub(super) offsets: BTreeMap<String, i64>,
    /// The level of `transaction.version`.
    pub(super) version: u8,
}

/// Waits until no transaction is open, and reads the topic.
pub(super) fn inspect(site: Site<'_>) -> Result<Inspection> {
    let patience = (site.timeout + PATIENCE).as_secs().to_string();
    let mut command = java("Inspector")?;
    command.args([site.brokers, TOPIC, &patience]).args(NAMES);
    let mut found = Inspection::default();
    for line in printed(command.output()?).context("the reader")?.lines() {
        match line.split_once(' ') {
            Some(("record", record)) => found.records.push(Record::parse(record)?),
            Some(("stored", count)) => found.stored = count.parse()?,
            Some(("version", level)) => found.version = level.parse()?,
            Some(("offset", rest)) => {
                let (name, offset) = rest.split_once(' ').context("no offset")?;
                found.offsets.insert(name.to_owned(), offset.parse()?);
            }
            _ => bail!("the reader prints {line:?}"),
        }
    }
    found.records.sort_unstable();
    Ok(found)
}

/// Runs `logferry load` to its end. Repeats a load that gives up because it finds no broker.
pub(super) fn load(site: Site<'_>) -> Result<()> {
    let brokers: Vec<&str> = site.brokers.split(',').collect();
    let (job, dataset) = (site.folder.join("job.toml"), site.folder.join("dataset"));
    let text = format!(
        "[source]\nbrokers = {brokers:?}\ntopics = ['{TOPIC}']\nisolation = 'read_committed'\n\
         [output]\ndataset = '{}'\n[records]\nformat = 'text'\n",
        dataset.display()
    );
    fs::write(&job, text)?;
    let mut command = Command::new(binary());
    command.arg("load").arg(job);
    command.args((!dataset.try_exists()?).then_some("--create"));
    let began = Instant::now();
    loop {
        let ended = command.output()?;
        let refused = String::from_utf8_lossy(&ended.stderr).contains("caused by: cannot connect");
        if !refused || began.elapsed() > PATIENCE {
            return printed(ended).context("logferry load").map(drop);
        }
    }
}

/// Returns the dataset's rows as `DuckDB` reads them, sorted.
pub(super) fn dataset(site: Site<'_>) -> Result<Vec<Record>> {
    let files = site.folder.join("dataset/run=*/dt=*/hour=*/*.parquet");
    let printed = test_support::python().run(READ_DATASET, &[&files.to_string_lossy()])?;
    let rows = printed.lines().map(Record::parse);
    let mut rows = rows.collect::<Result<Vec<_>>>()?;
    rows.sort_unstable();
    Ok(rows)
}

fn java(class: &str) -> Result<Command> {
    let sources = [
        ("Transactor.java", include_str!("Transactor.java")),
        ("Inspector.java", include_str!("Inspector.java")),
    ];
    let jars = KAFKA_CLIENTS.fetch()?;
    let classes = test_support::compile_java("transactions", &sources, &jars)?;
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    let mut command = test_support::java(256, &class_path);
    // A killed JVM would leave its file of counters behind.
    command.args(["-XX:-UsePerfData", class]);
    Ok(command)
}

fn librdkafka() -> Result<Command> {
    let requirements = include_str!("../../compat/clients/python/requirements.txt");
    let mut command = Python::with_requirements("python-clients", requirements)?.command();
    command.args(["-c", include_str!("transactor.py")]);
    Ok(command)
}

/// Returns the output of a program that has succeeded.
fn printed(output: Output) -> Result<String> {
    let said = tail(&String::from_utf8_lossy(&output.stderr), 30);
    ensure!(output.status.success(), "{}:\n{said}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
