//! Events that contradict their key or the earlier events, and events that a restarted connector repeats.

use serde_json::{Value, json};

use super::{FOLLOWING, PLACEHOLDER, event, fixture};

/// Returns an event of `PostgreSQL`. Each ten positions are one transaction.
fn at(lsn: u64, operation: &str, id: u64, text: &str) -> String {
    let key = json!({"id": id});
    let marker = if operation == "r" { "last" } else { "false" };
    let source = json!({"lsn": lsn, "txId": lsn / 10, "snapshot": marker});
    let line = event(operation, &key, &json!({"id": id, "text": text}), &source);
    match operation {
        "d" => format!("{line}\n{key}|"),
        _ => line,
    }
}

#[test]
fn two_rows_with_one_key_are_reported_wherever_a_load_ends() {
    let shift = [
        at(10, "d", 1, "a"),
        at(10, "c", 2, "a"),
        at(11, "d", 2, "b"),
        at(11, "c", 3, "b"),
    ];
    for first in [1, 2] {
        let table = fixture(FOLLOWING);
        table.load_keyed(&[at(1, "r", 1, "a"), at(1, "r", 2, "b")]);
        table.load_keyed(&shift[..first]);
        table.load_finding(&shift[first..], &json!({"shared_keys": 1}));

        table.run("maintain", &["--rebuild-current"]);
        assert_eq!(table.job.status()["current"]["omissions"]["shared_keys"], 1);
        table.load_finding(&[at(20, "r", 2, "a"), at(20, "r", 3, "b")], &json!({}));
        table.assert_current(&json!([[2, "a"], [3, "b"]]));
    }
}

#[test]
fn repeated_events_contradict_nothing_but_a_delete_with_a_blank_key_does() {
    let table = fixture(FOLLOWING);
    let events = [at(10, "c", 1, "a"), at(11, "c", 0, "b"), at(12, "d", 0, "")];
    table.load_keyed(&events[..2]);
    table.load_keyed(&events);
    table.load_finding(&events[2..], &json!({}));
    table.load_finding(&[at(20, "d", 0, "a")], &json!({"blank_keys": 1}));
}

#[test]
fn an_event_whose_earlier_row_has_another_key_is_reported() {
    let update = |key: Value, before: Value, after: Value| {
        let source = json!({"connector": "postgresql", "ts_ms": 1});
        let operation = if after.is_null() { "d" } else { "u" };
        let event = json!({"before": before, "after": after, "source": source, "op": operation});
        format!("{key}|{event}")
    };
    let row = |id: u64, text: &str| json!({"id": id, "text": text});

    let table = fixture(FOLLOWING);
    table.load_keyed(&[at(1, "c", 1, "a"), at(2, "c", 2, "b")]);
    table.load_finding(
        &[
            update(json!({"id": 1}), row(1, "a"), row(1, "c")),
            update(json!({"id": 3}), row(1, "c"), row(3, "c")),
            update(json!({"id": 3}), row(2, "b"), Value::Null),
        ],
        &json!({"contradicted_keys": 2}),
    );

    let table = fixture(&format!("key = ['text']\n{FOLLOWING}"));
    table.load_keyed(&[at(1, "c", 1, "a")]);
    table.load_finding(
        &[update(json!({"id": 1}), row(1, "a"), row(1, "b"))],
        &json!({"contradicted_keys": 1}),
    );
}

#[test]
fn a_missing_large_value_is_reported_only_while_its_row_lacks_it() {
    let table = fixture(FOLLOWING);
    let (update, delete) = (at(20, "u", 1, PLACEHOLDER), at(30, "d", 1, ""));
    table.load_keyed(&[at(10, "c", 1, "large"), update.clone(), delete.clone()]);
    table.load_finding(&[update], &json!({"unavailable_values": 1}));
    table.load_finding(&[delete], &json!({}));

    let moved = [at(40, "c", 2, PLACEHOLDER), at(41, "c", 3, PLACEHOLDER)];
    table.load_finding(&moved, &json!({"unavailable_values": 2}));
    let updates = [at(50, "u", 2, PLACEHOLDER), at(51, "u", 3, "whole")];
    table.load_finding(&updates, &json!({"unavailable_values": 1}));
    let truncate = event("t", &Value::Null, &Value::Null, &json!({"lsn": 60}));
    table.load_finding(&[truncate], &json!({}));
}
