//! The features of `PostgreSQL` in `postgresql_tables.txt`, and a few of their events without a database.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use test_support::Postgres;
use test_support::jars::DEBEZIUM;

use super::recording::Recording;
use super::{Database, PROGRESS, Replication, SIGNALS, insert};
use crate::formats::envelopes::postgres_connector;
use crate::formats::json_lines;
use crate::harness::{Job, OurBroker, assert_has, assert_success, logferry};
use crate::tables::clients::pyiceberg;

/// `LOGFERRY_TEST_REWRITE=1 tests/long database_postgresql` writes it.
const RECORDING: Recording = Recording("postgresql.txt.gz");
const INFINITE: [&str; 2] = ["json.public.endless", "json.public.endless_keys"];
/// The last two contradict nothing.
const CONTRADICTING: [&str; 4] = [
    "json.public.deferrable_shifted",
    "json.public.other_identity",
    "json.public.outbox",
    "json.public.zero_keys",
];
/// Tables that need a setting, and others that resemble them.
const SURVEYED: [&str; 11] = [
    "json.public.partitioned",
    "json.public.low",
    "json.public.high",
    "json.public.generated",
    "json.public.dropped_defaults",
    "json.public.null_defaults",
    "json.public.required_defaults",
    "json.public.added_columns",
    "json.public.dropped_columns",
    "schemaless.public.decimals",
    "schemaless.public.uuids",
];

/// A line of `postgresql_tables.txt`.
struct Table {
    name: &'static str,
    /// A part of what `status` or `check` must say, unless the table equals its source.
    report: Option<&'static str>,
    creation: String,
    changes: String,
}

impl Table {
    fn all() -> Vec<Self> {
        let lines = include_str!("postgresql_tables.txt").lines();
        lines
            .filter(|line| !line.starts_with('#'))
            .map(Self::parse)
            .collect()
    }

    fn parse(line: &'static str) -> Self {
        let parts = Vec::from_iter(line.split(" | "));
        let (creation, value) = match parts[2].split_once(" = ") {
            Some((kind, value)) => (
                format!(
                    "create table @ (id int primary key, b text, a {kind}); \
                     insert into @ values (1, 'a', {value}), (2, 'b', {value}), (3, 'c', {value})"
                ),
                value,
            ),
            None => (parts[2].to_owned(), "null"),
        };
        let usual = format!(
            "insert into @ values (4, 'd', {value}); update @ set b = 'w' where id = 1; delete from @ where id = 3"
        );
        Self {
            name: parts[0],
            report: Some(parts[1]).filter(|report| *report != "-"),
            creation: creation.replace('@', parts[0]),
            changes: parts.get(3).unwrap_or(&&*usual).replace('@', parts[0]),
        }
    }
}

/// Returns what `check` says about the connector, by topic.
fn connector_warnings(job: &Job) -> BTreeMap<String, String> {
    let printed = job.prints("check", &["--json"]);
    let mut warnings = BTreeMap::<String, String>::new();
    for finding in serde_json::Deserializer::from_str(&printed).into_iter::<Value>() {
        let finding = finding.unwrap();
        if finding["check"] == "connector" {
            let (topic, text) = finding["text"].as_str().unwrap().split_once(": ").unwrap();
            *warnings.entry(topic.to_owned()).or_default() += text;
        }
    }
    warnings
}

#[test]
#[ignore = "One job loads a whole PostgreSQL database. Each table with a special feature equals its source or is \
            reported. Run: tests/long database_postgresql"]
fn long_database_postgresql_features_are_copied_or_reported() {
    let (server, tables) = (Postgres::start().unwrap(), Table::all());
    let mut database = Database {
        client: Database::client("postgresql", server.port()),
        schema: "public",
        insert,
    };
    for table in &tables {
        database.run(&table.creation);
    }
    for table in [PROGRESS, SIGNALS] {
        database.run(&format!(
            "create table {table} (id text primary key, type text, data text)"
        ));
    }

    let settings = postgres_connector(server.port());
    let formats = ["json", "avro", "schemaless"];
    let mut own = Replication::start(database, DEBEZIUM, &settings, &formats);
    for table in &tables {
        own.database.run(&table.changes);
    }
    own.catch_up();
    let recorded = [&INFINITE[..], &CONTRADICTING, &SURVEYED].concat();
    RECORDING.rewrite(&own.world.broker, &recorded);

    // Without schemas, the manual promises no types.
    let mut faults = Vec::new();
    for (format, job) in own.jobs.iter().take(2) {
        job.load().expect(76);
        let status = job.command("status").arg("--max-age=1h").output().unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        let warnings = connector_warnings(job);

        let mut outcomes = BTreeMap::<_, usize>::new();
        for Table { name, report, .. } in &tables {
            let topic = format!("{format}.public.{name}");
            let location = format!("{}/{topic}/_current", job.dataset);
            let difference = own.database.client.ask(&json!(["compare", name, location]));
            let problem = status
                .lines()
                .find(|line| line.contains(&format!("/{topic}:")));
            let told = problem.or_else(|| warnings.get(&topic).map(String::as_str));

            let outcome = match (difference.is_null(), told) {
                (true, None) => "equal",
                (true, Some(_)) => "false alarm",
                (false, None) => "silently different",
                (false, Some(_)) if problem.is_some() => "reported by status",
                (false, Some(_)) => "reported by check",
            };
            *outcomes.entry(outcome).or_default() += 1;
            let is_expected = match (report, told) {
                (Some(report), Some(told)) => !difference.is_null() && told.contains(report),
                _ => report.is_none() && outcome == "equal",
            };
            if !is_expected {
                faults.push(format!("{topic}: {outcome}: {told:?}, {difference}"));
            }
        }
        eprintln!("{format}: {} tables: {outcomes:?}", tables.len());
        job.run("verify", &[]).expect(76);
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn infinite_times_become_times_that_every_reader_takes() {
    let broker = OurBroker::start();
    RECORDING.replay(&broker, &INFINITE[..1]);
    let job = Job::from_init(&broker.address, INFINITE[0], &["--current"]);
    job.load().expect(0);
    job.prints("status", &["--max-age=1h"]);

    let location = format!("{}/_current", job.dataset);
    let expected = ["9999-12-30", "0001-01-02"].map(|day| {
        let clock = format!("{day} 00:00:00");
        json!([day, clock, format!("{clock}+00:00")])
    });
    assert_eq!(
        pyiceberg(&json!([
            "",
            location,
            "select",
            ["day", "clock", "instant"]
        ])),
        json!(expected)
    );

    let program = "
import sys, duckdb
for zone in ['Pacific/Kiritimati', 'Etc/GMT+12']:
    duckdb.sql(f\"set timezone = '{zone}'\")
    rows = duckdb.sql(f\"select day, clock, instant from '{sys.argv[1]}/data/**/*.parquet' order by id\").fetchall()
    print([time.year for row in rows for time in row])";
    assert_eq!(
        test_support::python().run(program, &[&location]).unwrap(),
        "[9999, 9999, 9999, 1, 1, 1]\n".repeat(2)
    );

    let query = "select *, day > now() and clock > now() and instant > now() is_late, \
                 day = clock and now() not between day and instant is_alike from job_current order by id";
    for zone in ["UTC", "Pacific/Kiritimati", "Etc/GMT+12"] {
        let rows = json_lines(&mut job.sql(&["--time-zone", zone], query));
        assert_eq!(
            [0, 1].map(|at| json!([rows[at]["day"], rows[at]["is_late"], rows[at]["is_alike"]])),
            [
                json!(["9999-12-30", true, true]),
                json!(["0001-01-02", false, true])
            ]
        );
    }
}

#[test]
fn a_key_may_have_an_infinite_date_beside_others() {
    let (broker, topic) = (OurBroker::start(), INFINITE[1]);
    let (read, changes): (Vec<_>, Vec<_>) =
        (RECORDING.events(topic).into_iter()).partition(|line| line.contains(r#""op":"r""#));
    broker.create_topic(topic, 1, &[]);
    broker.add_keyed_to(topic, 0, &read);
    let job = Job::from_init(&broker.address, topic, &["--current"]);
    job.load().expect(0);
    broker.add_keyed_to(topic, 0, &changes);
    job.load().expect(0);

    let endless = changes
        .iter()
        .find(|line| line.contains(r#""b":"c""#))
        .unwrap();
    let more = (10..400).map(|id| endless.replace(r#""id":1,"#, &format!(r#""id":{id},"#)));
    broker.add_keyed_to(topic, 0, &Vec::from_iter(more));
    job.load().expect(0);
    job.prints("status", &["--max-age=1h"]);
    assert_eq!(job.verify()["current"]["rows"], 393);
}

#[test]
fn a_deferrable_key_and_a_delete_without_its_key_are_reported() {
    let broker = OurBroker::start();
    let topics = &CONTRADICTING;
    RECORDING.replay(&broker, topics);
    let job = Job::from_init(&broker.address, "json.*", &["--current"]);
    job.load().expect(76);

    let status = job.command("status").arg("--max-age=1h").output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    let problem = |topic: &str| {
        status
            .lines()
            .find(|line| line.contains(&format!("{topic}:")))
    };
    assert_has(problem(topics[0]).unwrap(), "`message.key.columns`");
    assert_has(problem(topics[1]).unwrap(), "`replica identity full`");
    assert_eq!([problem(topics[2]), problem(topics[3])], [None, None]);
}

#[test]
fn init_and_check_name_the_connectors_setting_for_what_the_events_lack() {
    let broker = OurBroker::start();
    RECORDING.replay(&broker, &SURVEYED);
    let expected = [
        ("json.public.dropped_defaults", "blocking snapshot"),
        ("json.public.generated", "`column.exclude.list`"),
        ("json.public.null_defaults", "ignore.default.for.nullables"),
        ("json.public.partitioned", "publish.via.partition.root"),
        ("schemaless.public.decimals", "decimal.handling.mode"),
    ];

    let job = Job::from_init(&broker.address, "*.public.*", &["--current"]);
    let warnings = connector_warnings(&job);
    assert_eq!(
        Vec::from_iter(warnings.keys()),
        expected.map(|(topic, _)| topic)
    );
    for (topic, setting) in expected {
        assert_has(&warnings[topic], setting);
    }

    for (topics, expected) in [
        ("*.public.*", &expected[..]),
        (expected[4].0, &expected[4..]),
    ] {
        let arguments = ["init", topics, "--current", "-o-", "-b", &broker.address];
        let output = logferry().args(arguments).output().unwrap();
        assert_success(&output);
        for (topic, _) in expected {
            assert_has(&String::from_utf8_lossy(&output.stderr), &warnings[*topic]);
        }
    }
}
