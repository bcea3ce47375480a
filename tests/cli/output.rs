//! Output for scripts and terminals, and the built-in manual.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::{Broker, ends, logferry, write};

#[test]
fn every_change_of_a_topic_prints_json_when_asked() {
    let broker = Broker::start();
    for (command, expected) in [
        (
            "create t",
            json!({"topic": "t", "action": "created", "partition_count": 1}),
        ),
        (
            "grow t --partitions 2",
            json!({"topic": "t", "action": "grown", "partition_count": 2}),
        ),
        (
            "config t --set retention.ms=5 --unset segment.ms",
            json!({
                "topic": "t", "action": "configured",
                "settings": {"retention.ms": "5", "segment.ms": null},
            }),
        ),
        ("delete t", json!({"topic": "t", "action": "deleted"})),
    ] {
        let arguments: Vec<&str> = ["topics", "--json"]
            .into_iter()
            .chain(command.split(' '))
            .collect();
        assert_eq!(broker.ok(&arguments).parse::<Value>().ok(), Some(expected));
    }
}

#[test]
fn one_of_a_kind_is_singular() {
    let broker = Broker::with_topic(&[]);
    assert_eq!(broker.ok(&["topics"]), "t\t1 partition\n");
    assert_eq!(broker.produce("x", "").stdout, b"1 record produced to t\n");
}

#[test]
fn cat_escapes_control_characters_on_a_terminal_only() {
    let broker = Broker::with_topic(&[]);
    let input = ["\u{1b}[1m\u{9b}\tü\n".as_bytes(), b"\xff\n"].concat();
    ends(&broker.produce(&input, ""), 0, &[]);
    assert_eq!(broker.run(&["cat", "t"]).stdout, input);
    let on_terminal = |output: &str| {
        let cat = format!(
            "\"$BINARY\" cat t --brokers {} --output {output}",
            broker.address
        );
        let mut script = Command::new("script");
        script
            .args(["-qec", &cat, "/dev/null"])
            .stdin(Stdio::null());
        script
            .env("BINARY", logferry().get_program())
            .env("SHELL", "/bin/sh");
        String::from_utf8_lossy(&script.output().unwrap().stdout).into_owned()
    };
    assert_eq!(on_terminal("raw"), "\\u{1b}[1m\\u{9b}\tü\r\n\\xff\r\n");
    assert!(on_terminal("json").contains(r#""value":"\u001b[1m\u009b\tü""#));
}

#[test]
fn errors_point_at_pages_that_the_binary_holds() {
    let dir = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        logferry()
            .current_dir(&dir)
            .args(arguments)
            .output()
            .unwrap()
    };
    let wrong = write(dir.path(), "wrong.toml", "wrong = 1");
    let listed = String::from_utf8(run(&["docs"]).stdout).unwrap();
    for (command, page) in [("load", "job-file"), ("mirror", "mirror")] {
        ends(
            &run(&[command, &wrong]),
            2,
            &[&format!("`logferry docs {page}`")],
        );
        assert!(
            listed.lines().any(|line| line.starts_with(page)),
            "{listed}"
        );
    }
    for name in ["tools", "docs/reference/tools.md", "tools.md#produce"] {
        assert_eq!(
            run(&["docs", name]).stdout,
            include_bytes!("../../docs/reference/tools.md")
        );
    }
    ends(&run(&["docs", "job"]), 2, &["no page `job`", "job-file"]);
}

#[test]
fn every_released_page_name_still_prints_a_page() {
    let names = "access-control append-api architecture audit-producers audit avro broker-data \
        broker-metrics broker-security broker building clients cluster columns \
        commit-protocol compatibility contributing datacentres errors faults grouping \
        groups hdfs hive install job-file kerberos kubernetes loading memory \
        mirror-failover mirror-kafka mirror-monitoring mirror monitoring operating reading \
        registry replication takeover tools topics transactions undo yarn \
        zookeeper-consumers";
    for name in names.split_whitespace() {
        let printed = logferry().args(["docs", name]).output().unwrap();
        ends(&printed, 0, &[]);
        assert!(printed.stdout.starts_with(b"# "), "{name}");
    }
}

#[test]
fn pages_that_moved_keep_their_names() {
    for (name, page) in [
        ("changelog", "docs/compatibility.md"),
        ("undo", "docs/reference/maintenance.md"),
        ("cases", "tests/cases.md"),
        (
            "logferry-broker.service",
            "jobs/package/systemd/logferry-broker.service",
        ),
    ] {
        let printed = logferry().args(["docs", name]).output().unwrap();
        ends(&printed, 0, &[]);
        assert_eq!(printed.stdout, std::fs::read(page).unwrap(), "{name}");
    }
}
