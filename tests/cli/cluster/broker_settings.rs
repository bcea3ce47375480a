//! The settings of brokers and the codec of a topic, compared with Apache Kafka's.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use test_support::{Kafka, KafkaOptions, Process, compile_java_strictly, java, kafka, releases};

use super::{PATIENCE, Site, new_cluster, printed, start};
use crate::write;

const SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cli/cluster/broker_settings/Settings.java"
);

/// Each default of topics, with one value for the cluster and another for the broker.
const DEFAULTS: [(&str, [&str; 2]); 26] = [
    ("compression.gzip.level", ["2", "3"]),
    ("compression.lz4.level", ["2", "3"]),
    ("compression.type", ["zstd", "lz4"]),
    ("compression.zstd.level", ["2", "4"]),
    ("log.cleaner.delete.retention.ms", ["2000", "3000"]),
    ("log.cleaner.max.compaction.lag.ms", ["200000", "300000"]),
    ("log.cleaner.min.cleanable.ratio", ["0.2", "0.3"]),
    ("log.cleaner.min.compaction.lag.ms", ["2000", "3000"]),
    ("log.cleanup.policy", ["compact", "compact,delete"]),
    ("log.flush.interval.messages", ["2000", "3000"]),
    ("log.flush.interval.ms", ["2000", "3000"]),
    ("log.index.interval.bytes", ["2000", "3000"]),
    ("log.index.size.max.bytes", ["2000", "3000"]),
    ("log.local.retention.bytes", ["2000", "3000"]),
    ("log.local.retention.ms", ["2000", "3000"]),
    ("log.message.timestamp.after.max.ms", ["2000", "3000"]),
    ("log.message.timestamp.before.max.ms", ["2000", "3000"]),
    (
        "log.message.timestamp.type",
        ["LogAppendTime", "CreateTime"],
    ),
    ("log.preallocate", ["true", "false"]),
    ("log.retention.bytes", ["200000", "300000"]),
    ("log.retention.ms", ["200000", "300000"]),
    ("log.roll.jitter.ms", ["2000", "3000"]),
    ("log.roll.ms", ["200000", "300000"]),
    ("log.segment.bytes", ["2000000", "3000000"]),
    ("log.segment.delete.delay.ms", ["2000", "3000"]),
    ("message.max.bytes", ["2000000", "3000000"]),
];

fn steps() -> String {
    let set = |which: usize| {
        DEFAULTS
            .map(|(name, values)| format!("{name}={}", values[which]))
            .join(" ")
    };
    let names = DEFAULTS.map(|(name, _)| name).join(" ");
    [
        "cluster SET min.insync.replicas=1".to_owned(),
        format!("cluster SET {}", set(0)),
        format!("broker SET {}", set(1)),
        "topic SET retention.ms=400000 compression.type=gzip min.insync.replicas=3".to_owned(),
        "cluster SET min.insync.replicas=2 unclean.leader.election.enable=true".to_owned(),
        "broker SET leader.replication.throttled.rate=1000 follower.replication.throttled.rate=2000".to_owned(),
        "broker SET min.insync.replicas=3".to_owned(),
        "cluster SET log.retention.ms=500000 log.segment.bytes=soon".to_owned(),
        "cluster SET log.retention.ms=500000 log.cleanup.policy=shred".to_owned(),
        "broker SET log.retention.ms=500000 log.dirs=/elsewhere".to_owned(),
        "broker SET leader.replication.throttled.rate=-5".to_owned(),
        format!("broker DELETE {names} leader.replication.throttled.rate follower.replication.throttled.rate"),
        "topic APPEND cleanup.policy=delete".to_owned(),
        "topic DELETE retention.ms compression.type min.insync.replicas cleanup.policy".to_owned(),
        format!("cluster DELETE {names} unclean.leader.election.enable"),
    ]
    .join("\n")
}

/// Returns the value, source and synonyms by step, resource and name.
fn described(
    kafka: &Kafka,
    classes: &Path,
    arguments: [&str; 2],
) -> BTreeMap<Vec<String>, Vec<String>> {
    let class_path = format!("{}:{}/*", classes.display(), kafka.jars().display());
    let output = java(128, &class_path)
        .arg("Settings")
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let split = |line: &str| {
        let mut columns = line.split('\t').map(str::to_owned);
        (columns.by_ref().take(3).collect(), columns.collect())
    };
    printed(&output)
        .lines()
        .filter(|line| line.contains('\t'))
        .map(split)
        .collect()
}

#[test]
#[ignore = "Settings and compression behave as in Apache Kafka, and an earlier release opens what was stored. \
            Run: tests/long broker_settings"]
fn long_broker_settings_are_described_as_kafka_describes_them() {
    let kafka = Kafka::start(&KafkaOptions::default()).unwrap();
    let site = Site::new(1);
    let _broker = start(&site.file(1, "retention_age = '0s'"));
    let classes = compile_java_strictly(Path::new(SOURCE), kafka.jars()).unwrap();
    let file = write(site.dir.path(), "steps", steps());
    let [of_kafka, ours] = [kafka.bootstrap(), &site.brokers[0]]
        .map(|address| described(&kafka, classes.path(), [address, &file]));

    let mut compared = 0;
    let mut differences = Vec::new();
    for (key, found) in ours
        .iter()
        .filter(|(key, _)| !key[2].starts_with("logferry."))
    {
        // The two configuration files differ, and so does a broker's value that was not set at run time.
        let expected = of_kafka.get(key);
        let is_fixed = |columns: &Vec<String>| !columns[1].starts_with("DYNAMIC");
        if key[1] == "broker" && is_fixed(found) && expected.is_none_or(is_fixed) {
            continue;
        }
        compared += 1;
        if expected != Some(found) {
            differences.push(format!("{key:?}: {found:?}, but Kafka has {expected:?}"));
        }
    }
    let is_missing = |key: &&Vec<String>| key[1] != "broker" && !ours.contains_key(*key);
    differences.extend(
        of_kafka
            .keys()
            .filter(is_missing)
            .map(|key| format!("{key:?} is missing")),
    );
    println!("{compared} descriptions compared");
    assert!(
        compared > 500 && differences.is_empty(),
        "{}",
        differences.join("\n")
    );
}

fn log_bytes(partition: &Path) -> u64 {
    let files = std::fs::read_dir(partition).unwrap().map(Result::unwrap);
    let segments = files.filter(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "log")
    });
    segments.map(|file| file.metadata().unwrap().len()).sum()
}

#[test]
#[ignore = "compares with Kafka: tests/long broker_settings"]
fn long_broker_settings_compress_a_log_as_well_as_kafka() {
    let kafka = Kafka::start(&KafkaOptions::default()).unwrap();
    kafka
        .create_topic("packed", 1, 1, &[("compression.type", "zstd")])
        .unwrap();
    let site = Site::new(1);
    let _broker = start(&site.file(1, ""));
    site.wait_for(|| {
        site.run("topics create packed --partitions 1")
            .status
            .success()
    });
    site.ok("topics config packed --set compression.type=zstd");

    let view = |n: u64| {
        json!({"n": n, "page": format!("/article/{}", n * n % 997), "agent": "Mozilla/5.0 (X11; Linux x86_64)"}).to_string()
    };
    let lines = Vec::from_iter((0..100_000).map(view)).join("\n");
    let file = write(site.dir.path(), "views", &lines);
    for address in [kafka.bootstrap(), &site.brokers[0]] {
        let mut kcat = Command::new("kcat");
        kcat.args([
            "-P",
            "-b",
            address,
            "-t",
            "packed",
            "-l",
            &file,
            "-Xbatch.num.messages=500",
            "-Xlinger.ms=1000",
        ]);
        assert!(kcat.status().unwrap().success());
    }

    site.holds("packed", 100_000);
    let ours = log_bytes(&site.path("data1/packed-0"));
    let of_kafka = log_bytes(&kafka.folder().join("node1/packed-0"));
    println!(
        "{} bytes of values take {ours} bytes here and {of_kafka} in Kafka",
        lines.len()
    );
    assert!(ours * 10 <= of_kafka * 12);
}

#[test]
#[ignore = "builds an earlier release once: tests/long broker_settings"]
fn long_broker_settings_wait_for_the_end_of_a_rolling_upgrade() {
    let site = Site::new(2);
    let cluster = new_cluster();
    let files = [1, 2].map(|id| site.file(id, &cluster));
    let _upgraded = start(&files[0]);
    let mut earlier = Command::new(releases::binary(releases::V0_10).unwrap());
    earlier.args(["broker", "--config", &files[1]]);
    let mut earlier = Process::start("earlier", &earlier, &site.path("earlier.log")).unwrap();
    site.wait_for(|| {
        site.run("topics create both --replication-factor 2")
            .status
            .success()
    });

    let alter = || {
        let mut tool = kafka().tool_command("kafka.admin.ConfigCommand");
        tool.args([
            "--bootstrap-server",
            &site.brokers[0],
            "--entity-type",
            "brokers",
            "--entity-name",
            "1",
        ]);
        tool.args(["--alter", "--add-config", "log.retention.ms=5000"])
            .output()
            .unwrap()
    };
    let refused = format!("{:?}", alter());
    assert!(
        refused.contains("broker 2 runs a release before 0.11.0"),
        "{refused}"
    );

    earlier.terminate(PATIENCE).unwrap();
    let _upgraded_too = start(&files[1]);
    site.wait_for(|| alter().status.success());
}
