//! A job of each kind. The commands name its topic `a`, and must leave alone the dataset of `b`, which has the same records.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Process, S3Kind, S3Server, wait_until};

use crate::export::ids_below;
use crate::harness::{Job, OurBroker, assert_success, files_below, now_ms, pause};

const PATIENCE: Duration = Duration::from_secs(60);

/// The record whose time is too old to be loaded, in the kinds that can set a record aside.
pub(super) const REJECTED: u64 = 1;

/// The age of an export's first records. Each three records are two days younger, and their load completes their day.
const FIRST_AGE_DAYS: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Table,
    Bucket,
    Continuous,
    Current,
    Database,
    Backup,
    ManyTopics,
    Export,
}

impl Kind {
    pub(super) const ALL: [Self; 9] = [
        Self::Plain,
        Self::Table,
        Self::Bucket,
        Self::Continuous,
        Self::Current,
        Self::Database,
        Self::Backup,
        Self::ManyTopics,
        Self::Export,
    ];

    pub(super) const fn heading(self) -> &'static str {
        match self {
            Self::Plain => "Plain dataset",
            Self::Table => "Table",
            Self::Bucket => "Bucket",
            Self::Continuous => "Continuous load",
            Self::Current => "Current state",
            Self::Database => "Database",
            Self::Backup => "Backup",
            Self::ManyTopics => "Many topics",
            Self::Export => "Export",
        }
    }

    /// Returns true if one job loads both topics. Otherwise `b` has a job of its own.
    pub(super) const fn has_pattern(self) -> bool {
        matches!(
            self,
            Self::Database | Self::Backup | Self::ManyTopics | Self::Export
        )
    }

    pub(super) const fn has_current(self) -> bool {
        matches!(self, Self::Current | Self::Database)
    }

    const fn rejects(self) -> bool {
        !self.has_current() && !matches!(self, Self::Backup)
    }

    /// Returns the job for `a`, whose datasets lie below `root`.
    pub(super) fn job_text(self, brokers: &str, root: &str) -> String {
        const EVENTS: &str = "[grouping]\nevent_time = ['ts']\n[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";
        const TABLE: &str = "[iceberg]\nmin_age = '0s'\n";
        const CHANGES: &str =
            "follow_schema = true\n[records]\nenvelope = 'debezium'\nkey_format = 'json'\n";
        let export = format!(
            "[completeness]\ngrace = '{FIRST_AGE_DAYS}d'\n[export]\npath = '{root}/{{topic}}.days/{{year}}{{month}}{{day}}'\n"
        );
        let tables: &[&str] = match self {
            Self::Export => &[EVENTS, &export],
            Self::Plain | Self::ManyTopics => &[EVENTS],
            Self::Table => &[EVENTS, TABLE],
            Self::Bucket => &[EVENTS, TABLE, "[s3]\n"],
            // The loop would otherwise merge the files before the test does.
            Self::Continuous => &[EVENTS, TABLE, "maintain_every = '36500d'\n"],
            Self::Current => &[TABLE, "[current]\n"],
            Self::Database => &[TABLE, "[current]\n", CHANGES],
            Self::Backup => &["[records]\nformat = 'raw'\ntombstones = 'write'\n[backup]\n"],
        };
        let (topics, name) = match self.has_pattern() {
            true => ("?", "{topic}"),
            false => ("a", "a"),
        };
        format!(
            "[source]\nbrokers = ['{brokers}']\ntopics = ['{topics}']\n[output]\ndataset = '{root}/{name}'\n{}",
            tables.concat()
        )
    }

    /// Returns a line for kcat. Each record's id is its offset.
    fn record(self, id: u64) -> String {
        let age_days = match self {
            _ if id == REJECTED => 40,
            Self::Export => FIRST_AGE_DAYS - id / 3 * 2,
            _ => 0,
        };
        let row = json!({"id": id, "ts": now_ms() - age_days.cast_signed() * 86_400_000});
        match self {
            Self::Database => crate::tables::database::insert(&row),
            _ => format!("{id}|{row}"),
        }
    }
}

pub(super) struct World {
    pub(super) kind: Kind,
    /// It is stopped first.
    service: Option<Process>,
    pub(super) broker: OurBroker,
    bucket: Option<S3Server>,
    pub(super) job: Job,
    /// The place of the datasets `a` and `b`.
    pub(super) root: String,
    _dir: TempDir,
    records: u64,
    /// The offsets of the rows that `a` should have.
    pub(super) expected: Vec<u64>,
}

impl World {
    /// Loads both topics in two runs of three records.
    pub(super) fn new(kind: Kind) -> Self {
        let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
        let bucket = (kind == Kind::Bucket).then(|| S3Server::start(S3Kind::Minio).unwrap());
        let root = match bucket {
            Some(_) => "s3://lake/data".to_owned(),
            None => format!("{}/data", dir.path().display()),
        };
        let mut world = Self {
            kind,
            service: None,
            job: Job::smallest("", "a"),
            _dir: dir,
            broker,
            bucket,
            root,
            records: 0,
            expected: Vec::new(),
        };
        world.job = world.job_at(&world.root);
        let neighbour = world.job_at(&world.root);
        if !kind.has_pattern() {
            neighbour.edit("['a']", "['b']");
            neighbour.edit("/a'", "/b'");
        }

        for topic in ["a", "b"] {
            world.broker.create_topic(topic, 1, &[]);
        }
        for _ in 0..2 {
            world.produce();
            world.job.load().expect(0);
        }
        neighbour.load().expect(0);
        if kind == Kind::Continuous {
            world.start_service();
        }
        world
    }

    /// Returns a job of this kind whose datasets lie below `root`.
    pub(super) fn job_at(&self, root: &str) -> Job {
        let mut job = Job::without_file(TempDir::new().unwrap(), format!("{root}/a"));
        fs::write(&job.file, self.kind.job_text(&self.broker.address, root)).unwrap();
        for (name, value) in self.bucket.iter().flat_map(S3Server::variables) {
            job.set(name, &value);
        }
        let state = job.dir.path().display().to_string();
        job.set("XDG_STATE_HOME", &state);
        job
    }

    fn start_service(&mut self) {
        // A first maintenance is due whatever the interval.
        self.job.edit("min_age = '0s'", "min_age = '1d'");
        self.job.prints("maintain", &[]);
        self.job.edit("min_age = '1d'", "min_age = '0s'");

        let mut load = self.job.command("load");
        load.args(["--every", "300ms"]);
        let log = self.job.dir.path().join("service.log");
        self.service = Some(Process::start("load", &load, &log).unwrap());
    }

    /// Adds three records to both topics, and expects them in `a`.
    pub(super) fn produce(&mut self) {
        let ids = self.records..self.records + 3;
        let lines = Vec::from_iter(ids.clone().map(|id| self.kind.record(id)));
        for topic in ["a", "b"] {
            self.broker.add_keyed_to(topic, 0, &lines);
        }
        self.records = ids.end;
        if self.kind == Kind::Export {
            let grace = FIRST_AGE_DAYS + 1 - self.records / 3 * 2;
            self.job
                .set("LOGFERRY__JOB__COMPLETENESS__GRACE", &format!("{grace}d"));
        }
        let is_row = |id: &u64| *id != REJECTED || !self.kind.rejects();
        self.expected.extend(ids.filter(is_row));
    }

    /// Runs a command on the topic `a`.
    pub(super) fn run(&self, command: &str, arguments: &[&str]) -> Output {
        let mut command = self.job.command(command);
        command.args(["--topic", "a"]).args(arguments);
        command.output().unwrap()
    }

    /// Returns the files below the root by their paths there, with their contents unless they lie in a bucket.
    pub(super) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        if let Some(bucket) = &self.bucket {
            let keys = bucket.keys().unwrap().into_iter();
            let paths = keys.filter_map(|key| Some(key.strip_prefix("data/")?.to_owned()));
            return paths.map(|path| (path, Vec::new())).collect();
        }
        let with_content = |file: &Path| {
            let path = file.strip_prefix(&self.root).unwrap().display().to_string();
            // A continuous load may have removed it since.
            Some((path, fs::read(file).ok()?))
        };
        let files = files_below(Path::new(&self.root));
        files.iter().filter_map(|file| with_content(file)).collect()
    }

    /// Asserts that a job's dataset of `a` has the expected rows, and no fault. A continuous load may take a moment for them.
    #[track_caller]
    pub(super) fn assert_rows(&self, job: &Job) {
        if self.service.is_some() {
            drop(wait_until(PATIENCE, || {
                pause(Duration::from_millis(100));
                self.offsets(job, "") == self.expected
            }));
        }
        assert_eq!(self.offsets(job, ""), self.expected);
        if self.kind.has_current() {
            assert_eq!(self.offsets(job, "_current"), self.expected);
        }
        assert_success(
            &job.command("verify")
                .args(["--topic", "a"])
                .output()
                .unwrap(),
        );
    }

    /// Asserts that the export of `a` has the expected rows, but for the retried one, which waits for the end of a day.
    #[track_caller]
    pub(super) fn assert_exported(&self) {
        let exported = ids_below(format!("{}/a.days", self.root).as_ref());
        let expected = self.expected.iter().filter(|id| **id != REJECTED);
        assert_eq!(
            exported,
            Vec::from_iter(expected.map(|id| id.cast_signed()))
        );
    }

    fn offsets(&self, job: &Job, suffix: &str) -> Vec<u64> {
        let name = if self.kind.has_pattern() {
            "job.a"
        } else {
            "job"
        };
        let query = format!("select _offset from {name}{suffix} order by 1");
        let output = job.sql(&["--no-tail"], &query).output().unwrap();
        assert_success(&output);
        let rows = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        rows.map(|row| row.unwrap()["_offset"].as_u64().unwrap())
            .collect()
    }
}
