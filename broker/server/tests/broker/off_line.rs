//! Partitions that cannot be opened at startup: their state is preserved, never reinvented.

use std::{fs, path::Path};

use broker_protocol::messages::{
    DeleteTopicsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, ListGroupsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    delete_topics::DeleteTopicState,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup},
};

use crate::support::{TestBroker, Wire, batch, name, values_of};

const METADATA: &str = "partition.metadata";
const OFFSETS: &str = "__consumer_offsets";

/// Makes a partition impossible to open, and returns a function that repairs it.
fn spoil(folder: &Path, partition: &str) -> impl FnOnce() + use<> {
    let path = folder.join("data").join(partition).join(METADATA);
    let sound = fs::read(&path).unwrap();
    fs::write(&path, "version: soon\n").unwrap();
    move || fs::write(path, sound).unwrap()
}

async fn leader_epochs(wire: &mut Wire) -> Vec<i32> {
    let all = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    let topics = wire.call(&all, 12).await.topics;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|found| found.leader_epoch).collect()
}

async fn set_retention(wire: &mut Wire, topic: &str) {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: topic.to_owned().into(),
            configs: vec![AlterableConfig {
                name: "retention.ms".into(),
                config_operation: 0,
                value: Some("12345".into()),
            }],
        }],
        ..IncrementalAlterConfigsRequest::default()
    };
    let response = wire.call(&request, 1).await;
    assert_eq!(name(response.responses[0].error_code), "NONE");
}

async fn delete(wire: &mut Wire, topic: &str) -> &'static str {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(topic.to_owned().into()),
            ..DeleteTopicState::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    name(wire.call(&request, 6).await.responses[0].error_code)
}

async fn committed(wire: &mut Wire) -> OffsetFetchResponseGroup {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: "readers".into(),
            topics: Some(vec![OffsetFetchRequestTopics {
                name: "orders".into(),
                partition_indexes: vec![0],
            }]),
            ..OffsetFetchRequestGroup::default()
        }],
        ..OffsetFetchRequest::default()
    };
    // It may be loading for a moment.
    while name(wire.call(&ListGroupsRequest::default(), 5).await.error_code) != "NONE" {
        tokio::task::yield_now().await;
    }
    wire.call(&request, 9).await.groups.remove(0)
}

async fn commit(wire: &mut Wire, offset: i64) -> &'static str {
    let request = OffsetCommitRequest {
        group_id: "readers".into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "orders".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: offset,
                ..OffsetCommitRequestPartition::default()
            }],
        }],
        ..OffsetCommitRequest::default()
    };
    name(wire.call(&request, 9).await.topics[0].partitions[0].error_code)
}

#[tokio::test]
async fn groups_on_an_offline_partition_are_not_reported_as_having_no_offsets() {
    let edit = |config: &mut broker_server::BrokerConfig| config.groups.offsets_partitions = 1;
    let broker = TestBroker::start_with(edit).await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    committed(&mut wire).await;
    assert_eq!(commit(&mut wire, 28).await, "NONE");
    let folder = broker.stop().await;
    let repair = spoil(folder.path(), "__consumer_offsets-0");
    let broker = TestBroker::start_on(folder, edit).await;
    let mut wire = broker.connect().await;
    let answer = committed(&mut wire).await;
    assert_eq!(name(answer.error_code), "COORDINATOR_NOT_AVAILABLE");
    assert_eq!(commit(&mut wire, 3).await, "COORDINATOR_NOT_AVAILABLE");
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["readers".into()],
        ..FindCoordinatorRequest::default()
    };
    let found = wire.call(&find, 4).await.coordinators.remove(0);
    assert_eq!(name(found.error_code), "COORDINATOR_NOT_AVAILABLE");
    let folder = broker.stop().await;
    repair();
    let broker = TestBroker::start_on(folder, edit).await;
    let answer = committed(&mut broker.connect().await).await;
    assert_eq!(answer.topics[0].partitions[0].committed_offset, 28);
}

#[tokio::test]
async fn permanently_lost_groups_start_over_once_their_topic_is_deleted() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    committed(&mut wire).await;
    assert_eq!(commit(&mut wire, 28).await, "NONE");
    assert_eq!(delete(&mut wire, OFFSETS).await, "INVALID_REQUEST");
    let folder = broker.stop().await;
    let _lost = spoil(folder.path(), "__consumer_offsets-0");
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    committed(&mut wire).await;
    assert_eq!(commit(&mut wire, 29).await, "COORDINATOR_NOT_AVAILABLE");
    assert_eq!(delete(&mut wire, OFFSETS).await, "NONE");
    let answer = committed(&mut wire).await;
    assert_eq!(answer.topics[0].partitions[0].committed_offset, -1);
    assert_eq!(commit(&mut wire, 30).await, "NONE");
    let folder = broker.stop().await;
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let answer = committed(&mut broker.connect().await).await;
    assert_eq!(answer.topics[0].partitions[0].committed_offset, 30);
}

#[tokio::test]
async fn groups_of_which_a_record_is_damaged_are_not_served_as_if_it_had_never_been_there() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 1).await;
    committed(&mut wire).await;
    assert_eq!(commit(&mut wire, 28).await, "NONE");
    let folder = broker.stop().await;
    let segment = "data/__consumer_offsets-0/00000000000000000000.log";
    let segment = folder.path().join(segment);
    let mut bytes = fs::read(&segment).unwrap();
    let key = bytes.windows(7).rposition(|name| name == b"readers");
    bytes[key.unwrap()] = b'l';
    fs::write(&segment, bytes).unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let answer = committed(&mut broker.connect().await).await;
    assert_eq!(name(answer.error_code), "COORDINATOR_NOT_AVAILABLE");
}

#[tokio::test]
async fn a_change_of_its_topic_leaves_the_leader_epoch_of_a_partition_that_is_offline() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 2).await;
    wire.append("orders", 0, batch(&["a"])).await;
    let mut folder = broker.kill().await;
    for _ in 0..2 {
        folder = TestBroker::start_on(folder, |_| {}).await.kill().await;
    }
    let repair = spoil(folder.path(), "orders-0");
    let broker = TestBroker::start_on(folder, |_| {}).await;
    set_retention(&mut broker.connect().await, "orders").await;
    let folder = broker.kill().await;
    repair();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    assert_eq!(leader_epochs(&mut broker.connect().await).await, [4, 4]);
}

#[tokio::test]
async fn a_topic_with_a_partition_that_cannot_be_opened_can_be_deleted_and_recreated() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 2).await;
    wire.append("orders", 0, batch(&["old"])).await;
    let folder = broker.stop().await;
    let _beyond_repair = spoil(folder.path(), "orders-0");
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    assert_eq!(delete(&mut wire, "orders").await, "NONE");
    wire.create_topic("orders", 1).await;
    assert_eq!(wire.append("orders", 0, batch(&["new"])).await, 0);
}

#[tokio::test]
async fn the_directory_of_another_topic_takes_only_its_partition_offline() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    wire.create_topic("orders", 2).await;
    wire.create_topic("others", 1).await;
    wire.append("orders", 0, batch(&["a"])).await;
    wire.append("orders", 1, batch(&["b"])).await;
    let folder = broker.stop().await;
    let data = folder.path().join("data");
    let path = data.join("orders-0").join(METADATA);
    let own = fs::read(&path).unwrap();
    fs::copy(data.join("others-0").join(METADATA), &path).unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    let refused = wire.produce("orders", 0, batch(&["x"])).await;
    assert_eq!(name(refused.error_code), "KAFKA_STORAGE_ERROR");
    assert_eq!(
        values_of(&wire.fetch("orders", 1, 0).await),
        [(0, "b".to_owned())]
    );
    // The broker still stops cleanly.
    let folder = broker.stop().await;
    fs::write(path, own).unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    assert_eq!(
        values_of(&wire.fetch("orders", 0, 0).await),
        [(0, "a".to_owned())]
    );
}
