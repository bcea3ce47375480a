//! The drill of `docs/guides/back-up-a-cluster.md`, with Java's clients and through kills.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use test_support::jars::CONFLUENT_CONSUMER;
use test_support::{Kafka, KafkaOptions, Process};

use super::segment_bytes;
use crate::cluster::{PATIENCE, Site, free_address, printed, start};
use crate::ends;

const PROGRAM: &str = "tests/cli/cluster/backup/Drill.java";
const KILLS: u32 = 10;

/// Runs `Drill.java`, and returns its output.
fn drill(step: &str, site: &Site, registry: &str) -> String {
    let jars = CONFLUENT_CONSUMER.fetch().unwrap();
    let classes = test_support::compile_java_strictly(Path::new(PROGRAM), &jars).unwrap();
    let class_path = format!("{}:{}/*", classes.path().display(), jars.display());
    let mut java = test_support::java(512, &class_path);
    let output = java
        .args(["Drill", step, &site.brokers.concat(), registry])
        .output()
        .unwrap();
    ends(&output, 0, &[]);
    printed(&output)
}

/// Returns the values that each group has yet to read, by group, partition and key. Of a compacted topic, the last one counts.
fn unread(site: &Site, registry: &str) -> BTreeMap<String, Vec<String>> {
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for line in drill("resume", site, registry).lines() {
        let (place, value) = line.split_once('\t').unwrap();
        let of_key = values.entry(place.to_owned()).or_default();
        if place.contains(" compacted") {
            of_key.clear();
        }
        of_key.push(value.to_owned());
    }
    values
}

/// Kills a command ever later, and then lets it end.
fn run_through_kills(site: &Site, line: &str, step: Duration) {
    for kill in 1..=KILLS {
        let log = site.path("killed.log");
        let mut process = Process::start("killed", &site.command(line), &log).unwrap();
        let killed_at = Instant::now() + step * kill;
        site.wait_for(|| Instant::now() >= killed_at);
        assert!(
            process.is_running(),
            "`{line}` has ended before kill {kill}"
        );
        process.kill().unwrap();
    }
    site.ok(line);
}

/// Returns the bytes of the drill's topics in a data directory.
fn topic_bytes(directory: &Path) -> u64 {
    let logs = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let logs = logs.filter(|log| !log.file_name().to_string_lossy().starts_with("__"));
    logs.map(|log| segment_bytes(&log.path())).sum()
}

#[test]
#[ignore = "50 topics and three groups are restored into our broker and into Apache Kafka, through kills. An offline \
            cluster returns with its mirrors and with Kafka Streams. Run: tests/long backup_drill"]
fn long_backup_drill_brings_fifty_topics_and_three_groups_back() {
    let (old, broker, registry) = Site::with_registry();
    drill("fill", &old, &registry);
    old.ok("init * --backup");
    run_through_kills(&old, "load backup.toml --create", Duration::from_millis(25));
    let (expected, old_bytes) = (unread(&old, &registry), topic_bytes(&old.path("data1")));
    let records: usize = expected.values().map(Vec::len).sum();
    assert!(records > 100_000);
    drop(broker);

    let restore = |new: &Site| {
        let line = old.restore_line(new) + " --rate 2MiB";
        run_through_kills(&old, &line, Duration::from_millis(35));
    };
    let compare = |name: &str, new: &Site, registry: &str, data: &Path| {
        let found = unread(new, registry);
        let missed = expected
            .iter()
            .find(|(place, values)| found.get(*place) != Some(values));
        assert_eq!(missed, None, "in {name}");
        let (reread, bytes) = (found.len() - expected.len(), topic_bytes(data));
        println!(
            "{name}: {records} unread records, {reread} read again; {old_bytes} bytes of logs became {bytes}"
        );
        assert!(bytes * 10 <= old_bytes * 12 && reread == 0);
    };

    let (new, mut broker, registry) = Site::with_registry();
    restore(&new);
    broker.terminate(PATIENCE).unwrap();
    let broker = start(new.path("broker1.toml").to_str().unwrap());
    compare("logferry", &new, &registry, &new.path("data1"));
    drop(broker);

    let mut kafka = Kafka::start(&KafkaOptions::default()).unwrap();
    let new = Site::at(kafka.bootstrap());
    restore(&new);
    kafka.restart(0).unwrap();
    let address = free_address();
    let command = new.command(&format!("registry --listen {address}"));
    let _registry = Process::start("registry", &command, &new.path("registry.log")).unwrap();
    let data = kafka.folder().join("node1");
    compare("Apache Kafka", &new, &format!("http://{address}"), &data);
}
