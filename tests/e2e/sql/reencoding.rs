//! Rows that a statement selects, and that `produce --schema` encodes again.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::{fails, printed, sql};
use crate::harness::{OurBroker, assert_has, assert_success, logferry};

const AVRO: &str = r#"{"type": "record", "name": "Login", "fields": [
    {"name": "key", "type": "bytes"},
    {"name": "digest", "type": {"type": "fixed", "name": "Digest", "size": 4}},
    {"name": "parts", "type": {"type": "array", "items": "bytes"}},
    {"name": "count", "type": ["null", "int", {"type": "map", "values": ["null", "int"]}]}]}"#;
/// The bytes of the first record are the text `abcd`, which is also base64. Those of the second are no text.
const AVRO_LINES: &str = r#"{"key": "YWJjZA==", "digest": "YWJjZA==", "parts": ["YWJjZA=="], "count": {"int": 5}}
{"key": "/w==", "digest": "/////w==", "parts": [""], "count": null}
"#;
const PROTOBUF: &str =
    r#"syntax = "proto3"; message Login { bytes key = 1; repeated bytes parts = 2; }"#;
const PROTOBUF_LINES: &str = r#"{"key": "YWJjZA==", "parts": ["YWJjZA=="]}
{"key": "/w==", "parts": [""]}
"#;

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
const TRIP_LINES: &str = r#"{"began": "2026-05-01T10:00:00.5Z", "mode": "RAIL"}
{"began": "2026-05-01T10:00:01.123456789Z", "mode": 7, "stops": {"3": "2026-05-01T12:00:00.000000002Z"}, "delays": {"a": "-0.000000001s"}, "legs": [{"ended": "2026-05-01T11:00:00.999999999Z", "wait": "315576000000.000000001s"}, {}]}
"#;

/// A broker whose topic `source` has some lines, encoded with one schema.
struct Scene {
    broker: OurBroker,
    directory: TempDir,
    format: &'static str,
    schema_flag: String,
}

impl Scene {
    fn new(format: &'static str, schema: &str, lines: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let name = if format == "avro" {
            "a.avsc"
        } else {
            "p.proto"
        };
        let path = directory.path().join(name);
        fs::write(&path, schema).unwrap();

        let scene = Self {
            broker: OurBroker::start(),
            directory,
            format,
            schema_flag: format!("--schema={}", path.display()),
        };
        printed(scene.encode("source", lines));
        scene
    }

    fn produce(&self, topic: &str, lines: &str) -> Command {
        self.broker.create_topic(topic, 1, &[]);
        let file = self.directory.path().join("lines");
        fs::write(&file, lines).unwrap();

        let mut command = logferry();
        command.args(["produce", topic, "--brokers", &self.broker.address]);
        command.arg("--file").arg(file);
        command
    }

    fn encode(&self, topic: &str, lines: &str) -> Command {
        let mut command = self.produce(topic, lines);
        command.args([&self.schema_flag, "--framing=bare"]);
        command
    }

    fn sql(&self, statement: &str, flags: &[&str]) -> Command {
        let options = ["--format", self.format, &self.schema_flag, "--framing=bare"];
        sql(&self.broker.address, &[&options, flags].concat(), statement)
    }

    /// Returns the rows and the warnings.
    fn select(&self, columns: &str, flags: &[&str]) -> (String, String) {
        printed(self.sql(&format!("select {columns} from source"), flags))
    }

    fn stored(&self, topic: &str) -> Vec<u8> {
        let arguments = ["cat", topic, "--brokers", &self.broker.address];
        logferry().args(arguments).output().unwrap().stdout
    }

    /// Checks that the plain output is refused before anything is sent, and that the refusal's advice gives the same records.
    fn replays_only_exactly(&self, columns: &str, inexact_column: &str) {
        let (inexact, warning) = self.select(columns, &[]);
        assert_has(&warning, inexact_column);
        assert_has(&warning, "--lossless");
        fails(
            self.encode("refused", &inexact),
            65,
            &["line 1", "--lossless"],
        );
        assert_eq!(self.stored("refused"), b"");

        let (exact, warning) = self.select(columns, &["--lossless"]);
        assert_eq!(warning, "");
        printed(self.encode("again", &exact));
        assert_eq!(self.stored("again"), self.stored("source"));
    }
}

#[test]
fn bytes_pass_through_sql_exactly_or_not_at_all() {
    for (format, schema, lines, columns) in [
        ("avro", AVRO, AVRO_LINES, "key, digest, parts, count"),
        ("protobuf", PROTOBUF, PROTOBUF_LINES, "key, parts"),
    ] {
        let scene = Scene::new(format, schema, lines);
        scene.replays_only_exactly(columns, "`key`");

        assert_has(&scene.select("parts", &[]).1, "`parts`");
        assert_eq!(scene.select("_value as value, _offset", &[]).1, "");

        let as_csv = scene.sql("select key from source", &["--lossless", "--output=csv"]);
        fails(as_csv, 2, &["--output json"]);

        let everything = scene.select("*", &["--lossless"]).0;
        fails(scene.encode("all", &everything), 65, &["instead of `*`"]);
    }
}

#[test]
fn bytes_without_the_mark_are_refused_if_any_is_binary() {
    for (format, schema, lines, columns) in [
        ("avro", AVRO, AVRO_LINES, "key, digest, parts, count"),
        ("protobuf", PROTOBUF, PROTOBUF_LINES, "key, parts"),
    ] {
        let scene = Scene::new(format, schema, lines);
        let through_a_script = |flags: &[&str]| -> String {
            let statement = format!("select {columns} from source order by _offset desc");
            let rows = printed(scene.sql(&statement, flags)).0;
            let rewritten = |row: &str| format!("{}\n", row.parse::<Value>().unwrap());
            rows.lines().map(rewritten).collect()
        };

        let refused = scene.encode("refused", &through_a_script(&[]));
        fails(refused, 65, &["line 1", "--lossless"]);
        assert_eq!(scene.stored("refused"), b"");

        printed(scene.encode("again", &through_a_script(&["--lossless"])));
        let values = |topic: &str| {
            printed(scene.sql(&format!("select _value from {topic} order by key"), &[])).0
        };
        assert_eq!(values("again"), values("source"));
    }
}

#[test]
fn every_format_for_programs_warns_of_its_inexact_values() {
    let warning = |scene: &Scene, column: &str, flags: &[&str]| {
        let mut command = scene.sql(&format!("select {column} from source"), flags);
        let output = command.output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stderr).unwrap()
    };

    let bytes = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    assert_has(
        &warning(&bytes, "key", &["--output=csv"]),
        "--output json --lossless",
    );
    assert_eq!(warning(&bytes, "key", &["--output=parquet"]), "");

    let times = Scene::new("protobuf", TRIP, TRIP_LINES);
    for output in ["--output=csv", "--output=arrow", "--output=parquet"] {
        assert_has(&warning(&times, "began", &[output]), "`began` are rounded");
    }
    assert_eq!(
        warning(&times, "began", &["--output=parquet", "--lossless"]),
        ""
    );
}

#[test]
fn a_replay_is_encoded_exactly_if_cat_has_decoded_it() {
    let scene = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    let cat = |topic: &str, flags: &[&str]| {
        let mut command = logferry();
        command.args(["cat", topic, "-ojson", "--brokers", &scene.broker.address]);
        command.args(flags);
        printed(command).0
    };
    let replay = |mut command: Command| {
        command.arg("--format=records");
        command
    };

    let decoded = cat("source", &[&scene.schema_flag, "--framing=bare"]);
    fails(
        replay(scene.produce("as_json", &decoded)),
        65,
        &["add --schema"],
    );
    printed(replay(scene.encode("again", &decoded)));
    assert_eq!(scene.stored("again"), scene.stored("source"));

    let encoded = cat("source", &["--from=1"]);
    fails(
        replay(scene.encode("twice", &encoded)),
        65,
        &["leave out --schema"],
    );
}

#[test]
fn a_field_of_bytes_can_be_the_key() {
    let scene = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    let mut keyed = scene.encode("keyed", &scene.select("key", &["--lossless"]).0);
    keyed.arg("--key=key");
    printed(keyed);

    let keys = printed(scene.sql("select _key from keyed", &[])).0;
    assert_eq!(keys, "{\"_key\":\"abcd\"}\n{\"_key\":{\"hex\":\"ff\"}}\n");
}

#[test]
fn a_uuid_that_is_read_as_base64_is_named() {
    let schema = r#"syntax = "proto3"; message Login { bytes key = 1; string name = 2; }"#;
    let scene = Scene::new("protobuf", schema, "{}\n");
    let warning = |field: &str| {
        let line = format!("{{\"{field}\": \"cfcd2084-95d5-65ef-66e7-dff9f98764da\"}}\n");
        printed(scene.encode(field, &line)).1
    };

    assert_has(&warning("key"), "looks like text");
    assert!(!warning("name").contains("warning"));
}

#[test]
fn a_stream_into_a_topic_keeps_nanoseconds_or_warns() {
    let scene = Scene::new("protobuf", TRIP, TRIP_LINES);
    let write = |topic: &str, flags: &[&str]| {
        scene.broker.create_topic(topic, 1, &[]);
        let flags = [&["--follow", "--once", "--into", topic], flags].concat();
        let warning = scene.select("began", &flags).1;
        (String::from_utf8(scene.stored(topic)).unwrap(), warning)
    };

    assert_has(&write("rounded", &[]).1, "`began` are rounded");
    assert_has(&write("exact", &["--lossless"]).0, "01.123456789Z");
}

#[test]
fn bytes_as_text_can_still_be_sent_as_text() {
    let scene = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    let lines = printed(scene.sql("select key from source limit 1", &[])).0;

    let mut as_json = scene.produce("json", &lines);
    as_json.arg("--format=json");
    printed(as_json);
    assert_eq!(scene.stored("json"), b"{\"key\":\"abcd\"}\n");

    let with_text = Scene::new("protobuf", &PROTOBUF.replace("bytes", "string"), &lines);
    assert_eq!(with_text.select("key", &[]).0, "{\"key\":\"abcd\"}\n");
}

#[test]
fn nanoseconds_durations_and_unnamed_enum_values_pass_through_sql() {
    let scene = Scene::new("protobuf", TRIP, TRIP_LINES);
    scene.replays_only_exactly("began, legs, mode, delays, stops", "`began`");

    assert_has(&scene.select("legs as renamed", &[]).1, "`renamed`");
    assert_has(&scene.select("stops", &[]).1, "`stops`");
    assert_eq!(scene.select("date_trunc('hour', began) as hour", &[]).1, "");
    let exact_row = scene.sql("select began from source where mode = 'RAIL'", &[]);
    assert_eq!(printed(exact_row).1, "");

    let (followed, warning) = scene.select(
        "began, legs, mode, delays, stops",
        &["--lossless", "--follow", "--once"],
    );
    assert_eq!(warning, "");
    printed(scene.encode("followed", &followed));
    assert_eq!(scene.stored("followed"), scene.stored("source"));
}

#[test]
fn nanoseconds_beside_a_time_of_the_year_one_are_refused() {
    let lines = format!("{TRIP_LINES}{{\"began\": \"0001-01-01T00:00:00Z\"}}\n");
    let scene = Scene::new("protobuf", TRIP, &lines);

    assert_has(&scene.select("began", &[]).0, "0001-01-01T00:00:00Z");
    let exact = scene.sql("select began from source", &["--lossless"]);
    fails(exact, 2, &["1678 to 2261", "logferry cat"]);
}

#[test]
fn a_replay_keeps_its_keys_and_the_bytes_in_its_values() {
    let scene = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    let columns = "'user'::bytea as key, named_struct('key', key, 'parts', parts) as value";
    let replay = |topic: &str, flags: &[&str]| {
        let mut command = scene.encode(topic, &scene.select(columns, flags).0);
        command.arg("--format=records");
        command
    };

    fails(replay("refused", &[]), 65, &["--lossless"]);
    printed(replay("again", &["--lossless"]));
    assert_eq!(scene.stored("again"), scene.stored("source"));
    let keys = printed(scene.sql("select distinct _key from again", &[])).0;
    assert_eq!(keys, "{\"_key\":\"user\"}\n");
}

#[test]
fn extreme_times_and_unions_in_a_namespace_pass_through_sql_in_any_zone() {
    let schema = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
        {"name": "until", "type": {"type": "long", "logicalType": "timestamp-micros"}},
        {"name": "payment", "type": [
            {"type": "record", "name": "Card", "fields": [{"name": "digits", "type": "int"}]},
            {"type": "record", "name": "Cash", "fields": [{"name": "coins", "type": "int"}]}]}]}"#;
    let lines = r#"{"until": "1890-01-01T00:00:00Z", "payment": {"shop.Cash": {"coins": 3}}}
{"until": "0001-01-01T00:00:00Z", "payment": {"shop.Card": {"digits": 4}}}
{"until": 253402300799000000, "payment": {"shop.Card": {"digits": 5}}}
"#;
    let scene = Scene::new("avro", schema, lines);

    // The offset of this zone had seconds in 1890.
    let rows = scene
        .select("until, payment", &["--time-zone=America/Bogota"])
        .0;
    printed(scene.encode("again", &rows));
    assert_eq!(scene.stored("again"), scene.stored("source"));
}
