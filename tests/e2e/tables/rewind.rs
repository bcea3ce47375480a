//! A rewind finds its rows in the files that logferry or another writer has rewritten.

use serde_json::json;
use test_support::RestCatalog;

use super::clients::LineClient;
use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE};
use crate::harness::{assert_has, events, now_ms};

#[test]
fn merged_and_erased_files_are_rewound_without_coordinates() {
    let mut table = Fixture::new(TABLE).without_coordinates();
    for _ in 0..3 {
        table.load_runs(1);
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    }
    table
        .run("erase", &["--field", "n", "--value", "0", "--execute"])
        .expect(0);
    for kept in [2, 1] {
        table.run("rewind", &["--to", &kept.to_string()]).expect(0);
        assert_eq!(table.stored_numbers(), Vec::from_iter(1..kept * 6));
    }
    table.job.load().expect(0);
    assert_eq!(table.stored_numbers(), Vec::from_iter(1..18));
    let (code, report) = table.job.verify_report();
    assert_eq!(
        (code, &report["offsets_proved"], &report["table"]["rows"]),
        (0, &json!(false), &json!(17))
    );
}

#[test]
fn the_rows_in_the_files_of_another_writer_are_found_by_their_offsets() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(4);
    table.ask(&json!(["compact"]));
    table.run("rewind", &["--to", "2"]).expect(0);
    table.load_runs(1);
    table.run("maintain", &[]).expect(0);
    table.prove("after a merge of rows with and without their runs");
    table.run("rewind", &["--to", "1"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
}

#[test]
fn without_coordinates_another_writer_blocks_only_the_runs_that_it_has_rewritten() {
    for advice in [json!(["rollback", -3]), json!(["delete", "n >= 12"])] {
        let mut table = Fixture::in_rest_catalog("").without_coordinates();
        table.load_runs(2);
        table.ask(&json!(["compact"]));
        table.load_runs(2);
        table.run("maintain", &[]).expect(0);
        table
            .run("rewind", &["--to", "1"])
            .expect(2)
            .says(&["another writer", "no coordinate columns"]);
        table.run("rewind", &["--to", "3"]).expect(0);
        assert_eq!(table.stored_numbers(), Vec::from_iter(0..18));

        // The other writer comes between the rewind's run and the table's commit.
        table.kill_at("table.before_commit", "rewind", &["--to", "2"]);
        table.ask(&json!(["compact"]));
        table
            .job
            .load()
            .expect(2)
            .says(&["roll the table back", "delete those rows"]);
        table.ask(&advice);
        let accepts = &["--accept-table"][usize::from(advice[0] == "rollback")..];
        table.job.load_with(accepts).expect(0);
        assert_eq!(table.stored_numbers(), Vec::from_iter(0..24), "{advice}");
    }
}

#[test]
fn an_accepted_rollback_does_not_bring_rewound_rows_back() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(3);
    table.run("maintain", &[]).expect(0);
    for kept in ["2", "1"] {
        table.run("rewind", &["--to", kept]).expect(0);
    }
    table.ask(&json!(["rollback", -3]));
    assert_eq!(table.numbers(), Vec::from_iter(0..18));
    table.job.load().expect(2).says(&["--accept-table"]);
    table.job.load_with(&["--accept-table"]).expect(0);
    table.prove("after the reload");
}

#[test]
fn an_accepted_rollback_names_the_rewind_that_loads_the_lost_rows_again() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(3);
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.ask(&json!(["rollback", -3]));
    let accepted = table.job.load_with(&["--accept-table"]).expect(0);
    assert_has(&accepted.stderr, "`logferry rewind JOB --to 1`");
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.prove("after the advice");
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_spark"]
fn long_table_spark_updates_a_row_of_a_rewound_run() {
    let catalog = RestCatalog::start().unwrap();
    let properties = "properties = { 'write.update.mode' = 'merge-on-read' }\n";
    let mut table = Fixture::in_catalog(&catalog.url(), "db.t", properties);
    let mut spark = LineClient::spark(&["type=rest".to_owned(), format!("uri={}", catalog.url())]);
    table.load_runs(2);
    for change in [
        "n = 100 where n = 7",
        "_event_time = timestamp '2001-01-01' where n = 8",
    ] {
        spark.sql(&format!("update c.db.t set {change}")).unwrap();
    }
    table.run("rewind", &["--to", "1"]).expect(0);
    assert_eq!(
        spark.sql("select count(*), max(n) from c.db.t"),
        Ok(json!([[6, 5]]))
    );
    table.job.load().expect(0);
    spark.sql("refresh table c.db.t").unwrap();
    spark
        .sql("update c.db.t set _offset = null where n = 7")
        .unwrap();
    let refused = table.run("rewind", &["--to", "1"]).expect(2);
    refused.says(&["misses 1 of the rewound rows"]);
}

/// Does what the stopped load advises: deletes the rows from `n = 6` on, accepts the table, rewinds and loads again.
fn replace_the_rows_in_doubt(table: &Fixture, options: &[&str]) {
    let stopped = table.job.load_with(options).expect(2);
    stopped.says(&["same offsets", "t-0@6", "rewind JOB --to 1`"]);
    assert_eq!(table.job.verify_report().0, 65);
    table.ask(&json!(["delete", "n >= 6"]));
    table.job.load_with(&["--accept-table"]).expect(0);
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
}

/// Rewinds the second of two runs, and restores a snapshot of another writer that has both and names no run.
fn undo_a_rewind_by_a_tag(table: &mut Fixture, between: impl FnOnce(&Fixture)) {
    table.load_runs(2);
    table.ask(&json!(["compact"]));
    table.ask(&json!(["tag", "weekly"]));
    between(table);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.ask(&json!(["shorten_metadata_log"]));
    table.ask(&json!(["restore", "weekly"]));
}

#[test]
fn a_rollback_to_unknown_runs_doubles_no_rewound_row() {
    for (name, reloads) in [("rewound", false), ("reloaded", true)] {
        let mut table = Fixture::in_rest_catalog("");
        undo_a_rewind_by_a_tag(&mut table, |table| {
            table.run("rewind", &["--to", "1"]).expect(0);
            if reloads {
                table.job.load().expect(0);
            }
        });
        if reloads {
            replace_the_rows_in_doubt(&table, &["--accept-table"]);
        } else {
            table.add().load_with(&["--accept-table"]).expect(0);
        }
        table.prove(name);
    }
}

#[test]
fn returned_rows_that_cannot_be_found_stop_every_load_until_they_are_accepted() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    undo_a_rewind_by_a_tag(&mut table, |table| {
        table.ask(&json!(["delete", "n >= 6"]));
        let accepted = ["--to", "1", "--accept-table"];
        table.run("rewind", &accepted).expect(0);
    });
    table.kill_at("table.committed", "load", &["--accept-table"]);
    for options in [&["--accept-table"][..], &[], &[]] {
        let stopped = table.job.load_with(options).expect(2);
        stopped.says(&["t-0@6", "event times from", "delete those rows"]);
    }
    table
        .run("verify", &[])
        .expect(65)
        .says(&["nothing is damaged"]);
    table.ask(&json!(["delete", "n >= 6"]));
    table.job.load_with(&["--accept-table"]).expect(0);
    table.load_runs(1);
    assert_eq!(table.stored_numbers(), Vec::from_iter(0..18));
    assert_eq!(table.job.verify_report().0, 0);
}

#[test]
fn a_rollback_behind_a_reload_does_not_pass_rewound_rows_off_as_the_new_ones() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    table.ask(&json!(["compact"]));
    table.ask(&json!(["tag", "compacted"]));
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.ask(&json!(["restore", "compacted"]));
    table
        .run("verify", &[])
        .expect(65)
        .says(&["nothing is damaged"]);
    table.job.load_with(&["--accept-table"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
}

#[test]
fn a_rollback_that_an_expiry_has_hidden_doubles_no_rewound_row() {
    for (name, change) in [
        ("compacted", json!(["compact"])),
        ("deleted", json!(["delete", "n = 7"])),
    ] {
        let mut table = Fixture::in_rest_catalog("");
        table.load_runs(2);
        table.run("rewind", &["--to", "1"]).expect(0);
        table.ask(&json!(["rollback", -2]));
        table.ask(&change);
        table.expire_beyond_the_metadata_log();
        table
            .run("verify", &[])
            .expect(65)
            .says(&["nothing is damaged"]);
        let loaded = table.job.load().expect(0);
        assert_has(&loaded.stderr, "cannot check the table for a rollback");
        assert_has(&loaded.stderr, "removing rewound rows");
        table.prove(name);
    }
}

#[test]
fn a_hidden_rollback_behind_a_reload_stops_the_load() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.ask(&json!(["rollback", -3]));
    table.ask(&json!(["compact"]));
    table.expire_beyond_the_metadata_log();
    replace_the_rows_in_doubt(&table, &[]);
    table.prove("after the advice");
}

#[test]
fn an_expiry_stops_loads_only_beyond_the_metadata_log_and_only_once() {
    for keeps_log in [true, false] {
        let mut table = Fixture::in_rest_catalog("").without_coordinates();
        table.load_runs(2);
        table.run("rewind", &["--to", "1"]).expect(0);
        table.job.load().expect(0);
        for round in 0..3 {
            table.ask(&json!(["compact"]));
            if keeps_log {
                table.ask(&json!(["expire"]));
            } else {
                table.expire_beyond_the_metadata_log();
            }
            if !keeps_log && round == 0 {
                table.job.load().expect(2).says(&["or if it was not"]);
                table.job.load_with(&["--accept-table"]).expect(0);
            }
            table.load_runs(1);
        }
        assert_eq!(table.stored_numbers(), Vec::from_iter(0..30));
    }
}

#[test]
fn after_a_possible_rollback_only_a_lost_run_behind_the_rewound_ones_stops_the_load() {
    for (lost, code) in [(1, 0), (5, 2)] {
        let mut table = Fixture::in_rest_catalog("");
        table.load_runs(3);
        table.run("rewind", &["--to", "2"]).expect(0);
        if lost == 5 {
            table.job.load().expect(0);
            table.load_runs(1);
        }
        std::fs::remove_dir_all(format!("{}/run={lost:06}", table.job.dataset)).unwrap();
        table.run("prune", &["--missing", "--execute"]).expect(0);
        table.ask(&json!(["compact"]));
        table.expire_beyond_the_metadata_log();
        let loaded = table.job.load().expect(code);
        if code == 2 {
            loaded.says(&["the lost run=000005 may have loaded the same offsets"]);
            table.job.load_with(&["--accept-table"]).expect(0);
        }
        table.load_runs(1);
    }
}

#[test]
fn accepting_a_rollback_does_not_accept_the_untraceable_rows_of_a_pending_rewind() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    table.load_runs(2);
    for step in [
        json!(["compact"]),
        json!(["tag", "old"]),
        json!(["rollback", 1]),
    ] {
        table.ask(&step);
    }
    table.load_runs(1);
    table.kill_at("table.before_commit", "rewind", &["--to", "1"]);
    table.ask(&json!(["restore", "old"]));
    let stopped = table.job.load_with(&["--accept-table"]).expect(2);
    stopped.says(&["delete those rows"]);
}

#[test]
fn a_killed_rewind_is_finished_by_the_same_command() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    table.kill_at("table.before_commit", "rewind", &["--to", "1"]);
    let unfinished = table.run("verify", &[]).expect(65);
    unfinished.says(&["nothing is damaged"]);
    assert_has(&unfinished.json.to_string(), "still has run=000002");
    table.run("rewind", &["--to", "1"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
}

#[test]
fn a_rewind_finds_a_row_whose_event_time_another_writer_has_changed() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    table.ask(&json!(["postpone", "n = 7"]));
    table.run("rewind", &["--to", "1"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter(0..6));
}

#[test]
fn a_rewind_warns_of_rows_that_it_has_not_found() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    table.ask(&json!(["delete", "n >= 10"]));
    let rewound = table.run("rewind", &["--to", "1"]).expect(0);
    assert_has(&rewound.stderr, "2 of the rewound rows were not found");
}

#[test]
fn rewound_rows_that_have_lost_their_coordinates_stop_the_rewind() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    table.ask(&json!(["compact"]));
    table.ask(&json!(["clear_offsets", "n >= 10"]));
    table.ask(&json!(["append", {"n": 100}]));
    let refused = table.run("rewind", &["--to", "1"]).expect(2);
    refused.says(&["misses 2 of the rewound rows", "rows without coordinates"]);
    table.ask(&json!(["delete", "n = 10 or n = 11"]));
    table
        .run("rewind", &["--to", "1", "--accept-table"])
        .expect(0);
    table.job.load().expect(0);
    assert_eq!(table.stored_numbers(), Vec::from_iter((0..12).chain([100])));
}

#[test]
fn a_deletion_by_the_named_event_times_and_the_named_rewind_leave_each_row_once() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    table.load_runs(1);
    // The second run has the times of the first, and the third is still in its own files.
    table.broker.add(&events(0, 6, 9));
    table.job.load().expect(0);
    table.ask(&json!(["compact"]));
    table.load_runs(1);
    let refused = table.run("rewind", &["--to", "1"]).expect(2);
    refused.says(&["`logferry rewind JOB --to 0 --dry-run`"]);
    let message = table.run("rewind", &["--to", "0"]).expect(2).stderr;
    let (_, times) = message.split_once("event times from ").unwrap();
    let [from, _, to, ..] = times.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{message}");
    };
    let condition = format!("_event_time >= '{from}' and _event_time <= '{to}'");
    table.ask(&json!(["delete", condition.replace('Z', "+00:00")]));
    assert_eq!(table.stored_numbers(), [0; 0]);
    table
        .run("rewind", &["--to", "0", "--accept-table"])
        .expect(0);
    table.job.load().expect(0);
    assert_eq!(table.stored_numbers().len(), 18);
}

#[test]
fn a_stop_after_a_rollback_names_only_the_rewind_that_restores_all_deleted_rows() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    table.load_runs(1);
    table.broker.add(&events(0, 6, 9));
    table.job.load().expect(0);
    table.run("rewind", &["--to", "1"]).expect(0);
    table.ask(&json!(["rollback", -2]));
    table.ask(&json!(["compact"]));
    table.expire_beyond_the_metadata_log();
    let stopped = table.job.load().expect(2);
    stopped.says(&["after `logferry rewind JOB --to 0`"]);
    assert!(!stopped.stderr.contains("--to 1"), "{}", stopped.stderr);
}

#[test]
fn another_writers_append_blocks_no_rewind() {
    let mut table = Fixture::in_rest_catalog("").without_coordinates();
    table.load_runs(2);
    table.run("maintain", &[]).expect(0);
    table.ask(&json!(["append", {"n": 100}]));
    table.run("rewind", &["--to", "1"]).expect(0);
    assert_eq!(table.stored_numbers(), Vec::from_iter((0..6).chain([100])));
}

#[test]
fn rows_that_have_become_too_old_and_files_that_are_too_young_are_named() {
    let mut table = Fixture::new("[iceberg]\n[grouping]\nevent_time = ['ts']\nmax_past = '90d'\n");
    table
        .broker
        .add(&[json!({"n": 0, "ts": now_ms() - 40 * 86_400_000})]);
    table.job.load().expect(0);
    assert_eq!(table.run("maintain", &[]).expect(0).json["young_files"], 1);
    table.job.edit("'90d'", "'30d'");
    assert_has(
        &table.run("rewind", &["--to", "0"]).expect(0).stderr,
        "`grouping.max_past` to 42d",
    );
    table.job.edit("'30d'", "'42d'");
    table.job.load().expect(0);
    table.records = 1;
    table.prove("after the reload");
    let output = table
        .job
        .sql(&[], "select count(*) from t")
        .output()
        .unwrap();
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "the job's dataset is the table job",
    );
}
