//! One topic name in several datacentres, whose copies have different names.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use test_support::{Kafka, KafkaOptions, random_topic, zookeeper};

use super::sites::{Right, WITH_ACLS, open_up, restrict};
use super::*;
use crate::datacentres::{blocks_of, renaming, run};
use crate::harness::{assert_has, assert_success, catching, list, pause, seeds, spawn};
use crate::mirror::load::cluster_id;
use crate::mirror::process::Process;
use crate::mirror::{end_of, wait_for};
use crate::rng::Rng;

/// Returns each topic's name and verdict, and the tier of its first finding.
fn verdicts(report: &Loaded) -> Value {
    let topics = report.json["topics"].as_array().unwrap().iter();
    let tier = |topic: &Value| match topic["verdict"] == "complete" {
        true => Value::Null,
        false => topic["findings"][0]["tier"].clone(),
    };
    topics
        .map(|topic| json!([topic["topic"], topic["verdict"], tier(topic)]))
        .collect()
}

#[test]
fn the_files_of_the_manual_load_and_audit_two_datacentres_through_an_outage() {
    let (dc1, mut dc2, offline) = (broker_with(&[]), broker_with(&[]), OurBroker::start());
    let job = job(&dc1, "");
    let warehouse = job.dataset.clone();
    let words = [
        ("dc1:9092", &*dc1.address),
        ("dc2:9092", &dc2.address),
        ("offline:9092", &offline.address),
        ("hdfs:///warehouse", &warehouse),
    ];
    let [mirrors, job_file, _failback] = blocks_of("reference/datacentres", "toml", &words)
        .try_into()
        .unwrap();
    // The dataset begins before there is an offline cluster.
    Server::new(&dc1, "web/1").send_and_count(*PAST_MS, 1..=3);
    job.edit("/dataset'", "/dataset/t'");
    job.load().expect(0);
    std::fs::write(
        &job.file,
        job_file.replace("[output]", "retry_deadline = '3s'\n[output]"),
    )
    .unwrap();

    Server::new(&dc2, "web/1").send_and_count(*PAST_MS - 24 * HOUR_MS, 1..=4);
    dc2.kill();
    let mut mirror = Process::of(&mirrors);
    wait_for(&offline, "dc1.t", 0, 3);
    assert_eq!(job.load().expect(0).rows(), 0);
    assert_eq!(
        verdicts(&audit(&job, &[]).expect(69)),
        json!([["dc1.t", "complete", null]])
    );
    mirror.kill();
    dc2.start_again();
    wait_for(&dc2, "t", 0, 4);
    assert_eq!(
        verdicts(&audit(&job, &[]).expect(76))[1],
        json!(["dc2.t", "not_yet", "source"])
    );
    mirror.start_again();
    wait_for(&offline, "dc2.t", 0, 4);
    assert_eq!(job.load().expect(0).rows(), 4);
    assert_eq!(
        (list(warehouse.as_ref()), job.rows()),
        (vec!["t".to_owned()], 7)
    );
    job.edit("\"*logferry.audit\", ", "");
    assert_eq!(audit(&job, &[]).expect(0).json["produced"], 7);

    Server::new(&dc2, "web/2").count(*PAST_MS, 1..=2);
    let lost = || verdicts(&audit(&job, &["--grace=0s"]))[1] == json!(["dc2.t", "missing", "dc2"]);
    wait_until(PATIENCE, lost).unwrap();
}

#[test]
fn a_promoted_copy_is_audited_with_and_without_its_datacentre() {
    let (mut dc1, offline) = (broker_with(&[]), broker_with(&[]));
    let (source, copy) = (&dc1.address.clone(), &offline.address);
    let upstream = format!(
        "[grouping]\n[audit]\ngrace = '0s'\n[[audit.upstream]]\nname = 'dc1'\nbrokers = ['{source}']\nrename = 'dc1.{{topic}}'\n"
    );
    let job = with_state(Job::new(copy, "dc1.t", &upstream));
    server(source, "web/1").send_and_count(*PAST_MS, 1..=5);
    let mirror = Process::of(&renaming(source, copy, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 5);
    wait_for(&offline, &format!("dc1.{COUNTS_TOPIC}"), 0, 1);
    drop(mirror);
    server(source, "web/2").send_and_count(*PAST_MS, 1..=3);
    job.load().expect(0);
    audit(&job, &[]).expect(76);

    // Other records take the offsets of those that were not copied.
    run(&format!("logferry mirror promote dc1.t --brokers {copy}"));
    Server {
        topic: "dc1.t",
        ..server(copy, "web/3")
    }
    .send_and_count(*PAST_MS + HOUR_MS, 1..=4);
    job.load().expect(0);
    assert_eq!(
        verdicts(&audit(&job, &[])),
        json!([["dc1.t", "missing", "source"]])
    );

    dc1.kill();
    job.edit("name = 'dc1'", "name = 'dc1'\nlost = true");
    let fresh = format!("--state={}/fresh", job.dir.path().display());
    assert_eq!(audit(&job, &[&fresh]).expect(0).json["produced"], 9);
    audit(&job, &[]).expect(65);

    dc1.start_again();
    wait_for(&dc1, "t", 0, 8);
    job.edit("lost = true", "");
    run(&format!(
        "logferry mirror recover dc1.t --brokers {copy} --source {source}"
    ));
    job.load().expect(0);
    assert_eq!(audit(&job, &[]).expect(0).json["produced"], 12);
}

#[test]
fn a_promoted_copy_is_not_complete_without_the_right_or_the_cluster_that_would_tell() {
    let (mut live, offline) = (broker_with(&[]), OurBroker::start_with(WITH_ACLS));
    let (source, copy) = (&live.address.clone(), &offline.address);
    let upstream = format!(
        "[grouping]\n[audit]\ngrace = '0s'\n[[audit.upstream]]\nname = 'live'\nbrokers = ['{source}']\n"
    );
    offline.create_topic(COUNTS_TOPIC, 1, &["retention.ms=-1"]);
    let job = with_state(Job::new(copy, "t", &upstream));
    job.edit("[output]", "retry_deadline = '2s'\n[output]");
    server(source, "web/1").send_and_count(*PAST_MS, 1..=5);
    let mirror = Process::start(source, copy, &["t"], "");
    wait_for(&offline, "t", 0, 5);
    drop(mirror);
    job.load().expect(0);
    restrict(&offline, "t", &[Right::Read]);
    audit(&job, &[]).expect(0);
    open_up(&offline, "t");

    server(source, "web/2").send_and_count(*PAST_MS, 1..=3);
    run(&format!("logferry mirror promote t --brokers {copy}"));
    server(copy, "web/3").send_and_count(*PAST_MS + HOUR_MS, 1..=4);
    job.load().expect(0);
    restrict(&offline, "t", &[Right::Read]);
    let lacks_right = || assert_has(&audit(&job, &[]).json.to_string(), "needs DescribeConfigs");
    lacks_right();
    // A record that cannot be compared is no sign of agreement.
    let segment = live.folder().join(format!("data/t-0/{:020}.log", 0));
    let intact = std::fs::read(&segment).unwrap();
    std::fs::write(&segment, [&intact[..intact.len() - 2], b"??"].concat()).unwrap();
    lacks_right();
    std::fs::write(&segment, intact).unwrap();
    open_up(&offline, "t");
    audit(&job, &[]).expect(65);
    live.kill();
    assert!(
        audit(&job, &[]).json["topics"]
            .to_string()
            .contains("live cannot be read")
    );
}

const FAULTS: usize = 100;
const NAMES: [&str; 3] = ["dc1", "dc2", "dc3"];

#[test]
#[ignore = "Kafka 2.5, Kafka 4.3 and our broker feed one dataset through a cluster of three, under 100 kills and \
            pauses and with transactional producers. Run: tests/long three_datacentres [--seeds A..B]"]
fn long_three_datacentres() {
    seeds(0..1).for_each(|seed| Deployment::start().survive(seed));
}

/// Kafka 2.5, Kafka 4.3 and our broker, mirrored into a cluster of three and loaded into HDFS.
struct Deployment {
    kafkas: [Kafka; 2],
    ours: OurBroker,
    sources: [String; 3],
    offline: [OurBroker; 3],
    mirrors: [Process; 3],
    job: Job,
}

impl Deployment {
    fn start() -> Self {
        let options = KafkaOptions::default();
        let kafkas =
            [Kafka::start_old("2.5.1", &options), Kafka::start(&options)].map(Result::unwrap);
        for (kafka, topic) in kafkas
            .iter()
            .flat_map(|kafka| [(kafka, "t"), (kafka, COUNTS_TOPIC)])
        {
            kafka.create_topic(topic, 1, 1, &[]).unwrap();
        }
        let ours = broker_with(&[]);
        let sources =
            [kafkas[0].bootstrap(), kafkas[1].bootstrap(), &ours.address].map(str::to_owned);
        let cluster = format!(
            "{{zookeeper=\"{}/{}\"}}",
            zookeeper().address(),
            random_topic("offline")
        );
        let offline = ["1", "2", "3"].map(|id| {
            OurBroker::start_with(&[
                ("LOGFERRY__BROKER__CLUSTER", &cluster),
                ("LOGFERRY__BROKER__NODE_ID", id),
            ])
        });
        let target = &offline[0].address;
        let mirrors = [0, 1, 2].map(|at| {
            Process::of(&renaming(
                &sources[at],
                target,
                &format!("{}.{{topic}}", NAMES[at]),
            ))
        });
        let (mut names, mut upstream) = (String::new(), String::new());
        for (name, source) in NAMES.iter().zip(&sources) {
            names += &format!("'{}' = '{name}'\n", cluster_id(source));
            upstream += &format!(
                "[[audit.upstream]]\nname = '{name}'\nbrokers = ['{source}']\nrename = '{name}.{{topic}}'\n"
            );
            wait_for(&offline[0], &format!("{name}.t"), 0, 0);
        }
        let more = format!(
            "[grouping]\n[engine]\nlease_timeout = '2s'\n[source.cluster_names]\n{names}{upstream}"
        );
        let job = with_state(Job::on_hdfs(target, "*.t", &more));
        Self {
            kafkas,
            ours,
            sources,
            offline,
            mirrors,
            job,
        }
    }

    fn survive(mut self, seed: u64) {
        let (sources, stop, mut rng) = (self.sources.clone(), AtomicBool::new(false), Rng(seed));
        let committed = std::thread::scope(|scope| {
            let producers = sources
                .each_ref()
                .map(|source| scope.spawn(|| transact(source, &stop)));
            let disturbed = catching(|| (0..FAULTS).for_each(|_| self.load_during_fault(&mut rng)));
            stop.store(true, Ordering::Relaxed);
            disturbed.unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
            producers.map(|producer| producer.join().unwrap())
        });
        let mut expected = BTreeSet::new();
        for ((name, source), last) in NAMES.iter().zip(&sources).zip(committed) {
            server(source, "web/1").count(*PAST_MS, 1..=last);
            wait_for(
                &self.offline[0],
                &format!("{name}.t"),
                0,
                end_of(source, "t", 0),
            );
            expected.extend((1..=last).map(|n| ((*name).to_owned(), n)));
        }
        self.job.load().expect(0);
        assert!(self.rows().iter().eq(&expected), "seed {seed}");
        audit(&self.job, &[]).expect(0);

        server(&sources[1], "web/2").count(*PAST_MS, 1..=3);
        let planted = json!([
            ["dc1.t", "complete", null],
            ["dc2.t", "missing", "dc2"],
            ["dc3.t", "complete", null]
        ]);
        assert_eq!(verdicts(&audit(&self.job, &["--grace=0s"])), planted);
        eprintln!(
            "seed {seed}: {FAULTS} faults, {} runs, {committed:?} records, each once",
            self.job.runs()
        );
    }

    fn load_during_fault(&mut self, rng: &mut Rng) {
        let mut load = spawn(self.job.load_command(&[]));
        pause(Duration::from_millis(rng.below(300)));
        let (at, length) = (rng.pick(&[0, 1, 2]), Duration::from_millis(rng.below(2000)));
        let suspend = |pid| {
            test_support::process::send(pid, Signal::STOP).unwrap();
            pause(length);
            test_support::process::send(pid, Signal::CONT).unwrap();
        };
        let restart = |broker: &mut OurBroker| {
            broker.kill();
            pause(length);
            broker.start_again();
        };
        match rng.below(6) {
            0 => {
                self.mirrors[at].kill();
                self.mirrors[at].start_again();
            }
            1 => suspend(self.mirrors[at].child.id()),
            2 => restart(&mut self.offline[at]),
            3 => restart(&mut self.ours),
            4 => suspend(self.kafkas[at % 2].pid(0).unwrap()),
            _ => load.kill().unwrap(),
        }
        let ended = crate::harness::wait(load, 3 * PATIENCE);
        if !matches!(ended.status.code(), None | Some(69 | 75 | 76)) {
            assert_success(&ended);
        }
    }

    /// Returns each row's datacentre and number as `DuckDB` finds them, sorted.
    fn rows(&self) -> Vec<(String, u64)> {
        let local = Job::new("unused", "t", "");
        test_support::hdfs()
            .dfs(&["-get", &self.job.dataset, &local.dataset])
            .unwrap();
        let mut rows: Vec<_> = serde_json::from_value(local.select("_cluster, n")).unwrap();
        rows.sort();
        rows
    }
}

const fn server<'a>(brokers: &'a str, name: &'a str) -> Server<'a> {
    Server {
        brokers,
        topic: "t",
        name,
        window_ms: WINDOW_MS,
    }
}

/// Produces transactions until `stop`, and aborts every third. Returns the last committed sequence.
fn transact(brokers: &str, stop: &AtomicBool) -> u64 {
    block_on(async {
        let (client, web, mut committed) = (connect(brokers).await, server(brokers, "web/1"), 0);
        for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let transaction =
                client.transaction("web", Duration::from_secs(300), ProducerConfig::default());
            let transaction = transaction.await.unwrap();
            for n in committed + 1..=committed + 20 {
                transaction
                    .producer()
                    .send(web.record(*PAST_MS, n, format!(r#"{{"n":{n}}}"#)))
                    .await
                    .unwrap();
            }
            transaction.producer().flush().await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
            if round % 3 == 2 {
                transaction.abort().await.unwrap();
            } else {
                transaction.commit().await.unwrap();
                committed += 20;
            }
        }
        committed
    })
}
