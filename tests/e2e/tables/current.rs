//! Current-state tables. Each rule is in docs/internals/current-protocol.md.

mod alterations;
mod connectors;
mod contradictions;
mod snapshots;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{COMMIT_STEPS, Fixture, KEEP_ONE_SNAPSHOT, SHORT_LEASE, TABLE, clients};
use crate::harness::{
    OurBroker, asleep_at, assert_has, assert_success, files_below, logferry, pause, seeds, wake,
};
use crate::rng::Rng;

pub(super) const CURRENT: &str = "# inferred\n[grouping]\n[current]\n";
const DEBEZIUM: &str = "[records]\nenvelope = 'debezium'\nkey_format = 'json'\n";
const PLACEHOLDER: &str = "__debezium_unavailable_value";

fn fixture(more: &str) -> Fixture {
    Fixture::new(&[SHORT_LEASE, TABLE, CURRENT, more].concat())
}

const FOLLOWING: &str =
    "follow_schema = true\n[records]\nenvelope = 'debezium'\nkey_format = 'json'\n";

/// Returns an event without a schema. `source` is added to the usual fields.
fn event(operation: &str, key: &Value, row: &Value, source: &Value) -> String {
    let mut all = json!({"connector": "postgresql", "ts_ms": 1, "snapshot": "false", "db": "shop"});
    all.as_object_mut()
        .unwrap()
        .extend(source.as_object().cloned().unwrap_or_default());
    let key = if key.is_null() {
        String::new()
    } else {
        key.to_string()
    };
    format!(
        "{key}|{}",
        json!({"op": operation, if operation == "d" { "before" } else { "after" }: row, "source": all})
    )
}

pub(super) fn row(id: u64, text: &str) -> String {
    format!("{id}|{}", json!({"id": id, "text": text}))
}

fn change(operation: &str, id: u64, text: &str, lsn: u64) -> String {
    let (key, source) = (
        json!({"id": id}),
        json!({"connector": "postgresql", "lsn": lsn, "ts_ms": 1}),
    );
    match operation {
        "t" => format!("|{}", json!({"op": "t", "source": source})),
        "d" => format!(
            "{key}|{}\n{key}|",
            json!({"op": "d", "before": key, "source": source})
        ),
        _ => format!(
            "{key}|{}",
            json!({"op": operation, "after": {"id": id, "text": text}, "source": source})
        ),
    }
}

impl Fixture {
    pub(super) fn ask_current(&self, command: &Value) -> Value {
        let [catalog, log] = &self.table;
        let table = [
            json!(catalog),
            json!(format!("{}_current", log.trim_end_matches("_iceberg"))),
        ];
        clients::pyiceberg(
            &table
                .iter()
                .chain(command.as_array().unwrap())
                .cloned()
                .collect(),
        )
    }

    pub(super) fn load_keyed(&self, lines: &[String]) {
        self.broker.add_keyed(0, lines);
        self.job.load().expect(0);
    }

    /// Loads, and asserts the findings and that all three checks agree on them.
    #[track_caller]
    fn load_finding(&self, lines: &[String], omissions: &Value) {
        self.broker.add_keyed(0, lines);
        let loaded = self.job.load();
        assert_eq!(
            self.job.status()["current"]["omissions"],
            *omissions,
            "{}",
            loaded.stderr
        );
        let (code, verdict) = if *omissions == json!({}) {
            (0, 0)
        } else {
            (76, 2)
        };
        loaded.expect(code);
        self.run("verify", &[]).expect(code);
        assert_eq!(
            self.job
                .command("status")
                .arg("--max-age=1h")
                .output()
                .unwrap()
                .status
                .code(),
            Some(verdict)
        );
    }

    fn grow(&self, partitions: u64) {
        assert_success(&self.broker.topics(&[
            "grow",
            "t",
            "--partitions",
            &partitions.to_string(),
        ]));
    }

    /// Asserts the pairs of `id` and `text` that pyiceberg reads, and that `verify` agrees.
    #[track_caller]
    fn assert_current(&self, expected: &Value) {
        let mut rows = self.ask_current(&json!(["select", ["id", "text"]]));
        rows.as_array_mut()
            .unwrap()
            .sort_by_key(|row| row[0].as_u64());
        assert_eq!(rows, *expected);
        assert_eq!(
            self.job.verify()["current"]["rows"],
            expected.as_array().unwrap().len()
        );
    }
}

pub(super) fn follows_a_compacted_topic(table: &Fixture) {
    table.load_keyed(&[
        row(1, "a"),
        row(2, "b"),
        row(3, "c"),
        row(4, "private"),
        row(1, "d"),
    ]);
    table.load_keyed(&["2|".into(), r#"5|{"id":5,"added":{"n":7}}"#.into()]);
    table.load_keyed(&[row(3, "e")]);
    table.assert_current(&json!([[1, "d"], [3, "e"], [4, "private"], [5, null]]));
    assert_eq!(table.job.status()["current"]["rows"], 4);
    assert_eq!(
        table.query(&[], "select count(*) n, sum(added.n) s from job_current"),
        "{\"n\":4,\"s\":7}\n"
    );
    assert_eq!(
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["current"]["merged_files"],
        3
    );
    table.run("rewind", &["--to=2"]).expect(0);
    table.assert_current(&json!([[1, "d"], [3, "c"], [4, "private"], [5, null]]));
    table
        .run("erase", &["--field=text", "--value=d"])
        .expect(2)
        .says(&["erase by `_key`"]);
    table
        .run("erase", &["--field=_key", "--value=4", "--execute"])
        .expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(
        table.ask(&json!(["holding", table.job.dataset, "private"])),
        json!([])
    );
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "d"], [3, "e"], [5, null]]));
}

#[test]
fn a_compacted_topic_is_followed_by_path_and_in_a_rest_catalog() {
    follows_a_compacted_topic(&fixture(""));
    follows_a_compacted_topic(&Fixture::in_rest_catalog(CURRENT));
}

#[test]
fn a_table_on_hdfs_keeps_the_last_record_of_each_key() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = crate::harness::Job::on_hdfs(&broker.address, "t", &[TABLE, CURRENT].concat());
    for id in 1..3 {
        broker.add_keyed(0, &[row(id, "a"), row(id + 1, "b")]);
        job.load().expect(0);
    }
    assert_eq!(job.verify()["current"]["rows"], 3);
}

#[test]
fn random_changes_of_a_growing_topic_equal_their_model() {
    for seed in seeds(0..2) {
        let (table, mut random) = (
            fixture(&format!(
                "{DEBEZIUM}[limits]\nmax_offsets_per_partition = 15\n[output.parquet]\nrow_group_rows = 3\n"
            )),
            Rng(seed),
        );
        let (mut model, mut lsn) = (BTreeMap::new(), 0);
        for round in 0..8 {
            let (partitions, mut lines) = (1 + round / 2, BTreeMap::<_, Vec<_>>::new());
            if round > 0 && round % 2 == 0 {
                table.grow(partitions);
            }
            for _ in 0..40 {
                lsn += 1;
                let id = random.below(25);
                lines
                    .entry(id % partitions)
                    .or_default()
                    .push(match random.below(60) {
                        0 => {
                            model.clear();
                            change("t", id, "", lsn)
                        }
                        1..15 if model.remove(&id).is_some() => change("d", id, "", lsn),
                        15..35 if model.contains_key(&id) => change("u", id, PLACEHOLDER, lsn),
                        _ => {
                            model.insert(id, format!("v{lsn}"));
                            change("c", id, &model[&id], lsn)
                        }
                    });
            }
            lines
                .iter()
                .for_each(|(partition, lines)| table.broker.add_keyed(*partition, lines));
            table.job.load().expect(0);
            if random.chance(30) {
                table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
            }
            if round % 2 == 0 {
                while table.job.load().expect(0).manifest().is_object() {}
                table.assert_current(&json!(Vec::from_iter(&model)));

                let first = 5 + 2 * round;
                let statement = format!(
                    "select text from job_current where id >= {first} and id < {first} + 6 order by id"
                );
                let expected = model
                    .range(first..first + 6)
                    .map(|(_, text)| json!({"text": text}).to_string() + "\n");
                assert_eq!(table.query(&[], &statement), expected.collect::<String>());
            }
        }
    }
}

#[test]
fn a_lagging_partition_does_not_revive_a_key_that_has_moved() {
    let table = fixture("[limits]\nmax_offsets_per_partition = 1\n");
    table.load_keyed(&[row(1, "a"), row(2, "b"), row(1, "c")]);
    table.grow(2);
    table.broker.add_keyed(1, &["1|"]);
    table.job.load().expect(0);
    assert_has(
        &table.job.prints("status", &[]),
        "lacks the runs from run=000002 on",
    );
    table.job.load().expect(0);
    table.assert_current(&json!([[2, "b"]]));
}

#[test]
fn a_truncate_removes_an_earlier_event_that_arrives_after_it() {
    let table = fixture(DEBEZIUM);
    table.grow(2);
    table.load_keyed(&[change("c", 1, "a", 1), change("t", 0, "", 3)]);
    table
        .broker
        .add_keyed(1, &[change("c", 2, "b", 2), change("c", 3, "c", 4)]);
    table.job.load().expect(0);
    table.assert_current(&json!([[3, "c"]]));
}

#[test]
fn a_masked_placeholder_keeps_the_hash_and_one_under_a_new_key_is_a_counted_null() {
    let mut table = fixture(&format!(
        "{DEBEZIUM}[privacy]\nmask = ['text']\nkeep_key = true\nsecret_env = 'SECRET'\n"
    ));
    table.job.set("SECRET", &"s".repeat(32));
    table.load_keyed(&[change("c", 1, "large", 1), change("c", 2, "large", 2)]);
    let hash = &table.ask_current(&json!(["select", ["text"]]))[0][0];
    table.load_keyed(&[
        change("u", 1, PLACEHOLDER, 3),
        change("d", 2, "", 4),
        change("c", 3, PLACEHOLDER, 4),
    ]);
    table.assert_current(&json!([[1, hash], [3, null]]));
    assert_eq!(
        table.job.status()["current"]["omissions"],
        json!({"unavailable_values": 1})
    );
    assert_eq!(
        table
            .run("erase", &["--field=id", "--value=2", "--execute"])
            .expect(0)
            .json["rows"],
        3
    );
}

#[test]
fn resent_events_count_once_under_a_key_that_is_added_later_and_widened() {
    let table = Fixture::new(&format!(
        "{TABLE}[grouping]\n[schema]\ncolumns = [{{name='id', type='int32'}}, {{name='text', type='string'}}]\n"
    ));
    table.load_keyed(&[row(1, "a"), row(1, "a"), row(2, "b")]);
    table
        .job
        .edit("[grouping]", "[current]\nkey = ['id']\n[grouping]");
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "a"], [2, "b"]]));
    table.job.edit("int32", "int64");
    table.load_keyed(&[row(2, "c"), row(1 << 40, "d")]);
    table.assert_current(&json!([[1, "a"], [2, "c"], [1_u64 << 40, "d"]]));
}

#[test]
fn a_record_whose_key_is_missing_or_has_grown_stops_the_load() {
    let table = fixture("[records]\nkey_format = 'json'\n");
    table.load_keyed(&[r#"{"id":1}|{"id":1,"text":"a"}"#.into()]);
    table.broker.add_keyed(0, &[r#"|{"id":2}"#]);
    table
        .job
        .load()
        .expect(65)
        .says(&["it has no key", "--skip t-0@1"]);
    table.job.load_with(&["--skip=t-0@1"]).expect(0);
    table
        .broker
        .add_keyed(0, &[r#"{"id":1,"text":"b"}|{"id":1,"text":"b"}"#]);
    table
        .job
        .load()
        .expect(65)
        .says(&["other fields", "`current.key`"]);
    table
        .job
        .edit("[current]", "[current]\nkey = ['id', 'text']");
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "a"], [1, "b"]]));
    assert_has(&table.job.prints("status", &[]), "skipped offsets: 1");
}

#[test]
fn tombstones_delete_rows_under_any_key() {
    let table = fixture("");
    table.load_keyed(&[row(1, "a"), row(2, "b"), row(3, "c"), "2|".into()]);
    table
        .job
        .edit("[current]", "[records]\nkey_format = 'json'\n[current]");
    table.broker.add_keyed(0, &[row(4, "d")]);
    table
        .job
        .load()
        .expect(2)
        .says(&["lack the decoded key", "`current.key`"]);
    table.job.edit("[current]", "[current]\nkey = ['id']");
    table.job.load().expect(0);
    table.assert_current(&json!([[1, "a"], [3, "c"], [4, "d"]]));
    table.load_keyed(&["1|".into(), "3|".into(), row(3, "e")]);
    table.assert_current(&json!([[3, "e"], [4, "d"]]));
}

#[test]
fn earlier_rows_are_tombstones_only_if_their_own_columns_are_null() {
    let table = Fixture::new(&format!(
        "{TABLE}[grouping]\n[records]\ntombstones = 'write'\n[schema]\ncolumns = [{{name='id', type='int64'}}]\n"
    ));
    table.load_keyed(&[row(1, "a"), row(2, "b"), "2|".into()]);
    table.job.edit("[grouping]", "[current]\n[grouping]");
    table
        .job
        .edit("name='id', type='int64'", "name='text', type='string'");
    table.broker.add_keyed(0, &[row(4, "d")]);
    assert_has(
        &table.job.load().expect(0).stderr,
        "taken for tombstones: 1",
    );
    assert_eq!(table.job.verify()["current"]["rows"], 2);
}

#[test]
fn flattened_change_events_delete_rows_and_keep_large_values() {
    let table = fixture("");
    let event = |id: u64, text, deleted| {
        format!(
            "{id}|{}",
            json!({"id": id, "text": text, "__deleted": deleted})
        )
    };
    table.load_keyed(&[event(1, "a", "false"), event(2, "b", "false")]);
    table.load_keyed(&[event(1, PLACEHOLDER, "false"), event(2, "", "true")]);
    table.assert_current(&json!([[1, "a"]]));
}

#[test]
fn a_new_filter_and_an_abandoned_table_are_reported() {
    let table = fixture("[records]\nkey_format = 'text'\n");
    table.load_keyed(&[row(1, "a"), row(2, "b")]);
    table.job.edit(
        "[records]",
        "[records]\nfilter = [{field='@key', is=['1']}]",
    );
    table
        .job
        .load()
        .expect(2)
        .says(&["`records.filter` has changed", "--accept-gap"]);
    table.job.load_with(&["--accept-gap"]).expect(0);
    table.load_keyed(&[row(1, "c")]);
    assert_eq!(
        table.job.status()["current"]["omissions"],
        json!({"accepted_gaps": 1})
    );
    table.job.edit("[current]", "");
    table.load_keyed(&[row(1, "d")]);
    assert_has(
        &table
            .run("erase", &["--field=text", "--value=b"])
            .expect(0)
            .stderr,
        "keeps its rows",
    );
}

#[test]
fn settings_that_would_leave_outdated_rows_are_refused() {
    for (more, cause) in [
        ("[quarantine]\n", "remove `[quarantine]`"),
        ("[records]\ntombstones = 'skip'\n", "needs the tombstones"),
        (
            "[records]\nfilter = [{field='text', is=['a']}]\n",
            "only the key",
        ),
        ("[records]\nenvelope = 'debezium'\n", "`records.key_format`"),
        ("key = ['ID']\n", "needs the column `ID`"),
        ("table = 'db.t'\n", "`current.table` need each other"),
    ] {
        let table = fixture(more);
        table.broker.add_keyed(0, &[row(1, "a")]);
        table.job.load().expect(2).says(&[cause]);
    }
}

#[test]
fn deletes_that_compaction_has_removed_stop_the_load() {
    let mut table = fixture("");
    table.broker.kill();
    table
        .broker
        .start_again_with(&[("LOGFERRY__BROKER__COMPACTION_INTERVAL", "100ms")]);
    table.load_keyed(&[row(1, "a"), row(2, "b")]);
    table.broker.add_keyed(0, &["1|"]);
    for setting in [
        "cleanup.policy=compact",
        "delete.retention.ms=1",
        "segment.ms=1",
        "min.cleanable.dirty.ratio=0",
    ] {
        assert_success(&table.broker.topics(&["config", "t", "--set", setting]));
    }
    test_support::wait_until(Duration::from_secs(60), || {
        table.broker.add_keyed(0, &[row(2, "c")]);
        let log = logferry()
            .args(["cat", "t", "--output=json", "-b", &table.broker.address])
            .output()
            .unwrap();
        log.status.success() && !String::from_utf8_lossy(&log.stdout).contains(r#""key":"1""#)
    })
    .unwrap();
    table
        .job
        .load()
        .expect(66)
        .says(&["delete.retention.ms=1", "--accept-gap"]);
    table.job.load_with(&["--accept-gap"]).expect(0);
    table.load_keyed(&[row(3, "d")]);
    assert_eq!(
        table.job.status()["current"]["omissions"],
        json!({"accepted_gaps": 1})
    );
}

#[test]
fn the_changes_of_other_engines_and_lost_files_are_repaired_by_a_rebuild() {
    let table = Fixture::in_rest_catalog(CURRENT);
    table.load_keyed(&[row(1, "a"), row(2, "b")]);
    table.load_keyed(&[row(1, "c")]);
    let expected = json!([[1, "c"], [2, "b"]]);
    for foreign in [
        json!(["delete", "id = 2"]),
        json!(["append", {"id": 9}]),
        json!(["rollback", 0]),
        json!(["drop"]),
    ] {
        table.ask_current(&foreign);
        assert_eq!(table.job.verify_report().0, 65, "{foreign}");
        table.job.load().expect(0);
        table.assert_current(&expected);
    }
    table.ask(&json!(["compact"]));
    table.ask_current(&json!(["rename", "text", "words"]));
    table.job.load().expect(0);
    table.assert_current(&expected);
    files_below(&Path::new(&table.job.dataset).join("_current/data"))
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    table.broker.add_keyed(0, &[row(1, "c")]);
    table.job.load().expect(76).says(&["--rebuild-current"]);
    table.run("maintain", &["--rebuild-current"]).expect(0);
    table.assert_current(&expected);
}

#[test]
fn killed_and_paused_updates_apply_once() {
    let table = fixture("");
    table.load_keyed(&[row(1, "a"), row(2, "b")]);
    for step in COMMIT_STEPS {
        table.broker.add_keyed(0, &[row(1, step)]);
        table.kill_at("rewrite.written", "load", &[]);
        table.kill_at(step, "load", &[]);
        table.job.load().expect(0);
        table.assert_current(&json!([[1, step], [2, "b"]]));
    }
    table.broker.add_keyed(0, &[row(1, "erased")]);
    table.kill_at("rewrite.written", "load", &[]);
    let paused = asleep_at(table.job.load_command(&[]), "table.before_commit");
    pause(Duration::from_millis(350));
    table
        .run("erase", &["--field=_key", "--value=1", "--execute"])
        .expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    wake(paused).expect(0);
    table.assert_current(&json!([[2, "b"]]));
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_events_beyond_the_memory_take_several_passes() {
    let mut table = fixture("");
    table.job.set("LOGFERRY__JOB__ENGINE__MEMORY", "64MiB");
    let text = "x".repeat(20_000);
    for round in 0..2 {
        let key = |n: u64| {
            if n.is_multiple_of(2) {
                0
            } else {
                n + 1_000 * round
            }
        };
        table.load_keyed(&Vec::from_iter((0..2_400).map(|n| row(key(n), &text))));
    }
    assert_eq!(table.job.verify()["current"]["rows"], 1_701);
    assert_eq!(
        table.query(&[], "select _offset from job_current where id = 0"),
        "{\"_offset\":4798}\n"
    );
}
