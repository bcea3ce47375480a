//! Operating a running mirror: status, pausing and bandwidth limits.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::{kafka, random_topic, wait_until};

use crate::harness::{OurBroker, events, logferry};
use crate::mirror::process::{Process, file};
use crate::mirror::{PATIENCE, end_of, fill, records_of, topic_of_ten};

fn mirror(arguments: &[&str]) -> (Option<i32>, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = logferry().arg("mirror").args(arguments).output().unwrap();
    let said = [stdout, stderr].concat();
    (status.code(), String::from_utf8_lossy(&said).into_owned())
}

/// A source with two topics of 100 records each.
fn source() -> OurBroker {
    let source = OurBroker::start();
    for topic in ["one", "other"] {
        source.create_topic(topic, 1, &[]);
        source.produce(topic, 0, &events(0, 100, 10));
    }
    source
}

fn wait_for(target: &OurBroker, topic: &str, end: i64) {
    wait_until(PATIENCE, || end_of(&target.address, topic, 0) == end)
        .unwrap_or_else(|error| panic!("{topic} does not get to {end}: {error}\n{}", target.log()));
}

fn wait_for_status(file: &Path, line: &str) {
    let file = file.to_str().unwrap();
    let said = || mirror(&["status", file]).1;
    wait_until(PATIENCE, || said().contains(line))
        .unwrap_or_else(|error| panic!("{error}: {}", said()));
}

/// Pauses and resumes one topic. `again` restarts the mirror in between.
fn pause_and_resume(
    source: &OurBroker,
    target: &mut OurBroker,
    file: &Path,
    again: impl FnOnce(&mut OurBroker),
) {
    for topic in ["one", "other"] {
        wait_for(target, topic, 100);
    }
    wait_for_status(file, "one-0 following, 0 records behind");
    let brokers = target.address.clone();
    let (code, said) = mirror(&["pause", "one", "--brokers", &brokers]);
    assert_eq!((code, said.as_str()), (Some(0), "one is paused\n"));
    wait_for_status(file, "one-0 paused");
    for topic in ["one", "other"] {
        source.produce(topic, 0, &events(100, 200, 10));
    }
    wait_for(target, "other", 200);
    wait_for_status(file, "one-0 paused, 100 records behind");
    again(target);
    wait_for_status(file, "one-0 paused");
    wait_for_status(file, "other-0 following, 0 records behind");
    assert_eq!(end_of(&brokers, "one", 0), 100, "as it was");
    let (code, said) = mirror(&["resume", "one", "--brokers", &brokers]);
    assert_eq!((code, said.as_str()), (Some(0), "one is resumed\n"));
    wait_for(target, "one", 200);
    let same = [
        "verify",
        "one",
        "--source",
        &source.address,
        "--brokers",
        &brokers,
    ];
    let (code, said) = mirror(&same);
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_paused_copy_stays_as_it_is_until_it_is_resumed() {
    let (source, port) = (source(), test_support::free_ports(1).unwrap()[0]);
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("broker.toml");
    let admin = format!("127.0.0.1:{port}");
    fs::write(&file, format!("[broker]\nadmin_listen = {admin:?}\n")).unwrap();
    let section = format!("[{{brokers=[{:?}], topics=[\"*\"]}}]", source.address);
    let mut target = OurBroker::start_with(&[
        ("LOGFERRY__MIRROR", &section),
        ("LOGFERRY__BROKER__ADMIN_LISTEN", &format!("{admin:?}")),
    ]);
    pause_and_resume(&source, &mut target, &file, |target| {
        target.kill();
        target.start_again();
    });
    let (code, said) = mirror(&["pause", "one", "--brokers", &source.address]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("one is not a mirrored topic"), "{said}");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_process_reports_its_progress_and_pauses_too() {
    let (source, mut target) = (source(), OurBroker::start());
    let port = test_support::free_ports(1).unwrap()[0];
    let text = file(&source.address, &target.address, &["*"], "");
    let mut process = Process::of(&format!("{text}[admin]\nlisten = '127.0.0.1:{port}'\n"));
    let path = process.file();
    pause_and_resume(&source, &mut target, &path, |_| {
        process.kill();
        process.start_again();
    });
    process.kill();
    let path = path.to_str().unwrap();
    let (code, said) = mirror(&["status", path]);
    assert_eq!(code, Some(69), "{said}");
    fs::write(path, &text).unwrap();
    let (code, said) = mirror(&["status", path]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("try: set admin.listen"), "{said}");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_copy_that_comes_too_late_continues_after_the_gap_if_it_may() {
    let (kafka, port) = (kafka(), test_support::free_ports(1).unwrap()[0]);
    let topic = topic_of_ten(kafka);
    let section = format!(
        "[{{brokers=[{:?}], topics=[{topic:?}], follow_log_start=false}}]",
        kafka.bootstrap()
    );
    let admin = format!("\"127.0.0.1:{port}\"");
    let mut target = OurBroker::start_with(&[
        ("LOGFERRY__MIRROR", &section),
        ("LOGFERRY__BROKER__ADMIN_LISTEN", &admin),
    ]);
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("broker.toml");
    fs::write(&path, format!("[broker]\nadmin_listen = {admin}\n")).unwrap();
    wait_for(&target, &topic, 10);
    let brokers = target.address.clone();
    let (code, said) = mirror(&["pause", "mirrored*", "--brokers", &brokers]);
    assert_eq!((code, said), (Some(0), format!("{topic} is paused\n")));
    wait_for_status(&path, &format!("{topic}-0 paused"));
    fill(kafka, &topic, 0, 10);
    fill(kafka, &topic, 0, 10);
    // Inside a batch, which is copied whole.
    kafka.delete_records(&topic, 0, 25).unwrap();
    wait_for_status(&path, &format!("{topic}-0 paused, 20 records behind"));
    assert_eq!(
        mirror(&["resume", &topic, "--brokers", &brokers]).0,
        Some(0)
    );
    wait_for_status(&path, &format!("{topic}-0 stopped, 20 records behind"));
    wait_for_status(&path, "and run `logferry mirror resume --accept-gaps");
    let accepted = ["resume", &topic, "--accept-gaps", "--brokers", &brokers];
    assert_eq!(mirror(&accepted).0, Some(0));
    wait_for(&target, &topic, 30);
    let kept: Vec<i64> = (0..10).chain(20..30).collect();
    let offsets = |target: &OurBroker| -> Vec<i64> {
        let records = records_of(&target.address, &topic, 0).into_iter();
        records.map(|(offset, _)| offset).collect()
    };
    assert_eq!(offsets(&target), kept);
    target.kill();
    target.start_again();
    fill(kafka, &topic, 0, 10);
    wait_for(&target, &topic, 40);
    assert_eq!(offsets(&target).len(), 30);
}

#[test]
fn a_mirror_reads_no_more_than_it_may() {
    let (source, target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 1, &[]);
    let lines: Vec<String> = (0..4_000).map(|n| format!("{n:01000}")).collect();
    source.produce("events", 0, &lines);
    let text = file(&source.address, &target.address, &["events"], "");
    let begin = Instant::now();
    let _process = Process::of(&format!("{text}max_bytes_per_second = '1MB'\n"));
    wait_for(&target, "events", 4_000);
    // The last batch is not waited for.
    let took = begin.elapsed();
    assert!(took >= Duration::from_secs(2), "4 MB in {took:?}");
}

/// Returns the full HTTP response for a path at an admin address.
fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_dead_target_shows_in_status_and_readiness_while_the_source_is_idle() {
    let (source, mut target) = (source(), OurBroker::start());
    let admin = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
    let text = file(&source.address, &target.address, &["one"], "");
    let process = Process::of(&format!(
        "{text}sync_groups = ['*']\n[admin]\nlisten = '{admin}'\n"
    ));
    wait_for_status(
        &process.file(),
        "one-0 following, 0 records behind, next offset 100",
    );
    target.kill();
    wait_for_status(&process.file(), "one-0 retrying");
    let answer = get(&admin, "/readyz");
    assert!(
        answer.starts_with("HTTP/1.1 503") && answer.contains("the target does not respond"),
        "{answer}"
    );
    target.start_again();
    wait_for_status(&process.file(), "one-0 following");
    assert!(get(&admin, "/readyz").starts_with("HTTP/1.1 200"));
    // The group sync age drops after each successful round.
    let mut before = 0.0;
    let falls = || {
        let metrics = get(&admin, "/metrics");
        let age = metrics
            .lines()
            .find_map(|line| line.strip_prefix("broker_mirror_group_sync_age_seconds "));
        let age: f64 = age.unwrap().parse().unwrap();
        age < std::mem::replace(&mut before, age)
    };
    wait_until(PATIENCE, falls).unwrap();
}

#[test]
fn the_copy_of_a_topic_with_an_empty_cleanup_policy_deletes_nothing() {
    let (kafka, topic, target) = (kafka(), random_topic("for-ever"), OurBroker::start());
    kafka
        .create_topic(&topic, 1, 1, &[("cleanup.policy", "")])
        .unwrap();
    fill(kafka, &topic, 0, 10);
    let text = file(kafka.bootstrap(), &target.address, &[&topic], "");
    let _process = Process::of(&format!("{text}follow_log_start = false\n"));
    wait_for(&target, &topic, 10);
    let settings = String::from_utf8(target.topics(&["config", &topic]).stdout).unwrap();
    for line in ["\nretention.ms=-1\tset\n", "\nretention.bytes=-1\tset\n"] {
        assert!(settings.contains(line), "{settings}");
    }
}

#[test]
fn the_command_that_promote_prints_runs_in_a_shell() {
    let (source, target) = (source(), OurBroker::start());
    let _process = Process::start(&source.address, &target.address, &["one"], "");
    wait_for(&target, "one", 100);
    let folder = TempDir::new().unwrap();
    let client = folder.path().join("Ann's client.toml");
    fs::write(&client, "").unwrap();
    let client = client.to_str().unwrap();
    let (_, said) = mirror(&[
        "promote",
        "one",
        "--brokers",
        &target.address,
        "--client-config",
        client,
    ]);
    let (_, arguments) = said.split_once("  logferry ").unwrap();
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", &format!("\"$0\" {arguments}")])
        .arg(logferry().get_program());
    let printed = String::from_utf8(shell.output().unwrap().stdout).unwrap();
    assert_eq!(
        printed, "topic one: retention.ms is 604800000 now\n",
        "{said}"
    );
}
