//! Rows that a statement selects, and that `produce --schema` encodes again.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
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

/// Returns lines of JSON as a script such as `jq` passes them on, without their white space.
pub(super) fn rewritten(lines: &str) -> String {
    let compact = |line: &str| format!("{}\n", line.parse::<Value>().unwrap());
    lines.lines().map(compact).collect()
}

/// A broker whose topic `source` has some lines, encoded with one schema.
pub(super) struct Scene {
    pub(super) broker: OurBroker,
    directory: TempDir,
    format: &'static str,
    schema_flag: String,
}

impl Scene {
    pub(super) fn new(format: &'static str, schema: &str, lines: &str) -> Self {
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

    pub(super) fn encode(&self, topic: &str, lines: &str) -> Command {
        let mut command = self.produce(topic, lines);
        command.args([&self.schema_flag, "--framing=bare"]);
        command
    }

    pub(super) fn sql(&self, statement: &str, flags: &[&str]) -> Command {
        let options = ["--format", self.format, &self.schema_flag, "--framing=bare"];
        sql(&self.broker.address, &[&options, flags].concat(), statement)
    }

    /// Returns the rows and the warnings.
    pub(super) fn select(&self, columns: &str, flags: &[&str]) -> (String, String) {
        printed(self.sql(&format!("select {columns} from source"), flags))
    }

    /// Returns the warnings for a result in any format.
    pub(super) fn warnings(&self, columns: &str, flags: &[&str]) -> String {
        let mut command = self.sql(&format!("select {columns} from source"), flags);
        let output = command.output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stderr).unwrap()
    }

    /// Returns the records of `source` as JSON.
    fn cat(&self, flags: &[&str]) -> String {
        let mut command = logferry();
        command.args(["cat", "source", "-ojson", "--brokers", &self.broker.address]);
        command.args(flags);
        printed(command).0
    }

    pub(super) fn stored(&self, topic: &str) -> Vec<u8> {
        let arguments = ["cat", topic, "--brokers", &self.broker.address];
        logferry().args(arguments).output().unwrap().stdout
    }

    /// Checks that the plain output is refused before anything is sent, and that the refusal's advice gives the same records.
    pub(super) fn replays_only_exactly(&self, columns: &str, inexact_column: &str) {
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

        let as_csv = scene.select("key", &["--output=csv"]);
        assert_has(&as_csv.1, "--output json --lossless");
        assert_eq!(scene.warnings("key", &["--output=parquet"]), "");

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
            rewritten(&printed(scene.sql(&statement, flags)).0)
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
fn a_replay_is_encoded_exactly_if_cat_has_decoded_it() {
    let scene = Scene::new("protobuf", PROTOBUF, PROTOBUF_LINES);
    let replay = |mut command: Command| {
        command.arg("--format=records");
        command
    };

    let decoded = scene.cat(&[&scene.schema_flag, "--framing=bare"]);
    fails(
        replay(scene.produce("as_json", &decoded)),
        65,
        &["add --schema"],
    );
    printed(replay(scene.encode("again", &decoded)));
    assert_eq!(scene.stored("again"), scene.stored("source"));

    let encoded = scene.cat(&["--from=1"]);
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
fn an_id_in_a_field_of_bytes_is_not_taken_for_base64() {
    let schema = r#"syntax = "proto3"; message Login { bytes key = 1; string name = 2; }"#;
    let digest = "cfcd208495d565ef66e7dff9f98764da";
    for id in [digest, "cfcd2084-95d5-65ef-66e7-dff9f98764da"] {
        let line = json!({"key": STANDARD.encode(id), "name": id});
        let scene = Scene::new("protobuf", schema, &format!("{line}\n"));
        let replay = |topic: &str, flags: &[&str]| {
            scene.encode(topic, &rewritten(&scene.select("key, name", flags).0))
        };

        fails(replay("refused", &[]), 65, &["line 1", id, "--lossless"]);
        assert_eq!(scene.stored("refused"), b"");

        printed(replay("again", &["--lossless"]));
        assert_eq!(scene.stored("again"), scene.stored("source"));
    }

    // The base64 of these bytes looks like a digest.
    let line = json!({"key": {"$base64": digest}});
    let scene = Scene::new("protobuf", schema, &format!("{line}\n"));
    let decoded = scene.cat(&[&scene.schema_flag, "--framing=bare"]);
    assert_has(&decoded, digest);

    let mut replay = scene.encode("again", &decoded);
    replay.arg("--format=records");
    printed(replay);
    assert_eq!(scene.stored("again"), scene.stored("source"));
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
