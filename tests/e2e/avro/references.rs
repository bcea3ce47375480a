//! References between schemas, and contexts, which give one id several meanings.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::jars::CONFLUENT_CLIENT;

use super::java::hex;
use super::{
    Governed, REJECT, framed, http, java_program, output_of, plain, record, rejected, save, send,
    send_records,
};
use crate::harness::{Job, assert_has, files_below, logferry};

/// Registers a schema with references, each a name, a subject and a version, and returns the answer.
#[track_caller]
fn register(
    world: &Governed,
    subject: &str,
    schema: &Value,
    references: &[(String, String, Value)],
) -> Value {
    let reference = |(name, subject, version): &(String, String, Value)| json!({"name": name, "subject": subject, "version": version});
    let body = json!({"schema": schema.to_string(), "references": references.iter().map(reference).collect::<Value>()});
    let (status, answer) = http(
        &world.registry,
        &format!("POST /subjects/{subject}/versions"),
        &body,
    );
    assert_eq!(status, 200, "{subject}: {answer}");
    answer
}

fn to(name: &str, version: i32) -> (String, String, Value) {
    (name.to_owned(), name.to_owned(), json!(version))
}

/// A registry with two versions of `Money`, and a `Line` that refers to the second.
fn with_money() -> Governed {
    let world = Governed::start();
    register(
        &world,
        "Money",
        &record("Money", &json!({"units": "long", "cents": "long"})),
        &[],
    );
    register(
        &world,
        "Money",
        &record("Money", &json!({"cents": "long", "units": "long"})),
        &[],
    );
    register(
        &world,
        "Line",
        &record("Line", &json!({"price": "Money"})),
        &[to("Money", 2)],
    );
    world
}

fn bill() -> Value {
    record("Bill", &json!({"total": "Money", "line": "Line"}))
}

#[test]
fn the_first_reference_of_a_name_counts() {
    let world = with_money();
    register(&world, "t-value", &bill(), &[to("Money", 1), to("Line", 1)]);
    send(&world.broker, &[framed(4, &[2, 4, 6, 8])]);
    for job in [world.job(""), world.job("subject = 't-value'")] {
        job.load().expect(0);
        let rows = job.select("total.units, total.cents, line.price.units, line.price.cents");
        assert_eq!(rows, json!([[1, 2, 3, 4]]));
    }
}

#[test]
fn a_type_that_two_references_define_differently_is_never_guessed() {
    let world = with_money();
    let references = json!([
        {"name": "money.avsc", "subject": "Money", "version": 1},
        {"name": "Line", "subject": "Line", "version": 1},
    ]);
    let mut body = json!({"schema": bill().to_string(), "references": references});
    let (_, refused) = http(&world.registry, "POST /subjects/t-value/versions", &body);
    assert_has(&refused.to_string(), "define `Money` differently");
    // Another registry may have taken it.
    body["id"] = json!(4);
    let key = r#"{"keytype":"SCHEMA","subject":"t-value","version":1,"magic":1}"#;
    send_records(
        &world.broker.address,
        vec![plain("_schemas", body.to_string().as_bytes()).with_key(key)],
    );
    send(
        &world.broker,
        &[framed(4, &[2, 4, 6, 8]), framed(1, &[2, 4])],
    );
    let job = world.job(REJECT);
    assert_eq!(job.load().expect(0).rows(), 1);
    assert_has(&rejected(&job)[0].1, "define `Money` differently");
}

#[test]
fn references_that_differ_only_in_connects_types_define_a_type_differently() {
    let time =
        |name: &str| json!({"type": "long", "connect.name": format!("io.debezium.time.{name}")});
    let decimal = |scale: &str| {
        let name = "org.apache.kafka.connect.data.Decimal";
        json!({"type": "bytes", "connect.name": name, "connect.parameters": {"scale": scale}})
    };
    let mut documented = time("Timestamp");
    documented["connect.doc"] = json!("the same type");
    let world = Governed::start();
    for (case, (one, other, status)) in [
        (time("Timestamp"), time("MicroTimestamp"), 422),
        (time("Timestamp"), json!("long"), 422),
        (decimal("2"), decimal("3"), 422),
        (time("Timestamp"), documented, 200),
    ]
    .into_iter()
    .enumerate()
    {
        let references = [("one", one), ("other", other)].map(|(name, of)| {
            let subject = format!("{name}-{case}");
            register(&world, &subject, &record("Part", &json!({"v": of})), &[]);
            json!({"name": name, "subject": subject, "version": 1})
        });
        let schema = record("Whole", &json!({"part": "Part"})).to_string();
        let body = json!({"schema": schema, "references": references});
        let (found, answer) = http(
            &world.registry,
            &format!("POST /subjects/whole-{case}/versions"),
            &body,
        );
        assert_eq!(found, status, "case {case}: {answer}");
        assert_eq!(
            answer.to_string().contains("define `Part` differently"),
            status != 200
        );
    }
}

/// A registry whose id 1 has the same two fields in two contexts, in different orders, and one record of `.dc2`.
fn with_two_orders(subject: &str) -> Governed {
    let world = Governed::start();
    register(
        &world,
        "other-value",
        &record("Order", &json!({"quantity": "long", "price": "long"})),
        &[],
    );
    let order = record("Order", &json!({"price": "long", "quantity": "long"}));
    assert_eq!(register(&world, subject, &order, &[])["id"], 1);
    send(&world.broker, &[framed(1, &[20, 4])]);
    world
}

#[test]
fn an_id_is_read_in_the_context_of_its_subject() {
    for (subject, registry, records) in [
        (":.dc2:orders-value", "", "subject = ':.dc2:orders-value'"),
        (":.dc2:orders-value", "", "subject = 'orders-value'"),
        (":.dc2:orders-value", "context = 'dc2'\n", ""),
        (":.dc2:t-value", "", ""),
        (
            ":.dc2:t-Order",
            "",
            "subject_strategy = 'topic_record'\ntypes = ['Order']",
        ),
    ] {
        let world = with_two_orders(subject);
        let job = world.job(records);
        job.edit("[records]", &format!("{registry}[records]"));
        job.load().expect(0);
        assert_eq!(
            job.select("price, quantity"),
            json!([[10, 2]]),
            "{registry} {records}"
        );
    }
}

#[test]
fn cat_and_produce_follow_contexts() {
    let world = with_two_orders(":.dc2:t-value");
    let (url, brokers) = (world.url(), &world.broker.address);
    let line = [r#"{"price":7,"quantity":3}"#.to_owned()];
    let produced = crate::harness::produce(
        brokers,
        "t",
        &["--registry", &url, "--schema", ":.dc2:t-value"],
        &line,
    );
    crate::harness::assert_success(&produced);
    let printed =
        output_of(logferry().args(["cat", "t", "--registry", &url, "--brokers", brokers]));
    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [r#"{"price":10,"quantity":2}"#, &line[0]]
    );
}

#[test]
fn cat_keeps_the_ids_of_two_topics_apart() {
    let world = with_two_orders(":.dc2:t-value");
    let brokers = &world.broker.address;
    world.broker.create_topic("other", 1, &[]);
    send_records(brokers, vec![plain("other", &framed(1, &[4, 20]))]);
    let splits = world.broker.folder().join("splits");
    fs::write(&splits, "other-0@0..1\nt-0@0..1\n").unwrap();
    let mut cat = logferry();
    cat.args([
        "cat",
        "--split",
        "--registry",
        &world.url(),
        "--brokers",
        brokers,
    ]);
    let printed = cat.stdin(fs::File::open(splits).unwrap()).output().unwrap();
    crate::harness::assert_success(&printed);
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        "{\"quantity\":2,\"price\":10}\n{\"price\":10,\"quantity\":2}\n"
    );
}

#[test]
fn the_default_context_can_be_chosen_over_a_namesake() {
    let world = with_two_orders(":.dc2:t-value");
    let job = world.job("");
    job.edit("[records]", "context = '.'\n[records]");
    job.load().expect(0);
    assert_eq!(job.select("price, quantity"), json!([[2, 10]]));
}

#[test]
fn the_default_context_lacks_a_subject_that_only_another_one_has() {
    let world = with_two_orders(":.dc2:t-value");
    let job = world.job("subject = 't-value'");
    job.edit("[records]", "context = '.'\n[records]");
    job.load().expect(2).says(&["`:.dc2:t-value`"]);
}

#[test]
fn a_copy_that_was_stored_without_its_subject_is_checked_against_the_registry() {
    let world = with_two_orders(":.dc2:t-value");
    let job = world.job("subject = 'other-value'");
    job.load().expect(0);
    // Earlier releases kept all ids of a registry in one directory.
    let files = files_below(&Path::new(&job.dataset).join(".logferry/schemas"));
    let copy = files
        .iter()
        .find(|file| file.ends_with("id-1.json"))
        .unwrap();
    let old_place = copy.parent().unwrap().with_file_name("id-1.json");
    fs::rename(copy, &old_place).unwrap();
    job.edit("subject = 'other-value'", "");
    send(&world.broker, &[framed(1, &[20, 4])]);
    job.load()
        .expect(2)
        .says(&["schema 1 differs", "context", old_place.to_str().unwrap()]);
    fs::remove_file(old_place).unwrap();
    job.load().expect(0);
    assert_eq!(job.select("price")[1], json!([10]));
}

#[test]
fn a_schema_file_is_read_as_java_reads_it() {
    let world = Governed::start();
    let deep = (0..60).fold(json!("long"), |inner, n| {
        record(&format!("N{n}"), &json!({ "f": inner }))
    });
    let ratio = json!({"type": "double", "default": "0.5"});
    let fields = json!({"early": "Late", "late": record("Late", &json!({"n": "long"})), "deep": deep, "ratio": ratio});
    let text = format!(
        "/*\n * Licensed under the Apache License.\n */\n{} // the end",
        record("R", &fields)
    );
    let datum = [[2, 4, 6].as_slice(), &1.5_f64.to_le_bytes()].concat();
    send(&world.broker, &[framed(1, &datum)]);
    assert_eq!(
        http(
            &world.registry,
            "POST /subjects/t-value/versions",
            &json!({ "schema": text })
        )
        .1["id"],
        1
    );
    let job = world.job("schema_file = 'FILE'");
    job.edit("FILE", &save(&job, "r.avsc", &text));
    job.load().expect(0);
    assert_eq!(job.select("early.n, late.n, ratio"), json!([[1, 2, 1.5]]));
    let printed = output_of(logferry().args([
        "cat",
        "t",
        "--registry",
        &world.url(),
        "--brokers",
        &world.broker.address,
    ]));
    assert_has(
        &printed,
        &format!("{}3{}", r#"{"f":"#.repeat(60), "}".repeat(60)),
    );
}

/// A seeded source of choices.
struct Choices(u64);

impl Choices {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }
}

const CONTEXTS: [&str; 3] = [":.a:", ":.b:", ""];
const TYPES: usize = 5;
const VERSIONS: usize = 3;
const TOPICS: usize = 30;

/// Returns a record of three numbers and some of the first `types` types in a random order, and its references.
fn generated(
    name: &str,
    marker: &str,
    types: usize,
    choices: &mut Choices,
) -> (Value, Vec<(String, String, Value)>) {
    let mut fields: Vec<_> = ["x", "y", marker]
        .map(|name| (name.to_owned(), json!("long")))
        .into();
    let mut references = Vec::new();
    for number in 0..types {
        if choices.below(3) > 0 {
            let name = format!("T{number}");
            let context = [":.a:", ":.b:"].get(choices.below(8)).unwrap_or(&"");
            fields.push((format!("t{number}"), json!(name)));
            let reference = (
                name.clone(),
                format!("{context}{name}"),
                json!(1 + choices.below(VERSIONS)),
            );
            references.insert(choices.below(references.len() + 1), reference);
        }
    }
    for end in (1..fields.len()).rev() {
        fields.swap(end, choices.below(end + 1));
    }
    (record(name, &fields.into_iter().collect()), references)
}

#[test]
fn generated_references_and_contexts_give_the_values_of_confluents_java_client() {
    compare_generated(0..1);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_generated_references() {
    compare_generated(crate::harness::seeds(1..3));
}

fn compare_generated(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let (world, choices) = (Governed::start(), &mut Choices(seed));
        for context in CONTEXTS {
            http(
                &world.registry,
                &format!("PUT /config/{context}"),
                &json!({"compatibility": "NONE"}),
            );
        }
        for number in 0..TYPES {
            for (at, context) in CONTEXTS.iter().enumerate() {
                for version in 0..VERSIONS {
                    let name = format!("T{number}");
                    let (schema, references) =
                        generated(&name, &format!("c{at}v{version}"), number, choices);
                    register(&world, &format!("{context}{name}"), &schema, &references);
                }
            }
        }
        let topics: Vec<_> = (0..TOPICS).map(|number| format!("t{number:02}")).collect();
        let mut java = java_program("RegistryClient", &CONFLUENT_CLIENT);
        java.args(["write", &world.url()]);
        for topic in &topics {
            let (inner, references) = generated("Inner", topic, TYPES, choices);
            let subject = format!("{}{topic}-value", CONTEXTS[choices.below(CONTEXTS.len())]);
            let answer = register(
                &world,
                &subject,
                &record("Root", &json!({ "v": inner })),
                &references,
            );
            java.args([subject, answer["id"].to_string()]);
        }
        let mut expected = Vec::new();
        for (topic, line) in topics.iter().zip(output_of(&mut java).lines()) {
            let (value, json) = line.split_once(' ').unwrap();
            world.broker.create_topic(topic, 1, &[]);
            send_records(&world.broker.address, vec![plain(topic, &hex(value))]);
            expected.push(serde_json::from_str::<Value>(json).unwrap()["v"].take());
        }
        assert_eq!(expected.len(), TOPICS);
        assert_eq!(loaded(&world, &topics), expected, "seed {seed}");
    }
}

/// Loads all topics into one dataset, and returns the field `v` of each.
fn loaded(world: &Governed, topics: &[String]) -> Vec<Value> {
    let job: Job = world.job("[schema]\ncolumns = [{ name = 'v', type = 'json' }]");
    job.edit(r#"["t"]"#, &json!(topics).to_string());
    job.load().expect(0);
    let mut rows: Vec<(String, String)> = serde_json::from_value(job.select("_topic, v")).unwrap();
    rows.sort();
    rows.iter()
        .map(|(_, json)| serde_json::from_str(json).unwrap())
        .collect()
}
