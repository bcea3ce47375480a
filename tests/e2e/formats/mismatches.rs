//! Each format in a topic of another: the message names the format that was found, and its setting.

use serde_json::json;

use super::job;
use super::lines::{COMMON, SYSLOG};
use super::protobuf::registered;
use crate::avro::{Governed, framed, http, save, send};

const PROTO: &str = "syntax = 'proto3'; message M { int64 n = 1; }";

/// Returns for each format the keys of a job, a record that it loads, and the words that name that format to a job with a
/// registry and to one without.
fn formats(world: &Governed) -> [(String, Vec<u8>, [&'static str; 2]); 8] {
    http(
        &world.registry,
        "PUT /config/t-value",
        &json!({"compatibility": "NONE"}),
    );
    let avro = registered(
        world,
        "AVRO",
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"long"}]}"#,
    );
    let protobuf = registered(world, "PROTOBUF", PROTO);
    let json = registered(
        world,
        "JSON",
        r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#,
    );
    let registry = format!("\n[source.registry]\nurl = '{}'", world.url());
    [
        (
            format!("'avro'{registry}"),
            framed(avro, &[2]),
            ["\"avro\"", "source.registry"],
        ),
        (
            format!("'protobuf'{registry}"),
            framed(protobuf, &[0, 8, 1]),
            ["\"protobuf\"", "source.registry"],
        ),
        (
            format!("'json'{registry}"),
            framed(json, br#"{"n":1}"#),
            ["\"json\"", "source.registry"],
        ),
        (
            "'json'".to_owned(),
            br#"{"n":1}"#.to_vec(),
            ["JSON", "\"json\""],
        ),
        (
            "'protobuf'\nschema_file = 'FILE'".to_owned(),
            vec![8, 1],
            ["\"protobuf\""; 2],
        ),
        (
            "'common_log'".to_owned(),
            COMMON.into(),
            ["\"common_log\""; 2],
        ),
        ("'syslog'".to_owned(), SYSLOG.into(), ["\"syslog\""; 2]),
        (
            "'csv'\nfields = ['a', 'b', 'c']".to_owned(),
            b"1,two,3".to_vec(),
            ["\"csv\""; 2],
        ),
    ]
}

#[test]
fn each_format_in_a_topic_of_another_is_named_with_its_setting() {
    let world = Governed::start();
    let formats = formats(&world);
    let mut unexplained = Vec::new();
    for (own, record, words) in &formats {
        world.broker.topics(&["delete", "t"]);
        world.broker.create_topic("t", 1, &[]);
        send(&world.broker, std::slice::from_ref(record));
        for (keys, ..) in &formats {
            let job = job(&world.broker, &format!("format = {keys}"));
            if keys.contains("FILE") {
                job.edit("FILE", &save(&job, "m.proto", &PROTO));
            }
            let loaded = job.load();
            // Nothing tells delimited values from another line of text.
            let is_other_line =
                own.contains("csv") && loaded.stderr.contains("the line does not have the format");
            let is_named = is_other_line
                || loaded.code != 0
                    && loaded
                        .stderr
                        .contains(words[usize::from(!keys.contains("url"))]);
            if !(if keys == own {
                loaded.code == 0
            } else {
                is_named
            }) {
                unexplained.push(format!("{own:?} read as {keys:?}: {}", loaded.stderr));
            }
        }
    }
    assert!(unexplained.is_empty(), "{}", unexplained.join("\n"));
}
