//! `logferry convert` carries rows and positions into a table.

use serde_json::json;

use super::{CONVERT_STEPS, Fixture, KEEP_ONE_SNAPSHOT, SHORT_LEASE, TABLE};
use crate::harness::{Job, now_ms};

const REJECTING: &str = "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";

/// Returns a table's fixture, and a plain job on its topic.
fn jobs() -> (Fixture, Job) {
    let table = Fixture::new(&format!("{REJECTING}{SHORT_LEASE}{TABLE}"));
    let plain = Job::new(&table.broker.address, "t", REJECTING);
    (table, plain)
}

#[test]
fn a_conversion_survives_kills_takes_later_runs_and_loads_continue_it() {
    let (mut table, plain) = jobs();
    let from = ["--from", plain.dataset.as_str()];
    plain.edit("type='int64', nullable", "type='int32', nullable");
    for run in 0..4 {
        table.add();
        plain.load().expect(0);
        match run {
            1 => plain.edit("type='int32', nullable", "type='int64', nullable"),
            2 => drop(plain.prints("rewind", &["--to", "2"])),
            _ => {}
        }
    }
    let old_files = plain.prints("files", &[]);
    for step in [CONVERT_STEPS, &["table.metadata_written", "publish.before"]].concat() {
        table.kill_at(step, "convert", &from);
    }
    table.run("convert", &from).expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("after the conversion");
    assert_eq!(
        (table.stored_files(), plain.prints("files", &[])),
        (3, old_files)
    );

    table.add();
    plain.load().expect(0);
    let later = table.run("convert", &from).expect(0).json;
    assert_eq!(
        [&later["runs"], &later["rows"], &later["through"]],
        [1, 6, 6]
    );
    assert_eq!(table.add().load().expect(0).rows(), 6);
    table.prove("after its own load");
    table
        .run("convert", &from)
        .expect(2)
        .says(&["a run of its own"]);
}

#[test]
fn avro_files_gaps_rejects_and_removed_rows_are_carried_over_under_another_grouping() {
    let (mut table, plain) = jobs();
    plain.edit("[output]", "[output]\nformat = 'avro'");
    table.job.edit(
        "event_time = ['ts']",
        "event_time = ['ts']\nkeys = [{name='year', time='%Y'}]",
    );
    for run in 0..3 {
        table.add();
        table.broker.add(&[json!({"n": "bad", "ts": now_ms()})]);
        plain
            .load_with(if run == 2 { &["--skip", "t-0@14"] } else { &[] })
            .expect(0);
    }
    plain.prints("prune", &["--keep-runs", "2"]);
    plain.prints("erase", &["--field", "n", "--value", "7", "--execute"]);
    let from = ["--from", plain.dataset.as_str()];
    table.run("convert", &from).expect(0);
    assert_eq!(table.numbers(), [6, 8, 9, 10, 11, 13, 14, 15, 16, 17]);
    assert_eq!(table.job.verify()["removed_before_conversion"], 8);
    assert_eq!(table.job.verify()["counts"], plain.verify()["counts"]);
    assert_eq!(
        table.run("files", &["--rejected"]).expect(0).json["rows"],
        2
    );

    plain.prints("erase", &["--field", "n", "--value", "8", "--execute"]);
    table
        .run("convert", &from)
        .expect(2)
        .says(&["erased from the old dataset", "convert again"]);
}

#[test]
fn the_mistakes_of_a_conversion_are_named() {
    let (mut table, plain) = jobs();
    let from = ["--from", plain.dataset.as_str()];
    table
        .run("convert", &from)
        .expect(2)
        .says(&["there is no dataset at", "--from"]);
    table
        .run("convert", &["--from", &table.job.dataset])
        .expect(2)
        .says(&["in place"]);
    let link = table.job.dir.path().join("link");
    std::os::unix::fs::symlink(table.job.dir.path(), &link).unwrap();
    table
        .run("convert", &["--from", link.to_str().unwrap()])
        .expect(2)
        .says(&["in place"]);
    for _ in 0..2 {
        table.add();
        plain.load().expect(0);
    }
    let erasure = ["--field", "n", "--value", "1", "--execute"];
    let mut killed = plain.command("erase");
    killed
        .args(erasure)
        .env("FAILPOINTS", "erase.recorded=return(kill)")
        .env("LOGFERRY__JOB__ENGINE__LEASE_TIMEOUT", "100ms")
        .output()
        .unwrap();
    table
        .run("convert", &from)
        .expect(2)
        .says(&["erasure has not finished"]);
    plain.prints("erase", &erasure);
    table
        .job
        .edit("[iceberg]", "[privacy]\nexclude = ['other']\n[iceberg]");
    table
        .run("convert", &from)
        .expect(2)
        .says(&["copies rows unchanged"]);
    table.job.edit("[privacy]\nexclude = ['other']\n", "");
    table.run("convert", &from).expect(0);
    plain.prints("rewind", &["--to", "1"]);
    table
        .run("convert", &from)
        .expect(2)
        .says(&["was rewound since"]);
}

#[test]
fn rows_from_before_a_privacy_rule_are_copied_with_a_warning() {
    let (mut table, plain) = jobs();
    table.add();
    plain.load().expect(0);
    for job in [&plain, &table.job] {
        job.edit("{name='name', type='string'}, ", "");
        job.edit("[schema]", "[privacy]\nexclude = ['name']\n[schema]");
    }
    table.add();
    plain.load().expect(0);
    let converted = table.run("convert", &["--from", &plain.dataset]).expect(0);
    crate::harness::assert_has(
        &converted.stderr,
        "run=000001 was loaded before `[privacy]` hid `name`",
    );
}

#[test]
fn a_table_is_regrouped_as_merges_erasures_and_other_writers_have_left_it() {
    let mut old = Fixture::in_rest_catalog("");
    old.load_runs(3);
    old.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    old.run("erase", &["--field", "n", "--value", "0", "--execute"])
        .expect(0);
    old.ask(&json!(["delete", "n = 1"]));
    old.ask(&json!(["append", {"n": 999}]));
    old.load_runs(1);
    let new = Fixture::new(TABLE);
    new.job.edit(&new.broker.address, &old.broker.address);
    new.job
        .edit("event_time = ['ts']", "event_time = ['ts']\nkeys = []");
    new.run("convert", &["--from", &old.job.dataset])
        .expect(0)
        .warns(&["23 rows, and the new one 22"]);
    assert_eq!(new.job.status()["table"]["files"], 1);
    old.add();
    new.job.load().expect(0);
    assert_eq!(new.numbers(), Vec::from_iter(2..30));
    assert_eq!(new.job.verify()["removed_before_conversion"], 2);
}

#[test]
fn retried_rows_are_copied_once_after_another_engine_has_compacted_them() {
    let mut old = Fixture::in_rest_catalog(REJECTING);
    for _ in 0..2 {
        old.add();
        old.broker
            .add(&[json!({"n": old.records, "ts": 1_600_000_000_000_u64})]);
        old.records += 1;
    }
    old.job.load().expect(0);
    old.job
        .edit("[grouping]", "[grouping]\nmax_past = '36500d'");
    old.run("retry", &[]).expect(0);
    old.ask(&json!(["compact"]));
    let mut new = Fixture::new(TABLE);
    new.run("convert", &["--from", &old.job.dataset]).expect(0);
    new.records = old.records;
    new.prove("converted");
}

#[test]
fn a_table_whose_rows_cannot_be_traced_to_their_runs_is_refused() {
    let mut old = Fixture::in_rest_catalog("").without_coordinates();
    old.load_runs(2);
    old.ask(&json!(["compact"]));
    Fixture::new(TABLE)
        .run("convert", &["--from", &old.job.dataset])
        .expect(2)
        .says(&["offsets do not identify the rows"]);
}

#[test]
fn a_reshaped_table_goes_on_under_the_old_name() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    let [catalog, name] = table.table.clone();
    let new = table.job.copy();
    let temporary = format!("{name}_new");
    new.edit(&name, &temporary);
    new.edit("type='int64'", "type='string'");
    new.edit("[schema]", "[drift]\n[schema]");
    new.reshape(&table.job).expect(0);

    table.ask(&json!(["rename_table", format!("{name}_old")]));
    super::clients::pyiceberg(&json!([catalog, temporary, "rename_table", name]));
    new.edit(&temporary, &name);
    table.add();
    new.load().expect(0);
    new.verify();
    assert_eq!(
        table.ask(&json!(["select", ["n"]])),
        json!(Vec::from_iter((0..18).map(|n| [n.to_string()])))
    );
}
