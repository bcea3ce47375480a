//! A single broker's directory founds a cluster, and members rebuild a lost ZooKeeper.

use broker_protocol::messages::InitProducerIdRequest;
use broker_server::add_to_cluster;

use super::{Cluster, LONG, ORDERS, chroot, eventually, orders, settings};
use crate::{
    groups::{commit, commit_request},
    support::{TestBroker, Wire, batch, loaded_groups},
};

async fn producer_id(wire: &mut Wire) -> i64 {
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..InitProducerIdRequest::default()
    };
    wire.call(&request, 4).await.producer_id
}

#[tokio::test]
async fn a_single_broker_takes_its_id_topics_epochs_groups_and_producer_ids_along() {
    let mut cluster = Cluster::empty(settings(LONG));
    // The second start, by the real clock, raises the leader epoch to the seconds since 2026.
    let single = TestBroker::start_on(cluster.folder(1), |_| {}).await;
    single
        .connect()
        .await
        .create_topic_with(ORDERS, 1, &[("retention.ms", "-1")])
        .await;
    let clock = std::sync::Arc::new(broker_server::SystemClock);
    let single = TestBroker::start_clocked(single.stop().await, |_| {}, clock).await;
    let mut wire = single.connect().await;
    wire.append(ORDERS, 0, batch(&["alone"])).await;
    loaded_groups(&mut wire).await;
    assert_eq!(
        commit(&mut wire, &commit_request("readers", 1, &[0])).await,
        ["NONE"]
    );
    let epoch = wire.list_offset(ORDERS, 0, -1).await.leader_epoch;
    // The first id is 0, which any next one would exceed.
    producer_id(&mut wire).await;
    let (cluster_id, given) = (single.cluster_id.clone(), producer_id(&mut wire).await);
    let in_use = add_to_cluster(&cluster.config(1), false).await.unwrap_err();
    assert!(
        in_use.remedy().unwrap().contains("stop the other broker"),
        "{in_use}"
    );
    single.stop().await;

    let joined = add_to_cluster(&cluster.config(1), false).await.unwrap();
    assert_eq!(
        (&joined.cluster_id, joined.topics, joined.partitions),
        (&cluster_id, 2, 2)
    );
    let again = add_to_cluster(&cluster.config(1), false).await.unwrap_err();
    assert!(
        again.to_string().contains("in a cluster already"),
        "{again}"
    );
    cluster.start(&[1, 2]).await;
    cluster.settles(1, &[1]).await;
    assert!(cluster.described(1).await.unwrap().leader_epoch > epoch);
    assert!(producer_id(&mut cluster.wire(2).await).await > given);
    let client = cluster.client().await;
    assert_eq!(client.cluster().await.unwrap().cluster_id, Some(cluster_id));
    assert_eq!(
        client
            .topic_config(&orders(), "retention.ms")
            .await
            .unwrap()
            .as_deref(),
        Some("-1")
    );
    let committed = client
        .committed_offsets("readers", &orders(), &[0])
        .await
        .unwrap();
    assert_eq!(committed[&0], Some(1));
    client
        .reassign(&orders(), &[(0, Some(vec![2, 1]))])
        .await
        .unwrap();
    cluster.settles(2, &[1, 2]).await;
    cluster.commit(2, batch(&["together"])).await;
    assert_eq!(cluster.values(2).await, ["alone", "together"]);
}

#[tokio::test]
async fn members_rebuild_a_lost_zookeeper_and_the_longest_log_leads() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    let given = producer_id(&mut cluster.wire(1).await).await;
    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;
    cluster.commit(2, batch(&["b"])).await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let alive = add_to_cluster(&cluster.config(1), true).await.unwrap_err();
    assert!(
        alive.to_string().contains("has already run in this chroot"),
        "{alive}"
    );

    cluster.settings.zookeeper = chroot();
    for id in [1, 2, 3, 1] {
        assert_eq!(
            add_to_cluster(&cluster.config(id), true)
                .await
                .unwrap()
                .partitions,
            1
        );
    }
    cluster.start(&[1]).await;
    cluster.start(&[2, 3]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    eventually("both records", async || {
        (cluster.values(1).await == ["a", "b"]).then_some(())
    })
    .await;
    assert!(producer_id(&mut cluster.wire(1).await).await > given);
    let retention = cluster
        .client()
        .await
        .topic_config(&orders(), "retention.ms")
        .await;
    assert_eq!(retention.unwrap().as_deref(), Some("-1"));

    // No default of the cluster may compact the topic before its settings are back.
    let policy =
        crate::configs::setting(&mut cluster.wire(1).await, ORDERS, "cleanup.policy").await;
    assert_eq!(policy, ("delete".to_owned(), 1, vec![1, 5]));
}
