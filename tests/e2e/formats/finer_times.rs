//! A time with more digits than its column is rounded down, counted, and kept in the rest column.

use serde_json::json;

use super::lines::SYSLOG;
use super::protobuf::registered;
use super::{initialised, job, json_lines};
use crate::avro::{Governed, datum, framed, send};
use crate::harness::{Job, OurBroker, assert_has};

const FINE: &str = "2025-10-11T22:14:15.123456789Z";
const NANOS: i64 = 1_760_220_855_123_456_789;

#[track_caller]
fn assert_rounds(job: &Job) {
    let loaded = job.load().expect(0);
    assert_eq!(
        loaded.manifest()["untaken"]["rounded_times"]["time"]["count"],
        1
    );

    // An aggregate shows the time as its column holds it.
    let stored = "select max(time)::text as time, _rest from job group by _rest";
    let rows = json_lines(&mut job.sql(&[], stored));
    let time = rows[0]["time"].as_str().unwrap();
    assert!(
        time.trim_end_matches('Z').ends_with("22:14:15.123456"),
        "{time}"
    );
    assert_has(&rows[0]["_rest"].to_string(), "22:14:15.123456789");

    // Only a time with a date has a type of nanoseconds.
    if time.contains('T') {
        let rows = json_lines(&mut job.sql(&[], "select time, time::text as text from job"));
        let exact = rows[0]["time"].as_str().unwrap();
        assert_has(exact, "22:14:15.123456789");
        assert_eq!(rows[0]["text"], exact);
        let statement = format!("select count(*) as n from job where time = '{exact}'");
        assert_eq!(
            json_lines(&mut job.sql(&["--no-tail"], &statement))[0]["n"],
            1
        );

        let statement = "select max(time) as time from job";
        let rounded = job.sql(&[], statement).output().unwrap();
        assert_has(&String::from_utf8_lossy(&rounded.stderr), "use --lossless");

        let rows = json_lines(&mut job.sql(&["--lossless"], statement));
        assert_has(&rows[0]["time"].to_string(), "22:14:15.123456789");
    }
}

#[test]
fn the_job_of_init_rounds_the_times_of_logs_and_envelopes() {
    let connect = |kind, name, value| {
        let field =
            json!({"field": "time", "type": kind, "name": format!("io.debezium.time.{name}")});
        json!({"schema": {"type": "struct", "fields": [field]}, "payload": {"time": value}})
            .to_string()
    };
    for (record, arguments) in [
        (SYSLOG.replace(".003", ".123456789"), &[][..]),
        ("Oct 11 22:14:15.123456789 host app: a".to_owned(), &[]),
        (connect("string", "ZonedTimestamp", json!(FINE)), &[]),
        (
            connect("int64", "NanoTimestamp", json!(NANOS)),
            &["--iceberg"],
        ),
    ] {
        let broker = OurBroker::holding(&[record]);
        assert_rounds(&initialised(&broker, "t", arguments));
    }
}

#[test]
fn a_table_rounds_the_times_of_avro_and_of_json_schema() {
    let nanos = json!({"type": "long", "logicalType": "timestamp-nanos"});
    let avro = json!({"type": "record", "name": "R", "fields": [{"name": "time", "type": nanos}]});
    let typed = json!({"type": "object", "properties": {"time": {"type": "string", "format": "date-time"}}});
    for (language, schema, bytes) in [
        ("AVRO", &avro, datum(&avro, &json!({"time": NANOS}))),
        ("JSON", &typed, json!({"time": FINE}).to_string().into()),
    ] {
        let world = Governed::start();
        send(
            &world.broker,
            &[framed(
                registered(&world, language, &schema.to_string()),
                &bytes,
            )],
        );
        for reader in ["", "subject = 't-value'"] {
            let job = initialised(
                &world.broker,
                "t",
                &["--iceberg", "--registry", &world.url()],
            );
            job.edit("\n[records]", &format!("\n[records]\n{reader}"));
            assert_rounds(&job);
        }
    }
}

#[test]
fn a_number_of_nanoseconds_is_exact_in_a_query() {
    let broker = OurBroker::holding(&[json!({"ts_ns": NANOS})]);
    let job = initialised(&broker, "t", &[]);
    job.load().expect(0);

    for flags in [&[][..], &["--lossless"]] {
        let rows = json_lines(&mut job.sql(flags, "select ts_ns from job"));
        assert_eq!(rows[0]["ts_ns"], FINE, "{flags:?}");
    }
}

#[test]
fn a_declared_column_rounds_only_if_misfits_go_to_the_rest() {
    for (column_type, time) in [
        ("timestamp_us", FINE),
        ("local_timestamp_us", FINE.trim_end_matches('Z')),
        ("time_us", "22:14:15.123456789"),
    ] {
        let broker = OurBroker::holding(&[json!({"time": time})]);
        let columns = format!(
            "[schema]\nrest_column = '_rest'\ncolumns = [{{name = 'time', type = '{column_type}'}}]"
        );
        job(&broker, &columns).load().expect(65);
        assert_rounds(&job(&broker, &format!("misfits = 'rest'\n{columns}")));
    }
}
