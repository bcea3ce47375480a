//! The commands against the releases of Apache Kafka that Hadoop distributions ship.

use std::process::Output;
use std::time::Duration;

use broker_client::{Client, ClientConfig, FetchOptions};
use serde_json::Value;
use tempfile::TempDir;
use test_support::{Kafka, KafkaOptions, TransactionEnd, wait_until};

use crate::harness::{Job, Loaded, assert_has, assert_success, events, logferry, produce};
use crate::mirror::block_on;

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_every_command_works_with_kafka_2_0() {
    let kafka = every_command_works("2.0.1");
    let zstd = ["--compression", "zstd"];
    let refused = Loaded::from(produce(kafka.bootstrap(), "t", &zstd, &events(0, 1, 50)));
    refused.expect(69).says(&["zstd needs Apache Kafka 2.1"]);
    a_quota_only_slows_a_reader_down(&kafka);
}

#[test]
#[ignore = "Our commands work with Kafka 2.0 to 2.5, and refuse Kafka 1.1. Run: tests/long old_kafka"]
fn long_old_kafka() {
    for version in ["2.1.1", "2.2.2", "2.5.1"] {
        every_command_works(version);
    }
    for version in ["2.0.1", "2.1.1", "2.2.2"] {
        the_right_to_read_is_enough_to_load(version);
    }
    let kafka = Kafka::start_old("1.1.1", &KafkaOptions::default()).unwrap();
    kafka.create_topic("t", 1, 1, &[]).unwrap();
    assert_success(&produce(kafka.bootstrap(), "t", &[], &events(0, 3, 50)));
    let refused = Job::new(kafka.bootstrap(), "t", "").load().expect(2);
    refused.says(&["is older than Apache Kafka 2.0", "upgrade the cluster"]);
}

fn start(version: &'static str, properties: &[(&str, &str)]) -> Kafka {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let options = KafkaOptions {
        properties: properties.iter().map(owned).collect(),
        ..KafkaOptions::default()
    };
    Kafka::start_old(version, &options).unwrap()
}

fn run(kafka: &Kafka, line: &str) -> Output {
    let mut command = logferry();
    command.env("LOGFERRY_BROKERS", kafka.bootstrap());
    command.args(line.split(' ')).output().unwrap()
}

fn prints(kafka: &Kafka, line: &str) -> String {
    let output = run(kafka, line);
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// Runs one of the release's tools that talk to ZooKeeper; `{}` in the arguments stands for its address.
fn run_tool(kafka: &Kafka, class: &str, arguments: &str) {
    let arguments = arguments.replace("{}", &kafka.zookeeper().unwrap().address());
    let arguments: Vec<&str> = arguments.split(' ').collect();
    kafka.run_tool(class, &arguments).unwrap();
}

fn every_command_works(version: &'static str) -> Kafka {
    let mut kafka = start(version, &[("num.partitions", "2")]);
    topics_are_managed(&kafka);

    let at = kafka.bootstrap().to_owned();
    prints(&kafka, "topics create t");
    let audited = ["--audit", "--audit-window=1s", "--compression=lz4"];
    assert_success(&produce(&at, "t", &audited, &events(0, 10, 50)));
    let job = Job::new(&at, "t", "[audit]\nallow_unmarked = true\n");
    assert_eq!(job.load().expect(0).rows(), 10);
    assert_success(&produce(
        &at,
        "t",
        &["--transactional"],
        &events(10, 20, 50),
    ));
    let aborted = events(100, 105, 50);
    let abort = TransactionEnd::Abort;
    kafka.transaction_of("t", 0, &aborted, abort).unwrap();
    assert_eq!(job.load().expect(0).rows(), 10);
    kafka.restart(0).unwrap();
    assert_success(&produce(&at, "t", &[], &events(20, 30, 50)));
    assert_eq!(job.load().expect(0).rows(), 10);
    job.prove(30, version);
    for command in ["check", "status", "history"] {
        job.prints(command, &[]);
    }

    assert_eq!(
        prints(&kafka, "cat t --from 2020-01-01").lines().count(),
        30
    );
    assert_has(&prints(&kafka, "splits t"), "t-0@0..");
    let folder = TempDir::new().unwrap();
    let mut init = logferry();
    init.args(["init", "t", "--brokers", &at]);
    assert_success(&init.current_dir(folder.path()).output().unwrap());

    let audit = || {
        let mut audit = job.command("audit");
        audit.args(["--json", "--window=1s", "--grace=1s", "--state"]);
        Loaded::from(audit.arg(folder.path()).output().unwrap())
    };
    drop(wait_until(Duration::from_secs(60), || audit().code != 76));
    assert_eq!(audit().expect(0).json["produced"], 30);
    kafka
}

fn topics_are_managed(kafka: &Kafka) {
    let partitions = || {
        let described: Value = prints(kafka, "topics describe m --json").parse().unwrap();
        described["partitions"].as_array().unwrap().len()
    };
    prints(
        kafka,
        "topics create m --partitions=-1 --config retention.ms=7000000 --config segment.ms=8000000",
    );
    assert_eq!(partitions(), 2);
    prints(kafka, "topics grow m --partitions 3");
    assert_eq!(partitions(), 3);
    prints(
        kafka,
        "topics config m --set max.message.bytes=9000 --unset segment.ms",
    );
    let settings = prints(kafka, "topics config m");
    let set: Vec<&str> = settings.lines().filter(|l| l.ends_with("\tset")).collect();
    assert_eq!(
        set,
        ["max.message.bytes=9000\tset", "retention.ms=7000000\tset"]
    );
    assert_has(&prints(kafka, "topics"), "m\t3 partitions");
    prints(kafka, "topics delete m");
    kafka.create_topic("m", 1, 1, &[]).unwrap();
    assert_eq!(partitions(), 1);
}

/// Apache Kafka answers a reader above its quota with a response that lists no partition.
fn a_quota_only_slows_a_reader_down(kafka: &Kafka) {
    run_tool(
        kafka,
        "kafka.admin.ConfigCommand",
        "--zookeeper {} --alter --entity-type clients --entity-name slow --add-config consumer_byte_rate=100000",
    );
    kafka.create_topic("large", 1, 1, &[]).unwrap();
    let values = vec![vec![b'x'; 10_000]; 115];
    kafka.produce_values("large", 0, &values, "none").unwrap();
    let config = ClientConfig {
        client_id: "slow".to_owned(),
        fetch_partition_max_bytes: 50_000,
        ..ClientConfig::new(kafka.bootstrap())
    };
    let records = block_on(async {
        let client = Client::connect(config).await.unwrap();
        let topic = "large".parse().unwrap();
        let mut range = client.fetch_range(topic, 0, 0..115, FetchOptions::default());
        let mut records = 0;
        while let Some(fetched) = range.next().await.unwrap() {
            records += fetched.batch.header().records_count;
        }
        records
    });
    assert_eq!(records, 115);
}

/// Kafka 2.1 tells the end of a leader epoch only to users that may act as a broker.
fn the_right_to_read_is_enough_to_load(version: &'static str) {
    let properties = [
        (
            "authorizer.class.name",
            "kafka.security.auth.SimpleAclAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let kafka = start(version, &properties);
    let at = kafka.bootstrap();
    kafka.create_topic("t", 1, 1, &[]).unwrap();
    for acl in [
        "--topic t --operation Write --operation Create --operation Read",
        "--cluster --operation IdempotentWrite",
    ] {
        let add =
            "--authorizer-properties zookeeper.connect={} --add --allow-principal User:ANONYMOUS";
        run_tool(&kafka, "kafka.admin.AclCommand", &format!("{add} {acl}"));
    }
    let create = || Loaded::from(run(&kafka, "topics create t"));
    let is_denied = || create().stderr.contains("DescribeConfigs on the cluster");
    wait_until(Duration::from_secs(60), is_denied).unwrap();
    create().expect(2).says(&["--replication-factor"]);

    let job = Job::new(at, "t", "");
    for first in [0, 5] {
        assert_success(&produce(at, "t", &[], &events(first, first + 5, 50)));
        assert_eq!(job.load().expect(0).rows(), 5);
    }
    job.prove(10, version);
}
