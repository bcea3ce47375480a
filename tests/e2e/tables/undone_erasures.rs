//! `verify` counts rows as erased only while their erasure is in effect, also if no offsets show that.

use serde_json::json;

use super::{Fixture, KEEP_ONE_SNAPSHOT};
use crate::harness::{Loaded, assert_has, now_ms};

const AFTER_ROLLBACK: &str = "--after-rollback";

fn erase(table: &Fixture, number: &str, more: &[&str]) -> Loaded {
    table.run(
        "erase",
        &[&["--field", "n", "--value", number], more].concat(),
    )
}

/// Returns the exit code of `verify`, and the rows that it counts as erased and as deleted.
fn counts(table: &Fixture) -> (i32, u64, u64) {
    let (code, report) = table.job.verify_report();
    let count = |name: &str| report["table"][name].as_u64().unwrap();
    (code, count("erased_rows"), count("deleted_rows"))
}

/// Erases the row 0, then the row 1, and rolls back to between the two. That also loses the six rows of a later run.
fn undo_the_second_erasure(table: &mut Fixture) {
    table.load_runs(1);
    erase(table, "0", &["--execute"]).expect(0);
    erase(table, "1", &["--execute"]).expect(0);
    table.load_runs(1);
    table.ask(&json!(["rollback", -3]));
    let status = table.run("status", &[]).json;
    assert_has(&status["table"]["error"].to_string(), "--accept-table");
    let accepted = table.job.load_with(&["--accept-table"]).expect(0);
    assert_has(&accepted.stderr, "may have undone erasures");
    assert_eq!(table.stored_numbers(), [1, 2, 3, 4, 5]);
    for options in [&[][..], &["--newest"], &["--without-data"]] {
        let verified = table.run("verify", options).expect(65);
        verified.says(&["nothing is damaged"]);
        assert_has(&verified.json["problems"].to_string(), AFTER_ROLLBACK);
    }
}

#[test]
fn without_coordinates_an_undone_erasure_is_a_problem_until_it_is_repeated() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    undo_the_second_erasure(&mut table);
    assert_eq!(counts(&table), (65, 1, 6));

    // Another user's erasure, a preview and a misspelled field confirm nothing.
    erase(&table, "2", &["--execute"]).expect(0);
    erase(&table, "1", &[AFTER_ROLLBACK]).expect(0);
    let misspelled = ["--field", "N", "--execute", AFTER_ROLLBACK];
    let refused = erase(&table, "99", &misspelled).expect(2);
    assert_eq!(refused.json["unconfirmed"], true);
    assert_eq!(counts(&table), (65, 2, 6));

    table.ask(&json!(["tag", "in_doubt"]));
    erase(&table, "1", &["--execute", AFTER_ROLLBACK]).expect(0);
    assert_eq!(table.stored_numbers(), [3, 4, 5]);
    assert_eq!(counts(&table), (0, 3, 6));

    table.ask(&json!(["restore", "in_doubt"]));
    table.job.load_with(&["--accept-table"]).expect(0);
    assert_eq!(counts(&table), (65, 2, 6));
}

#[test]
fn offsets_show_that_an_erasure_was_repeated_unless_its_rows_have_lost_them() {
    let mut table = Fixture::in_rest_catalog("");
    undo_the_second_erasure(&mut table);
    assert_eq!(counts(&table), (65, 1, 6));
    erase(&table, "1", &["--execute"]).expect(0);
    table.ask(&json!(["append", {"n": 100}]));
    assert_eq!(counts(&table), (0, 2, 6));

    let mut table = Fixture::in_rest_catalog("");
    undo_the_second_erasure(&mut table);
    table.ask(&json!(["clear_offsets", "n = 1"]));
    assert_eq!(counts(&table), (65, 1, 7));
    erase(&table, "1", &["--execute", AFTER_ROLLBACK]).expect(0);
    assert_eq!(table.stored_numbers(), [2, 3, 4, 5]);
    assert_eq!(counts(&table), (0, 2, 6));
}

#[test]
fn erasing_a_row_again_does_not_count_for_another_with_the_same_offset() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(1);
    table.recreate_topic();
    table.add().load_with(&["--accept-gap"]).expect(0);
    erase(&table, "1", &["--value", "7", "--execute"]).expect(0);
    table.ask(&json!(["rollback", -2]));
    table.job.load_with(&["--accept-table"]).expect(0);
    erase(&table, "7", &["--execute"]).expect(0);
    table.run("verify", &["--without-data"]).expect(65);
    erase(&table, "1", &["--execute", AFTER_ROLLBACK]).expect(0);
    assert_eq!(counts(&table), (0, 2, 0));
}

#[test]
fn an_expiry_that_the_rollback_has_undone_too_hides_no_erasure() {
    let table = Fixture::in_rest_catalog("");
    let old = |n| json!({"n": n, "ts": now_ms() - 3 * 86_400_000});
    table.broker.add(&[old(0), old(1)]);
    table.job.load().expect(0);
    erase(&table, "0", &["--execute"]).expect(0);
    table.job.edit("[iceberg]", "[iceberg]\nkeep = '1d'");
    table.job.edit("[grouping]", "[grouping]\nmax_past = '1d'");
    table.run("maintain", &[]).expect(0);
    assert_eq!(table.stored_numbers(), [0; 0]);
    table.ask(&json!(["rollback", 0]));
    table.job.load_with(&["--accept-table"]).expect(0);
    assert_eq!(table.stored_numbers(), [0, 1]);
    assert_eq!(counts(&table).0, 65);
}

#[test]
fn a_hidden_rollback_puts_only_those_erasures_in_doubt_that_it_can_have_undone() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    let hide_history = |table: &Fixture| {
        table.ask(&json!(["compact"]));
        table.expire_beyond_the_metadata_log();
    };
    table.load_runs(1);
    erase(&table, "0", &["--execute"]).expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.load_runs(1);
    hide_history(&table);
    assert_eq!(counts(&table), (0, 1, 0));

    erase(&table, "1", &["--execute"]).expect(0);
    table.ask(&json!(["rollback", -2]));
    hide_history(&table);
    let loaded = table.job.load().expect(0);
    assert_has(&loaded.stderr, "may have undone erasures");
    assert_eq!(counts(&table), (65, 1, 0));
    erase(&table, "1", &["--execute", AFTER_ROLLBACK]).expect(0);
    assert_eq!(counts(&table), (0, 2, 0));

    // The second erasure is in doubt once more, but a confirmation without rows then lasts.
    hide_history(&table);
    erase(&table, "1", &["--execute", AFTER_ROLLBACK]).expect(0);
    hide_history(&table);
    assert_eq!(counts(&table), (0, 1, 1));
}

#[test]
fn without_coordinates_a_killed_erasure_does_not_count() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    table.load_runs(1);
    let arguments = ["--field", "n", "--value", "0", "--execute"];
    table.kill_at("erase.recorded", "erase", &arguments);
    table.run("erase", &arguments).expect(0);
    table.ask(&json!(["delete", "n = 5"]));
    assert_eq!(counts(&table), (0, 1, 1));
}
