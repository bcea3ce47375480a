//! `logferry fix`. Each rule is in docs/internals/rewrite-protocol.md.

mod bad_input;
mod campaign;
mod concurrency;
mod flights;
mod model;
mod results;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{Job, Loaded, OurBroker, files_below, list};
use crate::tables::clients::pyiceberg;
use crate::tables::table_name;

/// The fail-points of a rewrite, in their order. Every rewrite passes the shared ones.
const SHARED_STEPS: &[&str] = &["fix.begun", "fix.stored", "fix.prepared", "fix.checked"];
const PLAIN_STEPS: &[&str] = &["fix.written", "fix.confirmed", "fix.replaced"];
const TABLE_STEPS: &[&str] = &["fix.exchanged"];
pub(crate) const STEPS: [&[&str]; 3] = [SHARED_STEPS, PLAIN_STEPS, TABLE_STEPS];

const PLAIN: &str = "";
const TABLE: &str = "[iceberg]\nmin_age = '0s'\n";

/// The files are not compressed, so that a search finds each value.
const JOB: &str = "[schema]\nrest_column = '_rest'\ncolumns = [{name='id', type='int64'}, {name='amount', type='int64'}, \
    {name='user_id', type='string'}]\n[grouping]\n[records]\nmisfits = 'rest'\n[drift]\nnew_columns = false\n\
    [output.parquet]\ncompression = 'none'\n";
const COLUMNS: [&str; 5] = ["id", "amount", "user_id", "tip", "_rest"];

impl Job {
    pub(crate) fn fix_command(&self) -> Command {
        let mut command = self.command("fix");
        command.args(["--execute", "--json"]);
        command
    }

    pub(crate) fn fix(&self) -> Loaded {
        self.fix_command().output().unwrap().into()
    }
}

/// A topic of orders whose producer has changed a type, renamed a field and added another.
struct Shop {
    broker: OurBroker,
    job: Job,
    /// The catalog and the name of the table, for pyiceberg.
    table: Option<[String; 2]>,
    /// The [`COLUMNS`] of each record that is not erased, by its id.
    rows: BTreeMap<u64, Value>,
    records: u64,
}

impl Shop {
    /// `more` is text for the job file.
    fn new(more: &str) -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        let job = Job::new(&broker.address, "t", &format!("{JOB}{more}"));
        let table = [String::new(), format!("{}/_iceberg", job.dataset)];
        Self {
            table: more.contains("[iceberg]").then_some(table),
            broker,
            job,
            rows: BTreeMap::new(),
            records: 0,
        }
    }

    fn in_rest_catalog() -> Self {
        let address = [test_support::rest_catalog().url(), table_name()];
        let [catalog, name] = &address;
        let mut shop = Self::new(&format!("{TABLE}catalog = '{catalog}'\ntable = '{name}'\n"));
        shop.table = Some(address);
        shop
    }

    /// Loads one run from before the change and one from after it, and edits the job.
    fn drifted(more: &str) -> Self {
        let mut shop = Self::new(more);
        shop.drift();
        shop.edit_job();
        shop
    }

    fn drift(&mut self) {
        self.add(12, false).load().expect(0);
        self.add(12, true).load().expect(76);
    }

    fn edit_job(&self) {
        self.job
            .edit("'amount', type='int64'", "'amount', type='float64'");
        self.job.edit(
            "'user_id', type='string'}",
            "'user_id', aliases=['userId'], type='string'}, {name='tip', type='int64'}",
        );
    }

    fn add(&mut self, count: u64, has_changed: bool) -> &Job {
        let mut lines = Vec::new();
        for id in self.records..self.records + count {
            let user = user(id);
            let (record, row) = match has_changed {
                true => (
                    json!({"id": id, "amount": 10.5, "userId": user, "tip": 2}),
                    json!([id, 10.5, user, 2, null]),
                ),
                false => (
                    json!({"id": id, "amount": 10, "user_id": user}),
                    json!([id, 10.0, user, null, null]),
                ),
            };
            lines.push(record);
            self.rows.insert(id, row);
        }

        self.records += count;
        self.broker.add(&lines);
        &self.job
    }

    fn erase_command(&mut self, id: u64) -> Command {
        self.rows.remove(&id);
        let mut command = self.job.command("erase");
        command.args([
            "--field=id",
            "--execute",
            "--json",
            &format!("--value={id}"),
        ]);
        command
    }

    fn erase(&mut self, id: u64) {
        let erased = Loaded::from(self.erase_command(id).output().unwrap());
        assert_eq!(erased.expect(0).json["rows"], 1);
    }

    /// Runs a command of `table_client.py` on the table.
    fn ask(&self, command: &Value) -> Value {
        let address = self.table.iter().flatten().map(|part| json!(part));
        pyiceberg(
            &address
                .chain(command.as_array().unwrap().iter().cloned())
                .collect(),
        )
    }

    /// Reads columns with `DuckDB` or pyiceberg, neither of which looks into the rest column.
    fn select(&self, columns: &[&str]) -> Value {
        match self.table {
            Some(_) => self.ask(&json!(["select", columns])),
            None => self.job.select(&columns.join(", ")),
        }
    }

    /// Asserts that another engine finds each value in its column, and that the rewrite has left nothing behind.
    #[track_caller]
    fn prove(&self, what: &str) {
        let expected = Value::from_iter(self.rows.values().cloned());
        assert_eq!(self.select(&COLUMNS), expected, "{what}");
        self.job.verify();
        assert_eq!(self.rewrites(), [""; 0], "{what}");
    }

    fn rewrites(&self) -> Vec<String> {
        list(&Path::new(&self.job.dataset).join(".logferry/rewrites"))
    }

    /// Returns the files that have a record's user, once a table has given up its old snapshots.
    fn files_holding(&self, id: u64) -> String {
        if self.table.is_some() {
            self.job.run("maintain", &["--snapshot-age=0s"]).expect(0);
        }
        let mut grep = Command::new("grep");
        let found = grep.args(["-rlsF", &user(id), &self.job.dataset]).output();
        String::from_utf8(found.unwrap().stdout).unwrap()
    }

    /// Returns the contents of all files by their paths.
    fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        let files = files_below(Path::new(&self.job.dataset));
        let read = |file: &Path| (file.display().to_string(), fs::read(file).unwrap());
        files.iter().map(|file| read(file)).collect()
    }

    #[track_caller]
    fn kill_fix_at(&self, step: &str) {
        let mut fix = self.job.fix_command();
        let output = fix
            .env("FAILPOINTS", format!("{step}=return(kill)"))
            .output();
        let output = output.unwrap();
        assert_eq!(
            output.status.code(),
            None,
            "{step} was not passed: {output:?}"
        );
    }
}

fn user(id: u64) -> String {
    format!("user-{id}-x")
}
