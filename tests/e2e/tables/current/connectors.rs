//! Current-state tables take the default output of Debezium's connectors and transforms.

use serde_json::{Value, json};

use super::{DEBEZIUM, FOLLOWING, event, fixture};
use crate::harness::{Job, OurBroker, assert_success, now_ms, produce};

#[test]
fn a_flattened_delete_removes_its_row_with_and_without_a_schema() {
    let schema =
        json!({"type": "struct", "optional": true, "fields": [{"field": "id", "type": "int32"}]});
    for has_schema in [true, false] {
        let record = |id: u64, row: Value| match has_schema {
            true => format!(r#"{{"id":{id}}}|{{"schema":{schema},"payload":{row}}}"#),
            false => format!(r#"{{"id":{id}}}|{row}"#),
        };
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        broker.add_keyed(
            0,
            &[
                record(1, json!({"id": 1})),
                record(2, json!({"id": 2})),
                record(1, Value::Null),
            ],
        );
        let job = Job::from_init(&broker.address, "t", &["--current"]);
        job.load().expect(0);
        assert_eq!(job.verify()["current"]["rows"], 1);
    }
}

#[test]
fn documents_become_columns_and_an_update_without_one_is_reported() {
    let table = fixture(FOLLOWING);
    let change = |operation, id: &str, document: Option<&str>| {
        event(
            operation,
            &json!({"id": id}),
            &json!(document),
            &json!({"connector": "mongodb"}),
        )
    };
    let document =
        r#"{"_id": {"$oid": "ab"},"n": [{"$numberLong": "5"}],"at": {"$date": 1500},"x": NaN}"#;
    table.load_keyed(&[
        change("c", "1", Some(document)),
        change("c", "2", Some(document)),
        change("d", "2", None),
    ]);
    assert_eq!(
        table.ask_current(&json!(["select", ["_id", "n", "at"]])),
        json!([["ab", [5], "1970-01-01 00:00:01.500000+00:00"]])
    );
    table.load_finding(&[change("u", "1", None)], &json!({"missing_documents": 1}));
}

#[test]
fn a_truncate_and_a_snapshot_concern_only_their_shard() {
    let table = fixture(DEBEZIUM);
    let read = |id: u64, shard: &str| {
        event(
            "r",
            &json!({"id": id}),
            &json!({"id": id, "text": shard}),
            &json!({"db": shard, "snapshot": "last"}),
        )
    };
    table.load_finding(&[read(1, "east"), read(2, "west")], &json!({}));
    table.load_keyed(&[event(
        "t",
        &Value::Null,
        &Value::Null,
        &json!({"db": "west"}),
    )]);
    table.assert_current(&json!([[1, "east"]]));
}

#[test]
fn a_row_with_a_hashed_key_is_erased_by_the_keys_column() {
    let mut table = fixture(&format!(
        "{FOLLOWING}[privacy]\nmask = ['email']\nsecret_env = 'SECRET'\n"
    ));
    table.job.set("SECRET", &"s".repeat(32));
    for id in [1, 2, 1] {
        table.load_keyed(&[event(
            "c",
            &json!({"id": id}),
            &json!({"id": id, "text": "a", "email": "x@example.org"}),
            &Value::Null,
        )]);
    }
    table.run("erase", &["--field=text", "--value=a"]).expect(2);
    assert_eq!(
        table
            .run("erase", &["--field=id", "--value=1", "--execute"])
            .expect(0)
            .json["rows"],
        2
    );
    table.assert_current(&json!([[2, "a"]]));
}

#[test]
fn keys_from_two_years_make_one_file() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &["cleanup.policy=compact"]);
    let lines = Vec::from_iter(
        (0..500).map(|id| json!({"id": id, "at": now_ms() - id * 126_000_000}).to_string()),
    );
    assert_success(&produce(
        &broker.address,
        "t",
        &["--format=json", "--key=id", "--timestamp=at"],
        &lines,
    ));
    let loaded = Job::from_init(&broker.address, "t", &["--current"])
        .load()
        .expect(0);
    assert_eq!(
        (
            loaded.rows(),
            loaded.manifest()["files"].as_array().unwrap().len()
        ),
        (500, 1)
    );
}
