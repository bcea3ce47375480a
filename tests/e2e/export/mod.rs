//! `logferry export`. Each rule is in docs/internals/export-protocol.md.

mod bad_input;
mod campaign;
mod commands;
mod concurrency;
mod engines;
pub(crate) mod hive_table;
mod model;
mod results;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::json;

use crate::harness::{Job, Loaded, OurBroker, asleep_at, files_below, now_ms};

/// The fail-points of a step, of its undoing, and of the replacement of its files, each in their order.
const STEP: &[&str] = &[
    "export.written",
    "export.recorded",
    "export.begun",
    "export.placed",
    "export.marked",
];
const UNDOING: &[&str] = &["export.undoing", "export.removed"];
const REPLACING: &[&str] = &["export.replacing", "export.replaced"];
pub(crate) const STEPS: [&[&str]; 4] = [
    STEP,
    UNDOING,
    REPLACING,
    &[
        "export.guarded",
        "export.floor",
        "export.registered",
        "fix.exported",
    ],
];

const HOUR_MS: i64 = 3_600_000;
/// The tests count their hours from this one, 2026-11-30T00:00:00Z.
const FIRST_HOUR_MS: i64 = 1_795_996_800_000;

const HOURLY: &str = "dt={year}-{month}-{day}/hour={hour}";

/// The files are not compressed, so that a search finds each value.
const JOB: &str = "[schema]\nrest_column = '_rest'\ncolumns = [{name='id', type='int64'}, {name='user', type='string'}, \
    {name='amount', type='int64'}, {name='ts', type='timestamp_ms'}]\n[grouping]\nevent_time = ['ts']\n\
    [records]\nmisfits = 'rest'\n[completeness]\ngrace = '5m'\n[output.parquet]\ncompression = 'none'\n";

/// A topic of events, its dataset and its export, under a clock that the test sets.
struct Site {
    broker: OurBroker,
    job: Job,
    root: PathBuf,
    /// The clock shows ten minutes past this hour.
    hour: i64,
    /// The hour of each event that is not erased, by its id.
    events: BTreeMap<i64, i64>,
    next_id: i64,
}

impl Site {
    /// `more` continues the table `[export]`.
    fn new(more: &str) -> Self {
        let mut site = Self::without_export();
        site.add_export(more);
        site
    }

    fn without_export() -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        let job = Job::new(&broker.address, "t", JOB);
        Self {
            root: job.dir.path().join("export"),
            broker,
            job,
            hour: 0,
            events: BTreeMap::new(),
            next_id: 0,
        }
    }

    fn add_export(&mut self, more: &str) {
        let table = format!(
            "[export]\npath = '{}/{HOURLY}'\n{more}\n[completeness]",
            self.root.display()
        );
        self.job.edit("[completeness]", &table);
    }

    /// Returns a site that has loaded and exported two events in each of the first hours, in one run for each.
    fn with_hours(count: i64) -> Self {
        let mut site = Self::new("");
        for hour in 0..count {
            site.add(&[hour, hour]);
            site.load_at(hour + 1).expect(0);
        }
        site
    }

    /// Produces an event in each of these hours, and returns their records.
    fn add(&mut self, hours: &[i64]) -> Vec<String> {
        let mut records = Vec::new();
        for hour in hours {
            let id = self.next_id;
            self.next_id += 1;
            self.events.insert(id, *hour);
            let ts = FIRST_HOUR_MS + hour * HOUR_MS + id % 60_000;
            records.push(json!({"id": id, "user": user(id), "amount": 10, "ts": ts}).to_string());
        }
        self.broker.add(&records);
        records
    }

    fn command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.job.command(name);
        command.args(arguments).arg("--json");
        set_clock(&mut command, FIRST_HOUR_MS + self.hour * HOUR_MS + 600_000);
        command
    }

    fn run(&self, name: &str, arguments: &[&str]) -> Loaded {
        self.command(name, arguments).output().unwrap().into()
    }

    fn load_at(&mut self, hour: i64) -> Loaded {
        self.hour = hour;
        self.run("load", &["--create"])
    }

    fn erasure(&mut self, id: i64) -> Command {
        self.events.remove(&id);
        self.command(
            "erase",
            &[
                "--field=user",
                "--execute",
                &format!("--value={}", user(id)),
            ],
        )
    }

    fn erase(&mut self, id: i64) -> Loaded {
        self.erasure(id).output().unwrap().into()
    }

    /// Lets a command stop itself at a step, and lets its lease expire.
    fn paused(&self, command: Command, step: &str) -> Child {
        let sleeper = asleep_at(command, step);
        self.job.expire_leases();
        sleeper
    }

    fn directory(&self, hour: i64) -> PathBuf {
        let time = jiff::Timestamp::from_millisecond(FIRST_HOUR_MS + hour * HOUR_MS).unwrap();
        self.root.join(time.strftime("dt=%F/hour=%H").to_string())
    }

    /// Returns the ids in an hour's directory.
    fn ids(&self, hour: i64) -> Vec<i64> {
        ids_below(&self.directory(hour))
    }

    fn is_marked(&self, hour: i64) -> bool {
        self.directory(hour).join("_SUCCESS").try_exists().unwrap()
    }

    /// Asserts that exactly the hours before the present one have `_SUCCESS`, and that each has its events once.
    #[track_caller]
    fn prove(&self, what: &str) {
        let mut count = 0;
        for hour in 0..self.hour {
            let events = self.events.iter().filter(|(_, own)| **own == hour);
            let expected = Vec::from_iter(events.map(|(id, _)| *id));
            assert_eq!(
                (self.ids(hour), self.is_marked(hour)),
                (expected.clone(), true),
                "{what}, hour {hour}"
            );
            count += expected.len();
        }
        assert!(!self.is_marked(self.hour), "{what}");
        assert_eq!(ids_below(&self.root).len(), count, "{what}");

        let report = self.run("verify", &[]).expect(0).json;
        assert_eq!(report["export"]["rows"], count, "{what}");
    }

    /// Returns the files of the dataset and of the export that have an event's user.
    fn files_holding(&self, id: i64) -> String {
        let mut grep = Command::new("grep");
        let found = grep
            .args(["-rlsF", &user(id), &self.job.dataset])
            .arg(&self.root)
            .output();
        String::from_utf8(found.unwrap().stdout).unwrap()
    }

    /// Returns the contents of the export's files by their paths.
    fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let files = files_below(&self.root).into_iter();
        files
            .map(|file| (file.clone(), fs::read(file).unwrap()))
            .collect()
    }

    fn problems(&self) -> BTreeSet<String> {
        let status = self.run("status", &[]).json;
        let problems = status["problems"].as_array().unwrap().iter();
        problems
            .map(|problem| problem["name"].as_str().unwrap().to_owned())
            .collect()
    }
}

/// Starts a command's clock at a time. Unlike `at_time`, it starts no further process, which counts in thousands of loads.
fn set_clock(command: &mut Command, ms: i64) {
    command
        .env(
            "LD_PRELOAD",
            test_support::clock::faketime_library().unwrap(),
        )
        .env("FAKETIME", format!("{:+}", (ms - now_ms()) / 1_000))
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
}

#[track_caller]
fn kill_at(mut command: Command, step: &str) {
    let output = command
        .env("FAILPOINTS", format!("{step}=return(kill)"))
        .output()
        .unwrap();
    assert_eq!(
        output.status.code(),
        None,
        "{step} was not passed: {output:?}"
    );
}

fn user(id: i64) -> String {
    format!("user-{id}-x")
}

fn data_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = if directory.try_exists().unwrap() {
        files_below(directory)
    } else {
        Vec::new()
    };
    files.retain(|file| {
        file.extension()
            .is_some_and(|extension| extension == "parquet")
    });
    files.sort();
    files
}

/// Returns the sorted ids in all Parquet files below a directory.
pub(crate) fn ids_below(directory: &Path) -> Vec<i64> {
    let mut ids = Vec::new();
    for file in data_files(directory) {
        let reader = ParquetRecordBatchReaderBuilder::try_new(File::open(file).unwrap()).unwrap();
        for rows in reader.build().unwrap() {
            let column = &rows.unwrap()["id"];
            match column.as_primitive_opt::<Int64Type>() {
                Some(wide) => ids.extend(wide.values()),
                None => ids.extend(
                    column
                        .as_primitive::<Int32Type>()
                        .values()
                        .iter()
                        .map(|id| i64::from(*id)),
                ),
            }
        }
    }
    ids.sort_unstable();
    ids
}
