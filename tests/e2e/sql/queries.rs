//! Statements that run once.

use serde_json::json;

use super::{fails, printed, rows, sql};
use crate::harness::{Job, OurBroker, assert_has, assert_success, events};

#[test]
fn a_job_is_its_archive_and_its_tail_with_each_record_once() {
    let broker = OurBroker::holding(&events(0, 300, 100));
    for format in ["parquet", "avro"] {
        let job = Job::new(
            &broker.address,
            "t",
            "[limits]\nmax_offsets_per_partition = 100\n",
        );
        job.edit("[output]\n", &format!("[output]\nformat = '{format}'\n"));
        let ask = |statement| {
            sql(
                &broker.address,
                &["--job", job.file.to_str().unwrap()],
                statement,
            )
        };
        let counts = "select count(*), count(distinct _offset), sum(n), count(run) from job";
        for loaded in [100, 200] {
            job.load().expect(0);
            assert_eq!(rows(ask(counts)), json!([[300, 300, 44_850, loaded]]));
        }
        let hours = "select min(n), max(n) from job group by dt, hour order by 1";
        assert_eq!(rows(ask(hours)), json!([[0, 99], [100, 199], [200, 299]]));
        assert_has(
            &printed(ask(
                "explain select n from job where _offset between 150 and 209",
            ))
            .0,
            "files=1, offsets=10",
        );
        assert_has(
            &printed(ask("explain select n from job where ts > now()")).0,
            "files=0, offsets=100",
        );
        job.prints("rewind", &["--to", "1"]);
        assert_eq!(rows(ask(counts)), json!([[300, 300, 44_850, 100]]));
    }
}

#[test]
fn columns_that_changed_between_runs_are_united() {
    let broker = OurBroker::holding(&[r#"{"a":1,"old":"x","s":{"p":1}}"#]);
    let columns = "{name='a', type='int32'}, {name='old', type='string'}, {name='s', type='struct<p: int32>'}";
    let job = Job::new(
        &broker.address,
        "t",
        &format!("[grouping]\n[schema]\ncolumns = [{columns}]\n"),
    );
    job.load().expect(0);
    job.edit(
        columns,
        "{name='a', type='int64'}, {name='s', type='struct<p: int64, q: string>'}",
    );
    broker.add(&[r#"{"a":5000000000,"s":{"p":2,"q":"y"}}"#]);
    let statement = "select a, old, s from job order by a";
    assert_eq!(
        rows(sql(
            &broker.address,
            &["--job", job.file.to_str().unwrap()],
            statement
        )),
        json!([[1, "x", {"p": 1, "q": null}], [5_000_000_000_i64, null, {"p": 2, "q": "y"}]])
    );
}

#[test]
fn a_recreated_topic_stops_the_query_and_the_dataset_stays_readable() {
    let broker = OurBroker::holding(&events(0, 10, 100));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    let (file, statement) = (job.file.to_str().unwrap(), "select count(*) from job");
    fails(
        sql(&broker.address, &["--job", file], statement),
        66,
        &["--no-tail"],
    );
    assert_eq!(
        rows(sql(
            &broker.address,
            &["--job", file, "--no-tail"],
            statement
        )),
        json!([[10]])
    );
}

#[test]
fn bad_statements_name_their_cause() {
    let broker = OurBroker::holding(&[r#"{"userId":1}"#]);
    broker.create_topic("logs.page-views", 1, &[]);
    let nested = format!("select {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    let chained = format!("select {}1", "1+".repeat(10_000));
    for (statement, hint) in [
        ("select userid from t", "did you mean userId?"),
        (
            "select * from logs.page_view",
            "did you mean \"logs.page-views\"?",
        ),
        ("select * from logs.page-views", "double quotes"),
        ("select * from '/etc/passwd'", "never a file"),
        ("copy t to 'out.csv'", "changes nothing"),
        ("select * into u from t", "changes nothing"),
        ("insert into t values (1)", "changes nothing"),
        (&nested, "too complex"),
        (&chained, "too complex"),
    ] {
        fails(sql(&broker.address, &[], statement), 2, &[hint]);
    }
    assert_eq!(
        rows(sql(
            &broker.address,
            &[],
            "select count(*) from \"logs.page-views\""
        )),
        json!([[0]])
    );
}

#[test]
fn a_bad_record_is_counted_and_a_json_path_reaches_into_text() {
    let broker = OurBroker::holding(&[r#"{"a":1,"j":"{\"k\":\"v\"}"}"#, "{broken", r#"{"a":2}"#]);
    let (out, warnings) = printed(sql(
        &broker.address,
        &[],
        "select a from t where j ->> 'k' = 'v' or a = 2",
    ));
    assert_eq!(out, "{\"a\":1}\n{\"a\":2}\n");
    assert_has(
        &warnings,
        "t: bad records left out: 1; for example t-0 at offset 1",
    );
}

#[test]
fn text_stays_text_in_csv_and_in_a_table() {
    let broker = OurBroker::holding(&[r#"{"t":"=1+1","n":-5}"#, r#"{"t":"a,\u001b"}"#]);
    let output = |options: &[&str]| printed(sql(&broker.address, options, "select t, n from t")).0;
    assert_eq!(output(&["-o", "csv"]), "t,n\n'=1+1,-5\n\"a,\u{1b}\",\n");
    assert_has(&output(&["-o", "csv", "--exact"]), "\n=1+1,-5\n");
    assert_eq!(
        output(&["-o", "table"]),
        "t            n\n=1+1        -5\na,\\u{1b}  NULL\n"
    );
}
