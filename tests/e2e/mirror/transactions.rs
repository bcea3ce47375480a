//! Mirrored transactions from Apache Kafka: consumers see the same records on both sides at either isolation
//! level.

use std::process::{Command, Stdio};

use test_support::{Kafka, KafkaOptions, TestRecords, TransactionEnd, random_topic, wait_until};

use crate::broker::log_dump::{dump, files};
use crate::harness::{OurBroker, assert_success, logferry};
use crate::mirror::{CODECS, PATIENCE, assert_same, end_of, mirror_of, wait_for};

use TransactionEnd::{Abort, Commit, Open};

/// Reads to the end with librdkafka. Returns one line per record, with offset and value.
fn kcat(brokers: &str, topic: &str, isolation: &str) -> Vec<String> {
    let isolation = format!("isolation.level={isolation}");
    let output = Command::new("kcat")
        .args(["-C", "-q", "-e", "-o", "beginning", "-f", "%o %s\n"])
        .args(["-X", &isolation, "-b", brokers, "-t", topic])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_success(&output);
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Reads the committed records with our own client.
fn cat(brokers: &str, topic: &str) -> String {
    let output = logferry()
        .args(["cat", "--brokers", brokers, topic, "--output", "json"])
        .output()
        .unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// A topic whose batches, transactional or not, all use one codec, with its count of non-transactional
/// records.
struct Source<'a> {
    kafka: &'a Kafka,
    topic: String,
    codec: &'static str,
}

impl<'a> Source<'a> {
    fn new(kafka: &'a Kafka, codec: &'static str) -> Self {
        let topic = random_topic(codec);
        let configs = match codec {
            "none" => ("compression.type", "uncompressed"),
            codec => ("compression.type", codec),
        };
        kafka.create_topic(&topic, 1, 1, &[configs]).unwrap();
        let source = Self {
            kafka,
            topic,
            codec,
        };
        source.plain(5);
        source.transaction(20, Commit);
        source.transaction(20, Abort);
        source.plain(4);
        source.transaction(3, Abort);
        source.transaction(6, Open);
        source.transaction(4, Commit);
        source.transaction(2, Abort);
        source.plain(3);
        source
    }

    fn plain(&self, count: usize) {
        let records = TestRecords {
            count,
            compression: self.codec,
            ..TestRecords::default()
        };
        self.kafka.produce(&self.topic, 0, &records).unwrap();
    }

    fn transaction(&self, count: usize, end: TransactionEnd) {
        let prefix = format!("{end:?} ");
        self.kafka
            .transaction(&self.topic, 0, count, &prefix, end)
            .unwrap();
    }

    fn end(&self) -> i64 {
        end_of(self.kafka.bootstrap(), &self.topic, 0)
    }

    /// Asserts that both sides return the same records, `committed` of them committed.
    fn check(&self, broker: &OurBroker, committed: usize) {
        let (topic, there, here) = (&self.topic, self.kafka.bootstrap(), &broker.address);
        wait_for(broker, topic, 0, self.end());
        assert_same(self.kafka, broker, topic, 0);
        for isolation in ["read_committed", "read_uncommitted"] {
            let expected = kcat(there, topic, isolation);
            let all = isolation == "read_uncommitted";
            assert_eq!(expected.len(), if all { 67 } else { committed }, "{topic}");
            assert_eq!(
                kcat(here, topic, isolation),
                expected,
                "{topic} {isolation}"
            );
        }
        assert_eq!(cat(here, topic), cat(there, topic), "{topic}");
        assert_eq!(cat(here, topic).lines().count(), committed, "{topic}");
    }
}

#[test]
fn transactions_read_the_same_in_the_copy_committed_aborted_and_open_over_a_kill_too() {
    compare_transactions(&["zstd"]);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_transactions_in_every_codec() {
    compare_transactions(&CODECS);
}

fn compare_transactions(codecs: &[&'static str]) {
    // Use a dedicated Kafka, because the test reads its transaction indexes.
    let kafka = Kafka::start(&KafkaOptions::default()).unwrap();
    let sources: Vec<_> = codecs
        .iter()
        .map(|codec| Source::new(&kafka, codec))
        .collect();
    let topics: Vec<&str> = sources.iter().map(|source| source.topic.as_str()).collect();
    let mut broker = mirror_of(&kafka, &topics);
    for source in &sources {
        source.check(&broker, 29);
    }
    broker.kill();
    broker.start_again();
    for source in &sources {
        source.check(&broker, 29);
    }
    for topic in &topics {
        kafka.finish_transactions(topic, Commit).unwrap();
    }
    for source in &sources {
        source.check(&broker, 42);
    }
    let (_, dir) = broker.stop_cleanly();
    for source in &sources {
        let partition = format!("{}-0", source.topic);
        let of = |folder: &std::path::Path| {
            let indexes = files(&folder.join(&partition), &["txnindex"]);
            let dumped = dump(&indexes, &[]);
            let entries = dumped.values().flat_map(|part| part.lines());
            let entries = entries.filter(|line| line.contains("lastStableOffset"));
            entries.map(str::to_owned).collect::<Vec<_>>()
        };
        let ours = of(&dir.path().join("data"));
        assert_eq!(ours.len(), 3, "{ours:?}");
        assert_eq!(ours, of(&kafka.folder().join("node1")));
    }
}

#[test]
fn a_promoted_copy_aborts_what_its_source_had_left_open() {
    let kafka = test_support::kafka();
    let source = Source::new(kafka, "none");
    let broker = mirror_of(kafka, &[&source.topic]);
    source.check(&broker, 29);
    let promote = [
        "--bootstrap-server",
        &broker.address,
        "--entity-type",
        "topics",
        "--entity-name",
        &source.topic,
        "--alter",
        "--delete-config",
        "logferry.mirror",
    ];
    let tool = kafka.run_tool("kafka.admin.ConfigCommand", &promote);
    assert_success(&tool.unwrap());
    // Everything except the open transaction is visible.
    let read = || kcat(&broker.address, &source.topic, "read_committed");
    wait_until(PATIENCE, || read().len() == 36).unwrap();
    assert!(!read().iter().any(|line| line.contains("Open")));
}
