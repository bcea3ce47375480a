//! Event times as programs and databases write them.

use serde_json::json;

use crate::harness::{Job, OurBroker, assert_has};

/// A job with the one column `ts`, in Berlin's time.
fn job(broker: &OurBroker, column_type: &str, event_time: &str) -> Job {
    let more = format!(
        "[schema]\ncolumns = [{{name='ts', type='{column_type}'}}]\n\
         [grouping]\nevent_time = [{event_time}]\nzone = 'Europe/Berlin'\nmax_past = '36500d'\n"
    );
    Job::new(&broker.address, "t", &more)
}

#[test]
fn the_usual_spellings_of_a_time_mean_the_same() {
    let spellings = [
        "2025-12-10T12:00Z",
        "2025-12-10T13:00:00",
        "2025-12-10T12:00:00.000+0000",
        "2025-12-10 13:00:00",
        " 2025-12-10T12:00:00Z\t",
        "2025-12-10 14:00:00+02",
        "2025-12-10 13:00:00,000",
        "20251210T120000Z",
        "2025-12-10T21:00+09:00[Asia/Tokyo]",
        "2025-12-10 12:00:00 UTC",
        "2025-12-10 07:00:00.0000000 -05:00",
        "2025-12-10 12:00:00 +0000 UTC",
    ];
    let broker = OurBroker::holding(&spellings.map(|ts| json!({ "ts": ts })));
    for column_type in ["string", "timestamp_ms"] {
        let loaded = job(&broker, column_type, "'ts', 'record timestamp'")
            .load()
            .expect(0);
        assert_eq!(loaded.manifest()["event_time_from"], json!([12, 0, 0]));
        let file = &loaded.manifest()["files"][0];
        assert_eq!(file["rows"], 12);
        assert_eq!(
            [&file["min_event_time_ms"], &file["max_event_time_ms"]],
            [1_765_368_000_000_i64; 2]
        );
    }
}

#[test]
fn invalid_and_missing_times_are_counted() {
    let broker = OurBroker::holding(&["{}", r#"{"ts":"10/12/2025"}"#, r#"{"ts":"2025-12-10"}"#]);
    let printed = job(&broker, "string", "'ts', 'record timestamp'").prints("load", &["--create"]);
    assert_has(
        &printed,
        r#"event times that cannot be read: `ts` (2); for example t-0@1: "10/12/2025""#,
    );
    assert!(!printed.contains("without an event time"), "{printed}");
    let printed = job(&broker, "string", "'ts'").prints("load", &["--create"]);
    assert_has(
        &printed,
        "rows without an event time: `t` (3); for example t-0@0",
    );
}

#[test]
fn nanoseconds_and_fractional_seconds_can_be_loaded() {
    let text = r#""2025-12-10T12:00:12.123456789Z""#;
    let seconds = "{column='ts', unit='s'}";
    let program = "import sys, pyarrow.parquet as pq; print(pq.read_table(sys.argv[1])['ts'].cast('string')[0])";
    for (value, column_type, event_time, stored) in [
        (
            text,
            "timestamp_ns",
            "'ts'",
            "2025-12-10 12:00:12.123456789Z",
        ),
        (
            "1765368012123456789",
            "int64",
            "{column='ts', unit='ns'}",
            "1765368012123456789",
        ),
        (
            "1765368012.123456789",
            "decimal(19,9)",
            seconds,
            "1765368012.123456789",
        ),
        ("1765368012.1235", "float64", seconds, "1765368012.1235"),
    ] {
        let broker = OurBroker::holding(&[format!(r#"{{"ts":{value}}}"#)]);
        if value == text {
            job(&broker, "timestamp_us", "'ts'")
                .load()
                .expect(65)
                .says(&["timestamp_ns"]);
        }
        let job = job(&broker, column_type, event_time);
        assert_eq!(
            job.load().expect(0).manifest()["files"][0]["min_event_time_ms"],
            1_765_368_012_123_i64
        );
        assert_eq!(
            test_support::python()
                .run(program, &[&job.dataset])
                .unwrap()
                .trim(),
            stored
        );
        job.verify();
    }
}
