//! Creating, changing, moving and deleting topics.

use std::collections::BTreeSet;

use broker_protocol::messages::{InitProducerIdRequest, ListPartitionReassignmentsRequest};
use broker_server::ClusterConfig;
use bytesize::ByteSize;

use super::{Cluster, LONG, ORDERS, eventually, orders, settings};
use crate::support::batch;

#[tokio::test]
async fn new_partitions_are_spread_and_settings_and_producer_ids_hold_on_every_broker() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2, 3]).await;
    let client = cluster.client().await;
    client.create_topic(&orders(), 3, -1, &[]).await.unwrap();
    client.create_partitions(&orders(), 6).await.unwrap();
    let all = eventually("six leaders", async || {
        let all = client.replicas().await.unwrap();
        (all.iter().filter(|one| one.leader.is_some()).count() == 6).then_some(all)
    })
    .await;
    let led = [1, 2, 3].map(|id| all.iter().filter(|one| one.leader == Some(id)).count());
    assert_eq!(led, [2, 2, 2]);
    assert!(all.iter().all(|one| one.brokers.len() == 3), "{all:?}");
    assert_eq!(
        client
            .topic_config(&orders(), "min.insync.replicas")
            .await
            .unwrap()
            .as_deref(),
        Some("2")
    );

    client
        .alter_topic_config(&orders(), &[("max.message.bytes", Some("100"))])
        .await
        .unwrap();
    let (leader, large) = (all[0].leader.unwrap(), batch(&[&"x".repeat(200)]));
    let is_refused = async || {
        (cluster.produce(leader, large.clone(), 5000).await.0 == "MESSAGE_TOO_LARGE").then_some(())
    };
    eventually("the new limit", is_refused).await;

    let mut ids = BTreeSet::new();
    for id in [1, 2, 3, 1] {
        let request = InitProducerIdRequest {
            transactional_id: None,
            ..InitProducerIdRequest::default()
        };
        let given = cluster.wire(id).await.call(&request, 4).await;
        assert!(
            given.error_code == 0 && ids.insert(given.producer_id),
            "{given:?} after {ids:?}"
        );
    }
}

#[tokio::test]
async fn a_topic_deleted_and_made_again_while_a_broker_is_away_keeps_nothing_of_its_predecessor() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["old", "older"])).await;
    cluster.stop(3).await;
    let client = cluster.client().await;
    client.delete_topic(&orders()).await.unwrap();
    let is_made = async || (cluster.create(ORDERS, &[1, 2], &[]).await.0 == "NONE").then_some(());
    eventually("the successor", is_made).await;
    cluster.settles(1, &[1, 2]).await;
    assert_eq!(cluster.commit(1, batch(&["new"])).await, 0);
    cluster.start(&[3]).await;
    client
        .reassign(&orders(), &[(0, Some(vec![3, 1, 2]))])
        .await
        .unwrap();
    cluster.settles(3, &[1, 2, 3]).await;
    assert_eq!(cluster.values(3).await, ["new"]);
}

#[tokio::test]
async fn a_partition_moves_to_other_brokers_and_leaves_no_directory_behind() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2, 3]).await;
    cluster.create(ORDERS, &[1], &[]).await;
    cluster.settles(1, &[1]).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster
        .client()
        .await
        .reassign(&orders(), &[(0, Some(vec![3, 2]))])
        .await
        .unwrap();
    cluster.settles(3, &[2, 3]).await;
    assert_eq!(cluster.described(3).await.unwrap().replica_nodes, [3, 2]);
    assert_eq!(cluster.values(3).await, ["a"]);
    eventually("the old log is gone", async || {
        cluster.log(1).is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_broker_keeps_a_log_whose_removal_it_has_not_seen() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.stop(3).await;
    cluster
        .client()
        .await
        .reassign(&orders(), &[(0, Some(vec![2, 1]))])
        .await
        .unwrap();
    cluster.settles(2, &[1, 2]).await;
    cluster.start(&[3]).await;
    assert_eq!(cluster.log(3), cluster.log(1));
    cluster
        .client()
        .await
        .delete_topic(&orders())
        .await
        .unwrap();
    eventually("the log goes with its topic", async || {
        cluster.log(3).is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_throttled_move_is_listed_and_can_be_cancelled() {
    let mut cluster = Cluster::empty(ClusterConfig {
        catch_up_rate: ByteSize::b(1),
        ..settings(LONG)
    });
    cluster.start(&[1, 2]).await;
    cluster.create(ORDERS, &[1], &[]).await;
    cluster.settles(1, &[1]).await;
    cluster.commit(1, batch(&["a"])).await;
    let client = cluster.client().await;
    client
        .reassign(&orders(), &[(0, Some(vec![2]))])
        .await
        .unwrap();
    // The follower now pauses for a second per byte before the fetch that would confirm the batch.
    cluster.agree(&[1, 2]).await;
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    let all = ListPartitionReassignmentsRequest {
        topics: None,
        ..ListPartitionReassignmentsRequest::default()
    };
    let moving = cluster
        .wire(1)
        .await
        .call(&all, 0)
        .await
        .topics
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(
        (moving.adding_replicas, moving.removing_replicas),
        (vec![2], vec![1])
    );
    client.reassign(&orders(), &[(0, None)]).await.unwrap();
    eventually("the new log is gone", async || {
        cluster.log(2).is_none().then_some(())
    })
    .await;
    assert_eq!(cluster.values(1).await, ["a"]);
}

#[tokio::test]
async fn impossible_replicas_are_refused_with_the_cause() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2]).await;
    for (brokers, cause) in [
        (&[1, 9][..], "broker 9 is not running"),
        (&[1, 1], "different brokers"),
        (&[], "at least one"),
    ] {
        let (error, message) = cluster.create(ORDERS, brokers, &[]).await;
        assert!(
            error == "INVALID_REPLICA_ASSIGNMENT" && message.contains(cause),
            "{error}: {message}"
        );
    }
    let client = cluster.client().await;
    for (partitions, factor, cause) in [
        (1, -1, "3 replicas need"),
        (5000, 2, "max_partitions"),
        (i32::MAX, 1, "do not fit"),
    ] {
        let error = client
            .create_topic(&orders(), partitions, factor, &[])
            .await
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    cluster
        .create(ORDERS, &[1, 2], &[("min.insync.replicas", "3")])
        .await;
    cluster.settles(1, &[1, 2]).await;
    let error = client
        .reassign(&orders(), &[(0, Some(vec![1, 9]))])
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("broker 9 is not running"),
        "{error}"
    );
    assert_eq!(
        cluster.produce(1, batch(&["refused"]), 100).await.0,
        "NOT_ENOUGH_REPLICAS"
    );
    cluster
        .wire(1)
        .await
        .append(ORDERS, 0, batch(&["acks=1"]))
        .await;
    eventually("a committed record", async || {
        (cluster.values(1).await == ["acks=1"]).then_some(())
    })
    .await;
}
