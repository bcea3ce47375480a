//! The mirror's control loop with real brokers: starting, halting and resuming copies, and their settings.

use std::io::{Read, Write};
use std::net::TcpStream;

use broker_client::protocol::ids::TopicName;
use test_support::{Kafka, TestRecords, kafka, random_topic, wait_until};

use crate::harness::{OurBroker, assert_success, now_ms, pause};
use crate::mirror::{
    PATIENCE, assert_same, batches_of, block_on, connect, end_of, fill, mirror_of, range_of,
    topic_of_ten, wait_for,
};

/// A broker that mirrors one topic, with more keys in its table and more settings.
fn mirror_with(kafka: &Kafka, topic: &str, keys: &str, settings: &[(&str, &str)]) -> OurBroker {
    let comma = if keys.is_empty() { "" } else { ", " };
    let section = format!(
        "[{{brokers=[{:?}], topics=[{topic:?}]{comma}{keys}}}]",
        kafka.bootstrap()
    );
    let mut all = vec![("LOGFERRY__MIRROR", section.as_str())];
    all.extend(settings);
    OurBroker::start_with(&all)
}

fn wait_for_log(broker: &OurBroker, words: &str) {
    wait_until(PATIENCE, || broker.log().contains(words))
        .unwrap_or_else(|error| panic!("no `{words}`: {error}\n{}", broker.log()));
}

/// The log start and end offsets of a partition.
fn range(brokers: &str, topic: &str) -> Option<(i64, i64)> {
    let topic = TopicName::new(topic.to_owned()).unwrap();
    block_on(async { range_of(&connect(brokers).await, &topic, 0).await })
}

/// A topic's configuration overrides.
fn own_settings(brokers: &str, topic: &str) -> Vec<(String, String)> {
    let topic = TopicName::new(topic.to_owned()).unwrap();
    let settings = block_on(async { connect(brokers).await.topic_settings(&topic).await });
    let own = settings.unwrap_or_default().into_iter();
    own.filter(|setting| setting.set && setting.name != "logferry.mirror")
        .map(|setting| (setting.name, setting.value.unwrap_or_default()))
        .collect()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

#[test]
fn a_copy_of_a_log_that_begins_inside_a_batch_has_that_batch_and_begins_there() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    fill(kafka, &topic, 0, 10);
    let first = batches_of(kafka.bootstrap(), &topic, 0)[0].clone();
    assert_eq!(first.header().next_offset(), 10, "one batch");
    kafka.delete_records(&topic, 0, 4).unwrap();
    let mut broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 20);
    let is_there = |broker: &OurBroker| range(&broker.address, &topic) == Some((4, 20));
    wait_until(PATIENCE, || is_there(&broker)).unwrap();
    assert_same(kafka, &broker, &topic, 0);
    broker.kill();
    broker.start_again();
    fill(kafka, &topic, 0, 10);
    wait_for(&broker, &topic, 0, 30);
    assert_same(kafka, &broker, &topic, 0);
}

#[test]
fn a_deleted_copy_is_recreated_while_its_mirror_runs() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    let broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 10);
    assert_success(&broker.topics(&["delete", &topic]));
    wait_for(&broker, &topic, 0, 10);
    fill(kafka, &topic, 0, 10);
    wait_for(&broker, &topic, 0, 20);
    assert_same(kafka, &broker, &topic, 0);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_topic_that_is_in_the_way_is_copied_once_it_is_gone() {
    let kafka = kafka();
    let (topic, other) = (random_topic("mirrored"), topic_of_ten(kafka));
    let broker = mirror_of(kafka, &[&topic, &other]);
    broker.create_topic(&topic, 1, &[]);
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    fill(kafka, &topic, 0, 10);
    wait_for_log(&broker, "not a mirror");
    wait_for(&broker, &other, 0, 10);
    assert_eq!(end_of(&broker.address, &topic, 0), 0);
    assert_success(&broker.topics(&["delete", &topic]));
    wait_for(&broker, &topic, 0, 10);
    assert_eq!(
        broker.log().matches("not a mirror").count(),
        1,
        "logged once"
    );
}

#[test]
fn a_topic_of_two_mirrors_is_copied_by_one_and_the_other_says_so() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    let brokers = kafka.bootstrap();
    let section = format!(
        "[{{brokers=[{brokers:?}], topics=[{topic:?}]}}, {{brokers=[{brokers:?}], topics=[\"{topic}*\"]}}]"
    );
    let broker = OurBroker::start_with(&[("LOGFERRY__MIRROR", &section)]);
    wait_for(&broker, &topic, 0, 10);
    wait_for_log(&broker, ", but mirror[");
    fill(kafka, &topic, 0, 10);
    wait_for(&broker, &topic, 0, 20);
    assert_same(kafka, &broker, &topic, 0);
}

#[test]
fn a_partition_without_its_directory_stalls_alone() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    kafka.create_topic(&topic, 2, 1, &[]).unwrap();
    fill(kafka, &topic, 0, 10);
    fill(kafka, &topic, 1, 10);
    let mut broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 10);
    wait_for(&broker, &topic, 1, 10);
    broker.kill();
    let of_first = broker.folder().join("data").join(format!("{topic}-0"));
    std::fs::rename(&of_first, broker.folder().join("set-aside")).unwrap();
    broker.start_again();
    fill(kafka, &topic, 1, 10);
    wait_for(&broker, &topic, 1, 20);
    wait_for_log(&broker, "is offline at the target");
}

#[test]
fn settings_of_the_source_hold_for_the_copy_from_its_making_on() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    let settings = [
        ("max.message.bytes", "5000000"),
        ("retention.ms", "7200000"),
        ("segment.bytes", "1048576"),
        ("compression.type", "gzip"),
        ("min.insync.replicas", "1"),
    ];
    kafka.create_topic(&topic, 1, 1, &settings).unwrap();
    fill(kafka, &topic, 0, 10);
    let broker = mirror_of(kafka, &[&topic]);
    wait_for(&broker, &topic, 0, 10);
    let copied = [
        ("compression.type", "gzip"),
        (
            "logferry.mirror.retention",
            "retention.bytes=-1,retention.ms=7200000",
        ),
        ("max.message.bytes", "5000000"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "1048576"),
    ];
    assert_eq!(own_settings(&broker.address, &topic), pairs(&copied));
    let change = [
        ("max.message.bytes", Some("6000000")),
        ("segment.bytes", None),
    ];
    let name = TopicName::new(topic.clone()).unwrap();
    block_on(async {
        let client = connect(kafka.bootstrap()).await;
        client.alter_topic_config(&name, &change).await.unwrap();
    });
    let changed = pairs(&[
        ("compression.type", "gzip"),
        (
            "logferry.mirror.retention",
            "retention.bytes=-1,retention.ms=7200000",
        ),
        ("max.message.bytes", "6000000"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ]);
    wait_until(PATIENCE, || {
        own_settings(&broker.address, &topic) == changed
    })
    .unwrap();
    let keeps = "follow_log_start=false";
    let broker = mirror_with(kafka, &topic, keeps, &[]);
    wait_for(&broker, &topic, 0, 10);
    let copied = [
        ("compression.type", "gzip"),
        ("max.message.bytes", "6000000"),
        ("retention.ms", "7200000"),
    ];
    assert_eq!(own_settings(&broker.address, &topic), pairs(&copied));
    let broker = mirror_with(kafka, &topic, "sync_configs=false", &[]);
    wait_for(&broker, &topic, 0, 10);
    assert_eq!(own_settings(&broker.address, &topic), []);
}

#[test]
fn limits_of_the_copy_refuse_nothing_that_the_source_has_accepted() {
    let kafka = kafka();
    let topic = random_topic("mirrored");
    let limits = [
        ("max.message.bytes", "5000000"),
        ("message.timestamp.after.max.ms", "864000000"),
    ];
    kafka.create_topic(&topic, 1, 1, &limits).unwrap();
    // These records are larger, older and newer than this broker accepts from a producer.
    let prefix = "x".repeat(900_000);
    let records = TestRecords {
        prefix: &prefix,
        ..TestRecords::default()
    };
    kafka.produce(&topic, 0, &records).unwrap();
    for timestamp_ms in [1_000, now_ms() + 172_800_000] {
        let records = TestRecords {
            timestamp_ms: Some(timestamp_ms),
            ..TestRecords::default()
        };
        kafka.produce(&topic, 0, &records).unwrap();
    }
    let limits = [
        ("LOGFERRY__BROKER__MAX_MESSAGE_BYTES", "\"100KiB\""),
        ("LOGFERRY__BROKER__SEGMENT_BYTES", "\"512KiB\""),
    ];
    let broker = mirror_with(kafka, &topic, "sync_configs=false", &limits);
    wait_for(&broker, &topic, 0, 3);
    assert_same(kafka, &broker, &topic, 0);
}

#[test]
fn a_new_copy_begins_at_a_time() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    pause(std::time::Duration::from_millis(1_100));
    let after = now_ms() / 1_000;
    pause(std::time::Duration::from_millis(1_100));
    fill(kafka, &topic, 0, 10);
    let time = jiff::Timestamp::from_second(after).unwrap();
    let broker = mirror_with(kafka, &topic, &format!("start=\"{time}\""), &[]);
    wait_for(&broker, &topic, 0, 20);
    assert_eq!(range(&broker.address, &topic), Some((10, 20)));
    let broker = mirror_with(kafka, &topic, "start=\"latest\"", &[]);
    wait_until(PATIENCE, || {
        range(&broker.address, &topic) == Some((20, 20))
    })
    .unwrap();
    fill(kafka, &topic, 0, 10);
    wait_for(&broker, &topic, 0, 30);
    assert_eq!(range(&broker.address, &topic), Some((20, 30)));
}

/// Returns the broker's HTTP response for a path.
fn page_text(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: here\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn operators_see_how_far_each_partition_is() {
    let kafka = kafka();
    let topic = topic_of_ten(kafka);
    let port = test_support::free_ports(1).unwrap()[0];
    let (admin, quoted) = (format!("127.0.0.1:{port}"), format!("\"127.0.0.1:{port}\""));
    let settings = [
        ("LOGFERRY__BROKER__ADMIN_LISTEN", quoted.as_str()),
        ("LOGFERRY__BROKER__METRICS_PER_PARTITION", "true"),
    ];
    let broker = mirror_with(kafka, &topic, "", &settings);
    wait_for(&broker, &topic, 0, 10);
    let labels = format!("topic=\"{topic}\"");
    let bytes: usize = batches_of(&broker.address, &topic, 0)
        .iter()
        .map(|batch| batch.bytes().len())
        .sum();
    let expected = [
        format!("broker_mirror_partition_state{{partition=\"0\",state=\"following\",{labels}}} 1"),
        "broker_mirror_partitions{state=\"following\"} 1".to_owned(),
        "broker_mirror_lag_records 0".to_owned(),
        "broker_mirror_lag_seconds 0".to_owned(),
        format!("broker_mirror_partition_lag_records{{partition=\"0\",{labels}}} 0"),
        format!("broker_mirror_partition_lag_seconds{{partition=\"0\",{labels}}} 0"),
        format!("broker_mirror_copied_bytes_total {bytes}"),
    ];
    // A source that stalls for two seconds is reported as lag.
    let shows_all = || {
        let metrics = page_text(&admin, "/metrics");
        expected.iter().all(|line| metrics.contains(line))
    };
    wait_until(PATIENCE, shows_all)
        .unwrap_or_else(|_| panic!("{expected:#?}\nin\n{}", page_text(&admin, "/metrics")));
    let line = format!("{topic}-0 following, 0 records behind");
    wait_until(PATIENCE, || page_text(&admin, "/mirrors").contains(&line)).unwrap();
}
