//! A name means its record's field, wherever a sample or a load has put that.

use std::process::Command;

use serde_json::json;

use super::{fails, printed, rows, sql};
use crate::harness::{OurBroker, assert_has, assert_success, produce};

/// A topic whose sample misses the `rare` record.
fn with_rare(usual: &str, rare: &str) -> OurBroker {
    let mut records = vec![usual.to_owned(); 30_000];
    rare.clone_into(&mut records[15_000]);
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    assert_success(&produce(&broker.address, "t", &[], &records));
    broker
}

#[test]
fn a_rare_field_is_counted_alike_by_its_name_and_in_the_rest() {
    let rare = r#"{"a":1,"errorCode":"E42"}"#;
    let broker = with_rare(r#"{"a":1}"#, rare);
    let job = super::inferred_job(&broker, "");
    job.load().expect(0);
    for count in [1, 2] {
        for field in ["errorCode", "_rest ->> 'errorCode'"] {
            for table in ["t", "job"] {
                let statement = format!("select count(*) from {table} where {field} = 'E42'");
                assert_eq!(
                    rows(job.sql(&["--strict"], &statement)),
                    json!([[count]]),
                    "{statement}"
                );
            }
        }
        broker.add(&[rare.to_owned()]);
    }
}

#[test]
fn integers_that_become_fractions_are_summed() {
    let broker = OurBroker::holding(&[r#"{"amount":10}"#, r#"{"amount":20}"#]);
    let job = super::inferred_job(&broker, "");
    for more in ["12.5", "7.5"] {
        job.load().expect(0);
        broker.add(&[format!(r#"{{"amount":{more}}}"#)]);
    }
    let ask = |statement| rows(job.sql(&["--strict"], statement));
    assert_eq!(ask("select sum(amount) from job"), json!([[50.0]]));
    assert_eq!(
        ask("select avg(amount) from job where _offset > 1"),
        json!([[10.0]])
    );
}

#[test]
fn a_misfit_after_the_first_rows_or_in_a_stream_is_flagged_and_the_advice_works() {
    let broker = with_rare(
        &format!(r#"{{"a":1,"padding":"{:999}"}}"#, ""),
        r#"{"a":"many"}"#,
    );
    let ask = |options: &[&str], statement| sql(&broker.address, options, statement);
    assert_eq!(
        rows(ask(&["--strict"], "select count(a) from t")),
        json!([[30_000]])
    );
    for options in [
        &["--strict", "--threads", "1"],
        &["--strict", "--follow", "--once"],
    ] {
        fails(
            ask(options, "select a from t"),
            76,
            &["values of `a`", "_rest ->> 'a'"],
        );
        let texts = rows(ask(options, "select _rest ->> 'a' from t"));
        assert_eq!(
            (&texts[0], &texts[15_000]),
            (&json!(["1"]), &json!(["many"]))
        );
    }
}

#[test]
fn times_in_text_are_compared_as_times() {
    let broker = OurBroker::holding(&[
        r#"{"createdAt":"2026-12-30T10:30:00Z"}"#,
        r#"{"createdAt":"2026-12-30T12:30:00+02:00"}"#,
        r#"{"createdAt":"never"}"#,
    ]);
    let statement = "select count(*) from t where createdAt between '2026-12-30 10:00:00' and '2026-12-30 11:00'";
    assert_eq!(rows(sql(&broker.address, &[], statement)), json!([[2]]));
}

#[test]
fn a_field_of_mixed_types_is_compared_and_printed_as_its_values() {
    let broker = OurBroker::holding(&[
        r#"{"Title":"Titanic"}"#,
        r#"{"Title":300}"#,
        r#"{"Title":"17"}"#,
    ]);
    let ask = |statement| rows(sql(&broker.address, &[], statement));
    assert_eq!(
        ask("select count(*) from t where lower(Title) = 'titanic'"),
        json!([[1]])
    );
    assert_eq!(
        ask("select Title from t order by Title"),
        json!([["17"], [300], ["Titanic"]])
    );
}

#[test]
fn paths_reach_into_structs_lists_text_and_fields_that_the_sample_lacks() {
    let broker = with_rare(
        r#"{"user":{"id":1}}"#,
        r#"{"user":{"id":2,"plan":"pro"},"items":[{"qty":3},{"qty":4}],"issue":"{\"title\":\"x\"}"}"#,
    );
    let ask = |statement| sql(&broker.address, &["--strict"], statement);
    assert_eq!(
        rows(ask(
            "select user.id, user.plan, items[1].qty, issue.title from t where user.id = 2"
        )),
        json!([[2, "pro", 3, "x"]])
    );
    assert_eq!(
        rows(ask("select sum(item.qty) from t, unnest(items) as u(item)")),
        json!([[7]])
    );
    fails(
        ask("select user.idd from t"),
        2,
        &["no such field: idd", "did you mean id?"],
    );
}

#[test]
fn headers_raw_values_and_tombstones_are_there_on_request() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let script = format!(
        r#"printf 'a={{"n": 1}}\nb=\n' | kcat -P -Z -K = -H trace-id=x -b {} -t t"#,
        broker.address
    );
    assert_success(&Command::new("sh").args(["-c", &script]).output().unwrap());
    let ask = |options: &[&str]| {
        rows(sql(
            &broker.address,
            options,
            "select n, _headers['trace-id'], _value from t order by _offset",
        ))
    };
    assert_eq!(ask(&["--strict"]), json!([[1, "x", r#"{"n": 1}"#]]));
    assert_eq!(
        rows(sql(
            &broker.address,
            &[],
            "select _value.n, _value ->> 'n', get_json_object(_value, '$.n') from t"
        )),
        json!([[1, "1", "1"]])
    );
    assert_eq!(ask(&["--tombstones"])[1], json!([null, "x", null]));
}

#[test]
fn a_comparison_with_a_masked_field_is_flagged_and_the_advice_works() {
    let broker = OurBroker::holding(&[r#"{"email":"u1@example.org"}"#]);
    let job = super::inferred_job(
        &broker,
        "[privacy]\nsecret_file = 'SECRET_FILE'\nmask = ['email']",
    );
    let secret = job.dir.path().join("SECRET_FILE");
    job.edit("SECRET_FILE", secret.to_str().unwrap());
    std::fs::write(secret, "the-secret-of-this-test\n").unwrap();
    job.load().expect(0);
    let count = |options: &[&str], value: &str| {
        job.sql(
            options,
            &format!("select count(*) from job where email = '{value}'"),
        )
    };
    fails(
        count(&["--strict"], "u1@example.org"),
        76,
        &["masked `email`"],
    );
    let (_, warning) = printed(count(&[], "u1@example.org"));
    let advice = warning
        .get(warning.find("printf").unwrap()..=warning.rfind('"').unwrap())
        .unwrap();
    let mut shell = Command::new("sh");
    shell
        .current_dir(job.dir.path())
        .args(["-c", &advice.replace("VALUE", "u1@example.org")]);
    let (hash, _) = printed(shell);
    assert_eq!(
        rows(count(
            &["--strict"],
            hash.split_whitespace().last().unwrap()
        )),
        json!([[1]])
    );
}

#[test]
fn newest_leaves_out_the_rows_that_change_events_delete() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let events = [("c", 1), ("c", 2), ("d", 1)].map(|(op, id)| {
        let (before, after) = if op == "d" { (json!({"id": id}), json!(null)) } else { (json!(null), json!({"id": id})) };
        json!({"before": before, "after": after, "source": {"connector": "postgresql", "ts_ms": 1}, "op": op, "ts_ms": id}).to_string()
    });
    assert_success(&produce(
        &broker.address,
        "t",
        &["--format", "json", "--key", "ts_ms"],
        &events,
    ));
    assert_eq!(
        rows(sql(&broker.address, &[], "select id from newest(t)")),
        json!([[2]])
    );
    assert_has(
        &printed(sql(&broker.address, &[], "select _op from t")).0,
        r#""d""#,
    );
}

#[test]
fn stray_values_in_the_archive_change_no_answer() {
    let broker = OurBroker::holding(&[r#"{"v":1,"s":"5","u":{"x":1},"b":true}"#]);
    let job = super::inferred_job(&broker, "");
    job.load().expect(0);
    broker.add(&[r#"{"v":"x","s":10,"u":{"x":2,"y":3,"z":4},"b":"true"}"#]);
    job.load().expect(0);
    for (statement, expected) in [
        ("select v from job where _offset = 1", json!([["x"]])),
        ("select u.y, u.z from job where v = 'x'", json!([[3, 4]])),
        (
            "select count(*) from job where v in ('x', '1')",
            json!([[2]]),
        ),
        (
            "select count(*) filter (where b) from job where b",
            json!([[2]]),
        ),
        ("select s from job intersect select '5'", json!([["5"]])),
        (
            "select count(*) from (select s from job union select '5')",
            json!([[2]]),
        ),
        (
            "select count(*) from (select '5' union select s from job)",
            json!([[2]]),
        ),
        (
            "select string_agg(s, '' order by _offset) from job",
            json!([["510"]]),
        ),
    ] {
        assert_eq!(
            rows(job.sql(&["--strict"], statement)),
            expected,
            "{statement}"
        );
    }
    let first_column = |statement| {
        Vec::from_iter(
            rows(job.sql(&["--strict"], statement))
                .as_array()
                .unwrap()
                .iter()
                .map(|row| row[0].clone()),
        )
    };
    assert_eq!(
        first_column("select * from job order by _offset"),
        first_column("select v from job order by _offset")
    );
}

#[test]
fn a_field_is_found_in_a_column_of_another_name() {
    let broker = OurBroker::holding(&[r#"{"a":1,"u":{"id":1}}"#]);
    let columns = "[{name = 'amount', field = 'a', type = 'int64'}, {name = 'uid', field = 'u.id', type = 'int64'}]";
    let job = super::inferred_job(
        &broker,
        &format!(
            "[records]\nmisfits = 'rest'\n[schema]\nrest_column = '_rest'\ncolumns = {columns}"
        ),
    );
    job.load().expect(0);
    broker.add(&[r#"{"a":2.5,"u":{"id":2,"age":7}}"#]);
    assert_eq!(
        rows(job.sql(
            &["--strict"],
            "select sum(a), sum(amount), sum(u.id), sum(u.age) from job"
        )),
        json!([[3.5, 3.5, 3, 7]])
    );
}
