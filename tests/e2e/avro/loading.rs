//! Loads of Avro, text and raw records, and the commands that people run by hand.

use broker_avro::schema::SchemaText;
use bytes::Bytes;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    Governed, REJECT, avro_job, datum, framed, http, output_of, plain, record, rejected, save,
    send, send_records,
};
use crate::harness::{Job, OurBroker, assert_has, assert_success, files_below, logferry, produce};

fn event() -> Value {
    record("Event", &json!({"n": "long", "name": "string"}))
}

/// Bad values for the schemas of the next test, and a part of each one's reason.
#[rustfmt::skip]
const BAD_VALUES: [(&[u8], &str); 16] = [
    (b"\0\0\0\0\x01\x02x\x02\x02\x02\0\0\x02\x01\0", "in field `ok`: the data ends early"),
    (b"\0\0\0\0\x01\x02x\0\0\x02\x01\0\0\0", "trailing bytes"),
    (b"\0\0\0\0\x01\x01x\0\0\x02\x01\0\0", "in field `name`: a length is negative"),
    (b"\0\0\0\0\x01\x02x\xfe\xfe\xfe\xfe\xfe\xfe\xfe\x7f", "in field `list`: the data announces too many items"),
    (b"\0\0\0\0\x01\x02x\0\x02\x02\xff\x02\0\x02\x01\0\0", "in field `map`: a string is not UTF-8"),
    (b"\0\0\0\0\x01\x02\xff\0\0\x02\x01\0\0", "in field `name`: a string is not UTF-8"),
    (b"\0\0\0\0\x01\x02x\x02\x04\0\0\x02\x01\0\0", "in field `list[]`: the schema has no union branch"),
    (b"\0\0\0\0\x01\x02x\0\x04\x02k\x02\x02k\x04\0\x02\x01\0\0", "the map has a key twice"),
    (b"\0\0\0\0\x01\x02x\0\0\x02\x64\0\0", "more digits than its precision"),
    (b"\0\0\0\0\x01\x02x\0\0\x02\x01\0\x02", "a boolean is neither"),
    (b"\0\0\0\0\x02\x02x\0\0\x02\x01\x02\0", "neither the symbol `B` nor a default"),
    (b"\0\0\0\0\x63", "the registry does not know schema 99"),
    (b"\0\0\0\0\x04", "it is Protobuf"),
    (br#"{"name": "x"}"#, "looks like JSON"),
    (b"\xc3\x01abcdefgh", "looks like the single-object encoding"),
    (b"", "it is empty"),
];

#[test]
fn a_bad_record_of_each_kind_is_set_aside_alone_wherever_it_stands_in_its_batch() {
    let world = Governed::start();
    let fields = |symbols: &[&str]| {
        let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 2});
        let state = json!({"type": "enum", "name": "State", "symbols": symbols});
        let (list, map) = (
            json!({"type": "array", "items": ["null", "int"]}),
            json!({"type": "map", "values": "int"}),
        );
        record(
            "Event",
            &json!({"name": "string", "list": list, "map": map, "price": price, "state": state, "ok": "boolean"}),
        )
    };
    let good = world.writer("t-value", &fields(&["A"]));
    let _second = world.writer("newer", &fields(&["A", "B"]));
    let foreign = world.writer("other-value", &record("Other", &json!({"name": "string"})));
    let (_, proto) = http(
        &world.registry,
        "POST /subjects/p/versions",
        &json!({"schemaType": "PROTOBUF", "schema": "message M {}"}),
    );
    assert_eq!(proto["id"], 4);
    let other = (foreign(json!({"name": "x"})), "cannot read record Other");
    let kinds: Vec<_> = BAD_VALUES
        .iter()
        .map(|(value, reason)| (value.to_vec(), *reason))
        .chain([other])
        .collect();
    let (mut rows, mut expected, mut offset) = (Vec::new(), Vec::new(), 0);
    for ((bad, reason), position) in kinds
        .iter()
        .flat_map(|kind| [(kind, 0), (kind, 1), (kind, 2)])
    {
        let value = |at: i64| json!({"name": at.to_string(), "list": [at, null], "map": {"k": at}, "price": 7, "state": "A", "ok": true});
        let batch = (0..3).map(|at| {
            if at == position {
                bad.clone()
            } else {
                good(value(offset + at))
            }
        });
        send(&world.broker, &batch.collect::<Vec<_>>());
        let neighbours = (offset..offset + 3).filter(|at| *at != offset + position);
        rows.extend(
            neighbours.map(|at| json!([at, at.to_string(), [at, null], {"k": at}, "7", "A", true])),
        );
        expected.push((offset + position, *reason));
        offset += 3;
    }
    let strict = world.job("subject_strategy = 'topic'");
    strict
        .load()
        .expect(65)
        .says(&["bad record in t-0 at offset 0"]);
    let job = world.job(&format!("subject_strategy = 'topic'\n{REJECT}"));
    job.load().expect(0);
    assert_eq!(
        job.select("_offset, name, list, map, price, state, ok"),
        json!(rows)
    );
    let found = rejected(&job);
    assert_eq!(found.len(), expected.len());
    for ((offset, reason), (wanted, part)) in found.iter().zip(expected) {
        assert_eq!(*offset, wanted);
        assert_has(reason, part);
    }
    job.verify();
}

#[test]
fn alternating_schemas_are_each_read_by_their_own_into_one_file() {
    let world = Governed::start();
    let one = world.writer("t-value", &event());
    let two = world.writer(
        "t-value",
        &record(
            "Event",
            &json!({"n": "long", "added": {"type": "string", "default": "-"}, "name": "string"}),
        ),
    );
    let (one, two) = (
        one(json!({"n": 1, "name": "old"})),
        two(json!({"n": 2, "added": "new", "name": "b"})),
    );
    send(
        &world.broker,
        &[&one, &two]
            .into_iter()
            .cycle()
            .take(10_000)
            .cloned()
            .collect::<Vec<_>>(),
    );
    for (reader, absent) in [("", Value::Null), ("subject = 't-value'", json!("-"))] {
        let job = world.job(reader);
        job.edit(
            "[grouping]\n",
            "[grouping]\nkeys = [{name = 'dt', time = '%Y'}, {name = 'm', time = '%m'}]\n",
        );
        assert_eq!(
            job.load().expect(0).manifest()["files"]
                .as_array()
                .unwrap()
                .len(),
            1
        );
        let rows = job.select("n, name, added");
        assert_eq!(
            (&rows[9_998], &rows[9_999]),
            (&json!([1, "old", absent]), &json!([2, "b", "new"]))
        );
    }
}

#[test]
fn fields_that_the_columns_cannot_take_are_kept_in_the_rest_column() {
    let world = Governed::start();
    let one = record(
        "Event",
        &json!({"n": "long", "hour": "int", "user": record("User", &json!({"name": "string"}))}),
    );
    let mut two = record(
        "Event",
        &json!({"n": "double", "user": record("User", &json!({"name": "string", "age": "int"}))}),
    );
    // Neither another namespace nor a doc makes it another type.
    (two["namespace"], two["doc"]) = (json!("moved"), json!("new"));
    let job = world.job("");
    send(
        &world.broker,
        &[world.writer("a", &one)(
            json!({"n": 1, "hour": 9, "user": {"name": "a"}}),
        )],
    );
    job.load().expect(0);
    send(
        &world.broker,
        &[world.writer("b", &two)(
            json!({"n": 0.5, "user": {"name": "b", "age": 7}}),
        )],
    );
    let untaken = job.load().expect(0).manifest()["untaken"].clone();
    assert_eq!(untaken["rest_fields"]["user.age"]["count"], 1);
    assert_eq!(untaken["misfit_values"]["n"]["sample"], "t-0@1");
    let rows = json!([
        [1, 9, "a", null],
        [
            null,
            null,
            "b",
            r#"{"@type":"moved.Event","n":0.5,"user":{"age":7}}"#
        ]
    ]);
    assert_eq!(job.select("n, hour_2, user.name, _rest"), rows);
}

#[test]
fn a_value_never_takes_the_column_of_another_branch_or_meaning() {
    let world = Governed::start();
    let [a, b, c] = ["A", "B", "C"].map(|name| record(name, &json!({"id": "int"})));
    // This record has a field of its own name.
    let card = record("card", &json!({"card": "string"}));
    let cents = json!({"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2});
    let one = record(
        "E",
        &json!({"plain": a, "either": ["A", card], "d": "bytes"}),
    );
    let two = record(
        "E",
        &json!({"plain": [a, b], "either": ["A", card, c], "d": cents}),
    );
    let job = world.job("");
    send(
        &world.broker,
        &[world.writer("a", &one)(
            json!({"plain": {"id": 1}, "either": {"card": {"card": "x"}}, "d": ""}),
        )],
    );
    job.load().expect(0);
    let later = json!({"plain": {"B": {"id": 2}}, "either": {"C": {"id": 3}}, "d": "1.25"});
    send(&world.broker, &[world.writer("b", &two)(later.clone())]);
    job.load().expect(0);
    assert_eq!(
        job.select("plain.id, either.card.card, _rest"),
        json!([[1, "x", null], [null, null, later.to_string()]])
    );
}

#[test]
fn a_field_keeps_its_column_when_a_new_field_wants_the_name() {
    let world = Governed::start();
    let job = world.job("subject = 't-value'");
    send(
        &world.broker,
        &[world
            .writer("t-value", &record("E", &json!({"hour": "int"})))(
            json!({"hour": 1}),
        )],
    );
    job.load().expect(0);
    let two = record(
        "E",
        &json!({"hour_2": {"type": "int", "default": 0}, "hour": "int"}),
    );
    send(
        &world.broker,
        &[world.writer("t-value", &two)(
            json!({"hour": 2, "hour_2": 9}),
        )],
    );
    job.load().expect(0);
    assert_eq!(job.select("hour_2, hour_2_2"), json!([[1, null], [2, 9]]));
}

#[test]
fn a_value_that_is_not_a_record_loads_and_widens() {
    let world = Governed::start();
    let job = world.job("");
    for (schema, value) in [("int", 1), ("long", 5_000_000_000_i64)] {
        send(
            &world.broker,
            &[world.writer("t-value", &json!(schema))(json!(value))],
        );
        job.load().expect(0);
    }
    assert_eq!(job.select("value"), json!([[1], [5_000_000_000_i64]]));
}

#[test]
fn a_reader_schema_that_would_reject_good_records_is_refused_before_the_run() {
    let world = Governed::start();
    let cents = json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2});
    for (reader, says) in [
        (
            record("E", &json!({"e": {"type": cents, "default": "0.00"}})),
            "the default of field `e` is invalid",
        ),
        (
            json!([
                record("V", &json!({"id": "long"})),
                record("C", &json!({"id": "string"}))
            ]),
            "the field `id` different types",
        ),
    ] {
        let job = world.job("schema_file = 'READER'");
        job.edit("READER", &save(&job, "reader.avsc", &reader));
        job.load().expect(2).says(&[says]);
    }
}

#[test]
fn a_reader_schema_drops_fields_by_name_and_an_inexact_change_is_refused() {
    let world = Governed::start();
    let one = world.writer("t-value", &event());
    let job = world.job("subject = 't-value'");
    job.load().expect(0);
    let _narrower = world.writer("t-value", &record("Event", &json!({"n": "long"})));
    send(&world.broker, &[one(json!({"n": 1, "name": "secret"}))]);
    let output = job.command("load").output().unwrap();
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "column `name` dropped",
    );
    assert_has(
        &String::from_utf8_lossy(&output.stdout),
        "dropped: `name` (1)",
    );
    send(
        &world.broker,
        &[world.writer(
            "t-value",
            &record("Event", &json!({"n": "double"})),
        )(json!({"n": 0.5}))],
    );
    job.load()
        .expect(2)
        .says(&["`n` changes from int64 to float64", "subject_version"]);
    job.edit(
        "subject = 't-value'",
        "subject = 't-value'\n[schema]\ncolumns = [{name = 'n_v2', field = 'n', type = 'float64'}]",
    );
    job.load().expect(0);
    assert_eq!(job.select("n, n_v2"), json!([[1, null], [null, 0.5]]));
}

#[test]
fn two_record_types_load_only_as_the_job_lists_them() {
    let world = Governed::start();
    let view = world.writer(
        "t-shop.View",
        &record("shop.View", &json!({"n": "int", "url": "string"})),
    );
    let click = world.writer(
        "t-shop.Click",
        &record("shop.Click", &json!({"n": "long", "x": "int"})),
    );
    send(&world.broker, &[view(json!({"n": 1, "url": "/"}))]);
    let pinned = world.job(REJECT);
    pinned.load().expect(0);
    send(&world.broker, &[click(json!({"n": 2, "x": 3}))]);
    pinned.load().expect(0);
    assert_has(
        &rejected(&pinned)[0].1,
        "type is `shop.Click`, but the dataset holds `shop.View`",
    );
    world
        .job("")
        .load()
        .expect(2)
        .says(&["several types: shop.Click, shop.View", "records.types"]);
    for reader in ["", "subject_strategy = 'topic_record'"] {
        let job = world.job(&format!("types = ['shop.View', 'shop.Click']\n{reader}"));
        job.load().expect(0);
        assert_eq!(
            job.select("_type, n, url, x"),
            json!([["shop.View", 1, "/", null], ["shop.Click", 2, null, 3]])
        );
    }
}

#[test]
fn a_union_of_100_branches_and_a_decimal_of_40_digits_load() {
    let world = Governed::start();
    let branches: Value = (0..100)
        .map(|n| record(&format!("B{n}"), &json!({"v": "int"})))
        .collect();
    let wide = json!({"type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 2});
    let write = world.writer(
        "t-value",
        &record("Event", &json!({"one": branches, "wide": wide})),
    );
    let digits = "-12345678901234567890123456789012345678.91";
    send(
        &world.broker,
        &[write(json!({"one": {"B99": {"v": 5}}, "wide": digits}))],
    );
    let job = world.job("");
    job.load().expect(0);
    assert_eq!(
        job.select("one.B0, one.B99.v, wide"),
        json!([[null, 5, digits]])
    );
}

#[test]
fn the_place_at_which_a_record_contains_itself_is_a_json_column() {
    let world = Governed::start();
    let write = world.writer(
        "t-value",
        &record("tree.Node", &json!({"n": "int", "next": ["null", "Node"]})),
    );
    send(
        &world.broker,
        &[write(json!({"n": 1, "next": {"n": 2, "next": null}}))],
    );
    let declared =
        "[schema]\ncolumns = [{name = 'n', type = 'int32'}, {name = 'next', type = 'json'}]";
    for columns in ["", "subject = 't-value'", declared] {
        let job = world.job(columns);
        job.load().expect(0);
        assert_eq!(
            job.select("n, next"),
            json!([[1, r#"{"n":2,"next":null}"#]])
        );
    }
}

#[test]
fn a_schema_table_without_columns_adds_its_keys_to_the_columns_of_a_subject() {
    let world = Governed::start();
    let wider = world.writer("t-value", &event());
    let _narrower = world.writer("t-value", &record("Event", &json!({"n": "long"})));
    send(&world.broker, &[wider(json!({"n": 1, "name": "a"}))]);
    let job = world.job("subject = 't-value'\n[schema]\nrest_column = '_rest'");
    job.load().expect(0);
    assert_eq!(job.select("n, _rest"), json!([[1, r#"{"name":"a"}"#]]));
    let job = world.job("subject = 't-value'\n[schema]\nheaders = true");
    assert_has(&job.prints("check", &[]), "drops fields");
    job.load().expect(0);
    assert_eq!(job.select("n, _headers"), json!([[1, []]]));
    let sampling = world.job("[schema]\nheaders = true");
    sampling.load().expect(0);
    assert_eq!(sampling.select("name, _headers"), json!([["a", []]]));
}

#[test]
fn a_default_of_the_wrong_type_matters_only_in_the_reader_schema() {
    let (broker, folder) = (OurBroker::start(), TempDir::new().unwrap());
    broker.create_topic("t", 1, &[]);
    let schema = record("Event", &json!({"n": {"type": "int", "default": "none"}}));
    let file = folder.path().join("1.avsc");
    std::fs::write(&file, schema.to_string()).unwrap();
    let registry = format!("directory = '{}'", folder.path().display());
    send(&broker, &[framed(1, &[2])]);
    let job = avro_job(&broker, &registry, REJECT);
    assert_eq!(job.load().expect(0).rows(), 1);
    let job = avro_job(
        &broker,
        &registry,
        &format!("schema_file = '{}'", file.display()),
    );
    job.load()
        .expect(2)
        .says(&["the default of field `n` is invalid"]);
}

#[test]
fn each_framing_loads_from_schema_files_and_names_a_foreign_one() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("7.avsc");
    std::fs::write(&file, format!("\u{feff}{:#}\r\n", event())).unwrap();
    let (directory, schema_file) = (
        format!("directory = '{}'", folder.path().display()),
        format!("schema_file = '{}'", file.display()),
    );
    let sum = SchemaText::new(event().to_string())
        .parse()
        .unwrap()
        .fingerprint();
    let single = [b"\xc3\x01".as_slice(), &sum.to_le_bytes()].concat();
    for (prefix, registry, records) in [
        (&b"\0\0\0\0\x07"[..], directory.clone(), String::new()),
        (
            b"\0\0\0\0\0\0\0\0\x07",
            format!("{directory}\nkind = 'apicurio2'"),
            String::new(),
        ),
        (
            b"\0\0\0\0\x07",
            format!("{directory}\nkind = 'apicurio3'"),
            String::new(),
        ),
        (
            &single,
            directory.clone(),
            "framing = 'single_object'".to_owned(),
        ),
        (
            &single,
            String::new(),
            format!("framing = 'single_object'\n{schema_file}"),
        ),
        (
            b"",
            String::new(),
            format!("framing = 'bare'\n{schema_file}"),
        ),
    ] {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        send(
            &broker,
            &[
                [prefix, &datum(&event(), &json!({"n": -3, "name": "é"}))].concat(),
                b"{}".to_vec(),
            ],
        );
        let job = avro_job(&broker, &registry, &format!("{records}\n{REJECT}"));
        job.load().expect(0);
        assert_eq!(
            job.select("_offset, n, name"),
            json!([[0, -3, "é"]]),
            "{registry} {records}"
        );
    }
    let broker = OurBroker::holding(&[r#"{"n": 1}"#]);
    avro_job(&broker, &directory, "")
        .load()
        .expect(2)
        .says(&["lacks Confluent's framing", "looks like JSON"]);
    avro_job(&broker, "", "")
        .load()
        .expect(2)
        .says(&["needs `source.registry.url`"]);
}

#[test]
fn any_topic_loads_as_text_or_raw_and_every_format_can_keep_headers() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let first = plain("t", br#"{"n": 1}"#)
        .with_key("k")
        .with_header("h", Bytes::from("1"))
        .with_header("h", None);
    send_records(
        &broker.address,
        vec![first, plain("t", b"\xff"), plain("t", b"")],
    );
    let load = |records: &str| {
        let job = Job::new(
            &broker.address,
            "t",
            &format!("# inferred\n[grouping]\n[records]\n{records}\n{REJECT}\n"),
        );
        job.load().expect(0);
        job.verify();
        job
    };
    let headers = json!([{"name": "h", "value": "b'1'"}, {"name": "h", "value": null}]);
    let text = load("format = 'text'");
    assert_eq!(
        text.select("value, _key, _headers"),
        json!([[r#"{"n": 1}"#, "b'k'", headers], ["", null, []]])
    );
    let (offsets, reasons): (Vec<_>, String) = rejected(&text).into_iter().unzip();
    assert_eq!(offsets, [1]);
    assert_has(&reasons, "not UTF-8 at byte 0; if this is binary data");
    assert_eq!(
        load("format = 'raw'").select("hex(value)"),
        json!([["7B226E223A20317D"], ["FF"], [""]])
    );
    assert_eq!(
        load("headers = true").select("n, _headers"),
        json!([[1, headers]])
    );
}

#[test]
fn produce_encodes_cat_decodes_and_init_writes_the_job() {
    let world = Governed::start();
    let (brokers, url, job) = (&world.broker.address, world.url(), world.job(""));
    let schema = save(&job, "event.avsc", &event());
    let lines = [
        r#"{"n":1,"name":"a"}"#,
        r#"{"n":9007199254740993,"name":"b"}"#,
    ]
    .map(String::from);
    assert_success(&produce(
        brokers,
        "t",
        &["--registry", &url, "--schema", &schema, "--key", "name"],
        &lines[..1],
    ));
    assert_success(&produce(
        brokers,
        "t",
        &["--registry", &url, "--schema", "t-value"],
        &lines[1..],
    ));
    let refused = produce(
        brokers,
        "t",
        &["--registry", &url, "--schema", "t-value"],
        &[r#"{"n":"1","name":""}"#.to_owned()],
    );
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        "line 1 does not fit the schema: `n` is not a valid long",
    );
    let mistyped = produce(
        brokers,
        "t",
        &["--registry", &url, "--schema", "t.avcs"],
        &lines[..1],
    );
    assert_has(
        &String::from_utf8_lossy(&mistyped.stderr),
        "there is none at `t.avcs`",
    );
    let command = |name: &str| {
        let mut command = logferry();
        command
            .args([name, "t", "--brokers", brokers, "--registry", &url])
            .current_dir(job.dir.path());
        command
    };
    assert_eq!(output_of(&mut command("cat")), lines.join("\n") + "\n");
    assert_has(
        &output_of(command("cat").args(["--output", "json"])),
        r#""key":"a","headers":[],"value":{"n":1,"name":"a"}}"#,
    );
    output_of(&mut command("init"));
    assert_has(
        &output_of(
            logferry()
                .args(["load", "t.toml", "--create"])
                .current_dir(job.dir.path()),
        ),
        "2 rows",
    );

    world.broker.add(&["not Avro"]);
    let partly = command("cat").output().unwrap();
    assert_eq!(
        (partly.status.code(), partly.stdout.len()),
        (Some(65), lines.concat().len() + 2)
    );
    assert_has(
        &String::from_utf8_lossy(&partly.stderr),
        "t-0 at offset 2: the value lacks Confluent's framing",
    );
}

#[test]
fn the_avro_demo_runs_twice_in_one_directory() {
    let folder = TempDir::new().unwrap();
    for total in ["500 rows", "1000 rows"] {
        let printed = output_of(
            logferry()
                .args(["demo", "--avro", "--events", "500"])
                .current_dir(folder.path()),
        );
        assert_has(&printed, &format!("{total}: every offset is there once"));
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_container_files_of_one_plan_are_the_same_bytes_whatever_the_memory() {
    let values: Vec<_> = (0..3_000)
        .map(|n| json!({"n": n, "user-agent": format!("{n:020000}"), "user_x2Dagent": n}))
        .collect();
    let broker = OurBroker::holding(&values);
    let job = Job::smallest(&broker.address, "t");
    job.edit(
        "[output]\n",
        "[engine]\nmemory = '64MiB'\n[output]\nformat = 'avro'\navro.compression = 'snappy'\n",
    );
    let arguments = job.prints("load", &["--create", "--plan-only"]);
    let copy = TempDir::new().unwrap();
    output_of(
        std::process::Command::new("cp")
            .arg("-R")
            .arg(&job.dataset)
            .arg(copy.path()),
    );
    let elsewhere = arguments.replace(
        job.dir.path().to_str().unwrap(),
        copy.path().to_str().unwrap(),
    );
    output_of(
        logferry()
            .args(["load", "task"])
            .args(elsewhere.split_whitespace()),
    );
    job.load().expect(0);
    let contents = |folder: &std::path::Path, ending: &str| {
        let files = files_below(folder)
            .into_iter()
            .filter(|file| file.extension().is_some_and(|end| end == ending));
        files
            .map(|file| std::fs::read(file).unwrap())
            .collect::<std::collections::BTreeSet<_>>()
    };
    let published = contents(job.dataset.as_ref(), "avro");
    assert!(!published.is_empty() && published == contents(copy.path(), "part"));
    assert_eq!(job.rows(), 3_000);
}
