//! Protobuf and JSON Schema in our registry: Confluent's serializers, and the verdicts on new versions.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::protobuf::registered;
use super::{client, initialised, json_lines, python_program};
use crate::avro::{Governed, framed, http, output_of, select_with_spark, send};
use crate::harness::{Job, assert_has};

const TOPICS: [&str; 3] = ["avro", "protobuf", "json"];
const COLUMNS: [&str; 5] = [
    "id",
    "user.name",
    "amount",
    "note",
    "array_contains(tags, 'b')",
];

fn orders() -> Value {
    json!([
        [1, "ada", 5, null, null],
        [2, "bob", 5_000_000_000_i64, "é", null],
        [3, "cy", null, "n", true],
    ])
}

/// Loads each topic after each of three versions, with the job that `init` wrote for the first.
fn three_versions(world: &Governed) -> Vec<Job> {
    let (dir, mut jobs) = (TempDir::new().unwrap(), Vec::new());
    for topic in TOPICS {
        world.broker.create_topic(topic, 1, &[]);
    }
    for version in ["1", "2", "3"] {
        let mut write = python_program("serializers.py");
        output_of(
            write
                .args([&world.url(), &world.broker.address])
                .arg(dir.path())
                .arg(version),
        );
        if jobs.is_empty() {
            jobs.extend(
                TOPICS
                    .map(|topic| initialised(&world.broker, topic, &["--registry", &world.url()])),
            );
        }
        for job in &jobs {
            assert_eq!(job.load().expect(0).rows(), 1);
        }
    }
    jobs
}

#[test]
fn three_versions_from_each_of_confluents_serializers_are_one_table() {
    let world = Governed::start();
    for (job, topic) in three_versions(&world).iter().zip(TOPICS) {
        assert_eq!(job.select(&COLUMNS.join(", ")), orders(), "{topic}");
        let registry = ["--registry", &world.url()];
        let printed = json_lines(client(&world.broker, &["cat", topic]).args(registry));
        assert_eq!(printed[2]["user"], json!({"name": "cy"}), "{topic}");
        let statement = format!("select sum(amount) as total from {topic}");
        let total = json_lines(client(&world.broker, &["sql", &statement]).args(registry));
        assert_eq!(total, json!([{"total": 5_000_000_005_i64}]), "{topic}");
    }
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long spark"]
fn long_spark() {
    for job in three_versions(&Governed::start()) {
        assert_eq!(select_with_spark(&job, &COLUMNS), orders());
    }
}

#[test]
fn a_json_schema_gives_the_types_that_no_sample_shows() {
    let world = Governed::start();
    let schema = json!({"type": "object", "properties": {
        "price": {"type": "number"},
        "day": {"type": "string", "format": "date"},
        "never": {"type": ["boolean", "null"]},
    }});
    let id = registered(&world, "JSON", &schema.to_string());
    send(
        &world.broker,
        &[framed(id, br#"{"price":1,"day":"2026-02-03","more":2}"#)],
    );
    let job = initialised(&world.broker, "t", &["--registry", &world.url()]);
    job.load().expect(0);
    assert_eq!(
        job.select("typeof(price), typeof(day), typeof(never)"),
        json!([["DOUBLE", "DATE", "BOOLEAN"]])
    );
}

/// Asserts the verdict on each change of `old`: accepted, or refused with these words.
fn judge(language: &str, old: &str, changes: &[(&str, &str, Option<&str>)]) {
    let world = Governed::start();
    registered(&world, language, old);
    for (from, to, refusal) in changes {
        assert!(old.contains(from), "{from}");
        let body = json!({"schemaType": language, "schema": old.replace(from, to)});
        let route = "POST /compatibility/subjects/t-value/versions/latest?verbose=true";
        let (_, answer) = http(&world.registry, route, &body);
        assert_eq!(answer["is_compatible"], refusal.is_none(), "{to}: {answer}");
        assert_has(&answer["messages"].to_string(), refusal.unwrap_or_default());
    }
}

#[test]
fn changes_of_a_protobuf_schema_are_judged() {
    judge(
        "PROTOBUF",
        "syntax = 'proto2'; package p; message M { optional int32 a = 1; optional string b = 2; \
         oneof o { bool c = 3; bool d = 4; } } message N {}",
        &[
            ("oneof", "optional int32 added = 9; oneof", None),
            ("optional int32 a = 1;", "", None),
            ("int32 a", "int64 renamed", None),
            ("string b", "bytes b", None),
            ("int32 a", "sint32 a", Some("sint32")),
            ("oneof", "required int32 added = 9; oneof", Some("required")),
            ("bool d = 4;", "", Some("oneof")),
            ("message N {}", "", Some("p.N")),
            ("package p", "package q", Some("package")),
        ],
    );
}

#[test]
fn changes_of_a_json_schema_are_judged() {
    judge(
        "JSON",
        r#"{"type":"object","required":["a"],"properties":{"a":{"type":"integer"},"b":{"enum":["x","y"]}}}"#,
        &[
            (r#""b":"#, r#""added":{"type":"string"},"b":"#, None),
            ("integer", "number", None),
            (r#"["a"]"#, "[]", None),
            (r#""y""#, r#""y","z""#, None),
            ("integer", "string", Some("type")),
            (r#"["a"]"#, r#"["a","b"]"#, Some("required")),
            (r#","y""#, "", Some("no longer allowed")),
            (
                r#""required""#,
                r#""additionalProperties":false,"required""#,
                None,
            ),
        ],
    );
}

#[test]
fn the_parts_of_a_combined_json_schema_are_judged_together() {
    judge(
        "JSON",
        r##"{"allOf":[{"$ref":"#/$defs/a"},{"properties":{"list":{"type":"array"}}}],"required":["z"],
        "oneOf":[{"required":["a"]},{"required":["b"]}],"patternProperties":{"^x":{"$ref":"#/$defs/x"}},
        "$defs":{"a":{"properties":{"a":{"type":"integer"}}},"x":{"type":"number","multipleOf":0.1}}}"##,
        &[
            (r#""$defs":"#, r#""description":"d","$defs":"#, None),
            ("0.1", "0.01", None),
            (r#""array""#, r#""array","minItems":0"#, None),
            ("integer", "string", Some("`a`")),
            ("number", "string", Some("^x")),
            (
                r#""array""#,
                r#""array","prefixItems":[{"type":"integer"}]"#,
                Some("items"),
            ),
            (r#",{"required":["b"]}"#, "", Some("alternative")),
        ],
    );
}

#[test]
fn json_schema_models_that_refer_to_each_other_can_change() {
    let model = |own: u32| {
        let optional = |other| {
            (
                format!("r{other}"),
                json!({"anyOf": [{"$ref": format!("#/$defs/M{other}")}, {"type": "null"}]}),
            )
        };
        let count = (
            format!("n{own}"),
            json!({"type": "integer", "exclusiveMinimum": 0}),
        );
        let properties: serde_json::Map<_, _> = (0..20).map(optional).chain([count]).collect();
        (
            format!("M{own}"),
            json!({"type": "object", "properties": properties}),
        )
    };
    let schema = json!({"$ref": "#/$defs/M0", "$defs": (0..20).map(model).collect::<serde_json::Map<_, _>>()});
    let changes = [
        ("exclusiveMinimum", "minimum", None),
        (r#""n7":{"#, r#""n7":{"maximum":9,"#, Some("alternative")),
    ];
    judge("JSON", &schema.to_string(), &changes);
}
