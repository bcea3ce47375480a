//! The example producers of the packages, in Java, Python and Go.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use test_support::Python;
use test_support::jars::KAFKA_CLIENTS;

use crate::harness::{OurBroker, assert_success, events, logferry, pause, spawn};

#[test]
fn the_java_example_passes_the_audit() {
    let (jars, file) = (KAFKA_CLIENTS.fetch().unwrap(), "AuditedProducer.java");
    let source = fs::read_to_string(examples().join(file)).unwrap();
    let classes = test_support::compile_java("audit", &[(file, source.as_str())], &jars).unwrap();
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    let mut java = test_support::java(256, &class_path);
    java.arg("AuditedProducer");
    check(java);
}

#[test]
fn the_python_example_passes_the_audit() {
    let mut python = python();
    python.arg(examples().join("audited_producer.py"));
    check(python);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_go_example_passes_the_audit() {
    // The module of the compatibility tests pins the versions, and gives its name to the program.
    let pinned = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/clients/go");
    let module = TempDir::new().unwrap();
    for file in ["go.mod", "go.sum"] {
        fs::copy(pinned.join(file), module.path().join(file)).unwrap();
    }
    let source = examples().join("audited_producer.go");
    fs::copy(source, module.path().join("main.go")).unwrap();
    let built = test_support::go_build("go-audit", module.path(), &["."], &[]).unwrap();
    check(Command::new(built.join("clients")));
}

/// An interpreter that can import `confluent_kafka` and `audited_producer`.
pub(super) fn python() -> Command {
    let requirements = include_str!("../../compat/clients/python/requirements.txt");
    let python = Python::with_requirements("python-clients", requirements).unwrap();
    let mut command = python.command();
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("PYTHONPATH", examples());
    command
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("jobs/package/examples/audit")
}

/// Feeds 300 lines to an example in three bursts, with an idle window before the last.
fn check(mut example: Command) {
    let broker = OurBroker::start();
    broker.create_topic("clicks", 3, &[]);
    broker.create_topic("logferry.audit", 1, &[]);
    example.args([broker.address.as_str(), "clicks", "1000"]);
    example.stdin(Stdio::piped());
    let mut child = spawn(example);
    let mut input = child.stdin.take().unwrap();
    let lines = events(0, 300, 1_000);
    for (from, to, pause_ms) in [(0, 100, 1_000), (100, 200, 2_100), (200, 300, 0)] {
        writeln!(input, "{}", lines[from..to].join("\n")).unwrap();
        // A slow start must not use up the pause.
        test_support::wait_until(Duration::from_secs(60), || {
            child.try_wait().unwrap().is_some() || cat(&broker, "clicks").lines().count() >= to
        })
        .unwrap();
        if child.try_wait().unwrap().is_some() {
            break;
        }
        pause(Duration::from_millis(pause_ms));
    }
    drop(input);
    assert_success(&child.wait_with_output().unwrap());

    let printed = cat(&broker, "logferry.audit");
    let counts: Vec<Value> = printed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let idle = |count: &Value| count["count"] == 0 && count["first_sequence"] == 201;
    assert!(counts.iter().any(idle), "{printed}");
    assert_eq!(counts.last().unwrap()["closing"], true, "{printed}");
    super::complete(&broker.address, "clicks", 300);
}

fn cat(broker: &OurBroker, topic: &str) -> String {
    let output = logferry()
        .args(["cat", "--brokers", &broker.address, topic])
        .output()
        .unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}
