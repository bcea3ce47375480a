//! Transactions whose coordinator and partitions lie on different brokers.

use broker_protocol::messages::FindCoordinatorRequest;

use super::{Cluster, LONG, ORDERS, SHORT, settings};
use crate::{
    support::{eventually, name},
    transactions::{ID, Producer, committed, describe, only},
};

/// Waits for a running broker other than `former` to serve the transactional id.
async fn coordinator(cluster: &Cluster, former: i32) -> i32 {
    let request = FindCoordinatorRequest {
        key: ID.into(),
        key_type: 1,
        ..FindCoordinatorRequest::default()
    };
    eventually("a coordinator", async || {
        let found = cluster
            .wire(*cluster.running.keys().next()?)
            .await
            .call(&request, 3)
            .await
            .node_id;
        let mut wire = cluster
            .running
            .get(&found)
            .filter(|_| found != former)?
            .connect()
            .await;
        ["NONE", "TRANSACTIONAL_ID_NOT_FOUND"]
            .contains(&name(describe(&mut wire, ID).await.error_code))
            .then_some(found)
    })
    .await
}

/// Creates a topic named after each of these brokers, which is its only replica.
async fn with_own_topics(cluster: &Cluster, ids: [i32; 2]) {
    for id in ids {
        let topic = format!("of-{id}");
        assert_eq!(cluster.create(&topic, &[id], &[]).await.0, "NONE");
        let mut wire = cluster.wire(id).await;
        eventually("a leader", async || {
            (wire.list_offset(&topic, 0, -1).await.error_code == 0).then_some(())
        })
        .await;
    }
}

async fn send(
    cluster: &Cluster,
    producer: &mut Producer,
    coordinator: i32,
    leader: i32,
    value: &str,
) {
    let topic = format!("of-{leader}");
    if !producer.is_new {
        let mut wire = cluster.wire(coordinator).await;
        eventually("the partition is added", async || {
            (producer.add(&mut wire, &topic, 0).await == "NONE").then_some(())
        })
        .await;
    }
    let mut wire = cluster.wire(leader).await;
    eventually("the record", async || {
        (producer.produce(&mut wire, &topic, 0, value).await == "NONE").then_some(())
    })
    .await;
}

async fn shows(cluster: &Cluster, leader: i32, values: &str) {
    let mut wire = cluster.wire(leader).await;
    eventually(values, async || {
        (committed(&mut wire, &format!("of-{leader}"), 0).await == only(values)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_open_transaction_moves_with_its_coordinator() {
    for is_new in [false, true] {
        let mut cluster = Cluster::with_orders(settings(LONG)).await;
        let first = coordinator(&cluster, -1).await;
        let others = [first % 3 + 1, (first + 1) % 3 + 1];
        with_own_topics(&cluster, others).await;
        assert_eq!(
            name(
                describe(&mut cluster.wire(others[0]).await, ID)
                    .await
                    .error_code
            ),
            "NOT_COORDINATOR"
        );
        let mut producer = Producer::begin(&mut cluster.wire(first).await, is_new).await;
        send(&cluster, &mut producer, first, others[0], "aborted").await;
        assert_eq!(
            producer.end(&mut cluster.wire(first).await, false).await,
            "NONE"
        );
        send(&cluster, &mut producer, first, others[0], "moved").await;
        cluster.stop(first).await;
        let second = coordinator(&cluster, first).await;
        send(&cluster, &mut producer, second, others[1], "moved").await;
        assert_eq!(
            producer.end(&mut cluster.wire(second).await, true).await,
            "NONE"
        );
        for leader in others {
            shows(&cluster, leader, "moved").await;
        }
    }
}

#[tokio::test]
async fn a_leader_refuses_a_batch_that_a_distant_coordinator_does_not_know() {
    let cluster = Cluster::with_orders(settings(LONG)).await;
    let coordinator = coordinator(&cluster, -1).await;
    let leader = coordinator % 3 + 1;
    with_own_topics(&cluster, [coordinator, leader]).await;
    let mut producer = Producer::begin(&mut cluster.wire(coordinator).await, false).await;
    send(&cluster, &mut producer, coordinator, coordinator, "known").await;
    let (topic, mut wire) = (format!("of-{leader}"), cluster.wire(leader).await);
    let answer = async || {
        Some(producer.produce(&mut wire, &topic, 0, "unknown").await)
            .filter(|error| *error != "NOT_ENOUGH_REPLICAS")
    };
    assert_eq!(eventually("an answer", answer).await, "INVALID_TXN_STATE");
}

#[tokio::test]
async fn no_marker_goes_out_before_the_replicas_have_the_decision() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    let coordinator = coordinator(&cluster, -1).await;
    let (leader, follower) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
    with_own_topics(&cluster, [coordinator, leader]).await;
    let mut producer = Producer::begin(&mut cluster.wire(coordinator).await, true).await;
    send(&cluster, &mut producer, coordinator, leader, "decided").await;
    cluster.kill(follower).await;
    assert_eq!(
        producer
            .end(&mut cluster.wire(coordinator).await, true)
            .await,
        "COORDINATOR_NOT_AVAILABLE"
    );
    assert_eq!(
        committed(&mut cluster.wire(leader).await, &format!("of-{leader}"), 0).await,
        (String::new(), true)
    );
    cluster.start(&[follower]).await;
    shows(&cluster, leader, "decided").await;
}

#[tokio::test]
async fn the_next_coordinator_writes_the_marker_that_the_last_one_could_not() {
    let mut cluster = Cluster::with_orders(settings(SHORT)).await;
    let first = coordinator(&cluster, -1).await;
    cluster.start(&[4]).await;
    with_own_topics(&cluster, [4, first]).await;
    let mut producer = Producer::begin(&mut cluster.wire(first).await, true).await;
    send(&cluster, &mut producer, first, 4, "decided").await;
    cluster.stop(4).await;
    assert_eq!(
        producer.end(&mut cluster.wire(first).await, true).await,
        "NONE"
    );
    assert_eq!(
        producer
            .add(&mut cluster.wire(first).await, ORDERS, 0)
            .await,
        "CONCURRENT_TRANSACTIONS"
    );
    cluster.kill(first).await;
    cluster.start(&[4]).await;
    eventually("a leader", async || {
        (cluster
            .wire(4)
            .await
            .list_offset("of-4", 0, -1)
            .await
            .error_code
            == 0)
            .then_some(())
    })
    .await;
    shows(&cluster, 4, "decided").await;
}

#[tokio::test]
async fn a_second_batch_waits_for_a_first_that_the_coordinator_could_not_confirm() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    let coordinator = coordinator(&cluster, -1).await;
    cluster.start(&[4]).await;
    with_own_topics(&cluster, [4, coordinator]).await;
    let mut first = Producer::begin(&mut cluster.wire(coordinator).await, false).await;
    eventually("the partition is added", async || {
        (first
            .add(&mut cluster.wire(coordinator).await, "of-4", 0)
            .await
            == "NONE")
            .then_some(())
    })
    .await;
    let mut second = first.clone();
    second.sent.push(("of-4".to_owned(), 0));
    cluster.kill(coordinator).await;
    let mut wire = cluster.wire(4).await;
    assert_eq!(
        first.produce(&mut wire, "of-4", 0, "one").await,
        "NOT_ENOUGH_REPLICAS"
    );
    cluster.start(&[coordinator]).await;
    let answer = async || {
        Some(second.produce(&mut wire, "of-4", 0, "two").await)
            .filter(|error| *error != "NOT_ENOUGH_REPLICAS")
    };
    assert_eq!(
        eventually("an answer", answer).await,
        "OUT_OF_ORDER_SEQUENCE_NUMBER"
    );
    for producer in [&mut first, &mut second] {
        eventually("the record", async || {
            (producer.produce(&mut wire, "of-4", 0, "next").await == "NONE").then_some(())
        })
        .await;
    }
}
