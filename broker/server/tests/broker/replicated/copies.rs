//! A cluster as a mirror's target, through the append API.

use std::time::Duration;

use broker_client::{
    Client, ClientConfig, FetchLimits, FetchPosition, IsolationLevel, MirrorAppend, MirrorMove,
    MirrorRefusal, MirrorRefusalKind, MirrorTopic,
};
use broker_protocol::{
    ErrorCode, TopicId,
    messages::FetchRequest,
    record::{BatchBuilder, Compression, RecordBatch, stamp},
    topic_settings::{MIRROR, MIRROR_ACCEPT_GAPS},
};
use broker_server::add_to_cluster;
use bytes::Bytes;
use uuid::Uuid;

use super::{Cluster, LONG, ORDERS, eventually, orders, settings};
use crate::support::{
    TestBroker, batch, batches_of, fetch_request, fill, only_partition, sequenced,
};

const ID: TopicId = TopicId(Uuid::from_u128(7));

/// Returns a batch as its source has it.
fn at(offset: i64, source_epoch: i32, batch: &Bytes) -> RecordBatch {
    let mut bytes = batch.to_vec();
    stamp(&mut bytes, offset, source_epoch).unwrap();
    RecordBatch::parse(bytes.into()).unwrap()
}

/// Returns the first batch of a transaction that never ends.
fn open_transaction(producer_id: i64) -> Bytes {
    let builder = BatchBuilder::new(Compression::None).with_producer(producer_id, 3, 0);
    fill(builder.transactional(true), &["open"])
}

fn source(mirror_epoch: Option<i32>) -> MirrorTopic {
    MirrorTopic {
        name: orders(),
        topic_id: ID,
        source_cluster_id: "dc1".to_owned(),
        partitions: 1,
        settings: Some(vec![("retention.ms".to_owned(), "-1".to_owned())]),
        mirror_epoch,
    }
}

/// A mirror of [`ORDERS`].
struct Writer {
    client: Client,
    mirror_epoch: i32,
}

/// A log end and the source epoch of the record before it.
type End = (i64, Option<i32>);

impl Writer {
    async fn begin(broker: &TestBroker) -> Self {
        let client = Client::connect(ClientConfig::new(&broker.address.to_string()))
            .await
            .unwrap();
        // A broker learns of a demotion a moment after the one that made it.
        let begun = eventually("the begin of a copy", async || {
            client
                .mirror_begin(&source(None), false)
                .await
                .unwrap()
                .ok()
        })
        .await;
        Self {
            client,
            mirror_epoch: begun.mirror_epoch,
        }
    }

    async fn try_append(
        &self,
        log_end_offset: i64,
        batches: &[RecordBatch],
    ) -> Option<Result<End, MirrorRefusal>> {
        let append = MirrorAppend {
            topic_id: ID,
            mirror_epoch: self.mirror_epoch,
            partition: 0,
            log_end_offset,
            batches: batches.to_vec(),
        };
        let outcome = self
            .client
            .mirror_append(0, &[append], Duration::from_secs(20))
            .await
            .ok()?
            .remove(0);
        Some(outcome.map(|at| (at.log_end_offset, at.leader_epoch)))
    }

    /// Returns the position once a leader reports it.
    async fn look(&self) -> End {
        eventually("a position", async || self.try_append(-1, &[]).await?.ok()).await
    }

    async fn append(&self, batches: &[RecordBatch]) -> End {
        let (end, _) = self.look().await;
        self.try_append(end, batches).await.unwrap().unwrap()
    }

    async fn begin_at(&self, offset: i64) -> Result<(), MirrorRefusal> {
        self.look().await;
        let to = MirrorMove {
            topic_id: ID,
            mirror_epoch: self.mirror_epoch,
            partition: 0,
            offset,
            begins: true,
        };
        self.client.mirror_move_start(&to).await.unwrap()
    }
}

/// Starts three brokers, and a mirror that knows only broker 3, which does not lead.
async fn with_copy() -> (Cluster, Writer) {
    let mut cluster = Cluster::empty(settings(LONG));
    cluster.start(&[1, 2, 3]).await;
    let writer = Writer::begin(&cluster.running[&3]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    (cluster, writer)
}

/// Returns the offset and the leader epoch of each batch that a `read_committed` consumer gets.
async fn stamps(cluster: &Cluster, id: i32, from: i64) -> Vec<(i64, i32)> {
    let request = FetchRequest {
        isolation_level: 1,
        ..fetch_request(ORDERS, 0, from)
    };
    let data = only_partition(cluster.wire(id).await.call(&request, 12).await);
    let stamp = |batch: &RecordBatch| {
        (
            batch.header().base_offset,
            batch.header().partition_leader_epoch,
        )
    };
    batches_of(&data).iter().map(stamp).collect()
}

#[tokio::test]
async fn a_copy_keeps_offsets_and_a_new_leader_knows_the_source_epoch() {
    let (mut cluster, writer) = with_copy().await;
    assert_eq!(writer.look().await, (0, None));
    let batches = [at(0, 7, &batch(&["a"])), at(5, 9, &batch(&["b"]))];
    assert_eq!(writer.append(&batches).await, (6, Some(9)));
    assert_eq!(
        cluster.produce(1, batch(&["own"]), 1000).await.0,
        "POLICY_VIOLATION"
    );

    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;
    assert_eq!(writer.look().await, (6, Some(9)));
    assert_eq!(
        writer.append(&[at(8, 9, &batch(&["c"]))]).await,
        (9, Some(9))
    );
    assert_eq!(stamps(&cluster, 2, 0).await, [(0, 0), (5, 0), (8, 1)]);
    cluster.start(&[1]).await;
    cluster.agree(&[1, 2, 3]).await;

    let again = writer
        .client
        .mirror_begin(&source(Some(writer.mirror_epoch)), false)
        .await;
    assert_eq!(again.unwrap().unwrap().mirror_epoch, writer.mirror_epoch);
    let kept = writer
        .client
        .topic_config(&orders(), "min.insync.replicas")
        .await;
    assert_eq!(kept.unwrap().as_deref(), Some("2"));
}

#[tokio::test]
async fn a_mirror_that_begins_at_another_broker_fences_the_first() {
    let (cluster, first) = with_copy().await;
    first.append(&[at(0, 7, &batch(&["a"]))]).await;
    let second = Writer::begin(&cluster.running[&2]).await;
    assert_eq!(
        second.append(&[at(1, 7, &batch(&["b"]))]).await,
        (2, Some(7))
    );
    let refused = first
        .try_append(2, &[at(2, 7, &batch(&["c"]))])
        .await
        .unwrap();
    assert_eq!(refused.unwrap_err().code, ErrorCode::FencedLeaderEpoch);
    let refused = first
        .client
        .mirror_begin(&source(Some(first.mirror_epoch)), false)
        .await
        .unwrap();
    assert_eq!(refused.unwrap_err().code, ErrorCode::FencedLeaderEpoch);
}

#[tokio::test]
async fn a_mirror_learns_no_position_that_is_not_committed() {
    let (mut cluster, writer) = with_copy().await;
    writer.append(&[at(0, 7, &batch(&["a"]))]).await;
    cluster.kill(3).await;
    let refusal = writer
        .try_append(1, &[at(1, 7, &batch(&["b"]))])
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(
        (refusal.kind, refusal.standing),
        (MirrorRefusalKind::Retriable, None)
    );
    cluster.start(&[3]).await;
    assert_eq!(writer.look().await, (2, Some(7)));

    cluster.stop(2).await;
    cluster.stop(3).await;
    cluster.settles(1, &[1]).await;
    // A broker shows a change before its partitions have it. Once it serves a later topic, they do.
    assert_eq!(cluster.create("later", &[1], &[]).await.0, "NONE");
    eventually("the later topic", async || {
        let listed = cluster.wire(1).await.list_offset("later", 0, -2).await;
        (listed.error_code == 0).then_some(())
    })
    .await;
    let refusal = writer
        .try_append(2, &[at(2, 7, &batch(&["c"]))])
        .await
        .unwrap()
        .unwrap_err();
    assert!(refusal.message.contains("too few replicas"), "{refusal}");
    assert_eq!(writer.look().await, (2, Some(7)));
}

#[tokio::test]
async fn every_leader_of_a_promoted_copy_forgets_the_producers_of_the_source() {
    let (mut cluster, writer) = with_copy().await;
    let copied = [
        sequenced(1, 0, 0, &["a"]),
        sequenced(2, 0, 0, &["b"]),
        open_transaction(3),
    ];
    let copied: Vec<_> = (0..)
        .zip(&copied)
        .map(|(offset, batch)| at(offset, 7, batch))
        .collect();
    writer.append(&copied).await;
    writer
        .client
        .alter_topic_config(&orders(), &[(MIRROR, None)])
        .await
        .unwrap();
    let produce = async |cluster: &Cluster, id, producer| {
        let first = async || {
            cluster
                .produce(id, sequenced(producer, 0, 0, &["own"]), 15_000)
                .await
        };
        eventually("a record", async || {
            Some(first().await).filter(|(error, _)| *error == "NONE")
        })
        .await
        .1
    };
    // The abort marker has offset 3.
    assert_eq!(produce(&cluster, 1, 1).await, 4);
    let stamped = stamps(&cluster, 1, 0).await;
    assert!(stamped.len() == 5 && stamped[3].1 > 7, "{stamped:?}");
    let refused = writer
        .client
        .mirror_begin(&source(Some(writer.mirror_epoch)), false)
        .await
        .unwrap();
    assert_eq!(refused.unwrap_err().kind, MirrorRefusalKind::Promoted);

    cluster.stop(1).await;
    cluster.settles(2, &[2, 3]).await;
    assert_eq!(
        produce(&cluster, 2, 1).await,
        4,
        "a retry is still recognised"
    );
    assert_eq!(produce(&cluster, 2, 2).await, 5);
    assert_eq!(produce(&cluster, 2, 3).await, 6);

    let own_epoch = stamps(&cluster, 2, 6).await[0].1;
    writer
        .client
        .alter_topic_config(&orders(), &[(MIRROR, Some("dc1"))])
        .await
        .unwrap();
    assert_eq!(
        Writer::begin(&cluster.running[&3]).await.look().await,
        (7, Some(own_epoch))
    );
}

#[tokio::test]
async fn a_demoted_copy_no_longer_reports_the_epochs_of_its_earlier_source() {
    let (cluster, writer) = with_copy().await;
    writer.append(&[at(0, 7, &batch(&["a"]))]).await;
    for source in [None, Some("dc1")] {
        writer
            .client
            .alter_topic_config(&orders(), &[(MIRROR, source)])
            .await
            .unwrap();
    }
    assert_eq!(
        Writer::begin(&cluster.running[&1]).await.look().await,
        (1, Some(0))
    );
}

#[tokio::test]
async fn a_copy_that_is_recreated_with_its_id_while_a_broker_is_away_has_none_of_the_old_records() {
    let (mut cluster, old) = with_copy().await;
    old.append(&[at(0, 7, &batch(&["old", "older"]))]).await;
    cluster.stop(3).await;
    cluster.start(&[4]).await;
    old.client.delete_topic(&orders()).await.unwrap();
    eventually("the deletion", async || {
        cluster.described(1).await.is_none().then_some(())
    })
    .await;

    let new = Writer::begin(&cluster.running[&1]).await;
    assert_eq!(
        new.append(&[at(0, 8, &batch(&["new"]))]).await,
        (1, Some(8))
    );
    assert!(
        stamps(&cluster, 1, 0).await[0].1 > 0,
        "readers of the old copy know epoch 0"
    );
    let described = new.client.topics(Some(&[orders()])).await.unwrap();
    assert_eq!(described[0].topic_id, Some(ID));
    let from = FetchPosition {
        topic: orders(),
        topic_id: ID,
        partition: 0,
        leader_epoch: None,
        offset: 0,
        max_bytes: 1000,
    };
    let limits = FetchLimits {
        max_bytes: 1000,
        min_bytes: 0,
        max_wait: Duration::ZERO,
        isolation: IsolationLevel::ReadUncommitted,
    };
    let fetched = new
        .client
        .fetch_from(1)
        .await
        .unwrap()
        .fetch(&[from], limits)
        .await
        .unwrap();
    assert_eq!((fetched[0].error, fetched[0].readable_end), (None, 1));
    let refused = old
        .try_append(1, &[at(1, 7, &batch(&["late"]))])
        .await
        .unwrap();
    assert_eq!(refused.unwrap_err().code, ErrorCode::FencedLeaderEpoch);
    // A follower that has missed the deletion still fetches by the source's id.
    let mut stale = fetch_request(ORDERS, 0, 0);
    (stale.topics[0].topic_id, stale.replica_state.replica_id) = (ID.0, 2);
    let answer = only_partition(cluster.wire(1).await.call(&stale, 15).await);
    assert_eq!(answer.error_code, ErrorCode::UnknownTopicId.code());
    cluster.start(&[3]).await;
    eventually("the old log goes", async || {
        cluster.log(3).is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn followers_take_over_a_late_start_and_an_accepted_gap() {
    let (cluster, writer) = with_copy().await;
    writer.begin_at(100).await.unwrap();
    let open = [
        at(100, 7, &open_transaction(3)),
        at(101, 7, &open_transaction(4)),
    ];
    assert_eq!(writer.append(&open).await, (102, Some(7)));
    assert_eq!(
        writer.begin_at(500).await.unwrap_err().code,
        ErrorCode::InvalidRequest
    );
    writer
        .client
        .alter_topic_config(&orders(), &[(MIRROR_ACCEPT_GAPS, Some("true"))])
        .await
        .unwrap();
    eventually("no room for both abort markers", async || {
        let refusal = writer.begin_at(103).await.err();
        refusal.filter(|refusal| !refusal.message.contains("already holds"))
    })
    .await;
    writer.begin_at(500).await.unwrap();
    assert_eq!(
        writer.append(&[at(500, 8, &batch(&["after"]))]).await,
        (501, Some(8))
    );
    assert_eq!(
        stamps(&cluster, 1, 100).await,
        [100, 101, 102, 103, 499, 500].map(|offset| (offset, 0))
    );
    cluster.agree(&[1, 2, 3]).await;
}

#[tokio::test]
async fn a_leader_that_never_had_the_records_of_an_emptied_copy_knows_their_source_epoch() {
    let (mut cluster, writer) = with_copy().await;
    cluster.stop(1).await;
    writer.append(&[at(0, 7, &batch(&["a"]))]).await;
    let emptied = MirrorMove {
        topic_id: ID,
        mirror_epoch: writer.mirror_epoch,
        partition: 0,
        offset: 1,
        begins: false,
    };
    writer
        .client
        .mirror_move_start(&emptied)
        .await
        .unwrap()
        .unwrap();
    cluster.start(&[1]).await;
    cluster.settles(1, &[1, 2, 3]).await;
    assert_eq!(writer.look().await, (1, Some(7)));
}

#[tokio::test]
async fn a_single_broker_takes_its_copies_into_a_cluster() {
    let mut cluster = Cluster::empty(settings(LONG));
    let single = TestBroker::start_on(cluster.folder(1), |_| {}).await;
    Writer::begin(&single)
        .await
        .append(&[at(0, 7, &batch(&["a"]))])
        .await;
    single.stop().await;
    add_to_cluster(&cluster.config(1), false).await.unwrap();
    cluster.start(&[1]).await;
    let writer = Writer::begin(&cluster.running[&1]).await;
    assert_eq!(writer.look().await, (1, Some(7)));
    assert_eq!(
        writer.append(&[at(1, 7, &batch(&["b"]))]).await,
        (2, Some(7))
    );
    assert!(stamps(&cluster, 1, 1).await[0].1 > 7);
}
