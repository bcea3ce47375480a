//! The files and table properties that Hive needs, and the changes that it cannot follow.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::Metastore;

use super::hive;
use crate::harness::{Job, OurBroker, assert_has};

pub(super) const HIVE_3: &str = "parquet.compatibility = 'hive3'";
pub(super) const AVRO: &str = "format = 'avro'";

/// Returns a job for the topic `t` with these keys of `[output]`, these columns and more tables.
pub(super) fn job(broker: &OurBroker, output: &str, columns: &str, more: &str) -> Job {
    let tables = format!("[schema]\ncolumns = [{columns}]\n[grouping]\n{more}");
    let job = Job::new(&broker.address, "t", &tables);
    job.edit("[output]\n", &format!("[output]\n{output}\n"));
    job
}

/// Returns the names of the fields in a table's Avro schema.
fn avro_fields(metastore: &Metastore, table: &str) -> Vec<String> {
    let text = metastore
        .ask(&["property", table, "avro.schema.literal"])
        .unwrap();
    let schema: Value = serde_json::from_str(&text).unwrap();
    let fields = schema["fields"].as_array().into_iter().flatten();
    let names = fields.map(|field| field["name"].as_str().unwrap().to_owned());
    names.filter(|name| !name.starts_with('_')).collect()
}

pub(super) fn avro_tables_spell_names_as_their_files_do(metastore: &Metastore) {
    let record = r#"{"n":1,"user-agent":"curl","at":1,"userId":7}"#;
    let broker = OurBroker::holding(&[record]);
    let table = |name| hive(&metastore.uri(), name);
    let plain = job(&broker, AVRO, "{name='n', type='int64'}", &table("plain"));
    assert!(!plain.load().expect(0).stderr.contains("the table"));
    assert_eq!(avro_fields(metastore, "plain"), [""; 0]);

    let user_id = "{name='userId', type='int64'}";
    let columns = format!(
        "{{name='user-agent', type='string'}}, {{name='at', type='timestamp_us'}}, {user_id}"
    );
    let job = job(&broker, AVRO, &columns, &table("spelt"));
    let warnings = job.load().expect(0).stderr;
    assert_has(&warnings, "`user-agent` as `user_x2dagent string`");
    assert_has(&warnings, "`at` as `at bigint`");
    assert_has(
        &job.prints("schema", &["--ddl", "hive"]),
        r#""name":"userId""#,
    );
    job.edit(user_id, "{name='Later', type='string'}");
    broker.add(&[record]);
    job.load().expect(0);

    // A table as release 0.7 made it is corrected, also for a column that only an earlier run has.
    metastore
        .ask(&["copy", "spelt", "released", "verbatim"])
        .unwrap();
    job.edit("'spelt'", "'released'");
    job.load().expect(0);
    for table in ["spelt", "released"] {
        assert_eq!(
            avro_fields(metastore, table),
            ["user_x2Dagent", "at", "userId", "Later"]
        );
        let columns = metastore.ask(&["columns", table]).unwrap();
        assert!(
            columns.starts_with("user_x2dagent string\nat bigint\n"),
            "{columns}"
        );
    }
}

fn a_dataset_that_is_widened_already_is_only_warned(metastore: &Metastore) {
    let broker = OurBroker::holding(&["{}"]);
    let job = job(&broker, "", "{name='v', type='int32'}", "# no table\n");
    job.load().expect(0);
    job.edit("int32", "decimal(12,2)");
    broker.add(&["{}"]);
    job.load().expect(0);

    job.edit("# no table", &hive(&metastore.uri(), "widened"));
    job.load().expect(0).warns(&["Trino reads", "run=000001"]);
    assert!(job.prints("check", &[]).contains("Trino reads"));
    job.prints("rewind", &["--to", "0"]);
    job.load().expect(0);
    assert!(!job.prints("check", &[]).contains("Trino reads"));
}

pub(super) fn changes_that_hive_would_misread_are_refused(metastore: &Metastore) {
    a_dataset_that_is_widened_already_is_only_warned(metastore);
    let cases = [
        ("", "int32", "float64", "rounds the integers"),
        ("", "int32", "decimal(12,2)", "Trino reads"),
        (
            "",
            "map<struct<a: int32, b: int32>>",
            "map<struct<b: int32>>",
            "without `v[].a`",
        ),
        (
            AVRO,
            "int32",
            "decimal(12,2)",
            "could not read the Avro files",
        ),
        (
            AVRO,
            "struct<id: int32>",
            "struct<ID: int32>",
            "would read null",
        ),
    ];
    for (number, (output, before, after, problem)) in cases.into_iter().enumerate() {
        let broker = OurBroker::holding(&["{}"]);
        let table = hive(&metastore.uri(), &format!("misread_{number}"));
        let job = job(
            &broker,
            output,
            &format!("{{name='v', type='{before}'}}"),
            &table,
        );
        job.load().expect(0);
        broker.add(&["{}"]);
        job.edit(before, after);
        job.load().expect(2).says(&[problem, "another `name`"]);
        assert_eq!(job.runs(), 1);
        job.edit("name='v'", "name='v2', field='v'");
        assert_eq!(job.load().expect(0).json["hive"]["added"], 1);
    }
}

#[test]
fn files_for_hive_3_hold_the_same_values_and_a_switch_is_announced() {
    let at = "1969-12-31T23:59:59.999999Z";
    let record = json!({"at": at, "price": -1.25, "deep": {"k": [{"at": at}, null]}}).to_string();
    let broker = OurBroker::holding(&[record.as_str(), "{}", "bad"]);
    let columns = "{name='at', type='timestamp_us'}, {name='price', type='decimal(5,2)'}, \
                   {name='deep', type='map<list<struct<at: timestamp_us>>>'}";
    let rejects =
        "[records]\ncluster = false\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 50\n";
    let [standard, old] = ["", HIVE_3].map(|output| job(&broker, output, columns, rejects));
    let values = r#"epoch_us("at"), price, epoch_us(deep['k'][1]."at"), len(deep['k']), epoch_ms(_timestamp)"#;
    for (job, version) in [(&standard, "\"version\":3"), (&old, "\"version\":4")] {
        job.load().expect(0);
        assert_eq!(job.rows(), 2);
        let manifest = Path::new(&job.dataset).join("run=000001/_manifest.json");
        assert_has(&fs::read_to_string(manifest).unwrap(), version);
    }
    assert_eq!(old.select(values), standard.select(values));
    assert_eq!(old.select(r#"epoch_us("at")"#), json!([[-1], [null]]));

    standard.edit("[output]\n", &format!("[output]\n{HIVE_3}\n"));
    let announced = "the runs up to run=000001 keep their files";
    for is_first in [true, false] {
        broker.add(&[&record]);
        let load = standard.load().expect(0);
        assert_eq!(load.stderr.contains(announced), is_first, "{}", load.stderr);
    }
    standard.prints("rewind", &["--to", "2"]);
    assert!(
        !standard
            .load()
            .expect(0)
            .stderr
            .contains("keep their files")
    );
    assert_eq!(standard.rows(), 4);

    old.edit(HIVE_3, &format!("{HIVE_3}\nparquet.compression = 'lz4'"));
    old.load()
        .expect(2)
        .says(&["Hive 3 cannot read the compression lz4"]);
    old.edit("parquet.compression = 'lz4'", AVRO);
    old.load()
        .expect(2)
        .says(&["`output.parquet.compatibility` needs"]);
}

/// Needs the Metastore of Hive 4.
pub(super) fn timestamps_for_hive_3_are_refused(metastore: &Metastore) {
    let broker = OurBroker::holding(&[r#"{"at":["0001-01-01T00:00:00Z"]}"#]);
    let table = hive(&metastore.uri(), "shifted");
    let job = job(
        &broker,
        HIVE_3,
        "{name='at', type='list<timestamp_ms>'}",
        &table,
    );
    job.load().expect(2).says(&[
        "before 1582 in column `at`",
        "remove `output.parquet.compatibility`",
    ]);
    job.edit(HIVE_3, "");
    assert_eq!(job.load().expect(0).rows(), 1);
}
