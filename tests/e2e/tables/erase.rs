//! `logferry erase` and `prune --before` remove exactly their rows, and `verify` still proves the others.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{
    COMMIT_STEPS, ERASE_STEPS, Fixture, KEEP_ONE_SNAPSHOT, PRUNE_STEPS, REPLACE_STEPS, SHORT_LEASE,
    TABLE,
};
use crate::harness::{asleep_at, assert_has, files_below, now_ms, pause, wake};

const USERS: &str = "[schema]\nrest_column = '_rest'\ncolumns = [{name='n', type='int64'}, {name='ts', type='timestamp_ms'}]\n\
    [records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";
/// Every erased user's name has this text, and no other has.
const DOOMED: &str = "doomed";
const AVRO: &str = "[output]\nformat = 'avro'";

/// Loads three runs with a row and a rejected record for each user. In the first, the user is only in the rest column.
fn load_users(fixture: &Fixture, users: &[String]) {
    for run in 0..3 {
        let records = users.iter().zip(0..).flat_map(|(user, n): (_, i64)| {
            let row = json!({"n": n, "user": {"id": user}, "ts": now_ms() - n % 3 * 3_600_000});
            [row, json!({"n": "bad", "user": {"id": user}})]
        });
        fixture.broker.add(&records.collect::<Vec<_>>());
        fixture.job.load().expect(0);
        if run == 0 {
            fixture.job.edit(
                "columns = [",
                "columns = [{name='user', type='struct<id: string>'}, ",
            );
        }
    }
}

/// Erases every `stride`th user in parts, each by a command that is killed at one step and then repeated.
fn erase_with_kills(kind: &str, count: usize, stride: usize) {
    let is_table = kind == TABLE;
    let fixture = Fixture::new(&format!(
        "{USERS}{SHORT_LEASE}{}",
        if is_table { TABLE } else { "" }
    ));
    if kind == AVRO {
        fixture.job.edit("[output]", AVRO);
    }
    let users: Vec<_> = (0..count)
        .map(|n| format!("{}-{n}", if n % stride == 0 { DOOMED } else { "kept" }))
        .collect();
    load_users(&fixture, &users);
    let rows = |filter: &str| {
        fixture.query(
            &["--no-tail"],
            &format!("select * from job where {filter} order by _offset"),
        )
    };
    let (others, doomed) = (
        rows(&format!("n % {stride} <> 0")),
        users.iter().step_by(stride).cloned().collect::<Vec<_>>(),
    );
    let holding = || fixture.ask(&json!(["holding", fixture.job.dataset, DOOMED]));
    assert_ne!(holding(), json!([]));

    let table_steps = [COMMIT_STEPS, &["rewrite.written"]].concat();
    let steps = [
        ERASE_STEPS,
        REPLACE_STEPS,
        if is_table { &table_steps } else { &[] },
    ]
    .concat();
    let file = fixture.job.dir.path().join("users.txt");
    let arguments = [
        "--field",
        "user.id",
        "--values",
        file.to_str().unwrap(),
        "--execute",
    ];
    fs::write(&file, doomed.join("\r\n")).unwrap();
    let shown = fixture.run("erase", &arguments[..4]).expect(0).json;
    assert_eq!([&shown["rows"], &shown["rejected"]], [3 * doomed.len(); 2]);
    for (at, step) in steps.iter().enumerate() {
        fs::write(
            &file,
            doomed
                .iter()
                .skip(at)
                .step_by(steps.len())
                .cloned()
                .collect::<Vec<_>>()
                .join("\n"),
        )
        .unwrap();
        fixture.kill_at(step, "erase", &arguments);
        if *step == "erase.recorded" {
            let verified = fixture.run("verify", &[]).expect(65);
            verified.says(&["run the commands"]);
            assert_has(
                &verified.json["problems"].to_string(),
                "run `logferry erase` again",
            );
        }
        fixture.run("erase", &arguments).expect(0);
    }
    if is_table {
        assert_ne!(holding(), json!([]));
        fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    }
    assert_eq!(holding(), json!([]));
    assert!(
        rows("true") == others && others.lines().count() == 3 * (count - doomed.len()),
        "other rows have changed"
    );
    let report = fixture.job.verify();
    let in_table = report["table"]["erased_rows"].as_u64().unwrap_or(0);
    assert_eq!(
        report["erased_rows"].as_u64().unwrap() + in_table,
        6 * doomed.len() as u64
    );
}

#[test]
fn users_are_erased_from_a_plain_dataset_despite_kills() {
    erase_with_kills("", 100, 10);
}

#[test]
fn users_are_erased_from_avro_files_despite_kills() {
    erase_with_kills(AVRO, 100, 10);
}

#[test]
fn users_are_erased_from_a_table_despite_kills() {
    erase_with_kills(TABLE, 100, 10);
}

#[test]
#[ignore = "100 of 10,000 users are erased from each kind of dataset, with a kill at each step. \
            Run: tests/long table_erasure"]
fn long_table_erasure() {
    for kind in ["", AVRO, TABLE] {
        erase_with_kills(kind, 10_000, 100);
    }
}

fn erasing<'a>(field: &'a str, value: &'a str) -> [&'a str; 5] {
    ["--field", field, "--value", value, "--execute"]
}

#[test]
fn a_second_erasure_waits_and_a_paused_one_cannot_put_rows_back() {
    let mut plain = Fixture::new(SHORT_LEASE);
    plain.load_runs(1);
    let mut patient = plain.command("erase", &erasing("n", "1"));
    patient.env("LOGFERRY__JOB__ENGINE__LEASE_TIMEOUT", "1h");
    let working = asleep_at(patient, "erase.alone");
    plain
        .run("erase", &erasing("n", "2"))
        .expect(75)
        .says(&["the last step of a fix is at work"]);
    wake(working).expect(0);

    let sleeper = asleep_at(plain.command("erase", &erasing("n", "2")), "erase.recorded");
    pause(Duration::from_millis(350));
    plain.run("erase", &erasing("n", "3")).expect(0);
    wake(sleeper).expect(75);
    assert_eq!(plain.job.select("n"), json!([[0], [2], [4], [5]]));
    plain.run("erase", &erasing("n", "2")).expect(0);
    assert_eq!(plain.job.verify()["erased_rows"], 3);
}

#[test]
fn an_erasure_and_a_merge_beside_it_leave_the_rows_erased() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    let merge = asleep_at(table.command("maintain", &[]), "table.before_commit");
    table.run("erase", &erasing("n", "1")).expect(0);
    wake(merge).expect(0);
    let erasure = asleep_at(table.command("erase", &erasing("n", "7")), "erase.recorded");
    assert_eq!(
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["merged_files"],
        2
    );
    assert_eq!(wake(erasure).expect(0).json["rows"], 1);
    assert_eq!(table.numbers(), [0, 2, 3, 4, 5, 6, 8, 9, 10, 11]);
    assert_eq!(table.job.verify()["table"]["erased_rows"], 2);
}

#[test]
fn a_rewind_brings_erased_rows_back_only_if_it_is_told_to() {
    for kind in ["", TABLE] {
        let mut fixture = Fixture::new(kind);
        fixture.load_runs(3);
        fixture.run("erase", &erasing("name", "event 7")).expect(0);
        fixture.run("rewind", &["--to", "2"]).expect(0);
        fixture
            .run("rewind", &["--to", "1"])
            .expect(2)
            .says(&["run=000002", "--allow-erased"]);
        fixture
            .run("rewind", &["--to", "1", "--allow-erased"])
            .expect(0);
        fixture.job.load().expect(0);
        assert_eq!(
            (
                fixture.job.rows(),
                fixture.query(&[], "select count(*) n from job")
            ),
            (18, "{\"n\":18}\n".to_owned())
        );
        fixture.run("erase", &erasing("name", "event 7")).expect(0);
        fixture.job.verify();
    }
}

#[test]
fn a_value_goes_from_a_renamed_column_and_from_the_tasks_of_a_killed_load() {
    for kind in ["", TABLE] {
        let fixture = Fixture::new(&format!("{SHORT_LEASE}{kind}"));
        let add = || {
            fixture.broker.add(&[
                json!({"n": 1, "name": DOOMED}),
                json!({"n": 2, "name": "kept"}),
            ]);
        };
        add();
        fixture.job.load().expect(0);
        fixture
            .job
            .edit("name='name'", "name='renamed', field='name'");
        add();
        fixture.job.load().expect(0);
        add();
        fixture.kill_at("publish.before", "load", &[]);
        let report = fixture
            .run(
                "erase",
                &[&erasing("renamed", DOOMED)[..], &["--value", "absent"]].concat(),
            )
            .expect(0)
            .json;
        assert_eq!([&report["rows"], &report["unmatched_values"]], [2, 1]);
        if kind == TABLE {
            fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        }
        assert_eq!(
            fixture.ask(&json!(["holding", fixture.job.dataset, DOOMED])),
            json!([])
        );
    }
}

#[test]
fn a_rejected_record_is_judged_by_the_field_of_a_renamed_column() {
    let plain = Fixture::new(USERS);
    plain.job.edit(
        "columns = [",
        "columns = [{name='user_id', field='uid', type='int64'}, ",
    );
    plain
        .broker
        .add(&[json!({"n": 1, "uid": 42}), json!({"n": "bad 42", "uid": 7})]);
    plain.job.load().expect(0);
    let report = plain.run("erase", &erasing("user_id", "42")).expect(0).json;
    assert_eq!([&report["rows"], &report["rejected"]], [1, 0]);
}

#[test]
fn the_files_of_a_killed_first_load_are_named_until_its_lease_expires() {
    let fixture = Fixture::new("[engine]\nlease_timeout = '4s'\n");
    fixture.broker.add(&[json!({"n": 1, "name": DOOMED})]);
    fixture.kill_at("publish.before", "load", &["--create"]);
    let erase = || fixture.run("erase", &erasing("name", DOOMED));
    let (early, stayed) = (erase(), fixture.stored_files());
    let early = early.expect(if stayed > 0 { 76 } else { 0 });
    assert_eq!(early.json["unfinished_loads"], stayed);
    pause(Duration::from_secs(4));
    assert_eq!(erase().expect(0).json["unfinished_loads"], 0);
    assert_eq!(fixture.stored_files(), 0);
}

#[test]
fn keys_masks_and_unreadable_records_are_erased_and_mistakes_are_named() {
    let more = "[grouping]\nevent_time = ['ts']\nkeys = [{name='number', column='n'}]\n\
        [records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";
    let plain = Fixture::new(more);
    let keyed = [
        json!({"n": 1, "name": "a", "id": "k"}),
        json!({"n": 1, "name": "b", "id": "l"}),
    ]
    .map(|record| record.to_string());
    crate::harness::assert_success(&crate::harness::produce(
        &plain.broker.address,
        "t",
        &["--format", "json", "--key", "id"],
        &keyed,
    ));
    plain
        .broker
        .add(&[r#"{"name": "secret", broken"#, "other text"]);
    plain.job.load().expect(0);
    let empty = plain.job.dir.path().join("empty.txt");
    fs::write(&empty, "\n").unwrap();
    plain
        .run(
            "erase",
            &["--field", "name", "--values", empty.to_str().unwrap()],
        )
        .expect(2)
        .says(&["has no value"]);
    plain
        .run("erase", &erasing("name", ""))
        .expect(2)
        .says(&["--value is empty"]);
    plain
        .run("erase", &erasing("nmae", "a"))
        .expect(2)
        .says(&["no row has the field `nmae`"]);
    plain
        .run("erase", &erasing("n", "1"))
        .expect(2)
        .says(&["names of directories"]);
    plain
        .run("erase", &erasing("ts", "1"))
        .expect(2)
        .says(&["timestamp_ms"]);
    assert_eq!(
        plain.run("erase", &erasing("_key", "k")).expect(0).json["rows"],
        1
    );
    let unjudged = plain
        .run("erase", &erasing("name", "secret"))
        .expect(76)
        .json;
    assert_eq!(unjudged["unjudged_samples"], json!(["t-0@2"]));
    let taken = plain.run(
        "erase",
        &[&erasing("name", "secret")[..], &["--unjudged"]].concat(),
    );
    assert_eq!(taken.expect(0).json["rejected"], 1);
    assert_eq!(plain.job.verify()["erased_rows"], 2);
}

#[test]
fn a_masked_field_is_found_by_its_value_and_its_secret() {
    let mut plain = Fixture::new("[privacy]\nmask = ['name']\nsecret_env = 'SECRET'\n");
    plain.job.set("SECRET", "a secret of sufficient length");
    plain.load_runs(1);
    assert_eq!(
        plain
            .run("erase", &erasing("name", "event 3"))
            .expect(0)
            .json["rows"],
        1
    );
    plain
        .job
        .set("SECRET", "another secret of sufficient length");
    let report = plain
        .run("erase", &erasing("name", "event 4"))
        .expect(76)
        .json;
    assert_eq!(
        (&report["rows"], &report["other_secrets"]),
        (&json!(0), &json!(1))
    );
    let earlier = plain.job.dir.path().join("earlier.secret");
    fs::write(&earlier, "a secret of sufficient length").unwrap();
    let arguments = [
        &erasing("name", "event 4")[..],
        &["--earlier-secret", earlier.to_str().unwrap()],
    ]
    .concat();
    assert_eq!(plain.run("erase", &arguments).expect(0).json["rows"], 1);
}

#[test]
fn a_path_leads_through_maps_of_any_values() {
    let columns = "{name='n', type='int64'}, {name='ts', type='timestamp_ms'}, {name='structs', type='map<struct<u: string>>'}, \
        {name='objects', type='map<json>'}, {name='maps', type='map<map<list<string>>>'}";
    for kind in ["", TABLE] {
        let fixture = Fixture::new(&format!("[schema]\ncolumns = [{columns}]\n{kind}"));
        let mut rows = [
            json!({"structs": {"a.b": {"u": "x"}}}),
            json!({"objects": {"a": {"u": "x"}}}),
            json!({"maps": {"a": {"b": ["y", "x"]}}}),
            json!({"structs": {"a": {"u": "x"}}, "objects": {"u": "x"}, "maps": {"b": {"a": ["x"]}}}),
        ];
        for (row, n) in rows.iter_mut().zip(0..) {
            (row["n"], row["ts"]) = (json!(n), json!(now_ms()));
        }
        fixture.broker.add(&rows);
        fixture.job.load().expect(0);
        for field in [
            "structs.b.u",
            "structs.a.typo",
            "objects.a.typo",
            "maps.a.typo",
        ] {
            let refused = fixture.run("erase", &erasing(field, "x")).expect(2);
            refused.says(&["no row has the field", "`records.rare_fields`"]);
            assert_eq!(refused.json["unmatched_values"], 1, "{field}");
        }
        fixture.job.edit(
            "[schema]",
            "[records]\nrare_fields = ['maps.a.typo']\n[schema]",
        );
        fixture.run("erase", &erasing("maps.a.typo", "x")).expect(0);
        for field in ["structs.a.b.u", "objects.a.u", "maps.a.b"] {
            assert_eq!(
                fixture.run("erase", &erasing(field, "x")).expect(0).json["rows"],
                1,
                "{field}"
            );
        }
        assert_eq!(
            fixture.query(&["--no-tail"], "select n from job"),
            "{\"n\":3}\n"
        );
    }
}

#[test]
fn a_value_inside_an_object_at_the_end_of_the_path_is_named_until_it_is_erased() {
    for kind in ["", TABLE] {
        let fixture = Fixture::new(&format!("{USERS}{kind}"));
        let users = [
            json!(7),
            json!({"id": 7}),
            json!({"age": [7]}),
            json!({"id": 77}),
        ];
        let rows = users
            .iter()
            .zip(0..)
            .map(|(user, n)| json!({"n": n, "user": user, "ts": now_ms()}));
        fixture.broker.add(&rows.collect::<Vec<_>>());
        fixture.job.load().expect(0);
        for (more, code, samples) in [
            (&[][..], 76, json!(["t-0@1", "t-0@2"])),
            (&["--field", "user.id"], 76, json!(["t-0@2"])),
            (&["--unjudged"], 0, json!([])),
        ] {
            let report = fixture
                .run("erase", &[&erasing("user", "7")[..], more].concat())
                .expect(code)
                .json;
            assert_eq!(
                (&report["rows"], &report["unjudged_samples"]),
                (&json!(1), &samples)
            );
        }
        assert_eq!(
            fixture.query(&["--no-tail"], "select n from job"),
            "{\"n\":3}\n"
        );
    }
}

#[test]
fn a_damaged_file_is_named_and_the_others_are_erased_from() {
    for kind in ["", TABLE] {
        let mut fixture = Fixture::new(kind);
        fixture.load_runs(3);
        let mut files = files_below(&Path::new(&fixture.job.dataset).join("run=000003"));
        files.retain(|file| file.extension().is_some_and(|end| end == "parquet"));
        let intact = fs::read(&files[0]).unwrap();
        super::damage(&files[0]);
        let arguments = [&erasing("n", "1")[..], &["--value", "absent"]].concat();
        let erased = fixture.run("erase", &arguments).expect(65);
        erased.says(&[
            "cannot search 1 missing or damaged file",
            "run=000003",
            "restore",
        ]);
        assert_eq!(erased.json["rows"], 1);
        fs::write(&files[0], intact).unwrap();
        let (run, aside) = (
            Path::new(&fixture.job.dataset).join("run=000002"),
            fixture.job.dir.path().join("aside"),
        );
        fs::rename(&run, &aside).unwrap();
        let erased = fixture.run("erase", &erasing("n", "2")).expect(65);
        erased.says(&["cannot search 1 missing run"]);
        assert_eq!(erased.json["rows"], 1);
        fs::rename(aside, run).unwrap();
        fixture.run("erase", &arguments).expect(0);
        fixture.job.verify();
    }
}

#[test]
fn days_are_pruned_from_all_runs_once_it_is_confirmed() {
    let plain = Fixture::new(SHORT_LEASE);
    let today = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
    let records: Vec<Value> = (0..4)
        .map(|n| json!({"n": n, "ts": (n < 3).then(|| now_ms() - n * 86_400_000)}))
        .collect();
    for _ in 0..2 {
        plain.broker.add(&records);
        plain.job.load().expect(0);
    }
    assert_has(
        &plain.job.prints("prune", &["--before", &today]),
        "would prune 4 files",
    );
    assert_eq!(plain.stored_files(), 8);
    let arguments = ["--before", &today, "--execute"];
    for step in [PRUNE_STEPS, &["trash.renamed"]].concat() {
        plain.kill_at(step, "prune", &arguments);
        assert_has(
            &plain.job.verify_report().1["problems"].to_string(),
            "left over from a prune by date",
        );
    }
    plain.run("prune", &arguments).expect(0);
    assert_eq!(plain.job.select("n"), json!([[0], [3], [0], [3]]));
    assert_eq!(
        (
            &plain.job.verify()["pruned_files"],
            plain.job.prints("files", &[]).lines().count()
        ),
        (&json!(4), 4)
    );
    plain
        .run("files", &["--since-run", "1"])
        .expect(66)
        .says(&["pruned by date"]);
    plain.broker.add(&records[1..2]);
    plain.job.load().expect(0);
    assert_eq!(plain.query(&[], "select sum(n) n from job"), "{\"n\":7}\n");
}
