//! Several live datacentres, one offline cluster, and a load into HDFS every minute, all at the same time.
//!
//! ```text
//!  producer ─► Apache Kafka ─┐                       ┌─► consumer: measures latency
//!  producer ─► logferry ─────┼─► mirrors in a broker ┤
//!  producer ─► logferry ─────┘                       └─► load ─► HDFS: every record once, per source
//! ```
//! Latency is printed but not asserted, because it is meaningful only on an idle machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::{FetchOptions, ProducerConfig, ProducerRecord};
use tempfile::TempDir;
use test_support::{kafka, random_topic, wait_until};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::broker::kills::spawn;
use crate::harness::{Job, OurBroker, now_ms, pause};
use crate::mirror::{PATIENCE, connect, end_of};

const PARTITIONS: i32 = 2;
/// Records per source and tick, for 2,000 per second.
const BURST: u64 = 20;
const BEAT: Duration = Duration::from_millis(10);

#[test]
fn three_datacentres_reach_hdfs_by_way_of_an_offline_cluster() {
    run(Duration::from_secs(12), Duration::from_secs(4));
}

#[test]
#[ignore = "Three datacentres are mirrored into one cluster and loaded into HDFS for ten minutes. \
            Run: tests/long offline_cluster"]
fn long_offline_cluster() {
    run(Duration::from_secs(600), Duration::from_secs(60));
}

/// A datacentre.
#[derive(Debug, Clone)]
struct Source {
    brokers: String,
    topic: TopicName,
    codec: Compression,
}

fn run(lasts: Duration, load_every: Duration) {
    let ours = [OurBroker::start(), OurBroker::start()];
    let sources = sources(&ours);
    let offline = offline_cluster(&sources);
    let job = job(&offline, &sources);
    let runtime = Runtime::new().unwrap();
    let entered = runtime.enter();
    let begin = Instant::now();
    let consumers = sources.iter().flat_map(|source| {
        let consume = |partition| {
            spawn(consume(
                offline.address.clone(),
                source.topic.clone(),
                partition,
            ))
        };
        (0..PARTITIONS).map(consume)
    });
    let consumers: Vec<JoinHandle<Vec<Late>>> = consumers.collect();
    let producers = sources.iter().cloned();
    let producers: Vec<JoinHandle<u64>> = producers
        .map(|source| spawn(produce(source, begin + lasts)))
        .collect();
    drop(entered);

    let mut loads = 0;
    while begin.elapsed() < lasts {
        loads += 1;
        pause((load_every * loads).saturating_sub(begin.elapsed()));
        job.load().expect(0);
    }
    let mut sent = BTreeMap::new();
    for (source, producer) in sources.iter().zip(producers) {
        let records = runtime.block_on(producer).unwrap();
        wait_for(&offline, source, i64::try_from(records).unwrap());
        sent.insert(source.topic.to_string(), (records, records));
    }
    job.load().expect(0);
    assert_eq!(
        in_hdfs(&job),
        sent,
        "records, and numbers of records, by topic"
    );
    eprintln!("{} loads, each record once: {sent:?}", loads + 1);
    let late = consumers
        .into_iter()
        .flat_map(|consumer| runtime.block_on(consumer).unwrap());
    eprintln!(
        "from producer to offline consumer: {}",
        in_words(late.collect())
    );
}

/// One Apache Kafka, and two clusters of ours.
fn sources(ours: &[OurBroker; 2]) -> [Source; 3] {
    let kafka = kafka();
    let [one, other] = ours;
    let live = [
        (kafka.bootstrap(), Compression::None),
        (one.address.as_str(), Compression::Lz4),
        (other.address.as_str(), Compression::Zstd),
    ];
    let sources = live.map(|(brokers, codec)| Source {
        brokers: brokers.to_owned(),
        topic: TopicName::new(random_topic("live")).unwrap(),
        codec,
    });
    let [first, second, third] = &sources;
    kafka
        .create_topic(first.topic.as_str(), PARTITIONS, 1, &[])
        .unwrap();
    one.create_topic(second.topic.as_str(), PARTITIONS, &[]);
    other.create_topic(third.topic.as_str(), PARTITIONS, &[]);
    sources
}

/// Starts a broker that mirrors all sources, and waits until copying has begun.
fn offline_cluster(sources: &[Source]) -> OurBroker {
    let mirror = |Source { brokers, topic, .. }: &Source| {
        format!("{{brokers=[{brokers:?}], topics=[\"{topic}\"]}}")
    };
    let mirrors: Vec<String> = sources.iter().map(mirror).collect();
    let mirrors = format!("[{}]", mirrors.join(","));
    let offline = OurBroker::start_with(&[("LOGFERRY__MIRROR", &mirrors)]);
    for source in sources {
        wait_for(&offline, source, 0);
    }
    offline
}

/// Waits until a copy holds `records` records.
fn wait_for(offline: &OurBroker, source: &Source, records: i64) {
    let end = |partition| end_of(&offline.address, source.topic.as_str(), partition);
    let there = || {
        let ends: Vec<i64> = (0..PARTITIONS).map(end).collect();
        ends.iter().all(|end| *end >= 0) && ends.iter().sum::<i64>() >= records
    };
    wait_until(PATIENCE, there)
        .unwrap_or_else(|error| panic!("{source:?}: {error}\n{}", offline.log()));
}

/// Sends numbered 1 KB records until `end`. Returns their count once all are acknowledged.
async fn produce(source: Source, end: Instant) -> u64 {
    let config = ProducerConfig {
        compression: source.codec,
        linger: BEAT,
        ..ProducerConfig::default()
    };
    let producer = connect(&source.brokers).await.producer(config).unwrap();
    let mut beats = tokio::time::interval(BEAT);
    let mut sent = 0;
    while Instant::now() < end {
        beats.tick().await;
        for _ in 0..BURST {
            let (now, rest) = (now_ms(), "some words of a log line ".repeat(38));
            let value = format!(r#"{{"n":{sent},"ts":{now},"name":"{rest}"}}"#);
            let partition = i32::try_from(sent % PARTITIONS.unsigned_abs() as u64).unwrap();
            let record = ProducerRecord::new(source.topic.clone(), value);
            let record = record.with_partition(partition).with_timestamp_ms(now);
            producer.send(record).await.unwrap();
            sent += 1;
        }
    }
    // Fails if any record has failed.
    producer.flush().await.unwrap();
    sent
}

/// An upper bound on latency in milliseconds, and the number of records that it applies to.
type Late = (i64, u64);

/// Reads a partition until it has been idle for a while.
async fn consume(brokers: String, topic: TopicName, partition: i32) -> Vec<Late> {
    let client = connect(&brokers).await;
    let options = FetchOptions::default();
    let mut range = client.fetch_range(topic, partition, 0..i64::MAX, options);
    let mut late = Vec::new();
    while let Ok(next) = tokio::time::timeout(Duration::from_secs(10), range.next()).await {
        let fetched = next.unwrap().unwrap();
        let header = fetched.batch.header();
        let records = u64::from(header.records_count.unsigned_abs());
        // Its first record is its oldest.
        late.push((now_ms() - header.base_timestamp, records));
    }
    late
}

fn in_words(mut late: Vec<Late>) -> String {
    late.sort_unstable();
    let all: u64 = late.iter().map(|(_, records)| records).sum();
    let within = |share: u64| {
        let mut left = all * share / 1_000;
        let last = late.iter().find(|(_, records)| {
            let is_last = *records >= left;
            left = left.saturating_sub(*records);
            is_last
        });
        last.map_or(-1, |(ms, _)| *ms)
    };
    let [p50, p99, p999] = [500, 990, 999].map(within);
    let most = late.last().map_or(-1, |(ms, _)| *ms);
    format!("{all} records, p50 {p50} ms, p99 {p99} ms, p99.9 {p999} ms, most {most} ms")
}

/// Loads all topics into one dataset.
fn job(offline: &OurBroker, sources: &[Source]) -> Job {
    let hdfs = test_support::hdfs();
    let dataset = format!("{}/{}", hdfs.uri(), random_topic("offline"));
    let topics: Vec<&str> = sources.iter().map(|source| source.topic.as_str()).collect();
    let mut job = Job::at(
        TempDir::new().unwrap(),
        &offline.address,
        &topics,
        dataset,
        "",
    );
    job.set("HADOOP_CONF_DIR", hdfs.conf_dir().to_str().unwrap());
    job
}

/// The number of rows and of distinct record numbers per topic.
fn in_hdfs(job: &Job) -> BTreeMap<String, (u64, u64)> {
    let program = "
import sys, glob, json, collections, pyarrow.parquet as pq
rows, numbers = collections.Counter(), collections.defaultdict(set)
for f in glob.glob(sys.argv[1] + '/run=*/**/part-*.parquet', recursive=True):
    t = pq.ParquetFile(f).read(columns=['_topic', 'n'])
    for topic, n in zip(t['_topic'].to_pylist(), t['n'].to_pylist()):
        rows[topic] += 1
        numbers[topic].add(n)
print(json.dumps({topic: (rows[topic], len(numbers[topic])) for topic in rows}))
";
    job.verify();
    let here = TempDir::new().unwrap();
    let folder = here.path().join("dataset");
    let folder = folder.to_str().unwrap();
    test_support::hdfs()
        .dfs(&["-get", &job.dataset, folder])
        .unwrap();
    let printed = test_support::python().run(program, &[folder]).unwrap();
    serde_json::from_str(&printed).unwrap()
}
