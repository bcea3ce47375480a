//! The tables of `tables.txt` in `MariaDB` and `PostgreSQL`, and a few of their events without a database.

use std::path::Path;

use serde_json::json;
use test_support::jars::{DEBEZIUM, DEBEZIUM_MARIADB, Jars};
use test_support::{DatabaseServer, Postgres};

use super::recording::Recording;
use super::{Database, PROGRESS, Replication, SIGNALS, follow, insert};
use crate::formats::envelopes::postgres_connector;
use crate::harness::{Job, OurBroker};
use crate::tables::clients::pyiceberg;

/// `LOGFERRY_TEST_REWRITE=1 tests/long database_mariadb` writes it.
const CAPTURE: Recording = Recording("mariadb.txt.gz");
const CAPTURED: [&str; 6] = [
    "transaction",
    "test.keyless",
    "test.date_datetime",
    "test.key_varchar",
    "test.rename_column",
    "test.late",
];

#[derive(Clone, Copy)]
enum Dialect {
    MariaDb,
    Postgres,
}

impl Dialect {
    fn choose<'a>(self, mut spellings: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        match self {
            Self::MariaDb => spellings.next(),
            Self::Postgres => spellings.last(),
        }
    }
}

fn create(name: &str, columns: &str, value: &str) -> String {
    format!(
        "create table {name} (id int, b varchar(9), a {columns}); insert into {name} values (1, 'a', {value}), (2, 'b', {value}), (3, 'c', {value})"
    )
}

fn replicate(mut database: Database, dialect: Dialect, jars: Jars, settings: &str) -> Replication {
    let lines = include_str!("tables.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    let tables = Vec::from_iter(lines.map(|line| Vec::from_iter(line.split(" | "))));
    for table in &tables {
        database.run(&create(
            table[0],
            dialect.choose(table[1].split(" / ")).unwrap(),
            table[2],
        ));
    }
    database.run(&create("keyless", "int", "5"));
    for table in [PROGRESS, SIGNALS] {
        database.run(&format!(
            "create table {table} (id varchar(64) primary key, type text, data text)"
        ));
    }
    let mut own = Replication::start(
        database,
        jars,
        &format!("{settings} provide.transaction.metadata=true"),
        &["json", "avro", "flat"],
    );

    for table in &tables {
        let name = table[0];
        // One run thus has events from before and after the change.
        own.database
            .run(&format!("insert into {name} values (4, 'd', {})", table[2]));
    }
    // The connector for PostgreSQL asks the database for a table's key and defaults, as they are when it reads an event.
    own.catch_up();
    for table in &tables {
        let change = dialect
            .choose(table[3..].iter().copied())
            .unwrap_or("select 1");
        own.database.run(
            &format!("{change}; update T set b = 'w' where id = '1'; delete from T where id = '3'")
                .replace('T', table[0]),
        );
    }
    own.database
        .run(&create("late", "int, primary key (id)", "5"));
    own.snapshot(&["missed_delete".to_owned()].into());

    let failing = own.settle(&Vec::from_iter(
        tables.iter().map(|table| table[0]).chain(["late"]),
    ));
    assert_eq!(
        Vec::from_iter(failing),
        [
            "add_again",
            "add_default",
            "add_required",
            "coarser_scale",
            "datetime_date",
            "key_added",
            "key_longer",
            "key_shorter",
            "missed_delete",
            "rename_column",
            "text_bytes"
        ]
    );
    own
}

#[test]
#[ignore = "takes minutes: tests/long database_postgresql"]
fn long_database_postgresql() {
    let server = Postgres::start().unwrap();
    let database = Database {
        client: Database::client("postgresql", server.port()),
        schema: "public",
        insert,
    };
    replicate(
        database,
        Dialect::Postgres,
        DEBEZIUM,
        &postgres_connector(server.port()),
    );
}

#[test]
#[ignore = "One job loads a whole MariaDB database whose tables are altered. It needs `tests/packages --long`. \
            Run: tests/long database_mariadb"]
fn long_database_mariadb() {
    let server = DatabaseServer::mariadb().unwrap();
    let database = Database {
        client: Database::client("mariadb", server.port()),
        schema: "test",
        insert,
    };
    let settings = format!(
        "connector.class=io.debezium.connector.mariadb.MariaDbConnector database.hostname=127.0.0.1 database.port={} \
         database.user=root database.password= database.server.id=2 database.include.list=test signal.data.collection=test.{SIGNALS} \
         schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
        server.port()
    );
    let own = replicate(database, Dialect::MariaDb, DEBEZIUM_MARIADB, &settings);
    CAPTURE.rewrite(
        &own.world.broker,
        &CAPTURED.map(|name| format!("json.{name}")),
    );
}

#[test]
fn one_job_follows_a_capture_of_mariadb() {
    let broker = OurBroker::start();
    let replay = |of_snapshot: bool| {
        for topic in CAPTURED.map(|name| format!("json.{name}")) {
            let own = CAPTURE.events(&topic).into_iter();
            let (read, changed): (Vec<_>, Vec<_>) =
                own.partition(|line| line.contains(r#""op":"r""#));
            if of_snapshot != read.is_empty() {
                broker.create_topic(&topic, 1, &[]);
            }
            let lines = if of_snapshot { read } else { changed };
            if !lines.is_empty() {
                broker.add_keyed_to(&topic, 0, &lines);
            }
        }
    };
    replay(true);
    let job = Job::from_init(&broker.address, "json.*", &["--current"]);
    job.load().expect(0);
    replay(false);
    job.load().expect(76);
    let status = job.command("status").arg("--max-age=1h").output().unwrap();
    assert!(follow(&job, &String::from_utf8(status.stdout).unwrap()));
    job.load().expect(0);

    let location = |table| format!("{}/json.test.{table}/_current", job.dataset);
    let column = |table, name| pyiceberg(&json!(["", location(table), "select", [name]]));
    assert_eq!(
        column("date_datetime", "a"),
        json!(vec![["2026-02-03 00:00:00"]; 3])
    );
    assert_eq!(column("key_varchar", "id"), json!([["2"], ["4"], ["1"]]));
    assert_eq!(column("rename_column", "c"), json!([[5], [5], [5]]));
    assert_eq!(column("late", "id"), json!([[1], [2], [3]]));
    assert!(!Path::new(&location("keyless")).try_exists().unwrap());

    job.edit(
        "[current]",
        "[overrides.'json.test.keyless'.current]\nkey = ['b']\n[current]",
    );
    job.load().expect(0);
    assert_eq!(column("keyless", "a"), json!([[5], [5], [5]]));
    job.prints("verify", &[]);
}
