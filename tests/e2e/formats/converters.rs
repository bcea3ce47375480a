//! The logical types of Connect and Debezium have the same columns and values through each converter.

mod confluent;

use serde_json::{Value, json};

use super::protobuf::registered;
use super::{between, initialised, java_program, job, json_lines};
use crate::avro::{Governed, framed, http, send};
use crate::harness::{Job, OurBroker, assert_success, now_ms, produce};

/// The fields whose names the Protobuf converter drops, so that they arrive as plain numbers and text.
const UNNAMED_IN_PROTOBUF: [&str; 5] = [
    "a_date",
    "a_timestamp",
    "a_microtimestamp",
    "a_nanotimestamp",
    "a_zonedtimestamp",
];

fn send_as_json_schema(world: &Governed, record: &Value) {
    let id = registered(
        world,
        "JSON",
        &confluent::json_schema(&record["schema"]).to_string(),
    );
    let payload = confluent::payload(&record["schema"], &record["payload"], false);
    send(&world.broker, &[framed(id, payload.to_string().as_bytes())]);
}

fn send_as_protobuf(world: &Governed, record: &Value, wraps: bool) {
    registered(
        world,
        "PROTOBUF",
        &confluent::proto_file(&record["schema"], wraps),
    );
    let payload = confluent::payload(&record["schema"], &record["payload"], true);
    let arguments = ["--registry", &world.url(), "--schema", "t-value"];
    assert_success(&produce(
        &world.broker.address,
        "t",
        &arguments,
        &[payload.to_string()],
    ));
}

/// Loads one record with the job of `init`, and returns the type and the value of each of the table's columns.
fn loaded_row(send: impl Fn(&Governed)) -> Value {
    let world = Governed::start();
    send(&world);
    let job = initialised(&world.broker, "t", &["--registry", &world.url()]);
    let loaded = job.load().expect(0);
    let row = json_lines(&mut job.sql(&[], "select * from job"))[0].take();
    let offset = json!({"a_zonedtimestamp": "2025-10-11T22:14:15.123456+02:00"});
    assert!(
        row["_rest"].is_null()
            || row["_rest"] == json!(offset.to_string())
            || row["_rest"] == offset,
        "{row}"
    );
    let columns = loaded.manifest()["schema"]["columns"].as_array().unwrap();
    let named = columns
        .iter()
        .map(|column| (column["name"].as_str().unwrap(), &column["type"]));
    named
        .filter(|(name, _)| !name.starts_with('_'))
        .map(|(name, kind)| (name, json!([kind, row[name]])))
        .collect()
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_every_logical_type_has_the_same_column_and_value_through_each_converter() {
    let (mut java, _classes) = java_program("LogicalTypes");
    for converted in json_lines(&mut java).as_array().unwrap() {
        let text = |key: &str| converted[key].as_str().unwrap();
        let parsed = |key| serde_json::from_str::<Value>(text(key)).unwrap();
        let avro = loaded_row(|world| {
            let datum: Vec<u8> = serde_json::from_value(converted["avro_datum"].clone()).unwrap();
            send(
                &world.broker,
                &[framed(
                    registered(world, "AVRO", text("avro_schema")),
                    &datum,
                )],
            );
        });
        assert_eq!(avro.as_object().unwrap().len(), 54);
        for (name, expected) in [
            ("connect_decimal", json!(["decimal(10,2)", -12.3])),
            ("connect_date", json!(["date", "1969-12-31"])),
            ("connect_time", json!(["time_ms", "01:02:03.004"])),
            (
                "a_zonedtimestamp",
                json!(["timestamp_us", "2025-10-11T20:14:15.123456Z"]),
            ),
            ("a_variablescaledecimal", json!(["string", "1.230"])),
            ("decimals", json!(["list<string>", ["1.230"]])),
        ] {
            assert_eq!(avro[name], expected);
        }
        for decimals in ["base64", "numeric"] {
            assert_eq!(
                loaded_row(|world| world.broker.add(&[text(decimals)])),
                avro
            );
            assert_eq!(
                loaded_row(|world| send_as_json_schema(world, &parsed(decimals))),
                avro
            );
        }
        for wraps in [false, true] {
            let row = loaded_row(|world| send_as_protobuf(world, &parsed("base64"), wraps));
            let names = avro.as_object().unwrap().keys();
            let differing: Vec<_> = names.filter(|name| row[name] != avro[name]).collect();
            assert_eq!(differing, UNNAMED_IN_PROTOBUF);
        }
    }
}

/// A row with a `price`, whose unscaled value is 1231.
fn priced(precision: u8, scale: u8) -> Value {
    let parameters =
        json!({"scale": scale.to_string(), "connect.decimal.precision": precision.to_string()});
    let price = json!({"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": parameters});
    json!({"schema": {"type": "struct", "name": "Value", "fields": [price]}, "payload": {"price": "BM8="}})
}

fn job_in(world: &Governed, format: &str, records: &str) -> Job {
    let job = world.job(records);
    job.edit("'avro'", &format!("'{format}'"));
    job
}

#[test]
fn a_job_without_an_envelope_keeps_its_columns_and_is_told_of_the_types() {
    let world = Governed::start();
    send_as_protobuf(&world, &priced(10, 2), false);
    let plain = job_in(&world, "protobuf", "");
    plain
        .load()
        .expect(0)
        .warns(&["`records.envelope` to \"connect\""]);
    assert_eq!(plain.select("price.scale"), json!([[2]]));
    let advised = job_in(&world, "protobuf", "envelope = 'connect'");
    advised.load().expect(0).warns(&["time.precision.mode"]);
    assert_eq!(advised.select("price"), json!([["12.31"]]));
}

#[test]
fn a_dataset_that_began_with_decimals_in_base64_keeps_them() {
    let (world, row) = (Governed::start(), priced(10, 2));
    let source = json!({"field": "source", "type": "struct", "fields": [{"field": "ts_ms", "type": "int64"}]});
    let [before, after] = ["before", "after"]
        .map(|name| json!({"field": name, "type": "struct", "fields": row["schema"]["fields"]}));
    let schema = json!({"type": "struct", "fields": [before, after, source, {"field": "op", "type": "string"}]});
    let event =
        json!({"before": null, "after": row["payload"], "source": {"ts_ms": now_ms()}, "op": "c"});
    world.broker.add(&[&event]);
    let job = job_in(&world, "json", "envelope = 'debezium'\nframing = 'bare'");
    job.load().expect(0);
    job.edit("framing = 'bare'", "");
    send_as_json_schema(&world, &json!({"schema": schema, "payload": event}));
    job.load().expect(0);
    assert_eq!(job.select("price"), json!([["BM8="], ["BM8="]]));
}

#[test]
fn a_rule_does_not_follow_the_number_that_a_dropped_column_passes_on() {
    let world = Governed::start();
    http(
        &world.registry,
        "PUT /config/t-value",
        &json!({"compatibility": "NONE"}),
    );
    for names in [&["note", "email", "city"][..], &["email", "city"]] {
        let fields: Value = names
            .iter()
            .map(|name| json!({"field": name, "type": "string"}))
            .collect();
        let payload: Value = names.iter().map(|name| (*name, "x")).collect();
        let schema = json!({"type": "struct", "name": "Value", "fields": fields});
        send_as_protobuf(
            &world,
            &json!({"schema": schema, "payload": payload}),
            false,
        );
    }
    let job = job_in(
        &world,
        "protobuf",
        "envelope = 'connect'\n[privacy]\nexclude = ['email']",
    );
    job.load().expect(0);
    assert_eq!(
        job.select("columns('note|email|city')"),
        json!([["x", "x"], [null, "x"]])
    );
}

#[test]
fn both_remedies_for_a_decimal_with_a_new_scale_work() {
    let broker = OurBroker::holding(&[priced(10, 2)]);
    let job = job(&broker, "envelope = 'connect'");
    job.load().expect(0);
    broker.add(&[priced(10, 4)]);
    let warned = job.load().expect(0);
    warned.warns(&["decimal(12,4)", "rewind JOB --to 0"]);

    let table = job.prints("schema", &[]);
    let table = table.replace(
        between(&table, "{", "}"),
        between(&warned.stderr, "column with {", "}"),
    ) + "\n[records]";
    job.edit("[records]", &table);
    broker.add(&[priced(10, 4)]);
    job.load().expect(0);
    assert_eq!(job.select("price_2")[2], json!(["0.1231"]));

    job.edit(&table, "[records]");
    job.prints("rewind", &["--to", "0"]);
    job.load().expect(0);
    assert_eq!(
        job.select("price"),
        json!([["12.3100"], ["0.1231"], ["0.1231"]])
    );
}
