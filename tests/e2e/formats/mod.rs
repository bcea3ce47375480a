//! Records in the formats besides plain JSON and Avro, and the keys that select what a job keeps.
//!
//! | Module | Subject |
//! |---|---|
//! | `protobuf` | generated schemas against Google's library; files, framing and bad records |
//! | `registry` | Confluent's three serializers through three versions; verdicts on compatibility |
//! | `envelopes` | Debezium on PostgreSQL; Connect's JSON |
//! | `databases` | whole databases as current-state tables, while their tables are altered |
//! | `converters` | the logical types of Connect and Debezium through each converter |
//! | `finer_times` | times with more digits than their column |
//! | `lines` | access logs, syslog, patterns and delimited values |
//! | `tables` | `produce --format csv` with files as spreadsheets save them |
//! | `selection` | paths, keys, filters and `source.end` |
//! | `privacy` | masked and excluded values are stored nowhere |
//! | `packed` | masks on structures inside text and bytes, and on log lines with further fields |
//! | `mismatches` | each format in a topic of another |

mod converters;
mod current_state;
mod databases;
mod envelopes;
mod finer_times;
mod lines;
mod mismatches;
mod packed;
mod privacy;
mod protobuf;
mod registry;
mod selection;
mod tables;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;
use test_support::Python;

use crate::avro::output_of;
use crate::harness::{Job, Loaded, OurBroker, assert_has, assert_success, logferry};

/// A job over the topic `t` with inferred columns. `records` is the text of `[records]`, and whole tables.
fn job(broker: &OurBroker, records: &str) -> Job {
    Job::new(
        &broker.address,
        "t",
        &format!("# inferred\n[grouping]\n[records]\n{records}\n"),
    )
}

impl Loaded {
    #[track_caller]
    pub(crate) fn warns(&self, things: &[&str]) {
        for thing in things {
            assert_has(&self.stderr, thing);
        }
    }
}

/// A command that takes `--brokers`.
fn client(broker: &OurBroker, arguments: &[&str]) -> Command {
    let mut command = logferry();
    command.args(arguments).args(["--brokers", &broker.address]);
    command
}

/// The job that `init` writes.
fn initialised(broker: &OurBroker, topic: &str, arguments: &[&str]) -> Job {
    let dir = TempDir::new().unwrap();
    let dataset = dir.path().join("dataset").display().to_string();
    let job = Job::without_file(dir, dataset);
    let mut init = client(broker, &["init", topic, "--dataset", &job.dataset]);
    assert_success(
        &init
            .args(arguments)
            .arg("-o")
            .arg(&job.file)
            .output()
            .unwrap(),
    );
    job
}

/// Runs a command that must succeed, and returns its lines of JSON.
#[track_caller]
fn json_lines(command: &mut Command) -> Value {
    let parse = |line| serde_json::from_str::<Value>(line).unwrap();
    output_of(command).lines().map(parse).collect()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/e2e/formats/programs")
        .join(name)
}

/// Compiles a program against Debezium and Connect. The command needs the returned classes.
fn java_program(name: &str) -> (Command, TempDir) {
    java_program_with(name, test_support::jars::DEBEZIUM)
}

fn java_program_with(name: &str, jars: test_support::jars::Jars) -> (Command, TempDir) {
    let jars = jars.fetch().unwrap();
    let classes =
        test_support::compile_java_strictly(&program(&format!("{name}.java")), &jars).unwrap();
    let mut java = test_support::java(
        512,
        &format!("{}:{}/*", classes.path().display(), jars.display()),
    );
    java.arg(name);
    (java, classes)
}

/// Returns the text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

/// Runs a program with Google's and Confluent's libraries.
fn python_program(name: &str) -> Command {
    let packages = [
        "confluent-kafka[avro,json,protobuf]==2.16.2",
        "protobuf==7.37.1",
        "grpcio-tools==1.86.1",
        "pyarrow==27.0.0",
    ];
    let mut python = Python::with_packages("python-formats", &packages)
        .unwrap()
        .command();
    python.arg(program(name));
    python
}
