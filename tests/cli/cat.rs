//! The bounds of `cat` and `splits`, and the helpers of all tests of `cat`.

mod group;
mod selection;

use std::fs::File;
use std::io::{BufRead as _, BufReader, read_to_string};
use std::process::ChildStdout;
use std::sync::mpsc;

use rustix::process::{Pid, Signal, kill_process};

use super::*;

const HOUR: &str = "--from 2026-11-30T10:00Z --to 2026-11-30T11:00Z";

/// Starts a broker whose records are not in the order of their times.
fn broker() -> Broker {
    let broker = Broker::with_topic(&["--config", "retention.ms=-1"]);
    let lines = ["10:05", "09:55", "11:01", "10:59"]
        .map(|time| format!("{{\"at\":\"2026-11-30T{time}:00Z\"}}\n"));
    ends(
        &broker.produce(lines.concat(), "--format json --timestamp at"),
        0,
        &[],
    );
    broker
}

fn run(broker: &Broker, line: &str) -> Output {
    broker.run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed without a warning, and returns its lines between blanks.
fn printed(broker: &Broker, line: &str) -> String {
    let output = broker.ok(&line.split(' ').collect::<Vec<_>>());
    output.trim_end().replace('\n', " ")
}

fn sorted(words: &str) -> String {
    let mut words: Vec<_> = words.split(' ').collect();
    words.sort_unstable();
    words.join(" ")
}

#[track_caller]
fn wait_for(condition: impl FnMut() -> bool) {
    test_support::wait_until(Duration::from_secs(20), condition).unwrap();
}

/// Deletes the records of `t-0` below an offset.
fn delete_records(broker: &Broker, below: i64) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = broker_client::ClientConfig::new(&broker.address);
        let client = broker_client::Client::connect(config).await.unwrap();
        client
            .delete_records(&"t".parse().unwrap(), 0, below)
            .await
            .unwrap();
    });
}

/// A command that writes to a pipe; killed when dropped, or after 30 seconds so that no read hangs.
struct Running {
    process: Child,
    stdout: BufReader<ChildStdout>,
    _watchdog: mpsc::Sender<()>,
}

impl Running {
    fn start(broker: &Broker, line: &str) -> Self {
        let mut command = logferry();
        command
            .args(line.split(' '))
            .args(["--brokers", &broker.address]);
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (pid, (watchdog, dropped)) = (Pid::from_child(&process), mpsc::channel());
        std::thread::spawn(move || {
            if dropped.recv_timeout(Duration::from_secs(30)) == Err(mpsc::RecvTimeoutError::Timeout)
            {
                kill_process(pid, Signal::KILL).unwrap();
            }
        });
        Self {
            stdout: BufReader::new(process.stdout.take().unwrap()),
            process,
            _watchdog: watchdog,
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Returns the next lines between blanks.
    fn read(&mut self, count: usize) -> String {
        let lines = (&mut self.stdout).lines().take(count);
        lines.map(Result::unwrap).collect::<Vec<_>>().join(" ")
    }

    /// Checks the end as [`ends`] does, and returns the remaining lines.
    #[track_caller]
    fn end(mut self, code: i32, parts: &[&str]) -> String {
        let rest = self.read(usize::MAX);
        let output = Output {
            stdout: Vec::new(),
            stderr: read_to_string(self.process.stderr.take().unwrap())
                .unwrap()
                .into(),
            status: self.process.wait().unwrap(),
        };
        ends(&output, code, parts);
        rest
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Returns the hour and minute of each printed record.
fn times(output: &Output) -> Vec<&str> {
    let lines = str::from_utf8(&output.stdout).unwrap().lines();
    lines.map(|line| line.get(18..23).unwrap()).collect()
}

#[test]
fn json_output_keeps_every_digit_and_key() {
    let broker = Broker::with_topic(&[]);
    let value =
        r#"{ "n": 12345678901234567890123, "n": 0.1234567890123456789012, "s": "a \" b\\" }"#;
    ends(
        &broker.produce(format!("{value}\n"), "--partition 0"),
        0,
        &[],
    );
    let printed = String::from_utf8(run(&broker, "cat t --output json").stdout).unwrap();
    let compact = r#"{"n":12345678901234567890123,"n":0.1234567890123456789012,"s":"a \" b\\"}"#;
    assert!(
        printed.contains(&format!(r#""value":{compact}"#)),
        "{printed}"
    );
}

#[test]
fn a_bound_between_two_milliseconds_is_not_rounded_down() {
    let bounds = "--from 2026-11-30T10:05:00.0005Z --to 2026-11-30T10:59:00.0005Z";
    let selected = run(&broker(), &format!("cat t {bounds} --by-record-time"));
    assert_eq!(times(&selected), ["10:59"]);
}

#[test]
fn times_cut_by_offsets_with_a_note_or_select_each_record() {
    let broker = broker();
    let cut = run(&broker, &format!("cat t {HOUR}"));
    ends(
        &cut,
        0,
        &["out of order may be missing or extra; --by-record-time"],
    );
    assert_eq!(times(&cut), ["10:05", "09:55"]);
    let selected = run(&broker, &format!("cat t {HOUR} --by-record-time --count 2"));
    assert_eq!(ends(&selected, 0, &[]), "");
    assert_eq!(times(&selected), ["10:05", "10:59"]);

    ends(
        &run(&broker, &format!("splits t {HOUR}")),
        0,
        &["--by-record-time"],
    );
    let splits = run(
        &broker,
        &format!("splits t {HOUR} --by-record-time --records 3"),
    );
    let splits = write(broker.dir.path(), "splits", splits.stdout);
    let mut mapper = logferry();
    mapper.args([
        "cat",
        "--split",
        "--by-record-time",
        "--brokers",
        &broker.address,
    ]);
    mapper
        .args(HOUR.split(' '))
        .stdin(File::open(splits).unwrap());
    assert_eq!(times(&mapper.output().unwrap()), ["10:05", "10:59"]);

    for (line, mistake) in [
        ("cat t --by-record-time", "needs a time"),
        ("cat --split --from 2026-11-30", "need --by-record-time"),
        (
            "cat --split --by-record-time --from 3 --to 2026-11-30",
            "only times",
        ),
        (
            "cat t --by-record-time --group g --zookeeper 127.0.0.1:1",
            "cannot be used with",
        ),
    ] {
        ends(&run(&broker, line), 2, &[mistake]);
    }
}

#[test]
fn bounds_that_select_nothing_say_why() {
    let broker = broker();
    for (bounds, reason) in [
        (
            "--from 20261130",
            "is an offset beyond the last record; partition 0 has the offsets 0..4",
        ),
        (
            "--from 2026-12-01",
            "no record has a time at or after --from 2026-12-01T00:00:00Z",
        ),
        ("--to 2026-11-30", "--to 2026-11-30T00:00:00Z for offset 0"),
        ("--from 2026-11-30 --to 2026-11-30", "is not before --to"),
        ("--from 3 --to 1", "--from 3 is not before --to 1"),
        ("--from latest", "is the end of the log"),
        (
            "--to 2026-11-30 --by-record-time",
            "exclude the times of the 4 records read",
        ),
    ] {
        let output = run(&broker, &format!("cat t {bounds}"));
        ends(&output, 0, &["nothing is selected in t", reason]);
        assert!(output.stdout.is_empty(), "{bounds}");
    }
}

#[test]
fn a_start_that_retention_has_deleted_is_named() {
    let broker = broker();
    delete_records(&broker, 3);
    let output = run(&broker, "cat t --from 1");
    ends(
        &output,
        0,
        &["--from 1 is gone: t-0 now begins at offset 3"],
    );
    assert_eq!(times(&output), ["10:59"]);
}
