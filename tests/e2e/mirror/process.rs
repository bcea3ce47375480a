//! `logferry mirror`: a standalone process copies topics from Apache Kafka or our broker into another
//! logferry broker.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::RecordBatch;
use rustix::process::Signal;
use tempfile::TempDir;
use test_support::{Authority, Kafka, TestRecords, kafka, random_topic, wait_until};

use crate::harness::{OurBroker, assert_success, events, logferry, pause};
use crate::mirror::{
    CODECS, PATIENCE, batches_of, block_on, connect, end_of, fill, range_of, topic_id,
    wait_for_start,
};
use crate::rng::Rng;

/// A `logferry mirror`; killed when dropped.
pub(crate) struct Process {
    pub(crate) child: Child,
    folder: TempDir,
}

impl Process {
    /// Starts mirroring `topics`. `more` is appended to the target's tables.
    pub(crate) fn start(source: &str, target: &str, topics: &[&str], more: &str) -> Self {
        Self::of(&file(source, target, topics, more))
    }

    /// Starts a mirror with this configuration.
    pub(crate) fn of(text: &str) -> Self {
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("mirror.toml"), text).unwrap();
        let child = spawn(&folder);
        Self { child, folder }
    }

    pub(crate) fn start_again(&mut self) {
        self.child = spawn(&self.folder);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and returns the exit code.
    pub(crate) fn stop(&mut self) -> Option<i32> {
        test_support::process::send(self.child.id(), Signal::TERM).unwrap();
        self.exit_code()
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_until(PATIENCE, || self.child.try_wait().unwrap().is_some()).unwrap();
        self.child.wait().unwrap().code()
    }

    /// The configuration file.
    pub(crate) fn file(&self) -> PathBuf {
        self.folder.path().join("mirror.toml")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only when it has ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn file(source: &str, target: &str, topics: &[&str], more: &str) -> String {
    format!(
        "[target]\nbrokers = [{target:?}]\n{more}\n[[mirror]]\nbrokers = [{source:?}]\ntopics = {topics:?}\n"
    )
}

fn spawn(folder: &TempDir) -> Child {
    let log = fs::File::options()
        .create(true)
        .append(true)
        .open(folder.path().join("log"))
        .unwrap();
    let mut command = logferry();
    command.arg("mirror").arg(folder.path().join("mirror.toml"));
    command.stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

/// Runs the command to completion and returns its output.
pub(crate) fn run(arguments: &[&str], text: &str) -> (Output, String) {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("mirror.toml");
    fs::write(&path, text).unwrap();
    let mut command = logferry();
    let output = command
        .arg("mirror")
        .args(arguments)
        .arg(&path)
        .output()
        .unwrap();
    let said = [&*output.stdout, &*output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    (output, said)
}

fn wait_for(process: &Process, target: &str, topic: &str, partition: i32, end: i64) {
    let there = || end_of(target, topic, partition) >= end;
    wait_until(PATIENCE, there).unwrap_or_else(|error| {
        panic!(
            "{topic}-{partition} does not get to {end}: {error}\n{}",
            process.log()
        )
    });
}

/// Compares every batch and offset of a partition, except for length and leader epoch.
fn assert_same(source: &str, target: &str, topic: &str, partition: i32) {
    let what = |batch: &RecordBatch| (batch.header().base_offset, batch.bytes().slice(16..));
    let there: Vec<_> = batches_of(source, topic, partition)
        .iter()
        .map(what)
        .collect();
    let here: Vec<_> = batches_of(target, topic, partition)
        .iter()
        .map(what)
        .collect();
    assert!(!there.is_empty());
    let offsets = |batches: &[(i64, _)]| {
        batches
            .iter()
            .map(|(offset, _)| *offset)
            .collect::<Vec<_>>()
    };
    assert_eq!(offsets(&there), offsets(&here), "{topic}-{partition}");
    assert!(there == here, "{topic}-{partition} differs");
}

fn produce_to(kafka: &Kafka, topic: &str, partition: i32, round: usize) {
    let records = TestRecords {
        count: 100,
        prefix: &format!("round {round} "),
        compression: CODECS[round % CODECS.len()],
        ..TestRecords::default()
    };
    kafka.produce(topic, partition, &records).unwrap();
}

#[test]
fn topics_of_apache_kafka_are_copied_batch_for_batch_at_their_offsets() {
    let kafka = kafka();
    let topic = random_topic("by-process");
    kafka.create_topic(&topic, 6, 1, &[]).unwrap();
    // A log that does not begin at 0.
    fill(kafka, &topic, 5, 10);
    fill(kafka, &topic, 5, 10);
    kafka.delete_records(&topic, 5, 10).unwrap();
    for round in 0..5 {
        produce_to(kafka, &topic, i32::try_from(round).unwrap(), round);
    }
    let (source, target) = (kafka.bootstrap(), OurBroker::start());
    let mut process = Process::start(source, &target.address, &[&topic], "");
    for partition in 0..5 {
        wait_for(&process, &target.address, &topic, partition, 100);
    }
    wait_for(&process, &target.address, &topic, 5, 20);
    assert_eq!(topic_id(source, &topic), topic_id(&target.address, &topic));
    // Produce both while the mirror runs and while it is down.
    produce_to(kafka, &topic, 0, 7);
    wait_for(&process, &target.address, &topic, 0, 200);
    assert_eq!(process.stop(), Some(0), "{}", process.log());
    produce_to(kafka, &topic, 0, 8);
    process.start_again();
    wait_for(&process, &target.address, &topic, 0, 300);
    // Records deleted at the source are deleted from the copy.
    kafka.delete_records(&topic, 0, 200).unwrap();
    wait_for_start(&target.address, &topic, 0, 200);
    for partition in 0..6 {
        assert_same(source, &target.address, &topic, partition);
    }
}

#[test]
fn topics_of_our_broker_are_copied_too() {
    let (source, target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 3, &[]);
    for partition in 0..3 {
        source.produce("events", partition, &events(0, 1_000, 10));
    }
    let process = Process::start(&source.address, &target.address, &["*"], "");
    for partition in 0..3 {
        wait_for(&process, &target.address, "events", partition, 1_000);
        assert_same(&source.address, &target.address, "events", partition);
    }
}

#[test]
fn a_deleted_copy_is_recreated_and_an_offline_partition_stalls_alone() {
    let (source, mut target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 2, &[]);
    source.produce("events", 0, &events(0, 100, 10));
    source.produce("events", 1, &events(0, 100, 10));
    let process = Process::start(&source.address, &target.address, &["events"], "");
    wait_for(&process, &target.address, "events", 0, 100);
    wait_for(&process, &target.address, "events", 1, 100);
    assert_success(&target.topics(&["delete", "events"]));
    // The idle partition is copied again too.
    source.produce("events", 0, &events(100, 200, 10));
    wait_for(&process, &target.address, "events", 0, 200);
    wait_for(&process, &target.address, "events", 1, 100);
    assert_same(&source.address, &target.address, "events", 0);
    assert_same(&source.address, &target.address, "events", 1);
    target.kill();
    let of_first = target.folder().join("data").join("events-0");
    fs::rename(&of_first, target.folder().join("set-aside")).unwrap();
    target.start_again();
    source.produce("events", 1, &events(100, 200, 10));
    wait_for(&process, &target.address, "events", 1, 200);
    wait_until(PATIENCE, || {
        process.log().contains("is offline at the target")
    })
    .unwrap();
}

#[test]
fn settings_and_start_hold_for_the_copies_of_a_process_too() {
    let (source, target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 1, &["segment.bytes=1048576"]);
    source.produce("events", 0, &events(0, 100, 10));
    let text = file(&source.address, &target.address, &["events"], "");
    let process = Process::of(&format!("{text}start = 'latest'\n"));
    wait_for(&process, &target.address, "events", 0, 100);
    let start_and_settings = || {
        let topic = TopicName::new("events").unwrap();
        block_on(async {
            let client = connect(&target.address).await;
            let range = range_of(&client, &topic, 0).await;
            let settings = client.topic_settings(&topic).await.unwrap().into_iter();
            let own = settings
                .filter(|setting| setting.set && !setting.name.starts_with("logferry.mirror"));
            let own: Vec<_> = own.map(|setting| (setting.name, setting.value)).collect();
            (range, own)
        })
    };
    let (range, own) = start_and_settings();
    assert_eq!(range, Some((100, 100)), "{}", process.log());
    let expected = [
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "1048576"),
    ];
    let expected = expected.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    assert_eq!(own, expected);
    source.produce("events", 0, &events(100, 200, 10));
    wait_for(&process, &target.address, "events", 0, 200);
    let text = file(&source.address, &target.address, &["events"], "");
    let (output, said) = run(&["check"], &format!("{text}sync_configs = false\n"));
    assert_eq!(output.status.code(), Some(0), "{said}");
}

#[test]
fn a_topic_that_a_mirror_of_the_target_has_is_refused_by_name() {
    let source = OurBroker::start();
    source.create_topic("events", 1, &[]);
    source.produce("events", 0, &events(0, 100, 10));
    let section = format!("[{{brokers=[{:?}], topics=[\"events\"]}}]", source.address);
    let target = OurBroker::start_with(&[("LOGFERRY__MIRROR", &section)]);
    wait_until(PATIENCE, || end_of(&target.address, "events", 0) == 100).unwrap();
    let text = file(&source.address, &target.address, &["events"], "");
    let (output, said) = run(&["check"], &text);
    assert_eq!(output.status.code(), Some(2), "{said}");
    let reported = "topic events is already copied by mirror[0]";
    assert!(said.contains(reported), "{said}");
    let process = Process::of(&text);
    wait_until(PATIENCE, || process.log().contains(reported)).unwrap();
    source.produce("events", 0, &events(100, 200, 10));
    wait_until(PATIENCE, || end_of(&target.address, "events", 0) == 200).unwrap();
    assert_same(&source.address, &target.address, "events", 0);
}

#[test]
fn the_later_of_two_processes_continues_without_duplicates() {
    let (source, mut target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 2, &[]);
    source.produce("events", 0, &events(0, 500, 10));
    let earlier = Process::start(&source.address, &target.address, &["events"], "");
    wait_for(&earlier, &target.address, "events", 0, 500);
    let later = Process::start(&source.address, &target.address, &["events"], "");
    wait_until(PATIENCE, || later.log().contains("copying a topic")).unwrap();
    source.produce("events", 0, &events(500, 1_000, 10));
    wait_for(&later, &target.address, "events", 0, 1_000);
    wait_until(PATIENCE, || {
        earlier
            .log()
            .contains("another mirror took over, or the topic was promoted")
    })
    .unwrap();
    source.produce("events", 0, &events(1_000, 1_100, 10));
    wait_for(&later, &target.address, "events", 0, 1_100);
    // The earlier mirror does not fence the later one when it retries, even after the target restarts.
    wait_until(PATIENCE, || earlier.log().contains("cannot copy a topic")).unwrap();
    target.kill();
    target.start_again();
    source.produce("events", 0, &events(1_100, 1_200, 10));
    wait_for(&later, &target.address, "events", 0, 1_200);
    assert_same(&source.address, &target.address, "events", 0);
    for stopped in ["cannot copy a topic", "skipping a paused or promoted topic"] {
        assert!(!later.log().contains(stopped), "{}", later.log());
    }
}

#[test]
fn process_target_and_source_killed_in_turn_under_load_lose_and_double_nothing() {
    let (mut source, mut target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 3, &[]);
    let mut process = Process::start(&source.address, &target.address, &["events"], "");
    let mut numbers = Rng(11);
    let address = source.address.clone();
    for round in 0..12 {
        std::thread::scope(|scope| {
            let address = &address;
            let producing = scope.spawn(move || {
                for partition in 0..3 {
                    let from = round * 300;
                    let lines = events(from, from + 300, 10);
                    let extra = ["--partition".to_owned(), partition.to_string()];
                    let extra = extra.each_ref().map(String::as_str);
                    // The source may be killed during the produce. Only the records that it stored count.
                    drop(crate::harness::produce(address, "events", &extra, &lines));
                }
            });
            while !producing.is_finished() {
                pause(Duration::from_millis(numbers.below(300)));
                match numbers.below(5) {
                    0 => {
                        source.kill();
                        source.start_again();
                    }
                    1 | 2 => {
                        target.kill();
                        target.start_again();
                    }
                    _ => {
                        process.kill();
                        process.start_again();
                    }
                }
            }
        });
    }
    for partition in 0..3 {
        let all = || end_of(&address, "events", partition);
        wait_until(PATIENCE, || all() > 0).unwrap();
        wait_for(&process, &target.address, "events", partition, all());
        assert_same(&address, &target.address, "events", partition);
    }
}

#[test]
fn a_target_that_is_away_is_waited_for_and_a_stop_is_heard_meanwhile() {
    let (source, mut target) = (OurBroker::start(), OurBroker::start());
    source.create_topic("events", 1, &[]);
    source.produce("events", 0, &events(0, 100, 10));
    let mut process = Process::start(&source.address, &target.address, &["events"], "");
    wait_for(&process, &target.address, "events", 0, 100);
    target.kill();
    source.produce("events", 0, &events(100, 200, 10));
    wait_until(PATIENCE, || {
        process.log().contains("the target does not respond")
    })
    .unwrap();
    target.start_again();
    wait_for(&process, &target.address, "events", 0, 200);
    let reported = || process.log().contains("the target is reachable again");
    wait_until(PATIENCE, reported).unwrap();
    assert_same(&source.address, &target.address, "events", 0);
    target.kill();
    source.produce("events", 0, &events(200, 300, 10));
    assert_eq!(process.stop(), Some(0), "{}", process.log());
    // Start the mirror before the target is up.
    process.start_again();
    wait_until(PATIENCE, || {
        process.log().contains("cannot reach the target")
    })
    .unwrap();
    assert_eq!(process.stop(), Some(0), "{}", process.log());
    process.start_again();
    target.start_again();
    wait_for(&process, &target.address, "events", 0, 300);
}

#[test]
fn appends_over_the_target_request_limit_are_split() {
    let (source, mut target) = (OurBroker::start(), OurBroker::start());
    for topic in ["events", "quiet"] {
        source.create_topic(topic, 1, &[]);
        source.produce(topic, 0, &events(0, 100, 10));
    }
    let process = Process::start(&source.address, &target.address, &["*"], "");
    for topic in ["events", "quiet"] {
        wait_for(&process, &target.address, topic, 0, 100);
    }
    // The next request, sized for the old limit, is in flight when the target restarts.
    target.signal(Signal::STOP);
    for _ in 0..8 {
        let lines: Vec<String> = (0..1_000).map(|n| format!("{n:01000}")).collect();
        source.produce("events", 0, &lines);
    }
    source.produce("quiet", 0, &events(100, 200, 10));
    pause(Duration::from_secs(1));
    target.kill();
    target.start_again_with(&[("LOGFERRY__BROKER__MAX_REQUEST_BYTES", "2MiB")]);
    wait_for(&process, &target.address, "events", 0, 8_100);
    wait_for(&process, &target.address, "quiet", 0, 200);
    assert_same(&source.address, &target.address, "events", 0);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_topic_that_was_deleted_does_not_come_back_as_the_copy_of_its_copy() {
    let (one, other) = (OurBroker::start(), OurBroker::start());
    one.create_topic("events", 1, &[]);
    one.produce("events", 0, &events(0, 100, 10));
    let there = Process::start(&one.address, &other.address, &["*"], "");
    let back = Process::start(&other.address, &one.address, &["*"], "");
    wait_for(&there, &other.address, "events", 0, 100);
    let reported = "it is itself a copy of a topic of the target";
    wait_until(PATIENCE, || back.log().contains(reported)).unwrap();
    assert_success(&one.topics(&["delete", "events"]));
    let gone = "the topic no longer exists at the source";
    wait_until(PATIENCE, || there.log().contains(gone)).unwrap();
    // Once this topic is copied, both mirrors have refreshed their topic lists.
    other.create_topic("later", 1, &[]);
    wait_until(PATIENCE, || end_of(&one.address, "later", 0) == 0).unwrap();
    assert_eq!(end_of(&one.address, "events", 0), -1, "it stays deleted");
    assert_eq!(
        end_of(&other.address, "events", 0),
        100,
        "and the copy as it was"
    );
    let text = file(&other.address, &one.address, &["*"], "");
    let (output, said) = run(&["check"], &text);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains(reported), "{said}");
}

#[test]
fn mistakes_in_the_file_are_refused_with_2_by_key() {
    for (text, named) in [
        ("[target]\nbrokers = ['a:1']\n", "mirror: names no source"),
        (
            "[[mirror]]\nbrokers = ['a:1']\ntopics = ['x']\n",
            "`target` is missing",
        ),
        (
            "[target]\nbrokers = []\n[[mirror]]\nbrokers = ['a:1']\ntopics = ['x']\n",
            "target.brokers",
        ),
        (
            "[target]\nbroker = ['a:1']\n[[mirror]]\nbrokers = ['a:1']\ntopics = ['x']\n",
            "did you mean `brokers`",
        ),
        (
            "[target]\nbrokers = ['a:1']\n[mirror]\nbrokers = ['a:1']\ntopics = ['x']\n",
            "write [[mirror]]",
        ),
        (
            "[broker]\n[[mirror]]\nbrokers = ['a:1']\ntopics = ['x']\n",
            "broker: is for a broker's file",
        ),
        (
            "[target]\nbrokers = ['a:1']\n[[mirror]]\nbrokers = ['b']\ntopics = ['x']\n",
            "host:port",
        ),
    ] {
        let (output, said) = run(&[], text);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(named), "{named} in\n{said}");
        assert!(said.contains("logferry docs mirror"), "{said}");
    }
}

#[test]
fn a_check_lists_included_and_excluded_topics_and_writes_nothing() {
    let (source, target) = (OurBroker::start(), OurBroker::start());
    for topic in ["one", "two", "taken"] {
        source.create_topic(topic, 2, &[]);
    }
    target.create_topic("taken", 1, &[]);
    let text = |topics: &[&str]| file(&source.address, &target.address, topics, "");
    let (output, said) = run(&["check"], &text(&["*", "on", "no*"]));
    assert_eq!(output.status.code(), Some(2), "{said}");
    for line in [
        "  on: matches no topic\n",
        "  no*: matches no topic\n",
        "  one, 2 partitions: would be created\n",
        "  two, 2 partitions: would be created\n",
        "  taken, 2 partitions: not copied: topic taken already exists at the target and is not a mirror",
        "error: 2 of the topics cannot be copied",
    ] {
        assert!(said.contains(line), "{line} in\n{said}");
    }
    assert_eq!(end_of(&target.address, "one", 0), -1, "nothing is created");
    let process = Process::start(&source.address, &target.address, &["one"], "");
    source.produce("one", 0, &events(0, 10, 10));
    wait_for(&process, &target.address, "one", 0, 10);
    let (output, said) = run(&["check"], &text(&["one"]));
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert!(
        said.contains("  one, 2 partitions: would continue, with 10 offsets at the target\n"),
        "{said}"
    );
    // The mirror that runs has not been fenced.
    source.produce("one", 0, &events(10, 20, 10));
    wait_for(&process, &target.address, "one", 0, 20);
    let same = file(&target.address, &target.address, &["one"], "");
    let (output, said) = run(&["check"], &same);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("the same cluster"), "{said}");
    let away = file("127.0.0.1:1", &target.address, &["one"], "");
    let (output, said) = run(&["check"], &away);
    assert_eq!(output.status.code(), Some(69), "{said}");
}

const PASSWORD: &str = "a-password-that-must-not-show";

#[test]
fn a_target_with_tls_and_sasl_is_written_by_an_authenticated_mirror() {
    let folder = TempDir::new().unwrap();
    let path = |name: &str| -> PathBuf { folder.path().join(name) };
    let authority = Authority::new(folder.path(), "ours").unwrap();
    let host = authority.host("broker", &["127.0.0.1"]).unwrap();
    fs::write(path("users"), format!("mirror = {PASSWORD}\n")).unwrap();
    let text = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let target = OurBroker::start_with(&[
        ("LOGFERRY__BROKER__PROTOCOL", "sasl_ssl"),
        (
            "LOGFERRY__BROKER__TLS__CERTIFICATE_FILE",
            &text(&host.certificate_file),
        ),
        ("LOGFERRY__BROKER__TLS__KEY_FILE", &text(&host.key_file)),
        ("LOGFERRY__BROKER__SASL__USERS_FILE", &text(&path("users"))),
    ]);
    let source = OurBroker::start();
    source.create_topic("events", 2, &[]);
    source.produce("events", 1, &events(0, 500, 10));
    let secured = |password: &str| {
        format!(
            "[target.tls]\nca_file = '{}'\n[target.sasl]\nmechanism = 'SCRAM-SHA-512'\nusername = 'mirror'\n\
             password = '{password}'\n",
            authority.ca_file().display()
        )
    };
    let wrong = file(
        &source.address,
        &target.address,
        &["events"],
        &secured("guess"),
    );
    let (output, said) = run(&["check"], &wrong);
    assert_eq!(output.status.code(), Some(69), "{said}");
    assert!(
        said.contains("rejected authentication of mirror with"),
        "{said}"
    );
    let mut process = Process::start(
        &source.address,
        &target.address,
        &["events"],
        &secured(PASSWORD),
    );
    wait_until(PATIENCE, || process.log().contains("copying a topic")).unwrap();
    fs::write(
        path("client.toml"),
        secured(PASSWORD).replace("target.", ""),
    )
    .unwrap();
    let read = || {
        let mut command: Command = logferry();
        command.args(["cat", "events", "--brokers", &target.address]);
        command.arg("--client-config").arg(path("client.toml"));
        let output = command.output().unwrap();
        String::from_utf8_lossy(&output.stdout).lines().count()
    };
    wait_until(PATIENCE, || read() == 500)
        .unwrap_or_else(|error| panic!("{error}\n{}", process.log()));
    assert_eq!(process.stop(), Some(0));
    assert!(!process.log().contains(PASSWORD), "{}", process.log());
}
