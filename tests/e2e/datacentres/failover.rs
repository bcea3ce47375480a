//! The loss of a datacentre and the way back, with the manual's commands.

use std::time::Duration;

use broker_client::{ProducerConfig, ProducerRecord};
use tokio::runtime::Runtime;

use super::*;
use crate::mirror::groups::{commit, offsets};
use crate::mirror::{connect, end_of};

#[test]
#[expect(
    clippy::too_many_lines,
    reason = "it follows the manual from top to bottom"
)]
fn the_drill_of_the_manual_loses_and_doubles_no_committed_record() {
    let (mut live, offline, runtime) = (
        OurBroker::start(),
        OurBroker::start(),
        Runtime::new().unwrap(),
    );
    let (dc1, copy) = (&live.address.clone(), &offline.address);
    let addresses = [("dc1:9092", &**dc1), ("offline:9092", copy)];
    let [promote, recover, delete, swap] = blocks_of("reference/datacentres", "sh", &addresses)
        .try_into()
        .unwrap();
    live.create_topic("orders", 2, &[]);
    fill(dc1, "orders", 0..10);
    commit(dc1, "billing", "orders", &[(0, 7)]);
    let job = Job::new(dc1, "*orders", "");
    job.load().expect(0);

    // The copy gets half a transaction, and records after its start.
    let client = runtime.block_on(connect(dc1));
    let transaction =
        client.transaction("drill", Duration::from_secs(600), ProducerConfig::default());
    let transaction = runtime.block_on(transaction).unwrap();
    let send = async |from, to| {
        for event in events(from, to, 100) {
            let record = ProducerRecord::new("orders".parse().unwrap(), event).with_partition(0);
            transaction
                .producer()
                .send(record)
                .await
                .unwrap()
                .await
                .unwrap();
        }
    };
    runtime.block_on(send(10, 15));
    fill(dc1, "orders", 15..20);
    let mut mirror = Process::of(&(renaming(dc1, copy, "dc1.{topic}") + "sync_groups = ['*']"));
    wait_for(&offline, "dc1.orders", 0, 20);
    wait_until(PATIENCE, || offsets(copy, "billing", "dc1.orders")[0] == 7).unwrap();
    mirror.kill();
    runtime.block_on(send(20, 25));
    fill(dc1, "orders", 25..30);

    let promoted = run(&promote);
    assert_has(
        &promoted,
        "copied up to offset 20, the source may have more; recover from offset 10",
    );
    let early = logferry()
        .args(recover.split_whitespace().skip(1))
        .output()
        .unwrap();
    Loaded::from(early)
        .expect(69)
        .says(&["open transaction from offset 10"]);
    runtime.block_on(transaction.commit()).unwrap();
    live.kill();
    fill(copy, "dc1.orders", 30..40);
    job.edit(dc1, copy);
    assert_eq!(job.load().expect(0).rows(), 15);

    live.start_again();
    wait_for(&live, "orders", 0, 31);
    let printed = promoted
        .lines()
        .find_map(|line| line.split_once("is back: "))
        .unwrap()
        .1
        .replace("BROKERS", dc1);
    assert_has(
        &run(&format!("{printed} --dry-run")),
        "dc1.orders-0: would recover 15 records",
    );
    assert_has(&run(&recover), "dc1.orders-0: recovered 15 records");
    assert_has(&run(&printed), "dc1.orders-0: recovered 0 records");
    let end = end_of(copy, "dc1.orders", 0);
    commit(copy, "billing", "dc1.orders", &[(0, end)]);

    run(&delete);
    let back = Process::of(&blocks_of("reference/datacentres", "toml", &addresses)[2]);
    wait_for(&live, "orders", 0, end);
    wait_until(PATIENCE, || offsets(dc1, "billing", "orders")[0] == end).unwrap();
    drop(back);
    run(&swap);
    fill(dc1, "orders", 40..50);
    mirror.start_again();
    wait_for(&offline, "dc1.orders", 0, end + 10);
    run(&format!(
        "logferry mirror verify --brokers {copy} --source {dc1}"
    ));
    job.edit(copy, dc1);
    job.load().expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..50));
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_promoting_a_paused_copy_says_what_is_missing() {
    let (dc1, offline) = (OurBroker::start(), OurBroker::start());
    dc1.create_topic("t", 2, &[]);
    fill(&dc1.address, "t", 0..10);
    let admin = format!(
        "[admin]\nlisten = '127.0.0.1:{}'",
        test_support::free_ports(1).unwrap()[0]
    );
    let mirror = Process::of(&(renaming(&dc1.address, &offline.address, "dc1.{topic}") + &admin));
    wait_for(&offline, "dc1.t", 0, 10);
    run(&format!(
        "logferry mirror pause dc1.t --brokers {}",
        offline.address
    ));
    wait_for_log(&mirror, "skipping a paused");
    fill(&dc1.address, "t", 10..5010);
    let shows = |words| {
        wait_until(PATIENCE, || {
            run(&format!(
                "logferry mirror status {}",
                mirror.file().display()
            ))
            .contains(words)
        })
        .unwrap();
    };
    shows("dc1.t-0 paused, 5000 records behind");
    wait_until(PATIENCE, || {
        offsets(&offline.address, "logferry-mirror", "dc1.t")[0] == 0
    })
    .unwrap();
    let promoted = run(&format!(
        "logferry mirror promote dc1.t --brokers {}",
        offline.address
    ));
    assert_has(
        &promoted,
        "copied up to offset 10, the source had at least 5000 offsets more",
    );
    shows("dc1.t-0 promoted, offsets 10..5010 of the source were not copied");
}

#[test]
fn a_record_that_the_copy_refused_is_recovered_by_the_next_attempt() {
    let (live, offline) = (OurBroker::holding(&events(0, 1, 100)), OurBroker::start());
    let (dc1, copy) = (&live.address, &offline.address);
    let mirror = Process::of(&renaming(dc1, copy, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 1);
    drop(mirror);
    let noise =
        Vec::from_iter((0..4000_u64).map(|n| (n * n * 7919 % 1_000_003).to_string())).concat();
    live.add(&[
        r#"{"n":1}"#,
        &format!(r#"{{"n":2,"noise":"{noise}"}}"#),
        r#"{"n":3}"#,
    ]);
    let limit = |bytes| {
        run(&format!(
            "logferry topics config dc1.t --brokers {copy} --set max.message.bytes={bytes}"
        ))
    };
    run(&format!("logferry mirror promote dc1.t --brokers {copy}"));
    let recover = format!("logferry mirror recover dc1.t --brokers {copy} --source {dc1}");
    limit(1000);
    assert!(
        !logferry()
            .args(recover.split(' ').skip(1))
            .output()
            .unwrap()
            .status
            .success()
    );
    limit(1_000_000);
    run(&recover);
    let job = Job::smallest(copy, "dc1.t");
    job.load().expect(0);
    assert_eq!(loaded(&job), [0, 1, 2, 3]);
}

#[test]
fn recoveries_in_any_order_and_after_retention_add_each_record_once() {
    let (live, offline) = (OurBroker::start(), OurBroker::start());
    let (dc1, copy) = (&live.address, &offline.address);
    live.create_topic("t", 1, &[]);
    fill(dc1, "t", 0..5);
    let mirror = Process::of(&renaming(dc1, copy, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 5);
    drop(mirror);
    fill(dc1, "t", 5..20);
    run(&format!("logferry mirror promote dc1.t --brokers {copy}"));
    fill(copy, "dc1.t", 20..23);
    let job = Job::new(copy, "dc1.t", "");
    job.load().expect(0);
    let recover = |source: &str, options: &str| {
        let line = format!("mirror recover dc1.t --brokers {copy} --source {source} {options}");
        Loaded::from(logferry().args(line.split_whitespace()).output().unwrap())
    };
    recover(copy, "").expect(2).says(&["is no copy"]);
    recover(dc1, "--from 3:5")
        .expect(2)
        .says(&["has no partition 3"]);
    for _ in 0..2 {
        assert_has(
            &recover(dc1, "--from 0:15").expect(0).stderr,
            "may lack records before offset 15",
        );
    }
    crate::audit::delete_records_of(copy, "dc1.t", 7);
    for options in ["", "--from 0:5"] {
        recover(dc1, options)
            .expect(66)
            .says(&["the copy has deleted", "--allow-duplicates"]);
    }
    recover(dc1, "--from 0:5 --allow-duplicates").expect(0);
    crate::audit::delete_records_of(dc1, "t", 18);
    recover(dc1, "--from 0:5")
        .expect(66)
        .says(&["the source has deleted offsets 5..18"]);
    recover(dc1, "").expect(0);
    job.load().expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..23));
}
