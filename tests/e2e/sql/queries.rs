//! Statements that run once.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::{Running, fails, printed, rows, sql};
use crate::harness::{
    Job, OurBroker, assert_has, assert_success, events, logferry, pause, produce, spawn, wait,
};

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
        let ask = |statement| job.sql(&[], statement);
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
fn a_damaged_or_missing_older_run_is_reported() {
    let broker = OurBroker::holding(&events(0, 2, 100));
    let job = Job::new(
        &broker.address,
        "t",
        "[limits]\nmax_offsets_per_partition = 1\n",
    );
    job.load().expect(0);
    job.load().expect(0);
    let [first, second] = [1, 2].map(|run| {
        job.dir
            .path()
            .join(&job.dataset)
            .join(format!("run=00000{run}/_manifest.json"))
    });
    let edited = fs::read_to_string(&first)
        .unwrap()
        .replace(r#""rows": 1"#, r#""rows": 0"#);
    for (text, cause) in [
        (edited, "checksum mismatch"),
        (fs::read_to_string(second).unwrap(), "says it is run=000002"),
    ] {
        fs::write(&first, text).unwrap();
        fails(
            job.sql(&[], "select count(*) from job"),
            1,
            &["run=000001", cause],
        );
    }
    fs::remove_dir_all(first.parent().unwrap()).unwrap();
    let (count, warnings) = printed(job.sql(&[], "select count(*) n from job"));
    assert_eq!(count, "{\"n\":1}\n");
    assert_has(&warnings, "runs that are missing, with their rows: 1");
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
        rows(job.sql(&[], statement)),
        json!([[1, "x", {"p": 1, "q": null}], [5_000_000_000_i64, null, {"p": 2, "q": "y"}]])
    );
}

#[test]
fn bad_statements_name_their_cause() {
    let broker = OurBroker::holding(&[r#"{"userId":1}"#]);
    broker.create_topic("logs.page-views", 1, &[]);
    let nested = format!("select {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    let chained = format!("select {}1", "1+".repeat(10_000));
    assert_has(
        &printed(sql(&broker.address, &[], "show functions")).0,
        "to_char",
    );
    for (statement, hint) in [
        ("select userid from t", "did you mean userId?"),
        (
            "select * from logs.page_view",
            "did you mean \"logs.page-views\"?",
        ),
        ("select * from logs.page-views", "double quotes"),
        ("select * from '/etc/passwd'", "a file in --table"),
        ("copy t to 'out.csv'", "changes nothing"),
        ("select * into u from t", "changes nothing"),
        ("insert into t values (1)", "changes nothing"),
        ("select from t", "no column"),
        ("select * from t tablesample (10 percent)", "random()"),
        ("select * from (select * from t prewhere false)", "`where`"),
        ("select * from (t natural left join t u)", "using"),
        (
            "select userId from t group by 1 with rollup",
            "rollup (a, b)",
        ),
        ("select round(2)(1.5)", "one list"),
        ("show tables like 'x%'", "no filter"),
        ("select top 1 * from t", "limit"),
        ("select 10k", "without units"),
        ("select md6('')", "show functions"),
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
fn arrows_reach_into_structs_and_lists() {
    let broker = OurBroker::holding(&[r#"{"s":{"n":7,"l":["a","b","c"]}}"#]);
    let statement = "select s -> 'n', s ->> 'n', s -> 'l' ->> 0, s -> 'l' ->> 2 from t";
    assert_eq!(
        rows(sql(&broker.address, &[], statement)),
        json!([[7, "7", "a", "c"]])
    );
    assert_eq!(
        printed(sql(
            &broker.address,
            &[],
            r#"select t.s.n, 1 as "a.b[c]" from t"#
        ))
        .0,
        "{\"n\":7,\"a.b[c]\":1}\n"
    );
}

#[test]
fn numbers_and_times_that_do_not_fit_fail_the_statement() {
    let broker = OurBroker::holding(&[r#"{"n":9223372036854775807}"#, r#"{"n":1}"#, r#"{"n":-2}"#]);
    let ask = |statement| sql(&broker.address, &[], statement);
    assert_eq!(
        printed(ask("select sum(n), min(n) * 2 from t")).0,
        "{\"sum(n)\":9223372036854775806,\"min(n) * 2\":-4}\n"
    );
    let ranks = "select -n, rank() over (order by n) - rank() over (order by n desc) from t where n < 2 order by 1";
    assert_eq!(rows(ask(ranks)), json!([[-1, 1], [2, -1]]));
    for statement in [
        "select sum(n) from t where n > 0",
        "select sum(n) over (order by _offset) from t",
        "select n + 1 from t",
        "select sum(distinct n) over (order by _offset) from t",
        "select -(-n - 1) from t",
        "select v * 2 from (select null v union all select n from t)",
        "select to_timestamp_seconds(n) from t",
    ] {
        fails(ask(statement), 65, &[]);
    }
    let sliding = "select sum(distinct n) over (order by _offset rows 1 preceding) from t";
    fails(ask(sliding), 2, &["unbounded preceding"]);
    let before = |time| {
        sql(
            &broker.address,
            &[],
            &format!("select n from t where _timestamp < '{time}'"),
        )
    };
    fails(before("2001-01-01 25:00"), 65, &["is no time"]);
    assert_eq!(rows(before("2001-01-01 10:00")), json!([]));
}

#[test]
fn overflow_checks_change_no_result() {
    let broker = OurBroker::holding(&[r#"{"n":1,"price":1.5}"#, r#"{"n":2,"price":2.25}"#]);
    let mixed = "(select case when n = 1 then 0 else price end v from t)";
    for (statement, expected) in [
        (
            format!("select sum(v), min(-v), max(v * 2) from {mixed}"),
            json!([[2.25, -2.25, 4.5]]),
        ),
        (
            "select sum(v), max(v + 1) from (select n v from t union all select price from t)"
                .to_owned(),
            json!([[6.75, 3.25]]),
        ),
        (
            "select -row_number() over (order by n), cardinality([1]) - cardinality([1, 2]) from t"
                .to_owned(),
            json!([[-1, -1], [-2, -1]]),
        ),
        (
            "select n + 1 k, grouping(n + 1), sum(n * 2) from t group by rollup (n + 1) order by k"
                .to_owned(),
            json!([[2, 0, 2], [3, 0, 4], [null, 1, 6]]),
        ),
        (
            "select (select sum(u.n) from t u where u.n = t.n + 1) from t order by n".to_owned(),
            json!([[2], [null]]),
        ),
        ("from (select max(n) from t)".to_owned(), json!([[2]])),
    ] {
        assert_eq!(
            rows(sql(&broker.address, &[], &statement)),
            expected,
            "{statement}"
        );
    }
    let followed = format!("select v from {mixed} where now() is not null");
    let follow = |output| {
        sql(
            &broker.address,
            &["--follow", "--once", "--output", output],
            &followed,
        )
    };
    assert_eq!(rows(follow("json")), json!([[0.0], [2.25]]));
    // The writer refuses rows whose types differ from those that were announced.
    assert_success(&follow("parquet").output().unwrap());
}

#[test]
fn a_condition_keeps_a_failing_expression_from_the_rows_that_it_excludes() {
    let broker = OurBroker::holding(&[r#"{"b":0}"#, r#"{"b":2}"#, r#"{"b":20}"#, r#"{"b":null}"#]);
    for (statement, expected) in [
        ("select b from t where b <> 0 and 10 / b > 0", json!([[2]])),
        (
            "select b from t where b = 0 or 10 / b > 0",
            json!([[0], [2]]),
        ),
        (
            "select b from t where not (b = 0 or 10 / b > 0)",
            json!([[20]]),
        ),
        (
            "select b from (select * from t where b < 3) where b * 4000000000000000000 > 0",
            json!([[2]]),
        ),
        (
            "select case when b <> 0 then 10 / b > 0 end from t",
            json!([[null], [true], [false], [null]]),
        ),
        (
            "select sum(case when b <> 0 and 10 / b > 0 then 1 end), count(*) filter (where b = 0 or 10 / b > 0) from t",
            json!([[1, 2]]),
        ),
        (
            "select sum(v) from (select null::double v union all select b from t)",
            json!([[22.0]]),
        ),
    ] {
        assert_eq!(
            rows(sql(&broker.address, &[], statement)),
            expected,
            "{statement}"
        );
    }
    let untyped = "select sum(v) from (select null v union all select b from t)";
    fails(sql(&broker.address, &[], untyped), 65, &["null::double"]);
}

#[test]
fn a_null_makes_a_test_against_a_subquery_unknown() {
    let tables = "with t(a) as (values (1), (2), (null)), u(b) as (values (1), (null))";
    for (condition, expected) in [
        ("a < 0 or a not in (select b from u)", json!([])),
        (
            "a < 0 or a not in (select b from u where b = 1)",
            json!([[2]]),
        ),
        (
            "a < 0 or a not in (select b from u where b = 5)",
            json!([[1], [2], [null]]),
        ),
        ("(a in (select b from u)) is null", json!([[2], [null]])),
        (
            "a not in (select b from u where b is null or b > t.a)",
            json!([]),
        ),
    ] {
        let statement = format!("{tables} select a from t where {condition} order by a");
        assert_eq!(
            rows(sql("127.0.0.1:1", &[], &statement)),
            expected,
            "{condition}"
        );
    }
}

#[test]
fn a_filter_above_a_join_tells_columns_of_the_same_name_apart() {
    let broker = OurBroker::holding(&[r#"{"id":1,"a":1,"b":2}"#, r#"{"id":2,"a":5,"b":3}"#]);
    let statement = "select l.id, r.id from t l right join t r on l.a = r.b where case when l.b is null then r.b >= r.a end";
    assert_eq!(
        rows(sql(&broker.address, &[], statement)),
        json!([[null, 1]])
    );
}

#[test]
fn a_grouping_key_that_hides_a_field_gets_a_warning() {
    let broker = OurBroker::holding(&[r#"{"hour":99}"#]);
    let job = Job::smallest(&broker.address, "t");
    job.load().expect(0);
    assert_has(
        &printed(job.sql(&[], "select hour from job")).1,
        "the column `hour_2`",
    );
    assert_eq!(
        printed(job.sql(&[], "select hour_2 from job")),
        ("{\"hour_2\":99}\n".to_owned(), String::new())
    );
}

#[test]
fn a_comparison_with_json_text_and_a_join_with_old_values_get_advice_that_works() {
    let broker = OurBroker::holding(&[r#"{"id":1,"u":"bob"}"#, r#"{"id":2,"u":7}"#]);
    broker.create_topic("plans", 1, &["cleanup.policy=compact"]);
    let plans = [r#"{"id":1,"plan":"old"}"#, r#"{"id":1,"plan":"new"}"#].map(str::to_owned);
    assert_success(&produce(
        &broker.address,
        "plans",
        &["--format", "json", "--key", "id"],
        &plans,
    ));
    let ask = |statement: &str| printed(sql(&broker.address, &[], statement));
    let (_, warnings) = ask("select plan from t join plans using (id) where u = 'bob'");
    let (newest, text) = ("newest(plans)", "json_as_text(u)");
    assert_has(&warnings, newest);

    let advised = ask(&format!(
        "select plan from t join {newest} using (id) where {text} = 'bob'"
    ));
    assert_eq!(advised, ("{\"plan\":\"new\"}\n".to_owned(), String::new()));
}

#[test]
fn newest_has_the_last_value_of_each_key_that_is_not_deleted() {
    let broker = OurBroker::holding(&[r#"{"id":1}"#]);
    broker.create_topic("user.plans", 2, &[]);
    let plans = "a={\"n\":1}\nb={\"n\":2}\nc={\"n\":3}\na={\"n\":4}\nb=\n";
    let script = format!(
        "printf '{plans}' | kcat -P -Z -K = -b {} -t user.plans",
        broker.address
    );
    assert_success(&Command::new("sh").args(["-c", &script]).output().unwrap());
    broker.produce("user.plans", 0, &[r#"{"n":5}"#.to_owned()]);
    let ask = |options: &[&str], statement| sql(&broker.address, options, statement);
    assert_eq!(
        rows(ask(&[], "select n from newest(user.plans) order by n")),
        json!([[3], [4]])
    );
    let (count, warnings) = printed(ask(&[], "select count(*) n from newest('user.plans')"));
    assert_eq!(count, "{\"n\":2}\n");
    assert_has(&warnings, "records without a key left out: 1");
    let joined = "select p.n from t join newest(user.plans) p on p.n = id + 3 limit 1";
    assert_eq!(rows(ask(&["--follow"], joined)), json!([[4]]));
    fails(
        ask(&["--follow"], "select * from newest(t)"),
        2,
        &["first table"],
    );
    fails(
        ask(&[], "select * from newest(t, id)"),
        2,
        &["name of one topic"],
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

#[test]
fn a_sort_and_a_join_that_are_larger_than_memory_spill() {
    let spills = tempfile::TempDir::new().unwrap();
    let within = |directory: &str, statement: &str| {
        // 100 MB of distinct texts, which need no broker.
        let wide = "select value, repeat('x', 500) || (value * 7919 % 200003) s from generate_series(1, 200002)";
        let options = ["--memory", "64MiB", "--spill-dir", directory];
        sql(
            "127.0.0.1:1",
            &options,
            &format!("with wide as ({wide}) {statement}"),
        )
    };
    let (directory, sort) = (
        spills.path().to_str().unwrap(),
        "select right(s, 6) from (select s from wide order by s offset 200001)",
    );
    assert_eq!(rows(within(directory, sort)), json!([["x99999"]]));
    let join = "select count(*) from wide a join wide b using (s)";
    assert_eq!(rows(within(directory, join)), json!([[200_002]]));
    fails(within("/proc", sort), 69, &["/proc", "--spill-dir"]);
}

#[test]
fn a_comment_in_a_script_never_hides_the_next_lines() {
    let run = |line_end: &str| {
        let mut script = tempfile::NamedTempFile::new().unwrap();
        write!(script, "-- one{line_end}select 1 n;{line_end}").unwrap();
        let mut command = logferry();
        command
            .args(["sql", "--brokers", "127.0.0.1:1"])
            .stdin(script.reopen().unwrap());
        command
    };
    assert_eq!(rows(run("\r\n")), json!([[1]]));
    fails(run("\r"), 2, &["CRLF"]);
}

#[test]
fn a_closed_pipe_and_a_signal_end_a_statement() {
    for (signal, code) in [(None, 0), (Some(Signal::INT), 143)] {
        let endless = "select * from generate_series(1, 1000000000000)";
        let mut child = spawn(sql("127.0.0.1:1", &[], endless));
        let mut out = child.stdout.take().unwrap();
        out.read_exact(&mut [0]).unwrap();
        match signal {
            Some(signal) => test_support::process::send(child.id(), signal).unwrap(),
            None => drop(out),
        }
        assert_eq!(
            wait(child, Duration::from_secs(60)).status.code(),
            Some(code)
        );
    }
}

#[test]
fn a_signal_ends_a_join_that_never_waits() {
    let series = "generate_series(1, 3000000)";
    let mut script = tempfile::NamedTempFile::new().unwrap();
    write!(
        script,
        "select 1; select count(*) from {series} a, {series} b where a.value + b.value = 1"
    )
    .unwrap();
    let mut command = logferry();
    command.args(["sql", "--brokers", "127.0.0.1:1"]);
    let command = command
        .stdin(script.reopen().unwrap())
        .stdout(Stdio::piped());
    let mut running = Running(Some(command.spawn().unwrap()));
    let child = running.0.as_mut().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    pause(Duration::from_secs(3));
    test_support::process::send(child.id(), Signal::TERM).unwrap();
    running.end().expect(143);
}

#[test]
fn the_prompt_caps_rows_shows_wide_ones_vertically_and_tells_the_time() {
    let mut script = Command::new("sh");
    let (home, statement) = (
        tempfile::tempdir().unwrap(),
        "select value n, repeat('x', 300) wide from range(9);",
    );
    script.args(["-c", r#"echo "$STATEMENT" | timeout 60 script -qec 'stty cols 80 rows 24; "$BINARY" sql --brokers 127.0.0.1:1 --max-rows 2' /dev/null"#]);
    script
        .env("BINARY", logferry().get_program())
        .env("HOME", home.path())
        .envs([
            ("SHELL", "/bin/sh"),
            ("TERM", "dumb"),
            ("STATEMENT", statement),
        ]);
    let (screen, _) = printed(script);
    assert_has(&screen, "2 rows in ");
    assert_has(&screen, "--max-rows");
    assert_eq!(
        screen
            .lines()
            .filter(|line| line.starts_with("wide") && line.contains("xxx"))
            .count(),
        2,
        "{screen}"
    );
}
