//! Keys from Java's serializers, in `produce`, `cat`, SQL and a load.

use std::process::Command;

use serde_json::{Value, json};

use super::{printed, rows, sql};
use crate::harness::{Job, OurBroker, logferry};

const UUID: &str = "123e4567-e89b-12d3-a456-426614174000";

fn command(broker: &OurBroker, arguments: &[&str]) -> Command {
    let mut command = logferry();
    command.args(arguments).args(["--brokers", &broker.address]);
    command
}

fn replay(broker: &OurBroker, lines: &str, options: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, lines).unwrap();
    let mut produce = command(broker, &["produce", "t", "--format=records"]);
    produce.args(options).arg("--file").arg(file.path());
    printed(produce);
}

/// Returns the keys that `cat` prints, and its warnings.
fn keys(broker: &OurBroker, options: &[&str]) -> (Value, String) {
    let (lines, warnings) = printed(command(
        broker,
        &[&["cat", "t", "-ojson"], options].concat(),
    ));
    let key = |line| serde_json::from_str::<Value>(line).unwrap()["key"].take();
    (lines.lines().map(key).collect(), warnings)
}

fn holding_keys(hex: &[&str]) -> OurBroker {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let line = |hex| format!("{}\n", json!({"key": {"hex": hex}, "value": {"n": 1}}));
    replay(&broker, &String::from_iter(hex.iter().map(line)), &[]);
    broker
}

#[test]
fn each_type_is_printed_and_found_by_its_value() {
    let cases = [
        ("short", "fffe", json!(-2)),
        ("integer", "0000012c", json!(300)),
        ("long", "000000000000012c", json!(300)),
        ("float", "3dcccccd", json!(0.1)),
        ("double", "4000000000000000", json!(2.0)),
        ("uuid", &UUID.replace('-', ""), json!(UUID)),
    ];
    let broker = holding_keys(&cases.each_ref().map(|(_, hex, _)| *hex));
    for (format, _, key) in &cases {
        let wanted = format!(
            "--key={}",
            key.to_string().trim_matches('"').trim_end_matches(".0")
        );
        assert_eq!(
            keys(&broker, &["--key-format", format, &wanted]).0,
            json!([key])
        );
    }

    let in_capitals = format!("--key={}", UUID.to_uppercase());
    let (found, _) = keys(&broker, &["--key-format=uuid", &in_capitals]);
    assert_eq!(found, json!([UUID]));

    let (found, warning) = keys(&broker, &["--key=300"]);
    assert!(
        found == json!([]) && warning.contains("--key-format long"),
        "{warning}"
    );
}

#[test]
fn a_key_of_another_length_is_shown_as_bytes_and_is_not_lost() {
    let broker = holding_keys(&["000000000000012c", "ff", "fe"]);
    let expected = json!([300, {"hex": "ff"}, {"hex": "fe"}]);
    let (found, warnings) = keys(&broker, &["--key-format=long"]);
    assert_eq!(
        (&found, warnings.matches("shown as bytes").count()),
        (&expected, 1)
    );

    let ask = |statement| rows(sql(&broker.address, &["--key-format=long"], statement));
    assert_eq!(ask("select _offset from t where key = 300"), json!([[0]]));
    assert_eq!(
        ask("select key from t"),
        json!([[300], [expected[1]], [expected[2]]])
    );

    let job = Job::from_init(&broker.address, "t", &["--key-format=long"]);
    assert_eq!(job.load().expect(0).rows(), 3);
    assert_eq!(job.select("key"), json!([[300], [null], [null]]));

    let (lines, _) = printed(command(
        &broker,
        &["cat", "t", "-ojson", "--key-format=long"],
    ));
    replay(&broker, &lines, &["--key-format=long"]);
    let (bytes, _) = keys(&broker, &[]);
    let bytes = bytes.as_array().unwrap();
    assert_eq!(bytes[..3], bytes[3..]);
}

#[test]
fn a_replay_keeps_the_bytes_of_decoded_keys_and_refuses_a_rounded_one() {
    let broker = holding_keys(&[&UUID.replace('-', ""), "112210f47de98115"]);
    let cat = |format| {
        printed(command(
            &broker,
            &["cat", "t", "-ojson", "-n2", "--key-format", format],
        ))
        .0
    };
    for format in ["uuid", "long"] {
        replay(&broker, &cat(format), &[]);
    }
    let (bytes, _) = keys(&broker, &[]);
    let bytes = bytes.as_array().unwrap();
    assert_eq!([&bytes[2..4], &bytes[4..]], [&bytes[..2]; 2]);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        cat("long").replace("1234567890123456789", "1234567890123456800"),
    )
    .unwrap();
    let mut produce = command(&broker, &["produce", "t", "--format=records"]);
    let said = produce
        .arg("--file")
        .arg(file.path())
        .output()
        .unwrap()
        .stderr;
    assert!(
        String::from_utf8(said)
            .unwrap()
            .contains("differs from its `raw_key`")
    );
}

#[test]
fn records_that_a_statement_selects_are_replayed_whole() {
    let broker = holding_keys(&["ff"]);
    let record = json!({"key": {"hex": "00ff"}, "headers": [["a", "1"], ["a", null], ["b", {"hex": "fe"}]], "timestamp": 1_700_000_000_123_u64, "value": "{ no JSON"});
    replay(&broker, &record.to_string(), &[]);

    let page = test_support::page("docs/reference/tools.md");
    let (_, example) = page.split_once("logferry sql --format raw \"").unwrap();
    let statement = example
        .split_once("\" |")
        .unwrap()
        .0
        .replace("\\\"orders.dead\\\"", "t");
    replay(
        &broker,
        &printed(sql(
            &broker.address,
            &["--format=raw"],
            &statement.replace("%timeout%", "%no JSON%"),
        ))
        .0,
        &[],
    );

    let (lines, _) = printed(command(&broker, &["cat", "t", "-ojson", "--from=1"]));
    let lines = Vec::from_iter(
        lines
            .lines()
            .filter_map(|line| Some(line.split_once("\"timestamp\"")?.1)),
    );
    assert!(lines.len() == 2 && lines[0] == lines[1], "{lines:?}");
}
