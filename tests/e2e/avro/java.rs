//! Compares decoding, compatibility and container files with Java Avro.

use std::sync::LazyLock;

use broker_avro::schema::SchemaText;
use serde_json::{Value, json};
use test_support::jars::AVRO;

use super::{Governed, REJECT, framed, http, java_program, output_of, programs, save, send};
use crate::harness::{Job, files_below};

/// The answers of `Oracle.java` for `types.json`.
static MATRIX: LazyLock<Value> = LazyLock::new(|| {
    let types = programs().join("types.json");
    serde_json::from_str(&output_of(
        java_program("Oracle", &AVRO).arg("matrix").arg(types),
    ))
    .unwrap()
});

fn all(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

pub(super) fn hex(digits: &str) -> Vec<u8> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.as_bytes().chunks(2).map(byte).collect()
}

/// Registers each writer under a subject of its own, `w0` and so on, and produces its datums.
fn holding_all_writers() -> Governed {
    let world = Governed::start();
    let mut values = Vec::new();
    for (number, writer) in all(&MATRIX["writers"]).iter().enumerate() {
        let line = format!("POST /subjects/w{number}/versions");
        let (_, answer) = http(
            &world.registry,
            &line,
            &json!({ "schema": writer["schema"] }),
        );
        let id = answer["id"].as_i64().unwrap().try_into().unwrap();
        values.extend(
            all(&writer["datums"])
                .iter()
                .map(|datum| framed(id, &hex(text(datum)))),
        );
    }
    send(&world.broker, &values);
    world
}

fn load_as(world: &Governed, reader: &Value, output: &str) -> Job {
    let job = world.job(&format!("schema_file = 'READER'\n{REJECT}"));
    job.edit(
        "READER",
        &save(&job, "reader.avsc", &text(&reader["schema"])),
    );
    job.edit("[output]\n", &format!("[output]\n{output}\n"));
    job.load().expect(0);
    job
}

fn parquet_rows(jobs: &[Job]) -> Value {
    let mut python = test_support::python().command();
    python
        .arg(programs().join("cells.py"))
        .args(jobs.iter().map(|job| &job.dataset));
    serde_json::from_str(&output_of(&mut python)).unwrap()
}

/// Removes the columns that do not come from the record's value.
fn without_coordinates(row: &Value) -> Value {
    let mut row = row.clone();
    if let Some(row) = row.as_object_mut() {
        row.retain(|name, _| !name.starts_with('_'));
    }
    row
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_every_writer_type_read_as_other_types_equals_java() {
    compare_reader_types(5);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_reader_types_equal_java() {
    compare_reader_types(1);
}

fn compare_reader_types(nth: usize) {
    let world = holding_all_writers();
    let readers: Vec<_> = all(&MATRIX["readers"]).iter().step_by(nth).collect();
    let jobs: Vec<_> = readers
        .iter()
        .map(|reader| load_as(&world, reader, ""))
        .collect();
    let (mut equal, mut refused, mut on_purpose, mut wrong) = (0, 0, 0, Vec::new());
    for (number, (reader, ours)) in readers.iter().zip(all(&parquet_rows(&jobs))).enumerate() {
        for (offset, javas) in all(&reader["rows"]).iter().enumerate() {
            let mut ours = without_coordinates(&ours[offset.to_string()]);
            // A record that holds only a null has no columns, and is kept as JSON.
            if ours["added"] == r#"{"value":null}"# {
                ours["added"] = json!({});
            }
            if javas == "differs" {
                on_purpose += 1;
            } else if ours != *javas {
                wrong.push(format!(
                    "reader {number}, datum {offset}: {ours}, Java: {javas}"
                ));
            } else if javas.is_null() {
                refused += 1;
            } else {
                equal += 1;
            }
        }
    }
    eprintln!(
        "{} types: {equal} rows equal, {refused} refused by both, {on_purpose} differ on purpose",
        readers.len()
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(
        equal > 500 / nth && refused > 500 / nth,
        "{equal} rows, {refused} refusals"
    );
}

#[test]
fn the_registry_gives_the_verdicts_of_java() {
    let world = holding_all_writers();
    let (mut compatible, mut pairs, mut wrong) = (0, 0, Vec::new());
    for (number, reader) in all(&MATRIX["readers"]).iter().enumerate() {
        for (writer, javas) in all(&reader["verdicts"]).iter().enumerate() {
            let line =
                format!("POST /compatibility/subjects/w{writer}/versions/latest?verbose=true");
            let (_, answer) = http(
                &world.registry,
                &line,
                &json!({ "schema": reader["schema"] }),
            );
            if answer["is_compatible"] != *javas {
                wrong.push(format!("reader {number}, writer {writer}: {answer}"));
            }
            compatible += usize::from(*javas == true);
            pairs += 1;
        }
    }
    eprintln!("{pairs} pairs, of which {compatible} are compatible");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(compatible > 80 && pairs - compatible > 80);
}

#[test]
fn fingerprints_equal_java() {
    for writer in all(&MATRIX["writers"]) {
        let schema = SchemaText::new(text(&writer["schema"])).parse().unwrap();
        assert_eq!(
            schema.fingerprint().to_string(),
            text(&writer["fingerprint"]),
            "{writer}"
        );
    }
}

#[test]
fn java_reads_from_container_files_what_pyarrow_reads_from_parquet() {
    let types: Value =
        serde_json::from_slice(&std::fs::read(programs().join("types.json")).unwrap()).unwrap();
    let field = |(number, of): (usize, &Value)| {
        let value = json!({ "name": "value", "type": of["type"], "default": of["default"] });
        let own = json!({ "type": "record", "name": format!("n{number}.Own"), "fields": [value] });
        json!({ "name": format!("c{number}"), "type": own, "default": {} })
    };
    let fields: Value = all(&types).iter().enumerate().map(field).collect();
    let reader =
        json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() });
    let world = holding_all_writers();
    let expected = parquet_rows(&[load_as(&world, &reader, "")]);
    for codec in ["deflate", "snappy", "zstandard", "none"] {
        let job = load_as(
            &world,
            &reader,
            &format!("format = 'avro'\navro.compression = '{codec}'"),
        );
        let mut files = files_below(job.dataset.as_ref());
        files.retain(|file| file.extension().is_some_and(|end| end == "avro"));
        let found: Value = serde_json::from_str(&output_of(
            java_program("Oracle", &AVRO).arg("dump").args(files),
        ))
        .unwrap();
        assert_eq!(found, expected[0], "{codec}");
        assert_eq!(job.rows(), all(&MATRIX["readers"][0]["rows"]).len() as u64);
        job.edit("format = 'avro'\navro", "# ");
        job.load().expect(2).says(&["`output.format` differs"]);
    }
}
