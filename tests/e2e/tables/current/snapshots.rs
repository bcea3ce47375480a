//! A table that may lack rows, or keep deleted ones, says so until a snapshot or the user has settled it.

use serde_json::json;

use super::{DEBEZIUM, FOLLOWING, event, fixture};
use crate::harness::assert_has;

const FIRST: &str = "first_in_data_collection";
const LAST: &str = "last_in_data_collection";

fn read(id: u64, marker: &str, lsn: u64) -> String {
    event(
        "r",
        &json!({"id": id}),
        &json!({"id": id, "text": "r"}),
        &json!({"snapshot": marker, "lsn": lsn}),
    )
}

fn update(id: u64) -> String {
    event(
        "u",
        &json!({"id": id}),
        &json!({"id": id, "text": "u"}),
        &json!({"lsn": 5}),
    )
}

fn all_three(lsn: u64) -> [String; 3] {
    [
        read(1, FIRST, lsn),
        read(2, "true", lsn),
        read(3, LAST, lsn),
    ]
}

#[test]
fn a_first_load_after_the_snapshot_lacks_rows_until_the_next_whole_one() {
    let table = fixture(FOLLOWING);
    table.broker.add_keyed(0, &all_three(1));
    table.job.edit("[source]", "[source]\nstart = 'latest'");
    let missing = json!({"missing_start": 1});
    table.load_finding(&[], &missing);
    table.load_finding(&[update(1), read(2, "incremental", 0)], &missing);
    assert_has(&table.job.prints("status", &[]), "take a blocking snapshot");

    table.load_finding(
        &all_three(7)[..2],
        &json!({"missing_start": 1, "unfinished_snapshots": 1}),
    );
    table.load_finding(&all_three(8), &json!({}));
    table.run("maintain", &["--rebuild-current"]).expect(0);
    table.assert_current(&json!([[1, "r"], [2, "r"], [3, "r"]]));
}

#[test]
fn a_topic_that_begins_with_an_update_lacks_rows_until_the_user_accepts_it() {
    let table = fixture(FOLLOWING);
    table.load_finding(&[update(1)], &json!({"missing_start": 1}));
    table.job.watch().shows(76, &["current-differs"]);

    table.job.watch().follow("--accept-current").expect(0);
    table.job.watch().shows(0, &[]);
    table.run("maintain", &["--rebuild-current"]).expect(0);
    table.load_finding(&[update(2)], &json!({}));
}

#[test]
fn a_snapshot_over_partitions_and_loads_shows_a_missed_delete_only_at_its_end() {
    let table = fixture(FOLLOWING);
    table.grow(2);
    table.load_finding(&all_three(1), &json!({}));
    table.load_finding(&[read(1, FIRST, 9)], &json!({"unfinished_snapshots": 1}));
    let drop_stale = || {
        table.run("maintain", &["--drop-stale-rows"]).expect(0).json["current"]["stale_rows"].take()
    };
    assert_eq!(drop_stale(), 0);

    table.broker.add_keyed(1, &[read(3, LAST, 9)]);
    table.load_finding(&[], &json!({"stale_rows": 1}));
    table.load_finding(&[update(1)], &json!({"stale_rows": 1}));
    assert_eq!(drop_stale(), 1);
    table.assert_current(&json!([[1, "u"], [3, "r"]]));

    table.run("rewind", &["--to=1"]).expect(0);
    table.assert_current(&json!([[1, "r"], [2, "r"], [3, "r"]]));
}

#[test]
fn a_filtered_or_incremental_snapshot_deletes_nothing() {
    let table = fixture(FOLLOWING);
    table.load_finding(&[read(1, "first", 1)], &json!({}));
    table.load_finding(&[update(2), read(3, "incremental", 0)], &json!({}));
    table.load_finding(&[read(1, "last", 9)], &json!({"stale_rows": 2}));
    table.run("maintain", &["--accept-current"]).expect(0);
    table
        .run("maintain", &["--drop-stale-rows", "--rebuild-current"])
        .expect(0);
    table.assert_current(&json!([[1, "r"], [2, "u"], [3, "r"]]));
}

#[test]
fn an_earlier_job_is_told_of_stale_rows_and_keeps_its_exit_codes() {
    let table = fixture(DEBEZIUM);
    table.load_keyed(&all_three(1));
    table.load_keyed(&[read(1, FIRST, 9), read(3, LAST, 9)]);
    for command in ["load", "status", "verify"] {
        assert_has(
            &table.job.prints(command, &[]),
            "rows that the newest snapshot lacks: 1",
        );
    }
    table.job.prints("status", &["--max-age=1h"]);
    table.run("maintain", &["--drop-stale-rows"]).expect(0);
    table.assert_current(&json!([[1, "r"], [3, "r"]]));
}

#[test]
fn neither_a_first_row_nor_a_change_of_another_shard_ends_a_snapshot() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&all_three(1));
    let other = event(
        "c",
        &json!({"id": 4}),
        &json!({"id": 4, "text": "c"}),
        &json!({"db": "other"}),
    );
    table.load_finding(
        &[read(1, "first", 9), other],
        &json!({"unfinished_snapshots": 1}),
    );
    table.load_finding(&all_three(9)[1..], &json!({}));
}

#[test]
fn an_interrupted_first_snapshot_stays_unfinished_when_changes_follow() {
    fixture(FOLLOWING).load_finding(
        &[read(1, FIRST, 1), update(1)],
        &json!({"unfinished_snapshots": 1}),
    );
}

#[test]
fn a_truncate_or_a_snapshot_after_a_rename_makes_the_earlier_rows_stale() {
    let source = json!({"db": "renamed", "snapshot": "last"});
    let written = |operation| {
        event(
            operation,
            &json!({"id": 4}),
            &json!({"id": 4, "text": "new"}),
            &source,
        )
    };
    let truncate = event("t", &json!(null), &json!(null), &source);
    for events in [vec![truncate, written("c")], vec![written("r")]] {
        let table = fixture(FOLLOWING);
        table.load_keyed(&all_three(1));
        table.load_finding(&events, &json!({"stale_rows": 3}));
        assert_has(
            &table.job.prints("status", &[]),
            "if `shop` is its former name",
        );
        table.run("maintain", &["--drop-stale-rows"]).expect(0);
        table.load_finding(&[], &json!({}));
        table.assert_current(&json!([[4, "new"]]));
    }
}

#[test]
fn a_change_under_the_earlier_name_shows_that_a_new_name_is_another_shard() {
    let table = fixture(FOLLOWING);
    table.load_keyed(&all_three(1));
    table.load_finding(
        &[event(
            "t",
            &json!(null),
            &json!(null),
            &json!({"db": "other"}),
        )],
        &json!({"stale_rows": 3}),
    );
    table.load_finding(&[update(1)], &json!({}));
}
