//! A table that follows its source's columns, types and key.

use serde_json::{Value, json};

use super::{DEBEZIUM, FOLLOWING, event, fixture};
use crate::tables::{Fixture, KEEP_ONE_SNAPSHOT};

/// Inserts a row whose key is its `id`.
fn insert(row: &Value) -> String {
    event("c", &json!({"id": row["id"]}), row, &Value::Null)
}

fn with_text(id: impl Into<Value>, text: impl Into<Value>) -> String {
    insert(&json!({"id": id.into(), "text": text.into()}))
}

#[test]
fn a_new_type_and_its_rows_arrive_in_one_commit_despite_kills() {
    for table in [
        fixture(FOLLOWING),
        Fixture::in_rest_catalog(&[super::CURRENT, FOLLOWING].concat()),
    ] {
        table.load_keyed(&[with_text(1, 5), with_text(2, 6)]);
        let mut states = [json!([[5], [6]]), json!([["5"], ["6"]])];
        for step in ["table.before_commit", "table.committed"] {
            table
                .broker
                .add_keyed(0, &[with_text(2, states[1][1][0].clone())]);
            let texts = || table.ask_current(&json!(["select", ["text"]]));
            table.kill_at("rewrite.written", "load", &[]);
            assert_eq!(texts(), states[0]);
            table.kill_at(step, "load", &[]);
            assert!(states.contains(&texts()));
            table.load_finding(&[], &json!({}));
            assert_eq!(texts(), states[1]);
            states.reverse();
        }
    }
}

#[test]
fn an_old_value_that_the_new_type_cannot_hold_is_kept_and_reported_until_its_row_is_written() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&[with_text(1, "5"), with_text(2, "010")]);
    table.load_finding(
        &[with_text(3, "many"), with_text(4, 7)],
        &json!({"misfit_values": 2}),
    );
    assert_eq!(
        table.ask_current(&json!(["select", ["text", "_rest"]]))[1],
        json!([null, r#"{"text":"010"}"#])
    );
    table.load_finding(&[with_text(2, 10)], &json!({"misfit_values": 1}));
    table.run("maintain", &["--accept-current"]).expect(0);
    table.load_finding(&[with_text(4, 8)], &json!({}));
    table.load_finding(&[with_text(3, 0)], &json!({}));
    assert_eq!(
        table.query(&[], "select sum(text) s from job_current "),
        "{\"s\":23}\n"
    );
}

#[test]
fn a_column_is_filled_from_its_earlier_names_and_from_records_between_the_samples() {
    let table = fixture(FOLLOWING);
    let sparse =
        |n| insert(&json!({"id": i32::from(n == 21_000), "a": (n == 21_000).then_some(5)}));
    table.load_keyed(&Vec::from_iter((0..32_000).map(sparse)));
    table.load_finding(
        &[insert(&json!({"id": 0, "b": 6}))],
        &json!({"outdated_values": 1}),
    );
    table.job.edit(
        "[current]",
        "[current]\naliases = { b = ['a'], text = ['b'] }",
    );
    table.load_keyed(&[with_text(2, 7)]);
    table.assert_current(&json!([[0, 6], [1, 5], [2, 7]]));
}

#[test]
fn two_old_keys_that_become_one_stop_an_earlier_job_and_then_need_a_snapshot() {
    let table = fixture(DEBEZIUM);
    let old = |operation, id: u64, text: &str| {
        let row = json!({"id": id, "text": text});
        event(operation, &row, &row, &Value::Null)
    };
    table.load_keyed(&[
        old("c", 1, "a"),
        old("c", 1, "b"),
        old("d", 1, "b"),
        old("c", 2, "c"),
    ]);
    table.broker.add_keyed(0, &[with_text(2, "d")]);
    table
        .job
        .load()
        .expect(65)
        .says(&["`current.follow_schema = true`"]);

    table
        .job
        .edit("[current]", "[current]\nfollow_schema = true");
    table.load_finding(&[], &json!({"changed_keys": 1}));
    let read = |id: u64, text: &str, marker: &str| {
        event(
            "r",
            &json!({"id": id}),
            &json!({"id": id, "text": text}),
            &json!({"snapshot": marker}),
        )
    };
    table.load_finding(&[read(1, "a", "first"), read(2, "d", "last")], &json!({}));
    table.assert_current(&json!([[1, "a"], [2, "d"]]));
}

#[test]
fn an_erasure_finds_a_key_in_all_its_types() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&[with_text(1, "private"), with_text(2, "b")]);
    table.load_keyed(&[with_text("1", "private too")]);
    assert_eq!(
        table
            .run("erase", &["--field=id", "--value=1", "--execute"])
            .expect(0)
            .json["rows"],
        2
    );
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.assert_current(&json!([["2", "b"]]));
}

#[test]
fn a_table_that_loses_its_key_says_so_and_its_log_goes_on() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&[with_text(1, "a")]);
    table.broker.add_keyed(
        0,
        &[event(
            "u",
            &Value::Null,
            &json!({"id": 1, "text": "b"}),
            &Value::Null,
        )],
    );
    table
        .job
        .load()
        .expect(76)
        .says(&["have no key", "in `key`", "`log_only = true`"]);
    table.job.edit("[current]", "[current]\nlog_only = true");
    table.job.load().expect(0);
    table.job.edit("log_only = true", "key = ['id']");
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "b"]]));
}

#[test]
fn a_column_that_another_engine_renames_is_rebuilt() {
    let table = Fixture::in_rest_catalog(&[super::CURRENT, FOLLOWING].concat());
    table.load_keyed(&[with_text(1, "a")]);
    table.ask_current(&json!(["rename", "text", "words"]));
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "a"]]));
}

#[test]
fn events_that_a_restarted_connector_sends_again_do_not_undo_a_change() {
    let table = fixture(FOLLOWING);
    let at = |lsn: u64, row: Value| event("c", &json!({"id": lsn}), &row, &json!({"lsn": lsn}));
    table.load_keyed(&[at(1, json!({"id": 1}))]);
    for _ in 0..2 {
        table.load_finding(
            &[
                at(2, json!({"id": 2})),
                at(3, json!({"id": 3, "text": "c"})),
            ],
            &json!({}),
        );
    }
}

#[test]
fn a_rename_from_before_the_job_followed_is_reported() {
    let table = fixture(DEBEZIUM);
    table.load_keyed(&[insert(&json!({"id": 1, "old": "a"}))]);
    table.load_keyed(&[with_text(2, "b")]);
    table
        .job
        .edit("[current]", "[current]\nfollow_schema = true");
    table.load_finding(&[with_text(3, "c")], &json!({"outdated_values": 1}));
}

#[test]
fn the_placeholder_of_a_renamed_column_is_reported_until_it_has_an_alias() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&[insert(&json!({"id": 1, "old": "large"}))]);
    table.load_finding(
        &[with_text(1, super::PLACEHOLDER)],
        &json!({"unavailable_values": 1}),
    );
    table
        .job
        .edit("[current]", "[current]\naliases.text = ['old']");
    table.load_keyed(&[]);
    table.assert_current(&json!([[1, "large"]]));
}

#[test]
fn a_private_column_is_not_stored_in_clear_under_a_new_name() {
    let mut table = fixture(&format!(
        "{FOLLOWING}[privacy]\nmask = ['old']\nsecret_env = 'SECRET'\n"
    ));
    table.job.set("SECRET", &"s".repeat(32));
    table.load_keyed(&[insert(&json!({"id": 1, "old": "private"}))]);
    let hash = &table.ask_current(&json!(["select", ["old"]]))[0][0];
    table.broker.add_keyed(0, &[with_text(2, "private")]);
    table
        .job
        .load()
        .expect(2)
        .says(&["give `text` the same rule"]);
    table.job.edit("['old']", "['old', 'text']");
    table
        .job
        .edit("[current]", "[current]\naliases.text = ['old']");
    table.load_keyed(&[]);
    table.assert_current(&json!([[1, hash], [2, hash]]));
}

#[test]
fn an_erasure_finds_a_key_under_its_earlier_name() {
    let table = fixture(&format!("aliases.id = ['old']\n{FOLLOWING}"));
    table.load_keyed(&[1, 2].map(|id| {
        event(
            "c",
            &json!({"old": id}),
            &json!({"old": id, "text": "a"}),
            &Value::Null,
        )
    }));
    table.load_finding(&[with_text(1, "b")], &json!({"changed_keys": 1}));
    table.run("maintain", &["--accept-current"]).expect(0);
    table
        .run("erase", &["--field=id", "--value=1", "--execute"])
        .expect(0);
    table.assert_current(&json!([[2, "a"]]));
}

#[test]
fn a_column_whose_name_may_have_passed_to_a_later_one_is_reported() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&[insert(&json!({"id": 1, "text": "a", "other": "x"}))]);
    table.load_finding(&[insert(&json!({"id": 2, "text": "b"}))], &json!({}));
    table.load_finding(
        &[insert(&json!({"id": 1, "text": "a", "upper": "A"}))],
        &json!({}),
    );
    table.load_finding(&[with_text(2, "B")], &json!({"outdated_values": 1}));
    table.load_finding(&[with_text(1, "A")], &json!({}));
}

#[test]
fn a_shard_that_is_altered_later_does_not_undo_a_change() {
    let table = fixture(FOLLOWING);
    let of = |shard: &str, row: Value| {
        event("c", &json!({"id": row["id"]}), &row, &json!({"db": shard}))
    };
    let (east, west) = (of("east", json!({"id": 1})), of("west", json!({"id": 2})));
    table.load_keyed(&[east.clone(), west.clone()]);
    for _ in 0..2 {
        table.load_finding(
            &[of("east", json!({"id": 1, "text": "a"})), west.clone()],
            &json!({}),
        );
        table.assert_current(&json!([[1, "a"], [2, null]]));
    }
    table.load_finding(&[west, east], &json!({}));
    assert!(
        !table
            .query(&[], "describe job_current")
            .contains("\"text\"")
    );
}
