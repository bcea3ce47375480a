//! Tables in Iceberg's reference REST catalog and in Hive's Metastore, beside outages and other writers.

mod gateway;

use std::fs;

use serde_json::json;
use test_support::{Kdc, Metastore, MetastoreOptions, RestCatalog, rest_catalog};

use self::gateway::{Gateway, Misbehaviour};
use super::clients::LineClient;
use super::{Fixture, KEEP_ONE_SNAPSHOT};
use crate::harness::{asleep_at, assert_has, wake};

/// Hive 4 compares the metadata's location itself, and the tests' Metastore has no tables for locks.
const WITHOUT_LOCKS: &str = "properties = { 'engine.hive.lock-enabled' = 'false' }\n";

#[test]
fn paused_and_killed_commands_commit_once_to_a_rest_catalog() {
    paused_and_killed_commands_commit_once(Fixture::in_catalog(
        &rest_catalog().url(),
        "new.level.kills",
        "",
    ));
}

#[test]
fn an_expiry_hides_no_rollback_in_a_rest_catalog() {
    an_expiry_hides_no_rollback(&rest_catalog().url(), "db.expired");
}

/// Runs in the test of Hive tables, which has a Metastore.
pub(crate) fn a_table_lives_in_hive_4(metastore: &Metastore) {
    paused_and_killed_commands_commit_once(Fixture::in_catalog(
        &metastore.uri(),
        "default.iceberg",
        WITHOUT_LOCKS,
    ));
    super::current::follows_a_compacted_topic(&Fixture::in_catalog(
        &metastore.uri(),
        "default.changes",
        &[WITHOUT_LOCKS, super::current::CURRENT].concat(),
    ));
    let mut table = Fixture::in_catalog(&metastore.uri(), "nowhere.iceberg", "");
    table
        .add()
        .load()
        .expect(2)
        .says(&["no database `nowhere`"]);
}

fn paused_and_killed_commands_commit_once(mut table: Fixture) {
    table.load_runs(1);
    for step in ["table.before_commit", "table.committed"] {
        table.add();
        table.kill_at(step, "load", &[]);
        table.job.load().expect(0);
        let sleeper = asleep_at(table.add().load_command(&[]), step);
        table.load_runs(1);
        wake(sleeper).expect(0);
    }
    table.job.edit(
        "{name='name',",
        "{name='geo', type='struct<tags: map<string>>'}, {name='name',",
    );
    assert_has(&table.add().prints("check", &[]), "gets new columns");
    table.job.load().expect(0);
    assert_ne!(
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["deleted_files"],
        0
    );
    table.prove(&table.table[0]);
    assert_eq!(table.stored_files() as u64, table.records.div_ceil(9));
}

#[test]
fn a_table_whose_commits_are_refused_is_behind_in_every_presentation() {
    let gateway = Gateway::start(rest_catalog().address());
    let mut table = Fixture::in_catalog(&gateway.url(), &super::table_name(), "");
    table.job.edit("300ms", "1m");
    table.load_runs(1);
    gateway.set(Misbehaviour::AnswerCommits(403, "{}", u32::MAX));

    // The catalog would refuse a snapshot from the future, so the run is planned in the past.
    table.add().watch().at_hour(-3).load_shows(76, &[]);
    table.job.watch().shows(76, &["table-behind"]);

    gateway.set(Misbehaviour::LoseAnswers(0));
    table.job.watch().follow("load").expect(0);
    table.job.watch().shows(0, &[]);
}

#[test]
fn a_failing_catalog_delays_only_the_table() {
    let catalog = rest_catalog();
    let gateway = Gateway::start(catalog.address());
    let mut table = Fixture::in_catalog(&gateway.url(), "db.outages", "timeout = '2s'\n");
    table.table[0] = catalog.url();
    gateway.set(Misbehaviour::Close);
    table
        .add()
        .load()
        .expect(69)
        .says(&["cannot reach", "`iceberg.catalog`"]);
    gateway.set(Misbehaviour::LoseAnswers(1));
    table.job.load().expect(0);
    let faults = [
        (Misbehaviour::Close, "cannot reach"),
        (Misbehaviour::Hang, "no answer within"),
        (Misbehaviour::Answer(401, "{}"), "token"),
        (Misbehaviour::Answer(200, "<html>Sign in</html>"), "HTML"),
        (
            Misbehaviour::AnswerCommits(500, r#"{"error":{"message":"out of order"}}"#, 99),
            "out of order",
        ),
        (
            Misbehaviour::AnswerCommits(200, "<html>OK</html>", 99),
            "HTML",
        ),
    ];
    for (fault, message) in faults {
        gateway.set(fault);
        table
            .add()
            .load()
            .expect(76)
            .says(&["Iceberg table", message, "published runs are safe"]);
    }
    gateway.set(Misbehaviour::Close);
    assert_has(&table.job.prints("status", &[]), "cannot be used");
    table.run("verify", &[]).expect(69);
    table.job.edit(
        "{name='name',",
        "{name='more', type='int32'}, {name='name',",
    );
    table.add().load().expect(69);
    for fault in [
        Misbehaviour::AnswerCommits(409, "{}", 3),
        Misbehaviour::LoseAnswers(2),
    ] {
        gateway.set(fault);
        table.add().load().expect(0);
    }
    gateway.set(Misbehaviour::LoseAnswers(1));
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("after the outages");
}

#[test]
fn tokens_are_sent_and_fetched() {
    let catalog = rest_catalog();
    let gateway = Gateway::start(catalog.address());
    gateway.set(Misbehaviour::NeedToken);
    let mut table = Fixture::in_catalog(&gateway.url(), "db.tokens", "");
    table.table[0] = catalog.url();
    table.add().load().expect(69).says(&["401", "token"]);
    table.job.set("TOKEN", gateway::TOKEN);
    table
        .job
        .edit("[iceberg]", "[iceberg]\ntoken_env = 'TOKEN'");
    table.job.load().expect(0);
    table.job.set("SECRET", gateway::CLIENT_SECRET);
    let client = format!(
        "oauth = {{ token_url = '{}/token', client_id = 'loader', client_secret_env = 'SECRET' }}",
        gateway.url()
    );
    table.job.edit("token_env = 'TOKEN'", &client);
    table.load_runs(1);
    table.prove("with an OAuth client");
    assert_eq!(
        table.ask(&json!(["holding", table.job.dataset, gateway::TOKEN])),
        json!([])
    );
}

#[test]
fn others_compact_delete_alter_and_expire() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(2);
    let during = asleep_at(table.add().load_command(&[]), "table.before_commit");
    table.ask(&json!(["compact"]));
    table.ask(&json!(["rename", "name", "label"]));
    table.ask(&json!(["expire"]));
    wake(during).expect(0);
    table.load_runs(1);
    table.prove("after a compaction");
    assert_eq!(
        table.ask(&json!(["select", ["label"], "n = 23"])),
        json!([["event 23"]])
    );
    assert_eq!(
        table.query(&[], "select count(name) n from job"),
        "{\"n\":24}\n"
    );

    table.ask(&json!(["delete", "n = 3"]));
    table.ask(&json!(["append", {"n": 100, "label": "event 5"}]));
    table.ask(&json!(["tag", "audit"]));
    let erased = table
        .run(
            "erase",
            &["--field", "name", "--value", "event 5", "--execute"],
        )
        .expect(0)
        .json;
    assert_eq!(
        (&erased["rows"], &erased["table"]["refs"]),
        (&json!(2), &json!(["audit"]))
    );
    table.ask(&json!(["drop_column", "label"]));
    table.ask(&json!(["add_column", "name", false]));
    table.load_runs(1);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(
        table.ask(&json!(["select", ["n"], "name is not null"])),
        json!([])
    );
    // The tag's, the current one, and the empty one with which the sweep has fenced the lost commit above.
    assert_eq!(
        table.ask(&json!(["snapshots"])).as_array().unwrap().len(),
        3
    );
    let report = &table.job.verify()["table"];
    assert_eq!(
        [
            &report["rows"],
            &report["deleted_rows"],
            &report["erased_rows"]
        ],
        [28, 1, 1]
    );

    table.ask(&json!(["append", {"n": 0, "_topic": "t", "_kafka_partition": 0, "_offset": 0}]));
    assert_has(
        &table.job.verify_report().1["problems"].to_string(),
        "1 offsets are in the table twice",
    );
    table.ask(&json!(["add_column", "needed", true]));
    table
        .add()
        .load()
        .expect(2)
        .says(&["requires the column `needed`"]);
}

#[test]
fn others_roll_back_drop_and_recreate() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(3);
    let during = asleep_at(table.add().load_command(&[]), "table.before_commit");
    table.ask(&json!(["rollback", 0]));
    wake(during).expect(76).says(&["was rolled back"]);
    table
        .add()
        .load()
        .expect(2)
        .says(&["was rolled back", "--accept-table"]);
    assert_eq!(table.job.verify_report().0, 65);
    table.job.load_with(&["--accept-table"]).expect(0);
    assert_eq!(table.numbers(), Vec::from_iter((0..6).chain(18..30)));
    assert_eq!(table.job.verify()["table"]["deleted_rows"], 12);

    let during = asleep_at(table.add().load_command(&[]), "table.before_commit");
    table.ask(&json!(["drop"]));
    wake(during)
        .expect(76)
        .says(&["does not exist", "new dataset"]);
    table.ask(&json!(["create", {"n": "int64"}]));
    table
        .add()
        .load_with(&["--accept-table"])
        .expect(2)
        .says(&["replaced by another"]);
}

/// In a Metastore, pyiceberg writes the metadata itself, and clears the parent of a snapshot when that expires.
pub(super) fn an_expiry_hides_no_rollback(catalog: &str, name: &str) {
    let mut table = Fixture::in_catalog(catalog, name, "");
    table.load_runs(1);
    for step in [json!(["compact"]), json!(["expire"])] {
        table.ask(&step);
    }
    let loaded = table.add().load().expect(0);
    assert!(!loaded.stderr.contains("rollback"), "{}", loaded.stderr);

    for step in [
        json!(["rollback", 0]),
        json!(["compact"]),
        json!(["expire"]),
    ] {
        table.ask(&step);
    }
    table.job.load().expect(2).says(&["was rolled back"]);
    let accepted = table.job.load_with(&["--accept-table"]).expect(0);
    assert_has(&accepted.stderr, "`logferry rewind JOB --to 1`");
    table.run("rewind", &["--to", "1"]).expect(0);
    table.job.load().expect(0);
    table.prove("after the advice");

    let mut table = Fixture::in_catalog(catalog, &format!("{name}_unlogged"), "");
    table.load_runs(1);
    table.ask(&json!(["tag", "own"]));
    for step in ["compact", "expire", "shorten_metadata_log"] {
        table.ask(&json!([step]));
    }
    let warns = [(); 2].map(|()| {
        table
            .job
            .load()
            .expect(0)
            .stderr
            .contains("cannot check the table for a rollback")
    });
    assert_eq!(warns, [true, false]);
}

#[test]
fn an_existing_table_is_adopted_if_its_columns_fit() {
    let mut table = Fixture::in_rest_catalog("");
    table.ask(&json!(["create", {"own": "string", "name": "int64", "n": "int32"}]));
    table.ask(&json!(["append", {"own": "older"}]));
    table
        .add()
        .load()
        .expect(2)
        .says(&["`name` is long in the table", "another `name`"]);
    table.job.edit("name='name',", "name='text', field='name',");
    table.job.load().expect(0);
    assert_eq!(
        table.ask(&json!([
            "select",
            ["own", "text"],
            "n = 1 or own = 'older'"
        ])),
        json!([[null, "event 1"], ["older", null]])
    );
    assert_eq!(table.job.verify()["table"]["foreign_rows"], 1);

    fs::remove_dir_all(&table.job.dataset).unwrap();
    table
        .job
        .load()
        .expect(2)
        .says(&["belongs to another dataset"]);
}

#[test]
#[ignore = "Spark reads every type of a table under filters, imports files and deletes rows. Spark, ClickHouse and \
            polars read merged files. Run: tests/long table_spark"]
fn long_table_spark_deletes_rows_by_position() {
    let catalog = RestCatalog::start().unwrap();
    let mut table = Fixture::in_catalog(
        &catalog.url(),
        "db.t",
        "properties = { 'write.delete.mode' = 'merge-on-read' }\n",
    );
    let mut spark = LineClient::spark(&["type=rest".to_owned(), format!("uri={}", catalog.url())]);
    table.load_runs(4);
    let merge = asleep_at(table.command("maintain", &[]), "table.before_commit");
    spark.sql("delete from c.db.t where n in (1, 7)").unwrap();
    wake(merge).expect(0);
    table.run("maintain", &[]).expect(0);
    assert_eq!(
        spark.sql("select count(*), sum(record_count) from c.db.t.data_files"),
        Ok(json!([[3, 22]]))
    );
    spark.sql("delete from c.db.t where n = 0").unwrap();
    table
        .run("erase", &["--field", "n", "--value", "2", "--execute"])
        .expect(0);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(
        spark.sql("select count(*), sum(n) from c.db.t"),
        Ok(json!([[20, 266]]))
    );
    assert_eq!(
        table.query(&[], "select sum(n) n from job"),
        "{\"n\":266}\n"
    );
    let report = &table.job.verify()["table"];
    assert_eq!([&report["deleted_rows"], &report["erased_rows"]], [3, 1]);
    spark
        .sql("create or replace table c.db.t using iceberg as select * from c.db.t where n < 5")
        .unwrap();
    table
        .add()
        .load()
        .expect(2)
        .says(&["rolled back or replaced"]);
}

#[test]
#[ignore = "A table is kept in a Metastore with SASL. Run: tests/long table_kerberos"]
fn long_table_kerberos() {
    let kdc = Kdc::start().unwrap();
    let metastore = Metastore::start(&MetastoreOptions {
        kerberos: Some((&kdc, "privacy")),
        ..Default::default()
    })
    .unwrap();
    let mut table = Fixture::in_catalog(&metastore.uri(), "default.secure", WITHOUT_LOCKS);
    table
        .job
        .set("KRB5_CONFIG", kdc.krb5_conf().to_str().unwrap());
    table.job.set("KRB5CCNAME", "MEMORY:empty");
    table
        .add()
        .load()
        .expect(69)
        .says(&["set `iceberg.principal`"]);
    let login = format!(
        "[hadoop]\nkeytab = {:?}\n[iceberg]\nprincipal = 'hive/_HOST@LOGFERRY.TEST'",
        kdc.keytab("alice")
    );
    table.job.edit("[iceberg]", &login);
    table.job.load().expect(0);
    table.load_runs(1);
    assert_eq!(table.run("maintain", &[]).expect(0).json["merged_files"], 2);
    assert_eq!(table.job.verify()["table"]["rows"], 12);
}
