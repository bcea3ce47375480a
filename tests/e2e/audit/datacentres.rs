//! Three datacentres reach HDFS by way of an offline cluster. The audit must name each planted fault, and nothing else.
//!
//! ```text
//!  our producer, twice ────────────────► dc1, Apache Kafka ─► mirror process ─┐  3: the mirror is away
//!  librdkafka with acks=0 ─► proxy ────► dc2 ─────────────────────────────────┼─► offline ─► load ─► HDFS
//!  our producer, and a scripted one ───► dc3 ─────────────────────────────────┘
//!                            1: cut      2: doubles   4: records and counts come late   5: bad records
//! ```
//! An hour is six windows, which the test shortens. The number before a fault is its window.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::Duration;

use broker_client::Producer;
use broker_client::audit::AuditOptions;
use test_support::{Fault, TcpProxy, free_ports, kafka, random_topic};
use tokio::runtime::Runtime;

use super::*;
use crate::harness::{assert_success, pause, spawn};
use crate::mirror::process::Process;
use crate::mirror::{end_of, records_of};

const PARTITIONS: i32 = 2;
/// The records of each producer in each beat.
const BURST: u64 = 20;

/// Sends as many events as each line of its input says. An event's number is its sequence.
const CARELESS: &str = r#"
import sys
from audited_producer import AuditedProducer
proxy, broker, topic, window_ms = sys.argv[1:]
records = {"bootstrap.servers": proxy, "acks": 0, "reconnect.backoff.max.ms": 200, "log_level": 0}
producer, n = AuditedProducer(records, {"bootstrap.servers": broker}, topic, "careless", int(window_ms)), 0
for line in sys.stdin:
    for n in range(n + 1, n + 1 + int(line)):
        producer.send('{"n":%d}' % n)
producer.close()
"#;

/// The sequences of each fault, by cause, tier and host.
type Faults = BTreeMap<[String; 3], BTreeSet<u64>>;

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_faults_of_three_datacentres_are_named_in_short_windows() {
    run(2_000, 1_000, 4);
}

#[test]
#[ignore = "The audit follows three datacentres for eleven minutes, while records are lost, doubled, delayed and \
            rejected. Run: tests/long audit"]
fn long_audit() {
    run(100_000, 20_000, 900);
}

struct World {
    runtime: Runtime,
    /// The brokers and the topic of each datacentre.
    live: [(String, String); 3],
    offline: OurBroker,
    mirror: Process,
    proxy: TcpProxy,
    job: Job,
    window_ms: i64,
    /// Two in dc1, and one in dc3.
    ours: Vec<(Producer, usize)>,
    careless: Child,
    /// The records that each of these has sent.
    sent: u64,
    expected: Faults,
    _brokers: [OurBroker; 2],
}

fn run(window_ms: i64, grace_ms: i64, beats: u32) {
    let mut world = World::start(window_ms, grace_ms);
    // Only an audit that repeats measures delays. On a busy machine it would also find more records late.
    let is_long = beats > 100;
    let watcher = is_long.then(|| {
        world
            .job
            .command("audit")
            .arg("--every=1s")
            .stdout(Stdio::null())
            .spawn()
            .unwrap()
    });
    let past_deadline = |ms: i64| pause_until((ms / window_ms + 1) * window_ms + grace_ms + 1);
    let first_ms = (now_ms() / window_ms + 1) * window_ms;
    for window in 0..6 {
        let start_ms = first_ms + window * window_ms;
        let before = world.sent;
        if window == 3 {
            world.mirror.kill();
        }
        for beat in 0..beats {
            pause_until(start_ms + i64::from(beat) * window_ms / i64::from(beats + 1));
            world.beat(window == 5 && beat == 1, window == 1 && beat == 1);
        }
        let last_ms = now_ms();
        match window {
            2 => world.send_doubles(),
            3 => {
                past_deadline(last_ms);
                world.load_and_audit(&[1, 2]);
                world.mirror.start_again();
                for host in ["web1", "web2"] {
                    world.expect(["late", "source", host], before + 1..=world.sent);
                }
            }
            4 => {
                past_deadline(last_ms);
                world.load_and_audit(&[0, 1, 2]);
                world.scripted("batch/1").send_and_count(last_ms, 1..=30);
                world.expect(["late", "dc3", "batch"], 1..=30);
            }
            _ => {}
        }
        world.load_and_audit(&[0, 1, 2]);
    }
    world.close();
    past_deadline(now_ms());
    let report = world.load_and_audit(&[0, 1, 2]).expect(65).json;
    if let Some(mut watcher) = watcher {
        watcher.kill().unwrap();
        watcher.wait().unwrap();
    }
    world.compare(&report);
    eprintln!(
        "{}",
        String::from_utf8_lossy(&world.job.command("audit").output().unwrap().stdout)
    );
}

fn job_on_hdfs(
    offline: &OurBroker,
    live: &[(String, String); 3],
    window_ms: i64,
    grace_ms: i64,
) -> Job {
    let mut settings = format!(
        "[grouping]\n[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 50\n\
             [audit]\nwindow = '{window_ms}ms'\ngrace = '{grace_ms}ms'\n"
    );
    for (dc, (brokers, _)) in live.iter().enumerate() {
        settings += &format!(
            "[[audit.upstream]]\nname = 'dc{}'\nbrokers = ['{brokers}']\n",
            dc + 1
        );
    }
    let job = with_state(Job::on_hdfs(&offline.address, "TOPICS", &settings));
    job.edit(
        r#"["TOPICS"]"#,
        &format!("{:?}", live.each_ref().map(|(_, topic)| topic)),
    );

    job
}

fn pause_until(ms: i64) {
    pause(Duration::from_millis(
        (ms - now_ms()).try_into().unwrap_or(0),
    ));
}

impl World {
    fn start(window_ms: i64, grace_ms: i64) -> Self {
        let runtime = Runtime::new().unwrap();
        let hidden = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
        let proxy = runtime.block_on(TcpProxy::start(&hidden)).unwrap();
        let listener = format!(
            "[{{name=\"FAR\", listen=\"{hidden}\", advertised=\"{}\"}}]",
            proxy.address()
        );
        let brokers = [
            OurBroker::start_with(&[("LOGFERRY__BROKER__LISTENERS", &listener)]),
            OurBroker::start(),
        ];
        let addresses = [
            kafka().bootstrap(),
            &brokers[0].address,
            &brokers[1].address,
        ];
        let live = [0, 1, 2].map(|dc| {
            (
                addresses[dc].to_owned(),
                random_topic(&format!("dc{}", dc + 1)),
            )
        });
        kafka()
            .create_topic(&live[0].1, PARTITIONS, 1, &[])
            .unwrap();
        brokers[0].create_topic(&live[1].1, 1, &[]);
        brokers[0].create_topic(COUNTS_TOPIC, 1, &[]);
        brokers[1].create_topic(&live[2].1, PARTITIONS, &[]);

        let mirrors = live[1..]
            .iter()
            .map(|(brokers, topic)| format!("{{brokers=[\"{brokers}\"], topics=[\"{topic}\"]}}"));
        let mirrors = format!("[{}]", mirrors.collect::<Vec<_>>().join(","));
        let offline = OurBroker::start_with(&[("LOGFERRY__MIRROR", &mirrors)]);
        let mirror = Process::start(&live[0].0, &offline.address, &[&live[0].1], "");

        let job = job_on_hdfs(&offline, &live, window_ms, grace_ms);
        let ours = [("web1", 0), ("web2", 0), ("web3", 2)].map(|(host, dc)| {
            let mut options = AuditOptions::new(host);
            options.window = Duration::from_millis(window_ms.unsigned_abs());
            let client = runtime.block_on(connect(&live[dc].0));
            (
                runtime
                    .block_on(client.audited_producer(ProducerConfig::default(), options))
                    .unwrap(),
                dc,
            )
        });
        let mut python = examples::python();
        python.args([
            "-c",
            CARELESS,
            &proxy.address().to_string(),
            &live[1].0,
            &live[1].1,
            &window_ms.to_string(),
        ]);
        python.stdin(Stdio::piped());
        Self {
            runtime,
            live,
            offline,
            mirror,
            proxy,
            job,
            window_ms,
            ours: ours.to_vec(),
            careless: spawn(python),
            sent: 0,
            expected: Faults::new(),
            _brokers: brokers,
        }
    }

    /// Lets each producer send a burst. A cut ends the careless producer's connection within its request.
    fn beat(&mut self, has_bad_records: bool, is_cut: bool) {
        let sequences = self.sent + 1..=self.sent + BURST;
        let connections = self.proxy.connections();
        if is_cut {
            self.wait_for_careless();
            self.proxy.set(Fault::CutRequestsAfter(100));
        }
        writeln!(self.careless.stdin.as_mut().unwrap(), "{BURST}").unwrap();
        for (producer, dc) in &self.ours {
            for n in sequences.clone() {
                let value = if has_bad_records && *dc == 2 && n % 7 == 0 {
                    "bad".to_owned()
                } else {
                    json!({"n": n}).to_string()
                };
                let record = ProducerRecord::new(self.live[*dc].1.parse().unwrap(), value);
                self.runtime
                    .block_on(producer.send(record.with_key(n.to_string())))
                    .unwrap();
            }
            self.runtime.block_on(producer.flush()).unwrap();
        }
        self.sent += BURST;
        if has_bad_records {
            self.expect(
                ["rejected", "dataset", "web3"],
                sequences.filter(|n| n % 7 == 0),
            );
        }
        if is_cut {
            wait_until(PATIENCE, || self.proxy.connections() > connections).unwrap();
            self.proxy.set(Fault::None);
        }
    }

    /// Returns the sequences in the careless producer's log, once the last one that it sent is among them.
    fn wait_for_careless(&self) -> BTreeSet<u64> {
        let mut found = BTreeSet::new();
        let has_last = || {
            let records = records_of(&self.live[1].0, &self.live[1].1, 0).into_iter();
            let number = |(_, value): (_, Vec<u8>)| {
                serde_json::from_slice::<Value>(&value).unwrap()["n"].as_u64()
            };
            found = records.filter_map(number).collect();
            found.contains(&self.sent)
        };
        wait_until(PATIENCE, has_last).unwrap();
        found
    }

    fn scripted<'a>(&'a self, name: &'a str) -> Server<'a> {
        let ((brokers, topic), window_ms) = (&self.live[2], self.window_ms);
        Server {
            brokers,
            topic,
            name,
            window_ms,
        }
    }

    fn send_doubles(&mut self) {
        let (server, now_ms) = (self.scripted("retrying/1"), now_ms());
        server.send(now_ms, (1..=40).chain(11..=25));
        server.count(now_ms, 1..=40);
        server.count(now_ms, 1..=40);
        self.expect(["doubled", "dc3", "retrying"], 11..=25);
    }

    fn expect(&mut self, fault: [&str; 3], sequences: impl IntoIterator<Item = u64>) {
        self.expected
            .entry(fault.map(str::to_owned))
            .or_default()
            .extend(sequences);
    }

    /// Waits until the copies of these datacentres are whole, then loads and audits.
    fn load_and_audit(&self, datacentres: &[usize]) -> Loaded {
        self.wait_for_careless();
        for (brokers, topic) in datacentres.iter().map(|dc| &self.live[*dc]) {
            let is_whole = |partition| {
                end_of(brokers, topic, partition) == end_of(&self.offline.address, topic, partition)
            };
            let partitions = if *topic == self.live[1].1 {
                1
            } else {
                PARTITIONS
            };
            wait_until(PATIENCE, || (0..partitions).all(is_whole)).unwrap();
        }
        self.job.load().expect(0);
        audit(&self.job, &[])
    }

    fn close(&mut self) {
        for (producer, _) in std::mem::take(&mut self.ours) {
            self.runtime.block_on(producer.close()).unwrap();
        }
        drop(self.careless.stdin.take());
        assert!(self.careless.wait().unwrap().success());
        let arrived = self.wait_for_careless();
        let lost: Vec<u64> = (1..=self.sent).filter(|n| !arrived.contains(n)).collect();
        assert!(!lost.is_empty(), "the cut lost nothing");
        self.expect(["lost", "dc2", "careless"], lost);
    }

    fn compare(&self, report: &Value) {
        let (mut found, mut rows) = (Faults::new(), 0);
        for (topic, produced) in report["topics"].as_array().unwrap().iter().zip([
            2 * self.sent,
            self.sent,
            self.sent + 70,
        ]) {
            for finding in topic["findings"].as_array().unwrap() {
                let servers = finding["servers"].as_array().unwrap();
                assert!(!servers.is_empty(), "{finding}");
                for named in servers {
                    assert_eq!(named["exact"], true, "{finding}");
                    let key = [&finding["cause"], &finding["tier"], &named["server"]];
                    let key = key
                        .map(|text| text.as_str().unwrap().split('/').next().unwrap().to_owned());
                    let ranges: Vec<[u64; 2]> =
                        serde_json::from_value(named["sequences"].clone()).unwrap();
                    found
                        .entry(key)
                        .or_default()
                        .extend(ranges.iter().flat_map(|[first, last]| *first..=*last));
                }
            }
            let [present, missing, doubled, _, rejected, not_yet] = numbers(topic)[2];
            assert_eq!(
                (&topic["produced"], present + missing + rejected, not_yet),
                (&json!(produced), produced, 0)
            );
            assert_eq!(topic["delays"].as_array().unwrap().len(), 3, "{topic}");
            rows += present + doubled;
        }
        assert_eq!(found, self.expected);
        assert_eq!(
            report["verdicts"],
            json!({"complete": 2, "not_yet": 0, "unproven": 0, "missing": 1})
        );
        assert_success(&self.job.command("verify").output().unwrap());
        assert_eq!(self.job.rows(), rows);
    }
}
