//! Nobody's text forges a line in a message, and the broker keeps working when its log output is not read or cannot be
//! written.

use std::process::Command;

use serde_json::json;

use crate::avro::{Governed, framed, send};
use crate::harness::{Job, OurBroker, assert_has, logferry};

/// A name that would start lines of its own, and the way in which messages show it.
const FORGING: &str = "a\r\nerror: forged\n\ntry: forged\0\u{85}\u{2028}";
const SHOWN: &str = r"a\r\nerror: forged\n\ntry: forged\u{0}\u{85}\u{2028}";

/// Fills a pipe of 64 KiB many times.
const EVERYTHING: (&str, &str) = ("LOGFERRY_LOG", "trace");

/// Creates topics, each of which logs while holding a lock.
fn work(broker: &OurBroker) {
    for number in 0..40 {
        let topic = format!("orders-{number}");
        broker.create_topic(&topic, 2, &[]);
        broker.produce(&topic, 1, &["a line".to_owned()]);
    }
}

#[test]
fn a_broker_with_unread_log_output_serves_and_stops() {
    let (broker, _unread) = OurBroker::start_unread(&[EVERYTHING]);
    work(&broker);
    broker.stop_cleanly();
}

#[test]
fn a_broker_whose_log_cannot_be_written_serves_and_stops() {
    let (broker, unread) = OurBroker::start_unread(&[EVERYTHING]);
    drop(unread);
    work(&broker);
    broker.stop_cleanly();
}

/// Asserts that a command exits with `code` and shows the name only escaped. Returns all its output.
#[track_caller]
fn shows_escaped(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert_has(&text, SHOWN);
    assert!(
        !text.contains(|c: char| c.is_control() && c != '\n'),
        "{text:?}"
    );
    text
}

#[test]
fn a_field_name_forges_no_line_in_warnings_reports_or_errors() {
    let broker = OurBroker::holding(&[json!({FORGING: 1})]);
    let job = Job::smallest(&broker.address, "t");
    job.load().expect(0);
    shows_escaped(job.command("schema").args(["--ddl", "hive"]), 0);
    broker.add(&[json!({FORGING: "text"})]);
    shows_escaped(&mut job.command("load"), 0);
    shows_escaped(&mut job.command("status"), 0);
    shows_escaped(&mut job.command("verify"), 0);

    job.edit("# inferred", &job.prints("schema", &[]));
    broker.add(&[json!({FORGING: "text"})]);
    let error = shows_escaped(&mut job.command("load"), 65);
    assert_has(&error, "\n     to set bad records aside");
}

#[test]
fn the_name_of_an_avro_type_forges_no_line() {
    let world = Governed::start();
    send(&world.broker, &[framed(1, &[2])]);
    let file = world.broker.folder().join("reader.avsc");
    let schema = json!({"type": "record", "name": FORGING, "fields": []});
    std::fs::write(&file, schema.to_string()).unwrap();
    let job = world.job(&format!("schema_file = {file:?}"));
    shows_escaped(job.command("load").arg("--create"), 2);
    shows_escaped(&mut job.command("check"), 2);
}

#[test]
fn an_argument_or_a_variable_forges_no_line() {
    let forging = "a\n\nerror: forged";
    let runs = [
        logferry().arg(forging).output(),
        logferry().args(["load", forging]).output(),
        logferry().args(["cat", "t", "--count", forging]).output(),
        logferry().arg("docs").env("LOGFERRY_LOG", forging).output(),
    ];
    for output in runs {
        let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
        assert_has(&stderr, r"a\n\nerror: forged");
        assert!(!stderr.contains("\nerror: forged"), "{stderr}");
    }
}
