//! `logferry produce` with input as people save it, and with lines that fail.

use std::io::Write as _;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::config::load;
use crate::{Broker, ends};

const TIMED: &str = "--format json --timestamp ts";

/// One field of each record of `t`.
fn each(broker: &Broker, field: &str) -> Value {
    let records = broker.ok(&["cat", "t", "--output", "json"]);
    let records = records.lines().map(|line| line.parse::<Value>().unwrap());
    records.map(|record| record.get(field).cloned()).collect()
}

#[test]
fn a_time_in_another_unit_is_refused_until_the_unit_is_named() {
    let broker = Broker::with_topic(&["--config", "retention.ms=-1"]);
    for (number, unit) in [
        ("1696040000", "s"),
        ("1696040000.123", "s"),
        ("1696040000123456", "us"),
        ("1696040000123456789", "ns"),
    ] {
        let (line, flag) = (
            format!("{{\"ts\":{number}}}"),
            format!("--timestamp-unit {unit}"),
        );
        ends(&broker.produce(&line, TIMED), 65, &["line 1", &flag]);
        assert_eq!(
            ends(&broker.produce(&line, &format!("{TIMED} {flag}")), 0, &[]),
            ""
        );
    }
    let ms = 1_696_040_000_123_i64;
    assert_eq!(each(&broker, "timestamp"), json!([ms - 123, ms, ms, ms]));
}

#[test]
fn a_time_without_an_offset_is_refused_until_its_zone_is_named() {
    let broker = Broker::with_topic(&["--config", "retention.ms=-1"]);
    let line = r#"{"ts":"2023-09-30 04:13:20"}"#;
    ends(
        &broker.produce(line, TIMED),
        65,
        &["line 1", "--timestamp-zone UTC"],
    );
    for zone in ["UTC", "Europe/Berlin"] {
        ends(
            &broker.produce(line, &format!("{TIMED} --timestamp-zone {zone}")),
            0,
            &[],
        );
    }
    assert_eq!(
        each(&broker, "timestamp"),
        json!([1_696_047_200_000_i64, 1_696_040_000_000_i64])
    );
}

#[test]
fn records_older_than_the_retention_get_a_warning() {
    let broker = Broker::with_topic(&[]);
    let old = "{\"ts\":\"2020-01-01T00:00:00Z\"}\n".repeat(3);
    ends(
        &broker.produce(old, TIMED),
        0,
        &["line 1 is older", "retention.ms=604800000", "3 records"],
    );
}

#[test]
fn blank_lines_and_byte_order_marks_are_skipped() {
    let broker = Broker::with_topic(&[]);
    let saved = "\u{feff}{\"a\":1}\r\n\r\n \t\n\u{feff}{\"a\":2}";
    ends(
        &broker.produce(saved, "--format json"),
        0,
        &["skipped 2 blank lines"],
    );
    // In plain text an empty line is a record.
    ends(&broker.produce("\u{feff}x\n\n", ""), 0, &[]);
    assert_eq!(broker.ok(&["cat", "t"]), "{\"a\":1}\n{\"a\":2}\nx\n\n");
}

#[test]
fn input_that_is_not_json_lines_is_named_with_a_way_to_pipe_it() {
    let broker = Broker::with_topic(&[]);
    for (input, parts) in [
        (&b"[{\"a\":1}]"[..], ["JSON array", "jq -c '.[]'"]),
        (b"{\n  \"a\": 1\n}\n", ["pretty-printed", "jq -c . "]),
        (b"{\"a\":NaN}", ["column 6", "found: NaN"]),
        (b"// events", ["begins with", "// events"]),
        (b"{}\r{}\r", ["several", "jq -c . "]),
        (b"\x1f\x8b\x08\0", ["gzip -dc '/", "my input' | logferry"]),
        (b"\xff\xfe{\0}\0", ["UTF-16", "iconv"]),
        (b"{\"a\":\"\xe4\"}", ["not UTF-8", "iconv"]),
    ] {
        ends(&broker.produce(input, "--format json"), 65, &parts);
    }
    assert_eq!(broker.ok(&["cat", "t"]), "");
}

#[test]
fn the_advice_after_a_bad_line_produces_every_other_line_once() {
    let broker = Broker::with_topic(&[]);
    let input = "{\"a\":1}\n\nbad\n{\"a\":2}\n";
    ends(
        &broker.produce(input, "--format json"),
        65,
        &["line 3", "(1 record)", "--skip-lines 3 after it"],
    );
    let rest = broker.produce(input, "--format json --skip-lines 3");
    assert_eq!(rest.stdout, b"1 record produced to t\n");
    ends(
        &broker.produce(input, "--skip-lines 5"),
        2,
        &["only 4 lines"],
    );
    assert_eq!(each(&broker, "value"), json!([{"a": 1}, {"a": 2}]));
}

#[test]
fn a_key_separator_understands_escapes_and_lines_without_it_are_counted() {
    let broker = Broker::with_topic(&[]);
    let output = broker.produce("k\tv\tw\nx\ny\n", r"--key-separator \t");
    ends(&output, 0, &["line 2 has no key separator", "2 lines"]);
    for (line, separator) in [
        ("a\x01v", r"\x01"),
        ("b\x01v", r"\001"),
        ("c\0v", r"\0"),
        (r"d\v", r"\"),
    ] {
        ends(
            &broker.produce(line, &format!("--key-separator {separator}")),
            0,
            &[],
        );
    }
    assert_eq!(
        each(&broker, "key"),
        json!(["k", null, null, "a", "b", "c", "d"])
    );
    assert_eq!(broker.ok(&["cat", "t"]), "v\tw\nx\ny\nv\nv\nv\nv\n");
}

#[test]
fn nothing_after_a_refused_record_is_sent() {
    let large = "x".repeat(1_100_000);
    for (setting, flags, good, bad, code) in [
        ("max.message.bytes=1048588", "", "small", large.as_str(), 65),
        (
            "max.message.bytes=2000",
            "",
            "small",
            &"x".repeat(1_990),
            65,
        ),
        ("cleanup.policy=compact", "--key-separator =", "k=v", "v", 2),
        (
            "message.timestamp.after.max.ms=3600000",
            TIMED,
            "{\"ts\":1696040000000}",
            "{\"ts\":9696040000000}",
            2,
        ),
    ] {
        let broker = Broker::with_topic(&[
            "--partitions",
            "3",
            "--config",
            setting,
            "--config",
            "retention.ms=-1",
        ]);
        let good = format!("{good}\n");
        let input = format!("{}{bad}\n{}", good.repeat(100), good.repeat(1_000));
        let output = broker.produce(input, flags);
        assert_eq!(broker.ok(&["cat", "t"]).lines().count(), 100, "{setting}");
        ends(
            &output,
            code,
            &[
                "line 101",
                "(100 records), none after it",
                "--skip-lines 101",
            ],
        );
    }
}

#[test]
fn a_large_record_that_fits_when_compressed_is_produced() {
    let broker = Broker::with_topic(&["--config", "max.message.bytes=2000"]);
    let input = format!("a\n{}\nb\n", "x".repeat(50_000));
    ends(&broker.produce(&input, "--compression zstd"), 0, &[]);
    assert_eq!(broker.ok(&["cat", "t"]), input);
}

#[test]
fn a_transaction_produces_the_whole_input_or_nothing() {
    let broker = Broker::with_topic(&["--partitions", "3"]);
    let lines = |count: usize| "{\"a\":1}\n".repeat(count);
    let flags = "--format json --transactional";
    ends(
        &broker.produce(lines(60_000) + "broken\n", flags),
        65,
        &["line 60001", "not committed, so nothing was produced"],
    );
    for count in [0, 2] {
        ends(
            &broker.produce(lines(count), &format!("{flags} --transactional-id nightly")),
            0,
            &[],
        );
    }
    assert_eq!(broker.ok(&["cat", "t"]), lines(2));
    let refused = broker.produce(lines(1), &format!("{flags} --transaction-timeout 1h"));
    assert!(
        !refused.status.success()
            && String::from_utf8_lossy(&refused.stderr).contains("transactions.max_timeout")
    );
}

/// Starts `produce --transactional` on the empty topic, and waits until its first line has arrived.
fn open_transaction(broker: &Broker) -> (Child, ChildStdin) {
    let mut produce = crate::logferry();
    produce.args([
        "produce",
        "t",
        "--transactional",
        "--brokers",
        &broker.address,
    ]);
    let mut child = produce
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"first\n").unwrap();
    let has_arrived = || broker.ok(&["topics", "describe", "t"]).contains("0 to 1");
    test_support::wait_until(Duration::from_secs(20), has_arrived).unwrap();
    (child, input)
}

#[test]
fn a_topic_that_is_created_again_aborts_the_transaction() {
    let broker = Broker::with_topic(&[]);
    let (child, input) = open_transaction(&broker);
    broker.ok(&["topics", "delete", "t"]);
    broker.ok(&["topics", "create", "t"]);
    drop(input);
    ends(
        &child.wait_with_output().unwrap(),
        69,
        &["nothing was produced", "deleted and created again"],
    );
}

#[test]
fn readers_say_that_an_open_transaction_holds_them_back() {
    const HELD: &str = "an open transaction holds later records back";
    let broker = Broker::with_topic(&[]);
    let (child, input) = open_transaction(&broker);
    ends(&broker.produce("second", ""), 0, &[]);
    let as_text = "[records]\nformat = 'text'";
    ends(&broker.run(&["cat", "t"]), 0, &[HELD, "offsets=2"]);
    assert_eq!(broker.ok(&["cat", "t", "--to", "0"]), "");
    ends(&load(&broker, as_text, &[]), 0, &[HELD]);
    drop(input);
    ends(&child.wait_with_output().unwrap(), 0, &[]);
    assert_eq!(broker.ok(&["cat", "t"]), "first\nsecond\n");
}

#[test]
fn a_signal_that_comes_with_the_end_of_the_input_aborts_the_transaction() {
    let broker = Broker::with_topic(&[]);
    let (child, input) = open_transaction(&broker);
    // The process finds the signal and the end of its input together when it goes on.
    let signal = |name: &str| {
        assert!(
            Command::new("kill")
                .args([name, &child.id().to_string()])
                .status()
                .unwrap()
                .success()
        );
    };
    signal("-STOP");
    drop(input);
    signal("-INT");
    signal("-CONT");
    ends(
        &child.wait_with_output().unwrap(),
        143,
        &["the transaction was not committed"],
    );
    assert_eq!(broker.ok(&["cat", "t"]), "");
}
