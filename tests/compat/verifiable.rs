//! Runs Kafka's verifiable producer and consumer while the broker is killed. Every acknowledged record must
//! appear exactly once and in order.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use broker_client::protocol::TopicName;
use broker_client::{Client, ClientConfig, FetchOptions, IsolationLevel, OffsetSpec};
use serde_json::Value;
use test_support::{Process, Scratch, kafka, random_topic, wait_until};

use crate::target::Target;

const RECORDS: usize = 20_000;
/// Records per second. The run takes ten seconds plus the broker's downtime.
const THROUGHPUT: &str = "2000";
/// Records per second in a cluster, where the producer must outlast a session timeout for each kill.
const CLUSTER_THROUGHPUT: &str = "250";
const KILLS: usize = 5;
const PATIENCE: Duration = Duration::from_secs(180);

/// The tool does not retry by default. Like most producers, it should continue when the broker returns.
const PRODUCER: &str = "enable.idempotence=true\nretries=2147483647\ndelivery.timeout.ms=120000\n\
     request.timeout.ms=5000\nmax.in.flight.requests.per.connection=5\nreconnect.backoff.max.ms=200\n";

#[test]
#[ignore = "Kafka's verifiable producer and consumer run while the broker is killed. Run: tests/long verifiable"]
fn long_verifiable_ours() {
    check(Target::ours());
}

#[test]
#[ignore = "minutes: tests/long verifiable"]
fn long_verifiable_apache_kafka() {
    check(Target::own_apache_kafka());
}

#[test]
#[ignore = "Kafka's verifiable producer and consumer run while the brokers of a cluster are killed. \
            Run: tests/long cluster_verifiable"]
fn long_cluster_verifiable() {
    check(Target::our_cluster());
}

fn check(mut target: Target) {
    let topic = random_topic("verifiable");
    target.create_topic(&topic, 3);
    let folder = Scratch::new("logferry-verifiable-").unwrap();
    let acknowledged = produce_under_kills(&mut target, &topic, &folder);
    let count: usize = acknowledged.values().map(BTreeMap::len).sum();
    println!("{count} records acknowledged while the broker was killed {KILLS} times");
    assert_eq!(
        count, RECORDS,
        "every record must eventually be acknowledged"
    );

    // The values count up from 0, so they show the order in which the producer wrote.
    let logged = read_log(target.address(), &topic);
    for (partition, records) in &acknowledged {
        let values: Vec<u64> = logged[partition].values().copied().collect();
        assert!(
            values.is_sorted(),
            "partition {partition} is out of order, or holds a record twice"
        );
        let same = logged[partition] == *records;
        assert!(
            same,
            "partition {partition}: the log is not what was acknowledged"
        );
    }
    let consumed = consume(&target, &topic, &folder);
    assert_eq!(
        consumed, acknowledged,
        "consumed records, by partition and offset"
    );
}

/// Offset → value, by partition.
type Records = BTreeMap<i32, BTreeMap<i64, u64>>;

fn produce_under_kills(target: &mut Target, topic: &str, folder: &Scratch) -> Records {
    let settings = folder.path().join("producer.properties");
    std::fs::File::create(&settings)
        .unwrap()
        .write_all(PRODUCER.as_bytes())
        .unwrap();
    let throughput = match target.nodes() {
        1 => THROUGHPUT,
        _ => CLUSTER_THROUGHPUT,
    };
    let mut command = kafka().tool_command("org.apache.kafka.tools.VerifiableProducer");
    command
        .args([
            "--bootstrap-server",
            target.address(),
            "--topic",
            topic,
            "--acks",
            "-1",
        ])
        .args([
            "--max-messages",
            &RECORDS.to_string(),
            "--throughput",
            throughput,
        ])
        .arg("--command-config")
        .arg(settings);
    let producer =
        Process::start("producer", &command, &folder.path().join("producer.log")).unwrap();
    for kill in 1..=KILLS {
        let enough = RECORDS * kill / (KILLS + 1);
        let reached = || named(&producer, "producer_send_success").len() >= enough;
        let reached = wait_until(PATIENCE, reached);
        assert!(
            reached.is_ok(),
            "{enough} records were not acknowledged in {PATIENCE:?}: {}",
            end(&producer)
        );
        target.kill_and_restart(kill);
    }
    let ended = wait_until(PATIENCE, || !producer.is_running());
    assert!(
        ended.is_ok(),
        "the producer does not end: {}",
        end(&producer)
    );
    let errors = named(&producer, "producer_send_error");
    assert!(
        errors.is_empty(),
        "{} errors, the first: {}\n{}",
        errors.len(),
        errors[0],
        target.log()
    );
    let mut records = Records::new();
    for success in named(&producer, "producer_send_success") {
        let (partition, offset, value) = place(&success);
        let before = records.entry(partition).or_default().insert(offset, value);
        assert_eq!(
            before, None,
            "two records acknowledged at {partition}:{offset}"
        );
    }
    records
}

fn consume(target: &Target, topic: &str, folder: &Scratch) -> Records {
    let mut command = kafka().tool_command("org.apache.kafka.tools.VerifiableConsumer");
    command
        .args([
            "--bootstrap-server",
            target.address(),
            "--topic",
            topic,
            "--verbose",
        ])
        .args(["--group-id", "verifiable", "--group-protocol", "classic"])
        .args([
            "--reset-policy",
            "earliest",
            "--max-messages",
            &RECORDS.to_string(),
        ]);
    let consumer =
        Process::start("consumer", &command, &folder.path().join("consumer.log")).unwrap();
    let ended = wait_until(PATIENCE, || !consumer.is_running());
    assert!(
        ended.is_ok(),
        "the consumer does not end: {}",
        end(&consumer)
    );
    let mut records = Records::new();
    let mut newest = BTreeMap::new();
    for record in named(&consumer, "record_data") {
        let (partition, offset, value) = place(&record);
        let before = newest.insert(partition, offset);
        assert!(
            before < Some(offset),
            "partition {partition}: {offset} after {before:?}"
        );
        records.entry(partition).or_default().insert(offset, value);
    }
    records
}

/// Everything in the log, read by our own client.
fn read_log(address: &str, topic: &str) -> Records {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = Client::connect(ClientConfig::new(address)).await.unwrap();
        let topic = TopicName::new(topic).unwrap();
        let isolation = IsolationLevel::ReadUncommitted;
        let ends = client
            .list_offsets(&topic, &[0, 1, 2], OffsetSpec::Latest, isolation)
            .await;
        let mut records = Records::new();
        for (partition, end) in ends.unwrap() {
            let range = 0..end.unwrap().offset;
            let options = FetchOptions::default();
            let mut range = client.fetch_range(topic.clone(), partition, range, options);
            while let Some(batch) = range.next().await.unwrap() {
                let base = batch.batch.header().base_offset;
                let values = batch.batch.records(64 << 20).unwrap();
                for (offset, record) in (base..).zip(&values) {
                    let value = record.unwrap().value.unwrap().to_vec();
                    let value = String::from_utf8(value).unwrap().parse().unwrap();
                    records.entry(partition).or_default().insert(offset, value);
                }
            }
        }
        records
    })
}

/// Returns the events with this name that a tool printed.
fn named(tool: &Process, name: &str) -> Vec<Value> {
    let printed = tool.output().unwrap();
    // The last line may be half written.
    let lines = printed.lines().filter(|line| line.contains(name));
    lines
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

fn place(record: &Value) -> (i32, i64, u64) {
    let number = |key: &str| record[key].as_i64().unwrap();
    let value = record["value"].as_str().unwrap().parse().unwrap();
    (
        i32::try_from(number("partition")).unwrap(),
        number("offset"),
        value,
    )
}

fn end(tool: &Process) -> String {
    test_support::process::tail(&tool.output().unwrap(), 10)
}
