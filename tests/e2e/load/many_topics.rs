//! Patterns, new topics, and datasets side by side of which some fail.

use std::fs;
use std::path::Path;
use std::time::Instant;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Job, Loaded, OurBroker, assert_has, assert_success, events, list};

/// A job with one local dataset per topic.
fn job_of(broker: &OurBroker, topics: &[&str], more: &str) -> Job {
    let dir = TempDir::new().unwrap();
    let dataset = format!("{}/raw_{{topic}}/data", dir.path().display());
    Job::at(dir, &broker.address, topics, dataset, more)
}

fn with_client(broker: &OurBroker, act: impl AsyncFnOnce(Client)) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        act(Client::connect(ClientConfig::new(&broker.address))
            .await
            .unwrap())
        .await;
    });
}

/// Creates topics with one partition and `records` events each.
fn fill(broker: &OurBroker, topics: &[impl AsRef<str>], records: u64) {
    with_client(broker, async |client| {
        let producer = client.producer(ProducerConfig::default()).unwrap();
        for topic in topics {
            let topic: TopicName = topic.as_ref().parse().unwrap();
            client.create_topic(&topic, 1, 1, &[]).await.unwrap();
            for event in events(0, records, 100_000) {
                drop(
                    producer
                        .send(ProducerRecord::new(topic.clone(), event))
                        .await
                        .unwrap(),
                );
            }
        }
        producer.flush().await.unwrap();
    });
}

/// Runs a command with `--json`, and returns its lines too.
pub(crate) fn json_lines(job: &Job, command: &str, more: &[&str]) -> (Loaded, Vec<Value>) {
    let output = job
        .command(command)
        .arg("--json")
        .args(more)
        .output()
        .unwrap();
    let lines = String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    (Loaded::from(output), lines)
}

#[test]
fn patterns_find_new_topics_and_the_datasets_of_deleted_ones() {
    let broker = OurBroker::start();
    fill(
        &broker,
        &[
            "events.a",
            "events.test",
            "eventsXb",
            "web.clicks",
            "web_clicks",
            "dc1",
            "dc12",
        ],
        3,
    );
    let job = job_of(&broker, &["web.clicks", "events.*", "dc?"], "");
    job.edit("[output]", "exclude = ['*.test']\n[output]");
    let datasets = || {
        list(job.dir.path())
            .into_iter()
            .filter(|name| name != "job.toml")
            .collect::<Vec<_>>()
    };

    json_lines(&job, "load", &[])
        .0
        .expect(2)
        .says(&["--create"]);
    assert_eq!(datasets(), [""; 0]);
    let (load, lines) = json_lines(&job, "load", &["--create"]);
    assert_has(
        &load.expect(0).stderr,
        "3 datasets: 3 published, 0 with nothing to do, 0 failed; 9 rows",
    );
    assert_eq!(
        lines[0]["dataset"],
        job.dataset.replace("{topic}", "web.clicks")
    );
    assert_eq!(datasets(), ["raw_dc1", "raw_events.a", "raw_web.clicks"]);

    fill(&broker, &["events.new"], 2);
    assert_success(&broker.topics(&["delete", "events.a"]));
    assert_has(
        &job.prints("status", &["--max-lag", "2", "--max-age", "1h"]),
        "OK: 3 datasets within the limits | lag=2",
    );
    let load = json_lines(&job, "load", &[]).0.expect(0);
    assert_has(
        &load.stderr,
        "3 datasets: 1 published, 2 with nothing to do, 0 failed; 2 rows",
    );

    let named = job.dir.path().join("raw_web.clicks");
    fs::rename(&named, job.dir.path().join("moved")).unwrap();
    json_lines(&job, "load", &[])
        .0
        .expect(2)
        .says(&["no dataset at", "raw_web.clicks"]);
    fs::rename(job.dir.path().join("moved"), named).unwrap();

    drop(broker);
    json_lines(&job, "files", &["--since-run", "0"])
        .0
        .expect(2)
        .says(&["--topic"]);
    let files = json_lines(
        &job,
        "files",
        &["--since-run", "0", "--topic", "events.new"],
    )
    .1;
    assert_eq!((files.len(), &files[0]["rows"]), (1, &Value::from(2)));
    let (verify, reports) = json_lines(&job, "verify", &[]);
    verify.expect(0);
    let rows: Vec<_> = reports
        .iter()
        .map(|report| report["counts"]["rows"].as_u64().unwrap())
        .collect();
    assert_eq!(rows, [3, 3, 3, 2]);
}

#[test]
fn topics_of_a_pattern_share_a_dataset_and_a_new_one_starts_at_its_beginning() {
    let broker = OurBroker::start();
    fill(&broker, &["a1", "a2"], 3);
    let job = Job::new(&broker.address, "a*", "");
    assert_eq!(job.load().expect(0).rows(), 6);
    fill(&broker, &["a3"], 4);
    assert_eq!(job.status()["partitions"][2]["lag"], 4);
    assert_eq!(job.load().expect(0).rows(), 4);
    assert_eq!(job.rows(), 10);
    job.edit("[output]", "start = 'latest'\n[output]");
    job.load().expect(2).says(&["would skip the first records"]);
}

#[test]
fn an_empty_topic_waits_for_the_records_that_give_its_columns() {
    let broker = OurBroker::start();
    fill(&broker, &["a1"], 3);
    fill(&broker, &["a2"], 0);
    let job = job_of(&broker, &["a*"], "# inferred\n[grouping]\n");
    assert_has(
        &job.load().expect(0).stderr,
        "1 published, 1 with nothing to do",
    );
    assert_has(
        &job.prints("check", &[]),
        "raw_a2/data is created once its topic has records",
    );
    broker.produce("a2", 0, &events(0, 2, 10));
    assert_eq!(json_lines(&job, "load", &[]).1[1]["rows"], 2);
}

#[test]
fn a_pattern_that_matches_nothing_fails_the_job_but_not_the_other_topics() {
    let broker = OurBroker::start();
    fill(&broker, &["a1"], 3);
    let job = job_of(&broker, &["a*", "evnts.*"], "");
    let (load, lines) = json_lines(&job, "load", &["--create"]);
    load.expect(2)
        .says(&["the pattern `evnts.*` selects no topic"]);
    assert_eq!((lines.len(), &lines[0]["rows"]), (1, &Value::from(3)));
    job.edit("evnts.*", "^a[0-9]*");
    job.load().expect(2).says(&["not a valid topic pattern"]);
}

/// Loads `count` topics, of which five are broken in different ways.
fn five_broken_among(count: usize, records: u64) -> (OurBroker, Vec<String>) {
    let broker = OurBroker::start();
    let topics: Vec<String> = (0..count).map(|n| format!("t{n:04}")).collect();
    fill(&broker, &topics, records);
    let job = job_of(&broker, &["t000?"], "");
    job.edit(
        "[output]",
        "exclude = ['t0000', 't0003', 't0005', 't0006', 't0007', 't0008', 't0009']\n[output]",
    );
    json_lines(&job, "load", &["--create"]).0.expect(0);
    job.edit("t000?", "t*");
    job.edit("exclude =", "# exclude =");
    let dataset = |topic: &str| job.dataset.replace("{topic}", topic);

    broker.produce("t0000", 0, &["not JSON".to_owned()]);
    assert_success(&broker.topics(&["delete", "t0001"]));
    fill(&broker, &["t0001"], 1);
    fs::write(
        Path::new(&dataset("t0002")).join("run=000001/_manifest.json"),
        "{",
    )
    .unwrap();
    fs::write(job.dir.path().join("raw_t0003"), "a file in the way").unwrap();
    broker.produce("t0004", 0, &events(0, 5, 10));
    with_client(&broker, async |client| {
        let end = i64::try_from(records).unwrap() + 2;
        client
            .delete_records(&"t0004".parse().unwrap(), 0, end)
            .await
            .unwrap();
    });

    let started = Instant::now();
    let (load, lines) = json_lines(&job, "load", &[]);
    println!(
        "{count} topics of {records} records by one pattern: {:?}",
        started.elapsed()
    );
    let load = load.expect(1);
    let exits: Vec<_> = lines
        .iter()
        .map(|line| line["exit"].as_u64().unwrap())
        .collect();
    assert_eq!(exits, [vec![65, 66, 1, 1, 66], vec![0; count - 5]].concat());
    let (good, rows) = (count - 5, (count as u64 - 5) * records);
    let summary = format!(
        "{count} datasets: {good} published, 0 with nothing to do, 5 failed; {rows} rows\n"
    );
    assert!(load.stderr.ends_with(&summary), "{}", load.stderr);
    for topic in &topics[..5] {
        assert_has(
            &load.stderr,
            &format!("error: cannot load {}", dataset(topic)),
        );
    }
    job.edit(
        "# exclude =",
        "exclude = ['t0000', 't0001', 't0002', 't0003', 't0004'] #",
    );
    let (verify, reports) = json_lines(&job, "verify", &[]);
    verify.expect(0);
    assert_eq!(
        reports
            .iter()
            .map(|report| report["counts"]["rows"].as_u64().unwrap())
            .sum::<u64>(),
        rows
    );
    (broker, topics)
}

#[test]
fn broken_topics_hold_up_no_other() {
    five_broken_among(30, 10);
}

#[test]
#[ignore = "One pattern loads 200 and 1,000 topics, of which five are broken, timed beside single loads. \
            Run: tests/long topics"]
fn long_topics() {
    let (broker, topics) = five_broken_among(200, 1_000);
    let started = Instant::now();
    for topic in &topics {
        Job::new(&broker.address, topic, "").load();
    }
    println!("the same as 200 single loads: {:?}", started.elapsed());
    five_broken_among(1_000, 10);
}

#[test]
fn topics_of_one_shape_share_their_settings_and_a_deleted_topic_holds_up_nothing() {
    let broker = OurBroker::start();
    let timed = serde_json::json!({"timestamp": crate::harness::now_ms()});
    for number in 0..12 {
        let topic = format!("app.{number}");
        broker.create_topic(&topic, 1, &[]);
        broker.produce(&topic, 0, &vec![timed.to_string(); 20]);
    }
    fill(&broker, &["app.other"], 20);

    let job = Job::from_init(&broker.address, "app.*", &[]);
    let text = fs::read_to_string(&job.file).unwrap();
    let entries = text.lines().filter(|line| line.ends_with(".grouping]"));
    assert_eq!(
        Vec::from_iter(entries),
        [
            r#"[overrides."like app.0".grouping]"#,
            r#"[overrides."app.other".grouping]"#
        ]
    );
    job.load().expect(0);

    for topic in ["app.3", "app.other"] {
        assert_success(&broker.topics(&["delete", topic]));
    }
    fill(&broker, &["app.new"], 20);
    job.load().expect(0);
    job.prints("status", &["--max-age=1h"]);
    let newest = job.run("history", &["--topic=app.new"]).expect(0);
    assert_eq!(newest.json["counts"]["rows"], 20);

    // A topic's own entry adds to the one that lists it.
    let own = "[overrides.'app.5'.limits]\nmax_offsets_per_partition = 1";
    job.edit(
        "[overrides.\"like app.0\"]",
        &format!("{own}\n[overrides.\"like app.0\"]"),
    );
    broker.produce("app.5", 0, &events(0, 2, 100));
    assert_eq!(job.load_with(&["--topic=app.5"]).rows(), 1);

    // A name that has never had a dataset is still taken for a mistake.
    job.edit("\"app.other\"", "\"app.othr\"");
    job.load().expect(2).says(&["selects no topic"]);
}
