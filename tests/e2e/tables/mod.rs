//! Iceberg tables, their maintenance, and erasure. Each rule is in docs/internals/table-protocol.md.

mod buckets;
mod campaign;
pub(crate) mod catalogs;
pub(crate) mod clients;
mod continuous;
mod convert;
mod current;
pub(crate) mod database;
mod erase;
mod evolution;
mod file_layout;
mod follow;
mod history;
pub(crate) mod identity;
mod imported_files;
mod library;
mod maintain;
mod missing_runs;
mod owner;
mod packs;
mod readers;
mod rewind;
mod skipping;
mod types;
mod undone_erasures;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Job, Loaded, OurBroker, events, files_below, pause};

/// The fail-points of a commit to a table without a catalog, in their order.
pub(crate) const COMMIT_STEPS: &[&str] = &[
    "table.before_commit",
    "table.metadata_written",
    "table.metadata_renamed",
    "table.committed",
];
const LOAD_STEPS: &[&str] = &["table.marked"];
const MAINTAIN_STEPS: &[&str] = &[
    "rewrite.written",
    "expiry.recorded",
    "sweep.listed",
    "sweep.fenced",
    "sweep.deleted",
];
const ERASE_STEPS: &[&str] = &["erase.alone", "erase.recorded"];
const REPLACE_STEPS: &[&str] = &["erase.written", "erase.replaced"];
const CONVERT_STEPS: &[&str] = &["convert.written", "convert.published"];
const PACK_STEPS: &[&str] = &["pack.collected", "pack.claimed", "pack.name_freed"];
const CONFIRM_STEP: &str = "pack.before_confirm";
const PRUNE_STEPS: &[&str] = &["prune.days_recorded"];
const PLACEHOLDER_STEP: &str = "prune.placeholder";
pub(crate) const STEPS: [&[&str]; 10] = [
    PACK_STEPS,
    &[CONFIRM_STEP],
    COMMIT_STEPS,
    LOAD_STEPS,
    MAINTAIN_STEPS,
    ERASE_STEPS,
    REPLACE_STEPS,
    CONVERT_STEPS,
    PRUNE_STEPS,
    &[PLACEHOLDER_STEP],
];

/// A lease that a killed command loses almost at once.
const SHORT_LEASE: &str = "[engine]\nlease_timeout = '300ms'\n";
/// A table whose runs may be merged at once.
const TABLE: &str = "[iceberg]\nmin_age = '0s'\n";
const KEEP_ONE_SNAPSHOT: [&str; 2] = ["--snapshot-age", "0s"];

/// A topic with one partition, and a job that loads it.
struct Fixture {
    broker: OurBroker,
    job: Job,
    records: u64,
    /// The catalog's address and the table's name, for pyiceberg.
    table: [String; 2],
}

impl Fixture {
    /// `more` is text for the job file.
    fn new(more: &str) -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        let job = Job::new(&broker.address, "t", more);
        Self {
            table: [String::new(), format!("{}/_iceberg", job.dataset)],
            broker,
            job,
            records: 0,
        }
    }

    /// `more` continues `[iceberg]`.
    fn in_catalog(address: &str, name: &str, more: &str) -> Self {
        let mut fixture = Self::new(&format!(
            "{SHORT_LEASE}{TABLE}catalog = '{address}'\ntable = '{name}'\n{more}"
        ));
        fixture.table = [address.to_owned(), name.to_owned()];
        fixture
    }

    /// A table of its own in the shared REST catalog.
    fn in_rest_catalog(more: &str) -> Self {
        Self::in_catalog(&test_support::rest_catalog().url(), &table_name(), more)
    }

    /// Produces six events. An hour has nine, so most runs share their hours with others.
    fn add(&mut self) -> &Job {
        self.broker.add(&events(self.records, self.records + 6, 9));
        self.records += 6;
        &self.job
    }

    fn load_runs(&mut self, runs: usize) {
        for _ in 0..runs {
            self.add().load().expect(0);
        }
    }

    fn command(&self, name: &str, more: &[&str]) -> Command {
        let mut command = self.job.command(name);
        command.args(more).arg("--json");
        command
    }

    fn run(&self, name: &str, more: &[&str]) -> Loaded {
        self.command(name, more).output().unwrap().into()
    }

    /// Runs a command that a fail-point kills, and waits until its lease has expired.
    #[track_caller]
    fn kill_at(&self, step: &str, name: &str, more: &[&str]) {
        let output = self
            .command(name, more)
            .env("FAILPOINTS", format!("{step}=return(kill)"))
            .output()
            .unwrap();
        assert_eq!(
            output.status.code(),
            None,
            "{step} was not passed: {output:?}"
        );
        pause(Duration::from_millis(350));
    }

    /// Runs a command of `table_client.py` on the table.
    fn ask(&self, command: &Value) -> Value {
        let question = self
            .table
            .iter()
            .map(|part| json!(part))
            .chain(command.as_array().unwrap().iter().cloned());
        clients::pyiceberg(&question.collect())
    }

    /// Expires all snapshots but the current one, and drops the earlier metadata files that have them.
    fn expire_beyond_the_metadata_log(&self) {
        self.ask(&json!(["expire"]));
        self.ask(&json!(["shorten_metadata_log"]));
    }

    /// The column `n` of the table, in the order of the offsets.
    fn numbers(&self) -> Vec<u64> {
        let rows = self.ask(&json!(["select", ["n"]]));
        rows.as_array()
            .unwrap()
            .iter()
            .filter_map(|row| row[0].as_u64())
            .collect()
    }

    /// The column `n` as `logferry sql` reads it, ascending.
    fn stored_numbers(&self) -> Vec<u64> {
        let rows = self.query(&["--no-tail"], "select n from job order by n");
        let number = |row| {
            serde_json::from_str::<Value>(row).unwrap()["n"]
                .as_u64()
                .unwrap()
        };
        rows.lines().map(number).collect()
    }

    fn without_coordinates(self) -> Self {
        self.job.edit("[schema]", "[schema]\ncoordinates = false");
        self
    }

    fn recreate_topic(&self) {
        let mut delete = crate::harness::logferry();
        delete.args(["topics", "--brokers", &self.broker.address, "delete", "t"]);
        crate::harness::assert_success(&delete.output().unwrap());
        self.broker.create_topic("t", 1, &[]);
    }

    /// Asserts that pyiceberg and `verify` find each record once.
    #[track_caller]
    fn prove(&self, what: &str) {
        assert_eq!(self.numbers(), Vec::from_iter(0..self.records), "{what}");
        let table = &self.job.verify()["table"];
        assert_eq!(
            [&table["rows"], &table["pending_runs"]],
            [self.records, 0],
            "{what}"
        );
    }

    /// The number of Parquet files in the dataset's directory.
    fn stored_files(&self) -> usize {
        let files = files_below(Path::new(&self.job.dataset));
        files
            .iter()
            .filter(|file| file.extension().is_some_and(|end| end == "parquet"))
            .count()
    }

    /// The rows of `logferry sql`, as JSON lines.
    fn query(&self, options: &[&str], statement: &str) -> String {
        let output = self.job.sql(options, statement).output().unwrap();
        crate::harness::assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    }
}

/// A name that no other test uses in the shared REST catalog.
pub(crate) fn table_name() -> String {
    test_support::random_topic("db.t").replace('-', "_")
}

/// Changes a byte of a Parquet file in a way that only its checksum shows.
fn damage(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    let writer = bytes
        .windows(8)
        .rposition(|part| part == b"logferry")
        .unwrap();
    bytes[writer] = b'L';
    std::fs::write(file, bytes).unwrap();
}
