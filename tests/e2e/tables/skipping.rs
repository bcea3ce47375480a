//! A filter skips a table's files and row groups, and that changes no answer.

use std::path::Path;

use serde_json::json;

use super::current::CURRENT;
use super::{Fixture, TABLE};
use crate::harness::{assert_has, events, files_below};

/// Overwrites the pages of each row group whose ids exclude the given one, and prints how many groups there are.
const DAMAGE_OTHER_GROUPS: &str = "
import sys, pyarrow.parquet as pq
footer = pq.read_metadata(sys.argv[1])
with open(sys.argv[1], 'r+b') as file:
    for group in map(footer.row_group, range(footer.num_row_groups)):
        ids = group.column(footer.schema.names.index('id'))
        if not ids.statistics.min <= int(sys.argv[2]) <= ids.statistics.max:
            file.seek(ids.dictionary_page_offset or ids.data_page_offset)
            file.write(bytes(ids.total_compressed_size))
print(footer.num_row_groups)";

impl Fixture {
    /// Asserts how many files a filter opens, and the one row that it finds.
    #[track_caller]
    fn assert_lookup(&self, filter: &str, files: usize, n: u64) {
        let statement = format!("select n from job where {filter}");
        let plan = self.query(&["--no-tail"], &format!("explain {statement}"));
        assert_has(&plan, &format!("files={files},"));
        assert_eq!(
            self.query(&["--no-tail"], &statement).trim(),
            json!({"n": n}).to_string()
        );
    }
}

#[test]
fn a_lookup_opens_one_of_a_tables_24_files() {
    let table = Fixture::new(TABLE);
    table.broker.add(&events(0, 120_000, 5_000));
    table.job.load().expect(0);

    table.assert_lookup("_offset = 60001", 1, 60_001);
    table.assert_lookup("n = 60001", 1, 60_001);
    table.assert_lookup("abs(n) = 60001", 24, 60_001);
}

#[test]
fn bounds_follow_columns_whose_names_were_swapped() {
    let table = Fixture::in_rest_catalog(
        "[grouping]\n[schema]\ncolumns = [{name='n', type='int32'}, {name='m', type='int32'}]\n",
    );
    for n in 1..4 {
        table.broker.add(&[json!({"n": n, "m": -n})]);
        table.job.load().expect(0);
    }
    for (old, new) in [("n", "x"), ("m", "n"), ("x", "m")] {
        table.ask(&json!(["rename", old, new]));
    }
    table.ask(&json!(["widen", "m"]));

    // The job's names stay those of its runs, also in a file that another engine writes with the table's names.
    table.assert_lookup("n = 2", 1, 2);
    table.ask(&json!(["compact"]));
    table.assert_lookup("n = 2 and m = -2", 1, 2);
}

#[test]
fn a_key_is_found_in_one_row_group_despite_deletes_before_it() {
    let table = Fixture::new(&format!(
        "{TABLE}{CURRENT}[output.parquet]\nrow_group_rows = 10\n"
    ));
    let rows = (100..340).map(|id| format!("{id}|{}", json!({"id": id})));
    table.broker.add_keyed(0, &rows.collect::<Vec<_>>());
    table.job.load().expect(0);
    let mut files = files_below(&Path::new(&table.job.dataset).join("_current"));
    files.retain(|file| file.extension().is_some_and(|end| end == "parquet"));
    assert_eq!(files.len(), 1);

    // In its row group, 221 has the position that 101 has in the file.
    table.broker.add_keyed(0, &["101|", "222|"]);
    table.job.load().expect(0);
    let groups =
        test_support::python().run(DAMAGE_OTHER_GROUPS, &[files[0].to_str().unwrap(), "221"]);
    assert_eq!(groups.unwrap().trim(), "24");

    let lookup = |id: u64| format!("select id from job_current where id = {id}");
    assert_eq!(table.query(&[], &lookup(221)), "{\"id\":221}\n");
    assert_eq!(table.query(&[], &lookup(222)), "");
    let in_damaged_group = table.job.sql(&[], &lookup(230)).output().unwrap();
    assert!(!in_damaged_group.status.success());
}

#[test]
fn a_cast_that_changes_the_order_skips_nothing() {
    for kind in ["", TABLE] {
        let dataset = Fixture::new(&format!("[grouping]\n{kind}"));
        let times = [
            "2026-01-01T20:00:00Z",
            "2026-01-02T03:00:00Z",
            "2026-01-02T21:00:00Z",
        ];
        let rows = (-1..).zip(times).map(|(n, ts)| json!({"n": n, "ts": ts}));
        dataset.broker.add(&rows.collect::<Vec<_>>());
        dataset.job.load().expect(0);

        dataset.assert_lookup("cast(ts as time) < time '04:00:00'", 1, 0);
        dataset.assert_lookup("try_cast(n as boolean) < true", 1, 0);
    }
}

#[test]
fn a_value_that_widens_a_type_is_not_skipped() {
    for kind in ["", TABLE] {
        let dataset = Fixture::new(&format!("# inferred\n[grouping]\n{kind}"));
        for row in [json!({"n": 1, "a": 3}), json!({"n": 2, "a": 0.5})] {
            dataset.broker.add(&[row]);
            dataset.job.load().expect(0);
        }
        assert_eq!(
            dataset
                .query(&[], "select a / 2 as half from job where n = 1")
                .trim(),
            r#"{"half":1.5}"#
        );
    }
}

#[test]
fn a_filter_keeps_a_cast_that_changes_values() {
    let table = Fixture::new(&format!(
        "{TABLE}[grouping]\n[schema]\ncolumns = [{{name='n', type='int64'}}, {{name='d', type='decimal(9,2)'}}, \
         {{name='clock', type='local_timestamp_ms'}}]\n"
    ));
    table.broker.add(&[
        json!({"n": 7, "d": 2.25, "clock": "2026-01-01T10:00:00"}),
        json!({"n": 300, "d": 9, "clock": "2026-01-02T10:00:00"}),
    ]);
    table.job.load().expect(0);

    for filter in [
        "try_cast(n as tinyint) > 5",
        "cast(d as int) = 2",
        "clock < timestamptz '2026-01-01 09:00:00+00'",
        "cast(clock as date) < timestamptz '2026-01-01 00:00:00+00'",
    ] {
        let found = table.query(
            &["--time-zone", "Asia/Kolkata"],
            &format!("select n from job where {filter}"),
        );
        assert_eq!(found.trim(), r#"{"n":7}"#, "{filter}");
    }
}
