//! The queries in the README, in the manual and in the demo's output give the stored values after columns have changed.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{declare, smallest};
use crate::harness::{Job, OurBroker, assert_success, files_below, logferry};

/// The dataset in the documents, which the README names without the first slash.
const DOCUMENTED: &str = "warehouse/page_views";

/// Loads two runs, each with a rejected record. The second widens `n` and `amount`, drops `old` and adds `new`.
fn changed_dataset() -> (OurBroker, Job) {
    let (broker, job) = smallest(&[r#"{"n":1,"amount":10,"old":"a"}"#, "bad"]);
    declare(
        &job,
        "{name='n', type='int32'}, {name='amount', type='int64'}, {name='old', type='string'}",
    );
    job.edit(
        "[schema]",
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n[schema]\nrest_column = '_rest'",
    );
    job.load().expect(0);
    broker.add(&[
        r#"{"n":5000000000,"amount":12.5,"new":"b","user":{"age":7}}"#,
        "worse",
    ]);
    job.edit("'int64'}, {name='old'", "'decimal(20,1)'}, {name='new'");
    job.edit("int32", "int64");
    job.load().expect(0);
    (broker, job)
}

/// Returns the rows of each query, with the values as text.
fn duckdb(queries: &[&str]) -> Vec<Value> {
    let program = "
import sys, json, duckdb
duckdb.sql('set enable_progress_bar = false')
print(json.dumps([duckdb.sql(query).fetchall() for query in sys.argv[1:]], default=str))";
    serde_json::from_str(&test_support::python().run(program, queries).unwrap()).unwrap()
}

/// Runs a query as it stands, and then `columns` on the files as that query reads them.
fn read_as(query: &str, columns: &str) -> Value {
    let (_, source) = query.split_once("from ").unwrap();
    let source = source.split(" group by").next().unwrap();
    let found = duckdb(&[
        query,
        &format!("select {columns} from {source} order by all"),
    ]);
    assert_ne!(found[0], json!([]), "{query}");
    found[1].clone()
}

/// Returns the code blocks and spans of all pages that select from Parquet files, and the number of such selections.
fn documented_queries() -> (Vec<String>, usize) {
    let mut pages = files_below(Path::new("docs"));
    pages.push("README.md".into());
    let (mut queries, mut selections) = (Vec::new(), 0);
    for page in pages {
        let text = String::from_utf8_lossy(&fs::read(page).unwrap()).into_owned();
        selections += text.matches(".parquet'").count();
        let code = text.split('`').filter(|code| code.contains(".parquet'"));
        queries.extend(code.map(|code| {
            code.trim_start_matches("sql")
                .trim()
                .trim_end_matches(';')
                .to_owned()
        }));
    }
    (queries, selections)
}

#[test]
fn every_documented_duckdb_query_gives_the_stored_values() {
    let (_broker, job) = changed_dataset();
    let (queries, selections) = documented_queries();
    assert!(
        selections >= 3 && queries.len() == selections,
        "{queries:#?}"
    );
    let page = test_support::page("docs/reference/reading.md");
    let in_rest = page
        .split('`')
        .find(|code| code.starts_with("_rest "))
        .unwrap();
    for query in queries {
        let query = query
            .replace(&format!("'/{DOCUMENTED}"), &format!("'{DOCUMENTED}"))
            .replace(DOCUMENTED, &job.dataset);
        let (columns, expected) = match query.contains("_rejected") {
            true => (
                "\"offset\", decode(value)".to_owned(),
                json!([[1, "bad"], [3, "worse"]]),
            ),
            false => (
                format!("n, amount, old, new, {in_rest}"),
                json!([
                    [1, "10.0", "a", null, null],
                    [5_000_000_000_i64, "12.5", null, "b", "7"]
                ]),
            ),
        };
        assert_eq!(read_as(&query, &columns), expected, "{query}");
    }
}

#[test]
fn the_documented_pyarrow_program_gives_the_stored_values() {
    let (_broker, job) = changed_dataset();
    let page = test_support::page("docs/reference/reading.md")
        .replace(&format!("/{DOCUMENTED}"), &job.dataset);
    let block = page
        .split("```")
        .find_map(|block| block.strip_prefix("python"));
    let program = format!(
        "{}\nprint([(r['n'], str(r['amount']), r['old'], r['new']) for r in table.sort_by('n').to_pylist()])",
        block.unwrap()
    );
    assert_eq!(
        test_support::python().run(&program, &[]).unwrap().trim(),
        "[(1, '10.0', 'a', None), (5000000000, '12.5', None, 'b')]"
    );
}

#[test]
fn the_demos_query_gives_the_stored_values_in_any_directory() {
    let (_broker, job) = changed_dataset();
    for name in ["plain", "it's \"$my\" [demo]"] {
        let dir = job.dir.path().join(name);
        let mut demo = logferry();
        let output = demo
            .args(["demo", "--events", "10", "--dir"])
            .arg(&dir)
            .output()
            .unwrap();
        assert_success(&output);
        let printed = String::from_utf8(output.stdout).unwrap();
        let command = printed
            .lines()
            .find_map(|line| line.strip_prefix("read it"))
            .unwrap();
        let script = format!("duckdb() {{ printf %s \"$2\"; }}; {command}");
        let query = Command::new("sh").args(["-c", &script]).output().unwrap();
        let query = String::from_utf8(query.stdout).unwrap();
        assert_eq!(read_as(&query, "count(*)"), json!([[10]]));

        fs::remove_dir_all(dir.join(DOCUMENTED)).unwrap();
        std::os::unix::fs::symlink(&job.dataset, dir.join(DOCUMENTED)).unwrap();
        assert_eq!(
            read_as(&query, "sum(amount), max(new)"),
            json!([["22.5", "b"]])
        );
    }
}
