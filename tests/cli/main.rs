//! Tests of command output. They run the binary as an operator would.

mod cat;
mod cluster;
mod config;
mod docs;
mod operator;
mod output;
mod produce;
mod replay;
#[path = "../e2e/rng.rs"]
#[expect(dead_code, reason = "these tests use a part of it")]
mod rng;

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;

fn logferry() -> Command {
    let named = std::env::var_os("LOGFERRY_TEST_BINARY");
    let mut command = Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into()));
    command.stdin(Stdio::null());
    command
}

/// Writes a file and returns its path.
fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = dir.join(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Checks the exit code and that standard error holds all `parts`; returns standard error.
#[track_caller]
fn ends(output: &Output, code: i32, parts: &[&str]) -> String {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{said}");
    for part in parts {
        assert!(said.contains(part), "{part}\nis not in\n{said}");
    }
    said
}

/// A `logferry broker` on a port of its own; killed when dropped.
struct Broker {
    process: Child,
    address: String,
    dir: TempDir,
}

impl Broker {
    fn start() -> Self {
        Self::start_with("")
    }

    /// Starts a broker with these lines in its `[broker]` table.
    fn start_with(settings: &str) -> Self {
        let port = test_support::free_ports(1).unwrap().pop().unwrap();
        let address = format!("127.0.0.1:{port}");
        let dir = TempDir::new().unwrap();
        let mut command = logferry();
        command.args(["broker", "--listen", &address, "--data-dir"]);
        command.arg(dir.path().join("data")).stderr(Stdio::null());
        let file = write(dir.path(), "broker.toml", format!("[broker]\n{settings}"));
        command.args(["--config", &file]);
        let process = command.spawn().unwrap();
        let broker = Self {
            process,
            address,
            dir,
        };
        let connects = || TcpStream::connect(&broker.address).is_ok();
        test_support::wait_until(Duration::from_secs(20), connects).unwrap();
        broker
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = logferry();
        command.args(arguments).args(["--brokers", &self.address]);
        command.output().unwrap()
    }

    /// Runs a command that must succeed with nothing on standard error, and returns its standard output.
    fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && error.is_empty(), "{error}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Broker {
    /// A broker with the topic `t`, created with these arguments.
    fn with_topic(arguments: &[&str]) -> Self {
        let broker = Self::start();
        broker.ok(&[&["topics", "create", "t"], arguments].concat());
        broker
    }

    /// Produces `input` to `t`; `flags` are separated by blanks.
    fn produce(&self, input: impl AsRef<[u8]>, flags: &str) -> Output {
        let file = write(self.dir.path(), "my input", input);
        let mut arguments = vec!["produce", "t", "--file", &file];
        arguments.extend(flags.split_whitespace());
        self.run(&arguments)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Standard error of a broker that must not start, and its exit code.
fn refused(arguments: &[&str], data_dir: &Path) -> (String, Option<i32>) {
    let mut command = logferry();
    command.args(["broker", "--data-dir"]).arg(data_dir);
    let output = command.args(arguments).output().unwrap();
    (
        String::from_utf8(output.stderr).unwrap(),
        output.status.code(),
    )
}

#[test]
fn topics_are_created_grown_changed_and_deleted_with_a_line_each() {
    let broker = Broker::start();
    let none = broker.run(&["topics"]);
    assert_eq!(
        (none.stdout, none.stderr),
        (vec![], b"no topics\n".to_vec())
    );

    let made = broker.ok(&[
        "topics",
        "create",
        "views",
        "--config",
        "retention.ms=1000000",
    ]);
    assert_eq!(made, "topic views created, 1 partition\n");
    let grown = broker.ok(&["topics", "grow", "views", "--partitions", "3"]);
    assert_eq!(grown, "topic views has 3 partitions now\n");
    let shrunk = broker.run(&["topics", "grow", "views", "--partitions", "2"]);
    assert_eq!(shrunk.status.code(), Some(2));
    let message = "error: topic views has 3 partitions, and partitions can only be added\n\
        try: --partitions is the new total: a number above 3\n";
    assert_eq!(String::from_utf8(shrunk.stderr).unwrap(), message);

    let listed = broker.ok(&["topics", "--json"]);
    assert!(
        listed.contains("\"leader\": 1") && !listed.contains("offset"),
        "{listed}"
    );
    let described = broker.ok(&["topics", "describe", "views", "--json"]);
    assert!(described.contains("\"log_end_offset\": 0"), "{described}");

    let shown = broker.ok(&["topics", "config", "views"]);
    assert!(shown.contains("retention.ms=1000000\tset\n"), "{shown}");
    assert!(shown.contains("cleanup.policy=delete\n"), "{shown}");
    let changed = broker.ok(&[
        "topics",
        "config",
        "views",
        "--set",
        "max.message.bytes=2000000",
        "--unset",
        "retention.ms",
    ]);
    let lines = "topic views: max.message.bytes is 2000000 now\ntopic views: retention.ms is the default now\n";
    assert_eq!(changed, lines);
    let shown = broker.ok(&["topics", "config", "views", "--json"]);
    let settings: serde_json::Value = serde_json::from_str(&shown).unwrap();
    let value_of = |name: &str| {
        let mut found = settings.as_array().unwrap().iter();
        found
            .find(|setting| setting.get("name").unwrap() == name)
            .unwrap()
            .clone()
    };
    let size = serde_json::json!({"name": "max.message.bytes", "value": "2000000", "set": true});
    assert_eq!(value_of("max.message.bytes"), size);
    let age = serde_json::json!({"name": "retention.ms", "value": "604800000", "set": false});
    assert_eq!(value_of("retention.ms"), age);

    let wrong = broker.run(&["topics", "config", "views", "--set", "retention.ms=soon"]);
    let message = String::from_utf8(wrong.stderr).unwrap();
    assert_eq!(wrong.status.code(), Some(2), "{message}");
    assert!(
        message.contains("INVALID_CONFIG") && message.contains("retention.ms"),
        "{message}"
    );
    let none = broker.run(&["topics", "config", "other"]);
    assert_eq!(none.status.code(), Some(2));

    assert_eq!(
        broker.ok(&["topics", "delete", "views"]),
        "topic views deleted\n"
    );
}

#[test]
fn an_empty_variable_counts_as_unset() {
    let mut command = logferry();
    command
        .args(["topics"])
        .env("LOGFERRY_BROKERS", "")
        .env("LOGFERRY_CLIENT_CONFIG", "");
    let message = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(
        !message.contains("bootstrap")
            && !message.contains("--client-config")
            && !message.contains("cannot read"),
        "{message}"
    );
}

#[test]
fn a_filter_that_is_not_understood_is_reported_in_one_line() {
    let mut command = logferry();
    command
        .args(["verify", "--dataset", "/nowhere"])
        .env("LOGFERRY_LOG", "inof");
    let message = String::from_utf8(command.output().unwrap().stderr).unwrap();
    let first = message.lines().next().unwrap();
    assert!(
        first.starts_with("warning: LOGFERRY_LOG: `inof` is neither"),
        "{message}"
    );
    assert!(first.ends_with("`warn` is used instead"), "{message}");
}

#[test]
fn variables_are_named_as_they_were_written() {
    let dir = TempDir::new().unwrap();
    let mut command = logferry();
    command.args(["broker", "--data-dir"]).arg(dir.path());
    command
        .env("LOGFERRY__BROKER__RETENTION_AG", "7d")
        .env("LOGFERRY__BROKER__IDLE_TIMEOUT", "90");
    let output = command.output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{message}");
    for line in [
        "caused by: LOGFERRY__BROKER__RETENTION_AG: unknown key; did you mean `retention_age`?\n",
        "caused by: LOGFERRY__BROKER__IDLE_TIMEOUT: `90` is not a duration: write it as",
    ] {
        assert!(message.contains(line), "{line}\nin\n{message}");
    }
}

#[test]
fn a_broker_that_cannot_bind_names_the_key_and_the_address_holder() {
    let dir = TempDir::new().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let (message, exit) = refused(&["--listen", &format!("127.0.0.1:{port}")], dir.path());
    let said = message.split_once("error: ").unwrap().1;
    let first = format!("cannot listen on 127.0.0.1:{port} (broker.listen)\n");
    assert!(said.starts_with(&first), "{message}");
    let remedy =
        format!("try: stop the process that uses the port (`ss -ltnp 'sport = :{port}'` shows it)");
    assert!(said.contains(&remedy), "{message}");
    assert_eq!(exit, Some(69));
    let (message, _) = refused(&["--listen", "192.0.2.1:9092"], dir.path());
    assert!(
        message.contains("to an address of this machine"),
        "{message}"
    );
}

#[test]
fn an_invalid_data_directory_exits_with_2_and_a_locked_one_names_the_holder() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    for path in [file.clone(), file.join("below")] {
        let (message, exit) = refused(&["--listen", "127.0.0.1:0"], &path);
        assert_eq!(exit, Some(2), "{message}");
        assert!(
            message.contains("try: data_dir must be a directory"),
            "{message}"
        );
    }
    let broker = Broker::start();
    // The broker listens before it locks its directory, but responds only afterwards.
    assert!(broker.run(&["topics"]).status.success());
    let data = broker.dir.path().join("data");
    let (message, exit) = refused(&["--listen", "127.0.0.1:0"], &data);
    assert_eq!(exit, Some(1), "{message}");
    assert!(
        message.contains("in use by another broker")
            && message.contains("try: stop the other broker"),
        "{message}"
    );
}

#[test]
fn a_broker_that_does_not_answer_is_reported_once_while_it_is_retried() {
    let port = test_support::free_ports(1).unwrap().pop().unwrap();
    let mut command = logferry();
    command.args(["cat", "views", "--brokers", &format!("127.0.0.1:{port}")]);
    let output = command.output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(69), "{message}");
    assert_eq!(message.matches("retrying").count(), 1, "{message}");
}
