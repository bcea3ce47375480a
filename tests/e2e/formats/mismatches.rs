//! Each format in a topic of another: the message names the format that was found, and its setting.

use serde_json::json;

use super::job;
use super::lines::{COMMON, SYSLOG};
use super::protobuf::registered;
use crate::avro::{Governed, framed, http, save, send};

#[test]
fn each_format_in_a_topic_of_another_is_named_with_its_setting() {
    let world = Governed::start();
    http(
        &world.registry,
        "PUT /config/t-value",
        &json!({"compatibility": "NONE"}),
    );
    let proto = "syntax = 'proto3'; message M { int64 n = 1; }";
    let avro = registered(
        &world,
        "AVRO",
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"long"}]}"#,
    );
    let protobuf = registered(&world, "PROTOBUF", proto);
    let json = registered(
        &world,
        "JSON",
        r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#,
    );
    let registry = format!("\n[source.registry]\nurl = '{}'", world.url());
    // The keys of a job, a record that it loads, and the words that name that record's format for a job with a registry
    // and for one without.
    let formats = [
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
    ];
    let mut unexplained = Vec::new();
    for (own, record, words) in &formats {
        world.broker.topics(&["delete", "t"]);
        world.broker.create_topic("t", 1, &[]);
        send(&world.broker, std::slice::from_ref(record));
        for (keys, ..) in &formats {
            let job = job(&world.broker, &format!("format = {keys}"));
            if keys.contains("FILE") {
                job.edit("FILE", &save(&job, "m.proto", &proto));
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
