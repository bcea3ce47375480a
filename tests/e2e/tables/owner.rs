//! A table's owner decides its types, its partitioning and its codec.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use test_support::{HttpProxy, RestCatalog};

use super::clients::LineClient;
use super::{Fixture, KEEP_ONE_SNAPSHOT, SHORT_LEASE, TABLE};
use crate::harness::assert_has;

const INFERRED: &str = "# inferred\n[grouping]\nevent_time = ['ts']\nmax_past = '36500d'\n";

fn uuid(n: u64) -> String {
    format!("f79c3e09-677c-4bbd-a479-{n:012}")
}

impl Fixture {
    /// Loads twelve visits of five users. A day has six.
    fn load_visits(&mut self) {
        let visit = |n| json!({"n": n, "user": format!("ü/{}", n % 5), "id": uuid(n), "price": n, "ts": format!("2020-01-{:02}T{:02}:00:00Z", 1 + n / 6, n % 6)});
        self.broker.add(&Vec::from_iter(
            (self.records..self.records + 12).map(visit),
        ));
        self.records += 12;
        self.job.load().expect(0);
    }

    /// Asserts that a reader, which prunes by partitions, finds the visits that match.
    fn assert_filters(&self, mut select: impl FnMut(&str) -> Value) {
        let mut expect = |filter: &str, matches: &dyn Fn(&u64) -> bool| {
            let wanted = Vec::from_iter((0..self.records).filter(matches).map(|n| [n]));
            assert_eq!(select(filter), json!(wanted), "{filter}");
        };
        for user in 0..5 {
            expect(&format!("user = 'ü/{user}'"), &|n| n % 5 == user);
        }
        expect("ts >= '2020-01-02T03:00:00+00:00'", &|n| *n >= 9);
        expect("ts < '2020-01-03T02:00:00+00:00'", &|n| *n < 14);
        expect("n in (3, 17, 30)", &|n| [3, 17, 30].contains(n));
    }
}

#[test]
fn types_partitions_and_codec_are_the_tables_and_may_change() {
    let mut table = Fixture::in_rest_catalog(INFERRED);
    let columns = [
        ["n", "int"],
        ["user", "string"],
        ["id", "uuid"],
        ["price", "decimal(9, 2)"],
        ["ts", "timestamptz"],
    ];
    table.ask(&json!(["define", columns, {"write.parquet.compression-codec": "gzip"}]));
    for fields in [
        [["day", "ts"], ["bucket[4]", "user"]],
        [["month", "ts"], ["truncate[10]", "n"]],
        [["identity", "user"], ["bucket[3]", "n"]],
        [["hour", "ts"], ["bucket[2]", "id"]],
    ] {
        table.ask(&json!(["partition", fields]));
        table.load_visits();
        table.load_visits();
    }
    for _ in 0..2 {
        table.assert_filters(|filter| table.ask(&json!(["select", ["n"], filter])));
        table.prove("four specs");
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    }
    let found = table.ask(&json!(["describe"]));
    assert_eq!(
        (&found["specs"], &found["codecs"]),
        (&json!(5), &json!(["GZIP"]))
    );
    for [name, kind] in columns {
        assert_eq!(found["types"][name], kind);
    }
    assert_eq!(
        table.ask(&json!(["select", ["id", "price"], "n = 7"])),
        json!([[uuid(7), "7.00"]])
    );

    table
        .broker
        .add(&[json!({"n": 96, "id": uuid(90), "ts": "2020-02-01T00:00:00Z"})]);
    let by_id = format!("select * from job where id = '{}'", uuid(90));
    assert_eq!(table.query(&[], &by_id).lines().count(), 2);
    table.job.load().expect(0);
    table
        .run(
            "erase",
            &[
                "--field",
                "id",
                "--value",
                &uuid(90).to_uppercase(),
                "--execute",
            ],
        )
        .expect(0);
    assert_eq!(table.numbers().len(), 95);
    table
        .broker
        .add(&[json!({"n": 97, "id": "none", "ts": "2020-02-01T00:00:00Z"})]);
    assert_has(&table.job.load().stderr, "is a uuid in the table");
}

#[test]
fn a_widened_column_takes_large_values_and_a_time_both_text_and_milliseconds() {
    let table = Fixture::in_rest_catalog(INFERRED);
    table.ask(&json!(["define", [["n", "int"], ["ts", "timestamptz"]], {}]));
    table
        .broker
        .add(&[json!({"n": 1, "ts": "2020-01-01T00:00:00.123456Z"})]);
    table.job.load().expect(0);
    table.ask(&json!(["widen", "n"]));
    table
        .broker
        .add(&[json!({"n": 1_u64 << 40, "ts": 1_700_000_000_000_u64})]);
    table.job.load().expect(0);
    assert_eq!(
        table.ask(&json!(["select", ["n", "ts"]])),
        json!([
            [1, "2020-01-01 00:00:00.123456+00:00"],
            [1_u64 << 40, "2023-11-14 22:13:20+00:00"]
        ])
    );
}

#[test]
fn hours_become_days_and_a_column_that_returns_is_filled() {
    let mut table = Fixture::in_rest_catalog(INFERRED);
    table.load_visits();
    table.ask(&json!(["partition", [["day", "_event_time"]]]));
    table.ask(&json!(["drop_column", "price"]));
    table.ask(&json!(["add_column", "price", false]));
    table.load_visits();
    assert_eq!(table.stored_files(), 12 + 2);
    assert_eq!(
        table.ask(&json!(["select", ["price"], "n in (11, 12)"])),
        json!([[null], [12]])
    );
    let by_keys =
        "select n from job where dt in ('2020-01-02', '2020-01-04') and hour = 3 order by n";
    assert_eq!(table.query(&[], by_keys), "{\"n\":9}\n{\"n\":21}\n");
    table.run("rewind", &["--to", "1"]).expect(0);
    table.load_visits();
    table.prove("by day");
}

#[test]
fn a_column_of_text_takes_numbers_and_text_in_any_order() {
    for values in [[json!(7), json!("a")], [json!("7"), json!("a")]] {
        let table = Fixture::in_rest_catalog(INFERRED);
        table.ask(&json!([
            "define",
            [["code", "string"], ["mixed", "string"]],
            {}
        ]));
        let visit =
            |code, mixed| json!({"code": code, "mixed": mixed, "ts": "2020-01-01T00:00:00Z"});
        let [first, second] = values;
        table
            .broker
            .add(&[visit(first, json!(1)), visit(json!(null), json!("b"))]);
        table.job.load().expect(0);
        table
            .broker
            .add(&[visit(second, json!("c")), visit(json!(true), json!(1.5))]);
        table.job.load().expect(0);
        assert_eq!(
            table.ask(&json!(["select", ["code", "mixed"]])),
            json!([["7", "1"], [null, "b"], ["a", "c"], ["true", "1.5"]])
        );
    }
}

#[test]
fn a_value_that_has_partitioned_a_table_can_be_erased() {
    let mut table = Fixture::in_rest_catalog("keep = '400d'\n");
    table.load_runs(1);
    table.ask(&json!(["partition", [["identity", "name"]]]));
    table.add().load().expect(0).warns(&["old rows may stay"]);
    let holding = || table.ask(&json!(["holding", table.job.dataset, "event 8"]));
    assert_ne!(holding(), json!([]));
    table
        .run("erase", &["--field=name", "--value=event 8", "--execute"])
        .expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(holding(), json!([]));
    assert_eq!(
        table.ask(&json!(["select", ["n"], "name = 'event 9'"])),
        json!([[9]])
    );
}

#[test]
fn a_partitioning_that_cannot_be_followed_publishes_nothing() {
    let mut table = Fixture::in_rest_catalog("keep = '400d'\n# inferred\n");
    table.ask(&json!([
        "define",
        [["n", "double"], ["name", "string"], ["ts", "timestamptz"]],
        {}
    ]));
    for (field, cause) in [
        (["identity", "n"], "lacks the transform"),
        (["bucket[2]", "name"], "not partitioned by the event time"),
    ] {
        table.ask(&json!(["partition", [field]]));
        table.add().load().expect(2).says(&[cause]);
    }
    table.ask(&json!(["partition", [["day", "ts"]]]));
    assert_eq!(table.job.load().expect(0).manifest()["number"], 1);
}

#[test]
fn data_can_stay_inside_the_location_of_a_new_table() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}data_in_location = true\n"));
    table.load_runs(2);
    table.add();
    table.kill_at("task.reported", "load", &[]);
    table.load_runs(1);
    for file in table.ask(&json!(["plan", "true"])).as_array().unwrap() {
        assert_has(file.as_str().unwrap(), "/_iceberg/data/");
    }
    table.run("rewind", &["--to", "1"]).expect(0);
    table.load_runs(1);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("in its location");
    assert_eq!(table.job.status()["table"]["files"], table.stored_files());

    let mut old = Fixture::new(TABLE);
    old.load_runs(1);
    old.job
        .edit("[iceberg]", "[iceberg]\ndata_in_location = true");
    old.add()
        .load()
        .expect(2)
        .says(&["only to a new table", "logferry convert"]);
}

#[test]
fn a_takeover_from_icebergs_sink_by_its_group_warns() {
    let mut table = Fixture::in_rest_catalog("");
    table.ask(&json!(["define", [["n", "long"]], {}]));
    table.ask(&json!(["commit_as_sink"]));
    let mut earlier = crate::harness::logferry();
    table.add();
    earlier
        .args(["groups", "reset", "sink", "-b", &table.broker.address])
        .args(["--topic=t", "--to=3", "--execute"]);
    crate::harness::assert_success(&earlier.output().unwrap());
    table.job.edit("[source]", "[source]\nstart = 'group:sink'");
    table
        .add()
        .load()
        .expect(0)
        .warns(&["its group is ahead of the table"]);
}

#[test]
fn the_time_field_has_bounds_after_the_hundredth_column() {
    let columns = String::from_iter((0..110).map(|n| format!("{{name='c{n}', type='int64'}}, ")));
    let mut table = Fixture::new(&format!(
        "{TABLE}[schema]\ncolumns = [{columns}{{name='ts', type='timestamp_ms'}}]\n"
    ));
    table.load_runs(1);
    assert_eq!(
        table.ask(&json!(["plan", "ts < '2000-01-01T00:00:00+00:00'"])),
        json!([])
    );
}

#[test]
fn a_refused_scope_is_named_and_parent_namespaces_are_created() {
    let catalog = test_support::rest_catalog().url().replace("http://", "");
    let has_parent = AtomicBool::new(false);
    let proxy = HttpProxy::start(move |request| {
        let body = String::from_utf8_lossy(&request.body);
        match request.line() {
            "POST /token" if body.contains("ROLE") => HttpProxy::response(200, r#"{"access_token":"t","token_type":"bearer"}"#),
            "POST /token" => HttpProxy::response(400, r#"{"error":"invalid_scope"}"#),
            "POST /v1/namespaces" if body.contains(r#"["outer"]"#) => {
                has_parent.store(true, Ordering::Relaxed);
                request.forward(&catalog)
            }
            line if line.starts_with("POST") && !has_parent.load(Ordering::Relaxed) => HttpProxy::response(
                404,
                r#"{"error":{"message":"no parent","type":"NoSuchNamespaceException","code":404}}"#,
            ),
            _ => request.forward(&catalog),
        }
    })
    .unwrap();
    let oauth = format!(
        "[iceberg.oauth]\ntoken_url = '{}/token'\nclient_id = 'a'\nclient_secret_env = 'SECRET'\n",
        proxy.url()
    );
    let mut table = Fixture::in_catalog(
        &proxy.url(),
        &format!("outer.{}", super::table_name()),
        &oauth,
    );
    table.job.set("SECRET", "b");
    assert_has(&table.add().load().stderr, "invalid_scope");
    table
        .job
        .edit("client_id", "scope = 'PRINCIPAL_ROLE:ALL'\nclient_id");
    assert_eq!(table.job.load().expect(0).rows(), 6);
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_spark"]
fn long_table_spark_owns_the_partitioning() {
    let catalog = RestCatalog::start().unwrap();
    let mut table = Fixture::in_catalog(&catalog.url(), "db.t", INFERRED);
    let mut spark = LineClient::spark(&["type=rest".to_owned(), format!("uri={}", catalog.url())]);
    for statement in [
        "create table c.db.t (n int, user string, ts timestamp) using iceberg partitioned by (day(ts), bucket(4, user))",
        "alter table c.db.t replace partition field bucket(4, user) with truncate(10, n)",
        "alter table c.db.t replace partition field day(ts) with month(ts)",
    ] {
        spark.sql(statement).unwrap();
        table.load_visits();
        table.assert_filters(|filter| table.ask(&json!(["select", ["n"], filter])));
        table.assert_filters(|filter| {
            spark
                .sql(&format!("select n from c.db.t where {filter} order by n"))
                .unwrap()
        });
    }
    spark
        .sql("set spark.sql.sources.partitionOverwriteMode = dynamic")
        .unwrap();
    spark
        .sql("insert overwrite c.db.t select * from c.db.t where n >= 24")
        .unwrap();
    table.prove("overwritten by partition");

    let before = spark
        .sql("select max_by(file, timestamp) from c.db.t.metadata_log_entries")
        .unwrap();
    spark
        .sql("alter table c.db.t set tblproperties ('format-version' = '3')")
        .unwrap();
    assert_has(
        &table.add().load().stderr,
        "register its last metadata file",
    );
    spark.sql("drop table c.db.t").unwrap();
    spark
        .sql(&format!(
            "call c.system.register_table('db.t', {})",
            before[0][0]
        ))
        .unwrap();
    table.job.load().expect(0);
    table.prove("in version 2 again");
}

#[test]
fn a_timestamp_without_a_zone_takes_times_with_an_offset() {
    let mut table = Fixture::in_rest_catalog(INFERRED);
    table.ask(&json!(["define", [["n", "int"], ["ts", "timestamp"]], {}]));
    table.load_visits();
    assert_eq!(
        table.ask(&json!(["select", ["ts"]]))[1],
        json!(["2020-01-01 01:00:00"])
    );
}
