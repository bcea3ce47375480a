//! The envelopes of Debezium and Connect.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Postgres, Process};

use super::{between, client, initialised, java_program, job, json_lines};
use crate::avro::{Governed, REJECT, rejected};
use crate::harness::{Job, OurBroker, assert_has};

const TABLE: &str = "
create table items (id integer primary key, name text not null, stock integer, price numeric(12, 2), exact numeric,
  weight double precision, sold boolean, made date, seen timestamp, shipped timestamptz, details jsonb, tags text[]);
insert into items values
  (1, 'é \"one\"', 5, 12.30, 1.000000000000000000000000001, 0.1, true, '1969-12-31', '2026-02-03 04:05:06.789012',
   '2026-02-03 04:05:06.789012+02', '{\"a\": [1, null]}', '{x,y}'),
  (2, 'two', null, null, null, null, null, null, null, null, null, null),
  (3, 'three', 0, -0.01, -5, -1e300, false, '2026-01-01', '1900-01-01', '1900-01-01', '7', '{}')";

/// Statements, and the number of events that each causes. A tombstone follows each delete.
const CHANGES: [(&str, usize); 3] = [
    (
        "insert into items (id, name, price) values (4, 'four', 4), (5, 'five', 5);
         update items set stock = 6, exact = 123456789012345678901234567890123456789012.5 where id = 2;
         update items set stock = 7 where id = 2; delete from items where id = 4",
        6,
    ),
    (
        "alter table items add colour text; update items set colour = 'red' where id = 1; update items set id = 6 where id = 5",
        4,
    ),
    (
        "alter table items alter stock type bigint; insert into items (id, name, stock) values (4, 'again', 5000000000)",
        1,
    ),
];

/// The columns in the form in which both `PostgreSQL` and `DuckDB` print them.
const COMPARED: &str = "id, name, stock, price::text, exact::text, weight, sold, made::text, seen::text, \
     (shipped at time zone 'UTC')::text, details::text, tags, colour";

/// Returns the manual's query for the current state.
fn manuals_query() -> &'static str {
    let page = test_support::page("docs/guides/change-events.md");
    between(page, "```sql\n", "```")
}

fn current_state(job: &Job, columns: &str) -> Value {
    let program = "
import sys, json, duckdb
duckdb.sql('set enable_progress_bar = false')
duckdb.sql(f\"create view items as from read_parquet('{sys.argv[1]}/run=*/dt=*/*/*.parquet', union_by_name = true)\")
print(json.dumps(duckdb.sql(f'select {sys.argv[2]} from ({sys.argv[3]}) order by id').fetchall()))";
    let printed = test_support::python().run(program, &[&job.dataset, columns, manuals_query()]);
    serde_json::from_str(&printed.unwrap()).unwrap()
}

pub(super) const TOPICS: [&str; 3] = ["json", "avro", "schemaless"];

/// Returns the connector's settings, separated by spaces.
pub(super) fn postgres_connector(port: u16) -> String {
    format!(
        "connector.class=io.debezium.connector.postgresql.PostgresConnector plugin.name=pgoutput database.hostname=127.0.0.1 \
         database.port={port} database.user=postgres database.dbname=postgres signal.data.collection=public.signals"
    )
}

/// Debezium on the table `items`. It writes each event to all [`TOPICS`].
pub(super) struct Capture {
    engine: Process,
    pub(super) world: Governed,
    pub(super) database: Postgres,
    _classes: TempDir,
}

impl Capture {
    fn start(table: &str) -> Self {
        Self::with_partitions(table, 1)
    }

    pub(super) fn with_partitions(table: &str, partitions: i32) -> Self {
        let (world, database) = (Governed::start(), Postgres::start().unwrap());
        for topic in TOPICS {
            world.broker.create_topic(topic, partitions, &[]);
        }
        database
            .run(&format!(
                "create table signals (id text primary key, type text, data text); {table}"
            ))
            .unwrap();
        let (mut java, classes) = java_program("Capture");
        java.args([
            &world.broker.address,
            &world.url(),
            &TOPICS.join(","),
            "table.include.list=public.items",
        ])
        .args(postgres_connector(database.port()).split(' '));
        let engine = Process::start("debezium", &java, &classes.path().join("log")).unwrap();
        Self {
            engine,
            world,
            database,
            _classes: classes,
        }
    }

    pub(super) fn wait_for(&self, events: usize) {
        let has_sent = |engine: &Process| {
            Ok(engine
                .output()?
                .lines()
                .filter(|line| line.starts_with("sent items"))
                .count()
                == events)
        };
        self.engine
            .wait_ready(Duration::from_secs(180), has_sent)
            .unwrap();
    }

    fn job(&self, topic: &str) -> Job {
        let arguments = ["--registry", &self.world.url()];
        initialised(
            &self.world.broker,
            topic,
            if topic == "avro" { &arguments } else { &[] },
        )
    }
}

#[test]
fn the_manuals_query_over_debeziums_events_equals_the_table() {
    let capture = Capture::start(TABLE);
    let database = &capture.database;
    let mut events = 3;
    capture.wait_for(events);
    let jobs = TOPICS.map(|topic| capture.job(topic));
    for (statements, more) in CHANGES {
        for job in &jobs {
            job.load().expect(0);
        }
        database.run(statements).unwrap();
        events += more;
        capture.wait_for(events);
    }

    let table = |columns: &str| -> Value {
        let query = format!("select json_agg(json_build_array({columns}) order by id) from items");
        serde_json::from_str(&database.run(&query).unwrap()).unwrap()
    };
    for (job, topic) in jobs.iter().zip(TOPICS) {
        job.load().expect(0);
        // Without schemas, nothing tells decimals and times from text and numbers.
        let columns = if topic == "schemaless" {
            "id, name, stock, sold, tags"
        } else {
            COMPARED
        };
        assert_eq!(current_state(job, columns), table(columns), "{topic}");
        let ids = json_lines(&mut job.sql(
            &[],
            &format!(
                "select id from ({}) order by id",
                manuals_query().replace("items", "job")
            ),
        ));
        assert_eq!(
            ids,
            json!([{"id": 1}, {"id": 2}, {"id": 3}, {"id": 4}, {"id": 6}]),
            "{topic}"
        );
        let operations = job
            .select("_op")
            .to_string()
            .replace(['[', ']', '"', ','], "");
        assert_eq!(operations, "rrrccuududcc", "{topic}");
        assert_eq!(
            job.select("_source.lsn > 0 and _source_time > '2026-01-01'")[11],
            json!([true])
        );
        assert_eq!(job.rows(), 12);

        let selective = capture.job(topic);
        selective.edit(
            "[records]",
            "[privacy]\nexclude = ['name']\n[records]\nfilter = [{field = 'price', exists = true}]",
        );
        selective.load().expect(0);
        assert_eq!(
            current_state(&selective, "id"),
            json!([[1], [3], [6]]),
            "{topic}"
        );
        assert!(
            !selective
                .select("columns(*)::text")
                .to_string()
                .contains("five"),
            "{topic}"
        );
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_state_after_an_incremental_snapshot() {
    let capture = Capture::start(
        "create table items (id integer primary key, stock integer, body text, blob bytea, details jsonb, numbers int[],
           words text[], ids uuid[]);
         insert into items (id, stock) values (2, 0), (3, 0);
         insert into items select 1, 0, string_agg(word, ''), string_agg(word, '')::bytea, jsonb_agg(word),
           array_agg(hashtext(word)), array_agg(word), array_agg(word::uuid)
         from (select md5(n::text) as word from generate_series(1, 1000) n) words",
    );
    let change = |statements, events| {
        capture.database.run(statements).unwrap();
        capture.wait_for(events);
    };
    capture.wait_for(3);
    change(
        r#"insert into signals values ('s', 'execute-snapshot', '{"data-collections": ["public.items"]}')"#,
        6,
    );
    change(
        "update items set stock = 1 where id = 1; delete from items where id = 2",
        9,
    );
    let jobs = TOPICS.map(|topic| capture.job(topic));
    for job in &jobs {
        let loaded = job.load().expect(0);
        let query = format!(
            "select id, stock from ({}) order by id",
            manuals_query().replace("items", "job")
        );
        assert_eq!(
            json_lines(&mut job.sql(&[], &query)),
            json!([{"id": 1, "stock": 1}, {"id": 3, "stock": 0}])
        );
        assert_eq!(current_state(job, "id, stock"), json!([[1, 1], [3, 0]]));
        assert_eq!(job.select("_op, _source.lsn")[3], json!(["r", null]));
        let counts = ["blob", "body", "details", "ids", "numbers", "words"]
            .map(|name| (name, json!({"count": 1})));
        assert_eq!(
            loaded.manifest()["untaken"]["unavailable_values"],
            Value::from_iter(counts)
        );
        loaded.warns(&["replica identity full"]);
    }
    change(
        "alter table items replica identity full; update items set stock = 2 where id = 1",
        10,
    );
    for job in &jobs {
        assert!(!job.load().expect(0).stderr.contains("placeholders"));
    }
}

#[test]
fn a_first_run_of_an_incremental_snapshot_without_schemas_has_a_place_for_the_position() {
    let event = |lsn: Option<u64>| {
        let source =
            json!({"connector": "postgresql", "ts_ms": crate::harness::now_ms(), "lsn": lsn});
        [json!({"op": "r", "after": {"id": 1}, "source": source})]
    };
    let broker = OurBroker::holding(&event(None));
    let job = job(&broker, "envelope = 'debezium'");
    job.load().expect(0);
    broker.add(&event(Some(7)));
    job.load().expect(0);
    assert_eq!(job.select("_source.lsn"), json!([[null], [7]]));
}

#[test]
fn deletes_pass_a_filter_with_a_warning_until_the_job_decides() {
    let source = json!({"ts_ms": crate::harness::now_ms()});
    let delete = |id, country| json!({"op": "d", "before": {"id": id, "country": country}, "source": source});
    let broker = OurBroker::holding(&[delete(1, "de"), delete(2, "fr")]);
    for (key, ids) in [
        ("", json!([[1], [2]])),
        (", tests_deletes = false", json!([[1], [2]])),
        (", tests_deletes = true", json!([[1]])),
    ] {
        let job = job(
            &broker,
            &format!("envelope = 'debezium'\nfilter = [{{field = 'country', is = ['de']{key}}}]"),
        );
        let warns = job.load().expect(0).stderr.contains("all deletes pass");
        assert_eq!((job.select("id"), warns), (ids, key.is_empty()));
    }
}

fn connect_record(payload: &Value) -> Value {
    let price = json!({"field": "price", "type": "bytes", "optional": true,
        "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}});
    let day =
        json!({"field": "day", "type": "int32", "name": "org.apache.kafka.connect.data.Date"});
    json!({"schema": {"type": "struct", "fields": [price, day]}, "payload": payload})
}

#[test]
fn connects_schema_gives_the_types_and_a_payload_that_contradicts_it_is_set_aside() {
    let payloads = [
        json!({"price": "BM4=", "day": 1}),
        json!({"price": null, "day": "monday"}),
        json!({"price": 1.5, "day": 0}),
    ];
    let broker = OurBroker::holding(&payloads.each_ref().map(connect_record)[..1]);
    let written = initialised(&broker, "t", &[]);
    assert_has(
        &fs::read_to_string(&written.file).unwrap(),
        "envelope = \"connect\"",
    );
    let total = json_lines(&mut client(&broker, &["sql", "select day from t"]));
    assert_eq!(total, json!([{"day": "1970-01-02"}]));

    broker.add(&payloads.each_ref().map(connect_record)[1..]);
    let job = job(&broker, &format!("envelope = 'connect'\n{REJECT}"));
    job.load().expect(0);
    assert_eq!(
        job.select("price, day"),
        json!([["12.30", "1970-01-02"], ["1.50", "1970-01-01"]])
    );
    assert_has(&rejected(&job)[0].1, "day");
}
