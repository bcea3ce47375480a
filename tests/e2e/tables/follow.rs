//! A table without a catalog takes each run once, whatever happens to the loads.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{COMMIT_STEPS, Fixture, KEEP_ONE_SNAPSHOT, LOAD_STEPS, SHORT_LEASE, TABLE};
use crate::harness::{
    Job, Loaded, asleep_at, assert_has, assert_success, files_below, list, logferry, now_ms, wake,
};

#[test]
fn loads_that_are_killed_or_paused_at_each_step_add_every_run_once() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}"));
    table.add();
    table.kill_at("table.metadata_written", "load", &["--create"]);
    table.job.load().expect(0);
    for step in [COMMIT_STEPS, LOAD_STEPS, &["publish.after"]].concat() {
        table.add();
        table.kill_at(step, "load", &[]);
        table.load_runs(1);
        let sleeper = asleep_at(table.add().load_command(&[]), step);
        table.load_runs(1);
        wake(sleeper).expect(0);
    }
    table.prove("after all steps");
    let snapshots = table.ask(&json!(["snapshots"]));
    assert_eq!(
        snapshots.as_array().unwrap().len() as u64,
        table.records / 6
    );
    for snapshot in snapshots.as_array().unwrap() {
        let ends: Value = serde_json::from_str(snapshot["ends"].as_str().unwrap()).unwrap();
        assert_eq!(
            snapshot["offsets"],
            Value::from_iter(0..ends["t-0"].as_u64().unwrap())
        );
    }
    let metadata = Path::new(&table.table[1]).join("metadata");
    assert_eq!(fs::read(metadata.join("v2.metadata.json")).unwrap(), b"");
    fs::write(metadata.join("version-hint.text"), "3").unwrap();
    table.job.load().expect(0);
    table.prove("after a stale hint");
}

#[test]
fn an_hour_is_complete_and_a_load_has_succeeded_only_once_the_table_has_the_run() {
    let mut table = Fixture::new(&format!(
        "{SHORT_LEASE}{TABLE}[completeness]\ngrace = '0s'\n"
    ));
    table.add();
    table.kill_at("table.before_commit", "load", &["--create"]);
    let markers = Path::new(&table.job.dataset).join(".logferry/complete");
    assert_eq!(list(&markers), [""; 0]);
    assert_eq!(table.job.status()["table"]["pending_runs"], 1);
    let verdict = table
        .job
        .command("status")
        .args(["--max-lag", "0"])
        .output()
        .unwrap();
    assert_has(&String::from_utf8_lossy(&verdict.stdout), "CRITICAL");
    assert_has(
        &table.job.prints("verify", &[]),
        "except for 1 run that the next load applies",
    );
    assert_eq!(
        table.query(&[], "select count(*) n from job"),
        "{\"n\":6}\n"
    );

    assert_eq!(table.job.load().expect(0).json["iceberg"]["run"], 1);
    assert!(!list(&markers).is_empty());
    assert_has(&table.job.prints("status", &["--max-lag", "0"]), "OK");
}

#[test]
fn any_value_of_a_grouping_column_has_its_partition() {
    let grouping = "[grouping]\nevent_time = ['ts']\nzone = 'Asia/Kolkata'\nkeys = [{name='who', column='name'}, {name='dt', time='%Y-%m-%d'}]\n";
    let table = Fixture::new(&format!("{TABLE}{grouping}"));
    let names = [
        json!("a/b=c: 100%ü"),
        json!(""),
        json!("__HIVE_DEFAULT_PARTITION__"),
        Value::Null,
    ];
    let records: Vec<_> = (0..8)
        .map(|n| json!({"n": n, "name": names[n % 4], "ts": (n < 4).then(now_ms)}))
        .collect();
    for _ in 0..2 {
        table.broker.add(&records);
        table.job.load().expect(0);
    }
    let check = || {
        for (at, name) in names.iter().enumerate() {
            let filter = name.as_str().map_or_else(
                || "name is null".to_owned(),
                |name| format!("name = '{name}'"),
            );
            assert_eq!(
                table.ask(&json!(["select", ["n"], filter])),
                json!([[at], [at + 4], [at], [at + 4]]),
                "{filter}"
            );
        }
        assert_eq!(
            table
                .ask(&json!(["select", ["n"], "_event_time is null"]))
                .as_array()
                .unwrap()
                .len(),
            8
        );
        let differing = "select count(*) n, count(dt) days from job where (who is not distinct from name) and (dt is not distinct from cast(ts as date))";
        assert_eq!(table.query(&[], differing), "{\"n\":16,\"days\":8}\n");
    };
    check();
    assert_eq!(
        table.run("maintain", &[]).expect(0).json["written_files"],
        8
    );
    check();
    table.job.verify();
}

#[test]
fn a_query_reads_the_table_and_the_tail_as_it_reads_a_plain_dataset() {
    let mut table = Fixture::new(TABLE);
    let plain = Job::new(&table.broker.address, "t", "");
    for run in 0..4 {
        table.add();
        if run == 2 {
            for job in [&table.job, &plain] {
                job.edit(
                    "{name='name', type='string'}",
                    "{name='later', type='struct<a: int32>'}",
                );
            }
        }
        table.job.load().expect(0);
        plain.load().expect(0);
    }
    table.add();
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    let statement =
        "select n, name, later, ts, dt, hour, _partition, _timestamp from job order by _offset";
    let expected = String::from_utf8(plain.sql(&[], statement).output().unwrap().stdout).unwrap();
    assert_eq!(
        (table.query(&[], statement), expected.lines().count()),
        (expected.clone(), 30)
    );
    let first: Value = serde_json::from_str(expected.lines().next().unwrap()).unwrap();
    for filter in [
        format!("hour = {}", first["hour"]),
        format!("ts = '{}'", first["ts"].as_str().unwrap()),
    ] {
        assert_has(
            &table.query(
                &["--no-tail"],
                &format!("explain select n from job where {filter}"),
            ),
            "files=1,",
        );
    }
}

#[test]
fn a_rewind_takes_its_rows_out_of_young_and_of_merged_files() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}"));
    table.load_runs(4);
    table.run("rewind", &["--to", "3"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter(0..18));
    table.job.load().expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.kill_at("table.before_commit", "rewind", &["--to", "1"]);
    assert_eq!(
        table.query(&[], "select count(*) n, count(distinct n) d from job"),
        "{\"n\":24,\"d\":24}\n"
    );
    table.job.load().expect(0);
    table.prove("after a killed rewind of merged runs");
    table.run("rewind", &["--to", "0"]).expect(0);
    assert_eq!(table.numbers(), [0; 0]);
    table.job.edit(
        "{name='name', type='string'}",
        "{name='name', type='json'}, {name='more', type='int32'}",
    );
    table.job.load().expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("after starting over");
    assert_eq!(table.stored_files(), 3);
}

#[test]
fn a_lost_file_stops_the_follower_until_a_rewind_and_verify_names_damage() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}"));
    table.load_runs(1);
    table.add();
    table.kill_at("table.before_commit", "load", &[]);
    let file_of = |table: &Fixture, run: &str| {
        files_below(&Path::new(&table.job.dataset).join(run).join("_table")).remove(0)
    };
    fs::remove_file(file_of(&table, "run=000002")).unwrap();
    table.add().load().expect(76).says(&[
        "cannot take run=000002",
        "is missing",
        "rewind JOB --to 1",
    ]);
    assert_has(
        &table.job.verify_report().1["problems"].to_string(),
        "cannot take its run",
    );
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.prove("after the rewind");

    fs::remove_file(file_of(&table, "run=000001")).unwrap();
    let (code, report) = table.job.verify_report();
    assert_eq!(code, 65);
    assert_has(
        &report["problems"].to_string(),
        "is in the table but missing",
    );
    assert_has(&report["problems"].to_string(), "lacks 6 loaded rows");
}

#[test]
fn the_mistakes_of_a_job_are_named() {
    let mut table = Fixture::new("[iceberg]\n");
    table.add();
    let original = fs::read_to_string(&table.job.file).unwrap();
    let cases = [
        (
            "[iceberg]",
            "[iceberg]\ncatalog = 'localhost:8181'\ntable = 'a.b'",
            "must begin with http://",
        ),
        (
            "[iceberg]",
            "[iceberg]\ncatalog = 'http://me:secret@127.0.0.1:1'\ntable = 'a.b'",
            "no user",
        ),
        ("[iceberg]", "[iceberg]\ntable = 'a.b'", "need each other"),
        (
            "[iceberg]",
            "[iceberg]\nkeep = '7d'",
            "shorter than `grouping.max_past`",
        ),
        (
            "[iceberg]",
            "[hive]\nmetastore = 'thrift://127.0.0.1:1'\ntable = 't'\n[iceberg]",
            "not both",
        ),
        ("[output]", "[output]\nformat = 'avro'", "parquet"),
        (
            "[grouping]",
            "[grouping]\nkeys = [{name='hour', time='%H'}]",
            "year, month, day or hour",
        ),
        ("timestamp_ms", "timestamp_ns", "microseconds"),
        ("name='name'", "name='_file'", "rename the column"),
    ];
    for (from, to, message) in cases {
        table.job.edit(from, to);
        table.job.load().expect(2).says(&[message]);
        fs::write(&table.job.file, &original).unwrap();
    }
    assert_has(
        &table.job.prints("check", &[]),
        "ok       iceberg   the first load creates",
    );
    table.job.load().expect(0);
    table
        .run("prune", &["--keep-runs", "1"])
        .expect(2)
        .says(&["`iceberg.keep`"]);
    table
        .run("prune", &["--before", "2030-01-01"])
        .expect(2)
        .says(&["`iceberg.keep`"]);
    table
        .run("files", &[])
        .expect(2)
        .says(&["belong to an Iceberg table"]);
    table.job.edit("[iceberg]", "");
    table
        .job
        .load()
        .expect(2)
        .says(&["the job has no `[iceberg]`"]);

    let copy = table.job.dir.path().join("moved");
    fs::rename(&table.job.dataset, &copy).unwrap();
    let verified = Loaded::from(
        logferry()
            .args(["verify", "--json", "--dataset"])
            .arg(copy)
            .output()
            .unwrap(),
    );
    assert_has(
        &verified.expect(65).json["problems"].to_string(),
        "use the dataset under its first path",
    );
}

#[test]
fn tasks_that_run_apart_and_topics_of_a_pattern_fill_their_tables() {
    let mut table = Fixture::new(TABLE);
    table.job.edit("[\"t\"]", "['t*']");
    table.job.edit("/dataset'", "/{topic}'");
    table.table[1] = format!("{}/t/_iceberg", table.job.dir.path().display());
    for line in table
        .add()
        .prints("load", &["--create", "--plan-only"])
        .lines()
    {
        assert_success(
            &logferry()
                .args(["load", "task"])
                .args(line.replace('\'', "").split(' '))
                .output()
                .unwrap(),
        );
    }
    // A load that started a task again would be killed.
    assert_success(&table.job.load_killed_at("task.started=return(kill)"));
    table.prove("after separate tasks");
}

#[test]
fn a_table_lives_on_hdfs() {
    let mut table = Fixture::new("");
    table.job = Job::on_hdfs(&table.broker.address, "t", TABLE);
    table.load_runs(2);
    table
        .run("erase", &["--field", "n", "--value", "7", "--execute"])
        .expect(0);
    let report = table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json;
    assert_eq!([&report["merged_files"], &report["written_files"]], [2, 1]);
    assert_eq!(table.job.verify()["table"]["erased_rows"], 1);
    assert_eq!(table.query(&[], "select sum(n) n from job"), "{\"n\":59}\n");
}

#[test]
fn the_demo_prints_a_program_that_reads_its_table() {
    let directory = tempfile::TempDir::new().unwrap();
    let demo = logferry()
        .args(["demo", "--iceberg", "--events", "100"])
        .current_dir(&directory)
        .output()
        .unwrap();
    assert_success(&demo);
    let printed = String::from_utf8(demo.stdout).unwrap();
    let script = printed
        .split("python -c \"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    let python = super::clients::program("", false).get_program().to_owned();
    let read = std::process::Command::new(python)
        .args(["-c", script])
        .output()
        .unwrap();
    assert_has(
        &String::from_utf8_lossy(&read.stdout),
        "_event_time: timestamp[us, tz=UTC]",
    );
}

#[test]
fn a_new_table_refuses_a_path_that_is_no_plain_uri() {
    let mut table = Fixture::new(TABLE);
    table
        .job
        .edit(&table.job.dataset, &format!("{}#1", table.job.dataset));
    table.add().load().expect(2).says(&["has a `#` or a `?`"]);
}
