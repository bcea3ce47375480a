//! Rows that a statement selects, and that `produce --schema` encodes again.

use std::fs;
use std::process::Command;

use super::{fails, printed, sql};
use crate::harness::{OurBroker, assert_has, logferry};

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

#[test]
fn bytes_pass_through_sql_in_base64_and_are_not_misread_in_silence() {
    let broker = OurBroker::start();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let command = |arguments: &[&str]| -> Command {
        let mut command = logferry();
        command.args(arguments).args(["--brokers", &broker.address]);
        command
    };

    for (format, file, schema, lines, columns) in [
        (
            "avro",
            "a.avsc",
            AVRO,
            AVRO_LINES,
            "key, digest, parts, count",
        ),
        (
            "protobuf",
            "p.proto",
            PROTOBUF,
            PROTOBUF_LINES,
            "key, parts",
        ),
    ] {
        let schema = format!("--schema={}", write(file, schema));
        let produce = |topic: &str, lines: &str| {
            broker.create_topic(topic, 1, &[]);
            let file = write("lines", lines);
            command(&["produce", topic, &schema, "--framing=bare", "--file", &file])
        };
        let select = |columns: &str, more: &[&str]| {
            let options = [&["--format", format, &schema, "--framing=bare"], more].concat();
            let statement = format!("select {columns} from {format} order by _offset");
            printed(sql(&broker.address, &options, &statement))
        };
        let stored = |topic: &str| command(&["cat", topic]).output().unwrap().stdout;
        printed(produce(format, lines));

        let (as_text, warning) = select(columns, &[]);
        assert_has(&warning, "`key`");
        assert_has(&warning, "--base64");
        assert_has(&select("parts", &[]).1, "`parts`");
        assert_eq!(select("_value as value, _offset", &[]).1, "");
        let refused = produce(
            &format!("{format}.refused"),
            as_text.lines().last().unwrap(),
        );
        fails(refused, 65, &["--base64"]);

        let everything = select("*", &["--base64"]).0;
        fails(
            produce(&format!("{format}.all"), &everything),
            65,
            &["instead of `*`"],
        );

        let (in_base64, warning) = select(columns, &["--base64"]);
        assert_eq!(warning, "");
        let again = format!("{format}.again");
        printed(produce(&again, &in_base64));
        assert_eq!(stored(&again), stored(format));
    }
}
