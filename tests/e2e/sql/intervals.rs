//! Differences of times and intervals, against `DuckDB`.

use serde_json::{Value, json};

use super::{is_same, rows, sql};
use crate::harness::OurBroker;

const START: &str = "2026-03-01 00:00:00";
const ENDS: [Option<&str>; 9] = [
    Some("2026-03-01 00:00:02.9"),
    Some("2026-02-28 23:59:57.1"),
    Some("2026-03-02 00:00:00"),
    Some("2026-03-03 01:02:03.5"),
    Some("2026-02-26 22:57:56.5"),
    Some("2026-03-31 00:00:00"),
    Some("2027-04-15 12:00:00"),
    Some("2025-12-01 00:00:00"),
    None,
];

const COLUMNS: [&str; 28] = [
    "rank() over (order by b - a)",
    "count(*) over (order by coalesce(b - a, interval '24 hours'))",
    "b - a > '1 day'",
    "b - a > interval '1 day'",
    "b - a = interval '1 day'",
    "b - a < interval '-1 day'",
    "b - a > interval '25 hours'",
    "b - a >= interval '1 month'",
    "b - a < interval '-2 months'",
    "interval '1 year' < b - a",
    "b - a between interval '1 day' and interval '1 month'",
    "b - a in (interval '1 month', interval '24 hours')",
    "(b - a) is distinct from interval '1 day'",
    "b - a + interval '23 hours' > interval '3 days'",
    "interval '36 hours' > interval '1 day'",
    "case b - a when interval '1 month' then 1 else 0 end",
    "nullif(b - a, interval '1 month') is null",
    "extract(epoch from b - a)",
    "extract(day from b - a)",
    "extract(hour from b - a)",
    "extract(minute from b - a)",
    "extract(second from b - a)",
    "extract(millisecond from b - a)",
    "extract(month from b - a)",
    "extract(epoch from interval '14 months')",
    "extract(epoch from max(coalesce(b - a, interval '20000 hours')) over ())",
    "count(*) over (order by coalesce(b - a, interval '30 hours') rows unbounded preceding)",
    "count(*) filter (where b - a > interval '1 day') over ()",
];

const DUCKDB: &str = "
import sys, json, duckdb, pyarrow
t = pyarrow.Table.from_pylist(json.loads(sys.argv[1]))
print(json.dumps(duckdb.sql(sys.argv[2]).fetchall()))";

#[test]
fn differences_of_times_compare_and_split_as_in_duckdb() {
    let records = ENDS.map(|end| json!({"began": START, "ended": end}));
    let broker = OurBroker::holding(&records);
    let columns: Vec<_> = COLUMNS
        .iter()
        .enumerate()
        .map(|(index, column)| format!("{column} as c{index}"))
        .collect();
    let statement = format!(
        "select {} from (select cast(began as timestamp) as a, cast(ended as timestamp) as b from t) \
         order by coalesce(b - a, interval '2 months')",
        columns.join(", ")
    );

    let ours = rows(sql(&broker.address, &["--strict"], &statement));
    let theirs = test_support::python().run(DUCKDB, &[&json!(records).to_string(), &statement]);
    let theirs: Value = serde_json::from_str(&theirs.unwrap()).unwrap();

    let mut differences = Vec::new();
    for (index, column) in COLUMNS.iter().enumerate() {
        let [ours, theirs] = [&ours, &theirs].map(|rows| {
            (0..ENDS.len())
                .map(|row| rows[row][index].clone())
                .collect::<Value>()
        });
        if !is_same(&ours, &theirs) {
            differences.push(format!("{column}: {ours}, not {theirs}"));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn intervals_compare_by_length_in_subqueries_and_joins() {
    let broker = OurBroker::start();
    let tables = "with gaps(v) as (select timestamp '2026-01-31' - timestamp '2026-01-01'), \
                  limits(v) as (values (interval '1 month'), (interval '2 days'))";
    for query in [
        "select count(*) from gaps where v in (select v from limits)",
        "select count(*) from gaps where v >= all (select v from limits)",
        "select count(*) from gaps join limits using (v)",
        "select (select count(*) from limits u where u.v = limits.v) from limits limit 1",
        // DuckDB is no reference for these two: it takes 410 days for less than a month.
        "select extract(month from least(v + interval '380 days', interval '1 month')) from gaps",
        "select extract(epoch from greatest(interval '1 day', interval '30 hours')) / 108000",
        "select cardinality(array_agg(distinct v order by v)) / 2 from limits",
    ] {
        assert!(
            is_same(
                &rows(sql(&broker.address, &[], &format!("{tables} {query}"))),
                &json!([[1]])
            ),
            "{query}"
        );
    }
}

#[test]
fn intervals_of_one_length_are_one_key_and_extremes_keep_their_months() {
    let broker = OurBroker::start();
    let table = "with t(n, v) as (values (1, interval '40 days'), (2, interval '1 month'), (3, interval '1 day'), \
                 (4, interval '24 hours'), (5, null))";
    for (query, expected) in [
        (
            "select extract(day from max(v)), extract(month from min(v)) from t where n < 3",
            json!([[40, 1]]),
        ),
        (
            "select extract(day from max(v) over (order by n rows 1 preceding)) from t order by n limit 4",
            json!([[40], [40], [0], [1]]),
        ),
        (
            "select extract(month from v), count(*) from t group by v order by v",
            json!([[0, 2], [1, 1], [0, 1], [null, 1]]),
        ),
        (
            "select v is null, count(*) from t where n in (3, 4) group by rollup (v) order by 1",
            json!([[false, 2], [true, 2]]),
        ),
        ("select count(distinct v) from t", json!([[3]])),
        (
            "select count(distinct v) over () from t limit 1",
            json!([[3]]),
        ),
        (
            "select count(*) from (select v from t union select v from t)",
            json!([[4]]),
        ),
        (
            "select distinct on (v) n from t order by v, n",
            json!([[3], [2], [1], [5]]),
        ),
        (
            "select max(c) from (select count(*) over (partition by v) as c from t)",
            json!([[2]]),
        ),
        (
            "select (select count(*) from t u where u.v = t.v) from t where n = 3",
            json!([[2]]),
        ),
    ] {
        let found = rows(sql(&broker.address, &[], &format!("{table} {query}")));
        assert!(is_same(&found, &expected), "{query}: {found}");
    }
}
