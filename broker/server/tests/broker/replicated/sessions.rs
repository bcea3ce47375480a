//! Followers in fetch sessions: real ones, and the test in the place of killed ones.

use broker_client::zookeeper::Ensemble;
use broker_protocol::messages::{
    CreateTopicsRequest, FetchRequest, FetchResponse,
    create_topics::CreatableTopic,
    fetch::{FetchPartition, FetchTopic, PartitionData, ReplicaState},
};
use broker_server::ClusterConfig;
use test_support::{ZooKeeper, ZooKeeperOptions};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{Cluster, LONG, ORDERS, SHORT, all_topics, eventually, orders, settings};
use crate::{
    operators::{get, sample},
    support::{TestBroker, Wire, batch, fetch_request, name, only_partition, values_of},
};

/// The partitions of the topic that nobody writes.
const IDLE: i32 = 100;

/// Creates a topic on both brokers, and returns a connection to broker 1.
async fn create_idle_topic(cluster: &Cluster, partitions: i32) -> Wire {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "idle".into(),
            num_partitions: partitions,
            replication_factor: 2,
            ..CreatableTopic::default()
        }],
        ..CreateTopicsRequest::default()
    };
    let mut wire = cluster.wire(1).await;
    eventually("both brokers", async || {
        (wire.call(&all_topics(), 12).await.brokers.len() == 2).then_some(())
    })
    .await;
    assert_eq!(
        name(wire.call(&request, 7).await.topics[0].error_code),
        "NONE"
    );
    wire
}

/// Starts two brokers in different racks, with [`ORDERS`] led by broker 1 and with an idle topic.
async fn pair(max_fetch_sessions: usize) -> Cluster {
    let mut cluster = Cluster {
        racks: true,
        ..Cluster::empty(settings(LONG))
    };
    for id in [1, 2] {
        let broker = TestBroker::start_on(cluster.folder(id), |config| {
            cluster.configure(id, config);
            config.max_fetch_sessions = max_fetch_sessions;
            config.admin_listen = Some("127.0.0.1:0".to_owned());
        });
        let broker = broker.await;
        cluster.running.insert(id, broker);
    }
    create_idle_topic(&cluster, IDLE).await;
    assert_eq!(cluster.create(ORDERS, &[1, 2], &[]).await.0, "NONE");
    cluster.settles(1, &[1, 2]).await;
    cluster.commit(1, batch(&["a"])).await;
    cluster
}

/// Returns the bytes of requests and responses that broker 1 counts for each of its next fetches.
async fn bytes_per_fetch(cluster: &Cluster) -> f64 {
    let counts = async || {
        let (_, metrics) = get(cluster.running[&1].admin.unwrap(), "/metrics").await;
        let bytes = |way| {
            sample(
                &metrics,
                &format!("broker_network_bytes_total{{direction=\"{way}\"}}"),
            )
        };
        let fetches = sample(&metrics, "broker_requests_total{api=\"Fetch\"}");
        (fetches, bytes("in") + bytes("out"))
    };
    let before = counts().await;
    let after = eventually("three fetches", async || {
        Some(counts().await).filter(|now| now.0 >= before.0 + 3.0)
    })
    .await;
    (after.1 - before.1) / (after.0 - before.0)
}

/// Checks that a new high watermark and a new log start reach broker 2.
async fn offsets_reach_the_follower(cluster: &Cluster) {
    cluster.commit(1, batch(&["b"])).await;
    let request = FetchRequest {
        rack_id: "r2".into(),
        ..fetch_request(ORDERS, 0, 1)
    };
    let mut wire = cluster.wire(2).await;
    let mut shows = async |offsets: (i64, i64)| {
        eventually("the follower's offsets", async || {
            let data = only_partition(wire.call(&request, 12).await);
            ((data.log_start_offset, data.high_watermark) == offsets).then_some(())
        })
        .await;
    };
    shows((0, 2)).await;
    assert_eq!(
        cluster.wire(1).await.delete_records(ORDERS, 1).await,
        (1, "NONE")
    );
    shows((1, 2)).await;
}

#[tokio::test]
async fn an_idle_follower_names_no_partition_and_still_learns_new_offsets() {
    let cluster = pair(10).await;
    eventually("small fetches", async || {
        (bytes_per_fetch(&cluster).await < 200.0).then_some(())
    })
    .await;
    offsets_reach_the_follower(&cluster).await;
}

#[tokio::test]
async fn a_follower_without_room_for_a_session_sends_full_fetches() {
    let cluster = pair(0).await;
    offsets_reach_the_follower(&cluster).await;
    assert!(bytes_per_fetch(&cluster).await > 2000.0);
}

/// The test in the place of a killed follower of [`ORDERS`], whose registration remains.
struct StandIn {
    wire: Wire,
    topic_id: Uuid,
    life: ReplicaState,
    leader_epoch: i32,
    /// The session's id and its next epoch.
    session: (i32, i32),
    max_wait_ms: i32,
}

impl StandIn {
    async fn replace(cluster: &mut Cluster, id: i32) -> Self {
        cluster.kill(id).await;
        let ensemble = Ensemble {
            tls: None,
            address: cluster.settings.zookeeper.clone(),
            session_timeout: LONG,
            login: None,
        };
        let zk = ensemble.connect().await.unwrap();
        let node = zk.check_stat(&format!("/brokers/ids/{id}")).await;
        let mut wire = cluster.wire(1).await;
        let topics = wire.call(&all_topics(), 12).await.topics;
        let topic = topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(ORDERS));
        Self {
            wire,
            topic_id: topic.unwrap().topic_id,
            life: ReplicaState {
                replica_id: id,
                replica_epoch: node.unwrap().unwrap().czxid,
            },
            leader_epoch: topic.unwrap().partitions[0].leader_epoch,
            session: (0, 0),
            max_wait_ms: 0,
        }
    }

    /// Sends a fetch that names the partition at `offset`, or nothing.
    async fn send(&mut self, session: (i32, i32), offset: Option<i64>) -> FetchResponse {
        let topic = offset.map(|fetch_offset| FetchTopic {
            topic_id: self.topic_id,
            partitions: vec![FetchPartition {
                current_leader_epoch: self.leader_epoch,
                fetch_offset,
                last_fetched_epoch: if fetch_offset > 0 {
                    self.leader_epoch
                } else {
                    -1
                },
                log_start_offset: 0,
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        });
        let request = FetchRequest {
            replica_state: self.life.clone(),
            session_id: session.0,
            session_epoch: session.1,
            max_wait_ms: self.max_wait_ms,
            min_bytes: 1,
            topics: topic.into_iter().collect(),
            ..FetchRequest::default()
        };
        self.wire.call(&request, 18).await
    }

    /// Fetches in the session, and returns the partition's answer if there is one.
    async fn fetch(&mut self, offset: Option<i64>) -> Option<PartitionData> {
        let mut response = self.send(self.session, offset).await;
        assert_eq!(name(response.error_code), "NONE");
        self.session = (response.session_id, self.session.1 + 1);
        response.responses.pop()?.partitions.pop()
    }
}

/// Returns a cluster whose leader has one record that no follower has, and the followers' stand-ins.
async fn with_stand_ins() -> (Cluster, StandIn, StandIn) {
    let mut cluster = Cluster::with_orders(settings(LONG)).await;
    let two = StandIn::replace(&mut cluster, 2).await;
    let three = StandIn::replace(&mut cluster, 3).await;
    cluster.wire(1).await.append(ORDERS, 0, batch(&["a"])).await;
    (cluster, two, three)
}

#[tokio::test]
async fn each_request_confirms_the_last_named_position_and_no_later_one() {
    let (_cluster, mut two, mut three) = with_stand_ins().await;
    three.fetch(Some(1)).await;
    // Records that were sent are not confirmed until the follower names their end.
    for offset in [Some(0), None] {
        let data = two.fetch(offset).await.unwrap();
        assert_eq!((values_of(&data).len(), data.high_watermark), (1, 0));
    }
    // The leader hears another position outside the session, so only the session's next request can commit.
    three.send((0, -1), Some(0)).await;
    assert_eq!(two.fetch(Some(1)).await.unwrap().high_watermark, 0);
    assert_eq!(three.fetch(None).await.unwrap().high_watermark, 1);
    assert_eq!(two.fetch(None).await.unwrap().high_watermark, 1);
    assert_eq!(two.fetch(None).await, None);
}

#[tokio::test]
async fn a_deletion_of_records_ends_the_wait_of_a_follower() {
    let (cluster, mut two, mut three) = with_stand_ins().await;
    three.fetch(Some(1)).await;
    two.fetch(Some(1)).await;
    two.max_wait_ms = i32::MAX;
    let deletion = async {
        sleep(SHORT).await;
        cluster.wire(1).await.delete_records(ORDERS, 1).await
    };
    let (data, _) = tokio::join!(timeout(LONG, two.fetch(None)), deletion);
    assert_eq!(data.unwrap().unwrap().log_start_offset, 1);
}

#[tokio::test]
async fn without_zookeeper_a_leader_serves_the_partitions_whose_fetches_wait_long() {
    const PARTITIONS: i32 = 220;
    let mut zookeeper = ZooKeeper::start(&ZooKeeperOptions::default()).unwrap();
    let mut cluster = Cluster::empty(ClusterConfig {
        zookeeper: zookeeper.address(),
        ..settings(SHORT)
    });
    cluster.start(&[1, 2]).await;
    let mut wire = create_idle_topic(&cluster, PARTITIONS).await;
    let mut served = async || {
        let mut count = 0;
        for partition in PARTITIONS - 2..PARTITIONS {
            count += u8::from(wire.list_offset("idle", partition, -1).await.error_code == 0);
        }
        count
    };
    eventually("the leadership", async || {
        (served().await == 1).then_some(())
    })
    .await;
    // The follower makes its first fetches.
    sleep(SHORT).await;
    zookeeper.kill(0).unwrap();
    for _ in 0..30 {
        sleep(SHORT / 10).await;
        assert_eq!(served().await, 1);
    }
}

#[tokio::test]
async fn a_follower_learns_the_high_watermark_again_after_a_divergence() {
    let (_cluster, mut two, mut three) = with_stand_ins().await;
    two.fetch(Some(1)).await;
    three.fetch(Some(1)).await;
    for offset in [Some(5), None] {
        assert_eq!(
            two.fetch(offset).await.unwrap().diverging_epoch.end_offset,
            1
        );
    }
    let after_the_cut = two.fetch(Some(1)).await;
    assert_eq!(after_the_cut.map(|data| data.high_watermark), Some(1));
}

#[tokio::test]
async fn a_session_confirms_nothing_for_another_life_or_in_another_leader_epoch() {
    let (cluster, mut two, mut three) = with_stand_ins().await;
    two.fetch(Some(1)).await;
    let borrowed = three.send(two.session, None).await;
    assert_eq!(name(borrowed.error_code), "FETCH_SESSION_ID_NOT_FOUND");
    assert_eq!(two.fetch(None).await, None);
    let client = cluster.client().await;
    client
        .reassign(&orders(), &[(0, Some(vec![1, 2]))])
        .await
        .unwrap();
    eventually("the end of the leader epoch", async || {
        (name(two.fetch(None).await?.error_code) == "FENCED_LEADER_EPOCH").then_some(())
    })
    .await;
}
