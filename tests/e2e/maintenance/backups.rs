//! Neither `prune` nor `iceberg.keep` takes a live key or a schema from a backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Job, OurBroker, assert_has, assert_success, at_time, files_below, logferry};

const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// A cluster with a compacted topic, the topic of a registry and a topic of events, and its backup.
struct Cluster {
    broker: OurBroker,
    job: Job,
    weeks: u64,
}

impl Cluster {
    /// Gives `users` 100 keys, most of which are never written again.
    fn new(more: &str) -> Self {
        let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
        broker.create_topic("users", 1, &["cleanup.policy=compact"]);
        broker.create_topic("_schemas", 1, &["cleanup.policy=compact"]);
        broker.create_topic("views", 1, &[]);
        broker.add_keyed_to(
            "users",
            0,
            &Vec::from_iter((0..100).map(|key| format!("{key}|first"))),
        );

        let dataset = format!("{}/backup/{{topic}}", dir.path().display());
        let more = format!(
            "# inferred\n[grouping]\n[records]\nformat = 'raw'\ntombstones = 'write'\nbad_times = 'keep'\n[backup]\n{more}"
        );
        Self {
            job: Job::at(dir, &broker.address, &["*", "_schemas"], dataset, &more),
            broker,
            weeks: 0,
        }
    }

    /// Changes a key, deletes another, adds a schema and a view, and loads them. Then all runs grow a week older.
    fn pass_week(&mut self) {
        let week = self.weeks;
        let users = [
            format!("{}|week {week}", week % 3),
            format!("{}|", 99 - week),
        ];
        self.broker.add_keyed_to("users", 0, &users);
        self.broker
            .add_keyed_to("_schemas", 0, &[format!("{week}|schema")]);
        self.broker
            .add_keyed_to("views", 0, &[format!("{week}|view")]);
        self.job.load().expect(0);
        self.weeks += 1;

        let files = files_below(self.job.dir.path());
        for manifest in files.iter().filter(|file| file.ends_with("_manifest.json")) {
            let file = File::open(manifest).unwrap();
            let written: SystemTime = file.metadata().unwrap().modified().unwrap();
            file.set_modified(written - WEEK).unwrap();
        }
    }

    /// Restores the backup, and compares the live keys. Returns their numbers, and that of the views.
    fn restore(&self) -> [usize; 3] {
        let new = OurBroker::start();
        self.job.prints("restore", &["--brokers", &new.address]);
        for topic in ["users", "_schemas"] {
            assert_eq!(
                live_keys(&new, topic),
                live_keys(&self.broker, topic),
                "{topic}"
            );
        }
        ["users", "_schemas", "views"].map(|topic| live_keys(&new, topic).len())
    }
}

fn live_keys(broker: &OurBroker, topic: &str) -> BTreeMap<String, Value> {
    let mut cat = logferry();
    cat.args(["cat", topic, "--output=json", "--brokers", &broker.address]);
    let output = cat.output().unwrap();
    assert_success(&output);

    let records = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let records = records.map(Result::unwrap);
    let mut last = BTreeMap::from_iter(
        records.map(|record| (record["key"].to_string(), record["value"].clone())),
    );
    last.retain(|_, value| !value.is_null());
    last
}

fn prune_weekly(weeks: u64, age: &str) -> [usize; 3] {
    let mut cluster = Cluster::new("");
    for _ in 0..weeks {
        cluster.pass_week();
        cluster.job.prints("prune", &["--older-than", age]);
    }
    cluster.restore()
}

#[test]
fn a_weekly_prune_takes_old_events_but_no_live_key_and_no_schema() {
    assert_eq!(prune_weekly(3, "15d"), [97, 3, 2]);
}

#[test]
#[ignore = "tests/long further"]
fn long_further_backup_is_pruned_every_week_for_a_year() {
    let restored = prune_weekly(52, "30d");
    println!("restored keys, schemas and views: {restored:?}");
    assert_eq!(restored, [48, 52, 4]);
}

#[test]
fn no_other_way_to_prune_takes_a_live_key_and_each_says_why() {
    let mut cluster = Cluster::new("");
    cluster.pass_week();
    cluster.pass_week();
    let users = cluster.job.dataset.replace("{topic}", "users");
    let reason = "users is not pruned, because users is compacted";

    let by_day = cluster
        .job
        .run("prune", &["--before=9000-01-01", "--execute"]);
    assert_has(&by_day.expect(0).stderr, reason);
    let mut without_job = logferry();
    without_job.args(["prune", "--keep-runs=1", "--dataset", &users]);
    assert_has(
        &String::from_utf8_lossy(&without_job.output().unwrap().stderr),
        reason,
    );

    // Until a load has recorded the settings, any topic may be compacted.
    let states = Path::new(&users).join(".logferry/backup.json");
    std::fs::remove_file(states).unwrap();
    let unknown = cluster.job.run("prune", &["--keep-runs=1"]).expect(0);
    assert_has(
        &unknown.stderr,
        "users is not pruned, because it is unknown",
    );
    assert_eq!(cluster.restore(), [98, 2, 0]);
}

#[test]
fn a_table_expires_old_events_but_no_live_key_and_no_schema() {
    let mut cluster = Cluster::new("[iceberg]\nkeep = '30d'\n");
    cluster.pass_week();
    let output = at_time("+40 days", &cluster.job.command("maintain"))
        .output()
        .unwrap();
    assert_success(&output);
    assert_eq!(cluster.restore(), [99, 1, 0]);
    assert_has(
        &String::from_utf8_lossy(&output.stdout),
        "`iceberg.keep` does not apply, because users is compacted",
    );
}

#[test]
fn a_converted_backup_is_known_for_one_before_its_first_load() {
    let mut cluster = Cluster::new("");
    cluster.pass_week();
    cluster.pass_week();
    let old = cluster.job.dataset.clone();
    cluster.job.edit("/backup/", "/copy/");
    cluster
        .job
        .prints("convert", &["--reshape", "--from", &old]);

    let mut prune = logferry();
    prune.args([
        "prune",
        "--keep-runs=1",
        "--dataset",
        &old.replace("/backup/{topic}", "/copy/users"),
    ]);
    assert_success(&prune.output().unwrap());
    assert_eq!(cluster.restore(), [98, 2, 2]);
}
