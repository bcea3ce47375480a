//! `logferry registry` and its topic.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::Process;

use super::{
    Governed, free_address, http, output_of, plain, record, register, send_records, wait_for,
};
use crate::harness::{OurBroker, assert_has, logferry};

/// A registry process, until it is dropped.
struct Standalone {
    address: String,
    _process: Process,
    _folder: TempDir,
}

impl Standalone {
    fn start(brokers: &str, topic: &str) -> Self {
        let (address, folder) = (free_address(), TempDir::new().unwrap());
        let mut command = logferry();
        command.args([
            "registry",
            "--listen",
            &address,
            "--brokers",
            brokers,
            "--topic",
            topic,
        ]);
        let process = Process::start("registry", &command, &folder.path().join("log")).unwrap();
        wait_for(&address);
        Self {
            address,
            _process: process,
            _folder: folder,
        }
    }

    fn ask(&self, line: &str) -> Value {
        http(&self.address, line, &Value::Null).1
    }
}

fn numbered(number: usize) -> Value {
    record(
        "R",
        &json!({ format!("f{number}"): {"type": "int", "default": 0} }),
    )
}

#[test]
fn a_topic_in_confluents_format_is_taken_over_and_continued_in_that_format() {
    let (kafka, topic) = (test_support::kafka(), test_support::random_topic("schemas"));
    kafka
        .create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
        .unwrap();
    let stored = |line: &str| {
        let (key, value) = line.split_once('\t').unwrap();
        let mut record = plain(&topic, value.as_bytes()).with_key(key.to_owned());
        record.value.take_if(|value| value == "null");
        record
    };
    send_records(
        kafka.bootstrap(),
        include_str!("../../samples/schemas-topic.txt")
            .lines()
            .map(stored)
            .collect(),
    );
    let registry = Standalone::start(kafka.bootstrap(), &topic);
    assert_eq!(
        registry.ask("GET /subjects"),
        json!(["orders-value", "proto"])
    );
    assert_eq!(
        registry.ask("GET /subjects?deleted=true"),
        json!(["old", "orders-value", "proto"])
    );
    assert_eq!(registry.ask("GET /schemas/ids/2/schema"), json!("string"));
    assert_eq!(
        registry.ask("GET /config"),
        json!({"compatibilityLevel": "FULL"})
    );
    assert_eq!(
        register(&registry.address, "new", &json!("long")).1["id"],
        10
    );
    assert_eq!(
        registry.ask("DELETE /subjects/orders-value/versions/1"),
        json!(1)
    );
    http(
        &registry.address,
        "PUT /config",
        &json!({"compatibility": "NONE"}),
    );

    let printed = output_of(logferry().args([
        "cat",
        &topic,
        "--output",
        "json",
        "--brokers",
        kafka.bootstrap(),
    ]));
    let records: Vec<Value> = printed
        .lines()
        .rev()
        .take(3)
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        records[2]["key"],
        r#"{"keytype":"SCHEMA","subject":"new","version":1,"magic":1}"#
    );
    assert_eq!(
        records[2]["value"],
        json!({"subject": "new", "version": 1, "id": 10, "schema": "\"long\"", "deleted": false})
    );
    assert_eq!(
        (
            &records[1]["value"]["deleted"],
            &records[1]["value"]["metadata"]["properties"]["owner"]
        ),
        (&json!(true), &json!("sales"))
    );
    assert_eq!(
        records[0]["key"],
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#
    );
}

#[test]
fn two_registries_on_one_topic_never_give_one_id_to_two_schemas() {
    let broker = OurBroker::start();
    let registries = [(); 2].map(|()| Standalone::start(&broker.address, "_schemas"));
    let registered: Vec<(usize, Value)> = std::thread::scope(|scope| {
        let write = |side: usize, address: &str| {
            let one = |number| (number, register(address, "s", &numbered(number)));
            let answers = (side..60).step_by(2).map(one);
            answers
                .filter(|(_, (status, _))| *status == 200)
                .map(|(number, (_, answer))| (number, answer))
                .collect::<Vec<_>>()
        };
        let addresses = registries
            .iter()
            .map(|registry| registry.address.as_str())
            .enumerate();
        let writers: Vec<_> = addresses
            .map(|(side, address)| scope.spawn(move || write(side, address)))
            .collect();
        writers
            .into_iter()
            .flat_map(|writer| writer.join().unwrap())
            .collect()
    });
    assert!(registered.len() >= 50, "{}", registered.len());
    let versions: BTreeSet<_> = registered
        .iter()
        .map(|(_, answer)| answer["version"].as_i64())
        .collect();
    assert_eq!(versions.len(), registered.len());
    let restarted = Standalone::start(&broker.address, "_schemas");
    for (number, answer) in registered {
        for registry in registries.iter().chain([&restarted]) {
            assert_eq!(
                registry.ask(&format!("GET /schemas/ids/{}/schema", answer["id"])),
                numbered(number)
            );
        }
    }
}

#[test]
fn a_late_write_cannot_replace_a_schema_even_after_compaction() {
    let world = Governed::start();
    register(&world.registry, "s", &json!("int"));
    let late = json!({"subject": "s", "version": 1, "id": 1, "schema": "\"long\""});
    let key = r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
    send_records(
        &world.broker.address,
        vec![plain("_schemas", late.to_string().as_bytes()).with_key(key)],
    );
    let ends_with_the_first = || {
        let records =
            output_of(logferry().args(["cat", "_schemas", "--brokers", &world.broker.address]));
        records.lines().count() == 3 && records.lines().last() == records.lines().next()
    };
    test_support::wait_until(Duration::from_secs(30), ends_with_the_first).unwrap();
    assert_eq!(
        http(&world.registry, "GET /schemas/ids/1/schema", &Value::Null).1,
        "int"
    );
}

#[test]
fn schemas_survive_a_kill_and_are_served_while_the_brokers_are_away() {
    let mut world = Governed::start();
    let beside = Standalone::start(&world.broker.address, "_schemas");
    assert_eq!(register(&world.registry, "s", &numbered(1)).1["id"], 1);
    let mut large = numbered(2);
    large["doc"] = "x".repeat(2_000_000).into();
    assert_eq!(
        register(&world.registry, "s", &large).1["error_code"],
        42209
    );
    assert_eq!(beside.ask("GET /schemas/ids/1/schema"), numbered(1));
    world.broker.kill();
    assert_eq!(beside.ask("GET /schemas/ids/1/schema"), numbered(1));
    // "Not found" would make a load reject records.
    assert_eq!(beside.ask("GET /schemas/ids/2")["error_code"], 50001);
    world.broker.start_again();
    wait_for(&world.registry);
    assert_eq!(register(&world.registry, "s", &numbered(2)).1["id"], 2);
}

#[test]
fn a_topic_that_could_lose_or_reorder_schemas_is_refused() {
    let broker = OurBroker::start();
    broker.create_topic("expiring", 1, &[]);
    broker.create_topic("split", 2, &["cleanup.policy=compact"]);
    for (topic, says) in [
        ("expiring", "retention would delete schemas"),
        ("split", "exactly one partition"),
    ] {
        let arguments = [
            "registry",
            "--listen",
            "127.0.0.1:0",
            "--brokers",
            &broker.address,
            "--topic",
            topic,
        ];
        let output = logferry().args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert_has(&String::from_utf8_lossy(&output.stderr), says);
    }
}
