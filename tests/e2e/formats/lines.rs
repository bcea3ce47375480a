//! Records that are lines of text.

use serde_json::json;

use super::{client, initialised, job, json_lines};
use crate::avro::{REJECT, rejected, send};
use crate::harness::{OurBroker, assert_has, assert_success, produce};

pub(super) const COMMON: &str =
    r#"192.0.2.1 - ada [10/Oct/2025:13:55:36 -0700] "GET /a?b=%20 HTTP/1.1" 200 2326"#;
pub(super) const SYSLOG: &str =
    r#"<165>1 2025-10-11T22:14:15.003Z host app 17 ID47 [a@1 b="c\]"] An event"#;

#[test]
fn init_recognises_each_log_format_and_groups_by_its_time() {
    let combined = format!(r#"{COMMON} "-" "say \"hi\"""#);
    let this_month = jiff::Timestamp::now().strftime("%b");
    let bsd = format!("<34>{this_month}  1 00:00:15 host su[12]: it failed");
    let cases = [
        (
            COMMON,
            "dt, hour, client, ident, \"user\", method, path, status, bytes",
            json!([
                "2025-10-10",
                "20",
                "192.0.2.1",
                null,
                "ada",
                "GET",
                "/a?b=%20",
                200,
                2326
            ]),
        ),
        (
            &combined,
            "referer, user_agent",
            json!([null, r#"say \"hi\""#]),
        ),
        (
            SYSLOG,
            "dt, facility, severity, process, structured_data, message",
            json!(["2025-10-11", 20, 5, "17", r#"[a@1 b="c\]"]"#, "An event"]),
        ),
        (
            &bsd,
            "day(time), second(time), host, app, process, message",
            json!([1, 15, "host", "su", "12", "it failed"]),
        ),
    ];
    for (line, columns, row) in cases {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        // As Unix and Windows programs send a line.
        let saved = [
            line.to_owned(),
            format!("{line}\n"),
            format!("\u{feff}{line}\r\n"),
        ];
        send(&broker, &saved.map(String::into_bytes));
        let job = initialised(&broker, "t", &[]);
        job.load().expect(0);
        assert_eq!(job.select(columns), json!([row, row, row]), "{line}");
        let count = json_lines(&mut client(
            &broker,
            &["sql", "select count(time) as n from t"],
        ));
        assert_eq!(count, json!([{"n": 3}]));
    }
}

#[test]
fn a_line_that_does_not_match_is_set_aside_alone() {
    let odd_request = COMMON
        .replace("GET /a?b=%20 HTTP/1.1", "-")
        .replace("2326", "-");
    let no_day = COMMON.replace("10/Oct", "31/Feb");
    let two = format!("{COMMON} 5\r{COMMON} 5");
    let broker = OurBroker::holding(&[
        COMMON,
        COMMON.split_at(40).0,
        &no_day,
        &odd_request,
        &two,
        " ",
    ]);
    job(&broker, "format = 'common_log'")
        .load()
        .expect(65)
        .says(&["offset 1", "common_log"]);
    let job = job(&broker, &format!("format = 'common_log'\n{REJECT}"));
    job.load().expect(0);
    assert_eq!(
        job.select("method, bytes"),
        json!([["GET", 2326], [null, null]])
    );
    let reasons = rejected(&job);
    assert_eq!(reasons.len(), 4);
    for ((_, reason), cause) in reasons.iter().zip(["format", "time", "CR alone", "blank"]) {
        assert_has(reason, cause);
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_the_job_of_init_has_room_for_the_hours_that_its_samples_lack() {
    let line = |hours_ago: i64| {
        let time = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(hours_ago);
        COMMON.replace(
            "10/Oct/2025:13:55:36 -0700",
            &time.strftime("%d/%b/%Y:%T +0000").to_string(),
        )
    };
    let broker = OurBroker::holding(&[line(2_100)]);
    let job = initialised(&broker, "t", &[]);
    broker.add(&(0..2_100).map(line).collect::<Vec<_>>());
    let loaded = job.load().expect(0);
    assert!(loaded.manifest()["files"].as_array().unwrap().len() > 2_000);
}

#[test]
fn the_job_of_init_loads_times_before_1970() {
    let broker = OurBroker::holding(&[COMMON.replace("2025", "1900")]);
    let job = initialised(&broker, "t", &[]);
    job.load().expect(0);
    assert_eq!(job.select("dt"), json!([["1900-10-10"]]));
}

#[test]
fn named_groups_become_typed_columns() {
    let broker = OurBroker::holding(&[
        "03.02.2026 04:05 WARN 007 1.5",
        "04.02.2026 06:07 INFO 12 n/a",
    ]);
    let pattern = r"(?<at>\S+ \S+) (?<level>\w+) (?<code>\d+) (?<took>\S+)";
    let job = job(
        &broker,
        &format!(
            "format = 'regex'\npattern = '{pattern}'\nnulls = ['n/a']\ntimes.at = '%d.%m.%Y %H:%M'"
        ),
    );
    job.edit(
        "[grouping]\n",
        "[grouping]\nevent_time = ['at']\nmax_past = '36500d'\n",
    );
    job.load().expect(0);
    assert_eq!(
        job.select("dt, hour, level, code, took"),
        json!([
            ["2026-02-03", "04", "WARN", "007", 1.5],
            ["2026-02-04", "06", "INFO", "12", null]
        ])
    );
    let printed = json_lines(&mut client(&broker, &["cat", "t", "--pattern", pattern]));
    assert_eq!(printed[0]["code"], "007");
}

#[test]
fn delimited_values_keep_their_quotes_meaning_and_a_wrong_count_is_refused() {
    let broker = OurBroker::holding(&[r#"1;"a;""b""";"#, r#"2;"";true"#, "3;c", r#"4;"open;true"#]);
    let job = job(
        &broker,
        &format!("format = 'csv'\ndelimiter = ';'\nfields = ['id', 'note', 'done']\n{REJECT}"),
    );
    job.load().expect(0);
    assert_eq!(
        job.select("id, note, done"),
        json!([[1, "a;\"b\"", null], [2, "", true]])
    );
    let reasons = rejected(&job);
    assert_has(&reasons[0].1, "2 values");
    assert_has(&reasons[1].1, "quote");
}

#[test]
fn the_time_at_which_an_old_syslog_ends_gives_its_lines_their_year() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &["retention.ms=-1"]);
    let lines = ["Dec 31 23:59:59 host app: a", "Jan  1 00:00:01 host app: b"].map(str::to_owned);
    assert_success(&produce(
        &broker.address,
        "t",
        &["--time", "2024-01-05T00:00:00Z"],
        &lines,
    ));
    let job = initialised(&broker, "t", &[]);
    job.load().expect(0);
    assert_eq!(job.select("dt"), json!([["2023-12-31"], ["2024-01-01"]]));
}
