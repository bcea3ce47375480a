//! Sort orders, bloom filters and row groups, and the reads that they save.

use std::path::Path;

use serde_json::{Value, json};

use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE};
use crate::harness::{assert_has, assert_success, files_below, logferry, now_ms};
use crate::rng::Rng;

const USERS: &str = "[grouping]\nkeys = []\n[records]\nmisfits = 'rest'\n[schema]\nrest_column = '_rest'\n\
    columns = [{name='n', type='int64'}, {name='user', type='struct<id: string>'}, {name='text', type='string'}]\n";
const BLOOM_FILTERS: &str =
    "[output.parquet]\nbloom_filters = ['user.id', { column = 'n', fpp = 0.0001 }]\n";

/// Prints the number of row groups, and the columns with bloom filters.
const DESCRIBE: &str = "
import sys, duckdb, json
print(json.dumps(duckdb.execute('select count(distinct row_group_id), list_sort(list(distinct path_in_schema) '
    'filter (bloom_filter_offset is not null)) from parquet_metadata(?)', [sys.argv[1]]).fetchone()))";
/// Overwrites all pages, so that only a reader that skips them succeeds.
const DAMAGE_PAGES: &str = "
import sys, pyarrow.parquet as pq
footer = pq.read_metadata(sys.argv[1])
with open(sys.argv[1], 'r+b') as file:
    for group in map(footer.row_group, range(footer.num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            file.seek(chunk.dictionary_page_offset or chunk.data_page_offset)
            file.write(bytes(chunk.total_compressed_size))";

impl Fixture {
    /// Runs a script on the dataset's only Parquet file.
    #[track_caller]
    fn on_only_file(&self, script: &str) -> String {
        let mut files = files_below(Path::new(&self.job.dataset));
        files.retain(|file| file.extension().is_some_and(|end| end == "parquet"));
        assert_eq!(files.len(), 1, "{files:?}");
        test_support::python()
            .run(script, &[files[0].to_str().unwrap()])
            .unwrap()
    }

    fn groups_and_filters(&self) -> Value {
        serde_json::from_str(&self.on_only_file(DESCRIBE)).unwrap()
    }

    /// Produces the users with even numbers below 4,000, in 400 KB that do not compress.
    fn add_users(&self) {
        let mut rng = Rng(1);
        let rows = (0..2_000).map(|row| {
            let n = row * 7 % 2_000 * 2;
            let text = String::from_iter((0..50).map(|_| format!("{:08x}", rng.below(1 << 32))));
            json!({"n": n, "user": {"id": format!("u{n}")}, "text": text})
        });
        self.broker.add(&Vec::from_iter(rows));
    }

    #[track_caller]
    fn erased_rows(&self, field: &str, value: &str) -> Value {
        self.run("erase", &["--execute", "--field", field, "--value", value])
            .expect(0)
            .json["rows"]
            .clone()
    }
}

#[test]
fn merges_follow_the_jobs_order_and_older_files_follow_on_request() {
    let keys = format!("sort_by = ['user.id desc']\n{USERS}");
    for table in [
        Fixture::new(&format!("{TABLE}{keys}")),
        Fixture::in_rest_catalog(&keys),
    ] {
        let users = [
            json!({"id": "b"}),
            Value::Null,
            json!({"id": "c"}),
            json!({"id": "a"}),
        ];
        table.broker.add(&Vec::from_iter(
            (0..)
                .zip(users)
                .map(|(n, user)| json!({"n": n, "user": user})),
        ));
        table.job.load().expect(0);
        let maintained = |flags: &[&str]| {
            table.run("maintain", flags).expect(0);
            table.ask(&json!(["layout"]))
        };
        assert_eq!(
            maintained(&[]),
            json!({"order": 1, "ids": [1], "n": [[2, 0, 3, 1]]})
        );

        table.job.edit("user.id desc", "n");
        assert_eq!(
            table
                .run("maintain", &["--upgrade-files", "--dry-run"])
                .expect(0)
                .json["upgraded_files"],
            1
        );
        assert_eq!(
            maintained(&[]),
            json!({"order": 2, "ids": [1], "n": [[2, 0, 3, 1]]})
        );
        assert_eq!(
            maintained(&["--upgrade-files"]),
            json!({"order": 2, "ids": [2], "n": [[0, 1, 2, 3]]})
        );
        table.job.edit("['n']", "[]");
        assert_eq!(maintained(&[])["order"], 0);
        table.job.verify();
    }
}

#[test]
fn an_owners_order_and_bloom_filters_are_followed() {
    let mut table = Fixture::in_rest_catalog(
        "properties = { 'write.parquet.bloom-filter-enabled.column.name' = 'true' }\n",
    );
    table.load_runs(1);
    assert_eq!(table.groups_and_filters(), json!([1, ["name"]]));
    table.ask(&json!(["sort_descending", "truncate[2]", "n"]));
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(
        table.ask(&json!(["layout"]))["n"],
        json!([[4, 5, 2, 3, 0, 1]])
    );
    assert_eq!(table.groups_and_filters(), json!([1, ["name"]]));
}

#[test]
fn a_sorted_file_has_small_row_groups_also_after_an_erasure() {
    let table = Fixture::new(&format!("{TABLE}sort_by = ['n']\n{USERS}"));
    table.add_users();
    table.job.load().expect(0);
    table.run("maintain", &[]).expect(0);
    assert_eq!(table.erased_rows("n", "3000"), 1);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert!(table.groups_and_filters()[0].as_u64() > Some(1));
    assert_eq!(table.ask(&json!(["layout"]))["ids"], json!([1]));
}

#[test]
fn a_search_for_an_absent_user_reads_no_page() {
    for kind in ["", TABLE] {
        let dataset = Fixture::new(&format!("{kind}{USERS}{BLOOM_FILTERS}"));
        dataset.add_users();
        dataset.job.load().expect(0);
        let found =
            |filter| dataset.query(&["--no-tail"], &format!("select n from job where {filter}"));
        for filter in [
            "job.user.id = 'u14'",
            "n in (3, 14)",
            "n = 3 or job.user.id = 'u14'",
        ] {
            assert_eq!(found(filter), "{\"n\":14}\n", "{filter}");
        }

        dataset.on_only_file(DAMAGE_PAGES);
        for filter in [
            "job.user.id = 'u15'",
            "n = 15",
            "n in (3, 5)",
            "n in (3, 5, 7, 9, 11)",
        ] {
            assert_eq!(found(filter), "", "{filter}");
        }
        assert_eq!(dataset.erased_rows("user.id", "u15"), 0);
        assert_eq!(dataset.erased_rows("n", "15"), 0);
        dataset
            .run("erase", &["--field", "n", "--value", "14"])
            .expect(65);
    }
}

#[test]
fn an_erasure_finds_a_value_that_only_the_rest_column_has() {
    for kind in ["", TABLE] {
        let dataset = Fixture::new(&format!("{kind}{USERS}{BLOOM_FILTERS}"));
        dataset.add_users();
        dataset
            .broker
            .add(&[json!({"n": "15"}), json!({"user": {"id": 17}})]);
        dataset.job.load().expect(0);
        for (field, value) in [
            ("n", "15"),
            ("user.id", "17"),
            ("user.id", " u14 "),
            ("n", "16.0"),
        ] {
            assert_eq!(dataset.erased_rows(field, value), 1, "{value}");
        }
        dataset.job.verify();
    }
}

#[test]
fn a_misspelt_column_is_named() {
    let table = Fixture::new(&format!(
        "{TABLE}sort_by = ['user']\n{USERS}[output.parquet]\nbloom_filters = ['user_id']\n"
    ));
    table.broker.add(&[json!({"n": 1})]);
    let refusal = format!("{:?}", table.job.load().expect(2));
    assert_has(&refusal, "`iceberg.sort_by` names `user`");
    assert_has(&refusal, "`output.parquet.bloom_filters` names `user_id`");

    table.job.edit("['user']", "['n']");
    table.job.edit("['user_id']", "['user.id']");
    table.job.load().expect(0);
    table.job.edit("['n']", "['N']");
    assert_has(
        &format!("{:?}", table.run("maintain", &[]).expect(0)),
        "`iceberg.sort_by` names `N`",
    );
}

#[test]
fn nulls_do_not_cut_row_groups_short() {
    let columns = String::from_iter((0..200).map(|n| format!("{{name='c{n}', type='int64'}},")));
    let dataset = Fixture::new(&format!(
        "[grouping]\nkeys = []\n[schema]\ncoordinates = false\ncolumns = [{columns}]\n[output.parquet]\nrow_group_bytes = '2MiB'\n"
    ));
    dataset.broker.add(&Vec::from_iter(
        (0..5_000).map(|n| json!({format!("c{}", n % 200): 1})),
    ));
    dataset.job.load().expect(0);
    assert_eq!(dataset.groups_and_filters()[0], 1);
    assert_eq!(dataset.erased_rows("c0", "1"), 25);
    assert_eq!(dataset.groups_and_filters()[0], 1);
    assert_eq!(
        dataset.query(&["--no-tail"], "select count(*) n, sum(c199) s from job"),
        "{\"n\":4975,\"s\":25}\n"
    );
}

#[test]
fn init_partitions_a_quiet_topics_table_by_day() {
    let table = Fixture::new("");
    let midnight = now_ms() / 86_400_000 * 86_400_000;
    let file = table.job.dir.path().join("events.json");
    let lines = (1..=72).map(|hours| format!("{}\n", json!({"ts": midnight - hours * 3_600_000})));
    std::fs::write(&file, String::from_iter(lines)).unwrap();
    let command = |name| {
        let mut command = logferry();
        command.args([name, "t", "-b", &table.broker.address]);
        command
    };
    assert_success(
        &command("produce")
            .args(["--format", "json", "--timestamp", "ts", "--file"])
            .arg(file)
            .output()
            .unwrap(),
    );
    let job = command("init")
        .args(["--iceberg", "-o-", "--dataset", &table.job.dataset])
        .output()
        .unwrap();
    std::fs::write(&table.job.file, job.stdout).unwrap();
    table.job.load().expect(0);
    assert_eq!(table.stored_files(), 3);
}
