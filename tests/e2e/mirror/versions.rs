//! The append API between releases: an earlier mirror writes to this broker, and this mirror to an earlier broker.
//!
//! The first run builds the earlier release from the repository's history and keeps its binary in the test cache.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::{
    Kafka, Process, Scratch, TestRecords, free_ports, kafka, random_topic, wait_until,
};

use crate::harness::{assert_has, assert_success, logferry};
use crate::mirror::process::file;
use crate::mirror::{CODECS, PATIENCE, batches_of, end_of, wait_for_start};

/// The commit of the earlier release.
const EARLIER: &str = "c8fb79b59fb243f439ff069807bced832051d175";

const PARTITIONS: i32 = 2;

/// The records of each batch. A round is one batch for each codec and partition.
const BATCH: usize = 100;

#[test]
#[ignore = "builds an earlier release once: tests/long mirror_versions"]
fn long_mirror_versions_an_earlier_mirror_writes_to_this_broker() {
    copies_across_restarts(&earlier_binary(), this_binary());
}

#[test]
#[ignore = "builds an earlier release once: tests/long mirror_versions"]
fn long_mirror_versions_this_mirror_writes_to_an_earlier_broker() {
    copies_across_restarts(this_binary(), &earlier_binary());
}

/// Uses all three requests of the API, while the mirror is stopped, the mirror is killed, and the broker is killed.
fn copies_across_restarts(mirror_binary: &Path, broker_binary: &Path) {
    let folder = Scratch::new("logferry-versions-").unwrap();
    let mut copy = Copying {
        source: kafka(),
        target: format!("127.0.0.1:{}", free_ports(1).unwrap()[0]),
        topic: random_topic("versions"),
        folder: &folder,
        end: 0,
    };
    let (source, topic) = (copy.source, copy.topic.clone());
    source.create_topic(&topic, PARTITIONS, 1, &[]).unwrap();
    copy.produce_round();
    // One log does not begin at 0.
    source.delete_records(&topic, 1, 100).unwrap();
    let mut broker = copy.start_broker(broker_binary);
    let mut mirror = copy.start_mirror(mirror_binary);
    copy.wait_copied(&mirror);
    copy.produce_round();
    copy.wait_copied(&mirror);

    mirror.terminate(PATIENCE).unwrap();
    copy.produce_round();
    mirror = copy.start_mirror(mirror_binary);
    copy.wait_copied(&mirror);

    copy.produce_round();
    mirror.kill().unwrap();
    copy.produce_round();
    mirror = copy.start_mirror(mirror_binary);
    copy.wait_copied(&mirror);

    broker.kill().unwrap();
    copy.produce_round();
    let _broker = copy.start_broker(broker_binary);
    copy.wait_copied(&mirror);

    source.delete_records(&topic, 0, 200).unwrap();
    wait_for_start(&copy.target, &topic, 0, 200);
    copy.prove(&[200, 100]);
}

/// A topic of Apache Kafka on its way to a broker.
struct Copying<'a> {
    source: &'a Kafka,
    target: String,
    topic: String,
    folder: &'a Scratch,
    /// The log end of each partition at the source.
    end: i64,
}

impl Copying<'_> {
    fn start(&self, name: &str, command: &Command) -> Process {
        let log = self.folder.path().join(format!("{name}.log"));
        let process = Process::start(name, command, &log).unwrap();
        self.folder.used_by(&process).unwrap();
        process
    }

    fn start_broker(&self, binary: &Path) -> Process {
        let mut command = Command::new(binary);
        command.args(["broker", "--listen", &self.target, "--data-dir"]);
        let broker = self.start("broker", command.arg(self.folder.path().join("data")));
        let listens = |_: &Process| Ok(TcpStream::connect(&self.target).is_ok());
        broker.wait_ready(PATIENCE, listens).unwrap();
        broker
    }

    fn start_mirror(&self, binary: &Path) -> Process {
        let path = self.folder.path().join("mirror.toml");
        let text = file(self.source.bootstrap(), &self.target, &[&self.topic], "");
        fs::write(&path, text).unwrap();
        self.start("mirror", Command::new(binary).arg("mirror").arg(path))
    }

    fn produce_round(&mut self) {
        for compression in CODECS {
            for partition in 0..PARTITIONS {
                let records = TestRecords {
                    count: BATCH,
                    prefix: &format!("{partition} from {} ", self.end),
                    compression,
                    ..TestRecords::default()
                };
                let produced = self.source.produce(&self.topic, partition, &records);
                produced.unwrap();
            }
            self.end += i64::try_from(BATCH).unwrap();
        }
    }

    #[track_caller]
    fn wait_copied(&self, mirror: &Process) {
        let is_copied = |partition| end_of(&self.target, &self.topic, partition) == self.end;
        let copied = wait_until(PATIENCE, || (0..PARTITIONS).all(is_copied));
        let log = mirror.output().unwrap();
        assert!(copied.is_ok(), "the copy ends before {}:\n{log}", self.end);
    }

    /// Compares both sides with `logferry mirror verify`, and batch by batch, except for length and leader epoch.
    fn prove(&self, starts: &[i64]) {
        let source = self.source.bootstrap();
        let mut command = logferry();
        command.args(["mirror", "verify", "--source", source]);
        command.args(["--brokers", &self.target, &self.topic]);
        let output = command.output().unwrap();
        assert_success(&output);
        let report = String::from_utf8_lossy(&output.stdout);
        for (partition, start) in (0..).zip(starts) {
            let records = self.end - start;
            let line = format!("{}-{partition}: {records} records ", self.topic);
            assert_has(&report.replace(',', ""), &line);
            let [there, here] = [source, &self.target].map(|brokers| {
                let batches = batches_of(brokers, &self.topic, partition).into_iter();
                let batches =
                    batches.map(|one| (one.header().base_offset, one.bytes().slice(16..)));
                batches.collect::<Vec<_>>()
            });
            assert_eq!(here[0].0, *start);
            assert!(there == here, "partition {partition} differs");
        }
    }
}

fn this_binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_logferry"))
}

fn earlier_binary() -> PathBuf {
    test_support::releases::binary(EARLIER).unwrap()
}
