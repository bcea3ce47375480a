//! After seeded loads, retries, rewinds, prunes, merges and erasures, every reader agrees with a model of the dataset.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;
use test_support::{S3Kind, S3Server};

use super::{HOUR_MS, PAST_MS, Server, audit, broker_with, directory, job, numbers, send};
use crate::harness::{Job, Loaded, OurBroker, assert_success, seeds};
use crate::rng::Rng;

const DAYS: i64 = 4;
const SETTINGS: &str = "[audit]\nkeep = '6d'\n[output.parquet]\nrow_group_rows = 2\n\
                        [records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";

#[derive(Debug, Clone, Copy)]
enum Step {
    Load,
    /// A load that rejects the oldest day, and the retry that brings it in.
    Retry,
    Rewind,
    PruneRuns,
    PruneDays,
    Merge,
    Erase,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    Table,
    Bucket,
}

/// The fate of a record whose run was not rewound.
#[derive(Debug, Clone, Copy, Default)]
struct Row {
    run: u64,
    is_pruned: bool,
    is_erased: bool,
}

struct Model {
    broker: OurBroker,
    job: Job,
    rng: Rng,
    is_table: bool,
    /// The age of each record in days. Its index is its offset and its column `n`.
    ages: Vec<i64>,
    rows: Vec<Row>,
    /// The loads that were followed by a retry.
    retried_runs: BTreeSet<u64>,
    /// The age above which rows are pruned.
    max_age: i64,
}

#[test]
fn readers_agree_on_a_plain_dataset() {
    play(0, Kind::Plain);
}

/// This seed prunes a load, and keeps the retry that has recovered some of its records.
#[test]
fn readers_agree_on_a_retry_that_outlives_its_load() {
    play(6, Kind::Plain);
}

#[test]
fn readers_agree_on_a_table() {
    play(1, Kind::Table);
}

#[test]
#[ignore = "All readers of a dataset see the same rows, for 20 seeds. Run: tests/long agreement [--seeds A..B]"]
fn long_agreement() {
    for seed in seeds(0..20) {
        play(seed, Kind::Plain);
        play(seed, Kind::Table);
        play(seed, Kind::Bucket);
    }
}

fn time_ms(age: i64) -> i64 {
    *PAST_MS - age * 24 * HOUR_MS
}

/// The settings of a table that keeps the records up to an age.
fn keep(age: i64) -> String {
    let hours = 24 * age + 12;
    format!("[grouping]\nmax_past = '{hours}h'\n[iceberg]\nmin_age = '0s'\nkeep = '{hours}h'\n")
}

fn objects(lines: &str) -> impl Iterator<Item = Value> {
    lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
}

/// Sums a field of JSON lines by their runs, without the runs that have none.
fn by_run(lines: &str, field: &str) -> BTreeMap<u64, u64> {
    let mut sums = BTreeMap::new();
    for line in objects(lines).filter(|line| line[field] != 0) {
        *sums.entry(line["run"].as_u64().unwrap()).or_default() += line[field].as_u64().unwrap();
    }
    sums
}

fn play(seed: u64, kind: Kind) {
    let is_table = kind != Kind::Plain;
    let broker = broker_with(&[]);
    let table = if is_table {
        keep(DAYS - 1)
    } else {
        String::new()
    };
    let mut model = Model {
        job: job(&broker, &(table + SETTINGS)),
        broker,
        rng: Rng(seed),
        is_table,
        ages: Vec::new(),
        rows: Vec::new(),
        retried_runs: BTreeSet::new(),
        max_age: DAYS - 1,
    };
    let server = (kind == Kind::Bucket).then(|| S3Server::start(S3Kind::Minio).unwrap());
    if let Some(server) = &server {
        model.job.edit(&model.job.dataset, "s3://lake/model");
        for (name, value) in server.variables() {
            model.job.set(name, &value);
        }
    }

    let own = if is_table {
        Step::Merge
    } else {
        Step::PruneRuns
    };
    let mut steps = [
        Step::Load,
        Step::Load,
        Step::Retry,
        Step::Rewind,
        Step::PruneDays,
        Step::Erase,
        own,
    ]
    .repeat(2);
    steps[1..].sort_by_cached_key(|_| model.rng.next());
    for (index, step) in steps.iter().enumerate() {
        model.take(*step);
        model.compare(&format!("seed {seed}, {kind:?}: {:?}", &steps[..=index]));
    }
    model.job.verify();
}

impl Model {
    fn take(&mut self, step: Step) {
        let runs = Vec::from_iter(BTreeSet::from_iter(self.rows.iter().map(|row| row.run)));
        match step {
            Step::Load => {
                self.load("9d");
            }
            Step::Retry => self.reject_and_retry(),
            Step::Rewind => {
                let mut complete_runs = runs;
                complete_runs.retain(|run| !self.retried_runs.contains(run));
                let to = self.rng.pick(&complete_runs);
                self.job
                    .prints("rewind", &["--to", &to.to_string(), "--allow-erased"]);
                self.rows.retain(|row| row.run <= to);
            }
            Step::PruneRuns => {
                self.job.prints("prune", &["--keep-runs", "2"]);
                let oldest = runs[runs.len().saturating_sub(2)];
                self.rows
                    .iter_mut()
                    .for_each(|row| row.is_pruned |= row.run < oldest);
            }
            Step::PruneDays => {
                self.max_age -= 1;
                if self.is_table {
                    self.job.edit(&keep(self.max_age + 1), &keep(self.max_age));
                }
                self.prune_days();
            }
            Step::Merge => self.prune_days(),
            Step::Erase => {
                let n = self.rng.pick(&Vec::from_iter(0..self.rows.len()));
                self.job.prints(
                    "erase",
                    &["--field", "n", "--value", &n.to_string(), "--execute"],
                );
                self.rows[n].is_erased = true;
            }
        }
    }

    /// Loads two records of each day in any order, so that the files of different days overlap in their offsets.
    fn load(&mut self, max_past: &str) -> u64 {
        let names =
            Vec::from_iter((0..DAYS).map(|age| (age, format!("web{}-{age}/1", self.ages.len()))));
        let (mut order, mut records, mut seen) = (
            Vec::from_iter(&names).repeat(2),
            Vec::new(),
            BTreeSet::new(),
        );
        order.sort_by_cached_key(|_| self.rng.next());
        for (age, name) in order {
            let sequence = if seen.insert(age) { 1 } else { 2 };
            let value = format!(r#"{{"n":{}}}"#, self.ages.len());
            records.push(Server::new(&self.broker, name).record(time_ms(*age), sequence, value));
            self.ages.push(*age);
        }
        send(&self.broker.address, records);
        for (age, name) in &names {
            Server::new(&self.broker, name).count(time_ms(*age), 1..=2);
        }
        let run = self.publish(self.job.load_command(&[]), max_past);
        self.rows.resize(
            self.ages.len(),
            Row {
                run,
                ..Row::default()
            },
        );
        run
    }

    fn reject_and_retry(&mut self) {
        let first = self.rows.len();
        let load = self.load(&format!("{}h", 24 * (DAYS - 1)));
        self.retried_runs.insert(load);

        let mut retry = self.job.command("retry");
        retry.arg("--json");
        let run = self.publish(retry, "9d");
        for (row, age) in self.rows.iter_mut().zip(&self.ages).skip(first) {
            if *age == DAYS - 1 {
                row.run = run;
            }
        }
    }

    /// Runs a command that takes records up to an age, and returns the number of its run.
    fn publish(&self, mut command: Command, max_past: &str) -> u64 {
        command.env("LOGFERRY__JOB__GROUPING__MAX_PAST", max_past);
        if self.is_table {
            // The table has to take records that are older than it keeps.
            command.env("LOGFERRY__JOB__ICEBERG__KEEP", "9d");
        }
        let report = Loaded::from(command.output().unwrap()).expect(0).json;
        report
            .get("run")
            .unwrap_or_else(|| &report["published"])
            .as_u64()
            .unwrap()
    }

    /// Returns the column `n` of the rows that pass a filter.
    fn select(&self, filter: &str) -> Vec<u64> {
        let statement = format!("select n from job where {filter} order by n");
        let answer = self.job.sql(&["--no-tail"], &statement).output().unwrap();
        assert_success(&answer);
        let answer = String::from_utf8(answer.stdout).unwrap();
        objects(&answer)
            .map(|row| row["n"].as_u64().unwrap())
            .collect()
    }

    fn prune_days(&mut self) {
        let day: String = directory(time_ms(self.max_age))
            .chars()
            .skip(3)
            .take(10)
            .collect();
        match self.is_table {
            true => self.job.prints("maintain", &["--snapshot-age", "0s"]),
            false => self.job.prints("prune", &["--before", &day, "--execute"]),
        };
        for (row, age) in self.rows.iter_mut().zip(&self.ages) {
            row.is_pruned |= *age > self.max_age;
        }
    }

    fn compare(&self, what: &str) {
        let (job, mut live, mut of_run) = (&self.job, Vec::new(), BTreeMap::new());
        for (n, row) in (0..)
            .zip(&self.rows)
            .filter(|(_, row)| !row.is_pruned && !row.is_erased)
        {
            live.push(n);
            *of_run.entry(row.run).or_default() += 1;
        }
        assert_eq!(self.select("true"), live, "sql, {what}");

        let third = self.rows.len() as u64 / 3;
        let filter = format!("n >= {third} and _offset < 2 * {third}");
        let mut middle = live.clone();
        middle.retain(|n| (third..2 * third).contains(n));
        assert_eq!(self.select(&filter), middle, "{filter}, {what}");

        assert_eq!(
            by_run(&job.prints("history", &["--json"]), "live_rows"),
            of_run,
            "history, {what}"
        );

        let status = job.status();
        let newest = of_run.get(&status["newest_run"].as_u64().unwrap());
        assert_eq!(status["live_rows"], *newest.unwrap_or(&0), "status, {what}");
        assert_eq!(status["partitions"][0]["end"], self.rows.len(), "{what}");
        match self.is_table {
            true => assert_eq!(status["table"]["rows"], live.len(), "status, {what}"),
            false => assert_eq!(
                by_run(&job.prints("files", &["--json"]), "rows"),
                of_run,
                "files, {what}"
            ),
        }

        // An erased record has reached the dataset, as a filtered one has.
        let pruned = self.rows.iter().filter(|row| row.is_pruned).count();
        let expected = [
            self.rows.len() - pruned,
            pruned,
            self.ages.len() - self.rows.len(),
        ];
        let audited = audit(job, &["--from", "-5d"]);
        let [present, missing, .., not_yet] = numbers(&audited.json["topics"][0])[1];
        assert_eq!(
            [present, missing, not_yet],
            expected.map(|n| n as u64),
            "audit, {what}"
        );
        assert_eq!(audited.code == 65, pruned > 0, "audit, {what}");
    }
}
