//! Protobuf records: Google's library as the reference, schema files, the registry's framing, and bad records.

use std::ops::Range;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{client, initialised, job, json_lines, python_program, stderr};
use crate::avro::{Governed, REJECT, framed, http, output_of, rejected, save, send};
use crate::harness::{Job, OurBroker, assert_has, assert_success, logferry, produce};

const NODE: &str = "syntax = 'proto3'; message Node { int64 id = 1; string name = 2; Node next = 3; optional int32 small = 4; }";

/// Registers a schema under `t-value`, and returns its id.
pub(super) fn registered(world: &Governed, language: &str, schema: &str) -> i32 {
    let body = json!({"schemaType": language, "schema": schema});
    let (status, answer) = http(&world.registry, "POST /subjects/t-value/versions", &body);
    assert_eq!(status, 200, "{answer}");
    answer["id"].as_i64().unwrap().try_into().unwrap()
}

pub(super) fn framed_job(world: &Governed, more: &str) -> Job {
    let job = world.job(more);
    job.edit("'avro'", "'protobuf'");
    job
}

fn compare_with_google(seeds: Range<u64>) {
    let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
    let mut oracle = python_program("protobuf_oracle.py");
    oracle
        .arg(logferry().get_program())
        .arg(&broker.address)
        .arg(dir.path());
    let printed = output_of(oracle.args([seeds.start, seeds.end].map(|seed| seed.to_string())));
    let values: u64 = printed.lines().last().unwrap().parse().unwrap();
    println!("{values} values of the schemas {seeds:?} are equal");
    assert!(values > 100 * (seeds.end - seeds.start));
}

#[test]
fn every_value_of_generated_schemas_equals_that_of_googles_library() {
    compare_with_google(0..6);
}

#[test]
#[ignore = "For 500 generated Protobuf schemas, every value equals that of Google's library. \
            Run: tests/long protobuf"]
fn long_protobuf() {
    compare_with_google(crate::harness::seeds(0..500));
}

#[test]
fn a_proto_file_serves_produce_cat_sql_init_and_load() {
    let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
    broker.create_topic("t", 1, &[]);
    let file = dir.path().join("node.proto");
    std::fs::write(&file, NODE).unwrap();
    let schema = ["--schema", file.to_str().unwrap(), "--framing", "bare"];
    let node = json!({"id": 7, "name": "é", "next": {"id": 8, "name": ""}});
    let as_json = [&["--format", "json"][..], &schema].concat();
    assert_success(&produce(
        &broker.address,
        "t",
        &as_json,
        &[node.to_string()],
    ));
    // A later writer has the field 9.
    send(&broker, &[vec![0x08, 1, 0x48, 5]]);

    let later = json!({"id": 1, "name": "", "#9": [5]});
    assert_eq!(
        json_lines(client(&broker, &["cat", "t"]).args(schema)),
        json!([node, later])
    );
    let mut sql = client(&broker, &["sql", "select sum(id) as ids from t"]);
    assert_eq!(json_lines(sql.args(schema)), json!([{"ids": 8}]));
    let job = initialised(&broker, "t", &schema);
    assert_has(&job.load().expect(0).json.to_string(), "#9");
    assert_eq!(
        job.select("id, name, next, _rest"),
        json!([
            [7, "é", r#"{"id":8,"name":""}"#, null],
            [1, "", null, r##"{"#9":[5]}"##]
        ])
    );
}

#[test]
fn a_list_that_the_reader_takes_for_a_single_field_is_kept_and_counted() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    send(
        &broker,
        &[
            vec![0x08, 1, 0x08, 2, 0x12, 1, b'x'],
            vec![0x12, 1, b'x', 0x08, 3, 0x12, 1, b'y'],
        ],
    );
    let job = job(&broker, "format = 'protobuf'\nschema_file = 'FILE'");
    job.edit("FILE", &save(&job, "node.proto", &NODE));
    assert_has(
        &job.load().expect(0).json.to_string(),
        "#2 (several values of name)",
    );
    assert_eq!(
        job.select("id, name, _rest"),
        json!([
            [2, "x", r##"{"#1":[1,2]}"##],
            [3, "y", r##"{"#2":["eA==","eQ=="]}"##]
        ])
    );
    let erased = job.prints("erase", &["--field", "name", "--value", "x"]);
    assert_has(&erased, "cannot judge 1 record, such as t-0@1");
}

#[test]
fn produce_warns_only_if_a_zero_loses_its_sign_or_a_null_becomes_a_default() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let schema = "syntax = 'proto3'; message M { double plain = 1; optional double kept = 2; }";
    let job = job(&broker, "");
    let options = [
        "--format",
        "json",
        "--framing",
        "bare",
        "--schema",
        &save(&job, "m.proto", &schema),
    ];
    for (field, warns) in [("plain", true), ("kept", false)] {
        let output = produce(
            &broker.address,
            "t",
            &options,
            &[
                json!({field: -0.0}).to_string(),
                json!({field: null}).to_string(),
            ],
        );
        assert_success(&output);
        assert_eq!(stderr(&output).contains("-0.0 is written as 0"), warns);
        assert_eq!(
            stderr(&output).contains(&format!("null in `{field}`")),
            warns
        );
    }
}

fn nested(depth: usize) -> Vec<u8> {
    let mut reversed = Vec::new();
    for _ in 0..depth {
        // A length in three bytes, which a reader must accept for a small one too.
        let part = |shift: u32| u8::try_from((reversed.len() >> shift) & 0x7f).unwrap();
        reversed.extend([part(14), part(7) | 0x80, part(0) | 0x80, 0x1a]);
    }
    reversed.reverse();
    reversed
}

#[test]
fn each_bad_record_is_set_aside_alone_with_its_cause() {
    let world = Governed::start();
    let id = registered(&world, "PROTOBUF", NODE);
    let first = |message: &[u8]| framed(id, &[&[0], message].concat());
    let bad = [
        (framed(id, &[2, 10, 0x08, 1]), "message index"),
        (framed(id, &[0xff; 12]), "message index"),
        (first(&[0x08, 0x80]), "end inside"),
        (
            first(&[0x08; 1].into_iter().chain([0xff; 11]).collect::<Vec<_>>()),
            "more than 64 bits",
        ),
        (
            first(&[0x12, 0x80, 0x80, 0x80, 0x80, 0x08]),
            "exceeds the bytes",
        ),
        (first(&nested(10_000)), "nested"),
        (first(&[0x0a, 1, b'x']), "another type"),
        (first(&[0x12, 1, 0xff]), "UTF-8"),
        (
            first(&[0x20, 0x84, 0x80, 0x80, 0x80, 0x20]),
            "does not fit its type int32",
        ),
    ];
    for (record, _) in &bad {
        send(&world.broker, &[first(&[0x08, 1]), record.clone()]);
    }
    let job = framed_job(&world, REJECT);
    assert_eq!(job.load().expect(0).rows(), 9);
    let reasons = rejected(&job);
    assert_eq!(reasons.len(), bad.len());
    for ((_, reason), (_, cause)) in reasons.iter().zip(bad) {
        assert_has(reason, cause);
    }
    assert_eq!(job.rows(), 9);
}

#[test]
fn a_missing_import_is_named() {
    let world = Governed::start();
    let schema = "syntax = 'proto3'; import 'money.proto'; message Order { Money price = 1; }";
    let body = json!({"schemaType": "PROTOBUF", "schema": schema});
    let (status, answer) = http(&world.registry, "POST /subjects/t-value/versions", &body);
    assert_eq!((status, &answer["error_code"]), (422, &json!(42201)));
    assert_has(&answer.to_string(), "money.proto");

    send(&world.broker, &[vec![0x0a, 2, 0x08, 5]]);
    let job = job(&world.broker, "format = 'protobuf'\nschema_file = 'FILE'");
    job.edit("FILE", &save(&job, "order.proto", &schema));
    job.load().expect(2).says(&["order.proto", "money.proto"]);
    save(
        &job,
        "money.proto",
        &"syntax = 'proto3'; message Money { int32 cents = 1; }",
    );
    job.load().expect(0);
    assert_eq!(job.select("price.cents"), json!([[5]]));
}

#[test]
fn a_number_reused_with_another_type_is_refused_by_the_registry_and_never_misread() {
    let world = Governed::start();
    let old = registered(
        &world,
        "PROTOBUF",
        "syntax = 'proto3'; message M { int64 count = 1; }",
    );
    let reused = "syntax = 'proto3'; message M { string label = 1; }";
    let body = json!({"schemaType": "PROTOBUF", "schema": reused});
    let (status, answer) = http(&world.registry, "POST /subjects/t-value/versions", &body);
    assert_eq!(status, 409);
    assert_has(&answer.to_string(), "label");

    http(
        &world.registry,
        "PUT /config/t-value",
        &json!({"compatibility": "NONE"}),
    );
    let new = registered(&world, "PROTOBUF", reused);
    send(
        &world.broker,
        &[framed(old, &[0, 0x08, 5]), framed(new, &[0, 0x0a, 1, b'x'])],
    );
    let job = framed_job(&world, "");
    job.load().expect(0);
    assert_eq!(job.select("count, label"), json!([[5, null], [null, "x"]]));
}

#[test]
fn a_file_with_several_messages_needs_the_name_of_one() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    send(&broker, &[vec![0x08, 1]]);
    let job = job(&broker, "");
    let two = "syntax = 'proto3'; message A { int32 a = 1; } message B { bool b = 1; }";
    let file = save(&job, "two.proto", &two);
    let mut cat = client(&broker, &["cat", "t", "--schema", &file]);
    assert_has(&stderr(&cat.output().unwrap()), "--type");
    let printed: Value = json_lines(cat.args(["--type", "B"]));
    assert_eq!(printed, json!([{"b": true}]));
}

#[test]
fn a_number_is_not_taken_for_the_time_that_an_earlier_version_had_under_its_name() {
    let world = Governed::start();
    let timed = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; message M { google.protobuf.Timestamp at = 1; }";
    send(
        &world.broker,
        &[framed(registered(&world, "PROTOBUF", timed), &[0, 0x0a, 0])],
    );
    let job = framed_job(&world, "");
    job.load().expect(0);
    let numbered = registered(
        &world,
        "PROTOBUF",
        "syntax = 'proto3'; message M { int64 at = 2; }",
    );
    send(&world.broker, &[framed(numbered, &[0, 0x10, 5])]);
    job.load().expect(0);
    assert_eq!(
        job.select("\"at\" is null, _rest"),
        json!([[false, null], [true, r#"{"at":5}"#]])
    );
}

#[test]
fn an_import_of_google_that_is_not_built_in_is_named_and_found_beside_the_file() {
    let (broker, dir) = (OurBroker::holding(&["\x08\x07"]), TempDir::new().unwrap());
    let (file, import) = (
        dir.path().join("m.proto"),
        "google/api/field_behavior.proto",
    );
    let message = "message M { int32 id = 1 [(google.api.field_behavior) = REQUIRED]; }";
    std::fs::write(
        &file,
        format!("syntax = 'proto3'; import '{import}'; {message}"),
    )
    .unwrap();
    let mut cat = client(&broker, &["cat", "t", "--schema", file.to_str().unwrap()]);
    assert_has(&stderr(&cat.output().unwrap()), import);
    let options =
        "syntax = 'proto3'; package google.api; import 'google/protobuf/descriptor.proto';
        enum FieldBehavior { UNSPECIFIED = 0; REQUIRED = 2; }
        extend google.protobuf.FieldOptions { repeated FieldBehavior field_behavior = 1052; }";
    std::fs::create_dir_all(dir.path().join("google/api")).unwrap();
    std::fs::write(dir.path().join(import), options).unwrap();
    assert_eq!(json_lines(&mut cat), json!([{"id": 7}]));
}
