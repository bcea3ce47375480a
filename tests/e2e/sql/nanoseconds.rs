//! Times that are finer than their column of microseconds keep their digits.

use super::reencoding::{Scene, rewritten};
use super::{fails, printed};
use crate::harness::assert_has;

const TRIP: &str = r#"syntax = "proto3";
    import "google/protobuf/duration.proto";
    import "google/protobuf/timestamp.proto";
    enum Mode { WALK = 0; RAIL = 1; }
    message Leg { google.protobuf.Timestamp ended = 1; google.protobuf.Duration wait = 2; }
    message Trip {
        google.protobuf.Timestamp began = 1;
        repeated Leg legs = 2;
        Mode mode = 3;
        map<string, google.protobuf.Duration> delays = 4;
        map<int32, google.protobuf.Timestamp> stops = 5;
    }"#;
const FIELDS: &str = "began, legs, mode, delays, stops";
const TRIPS: &str = r#"{"began": "2026-05-01T10:00:00.5Z", "mode": "RAIL"}
{"began": "2026-05-01T10:00:01.123456789Z", "mode": 7, "stops": {"3": "2026-05-01T12:00:00.000000002Z"}, "delays": {"a": "-0.000000001s"}, "legs": [{"ended": "2026-05-01T11:00:00.999999999Z", "wait": "315576000000.000000001s"}, {}]}
"#;
/// A trip in the same microsecond as the second one, and two in years that a type of nanoseconds cannot hold.
const MORE_TRIPS: &str = r#"{"began": "2026-05-01T10:00:01.123456001Z"}
{"began": "0001-01-01T00:00:00Z"}
{"began": "9999-12-30T12:00:00.999999999Z"}
"#;
const BEGAN: &str = "2026-05-01T10:00:01.123456789Z";
const ENDED: &str = "2026-05-01T11:00:00.999999999Z";

fn all_trips() -> Scene {
    Scene::new("protobuf", TRIP, &format!("{TRIPS}{MORE_TRIPS}"))
}

/// Returns the cells of a result with one column, which must cause no warning.
#[track_caller]
fn cells(scene: &Scene, statement: &str) -> Vec<String> {
    let (rows, warnings) = printed(scene.sql(statement, &["--output=csv"]));
    assert_eq!(warnings, "", "{statement}");
    rows.lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn times_pass_through_sql_and_a_script_exactly() {
    // A query fixes its types after a thousand rows, and a stream at its start, so the fine times come late.
    let whole_seconds = "{\"began\": \"2026-05-01T09:00:00Z\"}\n".repeat(10_000);

    // The script reads each number as a double, which cannot hold the longest duration.
    let trips = TRIPS.replace("315576000000.", "3600.");
    let scene = Scene::new(
        "protobuf",
        TRIP,
        &format!("{whole_seconds}{trips}{MORE_TRIPS}"),
    );

    for (topic, flags) in [
        ("queried", &["--time-zone=Asia/Kathmandu"][..]),
        ("followed", &["--follow", "--once"]),
    ] {
        let (rows, warnings) = scene.select(FIELDS, flags);
        assert_eq!(warnings, "");
        printed(scene.encode(topic, &rewritten(&rows)));
        assert!(scene.stored(topic) == scene.stored("source"), "{topic}");
    }
}

#[test]
fn a_time_keeps_its_digits_however_it_is_selected() {
    let scene = all_trips();
    let source = "(select * from source where _offset = 1)";

    for (statement, expected) in [
        (
            "select began as t from SOURCE order by mode limit 1",
            &[BEGAN][..],
        ),
        ("select distinct on (mode) began from SOURCE", &[BEGAN]),
        (
            "select began from (select *, row_number() over (order by _offset) as n from source) where n = 2",
            &[BEGAN],
        ),
        (
            "select b.began from source a join source b on a._offset + 1 = b._offset where a.mode = 'RAIL'",
            &[BEGAN],
        ),
        (
            "select t from (select began as t from source where mode = 'RAIL' union all select began from SOURCE) order by t",
            &["2026-05-01T10:00:00.500Z", BEGAN],
        ),
        ("select legs[1].ended from SOURCE", &[ENDED]),
        ("select legs[-2].ended from SOURCE", &[ENDED]),
        (
            "select leg.ended from source, unnest(legs) as u(leg)",
            &[ENDED, ""],
        ),
        (
            "select stops['3'] from SOURCE",
            &["2026-05-01T12:00:00.000000002Z"],
        ),
        (
            "select named_struct('n', 1, 't', began) from SOURCE",
            &[r#""{""n"":1,""t"":""2026-05-01T10:00:01.123456789Z""}""#],
        ),
    ] {
        let statement = statement.replace("SOURCE", source);
        assert_eq!(cells(&scene, &statement), expected, "{statement}");
    }
}

#[test]
fn a_time_keeps_its_digits_when_it_is_moved_or_becomes_text() {
    let scene = all_trips();
    let source = "(select * from source where _offset = 1)";
    let leg = format!(r#""{{""ended"":""{ENDED}""}}""#);

    for (statement, expected) in [
        (
            "select began + interval '1 hour' from SOURCE",
            "2026-05-01T11:00:01.123456789Z",
        ),
        (
            "select interval '1 month' + began - interval '0.2 seconds' from SOURCE",
            "2026-06-01T10:00:00.923456789Z",
        ),
        (
            "select legs[1].ended - interval '100 years' from SOURCE",
            "1926-05-01T11:00:00.999999999Z",
        ),
        (
            "select began - interval '1 day' from source where _offset = 4",
            "9999-12-29T12:00:00.999999999Z",
        ),
        (
            "select _offset from source where began + interval '1 hour' = '2026-05-01T11:00:01.123456001Z'",
            "2",
        ),
        ("select began::text from SOURCE", BEGAN),
        ("select try_cast(began as varchar) from SOURCE", BEGAN),
        (
            "select (began + interval '1 day')::text from SOURCE",
            "2026-05-02T10:00:01.123456789Z",
        ),
        ("select legs[1]->>'ended' from SOURCE", ENDED),
        (
            "select to_json(stops)->>'3' from SOURCE",
            "2026-05-01T12:00:00.000000002Z",
        ),
        (
            "select named_struct('ended', legs[1].ended)::json from SOURCE",
            &leg,
        ),
        ("select distinct began::text from SOURCE", BEGAN),
        (
            "select began::text from SOURCE group by began::text order by began::text",
            BEGAN,
        ),
        ("select count(distinct began::text) from source", "5"),
        (
            "select (select max(began::text) from source where _offset in (1, 2))",
            BEGAN,
        ),
        (
            "select began::text from source where _offset = 0",
            "2026-05-01T10:00:00.500Z",
        ),
    ] {
        let statement = statement.replace("SOURCE", source);
        assert_eq!(cells(&scene, &statement), [expected], "{statement}");
    }

    let columns = "began + interval '1 hour' as moved, began::text as text";
    let (rows, warnings) = scene.select(columns, &["--follow", "--once"]);
    assert_eq!(warnings, "");
    assert_has(&rows, "2026-05-01T11:00:01.123456789Z");
    assert_has(&rows, BEGAN);
}

#[test]
fn exact_and_rounded_forms_of_a_time_are_not_mixed() {
    let scene = Scene::new("protobuf", TRIP, TRIPS);

    for condition in [
        "exists (select 1 from source b where b.began::text = a.began::text and b._offset = 1)",
        "began::text = (select max(began)::text from source)",
    ] {
        let statement = format!("select _offset from source a where {condition}");
        assert_eq!(cells(&scene, &statement), ["1"], "{condition}");
    }

    // The nanoseconds of `began` do not belong to this sum.
    let (rows, _) = scene.select("began + (legs[1].ended - began) as ended", &[]);
    assert_has(&rows, "2026-05-01T11:00:00.999999Z");
}

#[test]
fn a_printed_time_finds_its_record_and_has_its_place_in_an_order() {
    let scene = all_trips();

    for (condition, expected) in [
        ("began = TIME", "1"),
        ("began <> TIME", "0 2 3 4"),
        ("TIME <= began", "1 4"),
        ("began > TIME", "4"),
        ("began < TIME", "0 2 3"),
        (
            "began between '2026-05-01T10:00:01.123456002Z' and TIME",
            "1",
        ),
        ("began in (TIME, '2026-05-01T10:00:00.5Z')", "0 1"),
        (
            "began not in (TIME, '2026-05-01T10:00:01.123456Z')",
            "0 3 4",
        ),
        (
            "_offset in (select _offset from source where began = TIME)",
            "1",
        ),
    ] {
        let condition = condition.replace("TIME", &format!("'{BEGAN}'"));
        let statement = format!("select _offset from source where {condition} order by 1");
        assert_eq!(cells(&scene, &statement).join(" "), expected, "{condition}");
    }

    let counted = format!("select count(*) filter (where began = '{BEGAN}') from source");
    assert_eq!(cells(&scene, &counted), ["1"]);

    let sorted = cells(&scene, "select began from source order by began");
    assert!(sorted.is_sorted() && sorted.len() == 5, "{sorted:?}");
    let offsets = cells(&scene, "select _offset from source order by began, _offset");
    assert_eq!(offsets.join(" "), "3 0 2 1 4");
}

#[test]
fn a_stream_writes_nanoseconds_into_its_topic() {
    let scene = Scene::new("protobuf", TRIP, TRIPS);
    let write = |topic: &str, column: &str, flags: &[&str]| {
        scene.broker.create_topic(topic, 1, &[]);
        let flags = [&["--follow", "--once", "--into", topic], flags].concat();
        let warnings = scene.select(column, &flags).1;
        (String::from_utf8(scene.stored(topic)).unwrap(), warnings)
    };

    assert_has(&write("selected", "began", &[]).0, BEGAN);

    let computed = "greatest(began, began) as latest";
    assert_has(&write("rounded", computed, &[]).1, "`latest` are rounded");
    assert_has(&write("exact", computed, &["--lossless"]).0, BEGAN);
}

#[test]
fn a_lossless_stream_replays_exactly() {
    let scene = Scene::new("protobuf", TRIP, TRIPS);

    let (rows, warnings) = scene.select(FIELDS, &["--lossless", "--follow", "--once"]);
    assert_eq!(warnings, "");

    printed(scene.encode("again", &rows));
    assert_eq!(scene.stored("again"), scene.stored("source"));
}

#[test]
fn a_computed_time_and_a_typed_format_need_the_flag() {
    let scene = Scene::new("protobuf", TRIP, TRIPS);
    let computed = FIELDS.replace("began", "greatest(began, began) as began");
    scene.replays_only_exactly(&computed, "`began`");
    assert_eq!(scene.select("date_trunc('hour', began) as hour", &[]).1, "");

    // A computed time must not pass as exact beside a selected one.
    for columns in [
        "began as t from source union all select max(began)",
        "named_struct('a', began, 'b', greatest(began, began)) as t",
    ] {
        assert_has(&scene.select(columns, &[]).1, "`t` are rounded");
    }

    let as_csv = scene.warnings("max(began) as t", &["--output=csv"]);
    assert_has(&as_csv, "`t` are rounded");
    let nested = scene.warnings("distinct legs as renamed", &[]);
    assert_has(&nested, "`renamed` are rounded");

    // The rows that the statement leaves out cause no warning.
    let latest = "select max(began) from source where mode = 'RAIL'";
    assert_eq!(cells(&scene, latest), ["2026-05-01T10:00:00.500Z"]);

    for output in ["--output=arrow", "--output=parquet"] {
        assert_has(&scene.warnings("stops", &[output]), "`stops` are rounded");
        assert_eq!(scene.warnings("stops", &[output, "--lossless"]), "");
    }

    let scene = all_trips();
    let out_of_range = scene.sql("select began from source", &["--lossless"]);
    fails(out_of_range, 2, &["1678 to 2261", "logferry cat"]);
}
