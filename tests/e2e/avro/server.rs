//! `logferry registry` and its topic.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::Process;
use test_support::jars::CONFLUENT_CLIENT;

use super::{
    Governed, framed, free_address, http, java_program, output_of, plain, record, register,
    rejected, send, send_records, wait_for,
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
    for (path, expected) in [
        ("/subjects", json!([":.test:a", "orders-value", "proto"])),
        (
            "/subjects?deleted=true",
            json!([":.test:a", "old", "orders-value", "proto"]),
        ),
        ("/schemas/ids/2/schema", json!("string")),
        ("/schemas/ids/2/schema?subject=a", json!("float")),
        ("/config", json!({"compatibilityLevel": "FULL"})),
    ] {
        assert_eq!(registry.ask(&format!("GET {path}")), expected, "{path}");
    }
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

/// Appends records to a registry's topic, as another registry would, and waits until it has read them.
fn store(world: &Governed, records: &[(Value, Value)]) {
    http(&world.registry, "GET /subjects", &Value::Null);
    let stored = |(key, value): &(Value, Value)| {
        plain("_schemas", value.to_string().as_bytes()).with_key(key.to_string())
    };
    send_records(&world.broker.address, records.iter().map(stored).collect());
    assert_eq!(
        http(&world.registry, "GET /schemas/ids/999", &Value::Null).0,
        404
    );
}

fn version_record(subject: &str, id: i32, mut value: Value) -> (Value, Value) {
    (value["subject"], value["version"], value["id"]) = (json!(subject), json!(1), json!(id));
    (
        json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}),
        value,
    )
}

#[test]
fn a_taken_over_schema_with_metadata_and_rules_has_confluents_guid() {
    let world = Governed::start();
    let rules = json!({
        "migrationRules": [{"name": "up", "kind": "TRANSFORM", "mode": "UPGRADE", "type": "JSONATA", "expr": "$", "disabled": true}],
        "domainRules": [{"name": "hide", "doc": "d", "type": "ENCRYPT", "tags": ["b", "a"], "params": {"z": "1", "k": "2"}, "onFailure": "ERROR"}],
    });
    let metadata = json!({"tags": {"y": ["2", "1"], "x": ["3"]}, "properties": {"owner": "ada", "age": "7"}, "sensitive": ["owner"]});
    let contract = json!({"schema": "\"int\"", "metadata": metadata, "ruleSet": rules});
    let guid = output_of(
        java_program("RegistryClient", &CONFLUENT_CLIENT).args(["guid", &contract.to_string()]),
    );
    let encrypted =
        json!({"schema": "\"long\"", "md5": "AAECAwQFBgcICQoLDA0ODw==", "metadata": metadata});
    store(
        &world,
        &[
            version_record("s", 1, contract),
            version_record("e", 2, encrypted),
        ],
    );
    let by_guid = |guid: &str| {
        http(
            &world.registry,
            &format!("GET /schemas/guids/{guid}"),
            &Value::Null,
        )
        .1
    };
    let found = by_guid(guid.trim());
    assert_eq!(
        (&found["metadata"], &found["ruleSet"]),
        (&metadata, &rules),
        "{found}"
    );
    assert_eq!(
        by_guid("00010203-0405-0607-0809-0a0b0c0d0e0f")["schema"],
        "\"long\""
    );
}

#[test]
fn a_taken_over_version_has_the_id_of_its_last_import() {
    let world = Governed::start();
    let import =
        |id, schema: &str| version_record("s", id, json!({"schema": json!(schema).to_string()}));
    store(&world, &[import(1, "int"), import(2, "long")]);
    let id = || http(&world.registry, "GET /subjects/s/versions/1", &Value::Null).1["id"].take();
    assert_eq!(id(), 2);
    // A logferry registry that loses a race for the version changes nothing.
    let (key, value) = import(3, "string");
    let late = plain("_schemas", value.to_string().as_bytes()).with_key(key.to_string());
    send_records(
        &world.broker.address,
        vec![late.with_header("logferry.if_absent", bytes::Bytes::new())],
    );
    assert_eq!(
        http(&world.registry, "GET /schemas/ids/3", &Value::Null).0,
        404
    );
    assert_eq!(id(), 2);
}

#[test]
fn taken_over_settings_of_the_global_context_apply_to_every_context() {
    let world = Governed::start();
    let global = |keytype: &str, value: Value| {
        (
            json!({"keytype": keytype, "subject": ":.__GLOBAL:", "magic": 0}),
            value,
        )
    };
    store(
        &world,
        &[global("CONFIG", json!({"compatibilityLevel": "NONE"}))],
    );
    for subject in ["s", ":.x:s"] {
        for schema in ["int", "string"] {
            assert_eq!(
                register(&world.registry, subject, &json!(schema)).0,
                200,
                "{subject}"
            );
        }
    }
    store(&world, &[global("MODE", json!({"mode": "READONLY"}))]);
    let refusal =
        |subject| register(&world.registry, subject, &json!("long")).1["error_code"].take();
    assert_eq!([refusal("s"), refusal(":.x:s")], [42205, 42205]);
    http(&world.registry, "PUT /mode", &json!({"mode": "READWRITE"}));
    assert_eq!(
        [refusal("s"), refusal(":.x:s")],
        [Value::Null, json!(42205)]
    );
}

#[test]
fn a_null_default_of_a_string_is_accepted_and_fails_only_a_record_that_needs_it() {
    let world = Governed::start();
    let sloppy = json!({"type": "string", "default": null});
    let versions = [json!({"n": "long"}), json!({"n": "long", "s": sloppy})]
        .map(|fields| record("R", &fields));
    for schema in &versions {
        assert_eq!(register(&world.registry, "t-value", schema).0, 200);
    }
    let body = json!({"schema": versions[1].to_string()});
    assert_eq!(
        http(
            &world.registry,
            "POST /subjects/n/versions?normalize=true",
            &body
        )
        .1["error_code"],
        42201
    );
    send(&world.broker, &[framed(1, &[2]), framed(2, b"\x04\x02x")]);
    let job = world.job(&format!("subject = 't-value'\n{}", super::REJECT));
    job.load().expect(0);
    assert_eq!(job.select("n, s"), json!([[2, "x"]]));
    assert_has(&rejected(&job)[0].1, "the default of field `s` is invalid");
}

#[test]
fn attributes_that_repeat_their_defaults_make_no_new_version() {
    let world = Governed::start();
    let with = |field: Value| json!({"type": "record", "name": "R", "fields": [field]});
    for (field, version) in [
        (json!({"name": "n", "type": "int"}), 1),
        (json!({"name": "n", "type": "int", "order": "ascending"}), 1),
        (
            json!({"name": "n", "type": "int", "aliases": [], "doc": null}),
            1,
        ),
        (
            json!({"name": "n", "type": "int", "order": "descending"}),
            2,
        ),
    ] {
        assert_eq!(
            register(&world.registry, "s", &with(field)).1["version"],
            version
        );
    }
}
