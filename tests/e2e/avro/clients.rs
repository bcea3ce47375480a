//! Other projects' clients against our registry, and other projects' readers against the result.

use std::process::Command;

use serde_json::{Value, json};
use test_support::Python;
use test_support::jars::CONFLUENT_CLIENT;

use super::java::hex;
use super::{
    Governed, java_program, output_of, plain, programs, record, select_with_spark, send_records,
};
use crate::harness::{Job, assert_has, now_ms};

#[test]
fn confluents_python_client_manages_schemas_and_its_records_load() {
    let world = Governed::start();
    let python =
        Python::with_packages("python-registry", &["confluent-kafka[avro]==2.16.2"]).unwrap();
    let program = programs().join("registry_client.py");
    output_of(
        python
            .command()
            .arg(program)
            .args([&world.url(), &world.broker.address]),
    );
    // One record has its id before the datum, the other a GUID in a header. The schema has a reference.
    let job = world.job("");
    job.load().expect(0);
    assert_eq!(job.select("part.a"), json!([[0], [1]]));
}

#[test]
fn confluents_java_client_manages_schemas() {
    let world = Governed::start();
    output_of(java_program("RegistryClient", &CONFLUENT_CLIENT).args(["manage", &world.url()]));
}

#[test]
fn franz_go_manages_schemas() {
    let world = Governed::start();
    let built = test_support::go_build("go-registry", &programs().join("go"), &["."], &[]).unwrap();
    output_of(Command::new(built.join("registry")).arg(world.url()));
}

/// The expressions that [`three_versions`] gives values to, in SQL that `DuckDB` and Spark share.
const COLUMNS: [&str; 6] = [
    "id",
    "amount",
    "cast(price as string)",
    "tags['a']",
    "user.name",
    "state",
];

fn rows_of_three_versions() -> Value {
    json!([
        [1, 5, null, null, "ada", null],
        [2, 5_000_000_000_i64, "0.65", null, "bob", null],
        [3, null, "0.66", "b", "cy", "PAID"],
        [4, 6, null, null, "di", null],
    ])
}

/// Loads once an hour a topic whose schema a Java producer changes twice: it adds, widens and drops fields.
fn three_versions(world: &Governed) -> Job {
    let optional = |of: Value| json!({ "type": ["null", of], "default": null });
    let (time, user) = (
        json!({"type": "long", "logicalType": "timestamp-millis"}),
        record("User", &json!({"name": "string"})),
    );
    let price =
        optional(json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}));
    let tags = optional(json!({"type": "map", "values": "string"}));
    let state = optional(json!({"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}));
    let one = json!({"id": "long", "ts": time, "amount": "int", "user": user});
    let two = json!({"id": "long", "price": price, "ts": time, "amount": "long", "user": user});
    let three = json!({"id": "long", "price": price, "ts": time, "user": user, "tags": tags, "state": state});
    let hour = |number: i64| now_ms() - (4 - number) * 3_600_000;
    let records = [
        (
            &one,
            json!({"id": 1, "ts": hour(1), "amount": 5, "user": {"name": "ada"}}),
        ),
        (
            &two,
            json!({"id": 2, "price": {"bytes": "A"}, "ts": hour(2), "amount": 5_000_000_000_i64, "user": {"name": "bob"}}),
        ),
        (
            &three,
            json!({"id": 3, "price": {"bytes": "B"}, "ts": hour(3), "user": {"name": "cy"}, "tags": {"map": {"a": "b"}}, "state": {"State": "PAID"}}),
        ),
        (
            &one,
            json!({"id": 4, "ts": hour(3), "amount": 6, "user": {"name": "di"}}),
        ),
    ];
    let mut java = java_program("RegistryClient", &CONFLUENT_CLIENT);
    java.args(["serialize", &world.url(), "t-value"]);
    for (fields, value) in records {
        java.args([record("Order", fields).to_string(), value.to_string()]);
    }
    let values: Vec<_> = output_of(&mut java)
        .lines()
        .map(|line| plain("t", &hex(line)))
        .collect();

    let job = world.job("");
    job.edit("[grouping]\n", "[grouping]\nevent_time = ['ts']\n");
    for (part, told) in [
        (0..1, "name = \"amount\", type = \"int32\""),
        (1..2, "`amount` widened from int32 to int64"),
        (2..4, "`tags` added"),
    ] {
        send_records(&world.broker.address, values[part].to_vec());
        let output = job.command("load").arg("--create").output().unwrap();
        assert_has(
            &String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
            told,
        );
    }
    assert_eq!(job.rows(), 4);
    job
}

#[test]
fn three_versions_of_a_java_producer_are_one_table_in_duckdb_and_pyarrow() {
    let job = three_versions(&Governed::start());
    assert_eq!(job.select(&COLUMNS.join(", ")), rows_of_three_versions());
    let program = "
import sys, json, pyarrow as pa, pyarrow.dataset as ds
files = ds.dataset(sys.argv[1], partitioning='hive')
schema = pa.unify_schemas([file.physical_schema for file in files.get_fragments()], promote_options='permissive')
rows = ds.dataset(sys.argv[1], schema=schema).to_table().sort_by('_offset').to_pylist()
print(json.dumps([[r['id'], r['amount'], r['price'], dict(r['tags'] or []).get('a'), r['user']['name'], r['state']] for r in rows], default=str))";
    let printed = test_support::python()
        .run(program, &[&job.dataset])
        .unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&printed).unwrap(),
        rows_of_three_versions()
    );
}

#[test]
#[ignore = "Spark reads datasets with three versions of a schema, in Avro, Protobuf and JSON Schema, and dates in \
            the year 1. Run: tests/long spark"]
fn long_spark() {
    let job = three_versions(&Governed::start());
    assert_eq!(select_with_spark(&job, &COLUMNS), rows_of_three_versions());
}
