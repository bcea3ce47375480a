//! The audit, from producers to datasets.
//!
//! | module | what it shows |
//! |---|---|
//! | `datasets` | the verdict follows loads, rejects, gaps, skips, rewinds and prunes; `wait`; text and metrics |
//! | `producers` | wrong clocks, kills, invalid counts, marks in fields, a clock change |
//! | `faults` | logs that are rewritten, clusters that are down or unrelated, damaged state, wrong arguments |
//! | `evidence` | counts and records that are forbidden, unreadable, late, rolled back or compacted |
//! | `property` | seeded sequences of those: complete means loaded, and the state changes no verdict |
//! | `agreement` | SQL, `files`, `status`, `history` and the audit see the same rows |
//! | `datacentres` | three live clusters to HDFS, with planted loss, doubles, delays and rejects |
//! | `renamed` | one topic name in several datacentres, also under faults |
//! | `examples` | the producers in Java, Python and Go |
//! | `page` | the web page in Chromium |

mod agreement;
mod datacentres;
mod datasets;
mod evidence;
mod examples;
mod faults;
mod older_records;
mod page;
mod producers;
mod property;
mod renamed;
mod settled;
pub(crate) mod sites;

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::LazyLock;

use broker_client::audit::{COUNTS_TOPIC, SEQUENCE_HEADER, SERVER_HEADER};
use broker_client::{ProducerConfig, ProducerRecord};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::wait_until;

use crate::harness::{Job, Loaded, OurBroker, at_time, logferry, now_ms};
use crate::mirror::{PATIENCE, block_on, connect};

const HOUR_MS: i64 = 3_600_000;
const WINDOW_MS: i64 = 600_000;

/// The start of an hour that ended long enough ago for every deadline.
static PAST_MS: LazyLock<i64> = LazyLock::new(|| (now_ms() / HOUR_MS - 5) * HOUR_MS);

/// Starts a broker with the topic `t` of one partition, and a topic for counts that keeps the producers' timestamps.
fn broker_with(settings: &[(&str, &str)]) -> OurBroker {
    broker_with_partitions(1, settings)
}

fn broker_with_partitions(partitions: i32, settings: &[(&str, &str)]) -> OurBroker {
    let broker = OurBroker::start_with(settings);
    for (topic, partitions) in [("t", partitions), (COUNTS_TOPIC, 1)] {
        broker.create_topic(topic, partitions, &["retention.ms=-1"]);
    }
    broker
}

/// Returns a job over `t` that groups by the record timestamp, with its audit's state in its own directory.
fn job(broker: &OurBroker, more: &str) -> Job {
    let grouping = if more.contains("[grouping]") {
        ""
    } else {
        "[grouping]\n"
    };
    with_state(Job::new(&broker.address, "t", &format!("{grouping}{more}")))
}

fn with_state(mut job: Job) -> Job {
    let state = job.dir.path().join("state");
    job.set("XDG_STATE_HOME", state.to_str().unwrap());
    job
}

/// A producer that sends whatever the test says, to partition 0.
struct Server<'a> {
    brokers: &'a str,
    topic: &'a str,
    name: &'a str,
    window_ms: i64,
}

impl<'a> Server<'a> {
    const fn new(broker: &'a OurBroker, name: &'a str) -> Self {
        Self {
            brokers: broker.address.as_str(),
            topic: "t",
            name,
            window_ms: WINDOW_MS,
        }
    }

    fn record(&self, time_ms: i64, sequence: u64, value: String) -> ProducerRecord {
        ProducerRecord::new(self.topic.parse().unwrap(), value)
            .with_partition(0)
            .with_timestamp_ms(time_ms)
            .with_header(SERVER_HEADER, Some(self.name.to_owned().into()))
            .with_header(SEQUENCE_HEADER, Some(sequence.to_string().into()))
    }

    /// Sends an event for each sequence.
    fn send(&self, time_ms: i64, sequences: impl IntoIterator<Item = u64>) {
        let event = |n| self.record(time_ms, n, format!(r#"{{"n":{n},"ts":{time_ms}}}"#));
        send(self.brokers, sequences.into_iter().map(event).collect());
    }

    /// Returns a closing count for the window of `time_ms`.
    fn count_of(&self, time_ms: i64, sequences: RangeInclusive<u64>) -> Value {
        let start_ms = time_ms / self.window_ms * self.window_ms;
        json!({
            "topic": self.topic, "server": self.name, "window_start_ms": start_ms,
            "window_end_ms": start_ms + self.window_ms, "first_sequence": sequences.start(),
            "last_sequence": sequences.end(), "count": sequences.count(), "closing": true,
        })
    }

    /// Sends that count.
    fn count(&self, time_ms: i64, sequences: RangeInclusive<u64>) {
        self.send_count(time_ms, &self.count_of(time_ms, sequences));
    }

    fn send_count(&self, time_ms: i64, count: &Value) {
        let record = ProducerRecord::new(COUNTS_TOPIC.parse().unwrap(), count.to_string());
        let record = record.with_key(self.name.to_owned());
        send(self.brokers, vec![record.with_timestamp_ms(time_ms)]);
    }

    fn send_and_count(&self, time_ms: i64, sequences: RangeInclusive<u64>) {
        self.send(time_ms, sequences.clone());
        self.count(time_ms, sequences);
    }
}

fn send(brokers: &str, records: Vec<ProducerRecord>) {
    block_on(async {
        let producer = connect(brokers)
            .await
            .producer(ProducerConfig::default())
            .unwrap();
        for record in records {
            producer.send(record).await.unwrap();
        }
        producer.close().await.unwrap();
    });
}

fn delete_records(broker: &OurBroker, before: i64) {
    delete_records_of(&broker.address, "t", before);
}

pub(crate) fn delete_records_of(brokers: &str, topic: &str, before: i64) {
    block_on(async {
        let client = connect(brokers).await;
        client
            .delete_records(&topic.parse().unwrap(), 0, before)
            .await
            .unwrap();
    });
}

fn audit(job: &Job, more: &[&str]) -> Loaded {
    Loaded::from(
        job.command("audit")
            .arg("--json")
            .args(more)
            .output()
            .unwrap(),
    )
}

/// Returns each finding of the first topic as `cause tier records server:sequences`.
fn findings(audit: &Loaded) -> Vec<String> {
    let brief = |finding: &Value| {
        let [cause, tier] = ["cause", "tier"].map(|key| finding[key].as_str().unwrap());
        let mut text = format!("{cause} {tier} {}", finding["records"]);
        for named in finding["servers"].as_array().unwrap() {
            let host = named["server"].as_str().unwrap().split('/').next().unwrap();
            text += &format!(" {host}:{}", named["sequences"]);
        }
        text
    };
    let findings = audit.json["topics"][0]["findings"].as_array();
    findings
        .unwrap_or_else(|| panic!("{}", audit.stderr))
        .iter()
        .map(brief)
        .collect()
}

/// Returns present, missing, doubled, late, rejected and not yet, for each tier of a topic, an hour or a window.
fn numbers(span: &Value) -> Vec<[u64; 6]> {
    let keys = [
        "present", "missing", "doubled", "late", "rejected", "not_yet",
    ];
    let tiers = span["tiers"].as_array().unwrap().iter();
    tiers
        .map(|tier| keys.map(|key| tier[key].as_u64().unwrap()))
        .collect()
}

/// Returns an hour of UTC as its directory.
fn directory(hour_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(hour_ms).unwrap();
    time.strftime("dt=%Y-%m-%d/hour=%H").to_string()
}

/// Waits until a topic with windows of one second is complete, and asserts the number of its records.
fn complete(brokers: &str, topic: &str, records: u64) {
    let state = TempDir::new().unwrap();
    let audit = || {
        let mut audit = logferry();
        audit.args([
            "audit",
            topic,
            "--brokers",
            brokers,
            "--json",
            "--window=1s",
            "--grace=1s",
        ]);
        Loaded::from(audit.arg("--state").arg(state.path()).output().unwrap())
    };
    drop(wait_until(PATIENCE, || audit().code != 76));
    let topic = &audit().expect(0).json["topics"][0];
    assert_eq!(topic["produced"], records);
    assert_eq!(numbers(topic), [[records, 0, 0, 0, 0, 0]]);
}
