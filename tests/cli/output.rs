//! Output for scripts and terminals.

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
            test_support::page("docs/reference/tools.md").as_bytes()
        );
    }
}
