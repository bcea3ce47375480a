//! The defaults of a cluster, and the throttles of Kafka's tool for reassignments.

use super::{Cluster, LONG, ORDERS, eventually, orders, settings};
use crate::configs::{BROKER, Change, DELETE, SET, TOPIC, alter, changes, replace, setting};
use crate::support::batch;

const MIN_ISR: &str = "min.insync.replicas";

async fn change(cluster: &Cluster, kind: i8, of: &str, of_it: &[Change<'_>]) {
    let outcomes = alter(
        &mut cluster.wire(1).await,
        vec![changes(kind, of, of_it)],
        false,
    )
    .await;
    assert_eq!(outcomes[0], ("NONE", String::new()));
}

#[tokio::test]
async fn two_replicas_in_sync_are_a_default_that_replacing_the_settings_keeps() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2, 3]).await;
    cluster.create(ORDERS, &[1, 2, 3], &[]).await;
    let mut wire = cluster.wire(1).await;
    let default = ("2".to_owned(), 5, vec![5]);
    assert_eq!(setting(&mut wire, ORDERS, MIN_ISR).await, default);

    // The second round removes a setting of the topic's own, as earlier releases have stored it.
    for before in [vec![], vec![(MIN_ISR, Some("2"))]] {
        assert_eq!(replace(&mut wire, ORDERS, &before).await, "NONE");
        assert_eq!(
            replace(&mut wire, ORDERS, &[("retention.ms", Some("5"))]).await,
            "NONE"
        );
        assert_eq!(setting(&mut wire, ORDERS, MIN_ISR).await, default);
    }

    // The default yields to a move to fewer replicas.
    cluster
        .client()
        .await
        .reassign(&orders(), &[(0, Some(vec![1]))])
        .await
        .unwrap();
    cluster.settles(1, &[1]).await;
    cluster.commit(1, batch(&["a"])).await;
}

#[tokio::test]
async fn a_default_of_the_cluster_reaches_every_leader_and_outlasts_restarts() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2]).await;
    cluster.create(ORDERS, &[2, 1], &[]).await;
    cluster.settles(2, &[1, 2]).await;
    change(&cluster, BROKER, "", &[(MIN_ISR, SET, Some("2"))]).await;
    cluster.stop(1).await;
    cluster.settles(2, &[2]).await;
    assert_eq!(
        cluster.produce(2, batch(&["a"]), 5000).await.0,
        "NOT_ENOUGH_REPLICAS"
    );

    cluster.start(&[1]).await;
    assert_eq!(
        setting(&mut cluster.wire(1).await, ORDERS, MIN_ISR).await,
        ("2".to_owned(), 3, vec![3, 5])
    );
}

#[tokio::test]
async fn the_rate_of_the_leader_or_the_follower_holds_a_move_until_it_is_removed() {
    for (side, broker) in [("leader", "1"), ("follower", "2")] {
        let mut cluster = Cluster::empty(settings(LONG));
        cluster.start(&[1, 2]).await;
        cluster.create(ORDERS, &[1], &[]).await;
        cluster.settles(1, &[1]).await;
        cluster.commit(1, batch(&["a"])).await;

        let rate = format!("{side}.replication.throttled.rate");
        let replicas = format!("{side}.replication.throttled.replicas");
        change(
            &cluster,
            TOPIC,
            ORDERS,
            &[(&replicas, SET, Some(&format!("0:{broker}")))],
        )
        .await;
        change(&cluster, BROKER, broker, &[(&rate, SET, Some("1"))]).await;
        let client = cluster.client().await;
        client
            .reassign(&orders(), &[(0, Some(vec![2]))])
            .await
            .unwrap();

        // The follower now pauses for a second per byte before the fetch that would confirm the batch.
        cluster.agree(&[1, 2]).await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let has_moved = async || {
            client
                .replicas()
                .await
                .unwrap()
                .iter()
                .all(|one| one.brokers == [2])
        };
        assert!(!has_moved().await, "{side}");

        change(&cluster, BROKER, broker, &[(&rate, DELETE, None)]).await;
        eventually("the move", async || has_moved().await.then_some(())).await;
    }
}
