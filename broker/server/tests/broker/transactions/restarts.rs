//! Transactions across kills, power cuts and the loss of their state.

use std::{fs, path::PathBuf, sync::Arc};

use broker_log::disk::{Disk, faulty::FaultyDisk};
use broker_protocol::messages::DeleteTopicsRequest;
use broker_server::SystemClock;
use tempfile::TempDir;

use super::{ID, ORDERS, Producer, committed, describe, init_request, loaded, only, with_orders};
use crate::support::{TestBroker, error_in};

fn segment(folder: &TempDir, partition: &str) -> PathBuf {
    folder
        .path()
        .join("data")
        .join(partition)
        .join("00000000000000000000.log")
}

#[tokio::test]
async fn an_open_transaction_goes_on_after_a_kill() {
    for is_new in [false, true] {
        let (broker, mut wire) = with_orders().await;
        let mut producer = Producer::begin(&mut wire, is_new).await;
        producer.send(&mut wire, ORDERS, 0, "before").await;
        let broker = TestBroker::start_on(broker.kill().await, |_| {}).await;
        let mut wire = loaded(&broker).await;
        producer.send(&mut wire, ORDERS, 0, "after").await;
        assert_eq!(producer.end(&mut wire, true).await, "NONE");
        assert_eq!(committed(&mut wire, ORDERS, 0).await, only("before after"));
    }
}

#[tokio::test]
async fn a_kill_between_two_markers_leaves_the_rest_to_the_next_start() {
    let (broker, mut wire) = with_orders().await;
    let mut producer = Producer::begin(&mut wire, true).await;
    for partition in [0, 1] {
        producer.send(&mut wire, ORDERS, partition, "whole").await;
    }
    assert_eq!(producer.end(&mut wire, true).await, "NONE");
    let folder = broker.kill().await;
    // A torn last batch is cut at the start: the second marker, and the record that the transaction is complete.
    for partition in ["orders-1", "__transaction_state-0"] {
        let bytes = fs::read(segment(&folder, partition)).unwrap();
        fs::write(segment(&folder, partition), &bytes[..bytes.len() - 1]).unwrap();
    }
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = loaded(&broker).await;
    assert_eq!(
        describe(&mut wire, ID).await.transaction_state,
        "CompleteCommit"
    );
    for partition in [0, 1] {
        assert_eq!(committed(&mut wire, ORDERS, partition).await, only("whole"));
    }
}

#[tokio::test]
async fn a_transaction_whose_state_was_lost_is_aborted_at_the_start() {
    let (broker, mut wire) = with_orders().await;
    Producer::begin(&mut wire, true)
        .await
        .send(&mut wire, ORDERS, 0, "orphan")
        .await;
    let folder = broker.kill().await;
    fs::write(segment(&folder, "__transaction_state-0"), []).unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    assert_eq!(
        committed(&mut loaded(&broker).await, ORDERS, 0).await,
        only("")
    );
}

#[tokio::test]
async fn unreadable_state_is_not_served_until_its_topic_is_deleted() {
    let (broker, mut wire) = with_orders().await;
    Producer::begin(&mut wire, true)
        .await
        .send(&mut wire, ORDERS, 0, "open")
        .await;
    let delete = DeleteTopicsRequest {
        topic_names: vec!["__transaction_state".into()],
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(error_in(&wire.call(&delete, 5).await), "INVALID_REQUEST");
    let folder = broker.stop().await;
    let mut bytes = fs::read(segment(&folder, "__transaction_state-0")).unwrap();
    bytes[70] ^= 1;
    fs::write(segment(&folder, "__transaction_state-0"), bytes).unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = loaded(&broker).await;
    assert_eq!(
        error_in(&wire.call(&init_request(ID, 1000), 5).await),
        "COORDINATOR_NOT_AVAILABLE"
    );
    assert_eq!(committed(&mut wire, ORDERS, 0).await, (String::new(), true));
    assert_eq!(error_in(&wire.call(&delete, 5).await), "NONE");
    assert_eq!(committed(&mut wire, ORDERS, 0).await, only(""));
    assert_eq!(Producer::begin(&mut wire, true).await.epoch, 0);
}

#[tokio::test]
async fn a_power_cut_spares_a_transaction_of_flushed_topics() {
    for setting in [("logferry.visibility", "flushed"), ("flush.messages", "1")] {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let disk = FaultyDisk::new(folder.path()).unwrap();
        let start = async || {
            let disk: Arc<dyn Disk> = Arc::new(disk.clone());
            TestBroker::start_in(Arc::clone(&folder), |_| {}, Arc::new(SystemClock), disk).await
        };
        let mut broker = start().await;
        let mut wire = loaded(&broker).await;
        wire.create_topic_with(ORDERS, 2, &[setting]).await;
        let mut producer = Producer::begin(&mut wire, true).await;
        for step in 0..3 {
            match step {
                2 => assert_eq!(producer.end(&mut wire, true).await, "NONE"),
                partition => producer.send(&mut wire, ORDERS, partition, "safe").await,
            }
            broker.kill().await;
            disk.crash(&mut |_| 0).unwrap();
            broker = start().await;
            wire = loaded(&broker).await;
        }
        for partition in [0, 1] {
            crate::support::eventually("the commit", async || {
                (committed(&mut wire, ORDERS, partition).await == only("safe")).then_some(())
            })
            .await;
        }
    }
}
