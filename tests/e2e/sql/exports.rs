//! Results for other tools, and the search in whole records.

use std::process::Command;

use serde_json::json;
use test_support::Python;

use super::{inferred_job, printed, rows};
use crate::harness::{OurBroker, assert_success, produce};

#[test]
fn the_guide_brings_all_values_and_typed_times_into_duckdb_polars_and_pandas() {
    let order = |amount: &str| {
        format!(
            r#"{{"at":"2026-03-01T12:00:00+02:00","items":[{{"due":"2026-03-05"}}],"amount":{amount}}}"#
        )
    };
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = inferred_job(&broker, "");
    job.edit("[source]", "name = 'orders'\n[source]");
    assert_success(&produce(
        &broker.address,
        "t",
        &[],
        &vec![order("10"); 20_000],
    ));
    job.load().expect(0);
    assert_success(&produce(
        &broker.address,
        "t",
        &[],
        &[order("12.5"), order("7.5")],
    ));

    let guide = test_support::page("docs/guides/data-frames.md");
    let code = String::from_iter(
        guide
            .split("```")
            .filter_map(|block| block.strip_prefix("python\n")),
    );
    let command = job.sql(&[], "");
    let code = code
        .replace(
            "\"logferry\"",
            &json!(command.get_program().to_str()).to_string(),
        )
        .replace("orders.toml", job.file.to_str().unwrap());
    let python = Python::with_packages(
        "python-frames",
        &[
            "duckdb==2.0.1",
            "pandas==3.1.2",
            "polars==2.2.0",
            "pyarrow==27.0.0",
        ],
    )
    .unwrap();
    let checks = "print(per_day.fetchall(), in_polars['amount'].sum(), in_pandas['at'].dt.hour.max(), repr(orders['items'][0].as_py()))";
    for _in_tail_then_in_archive in 0..2 {
        let mut script = python.command();
        script
            .env("TZ", "UTC")
            .args(["-c", &format!("{code}{checks}")]);
        assert_eq!(
            printed(script).0,
            "[(datetime.date(2026, 3, 1), 200020.0)] 200020.0 10 [{'due': datetime.date(2026, 3, 5)}]\n"
        );
        job.load().expect(0);
    }
}

#[test]
fn a_search_sees_key_headers_and_value_alike_in_tail_and_archive_but_no_masked_value() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let mut job = inferred_job(
        &broker,
        "[schema]\ncolumns = [{ name = 'town', field = 'user.city', type = 'string' }]\nrest_column = '_rest'\nheaders = true\n[privacy]\nmask = ['email']\nkeep_key = true\nsecret_env = 'SECRET'\n",
    );
    job.set("SECRET", &"s".repeat(32));
    let record = r#"k-17|{"user": {"name": "J\u00fcrgen", "city": "Bonn"}, "email": "private@example.com", "orders": [4711]}"#;
    let script = format!(
        "printf %s '{record}' | kcat -P -K '|' -H trace=h-23 -b {} -t t",
        broker.address
    );
    assert_success(&Command::new("sh").args(["-c", &script]).output().unwrap());
    let search = || {
        rows(job.sql(&["--strict"], "select _record from job where _record like '%k-17%h-23%4711%Jürgen%' and _record not like '%private%'"))
    };
    let in_tail = search();
    assert_eq!(
        in_tail[0][0]["value"]["user"],
        json!({"city": "Bonn", "name": "Jürgen"})
    );
    job.load().expect(0);
    assert_eq!(search().to_string(), in_tail.to_string());
}
