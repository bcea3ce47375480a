//! Topics that are copies, and the transactions of their sources.

use std::{fs, path::Path, sync::Arc};

use broker_protocol::{
    TopicId, TopicName,
    messages::{
        DescribeProducersRequest, FetchRequest, IncrementalAlterConfigsRequest, ListOffsetsRequest,
        describe_producers as producers,
        fetch::PartitionData,
        incremental_alter_configs as incremental,
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
    record::{BatchBuilder, Compression, ControlType, RecordBatch, control_batch, stamp},
};
use broker_server::{MirroredPartition, MirroredTopic};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::support::{
    PATIENCE, TestBroker, Wire, batch, batches_of, fetch_request, fill, only_partition, values_of,
};

const TOPIC: &str = "orders";
const COORDINATOR: i32 = 5;
const LATEST: i64 = -1;

/// The next batch in a source's log.
enum What<'a> {
    Plain(&'a str),
    Data(i64, &'a str),
    Commit(i64),
    Abort(i64),
}
use What::{Abort, Commit, Data, Plain};

/// A mirror of one partition.
struct Copied {
    to: MirroredPartition,
    end: i64,
}

impl Copied {
    async fn begin(broker: &TestBroker) -> Self {
        let topic = MirroredTopic {
            name: TopicName::new(TOPIC).unwrap(),
            topic_id: TopicId(uuid()),
            cluster_id: "source".to_owned(),
            partitions: 1,
            settings: None,
        };
        let followed = broker.mirror.follow(topic).await.unwrap();
        let at = followed.partitions.into_iter().next().unwrap().unwrap();
        let (to, end) = (at.partition, at.log_end_offset);
        Self { to, end }
    }

    /// Appends a batch for each, at the source's offsets.
    async fn append(&mut self, broker: &TestBroker, what: &[What<'_>]) {
        let mut batches = Vec::new();
        for what in what {
            let plain = BatchBuilder::new(Compression::None);
            let marker = |end, producer| control_batch(end, producer, 0, COORDINATOR, 1000);
            let bytes = match *what {
                Plain(value) => batch(&[value]),
                Data(producer, value) => {
                    let sequence = i32::try_from(self.end).unwrap();
                    let builder = plain.with_producer(producer, 0, sequence);
                    fill(builder.transactional(true), &[value])
                }
                Commit(producer) => marker(ControlType::Commit, producer).unwrap(),
                Abort(producer) => marker(ControlType::Abort, producer).unwrap(),
            };
            let mut bytes = bytes.to_vec();
            stamp(&mut bytes, self.end, 3).unwrap();
            self.end += 1;
            batches.push(RecordBatch::parse(bytes.into()).unwrap());
        }
        let end = broker.mirror.append(&self.to, batches).await;
        assert_eq!(end.unwrap(), self.end);
    }
}

fn uuid() -> uuid::Uuid {
    uuid::Uuid::from_u128(7)
}

fn request(offset: i64, committed: bool) -> FetchRequest {
    FetchRequest {
        isolation_level: i8::from(committed),
        ..fetch_request(TOPIC, 0, offset)
    }
}

async fn fetch(wire: &mut Wire, offset: i64, committed: bool) -> PartitionData {
    only_partition(wire.call(&request(offset, committed), 12).await)
}

/// First offsets of the batches of a response.
fn offsets_of(data: &PartitionData) -> Vec<i64> {
    let batches = batches_of(data).into_iter();
    batches.map(|batch| batch.header().base_offset).collect()
}

/// Producer and first offset of each aborted transaction that a response names.
fn aborted(data: &PartitionData) -> Vec<(i64, i64)> {
    let named = data.aborted_transactions.as_ref().expect("a list").iter();
    named
        .map(|aborted| (aborted.producer_id, aborted.first_offset))
        .collect()
}

/// Returns all batches and aborted transactions that a `read_committed` client gets from an offset. This
/// takes several fetches: a response ends with its segment, and a restart rolls a new segment.
async fn committed(wire: &mut Wire, mut offset: i64) -> (Vec<RecordBatch>, Vec<(i64, i64)>) {
    let (mut batches, mut named) = (Vec::new(), Vec::new());
    loop {
        let data = fetch(wire, offset, true).await;
        assert_eq!(data.error_code, 0);
        if offset == data.last_stable_offset {
            return (batches, named);
        }
        batches.extend(batches_of(&data));
        offset = batches.last().unwrap().header().next_offset();
        for aborted in aborted(&data) {
            if !named.contains(&aborted) {
                named.push(aborted);
            }
        }
    }
}

async fn latest(wire: &mut Wire, isolation_level: i8, timestamp: i64) -> i64 {
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics: vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![ListOffsetsPartition {
                timestamp,
                ..ListOffsetsPartition::default()
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    wire.call(&request, 7).await.topics[0].partitions[0].offset
}

/// Producer, coordinator epoch and first offset of the open transaction of each.
async fn producers_of(wire: &mut Wire) -> Vec<(i64, i32, i64)> {
    let request = DescribeProducersRequest {
        topics: vec![producers::TopicRequest {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }],
    };
    let response = wire.call(&request, 0).await;
    let active = response.topics[0].partitions[0].active_producers.iter();
    let mut reported: Vec<_> = active
        .map(|producer| {
            (
                producer.producer_id,
                producer.coordinator_epoch,
                producer.current_txn_start_offset,
            )
        })
        .collect();
    reported.sort_unstable();
    reported
}

async fn promote(wire: &mut Wire) {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.into(),
            configs: vec![incremental::AlterableConfig {
                name: "logferry.mirror".into(),
                config_operation: 1,
                value: None,
            }],
        }],
        validate_only: false,
    };
    let response = wire.call(&request, 1).await;
    let reported = &response.responses[0];
    assert_eq!((reported.error_code, &reported.error_message), (0, &None));
}

#[tokio::test]
async fn committed_records_are_read_up_to_the_first_open_transaction_with_the_aborted_ones_named() {
    let mut broker = TestBroker::start().await;
    let mut copied = Copied::begin(&broker).await;
    let script = [
        Plain("a"),
        Data(7, "b"),
        Data(8, "c"),
        Abort(7),
        Data(7, "d"),
        Commit(8),
        Data(9, "e"),
        Abort(7),
        Plain("f"),
    ];
    copied.append(&broker, &script).await;
    for kills in 0..3 {
        let mut wire = broker.connect().await;
        let data = fetch(&mut wire, 0, true).await;
        assert_eq!(offsets_of(&data), [0, 1, 2, 3, 4, 5]);
        assert_eq!((data.last_stable_offset, data.high_watermark), (6, 9));
        assert_eq!(aborted(&data), [(7, 1), (7, 4)]);
        assert_eq!(aborted(&fetch(&mut wire, 4, true).await), [(7, 4)]);
        let data = fetch(&mut wire, 6, true).await;
        assert_eq!((offsets_of(&data), data.error_code), (vec![], 0));
        let data = fetch(&mut wire, 0, false).await;
        assert_eq!(offsets_of(&data).len(), 9);
        assert_eq!((data.last_stable_offset, data.high_watermark), (6, 9));
        assert_eq!(data.aborted_transactions, None);
        assert_eq!(latest(&mut wire, 1, LATEST).await, 6);
        assert_eq!(latest(&mut wire, 0, LATEST).await, 9);
        let reported = producers_of(&mut wire).await;
        assert_eq!(
            reported,
            [(7, COORDINATOR, -1), (8, COORDINATOR, -1), (9, -1, 6)]
        );
        let folder = if kills == 0 {
            broker.stop().await
        } else {
            broker.kill().await
        };
        broker = TestBroker::start_on(folder, |_| {}).await;
    }
    let mut copied = Copied::begin(&broker).await;
    copied.append(&broker, &[Abort(9)]).await;
    let mut wire = broker.connect().await;
    let data = fetch(&mut wire, 6, true).await;
    assert_eq!((data.last_stable_offset, data.high_watermark), (10, 10));
    // The marker of the second is in the next segment.
    assert_eq!(
        (offsets_of(&data), aborted(&data)),
        (vec![6, 7, 8], vec![(7, 4), (9, 6)])
    );
    assert_eq!(committed(&mut wire, 6).await.0.len(), 4);
}

#[tokio::test]
async fn a_fetch_that_waits_hears_of_a_transaction_that_ends_however_short_its_marker() {
    let broker = TestBroker::start().await;
    let mut copied = Copied::begin(&broker).await;
    let long = "v".repeat(5_000);
    copied
        .append(&broker, &[Data(7, &long), Plain(&long)])
        .await;
    let mut wire = broker.connect().await;
    let waiting = FetchRequest {
        max_wait_ms: i32::MAX,
        min_bytes: 9_000,
        ..request(0, true)
    };
    wire.send(&waiting, 12).await;
    // The response of another connection shows that the wait may have begun; it must not matter whether it
    // has.
    fetch(&mut broker.connect().await, 0, true).await;
    copied.append(&broker, &[Commit(7)]).await;
    let (_, response) = timeout(PATIENCE, wire.receive::<FetchRequest>(12))
        .await
        .expect("a response in time");
    assert_eq!(offsets_of(&only_partition(response)), [0, 1, 2]);
}

#[tokio::test]
async fn records_sent_from_their_file_come_with_the_aborted_ones_too_and_end_at_the_last_stable_offset()
 {
    let broker = TestBroker::start().await;
    let mut copied = Copied::begin(&broker).await;
    let long = "v".repeat(50_000);
    let script = [
        Data(7, &long),
        Abort(7),
        Plain(&long),
        Data(8, &long),
        Plain(&long),
    ];
    copied.append(&broker, &script).await;
    let mut wire = broker.connect().await;
    let data = fetch(&mut wire, 0, true).await;
    assert_eq!(offsets_of(&data), [0, 1, 2]);
    assert_eq!(aborted(&data), [(7, 0)]);
    assert_eq!(offsets_of(&fetch(&mut wire, 0, false).await).len(), 5);
}

#[tokio::test]
async fn read_committed_finds_no_timestamp_past_the_last_stable_offset() {
    let broker = TestBroker::start().await;
    let mut copied = Copied::begin(&broker).await;
    copied.append(&broker, &[Data(7, "a"), Plain("b")]).await;
    let mut wire = broker.connect().await;
    assert_eq!(latest(&mut wire, 0, 1000).await, 0);
    assert_eq!(latest(&mut wire, 1, 1000).await, -1);
    copied.append(&broker, &[Commit(7)]).await;
    assert_eq!(latest(&mut wire, 1, 1000).await, 0);
}

/// Copies a directory with what is in it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

async fn check_promoted(broker: &TestBroker) {
    let mut wire = broker.connect().await;
    let (batches, aborted) = committed(&mut wire, 0).await;
    assert_eq!(batches.len(), 6);
    assert_eq!(aborted, [(8, 1), (7, 3)]);
    let markers: Vec<_> = batches
        .iter()
        .skip(4)
        .map(|batch| (batch.header().producer_id, batch.control_record().unwrap()))
        .collect();
    let types = markers.iter().map(|(id, record)| {
        let record = record.unwrap();
        (*id, record.control_type, record.coordinator_epoch)
    });
    let expected = [
        // Producer 8 has no known coordinator.
        (8, ControlType::Abort, Some(0)),
        (7, ControlType::Abort, Some(COORDINATOR)),
    ];
    assert_eq!(types.collect::<Vec<_>>(), expected);
    assert_eq!(producers_of(&mut wire).await, []);
}

#[tokio::test]
async fn promotion_aborts_what_is_open_and_a_start_finishes_one_that_was_cut_short() {
    let broker = TestBroker::start().await;
    let mut copied = Copied::begin(&broker).await;
    let script = [Data(7, "a"), Data(8, "b"), Commit(7), Data(7, "c")];
    copied.append(&broker, &script).await;
    let folder = broker.kill().await;
    let (data, before) = (folder.path().join("data"), folder.path().join("before"));
    copy(&data, &before);
    let broker = TestBroker::start_on(folder, |_| {}).await;
    promote(&mut broker.connect().await).await;
    check_promoted(&broker).await;
    let folder = broker.kill().await;
    // Simulate a crash right after the metadata write.
    fs::copy(data.join("topics.json"), before.join("topics.json")).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&before, &data).unwrap();
    let broker = TestBroker::start_on(Arc::clone(&folder), |_| {}).await;
    check_promoted(&broker).await;
    let mut wire = broker.connect().await;
    assert_eq!(wire.append(TOPIC, 0, batch(&["mine"])).await, 6);
    let broker = restart(broker).await;
    let data = fetch(&mut broker.connect().await, 6, true).await;
    assert_eq!(values_of(&data), [(6, "mine".to_owned())]);
}

async fn restart(broker: TestBroker) -> TestBroker {
    let folder: Arc<TempDir> = broker.kill().await;
    TestBroker::start_on(folder, |_| {}).await
}
