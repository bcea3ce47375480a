//! Seeded changes of the log under a dataset's position: a recreated topic must stop the load with 66, and nothing else
//! may. At the end the dataset holds every committed record once.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{ProducerConfig, ProducerRecord};
use rustix::process::Signal;
use test_support::{Kafka, KafkaOptions, TransactionEnd, random_topic, wait_until, zookeeper};

use crate::harness::{Job, OurBroker, assert_success, catching, logferry, now_ms, pause, seeds};
use crate::mirror::load::cluster_id;
use crate::mirror::process::Process;
use crate::mirror::{PATIENCE, block_on, connect, end_of};
use crate::rng::Rng;

#[derive(Debug, Clone, Copy)]
enum Change {
    /// The topic is deleted, created and refilled, mostly past the position.
    Recreation,
    /// The job moves from the source to its copy, or back.
    Move,
    /// The same, and the first run after it is rewound.
    RewoundMove,
    /// The copy's broker restarts, and so begins a leader epoch that the source lacks.
    CopyRestart,
    /// Compaction removes the position's record.
    Compaction,
    /// Retention removes all that was loaded.
    Retention,
    Transaction(TransactionEnd),
    /// A load skips the newest offsets.
    Skip,
}

/// Every seed makes all these changes, in its own order.
const CHANGES: [Change; 11] = [
    Change::Recreation,
    Change::Recreation,
    Change::Move,
    Change::Move,
    Change::RewoundMove,
    Change::CopyRestart,
    Change::Compaction,
    Change::Retention,
    Change::Transaction(TransactionEnd::Commit),
    Change::Transaction(TransactionEnd::Abort),
    Change::Skip,
];

const KILL_POINTS: [&str; 4] = [
    "plan.settled",
    "task.done",
    "publish.before",
    "publish.after",
];

const TOPIC_SETTINGS: [&str; 4] = [
    "cleanup.policy=compact,delete",
    "segment.ms=300",
    "min.cleanable.dirty.ratio=0.001",
    "delete.retention.ms=3600000",
];

const QUICK_COMPACTION: (&str, &str) = ("LOGFERRY__BROKER__COMPACTION_INTERVAL", "200ms");

#[test]
fn logs_change_under_a_position_on_our_broker() {
    on_our_broker(0..2);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_logs_change_on_kafka_2_5() {
    on_kafka(Some("2.5.1"), 0..1);
}

#[test]
#[ignore = "Topics are recreated and datasets move between source and copy, on our broker, Kafka 4.3 and Kafka 2.5, \
            under kills, compaction, retention, transactions and skips. Run: tests/long changed_logs [--seeds A..B]"]
fn long_changed_logs() {
    on_our_broker(seeds(0..6));
    on_kafka(None, seeds(0..6));
    on_kafka(Some("2.5.1"), seeds(0..6));
}

fn on_our_broker(seeds: Range<u64>) {
    let broker = OurBroker::start_with(&[QUICK_COMPACTION]);
    campaign("our broker", &broker.address, true, seeds);
}

fn on_kafka(old_version: Option<&'static str>, seeds: Range<u64>) {
    let properties = [
        ("auto.create.topics.enable", "false"),
        ("log.cleaner.backoff.ms", "200"),
    ];
    let options = KafkaOptions {
        properties: properties
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..KafkaOptions::default()
    };
    let kafka = match old_version {
        Some(version) => Kafka::start_old(version, &options),
        None => Kafka::start(&options),
    };
    let name = format!("Kafka {}", old_version.unwrap_or("4.3"));
    campaign(
        &name,
        kafka.unwrap().bootstrap(),
        old_version.is_none(),
        seeds,
    );
}

fn campaign(name: &str, source: &str, has_topic_ids: bool, seeds: Range<u64>) {
    let mut failed = Vec::new();
    for seed in seeds {
        match catching(|| Scene::start(source, has_topic_ids, seed).play()) {
            Ok(summary) => eprintln!("{name}, seed {seed}: {summary}"),
            Err(panic) => {
                eprintln!("{name}, seed {seed} FAILED: {panic}");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "seeds that failed on {name}: {failed:?}");
}

/// A topic, its copy, and a dataset that is loaded from one of them.
struct Scene {
    rng: Rng,
    topic: String,
    source: String,
    copy: OurBroker,
    /// `None` if the source has no topic ids. The mirror needs those, so the test then writes to both sides.
    mirror: Option<Process>,
    job: Job,
    reads_copy: bool,
    /// The end of both logs.
    end: i64,
    /// The number of the next record, which is its `n` and usually its key.
    next: u64,
    /// The records that the dataset must hold.
    expected: BTreeSet<u64>,
    /// The records that were deleted with their topic while a killed load held them.
    excused: BTreeSet<u64>,
    loads: u64,
    stops: u64,
}

impl Scene {
    fn start(source: &str, has_topic_ids: bool, seed: u64) -> Self {
        let topic = random_topic("changed");
        let chroot = format!("{}/{topic}", zookeeper().address());
        let cluster =
            format!("{{zookeeper={chroot:?}, replication_factor=1, offsets_partitions=1}}");
        let copy =
            OurBroker::start_with(&[("LOGFERRY__BROKER__CLUSTER", &cluster), QUICK_COMPACTION]);
        block_on(connect(&copy.address));
        let scene = Self {
            rng: Rng(seed),
            job: Job::new(source, &topic, "[engine]\nlease_timeout = '1s'\n"),
            mirror: has_topic_ids.then(|| Process::start(source, &copy.address, &[&topic], "")),
            source: source.to_owned(),
            topic,
            copy,
            reads_copy: false,
            end: 0,
            next: 0,
            expected: BTreeSet::new(),
            excused: BTreeSet::new(),
            loads: 0,
            stops: 0,
        };
        scene.job.edit("[source]\n", "[source]\n# continues\n");
        scene.create_topic();
        scene
    }

    fn play(mut self) -> String {
        self.append_some();
        self.catch_up();
        let mut left = CHANGES.to_vec();
        while !left.is_empty() {
            let index = self.rng.below(left.len() as u64);
            let change = left.swap_remove(usize::try_from(index).unwrap());
            eprintln!("{} at offset {}: {change:?}", self.topic, self.end);
            self.apply(change);
            self.catch_up();
        }
        self.job.verify();
        let rows: Vec<[u64; 1]> = serde_json::from_value(self.job.select("n")).unwrap();
        let found: BTreeSet<u64> = rows.iter().map(|[n]| *n).collect();
        assert_eq!(found.len(), rows.len(), "records were doubled");
        assert_eq!(&found - &self.excused, &self.expected - &self.excused);
        format!(
            "{} records once each, {} loads, {} stops with 66",
            found.len(),
            self.loads,
            self.stops
        )
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Recreation => self.recreate(),
            Change::Move => {
                self.maybe_kill_a_load();
                self.move_job();
                self.append_some();
            }
            Change::RewoundMove => self.move_and_rewind(),
            Change::CopyRestart => self.restart_copy(),
            Change::Compaction => self.compact(),
            Change::Retention => {
                for brokers in self.written() {
                    let deleted = block_on(async {
                        connect(&brokers)
                            .await
                            .delete_records(&self.name(), 0, -1)
                            .await
                    });
                    assert_eq!(deleted.unwrap(), self.end);
                }
                self.maybe_kill_a_load();
            }
            Change::Transaction(end) => {
                self.write(None, 4, Some(end));
                if self.mirror.is_none() {
                    // Each side has written a marker of its own, which a position must not end with.
                    self.append_some();
                }
            }
            Change::Skip => {
                self.append_some();
                let from = self.end;
                for skipped in self.write(None, 3, None) {
                    self.expected.remove(&skipped);
                }
                let offsets = format!("{}-0@{from}..{}", self.topic, self.end);
                self.loads += 1;
                self.job.load_with(&["--skip", &offsets]).expect(0);
            }
        }
    }

    /// Loads until nothing is left. Every load must succeed.
    fn catch_up(&mut self) {
        for _ in 0..5 {
            self.loads += 1;
            if self.job.load().expect(0).json["outcome"] == "nothing" {
                return;
            }
        }
        panic!("the loads do not catch up");
    }

    /// Returns the records that a killed load leaves behind, if the seed wants one.
    fn maybe_kill_a_load(&mut self) -> Range<u64> {
        if self.rng.chance(50) {
            return 0..0;
        }
        let records = self.append_some();
        let point = self.rng.pick(&KILL_POINTS);
        eprintln!("  a load is killed at {point}");
        assert!(
            !self
                .job
                .load_killed_at(&format!("{point}=return(kill)"))
                .status
                .success()
        );
        records
    }

    fn recreate(&mut self) {
        let pending = self.maybe_kill_a_load();
        self.excused.extend(pending);
        let position = self.job.status()["partitions"][0]["end"].as_u64().unwrap();
        let refill = if self.rng.chance(70) {
            self.end.unsigned_abs() + 3
        } else {
            position / 2
        };
        if let Some(mirror) = &mut self.mirror {
            mirror.kill();
        }
        for brokers in [&self.source, &self.copy.address] {
            block_on(async { connect(brokers).await.delete_topic(&self.name()).await }).unwrap();
        }
        self.end = 0;
        self.create_topic();
        if let Some(mirror) = &mut self.mirror {
            mirror.start_again();
        }
        self.write(None, refill.max(1), None);
        // A resumed run may first publish what it had read from the old topic.
        let first = self.job.load();
        assert!(matches!(first.code, 0 | 66), "{}", first.stderr);
        self.job.load().expect(66);
        self.job.load_with(&["--accept-gap"]).expect(0);
        self.loads += 3;
        self.stops += 1;
    }

    fn move_job(&mut self) {
        let from = self.read().to_owned();
        self.reads_copy = !self.reads_copy;
        self.job.edit(&from, self.read());
        let text = std::fs::read_to_string(&self.job.file).unwrap();
        let line = text.lines().find(|line| line.ends_with("# continues"));
        let continues = format!("continues_cluster = '{}' # continues", cluster_id(&from));
        self.job.edit(line.unwrap(), &continues);
    }

    fn move_and_rewind(&mut self) {
        let kept = self.job.runs().to_string();
        self.move_job();
        self.append_some();
        self.catch_up();
        self.job.prints("rewind", &["--to", &kept]);
    }

    fn restart_copy(&mut self) {
        self.copy.signal(Signal::TERM);
        assert_eq!(self.copy.exit_code(), Some(0));
        self.copy.start_again();
        self.wait_for_both_logs();
        self.append_some();
    }

    /// Supersedes the last record that was loaded, and waits until the job's cluster has removed it.
    fn compact(&mut self) {
        let last = self.append_some().end - 1;
        self.catch_up();
        self.write(Some(last), 1, None);
        let is_removed = || {
            // Only closed segments are compacted, and a later record closes the one before.
            pause(Duration::from_millis(400));
            self.write(None, 1, None);
            let mut cat = logferry();
            let printed = cat
                .args(["cat", "--brokers", self.read(), &self.topic])
                .output()
                .unwrap();
            assert_success(&printed);
            !String::from_utf8_lossy(&printed.stdout).contains(&format!("\"n\":{last},"))
        };
        wait_until(Duration::from_secs(120), is_removed).unwrap();
    }

    fn name(&self) -> TopicName {
        self.topic.parse().unwrap()
    }

    /// The brokers that the job reads.
    fn read(&self) -> &str {
        if self.reads_copy {
            &self.copy.address
        } else {
            &self.source
        }
    }

    /// The brokers that the test writes to.
    fn written(&self) -> Vec<String> {
        let copy = self.mirror.is_none().then(|| self.copy.address.clone());
        copy.into_iter().chain([self.source.clone()]).collect()
    }

    fn create_topic(&self) {
        for brokers in self.written() {
            let mut create = logferry();
            create.args([
                "topics",
                "--brokers",
                &brokers,
                "create",
                &self.topic,
                "--partitions=1",
            ]);
            create.args(TOPIC_SETTINGS.map(|setting| format!("--config={setting}")));
            // Kafka refuses the name until it has deleted the old topic.
            wait_until(PATIENCE, || create.output().unwrap().status.success()).unwrap();
            wait_until(PATIENCE, || end_of(&brokers, &self.topic, 0) == 0).unwrap();
        }
    }

    fn append_some(&mut self) -> Range<u64> {
        let count = 2 + self.rng.below(20);
        self.write(None, count, None)
    }

    /// Writes records, waits until both logs have them, and returns their numbers.
    fn write(&mut self, key: Option<u64>, count: u64, end: Option<TransactionEnd>) -> Range<u64> {
        let (numbers, time) = (self.next..self.next + count, now_ms());
        let record = |n: u64| {
            ProducerRecord::new(self.name(), format!(r#"{{"n":{n},"ts":{time}}}"#))
                .with_key(key.unwrap_or(n).to_string())
                .with_timestamp_ms(time)
        };
        for brokers in self.written() {
            block_on(send(&brokers, numbers.clone().map(record), end)).unwrap();
        }
        if !matches!(end, Some(TransactionEnd::Abort)) {
            self.expected.extend(numbers.clone());
        }
        self.next = numbers.end;
        self.end += count.cast_signed() + i64::from(end.is_some());
        self.wait_for_both_logs();
        numbers
    }

    fn wait_for_both_logs(&self) {
        for brokers in [&self.source, &self.copy.address] {
            let has_all = || end_of(brokers, &self.topic, 0) == self.end;
            wait_until(PATIENCE, has_all).unwrap_or_else(|error| {
                let log = self.mirror.as_ref().map(Process::log).unwrap_or_default();
                panic!(
                    "{brokers} does not reach offset {}: {error}\n{log}",
                    self.end
                )
            });
        }
    }
}

/// Sends records, in a transaction if it has an `end`.
async fn send(
    brokers: &str,
    records: impl Iterator<Item = ProducerRecord>,
    end: Option<TransactionEnd>,
) -> broker_client::Result<()> {
    let (client, config) = (connect(brokers).await, ProducerConfig::default());
    let transaction = match end {
        Some(_) => Some(
            client
                .transaction(&random_topic("id"), PATIENCE, config.clone())
                .await?,
        ),
        None => None,
    };
    let producer = match &transaction {
        Some(transaction) => transaction.producer().clone(),
        None => client.producer(config)?,
    };
    for record in records {
        drop(producer.send(record).await?);
    }
    producer.flush().await?;
    match (transaction, end) {
        (Some(transaction), Some(TransactionEnd::Abort)) => transaction.abort().await,
        (Some(transaction), _) => transaction.commit().await,
        (None, _) => producer.close().await,
    }
}
