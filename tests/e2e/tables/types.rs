//! Readers of a table see the values of a plain dataset, also under filters and after changes of columns.

use serde_json::{Map, Value, json};
use test_support::jars;

use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE, clients};
use crate::harness::{Job, assert_success, now_ms};

/// Each type with three values. Spark has no type for times of day.
fn columns(has_spark: bool) -> Vec<(&'static str, Value)> {
    // pyiceberg reads a null list of structs as an empty one.
    let no_list = if has_spark { Value::Null } else { json!([]) };
    let mut columns = vec![
        ("boolean", json!([false, true, true])),
        ("int32", json!([i32::MIN, 0, i32::MAX])),
        ("int64", json!([i64::MIN + 1, -1, i64::MAX])),
        ("float32", json!([-1.5, 0.25, 1_048_576.0])),
        ("float64", json!([-1e300, 0.1, 1e300])),
        ("string", json!(["", "ü".repeat(100), "z"])),
        ("binary", json!(["AA==", "gA==", "//8="])),
        ("date", json!(["1600-01-01", "1970-01-01", "9999-12-31"])),
        (
            "timestamp_ms",
            json!([-1, 1_700_000_000_123_i64, 1_700_000_000_124_i64]),
        ),
        ("timestamp_us", json!([-1, 5, 1_700_000_000_123_456_i64])),
        ("local_timestamp_ms", json!([-1, 5, 1_700_000_000_123_i64])),
        (
            "local_timestamp_us",
            json!([-1, 5, 1_700_000_000_123_456_i64]),
        ),
        ("decimal(1,0)", json!(["-9", "0", "9"])),
        ("decimal(9,2)", json!(["-1.29", "1.28", "9999999.99"])),
        (
            "decimal(18,4)",
            json!(["-0.0001", "0", "99999999999999.9999"]),
        ),
        (
            "decimal(38,10)",
            json!([
                "-9999999999999999999999999999.9999999999",
                "0.0000000128",
                "1"
            ]),
        ),
        ("json", json!([{"a": 1}, [2], "x"])),
        ("list<timestamp_ms>", json!([[], [1, null], [2]])),
        (
            "map<list<int32>>",
            json!([{}, {"a": [1]}, {"b": null, "c": []}]),
        ),
        (
            "struct<a: int64, b: list<struct<c: string>>>",
            json!([{"a": 1, "b": no_list}, {"b": [{"c": "x"}]}, {"a": 3, "b": []}]),
        ),
        (
            "union<a: int64, b: string>",
            json!([{"a": 1}, {"b": "x"}, {"a": 2}]),
        ),
    ];
    if !has_spark {
        columns.extend([
            ("time_ms", json!([0, 1, 86_399_999])),
            ("time_us", json!([0, 1, 86_399_999_999_i64])),
        ]);
    }
    columns
}

/// Asserts that a filter for each value of each ordered column finds all its rows.
fn assert_skipping_loses_nothing(table: &Fixture, columns: &[(&str, Value)]) {
    let mut counts = Vec::new();
    for (at, (kind, values)) in columns.iter().enumerate() {
        for value in values.as_array().unwrap() {
            let text = value.to_string().replace('"', "'");
            let literal = match *kind {
                "int32" | "int64" | "string" | "date" => text,
                "timestamp_ms" | "local_timestamp_ms" => format!("to_timestamp_millis({text})"),
                "timestamp_us" | "local_timestamp_us" => format!("to_timestamp_micros({text})"),
                _ if kind.starts_with("decimal") => format!("cast({text} as {kind})"),
                _ => continue,
            };
            counts.push(format!(
                "select 'c{at}' as name, count(*) as n from job where c{at} = {literal}"
            ));
        }
    }
    // Two of the twelve rows are null.
    let statement = format!(
        "select name from ({}) group by name having sum(n) <> 10",
        counts.join(" union all ")
    );
    assert_eq!(table.query(&["--no-tail"], &statement), "");
}

/// Returns the number of filters that were compared.
fn compare(has_spark: bool) -> u64 {
    let columns = columns(has_spark);
    let declared: Vec<_> = columns
        .iter()
        .enumerate()
        .map(|(at, (kind, _))| format!("{{name='c{at}', type='{kind}'}}"))
        .collect();
    let schema = format!(
        "[schema]\ncolumns = [{{name='ts', type='timestamp_ms'}}, {{name='gone', type='int64'}}, {}]\n[records]\nheaders = true\n",
        declared.join(", ")
    );
    let table = Fixture::new(&format!("{schema}{TABLE}"));
    let plain = Job::new(&table.broker.address, "t", &schema);
    let changes = [
        ("", ""),
        ("'int32'}", "'int64'}"),
        ("'float32'", "'float64'"),
        ("decimal(9,2)", "decimal(20,2)"),
        ("{name='gone', type='int64'}", "{name='new', type='string'}"),
        ("<a: int64, b: list", "<d: int64, a: int64, b: list"),
    ];
    for (run, (from, to)) in (0..).zip(changes) {
        let record = |choice: usize| {
            let mut fields: Map<_, _> = columns
                .iter()
                .enumerate()
                .map(|(at, (_, values))| (format!("c{at}"), values[choice].clone()))
                .collect();
            fields.extend(
                [
                    ("ts", json!(now_ms() - run % 2 * 3_600_000)),
                    ("gone", json!(run)),
                    ("new", json!("v")),
                ]
                .map(|(name, value)| (name.to_owned(), value)),
            );
            Value::Object(fields)
        };
        // Each file has other bounds, and the choice 3 is null.
        let first = usize::try_from(run).unwrap();
        table
            .broker
            .add(&[record(first % 4), record((first + first / 4) % 4)]);
        for job in [&table.job, &plain] {
            job.edit(from, to);
            job.load().expect(0);
        }
    }
    assert_skipping_loses_nothing(&table, &columns);
    let mut filters = 0;
    for is_merged in [false, true] {
        if is_merged {
            assert_eq!(
                table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["merged_files"],
                6
            );
        }
        let mut command = clients::program("compare_types.py", has_spark);
        command
            .args([&plain.dataset, &table.table[1]])
            .current_dir(table.job.dir.path());
        let output = command
            .args(has_spark.then(|| jars::ICEBERG_SPARK.fetch().unwrap()))
            .output()
            .unwrap();
        assert_success(&output);
        filters += String::from_utf8(output.stdout)
            .unwrap()
            .trim()
            .parse::<u64>()
            .unwrap();
    }
    table.job.edit(
        "{name='c2', type='int64'}",
        "{name='c2', type='decimal(20,0)'}",
    );
    table.broker.add(&["{}"]);
    table.job.load().expect(2).says(&["`c2`"]);
    table.job.verify();
    filters
}

#[test]
fn pyiceberg_reads_every_type() {
    let filters = compare(false);
    assert!(filters > 400, "{filters}");
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_spark"]
fn long_table_spark_reads_every_type() {
    println!("{} filters gave equal rows in Spark", compare(true));
}
