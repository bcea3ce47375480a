//! Acknowledgements, elections and the repair of followers.

use std::{fs, time::Duration};

use broker_protocol::messages::FetchRequest;
use broker_server::ClusterConfig;
use test_support::{Fault, TcpProxy, ZooKeeper, ZooKeeperOptions};
use tokio::time::sleep;

use super::{Cluster, LONG, ORDERS, SHORT, backup, eventually, orders, settings};
use crate::support::{batch, fetch_request, name, only_partition, sequenced, values_of};

/// Longer than the controller takes to hold an election by the longest log.
const AN_ELECTION: Duration = Duration::from_secs(1);

#[tokio::test]
async fn records_and_producers_survive_the_leaders_death_and_the_preferred_leader_returns() {
    let mut cluster = Cluster::with_orders(settings(SHORT)).await;
    assert_eq!(cluster.commit(1, sequenced(7, 0, 0, &["a", "b"])).await, 0);
    assert_eq!(
        cluster.log(2),
        cluster.log(1),
        "acknowledged before it was copied"
    );
    assert_eq!(
        cluster.log(3),
        cluster.log(1),
        "acknowledged before it was copied"
    );
    assert_eq!(
        cluster.produce(2, batch(&["x"]), 100).await.0,
        "NOT_LEADER_OR_FOLLOWER"
    );
    assert_eq!(
        name(cluster.wire(2).await.fetch(ORDERS, 0, 0).await.error_code),
        "NOT_LEADER_OR_FOLLOWER"
    );
    cluster.kill(1).await;
    cluster.settles(2, &[2, 3]).await;
    assert_eq!(
        cluster.commit(2, sequenced(7, 0, 0, &["a", "b"])).await,
        0,
        "a retry"
    );
    assert_eq!(cluster.commit(2, sequenced(7, 0, 2, &["c"])).await, 2);
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b", "c"]);
    cluster.agree(&[1, 2, 3]).await;
}

#[tokio::test]
async fn nothing_is_acknowledged_or_shown_before_every_member_has_it_and_a_restart_waits_for_no_session()
 {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.kill(3).await;
    for attempt in ["the original", "its duplicate"] {
        let (error, _) = cluster.produce(1, sequenced(7, 0, 0, &["a"]), 200).await;
        assert_eq!(error, "REQUEST_TIMED_OUT", "{attempt}");
    }
    let hidden = cluster.wire(1).await.fetch(ORDERS, 0, 0).await;
    assert_eq!((hidden.high_watermark, values_of(&hidden)), (0, vec![]));
    cluster.start(&[3]).await;
    assert_eq!(cluster.commit(1, sequenced(7, 0, 0, &["a"])).await, 0);
    assert_eq!(cluster.values(1).await, ["a"]);
}

#[tokio::test]
async fn a_silent_follower_leaves_the_in_sync_set_and_too_few_refuse_acks_all() {
    let max_replica_lag = Duration::from_secs(2);
    let mut cluster = Cluster::with_orders(ClusterConfig {
        max_replica_lag,
        ..settings(LONG)
    })
    .await;
    cluster.kill(3).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.settles(1, &[1, 2]).await;
    cluster.kill(2).await;
    assert_eq!(
        cluster.produce(1, batch(&["b"]), 15_000).await.0,
        "NOT_ENOUGH_REPLICAS_AFTER_APPEND"
    );
    assert_eq!(
        cluster.produce(1, batch(&["c"]), 15_000).await.0,
        "NOT_ENOUGH_REPLICAS"
    );
    assert_eq!(cluster.values(1).await, ["a"]);
}

#[tokio::test]
async fn a_follower_with_a_longer_log_than_its_leader_cuts_it() {
    let mut cluster = Cluster::with_orders(settings(SHORT)).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.kill(2).await;
    cluster.kill(3).await;
    // The followers must become eligible, which takes both leaving the in-sync set before broker 1 does.
    cluster.settles(1, &[1]).await;
    for value in ["only", "here"] {
        cluster
            .wire(1)
            .await
            .append(ORDERS, 0, batch(&[value]))
            .await;
    }
    cluster.kill(1).await;
    cluster.start(&[2, 3]).await;
    let leader = eventually("a new leader", async || {
        let shown = cluster.described(2).await?;
        (shown.isr_nodes == [2, 3]).then_some(shown.leader_id)
    })
    .await;
    cluster.settles(leader, &[2, 3]).await;
    assert_eq!(cluster.commit(leader, batch(&["b"])).await, 1);
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
    cluster.agree(&[1, 2, 3]).await;
}

/// Commits `b` after `a`, and stops all brokers so that 1 and 2 are the last members.
async fn commit_and_stop_all(cluster: &mut Cluster) {
    cluster.settles(1, &[1, 2, 3]).await;
    cluster.commit(1, batch(&["b"])).await;
    cluster.stop(3).await;
    cluster.settles(1, &[1, 2]).await;
    cluster.stop(2).await;
    cluster.settles(1, &[1]).await;
    cluster.stop(1).await;
}

/// Starts broker 1, which has lost `b` and must not lead, and then the others.
async fn waits_for_the_others(mut cluster: Cluster) {
    cluster.start(&[1]).await;
    cluster.settles(-1, &[]).await;
    sleep(AN_ELECTION).await;
    assert_eq!(cluster.described(1).await.unwrap().leader_id, -1);
    cluster.start(&[2, 3]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
}

#[tokio::test]
async fn a_directory_from_an_older_time_does_not_lead() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.stop(1).await;
    let old = backup(cluster.folder(1).path());
    cluster.start(&[1]).await;
    commit_and_stop_all(&mut cluster).await;
    cluster.folders.insert(1, old);
    waits_for_the_others(cluster).await;
}

#[tokio::test]
async fn a_copy_of_a_running_brokers_directory_does_not_lead() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    let old = backup(cluster.folder(1).path());
    commit_and_stop_all(&mut cluster).await;
    cluster.folders.insert(1, old);
    waits_for_the_others(cluster).await;
}

#[tokio::test]
async fn a_broker_that_misses_a_log_does_not_lead() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    commit_and_stop_all(&mut cluster).await;
    fs::remove_dir_all(cluster.folder(1).path().join("data/orders-0")).unwrap();
    waits_for_the_others(cluster).await;
}

#[tokio::test]
async fn a_directory_without_an_id_as_a_kill_during_its_creation_leaves_it_counts_as_missing_and_is_replaced()
 {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    commit_and_stop_all(&mut cluster).await;
    let log = cluster.folder(1).path().join("data/orders-0");
    fs::remove_dir_all(&log).unwrap();
    fs::create_dir(&log).unwrap();
    waits_for_the_others(cluster).await;
}

#[tokio::test]
async fn a_replica_that_misses_a_segment_copies_it_again() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2]).await;
    cluster
        .create(ORDERS, &[1, 2], &[("segment.bytes", "1048576")])
        .await;
    cluster.settles(1, &[1, 2]).await;
    for letter in ["a", "b", "c"] {
        cluster.commit(1, batch(&[&letter.repeat(600_000)])).await;
    }
    cluster.stop(1).await;
    fs::remove_file(
        cluster
            .folder(1)
            .path()
            .join("data/orders-0/00000000000000000001.log"),
    )
    .unwrap();
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2]).await;
    assert_eq!(cluster.values(1).await.len(), 3);
}

#[tokio::test]
async fn a_reader_with_a_newer_epoch_is_told_to_retry_and_an_emptied_log_has_lost_nothing() {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2]).await;
    cluster.create(ORDERS, &[1], &[]).await;
    cluster.settles(1, &[1]).await;
    cluster.commit(1, batch(&["a", "b"])).await;
    assert_eq!(
        cluster.wire(1).await.delete_records(ORDERS, 2).await,
        (2, "NONE")
    );
    let after = |last_fetched_epoch| {
        let mut request = fetch_request(ORDERS, 0, 2);
        request.topics[0].partitions[0].last_fetched_epoch = last_fetched_epoch;
        request
    };
    let ahead = only_partition(cluster.wire(1).await.call(&after(1), 12).await);
    assert_eq!(name(ahead.error_code), "UNKNOWN_LEADER_EPOCH");
    cluster
        .client()
        .await
        .reassign(&orders(), &[(0, Some(vec![2]))])
        .await
        .unwrap();
    cluster.settles(2, &[2]).await;
    let moved = only_partition(cluster.wire(2).await.call(&after(0), 12).await);
    assert_eq!(
        (name(moved.error_code), moved.diverging_epoch.epoch),
        ("NONE", -1)
    );
}

#[tokio::test]
async fn after_all_last_members_lost_their_disks_the_longest_log_at_hand_leads() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    commit_and_stop_all(&mut cluster).await;
    cluster.folders.retain(|id, _| *id == 3);
    for id in [3, 1, 2] {
        cluster.start(&[id]).await;
    }
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(cluster.values(1).await, ["a", "b"]);
}

#[tokio::test]
async fn only_an_operator_elects_a_replica_that_may_lack_records() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.commit(1, batch(&["a"])).await;
    commit_and_stop_all(&mut cluster).await;
    cluster.start(&[3]).await;
    cluster.settles(-1, &[]).await;
    sleep(AN_ELECTION).await;
    assert_eq!(cluster.described(3).await.unwrap().leader_id, -1);
    cluster
        .client()
        .await
        .elect_unclean(&orders(), 0)
        .await
        .unwrap();
    cluster.settles(3, &[3]).await;
    let latest = cluster.wire(3).await.list_offset(ORDERS, 0, -1).await;
    assert_eq!(
        name(latest.error_code),
        "OFFSET_NOT_AVAILABLE",
        "the high watermark is not known"
    );
}

#[tokio::test]
async fn a_topic_may_allow_unclean_elections() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    commit_and_stop_all(&mut cluster).await;
    cluster.start(&[3]).await;
    let unclean = [("unclean.leader.election.enable", Some("true"))];
    cluster
        .client()
        .await
        .alter_topic_config(&orders(), &unclean)
        .await
        .unwrap();
    cluster.settles(3, &[3]).await;
}

#[tokio::test]
async fn followers_take_a_log_start_in_the_middle_of_a_batch() {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    cluster.stop(3).await;
    cluster.settles(1, &[1, 2]).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster.commit(1, batch(&["b", "c", "d"])).await;
    assert_eq!(
        cluster.wire(1).await.delete_records(ORDERS, 2).await,
        (2, "NONE")
    );
    cluster.start(&[3]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    // The second acknowledgement shows that the followers have applied a response with the new start.
    cluster.commit(1, batch(&["e"])).await;
    cluster.commit(1, batch(&["f"])).await;
    cluster
        .client()
        .await
        .reassign(&orders(), &[(0, Some(vec![3, 2, 1]))])
        .await
        .unwrap();
    cluster.settles(3, &[1, 2, 3]).await;
    let mut wire = cluster.wire(3).await;
    assert_eq!(wire.list_offset(ORDERS, 0, -2).await.offset, 2);
    assert_eq!(
        values_of(&wire.fetch(ORDERS, 0, 2).await)[1],
        (2, "c".to_owned())
    );
}

#[tokio::test]
async fn a_consumer_reads_from_the_follower_in_its_rack() {
    let mut cluster = Cluster {
        racks: true,
        ..Cluster::empty(settings(LONG))
    };
    cluster.start(&[1, 2]).await;
    cluster.create(ORDERS, &[1, 2], &[]).await;
    cluster.settles(1, &[1, 2]).await;
    cluster.commit(1, batch(&["a"])).await;
    let from = |offset| FetchRequest {
        rack_id: "r2".into(),
        max_wait_ms: 15_000,
        ..fetch_request(ORDERS, 0, offset)
    };
    let sent_on = only_partition(cluster.wire(1).await.call(&from(0), 12).await);
    assert_eq!(
        (sent_on.preferred_read_replica, values_of(&sent_on)),
        (2, vec![])
    );
    let near = only_partition(cluster.wire(2).await.call(&from(0), 12).await);
    assert_eq!(values_of(&near), [(0, "a".to_owned())]);
    let beyond = only_partition(cluster.wire(2).await.call(&from(5), 12).await);
    assert_eq!(
        name(beyond.error_code),
        "NOT_LEADER_OR_FOLLOWER",
        "only the leader judges a position"
    );
}

#[tokio::test]
async fn without_zookeeper_records_are_committed_and_afterwards_leaders_are_elected_again() {
    let mut zookeeper = ZooKeeper::start(&ZooKeeperOptions::default()).unwrap();
    let settings = ClusterConfig {
        zookeeper: zookeeper.address(),
        ..settings(SHORT)
    };
    let mut cluster = Cluster::with_orders(settings).await;
    zookeeper.kill(0).unwrap();
    // The brokers give their sessions up meanwhile.
    sleep(SHORT * 2).await;
    cluster.commit(1, batch(&["a"])).await;
    assert_eq!(
        cluster.client().await.cluster().await.unwrap().controller,
        None
    );
    zookeeper.restart(0).unwrap();
    cluster.kill(1).await;

    // If broker 2 returns only after its old session has expired, broker 3 is elected and stays the leader.
    let leader = eventually("a leader of the remaining brokers", async || {
        let shown = cluster.described(2).await?;
        (shown.isr_nodes == [2, 3] && shown.leader_id > 1).then_some(shown.leader_id)
    })
    .await;
    cluster.settles(leader, &[2, 3]).await;
    assert_eq!(cluster.values(leader).await, ["a"]);
}

#[tokio::test]
async fn a_session_that_outlives_its_connection_still_sees_changes() {
    let zookeeper = test_support::zookeeper().address();
    let proxy = TcpProxy::start(&zookeeper).await.unwrap();
    let mut settings = settings(LONG);
    settings.zookeeper = settings
        .zookeeper
        .replace(&zookeeper, &proxy.address().to_string());
    let mut cluster = Cluster::with_orders(settings).await;
    proxy.set(Fault::Refuse);
    sleep(Duration::from_millis(100)).await;
    proxy.set(Fault::None);
    // A change before the brokers have read everything again would need no watch.
    sleep(AN_ELECTION * 2).await;
    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;
}
