//! Inferred columns, the rest column, and the reporting of data that a load dropped.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Job, Loaded, OurBroker, assert_has, logferry};

pub(crate) mod drift;
mod drift_alert;
mod generated_drift;
mod guesses;
mod late_fields;
mod layout;
mod old_times;
mod readers;
mod reshape;
mod webhooks;

fn smallest(records: &[impl ToString]) -> (OurBroker, Job) {
    let broker = OurBroker::holding(records);
    let job = Job::smallest(&broker.address, "t");
    (broker, job)
}

fn declare(job: &Job, columns: &str) {
    job.edit("# inferred", &format!("[schema]\ncolumns = [{columns}]"));
}

/// Loads, and returns each column as `name type`.
fn loaded_columns(job: &Job) -> Vec<String> {
    let loaded = job.load().expect(0);
    let columns = loaded.manifest()["schema"]["columns"].as_array().unwrap();
    let show = |c: &Value| {
        format!(
            "{} {}",
            c["name"].as_str().unwrap(),
            c["type"].as_str().unwrap()
        )
    };
    columns.iter().map(show).collect()
}

#[test]
fn the_first_and_newest_records_of_every_partition_are_sampled() {
    let broker = OurBroker::start();
    broker.create_topic("t", 2, &[]);
    broker.add(&vec![r#"{"order_id":1}"#; 20_000]);
    broker.add(&[r#"{"newest":true}"#]);
    broker.produce("t", 1, &[r#"{"payment_id":1,"iban":"DE1"}"#.to_owned()]);
    let job = Job::smallest(&broker.address, "t");
    assert_eq!(
        loaded_columns(&job),
        [
            "order_id int64",
            "newest boolean",
            "payment_id int64",
            "iban string"
        ]
    );
}

#[test]
fn a_new_field_becomes_a_column_and_a_struct_leaves_its_new_fields_to_the_rest() {
    let (broker, job) = smallest(&[r#"{"id":1,"user":{"a":1},"items":[{"n":1}]}"#]);
    let mut columns = loaded_columns(&job);
    broker.add(&[
        r#"{"id":2,"coupon":"X1","user":{"b":[2],"a":2},"items":[{"n":1},{"m":"x"},{"n":2}]}"#,
    ]);
    columns.push("coupon string".to_owned());
    assert_eq!(loaded_columns(&job), columns);
    let rest = r#"{"user":{"b":[2]},"items":[null,{"m":"x"}]}"#;
    assert_eq!(
        job.select("coupon, _rest"),
        json!([[null, null], ["X1", rest]])
    );
    let once = json!({"count": 1, "sample": "t-0@1"});
    let account = json!({"rest_fields": {"user.b": once, "items[].m": once}});
    assert_eq!(job.status()["untaken"], account);
    assert_eq!(job.verify()["untaken"], account);
}

#[test]
fn a_column_that_a_later_run_guessed_never_stops_a_load() {
    let (broker, job) = smallest(&[r#"{"id":1}"#]);
    job.load().expect(0);
    broker.add(&[r#"{"id":2,"geo":{"x":1}}"#]);
    job.load().expect(0);
    broker.add(&[
        r#"{"geo":{"y":1,"x":"far"},"id":3}"#,
        r#"{"id":4,"geo":{"x":4}}"#,
    ]);
    let once = json!({"count": 1, "sample": "t-0@2"});
    let account = json!({"rest_fields": {"geo.y": once}, "misfit_values": {"geo.x": once}});
    assert_eq!(job.load().expect(0).manifest()["untaken"], account);
    let rest = r#"{"geo":{"y":1,"x":"far"}}"#;
    assert_eq!(
        job.select("id, geo.x, _rest"),
        json!([[1, null, null], [2, 1, null], [3, null, rest], [4, 4, null]])
    );
}

#[test]
fn a_value_of_another_type_at_any_depth_goes_to_the_rest_alone_and_each_run_warns() {
    let (broker, job) = smallest(&[r#"{"amount":10,"repo":{"id":1,"at":"x"},"l":[[1]]}"#]);
    assert!(!job.load().expect(0).stderr.contains("WARN"));
    let changed = r#"{"amount":12.5,"repo":{"id":2,"at":5},"l":[[1,"b",3],7,[4]]}"#;
    for _ in 0..2 {
        broker.add(&[changed]);
        let loaded = job.load().expect(0);
        loaded.warns(&["WARN", "records.misfits"]);
        assert!(
            !loaded.stderr.contains("loader_pipeline"),
            "{}",
            loaded.stderr
        );
        for path in ["amount", "repo.at", "l[]", "l[][]"] {
            assert_eq!(
                loaded.manifest()["untaken"]["misfit_values"][path]["count"],
                1
            );
        }
    }
    let rest = r#"{"amount":12.5,"repo":{"at":5},"l":[[null,"b"],7]}"#;
    let row = json!([null, {"id": 2, "at": null}, [[1, null, 3], null, [4]], rest]);
    assert_eq!(job.select("amount, repo, l, _rest")[2], row);
    broker.add(&[changed]);
    job.edit(
        "# inferred",
        "[limits]\nmax_untaken = { misfit_values = 0 }",
    );
    job.load().expect(65).says(&["max_untaken", "`amount` (1)"]);
}

#[test]
fn a_job_that_rejects_bad_records_rejects_another_type_and_malformed_json_stays_bad() {
    let (broker, rejecting) = smallest(&[r#"{"o":{"amount":10}}"#]);
    rejecting.edit(
        "# inferred",
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100",
    );
    let failing = Job::smallest(&broker.address, "t");
    rejecting.load().expect(0);
    failing.load().expect(0);
    broker.add(&[r#"{"o":{"amount":12.5}}"#, r#"{"o":{"amount":12.}}"#]);
    rejecting.load().expect(0);
    assert_eq!(rejecting.verify()["counts"]["rejected"], 2);
    failing
        .load()
        .expect(65)
        .says(&["offset 2", "malformed JSON"]);
}

#[test]
fn connects_envelope_loads_after_its_table_gains_a_default_of_another_type() {
    let envelope = |columns: Value, after: Value| {
        let schema = json!({"type": "struct", "fields": [{"type": "struct", "field": "after", "fields": columns}]});
        json!({"schema": schema, "payload": {"after": after}})
    };
    let name = json!({"type": "string", "field": "name", "default": "none"});
    let (broker, job) = smallest(&[envelope(json!([name]), json!({"name": "a"}))]);
    job.load().expect(0);
    let count = json!({"type": "int32", "field": "n", "default": 0});
    broker.add(&[envelope(json!([name, count]), json!({"name": "b", "n": 1}))]);
    job.load().expect(0);
    let rest =
        r#"{"schema":{"fields":[{"fields":[null,{"default":0}]}]},"payload":{"after":{"n":1}}}"#;
    assert_eq!(
        job.select("payload.after.name, _rest"),
        json!([["a", null], ["b", rest]])
    );
}

#[test]
fn a_lone_surrogate_is_bad_only_in_the_text_of_a_declared_column() {
    let cut = r#"{"n":1,"text":"cut \ud83d","\ude00":["\ud83d\ud83d\ude00"]}"#;
    let (broker, inferred) = smallest(&[cut]);
    inferred.load().expect(0);
    assert_eq!(
        inferred.select("n, text, _rest"),
        json!([[1, null, cut.replace(r#""n":1,"#, "")]])
    );
    let declared = Job::smallest(&broker.address, "t");
    declare(
        &declared,
        "{name='n', type='int64'}, {name='text', type='string'}",
    );
    declared.load().expect(65).says(&["`text`", "surrogate"]);
    declared.edit(", {name='text', type='string'}", "");
    assert_eq!(declared.load().expect(0).rows(), 1);
}

#[test]
fn json_that_is_nested_too_deeply_is_told_the_limit() {
    let (_broker, job) = smallest(&[format!(r#"{{"v":{}{}}}"#, "[".repeat(128), "]".repeat(128))]);
    job.load().expect(2).says(&["128 deep", "the limit"]);
}

#[test]
fn dropped_fields_and_empty_columns_are_named_and_may_be_an_error() {
    let (broker, job) = smallest(&[r#"{"userId":1,"Event":"secret","n":1}"#; 2]);
    declare(
        &job,
        "{name='userid', type='int64'}, {name='event', type='string'}, {name='n', type='int32'}",
    );
    for text in [
        job.prints("load", &["--create"]),
        job.prints("status", &[]),
        job.prints("verify", &[]),
    ] {
        assert_has(
            &text,
            "\nfields without a column, dropped: `Event` (2), `userId` (2); for example t-0@0\n",
        );
        assert_has(
            &text,
            "\ncolumns that a whole run left empty: `event`, `userid`\n",
        );
    }
    broker.add(&[r#"{"userId":1,"Event":"x"}"#]);
    job.edit(
        "[schema]",
        "[limits]\nmax_untaken = { dropped_fields = 1 }\n[schema]",
    );
    job.load().expect(65).says(&["max_untaken", "`userId` (1)"]);
    job.edit("dropped_fields = 1", "dropped_fields = 2");
    assert_eq!(job.load().expect(0).manifest()["number"], 2);
    job.edit("dropped_fields", "droped_fields");
    job.load()
        .expect(2)
        .says(&["droped_fields", "dropped_fields"]);
}

#[test]
fn a_first_run_that_fails_pins_neither_columns_nor_grouping() {
    let (_broker, job) = smallest(&[r#"{"price":5}"#, r#"{"price":5.5}"#]);
    declare(&job, "{name='price', type='int64'}");
    job.load().expect(65);
    job.edit("int64'}]", "float64'}]\n[grouping]\nzone = 'Europe/Berlin'");
    job.load().expect(0);
    assert_eq!(job.select("price"), json!([[5.0], [5.5]]));
    job.load().expect(0);
    job.edit("Europe/Berlin", "UTC");
    job.load().expect(2).says(&["differs from the dataset's"]);
}

#[test]
fn a_field_that_changes_its_type_has_a_way_out_in_the_message() {
    let (broker, job) = smallest(&[r#"{"price":10}"#]);
    declare(&job, "{name='price', type='int64'}");
    job.load().expect(0);
    broker.add(&[r#"{"price":12.5}"#]);
    let way = r#"name = "price_v2", field = "price""#;
    job.load().expect(65).says(&[way]);
    job.edit("int64", "float64");
    job.load().expect(2).says(&[way]);
    job.edit("float64", "decimal(21,2)");
    job.load().expect(0);
    broker.add(&[r#"{"price":0.125}"#]);
    job.edit(
        "name='price', type='decimal(21,2)'",
        &format!("{way}, type='float64'"),
    );
    job.load().expect(0);
    assert_eq!(
        job.select("price, price_v2"),
        json!([["10.00", null], ["12.50", null], [null, 0.125]])
    );
    job.verify();
}

#[test]
fn a_field_whose_type_was_never_seen_gets_its_column_later() {
    let first = r#"{"s":null,"l":[],"o":{"a":null}}"#;
    let (broker, job) = smallest(&[first]);
    job.load().expect(0);
    broker.add(&[r#"{"s":"hello","l":["x"],"o":{"a":"y"}}"#]);
    assert_eq!(
        loaded_columns(&job),
        ["s string", "l list<string>", "o struct<a: string>"]
    );
    assert_eq!(
        job.select("s, _rest"),
        json!([[null, first], ["hello", null]])
    );
}

#[test]
fn a_large_integer_beside_fractions_stays_exact() {
    let (broker, job) = smallest(&[
        r#"{"id":9007199254740993,"e":9007199254740993,"f":1}"#,
        r#"{"id":0.5,"e":1e-30,"f":0.5}"#,
    ]);
    assert_eq!(
        loaded_columns(&job),
        ["id decimal(38,18)", "e json", "f float64"]
    );
    let late = r#"{"f":9007199254740993}"#;
    broker.add(&[late, r#"{"f":9007199254740992}"#]);
    assert_eq!(
        job.load().expect(0).manifest()["untaken"]["rounded_integers"]["f"]["count"],
        1
    );
    let rows = job.select("id, _rest");
    assert_eq!(rows[0][0], "9007199254740993.000000000000000000");
    assert_eq!(rows[2][1], late);
    let fine = r#"{"id":0.00012345678901234567}"#;
    broker.add(&[fine]);
    job.load().expect(0);
    assert_eq!(job.select("_rest")[4][0], fine);
}

const AWKWARD: &str = r#"{"id":1,"ID":2,"":3,"hour":4,"hour_2":5,"run":6,"_key":7,"_rest":8,"o":{"a":1,"A":2},"q\"\u001b\n":{"`":9}}"#;

#[test]
fn fields_whose_names_are_taken_get_other_names() {
    let (_broker, job) = smallest(&[AWKWARD]);
    job.load().expect(0);
    let row = job.select("id, ID_2, unnamed, hour_3, hour_2, run_2, _key_2, _rest_2, o");
    assert_eq!(row, json!([[1, 2, 3, 4, 5, 6, 7, 8, r#"{"a":1,"A":2}"#]]));
}

#[test]
fn inferred_columns_are_printed_ready_for_the_job_file() {
    let (broker, job) = smallest(&[AWKWARD]);
    let inferred = job.load_with(&["--dry-run"]).expect(0).json["schema"].clone();
    let printed = job.prints("load", &["--dry-run"]);
    assert_has(&printed, "[schema]");
    let (_, table) = printed.split_at(printed.find("[schema]").unwrap());
    assert_has(&job.prints("load", &["--create"]), table);
    job.edit("# inferred", table);
    broker.add(&[r#"{"more":1}"#]);
    assert_eq!(job.load().expect(0).manifest()["schema"], inferred);
}

#[test]
fn init_writes_a_job_that_loads_and_overwrites_nothing() {
    let (broker, mut job) = smallest(&[AWKWARD]);
    let inferred = job.load_with(&["--dry-run"]).expect(0).json["schema"].clone();
    let mut init = logferry();
    init.current_dir(&job.dir)
        .args(["init", "t", "--no-guess", "--brokers", &broker.address]);
    Loaded::from(init.output().unwrap()).expect(0);
    Loaded::from(init.output().unwrap())
        .expect(2)
        .says(&["t.toml", "exists"]);
    job.file = job.dir.path().join("t.toml");
    broker.add(&[r#"{"more":1}"#]);
    assert_eq!(job.load().expect(0).manifest()["schema"], inferred);
    assert!(job.dir.path().join("warehouse/t/run=000001").is_dir());
}

#[test]
fn inferred_and_declared_columns_have_a_limit() {
    let records: Vec<_> = (0..1_300)
        .map(|n| format!(r#"{{"user{n}":{n}}}"#))
        .collect();
    let (_broker, job) = smallest(&records);
    assert_eq!(loaded_columns(&job).len(), 1_000);
    assert_eq!(
        job.status()["untaken"]["rest_fields"]["(others)"]["count"],
        100
    );
    let fields: Vec<_> = (0..20_001).map(|n| format!("f{n}:json")).collect();
    declare(
        &job,
        &format!("{{name='s', type='struct<{}>'}}", fields.join(",")),
    );
    job.load()
        .expect(2)
        .says(&["20001 columns", "the limit is 20000"]);
}

/// A GitHub-style event. Pushes and issues differ at every level.
fn github_event(n: u32, is_push: bool) -> Value {
    let mut event = json!({"id": n, "actor": {"id": n % 97, "login": format!("üser \"{n}\"")}, "public": n.is_multiple_of(2)});
    if is_push {
        event["actor"]["gravatar_id"] = json!("");
        event["payload"] = json!({"size": n, "forced": null, "commits": [{"sha": format!("{n:040x}"), "author": {"name": "a"}}]});
        event["repo"] = json!({"name": "a/b", "topics": []});
    } else {
        event["actor"]["site"] = json!({"admin": false});
        event["payload"] = json!({"forced": true, "issue": {"labels": [{"name": "bug"}], "score": f64::from(n) / 8.0},
            "commits": [{"sha": "0"}, {"sha": "1", "author": {"email": format!("{n}@example.com")}}, {"url": "u"}]});
        event["org"] = json!({"id": 9_007_199_254_740_993_u64 + u64::from(n)});
    }
    event
}

/// Compares every value of the input, by its path, with the columns and the rest of its row.
const READ_BACK: &str = "
import sys, json, duckdb
def values(v, path=()):
    if isinstance(v, (dict, list)) and v:
        return [x for k, e in (v.items() if isinstance(v, dict) else enumerate(v)) for x in values(e, path + (k,))]
    return [] if v is None else [(path, repr(v))]
read = duckdb.sql(f\"from read_parquet('{sys.argv[1]}/run=*/*/*/*.parquet', union_by_name = true, hive_partitioning = false) order by id\")
count = 0
for event, row in zip(json.load(open(sys.argv[2])), read.fetchall(), strict=True):
    row = dict(zip(read.columns, row))
    found = values({k: v for k, v in row.items() if k[0] != '_'}) + values(json.loads(row.get('_rest') or 'null'))
    assert sorted(found) == sorted(values(event)), (event, row)
    count += len(found)
print(count)
";

#[test]
fn every_value_of_nested_events_that_change_is_read_back() {
    let broker = OurBroker::start();
    broker.create_topic("t", 6, &[]);
    let job = Job::smallest(&broker.address, "t");
    let events: Vec<_> = (0..6_000).map(|n| github_event(n, n < 3_000)).collect();
    for half in events.chunks(3_000) {
        for (partition, part) in (0..).zip(half.chunks(500)) {
            broker.produce(
                "t",
                partition,
                &part.iter().map(Value::to_string).collect::<Vec<_>>(),
            );
        }
        job.load().expect(0);
    }
    let input = job.dir.path().join("input.json");
    fs::write(&input, json!(events).to_string()).unwrap();
    let compared = test_support::python().run(READ_BACK, &[&job.dataset, input.to_str().unwrap()]);
    assert_eq!(
        compared.unwrap().trim(),
        (3_000 * 10 + 3_000 * 13).to_string()
    );
}
