//! Keys that are deleted, and whose tombstones are compacted away, while a mirror is down.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord, Transaction};
use serde_json::{Value, json};
use test_support::{kafka, random_topic, wait_until};
use tokio::runtime::Runtime;

use super::clients::{COMPACTED, QUICK_COMPACTION, name};
use super::{MIRROR_CHECK, PATIENCE, Site, start};
use crate::{ends, write};

/// Returns the keys that a consumer ends up with, and their values.
fn state(site: &Site, topic: &str) -> BTreeMap<String, Value> {
    let mut values = site.last_values(topic);
    values.retain(|_, value| !value.is_null());
    values
}

fn reaches_state(target: &Site, source: &Site, topic: &str) {
    target.wait_for(|| target.run(&format!("cat {topic}")).status.success());
    target.wait_for(|| state(target, topic) == state(source, topic));
}

#[test]
fn a_key_that_was_deleted_during_an_outage_leaves_the_copy() {
    let (source, site, own) = (Site::new(1), Site::new(1), Site::new(1));
    let _brokers = [
        start(&source.file(1, QUICK_COMPACTION)),
        start(&site.file(1, "")),
    ];
    source.ok(&format!("topics create views {COMPACTED}"));
    source.send("views", 0..9);
    let own_mirror = format!(
        "[[mirror]]\nbrokers = {:?}\ntopics = ['views']\n",
        source.brokers
    );
    let start_mirrors = || [site.mirror(&source), start(&own.file(1, &own_mirror))];
    let mirrors = start_mirrors();
    for (target, mut mirror) in [&site, &own].into_iter().zip(mirrors) {
        reaches_state(target, &source, "views");
        mirror.terminate(PATIENCE).unwrap();
    }

    // One tombstone leaves a hole within a batch, and the other one between two batches.
    let value = |key| ProducerRecord::new(name("views"), "1").with_key(key);
    let tombstone = ProducerRecord::tombstone(name("views")).with_key("0");
    source.put([value("new"), tombstone, value("5")]);
    source.delete_without_trace("views", "1");
    assert_eq!(state(&source, "views").len(), 9);

    let _mirrors = start_mirrors();
    for target in [&site, &own] {
        reaches_state(target, &source, "views");
        target.ok(&format!(
            "mirror verify --source {}",
            source.brokers.concat()
        ));
    }
    site.shows(MIRROR_CHECK, "OK");
}

/// Begins a transaction that writes this record.
fn begin(runtime: &Runtime, site: &Site, record: ProducerRecord) -> Transaction {
    let begun = async {
        let client = Client::connect(ClientConfig::new(&site.brokers.concat())).await?;
        let transaction = client
            .transaction("app", PATIENCE, ProducerConfig::default())
            .await?;
        drop(transaction.producer().send(record).await?);
        transaction.producer().flush().await.map(|()| transaction)
    };
    runtime.block_on(begun).unwrap()
}

#[test]
fn a_transaction_whose_abort_marker_was_compacted_away_is_aborted_in_the_copy() {
    let (source, site) = (Site::new(1), Site::new(1));
    let _brokers = [
        start(&source.file(1, QUICK_COMPACTION)),
        start(&site.file(1, "")),
    ];
    source.ok(&format!("topics create views {COMPACTED}"));
    source.send("views", 0..3);
    let runtime = Runtime::new().unwrap();
    let tombstone = ProducerRecord::tombstone(name("views")).with_key("0");
    let transaction = begin(&runtime, &source, tombstone);
    let mut mirror = site.mirror(&source);
    site.shows("mirror status mirror.toml", "next offset 4");
    mirror.terminate(PATIENCE).unwrap();

    // Each deletion waits for two passes of compaction, which the transaction's records and its marker need too.
    runtime.block_on(transaction.abort()).unwrap();
    source.delete_without_trace("views", "1");
    source.delete_without_trace("views", "2");

    // The producer's next commit must not cover the aborted tombstone, and an aborted value must not hide a deletion.
    source.ok("topics config views --set min.compaction.lag.ms=600000");
    let value = |key| ProducerRecord::new(name("views"), "1").with_key(key);
    runtime
        .block_on(begin(&runtime, &source, value("later")).commit())
        .unwrap();
    runtime
        .block_on(begin(&runtime, &source, value("1")).abort())
        .unwrap();
    let _mirror = site.mirror(&source);
    reaches_state(&site, &source, "views");
    assert_eq!(
        Vec::from_iter(state(&site, "views").into_keys()),
        ["0", "filler", "later"]
    );
}

#[test]
#[ignore = "further cases: tests/long further"]
#[expect(clippy::disallowed_methods, reason = "no runtime runs here")]
fn long_further_a_mirror_that_was_frozen_does_not_trust_its_last_answer() {
    let (source, site) = (Site::new(1), Site::new(1));
    let _brokers = [
        start(&source.file(1, QUICK_COMPACTION)),
        start(&site.file(1, "")),
    ];
    let settings = COMPACTED.replace("retention.ms=1", "retention.ms=5000");
    source.ok(&format!("topics create views {settings}"));
    source.send("views", 0..3);
    let mirror = site.mirror(&source);
    reaches_state(&site, &source, "views");

    // The source answers the waiting fetch, with nothing new, before the key is deleted.
    mirror.pause().unwrap();
    std::thread::sleep(Duration::from_secs(1));
    source.delete_without_trace("views", "0");
    mirror.resume().unwrap();
    reaches_state(&site, &source, "views");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_copy_in_apache_kafka_stops_for_a_missed_tombstone_but_not_for_compaction_alone() {
    let (source, apache) = (Site::new(1), Site::at(kafka().bootstrap()));
    let _broker = start(&source.file(1, QUICK_COMPACTION));
    let topic = random_topic("users");
    source.ok(&format!("topics create {topic} {COMPACTED}"));
    source.send(&topic, 0..5);
    let file = apache.mirror_of_views(&source, "");
    let file = file.replace("'views'", &format!("'{topic}'"));
    let catch_up = || {
        let mut mirror = apache.start_mirror("mirror", &file);
        reaches_state(&apache, &source, &topic);
        mirror.terminate(PATIENCE).unwrap();
    };
    catch_up();
    source.delete_without_trace(&topic, "never stored");
    catch_up();

    source.delete_without_trace(&topic, "0");
    let _mirror = apache.start_mirror("mirror", &file);
    apache.shows(MIRROR_CHECK, "keys that the source lacks, at least 1");

    apache.ok(&format!("topics delete {topic}"));
    reaches_state(&apache, &source, &topic);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_thousands_of_deletes_in_transactions_of_apache_kafka_reach_a_mirror_that_is_killed()
{
    let (source, site) = (Site::at(kafka().bootstrap()), Site::new(1));
    let _broker = start(&site.file(1, ""));
    let topic = random_topic("users");
    source.ok(&format!("topics create {topic} {COMPACTED}"));
    let transaction = |keys: Range<usize>, is_deleted: fn(usize) -> bool, last_line: &str| {
        let line = |key| {
            let value = (!is_deleted(key)).then(|| format!("{key:0100}"));
            json!({"key": format!("k{key}"), "value": value}).to_string() + "\n"
        };
        write(
            source.dir.path(),
            "lines",
            String::from_iter(keys.map(line)) + last_line,
        );
        source.run(&format!(
            "produce {topic} --format records --transactional --file lines"
        ))
    };
    ends(&transaction(0..9_000, |_| false, ""), 0, &[]);
    ends(&transaction(0..9_000, |_| true, "aborted"), 65, &[]);
    let file = site.mirror_of_views(&source, "max_bytes_per_second = '200KiB'");
    let file = file.replace("'views'", &format!("'{topic}'"));
    let mut mirror = site.start_mirror("mirror", &file);
    source.send(&topic, 0..1);
    reaches_state(&site, &source, &topic);
    mirror.terminate(PATIENCE).unwrap();

    // Kafka keeps the batches that lose every other record, and drops the batches that lose all.
    ends(&transaction(0..6_000, |key| key % 2 == 0, ""), 0, &[]);
    ends(&transaction(6_000..8_000, |_| true, ""), 0, &[]);
    let cleaned = wait_until(4 * PATIENCE, || {
        source.send(&topic, 0..1);
        !source.last_values(&topic).values().any(Value::is_null)
    });
    cleaned.unwrap();
    assert_eq!(state(&source, &topic).len(), 4_001);

    let mut mirror = site.start_mirror("mirror", &file);
    site.wait_for(|| state(&site, &topic).len() < 9_001);
    mirror.kill().unwrap();
    let _mirror = site.start_mirror("mirror", &file);
    reaches_state(&site, &source, &topic);
    site.ok(&format!(
        "mirror verify --source {}",
        source.brokers.concat()
    ));
}
