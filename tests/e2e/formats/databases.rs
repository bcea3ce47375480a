//! Real Debezium on whole databases. Each table equals its source, or its status fails and the advice makes it equal.

mod mongodb;
mod postgresql;
mod recording;
mod relational;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::jars::Jars;
use test_support::{Process, Python};

use super::{between, java_program_with, program};
use crate::avro::Governed;
use crate::harness::{Job, assert_success, logferry};
use crate::tables::clients::{LineClient, READERS};

/// The tables that the tests themselves need.
const PROGRESS: &str = "progress";
const SIGNALS: &str = "signals";

struct Database {
    client: LineClient,
    /// The part of a topic's name between the prefix and the table.
    schema: &'static str,
    /// Returns the statement that inserts `id`, `type` and `data` into a table.
    insert: fn(&str, usize, &str, &Value) -> String,
}

impl Database {
    fn client(kind: &str, port: u16) -> LineClient {
        let packages = [
            &READERS[..],
            &["pymysql==1.2.4", "psycopg==3.3.11", "pymongo==4.20.3"],
        ]
        .concat();
        let mut python = Python::with_packages("python-databases", &packages)
            .unwrap()
            .command();
        LineClient::start(
            python
                .arg("-B")
                .arg(program("database_client.py"))
                .args([kind, &port.to_string()]),
        )
    }

    fn run(&mut self, statements: &str) {
        assert_eq!(self.client.ask(&json!(["run", statements])), Value::Null);
    }
}

/// The [`Database::insert`] of a relational database.
fn insert(table: &str, id: usize, kind: &str, data: &Value) -> String {
    format!("insert into {table} values ('{id}', '{kind}', '{data}')")
}

/// A database, its connector, and a job for each format.
struct Replication {
    engine: Process,
    database: Database,
    world: Governed,
    jobs: Vec<(&'static str, Job)>,
    _classes: TempDir,
}

impl Replication {
    /// Waits for the first snapshot, and loads it.
    fn start(database: Database, jars: Jars, settings: &str, formats: &[&'static str]) -> Self {
        let world = Governed::start();
        // The registry's default would refuse most changes of a type, and stop the connector.
        assert_success(
            &Command::new("curl")
                .args([
                    "-sf",
                    "-XPUT",
                    "--json",
                    r#"{"compatibility":"NONE"}"#,
                    &format!("{}/config", world.url()),
                ])
                .output()
                .unwrap(),
        );
        let (mut java, classes) = java_program_with("Capture", jars);
        java.args([&world.broker.address, &world.url(), &formats.join(",")])
            .args(settings.split(' '));
        let engine = Process::start("debezium", &java, &classes.path().join("log")).unwrap();
        let mut own = Self {
            engine,
            database,
            world,
            jobs: Vec::new(),
            _classes: classes,
        };
        own.wait_for(" last", 1);
        own.catch_up();

        for format in formats {
            let options = ["--current", "--registry", &own.world.url()];
            let options = if *format == "avro" {
                &options
            } else {
                &options[..1]
            };
            let pattern = if *format == "flat" {
                "flat.*.plain_*".to_owned()
            } else {
                format!("{format}.*")
            };
            let job = Job::from_init(&own.world.broker.address, &pattern, options);
            job.load().expect(0);
            own.jobs.push((format, job));
        }
        own
    }

    fn sent(&self, end: &str) -> usize {
        self.engine
            .output()
            .unwrap()
            .lines()
            .filter(|line| line.starts_with("sent ") && line.ends_with(end))
            .count()
    }

    fn wait_for(&self, end: &str, count: usize) {
        self.engine
            .wait_ready(Duration::from_secs(180), |_| Ok(self.sent(end) >= count))
            .unwrap();
    }

    /// Waits until the topics have all changes so far.
    fn catch_up(&mut self) {
        let line = format!("{PROGRESS} false");
        let count = self.sent(&line) + 1;
        self.database
            .run(&(self.database.insert)(PROGRESS, count, "", &Value::Null));
        self.wait_for(&line, count);
    }

    fn snapshot(&mut self, tables: &BTreeSet<String>) {
        let count = self.sent(" last") + 1;
        let names = Vec::from_iter(
            tables
                .iter()
                .map(|table| format!("{}.{table}", self.database.schema)),
        );
        let request = json!({"type": "blocking", "data-collections": names});
        self.database.run(&(self.database.insert)(
            SIGNALS,
            count,
            "execute-snapshot",
            &request,
        ));
        self.wait_for(" last", count);
        self.catch_up();
    }

    /// Loads, compares each table whose status is OK, and follows the advice for the others. Returns those.
    fn judge(&mut self, tables: &[&str]) -> BTreeSet<String> {
        let mut failing = BTreeSet::new();
        let mut need_snapshots = BTreeSet::new();
        let mut differences = Vec::new();
        for (format, job) in &self.jobs {
            let loaded = job.load();
            let status = job.command("status").arg("--max-age=1h").output().unwrap();
            loaded.expect(if status.status.success() { 0 } else { 76 });
            let verdict = String::from_utf8(status.stdout).unwrap();
            eprintln!("{verdict}");

            for table in tables
                .iter()
                .filter(|table| *format != "flat" || table.starts_with("plain_"))
            {
                let dataset = format!("{}/{format}.{}.{table}", job.dataset, self.database.schema);
                let Some(advice) = verdict.lines().find(|line| {
                    line.contains(&format!("{dataset}:")) && !line.starts_with("warning: ")
                }) else {
                    let difference = self.database.client.ask(&json!([
                        "compare",
                        table,
                        format!("{dataset}/_current")
                    ]));
                    differences.extend(
                        difference
                            .as_str()
                            .map(|text| format!("{format}, {table}: {text}")),
                    );
                    continue;
                };
                failing.insert(table.to_string());
                if !follow(job, advice) {
                    need_snapshots.insert(table.to_string());
                }
            }
        }
        assert!(differences.is_empty(), "{differences:#?}");
        if !need_snapshots.is_empty() {
            self.snapshot(&need_snapshots);
        }
        failing
    }

    /// Makes all tables equal, and returns those that needed somebody.
    fn settle(&mut self, tables: &[&str]) -> BTreeSet<String> {
        self.catch_up();
        let failing = self.judge(tables);
        assert!(failing.is_empty() || (0..3).any(|_| self.judge(tables).is_empty()));
        for (_, job) in &self.jobs {
            job.prints("status", &["--max-age=1h"]);
            job.prints("verify", &[]);
        }
        eprintln!(
            "{} tables, of which these needed somebody: {failing:?}",
            tables.len()
        );
        failing
    }
}

/// Returns false if the advice is to take a snapshot.
fn follow(job: &Job, advice: &str) -> bool {
    if advice.contains("if it was renamed") {
        let lines = [
            &fs::read_to_string(&job.file).unwrap(),
            between(advice, "` to `", "`"),
            between(advice, "add `", "`"),
            "",
        ];
        fs::write(&job.file, lines.join("\n")).unwrap();
    } else if advice.contains("--drop-stale-rows") {
        assert_success(
            &logferry()
                .args(between(advice, "`logferry ", "`").split(' '))
                .output()
                .unwrap(),
        );
    } else {
        assert!(advice.contains("take a blocking snapshot"), "{advice}");
        return false;
    }
    true
}
