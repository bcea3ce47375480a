//! Follows the documented procedure for the loss of a datacentre.

use std::fs;

use broker_client::protocol::ids::TopicName;
use tempfile::TempDir;
use test_support::wait_until;

use crate::harness::{OurBroker, assert_success, events, logferry};
use crate::mirror::groups::commit;
use crate::mirror::process::Process;
use crate::mirror::{PATIENCE, block_on, connect, wait_for};

const GROUP: &str = "readers";

fn committed(brokers: &str, topic: &TopicName) -> Option<i64> {
    let committed = block_on(async {
        let client = connect(brokers).await;
        client.committed_offsets(GROUP, topic, &[0]).await
    });
    committed.ok()?.remove(&0).flatten()
}

fn said(arguments: &[&str]) -> String {
    let output = logferry().args(arguments).output().unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

fn refused(arguments: &[&str], why: &str) {
    let output = logferry().args(arguments).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && message.contains(why),
        "{message}"
    );
}

/// Fails back: mirrors the topic to the restored datacentre, promotes it there, and mirrors it here again.
fn go_back(lost: &mut OurBroker, copy: &OurBroker, lines: &[String]) {
    let brokers = copy.address.as_str();
    lost.start_again();
    said(&["topics", "delete", "orders", "--brokers", &lost.address]);
    lost.kill();
    let back = format!("[{{brokers=[{brokers:?}], topics=[\"orders\"]}}]");
    lost.start_again_with(&[("LOGFERRY__MIRROR", &back)]);
    wait_for(lost, "orders", 0, 300);
    let demote = [
        "mirror",
        "demote",
        "orders",
        "--brokers",
        brokers,
        "--source",
        &lost.address,
    ];
    refused(&demote, "orders is itself a copy at the source");
    said(&["mirror", "promote", "orders", "--brokers", &lost.address]);
    lost.produce("orders", 0, &lines[300..]);
    said(&demote);
    wait_for(copy, "orders", 0, 400);
    said(&[
        "mirror",
        "verify",
        "--brokers",
        brokers,
        "--source",
        &lost.address,
    ]);
    for side in [brokers, &lost.address] {
        let all = said(&["cat", "orders", "--brokers", side]);
        assert_eq!(all.lines().collect::<Vec<_>>(), lines);
    }
}

#[test]
fn consumers_and_producers_continue_at_the_copy_when_the_source_is_lost_and_back_again() {
    let mut lost = OurBroker::start();
    let topic = TopicName::new("orders").unwrap();
    let lines = events(0, 400, 10);
    lost.create_topic("orders", 1, &[]);
    lost.produce("orders", 0, &lines[..200]);
    commit(&lost.address, GROUP, "orders", &[(0, 150)]);
    let port = test_support::free_ports(1).unwrap()[0];
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("broker.toml");
    fs::write(
        &file,
        format!("[broker]\nadmin_listen = '127.0.0.1:{port}'\n"),
    )
    .unwrap();
    let mirror = format!(
        "[{{brokers=[{:?}], topics=[\"orders\"], sync_groups=[{GROUP:?}]}}]",
        lost.address
    );
    let admin = format!("\"127.0.0.1:{port}\"");
    let copy = OurBroker::start_with(&[
        ("LOGFERRY__MIRROR", &mirror),
        ("LOGFERRY__BROKER__ADMIN_LISTEN", &admin),
    ]);
    wait_for(&copy, "orders", 0, 200);
    let brokers = copy.address.as_str();
    wait_until(PATIENCE, || committed(brokers, &topic) == Some(150)).unwrap();
    lost.kill();

    let status = || said(&["mirror", "status", file.to_str().unwrap()]);
    wait_until(PATIENCE, || {
        status().contains("orders-0 retrying, 0 records behind")
    })
    .unwrap();
    let from = committed(brokers, &topic).unwrap().to_string();
    let rest = ["cat", "orders", "--brokers", brokers, "--from", &from];
    assert_eq!(said(&rest).lines().collect::<Vec<_>>(), lines[150..200]);
    let promoted = said(&["mirror", "promote", "orders", "--brokers", brokers]);
    let retention = "topics config orders --brokers ";
    assert!(promoted.contains(retention), "{promoted}");
    // Run the printed command verbatim.
    let set = promoted.lines().last().unwrap().split_whitespace().skip(1);
    said(&set.collect::<Vec<_>>());
    let settings = said(&["topics", "config", "orders", "--brokers", brokers]);
    assert!(
        settings.contains("retention.ms=604800000\tset"),
        "{settings}"
    );
    copy.produce("orders", 0, &lines[200..300]);
    assert_eq!(said(&rest).lines().collect::<Vec<_>>(), lines[150..300]);
    let is_left_alone = || status().contains("orders-0 promoted\n");
    wait_until(PATIENCE, is_left_alone).unwrap_or_else(|_| panic!("{}", status()));

    go_back(&mut lost, &copy, &lines);
    let is_followed = || status().contains("orders-0 following, 0 records behind");
    wait_until(PATIENCE, is_followed).unwrap_or_else(|_| panic!("{}", status()));
}

#[test]
fn a_topic_with_records_that_the_source_has_not_does_not_become_its_copy() {
    let (source, copy) = (OurBroker::start(), OurBroker::start());
    source.create_topic("orders", 1, &[]);
    source.produce("orders", 0, &events(0, 100, 10));
    let process = Process::start(&source.address, &copy.address, &["orders"], "");
    wait_for(&copy, "orders", 0, 100);
    let demote = [
        "mirror",
        "demote",
        "orders",
        "--brokers",
        &copy.address,
        "--source",
        &source.address,
    ];
    said(&["mirror", "promote", "orders", "--brokers", &copy.address]);
    copy.produce("orders", 0, &events(100, 101, 10));
    refused(&demote, "orders-0 has records up to offset 100 that");
    copy.produce("orders", 0, &events(101, 150, 10));
    let only_here = "orders-0 has records up to offset 149 that the source does not have";
    refused(&demote, only_here);
    // The source gets more records than the copy, and different ones.
    source.produce("orders", 0, &events(500, 600, 10));
    refused(&demote, only_here);
    // The topic still accepts producers.
    copy.produce("orders", 0, &events(150, 160, 10));
    drop(process);
}
