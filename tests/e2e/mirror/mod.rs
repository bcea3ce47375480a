//! Mirroring from Apache Kafka into our broker keeps batches and offsets identical, despite faults.

mod control;
mod failover;
pub(crate) mod groups;
mod into_kafka;
mod kills;
pub(crate) mod load;
mod offline_cluster;
mod operation;
pub(crate) mod process;
mod transactions;
mod verify;
mod versions;

use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::RecordBatch;
use broker_client::{BatchKind, Client, ClientConfig, FetchOptions, IsolationLevel, OffsetSpec};
use test_support::{Kafka, TestRecords, kafka, random_topic, wait_until};

use crate::harness::{OurBroker, assert_success, produce, read_partition};
use crate::rng::Rng;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Produces `count` records.
pub(crate) fn fill(kafka: &Kafka, topic: &str, partition: i32, count: usize) {
    let records = TestRecords {
        count,
        ..TestRecords::default()
    };
    kafka.produce(topic, partition, &records).unwrap();
}

/// A topic of one partition with ten records.
pub(crate) fn topic_of_ten(kafka: &Kafka) -> String {
    let topic = random_topic("mirrored");
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka, &topic, 0, 10);
    topic
}

/// A broker that mirrors these topics of a cluster.
pub(crate) fn mirror_of(kafka: &Kafka, topics: &[&str]) -> OurBroker {
    let section = format!("[{{brokers=[{:?}], topics={topics:?}}}]", kafka.bootstrap());
    OurBroker::start_with(&[("LOGFERRY__MIRROR", &section)])
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(future)
}

/// The log start and end offsets of a partition, or `None` if it does not exist.
pub(crate) async fn range_of(
    client: &Client,
    topic: &TopicName,
    partition: i32,
) -> Option<(i64, i64)> {
    let mut ends = Vec::new();
    for at in [OffsetSpec::Earliest, OffsetSpec::Latest] {
        let isolation = IsolationLevel::ReadUncommitted;
        let listed = client
            .list_offsets(topic, &[partition], at, isolation)
            .await;
        ends.push(listed.ok()?.remove(&partition)?.ok()?.offset);
    }
    Some((ends[0], ends[1]))
}

pub(crate) async fn connect(brokers: &str) -> Client {
    let config = ClientConfig {
        unknown_topic_grace: Duration::from_millis(100),
        // It may still be starting.
        connect_timeout: PATIENCE,
        ..ClientConfig::new(brokers)
    };
    Client::connect(config).await.unwrap()
}

/// The log end offset of a partition, or -1 if it does not exist.
pub(crate) fn end_of(brokers: &str, topic: &str, partition: i32) -> i64 {
    block_on(async {
        let topic = TopicName::new(topic.to_owned()).unwrap();
        let range = range_of(&connect(brokers).await, &topic, partition).await;
        range.map_or(-1, |(_, end)| end)
    })
}

/// Waits until the log start offset is `start`. Polls offsets, because the deletion could overtake a reader.
pub(crate) fn wait_for_start(brokers: &str, topic: &str, partition: i32, start: i64) {
    let begins_there = || {
        block_on(async {
            let topic = TopicName::new(topic.to_owned()).unwrap();
            let range = range_of(&connect(brokers).await, &topic, partition).await;
            range.is_some_and(|(first, _)| first == start)
        })
    };
    wait_until(PATIENCE, begins_there).unwrap();
}

/// All batches of a partition.
pub(crate) fn batches_of(brokers: &str, topic: &str, partition: i32) -> Vec<RecordBatch> {
    block_on(async {
        let client = connect(brokers).await;
        let topic = TopicName::new(topic.to_owned()).unwrap();
        let (start, end) = range_of(&client, &topic, partition).await.unwrap();
        let options = FetchOptions {
            isolation: IsolationLevel::ReadUncommitted,
            prefetch_bytes: None,
        };
        let mut range = client.fetch_range(topic, partition, start..end, options);
        let mut batches = Vec::new();
        while let Some(fetched) = range.next().await.unwrap() {
            batches.push(fetched.batch);
        }
        batches
    })
}

/// The offset and value of each data record in a partition; empty if it does not exist.
pub(crate) fn records_of(brokers: &str, topic: &str, partition: i32) -> Vec<(i64, Vec<u8>)> {
    let batches = block_on(async {
        let client = connect(brokers).await;
        let topic = TopicName::new(topic.to_owned()).unwrap();
        match range_of(&client, &topic, partition).await {
            Some(_) => read_partition(&client, &topic, partition).await,
            None => Vec::new(),
        }
    });
    let mut all = Vec::new();
    for fetched in batches {
        if fetched.kind == BatchKind::Data {
            let records = fetched.batch.records(1 << 24).unwrap();
            let records = records.iter().map(Result::unwrap);
            all.extend(records.map(|record| (record.offset, record.value.unwrap().to_vec())));
        }
    }
    all
}

pub(crate) fn wait_for(broker: &OurBroker, topic: &str, partition: i32, end: i64) {
    let there = || end_of(&broker.address, topic, partition) >= end;
    wait_until(PATIENCE, there).unwrap_or_else(|error| {
        panic!(
            "{topic}-{partition} does not get to {end}: {error}\n{}",
            broker.log()
        )
    });
}

/// Compares the checksummed part of every batch, which excludes base offset, length and leader epoch.
pub(crate) fn assert_same(kafka: &Kafka, broker: &OurBroker, topic: &str, partition: i32) {
    let there = batches_of(kafka.bootstrap(), topic, partition);
    let here = batches_of(&broker.address, topic, partition);
    let what = |batch: &RecordBatch| (batch.header().base_offset, batch.bytes().slice(16..));
    assert!(!there.is_empty());
    let (there, here): (Vec<_>, Vec<_>) = (
        there.iter().map(what).collect(),
        here.iter().map(what).collect(),
    );
    assert_eq!(there.len(), here.len(), "batches of {topic}-{partition}");
    for (there, here) in there.iter().zip(&here) {
        assert_eq!(there, here, "{topic}-{partition}");
    }
}

pub(crate) fn topic_id(brokers: &str, topic: &str) -> String {
    block_on(async {
        let client = connect(brokers).await;
        let name = TopicName::new(topic.to_owned()).unwrap();
        let topics = client.topics(Some(&[name])).await.unwrap();
        topics[0].topic_id.unwrap().to_string()
    })
}

#[test]
fn batches_of_every_codec_are_copied_byte_for_byte_at_their_offsets() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    kafka.create_topic(&topic, 6, 1, &[]).unwrap();
    let produce_round = |round: usize| {
        for (partition, compression) in (0..).zip(CODECS) {
            let records = TestRecords {
                count: 300,
                prefix: &format!("round {round} "),
                compression,
                ..TestRecords::default()
            };
            kafka.produce(&topic, partition, &records).unwrap();
        }
    };
    produce_round(0);
    let mut broker = mirror_of(kafka, &[&topic]);
    for partition in 0..5 {
        wait_for(&broker, &topic, partition, 300);
    }
    assert_eq!(
        topic_id(kafka.bootstrap(), &topic),
        topic_id(&broker.address, &topic)
    );
    // Produce both while the mirror runs and while it is down.
    produce_round(1);
    wait_for(&broker, &topic, 2, 600);
    broker.kill();
    produce_round(2);
    broker.start_again();
    for partition in 0..5 {
        wait_for(&broker, &topic, partition, 900);
        assert_same(kafka, &broker, &topic, partition);
    }
    assert_eq!(
        end_of(&broker.address, &topic, 5),
        0,
        "an empty partition is there too"
    );
}

#[test]
fn a_mirror_killed_again_and_again_has_every_batch_once() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    kafka.create_topic(&topic, 2, 1, &[]).unwrap();
    let mut broker = mirror_of(kafka, &[&topic]);
    std::thread::scope(|scope| {
        let producing = scope.spawn(|| {
            for round in 0..40 {
                let records = TestRecords {
                    count: 100,
                    prefix: "live ",
                    compression: CODECS[round % 5],
                    ..TestRecords::default()
                };
                let partition = i32::from(round % 2 == 0);
                kafka.produce(&topic, partition, &records).unwrap();
            }
        });
        let mut numbers = Rng(7);
        while !producing.is_finished() {
            block_on(async { tokio::time::sleep(Duration::from_millis(numbers.below(400))).await });
            broker.kill();
            broker.start_again();
        }
    });
    for partition in 0..2 {
        wait_for(&broker, &topic, partition, 2_000);
        assert_same(kafka, &broker, &topic, partition);
    }
}

#[test]
fn a_mirror_takes_no_records_of_its_own() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    let broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 10);
    let refused = produce(&broker.address, &topic, &[], &["mine".to_owned()]);
    assert!(!refused.status.success());
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(text.contains("is a mirror"), "{text}");
    assert_eq!(end_of(&broker.address, &topic, 0), 10);
}

#[test]
fn a_promoted_copy_takes_records_of_its_own_and_its_mirror_lets_it_be() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    let mut broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 10);
    // Use Kafka's own tool against our broker.
    let delete = [
        "--alter",
        "--delete-config",
        "logferry.mirror",
        "--entity-type",
        "topics",
    ];
    let address = broker.address.clone();
    let mut arguments = vec!["--bootstrap-server", &address, "--entity-name", &topic];
    arguments.extend(delete);
    let reported = kafka
        .run_tool("kafka.admin.ConfigCommand", &arguments)
        .unwrap();
    assert!(reported.status.success(), "{reported:?}");
    assert_success(&produce(&broker.address, &topic, &[], &["mine".to_owned()]));
    // Neither records nor deletions of the source reach it.
    kafka.delete_records(&topic, 0, 10).unwrap();
    let reported = || broker.log().contains("is writable at the target");
    wait_until(PATIENCE, reported).unwrap();
    fill(kafka, &topic, 0, 10);
    assert_eq!(
        batches_of(&broker.address, &topic, 0)[0]
            .header()
            .base_offset,
        0
    );
    assert_eq!(end_of(&broker.address, &topic, 0), 11);
    broker.kill();
    broker.start_again();
    let reported = || broker.log().contains("is writable at the target");
    wait_until(PATIENCE, reported).unwrap();
    assert_eq!(end_of(&broker.address, &topic, 0), 11);
}

#[test]
fn partitions_added_and_records_deleted_at_the_source_are_followed() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    for _ in 0..4 {
        fill(kafka, &topic, 0, 10);
    }
    kafka.delete_records(&topic, 0, 20).unwrap();
    let broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 40);
    let first = batches_of(&broker.address, &topic, 0)[0].clone();
    assert_eq!(
        first.header().base_offset,
        20,
        "it begins where its source does"
    );
    kafka.delete_records(&topic, 0, 30).unwrap();
    kafka.create_partitions(&topic, 2).unwrap();
    fill(kafka, &topic, 1, 10);
    wait_for(&broker, &topic, 1, 10);
    wait_for_start(&broker.address, &topic, 0, 30);
    assert_same(kafka, &broker, &topic, 1);
}

#[test]
fn a_recreated_topic_at_the_source_is_not_appended_to_its_copy() {
    let kafka = kafka();
    let (topic, other) = (topic_of_ten(kafka), topic_of_ten(kafka));
    let broker = mirror_of(kafka, &[&topic, &other]);
    wait_for(&broker, &topic, 0, 10);
    wait_for(&broker, &other, 0, 10);
    kafka.delete_topic(&topic).unwrap();
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka, &topic, 0, 50);
    wait_until(PATIENCE, || {
        broker.log().contains("recreated at the source")
    })
    .unwrap();
    // Other topics are still copied.
    fill(kafka, &other, 0, 10);
    wait_for(&broker, &other, 0, 20);
    assert_eq!(end_of(&broker.address, &topic, 0), 10);
}
