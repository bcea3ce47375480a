//! `logferry produce --format records`

use std::path::Path;

use test_support::{compile_java_strictly, java, kafka};

use crate::{Broker, ends};

const SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cli/replay/Replayed.java"
);

#[test]
fn java_reads_the_same_bytes_from_a_topic_and_from_its_replay() {
    let broker = Broker::with_topic(&["--partitions", "2"]);
    broker.ok(&["topics", "create", "original", "--partitions", "2"]);
    let jars = kafka().jars();
    let classes = compile_java_strictly(Path::new(SOURCE), jars).unwrap();
    let class_path = format!("{}:{}/*", classes.path().display(), jars.display());
    let run = |action, topics: &[&str]| {
        let output = java(128, &class_path)
            .args(["Replayed", action, &broker.address])
            .args(topics)
            .output()
            .unwrap();
        ends(&output, 0, &[]);
        String::from_utf8(output.stdout).unwrap()
    };
    run("write", &["original"]);

    let printed = broker.ok(&["cat", "original", "--output", "json"]);
    ends(
        &broker.produce(printed, "--format records --keep-partitions"),
        0,
        &[],
    );

    let read = run("read", &["original", "t"]);
    let [original, replayed] = ["original ", "t "]
        .map(|topic| Vec::from_iter(read.lines().filter_map(|line| line.strip_prefix(topic))));
    assert_eq!([original.len(), replayed.len()], [1000; 2]);
    for (original, replayed) in original.iter().zip(replayed) {
        assert_eq!(*original, replayed);
    }
}

#[test]
fn a_value_that_a_script_has_edited_is_sent_as_edited() {
    let broker = Broker::with_topic(&[]);
    let lines = [
        r#"{"value": {"n": 2}, "raw_value": "{ \"n\" : 1 }"}"#,
        r#"{"value": {"name": "é"}, "raw_value": "{ \"name\" : \"\\u00e9\" }"}"#,
        r#"{"value": {"n":3,"m":4}, "value_spaced": true, "timestamp": -1}"#,
        r#"{"value": "a,b", "value_spaced": true}"#,
    ];
    ends(
        &broker.produce(lines.join("\n"), "--format records"),
        0,
        &[],
    );
    assert_eq!(
        broker.ok(&["cat", "t"]),
        "{\"n\":2}\n{ \"name\" : \"\\u00e9\" }\n{\"n\": 3, \"m\": 4}\na,b\n"
    );
}

#[test]
fn a_long_integer_that_a_script_has_rounded_is_refused() {
    let broker = Broker::with_topic(&[]);
    let value = r#"{"id":9007199254740993,"ns":1799143200123456789,"text":"12345678901234567890"}"#;
    ends(&broker.produce(value, ""), 0, &[]);
    let line = broker.ok(&["cat", "t", "--output", "json"]);

    for (exact, rounded) in [
        (":9007199254740993", ":9007199254740992"),
        (":1799143200123456789", ":1.7991432001234568e+18"),
    ] {
        let output = broker.produce(line.replace(exact, rounded), "--format records");
        ends(&output, 65, &["has rounded it", "jq 1.7"]);
    }

    let edited = line.replace(":9007199254740993", ":7");
    ends(&broker.produce(line + &edited, "--format records"), 0, &[]);
    let expected = [value, value, &value.replace("9007199254740993", "7"), ""];
    assert_eq!(broker.ok(&["cat", "t"]), expected.join("\n"));
}

#[test]
fn a_line_that_is_no_record_is_named_after_the_earlier_ones_are_sent() {
    let broker = Broker::with_topic(&[]);
    for (line, cause) in [
        (
            r#"{"value": 1, "partition": 0"#,
            "ends before the object does",
        ),
        (r#"{"user": "ann", "value": 1}"#, r#"the field "user""#),
        (r#"{"key": "k", "partition": 0}"#, "no field `value`"),
        (
            r#"{"value": 1, "partition": 0, "headers": {"a": "b"}}"#,
            "not pairs",
        ),
        (
            r#"{"value": 1, "partition": 0, "timestamp": "soon"}"#,
            "no time",
        ),
        (
            r#"{"value": {"$base64": "AA==", "n": 1}, "partition": 0}"#,
            "more than base64",
        ),
        (r#"{"value": 1, "key_decoded": true}"#, "--key-format"),
        (r#"{"value": 1}"#, "--keep-partitions"),
        (r#"{"value": 1, "partition": 7}"#, "partition 7"),
    ] {
        let input = format!("{{\"value\": 0, \"partition\": 0}}\n{line}");
        let output = broker.produce(input, "--format records --keep-partitions");
        let said = String::from_utf8_lossy(&output.stderr);
        let names_all = [cause, "line 2", "1 record", "--skip-lines 1"]
            .iter()
            .all(|part| said.contains(part));
        assert!(!output.status.success() && names_all, "{line}: {said}");
    }
    assert_eq!(broker.ok(&["cat", "t"]), "0\n".repeat(9));

    ends(
        &broker.produce("", "--format records --key user"),
        2,
        &["--format records"],
    );
    ends(
        &broker.produce("", "--keep-partitions"),
        2,
        &["--format records"],
    );
}

/// Runs a pipeline in which `logferry` knows the broker.
fn pipeline(broker: &Broker, script: &str) -> std::process::Output {
    let script = format!("logferry() {{ \"$0\" \"$@\"; }}; {script}");
    let mut shell = std::process::Command::new("bash");
    shell
        .args(["-c", &script])
        .arg(crate::logferry().get_program());
    shell
        .env("LOGFERRY_BROKERS", &broker.address)
        .output()
        .unwrap()
}

#[test]
fn a_replay_from_a_pipe_that_has_failed_continues_at_the_offsets_of_its_source() {
    let broker = Broker::with_topic(&["--partitions", "2"]);
    broker.ok(&["topics", "create", "copy"]);
    ends(&broker.produce("1\n2\n", "--partition 0"), 0, &[]);
    ends(&broker.produce("3\n4\n", "--partition 1"), 0, &[]);

    let replay = "logferry produce copy --format records";
    let first = "logferry cat t -o json -p 0 -n 1; logferry cat t -o json -p 1 -n 1; echo broken";
    let said = ends(
        &pipeline(&broker, &format!("({first}) | {replay}")),
        65,
        &["do not use --skip-lines"],
    );
    for advised in said
        .lines()
        .filter(|line| line.trim().starts_with("logferry cat"))
    {
        ends(&pipeline(&broker, &format!("{advised} | {replay}")), 0, &[]);
    }
    assert_eq!(broker.ok(&["cat", "copy"]), "1\n3\n2\n4\n");
}
