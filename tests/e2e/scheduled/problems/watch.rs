//! The assertion that all presentations of the verdict show the same problems.
//!
//! A problem is written as its name if it is critical, and as `warning: NAME` otherwise.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use loader_job::{HealthOptions, Job as LibraryJob};
use serde_json::Value;
use test_support::{Process, wait_until};

use crate::harness::{Job, Loaded, assert_has, assert_success, at_time, logferry};
use crate::mirror::block_on;

const PATIENCE: Duration = Duration::from_secs(60);
const WARNING: &str = "warning: ";

/// The variable that makes [`LIBRARY_TEST`] print the library's verdict on a job file.
const JUDGED_FILE: &str = "LOGFERRY_TEST_JUDGED_FILE";
const LIBRARY_TEST: &str = "scheduled::problems::a_healthy_job_has_no_problem_anywhere";

type Problems = BTreeSet<String>;

/// A job with a metrics file and an age limit of two hours, whose commands run at a chosen time. Its file is not changed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Watch<'a> {
    job: &'a Job,
    hour: i32,
}

impl Job {
    pub(crate) const fn watch(&self) -> Watch<'_> {
        Watch { job: self, hour: 0 }
    }
}

impl Watch<'_> {
    /// Moves the clock by this many hours from the present.
    pub(crate) const fn at_hour(self, hour: i32) -> Self {
        Self { hour, ..self }
    }

    /// Asserts that every presentation shows exactly these problems, after a load that ends with `exit`.
    #[track_caller]
    pub(crate) fn shows(self, exit: i32, expected: &[&str]) {
        self.load_shows(exit, expected);
        self.loop_shows(expected);
    }

    /// Loads once, and checks the metrics file, `status` and the library.
    #[track_caller]
    pub(crate) fn load_shows(self, exit: i32, expected: &[&str]) {
        let loaded = self
            .run(self.job.command("load").arg("--create"))
            .expect(exit);
        let gauges = self.metrics();
        assert_eq!(
            in_gauges(&gauges),
            set(expected),
            "{gauges}{}",
            loaded.stderr
        );

        self.status_shows(expected);
    }

    /// Checks the presentations that load nothing: `status` in its three forms, and `Job::health`.
    #[track_caller]
    pub(crate) fn status_shows(self, expected: &[&str]) {
        let expected = set(expected);
        let is_critical = expected.iter().any(|name| !name.starts_with(WARNING));
        let (code, verdict) = if is_critical {
            (2, "CRITICAL: ")
        } else {
            (0, "OK: ")
        };

        let (exit, text) = self.output(&self.job.command("status"));
        assert_eq!(in_text(&text), expected, "the text of status:\n{text}");
        assert!(exit == code && text.starts_with(verdict), "{exit}: {text}");

        let (exit, json) = self.output(self.job.command("status").arg("--json"));
        assert_eq!((exit, in_json(&json)), (code, expected.clone()), "{json}");

        let (exit, json) = self.overview();
        assert_eq!((exit, in_json(&json)), (code, expected.clone()), "{json}");

        let json = self.library();
        assert_eq!(in_json(&json), expected, "Job::health:\n{json}");

        for problem in expected {
            let name = problem.trim_start_matches(WARNING);
            assert_has(
                test_support::page("docs/reference/problems.md"),
                &format!("`{name}`"),
            );
        }
    }

    /// Lets a continuous load take one turn, and checks its `/readyz` and `/metrics`, and `status` beside it.
    #[track_caller]
    pub(crate) fn loop_shows(self, expected: &[&str]) {
        let (mut process, address) = self.start_loop();
        let (readyz, gauges) = (page(&address, "readyz"), page(&address, "metrics"));
        let (_, json) = self.overview();
        process.terminate(PATIENCE).unwrap();
        let shown = format!("{readyz}\n{gauges}\n{}", process.output().unwrap());

        let mut expected = set(expected);
        assert_eq!(
            in_json(&json),
            expected,
            "status beside the loop:\n{json}{shown}"
        );

        // A new process counts only its own loads, because it must not be ready before one has succeeded.
        if readyz.contains("no load has succeeded") && gauge(&gauges, "load_exit_code") > 0.0 {
            expected.insert("load-overdue".to_owned());
        }
        assert_eq!(in_gauges(&gauges), expected, "/metrics:\n{shown}");

        expected.retain(|name| !name.starts_with(WARNING));
        assert_eq!(in_text(&readyz), expected, "/readyz:\n{shown}");
        assert_has(
            &readyz,
            if expected.is_empty() {
                " 200 "
            } else {
                " 503 "
            },
        );
    }

    /// Asserts that `status` prints this advice.
    #[track_caller]
    pub(crate) fn advises(self, advice: &str) {
        assert_has(&self.output(&self.job.command("status")).1, advice);
    }

    /// Runs the command that `status` advises and that contains `part`, exactly as it is printed.
    #[track_caller]
    pub(crate) fn follow(self, part: &str) -> Loaded {
        let (_, text) = self.output(&self.job.command("status"));
        let mut commands = text
            .split('`')
            .filter_map(|quoted| quoted.strip_prefix("logferry "));
        let advised = commands.find(|command| command.contains(part));
        let advised = advised.unwrap_or_else(|| panic!("no command has `{part}`:\n{text}"));

        self.run(logferry().args(advised.split(' ')))
    }

    /// Returns the text of the metrics file.
    pub(crate) fn metrics(self) -> String {
        fs::read_to_string(self.metrics_file()).unwrap_or_default()
    }

    fn metrics_file(self) -> PathBuf {
        self.job.dir.path().join("watched.prom")
    }

    /// Returns a command's twin with the job's variables, the limits and the clock.
    fn prepared(self, command: &Command) -> Command {
        let own = self.job.command("load");
        let variables = command.get_envs().chain(own.get_envs());
        let mut twin = Command::new(command.get_program());
        twin.args(command.get_args())
            .envs(variables.filter_map(|(name, value)| Some((name, value?))))
            .env("LOGFERRY__JOB__METRICS__FILE", self.metrics_file())
            .env("LOGFERRY__JOB__HEALTH__MAX_AGE", "2h");

        match self.hour {
            0 => twin,
            hour => at_time(&format!("{hour:+} hours"), &twin),
        }
    }

    pub(super) fn run(self, command: &Command) -> Loaded {
        self.prepared(command).output().unwrap().into()
    }

    /// Returns the exit code and the standard output.
    fn output(self, command: &Command) -> (i32, String) {
        let output = self.prepared(command).output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    fn overview(self) -> (i32, String) {
        self.output(
            logferry()
                .args(["status", "--json"])
                .arg(self.job.dir.path()),
        )
    }

    /// Returns the result of `Job::health`. The call needs a process of its own, which has the job's variables and clock.
    fn library(self) -> String {
        let answer = self.job.dir.path().join("health.json");
        drop(fs::remove_file(&answer));

        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", LIBRARY_TEST])
            .env(JUDGED_FILE, &self.job.file);
        assert_success(&self.prepared(&test).output().unwrap());
        fs::read_to_string(answer).unwrap()
    }

    /// Starts a continuous load, and returns it with its address once its first turn has ended.
    fn start_loop(self) -> (Process, String) {
        drop(fs::remove_file(self.metrics_file()));
        let address = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
        let mut load = self.job.command("load");
        load.args(["--create", "--every=10m", "--listen", &address]);
        let log = self.job.dir.path().join("loop.log");
        let process = Process::start("load", &self.prepared(&load), &log).unwrap();

        // It writes the file when the turns begin, and again when they and their observations have ended.
        let has_ended = || {
            let gauges = self.metrics();
            let has_datasets = gauges.contains("logferry_dataset_exit_code{");
            let sign = if has_datasets {
                "load_timestamp_seconds"
            } else {
                "load_exit_code"
            };
            gauge(&gauges, sign) > 0.0
        };
        let ended = wait_until(PATIENCE, has_ended);
        assert!(ended.is_ok(), "{}", process.output().unwrap());
        (process, address)
    }
}

/// Writes the library's verdict beside the job file and returns true, if this process was started for that.
pub(super) fn answers_for_the_library() -> bool {
    let Some(file) = std::env::var_os(JUDGED_FILE).map(PathBuf::from) else {
        return false;
    };

    let job = LibraryJob::open(&file).unwrap();
    let health = block_on(job.health(HealthOptions::default()));
    let json = serde_json::to_string(&health).unwrap();
    fs::write(file.with_file_name("health.json"), json).unwrap();
    true
}

/// Returns the whole answer to a request, with its status line.
fn page(address: &str, name: &str) -> String {
    let mut server = TcpStream::connect(address).unwrap();
    let request = format!("GET /{name} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    server.write_all(request.as_bytes()).unwrap();

    let mut answer = String::new();
    server.read_to_string(&mut answer).unwrap();
    answer
}

/// Returns the first sample of `logferry_NAME`, or 0.
fn gauge(gauges: &str, name: &str) -> f64 {
    let series = format!("logferry_{name}{{");
    let sample = gauges.lines().find(|line| line.starts_with(&series));
    sample.map_or(0.0, |line| {
        line.rsplit_once(' ').unwrap().1.parse().unwrap()
    })
}

fn set(problems: &[&str]) -> Problems {
    problems.iter().map(|&problem| problem.to_owned()).collect()
}

fn spelled(name: &str, is_warning: bool) -> String {
    [if is_warning { WARNING } else { "" }, name].concat()
}

/// Finds the names that end a line in brackets, or that precede the rest of a verdict.
fn in_text(text: &str) -> Problems {
    let problem = |line: &str| {
        let line = line.split(" | lag=").next()?;
        let (name, after) = line.rsplit_once(" [")?.1.split_once(']')?;
        let is_last = after.is_empty() || after.starts_with("; and ");
        let is_name = name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        (is_last && is_name).then(|| spelled(name, line.starts_with(WARNING)))
    };
    text.lines().filter_map(problem).collect()
}

/// Finds the `problems` of a series of objects, and of their `datasets`.
fn in_json(text: &str) -> Problems {
    let mut found = Problems::new();
    for object in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        let object = object.unwrap();
        let datasets = object["datasets"].as_array().into_iter().flatten();
        for owner in datasets.chain([&object]) {
            for problem in owner["problems"].as_array().unwrap() {
                let name = problem["name"].as_str().unwrap();
                found.insert(spelled(name, problem["severity"] == "warning"));
            }
        }
    }
    found
}

fn in_gauges(text: &str) -> Problems {
    let problem = |line: &str| {
        let labels = line
            .strip_prefix("logferry_dataset_problem{")?
            .strip_suffix("\"} 1")?;
        let (name, severity) = labels
            .rsplit_once(",name=\"")?
            .1
            .split_once("\",severity=\"")?;
        Some(spelled(name, severity == "warning"))
    };
    text.lines().filter_map(problem).collect()
}
