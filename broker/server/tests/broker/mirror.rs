//! The append API: responses to a standalone mirror, and refusals.

use std::{fs, time::Duration};

use broker_protocol::{
    ByteString, frame,
    messages::{
        ApiKey, ApiVersionsRequest, DeleteTopicsRequest, MirrorAppendRequest, MirrorBeginRequest,
        MirrorBeginResponse, MirrorMoveStartRequest,
        delete_topics::DeleteTopicState,
        mirror_append::{MirrorAppendPartition, MirrorAppendTopic, MirrorPartitionResult},
        mirror_begin::MirrorSetting,
    },
};
use broker_server::{BrokerConfig, SaslConfig, SecurityProtocol};
use bytes::{Bytes, BytesMut};
use bytesize::ByteSize;
use uuid::Uuid;

use crate::support::{TestBroker, Wire, batch, name, read_all, values_of};

const ID: Uuid = Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

fn begin_request(topic: &str, partition_count: i32) -> MirrorBeginRequest {
    MirrorBeginRequest {
        topic: topic.to_owned().into(),
        topic_id: ID,
        source_cluster_id: "the-source".into(),
        partition_count,
        mirror_epoch: -1,
        settings: None,
        validate_only: false,
    }
}

pub(crate) async fn begin(
    wire: &mut Wire,
    topic: &str,
    partition_count: i32,
) -> MirrorBeginResponse {
    wire.call(&begin_request(topic, partition_count), 0).await
}

/// Sends a `MirrorBegin` that must succeed, and returns the mirror epoch.
async fn begun(wire: &mut Wire, topic: &str, partition_count: i32) -> i32 {
    let response = begin(wire, topic, partition_count).await;
    assert_eq!((response.error_code, &response.error_message), (0, &None));
    response.mirror_epoch
}

/// A batch at the offset that it has at its source, under leader epoch 3 there.
pub(crate) fn at(offset: i64, batch: &Bytes) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&3i32.to_be_bytes());
    bytes.into()
}

/// Records for one partition, with the log end that the mirror expects.
pub(crate) fn piece(partition: i32, log_end_offset: i64, records: Bytes) -> MirrorAppendPartition {
    MirrorAppendPartition {
        partition,
        log_end_offset,
        records: Some(records.into()),
    }
}

async fn append(
    wire: &mut Wire,
    topic_id: Uuid,
    mirror_epoch: i32,
    partitions: Vec<MirrorAppendPartition>,
) -> Vec<MirrorPartitionResult> {
    let request = MirrorAppendRequest {
        topics: vec![MirrorAppendTopic {
            topic_id,
            mirror_epoch,
            partitions,
        }],
    };
    let mut response = wire.call(&request, 0).await;
    assert_eq!(response.topics[0].topic_id, topic_id);
    response.topics.remove(0).partitions
}

/// Appends to one partition; the name of the error, what to do, and the log end.
pub(crate) async fn append_one(
    wire: &mut Wire,
    mirror_epoch: i32,
    piece: MirrorAppendPartition,
) -> (&'static str, &'static str, i64) {
    let result = append(wire, ID, mirror_epoch, vec![piece]).await.remove(0);
    assert_eq!(result.error_code == 0, result.error_message.is_none());
    (
        name(result.error_code),
        ["refused", "again", "gone"][usize::try_from(result.error_kind).unwrap()],
        result.log_end_offset,
    )
}

pub(crate) async fn move_start(
    wire: &mut Wire,
    mirror_epoch: i32,
    offset: i64,
    begins: bool,
) -> &'static str {
    let request = MirrorMoveStartRequest {
        topic_id: ID,
        mirror_epoch,
        partition: 0,
        offset,
        begins,
    };
    name(wire.call(&request, 0).await.error_code)
}

#[tokio::test]
async fn batches_of_many_partitions_come_in_one_request_and_keep_their_offsets() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let response = begin(&mut wire, "orders", 3).await;
    assert_eq!(response.mirror_epoch, 1);
    assert_eq!(response.max_request_bytes, 100 << 20);
    let ends: Vec<_> = response
        .partitions
        .iter()
        .map(|p| {
            (
                p.partition,
                p.log_start_offset,
                p.log_end_offset,
                p.leader_epoch,
            )
        })
        .collect();
    assert_eq!(ends, [(0, 0, 0, -1), (1, 0, 0, -1), (2, 0, 0, -1)]);
    let two = [at(0, &batch(&["a", "b"])), at(7, &batch(&["c"]))].concat();
    let pieces = vec![
        piece(0, 0, two.into()),
        piece(2, 0, at(0, &batch(&["d"]))),
        // Only queries the offsets.
        MirrorAppendPartition {
            partition: 1,
            ..MirrorAppendPartition::default()
        },
    ];
    let results = append(&mut wire, ID, 1, pieces).await;
    let ends: Vec<_> = results
        .iter()
        .map(|r| (r.partition, r.error_code, r.log_end_offset, r.leader_epoch))
        .collect();
    assert_eq!(ends, [(0, 0, 8, 3), (2, 0, 1, 3), (1, 0, 0, -1)]);
    let data = wire.fetch("orders", 0, 0).await;
    let expected = [(0, "a"), (1, "b"), (7, "c")].map(|(at, value)| (at, value.to_owned()));
    assert_eq!(values_of(&data), expected);
    assert_eq!(
        read_all(&mut wire, "orders", 2).await,
        [(0, "d".to_owned())]
    );
    // A second `MirrorBegin` adds partitions and returns their offsets.
    let response = begin(&mut wire, "orders", 4).await;
    let ends: Vec<_> = response
        .partitions
        .iter()
        .map(|p| p.log_end_offset)
        .collect();
    assert_eq!((response.mirror_epoch, ends), (2, vec![8, 0, 1, 0]));
}

#[tokio::test]
async fn a_batch_that_cannot_be_appended_is_named_and_valid_ones_are_accepted() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 2).await;
    let good = at(0, &batch(&["a", "b"]));
    assert_eq!(
        append_one(&mut wire, epoch, piece(0, 0, good.clone())).await,
        ("NONE", "refused", 2)
    );
    let next = at(2, &batch(&["c"]));
    let mut damaged = next.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let mut old_format = next.to_vec();
    old_format[16] = 1;
    let mut negative = next.to_vec();
    negative[8..12].copy_from_slice(&(-5i32).to_be_bytes());
    let mut overflowing = next.to_vec();
    overflowing[..8].copy_from_slice(&i64::MAX.to_be_bytes());
    let mut longer = next.to_vec();
    longer[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    for (what, records, error) in [
        ("checksum", Bytes::from(damaged), "CORRUPT_MESSAGE"),
        ("cut off", next.slice(..next.len() - 1), "CORRUPT_MESSAGE"),
        ("header cut off", next.slice(..30), "CORRUPT_MESSAGE"),
        ("no batch", Bytes::from(vec![7; 200]), "CORRUPT_MESSAGE"),
        ("format", old_format.into(), "CORRUPT_MESSAGE"),
        ("length below 0", negative.into(), "CORRUPT_MESSAGE"),
        ("length beyond", longer.into(), "CORRUPT_MESSAGE"),
        ("offset", overflowing.into(), "CORRUPT_MESSAGE"),
        ("below the log end", good.clone(), "INVALID_REQUEST"),
    ] {
        let pieces = vec![piece(0, 2, records), piece(1, 0, good.clone())];
        let results = append(&mut wire, ID, epoch, pieces).await;
        assert_eq!(name(results[0].error_code), error, "{what}");
        assert_eq!(results[0].error_kind, 0, "{what}");
        assert!(results[0].error_message.is_some(), "{what}");
        assert_eq!(results[0].log_end_offset, 2, "{what}");
        // Appended in the first iteration, and already present afterwards.
        assert_eq!(results[1].log_end_offset, 2, "{what}");
    }
    assert_eq!(
        append_one(&mut wire, epoch, piece(0, 2, next)).await,
        ("NONE", "refused", 3)
    );
}

#[tokio::test]
async fn a_mirror_with_the_wrong_log_end_gets_the_actual_one() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    let first = at(0, &batch(&["a", "b"]));
    append_one(&mut wire, epoch, piece(0, 0, first.clone())).await;
    // The mirror retries after a lost response, or continues after records that the broker has lost.
    for believed in [0, 5, -1] {
        let again = piece(0, believed, at(5, &batch(&["z"])));
        let outcome = append_one(&mut wire, epoch, again).await;
        assert_eq!(outcome, ("OFFSET_OUT_OF_RANGE", "again", 2), "{believed}");
    }
    let next = piece(0, 2, at(5, &batch(&["c"])));
    assert_eq!(
        append_one(&mut wire, epoch, next).await,
        ("NONE", "refused", 6)
    );
}

#[tokio::test]
async fn more_small_batches_than_are_taken_apart_at_once_are_all_appended_in_order() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    let one = batch(&["a"]);
    let mut many: Vec<u8> = (0..2500).flat_map(|offset| at(offset, &one)).collect();
    // Batches before a bad one are kept.
    many.extend_from_slice(&[7; 200]);
    let outcome = append_one(&mut wire, epoch, piece(0, 0, many.into())).await;
    assert_eq!((outcome.0, outcome.2), ("CORRUPT_MESSAGE", 2048));
    let rest: Vec<u8> = (2048..2500).flat_map(|offset| at(offset, &one)).collect();
    let outcome = append_one(&mut wire, epoch, piece(0, 2048, rest.into())).await;
    assert_eq!(outcome, ("NONE", "refused", 2500));
    assert_eq!(read_all(&mut wire, "orders", 0).await.len(), 2500);
}

#[tokio::test]
async fn only_the_newest_mirror_writes_and_only_to_copies() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let first = begun(&mut wire, "orders", 1).await;
    let second = begun(&mut wire, "orders", 1).await;
    let records = || piece(0, 0, at(0, &batch(&["a"])));
    let fenced = ("FENCED_LEADER_EPOCH", "refused", -1);
    let (epochs, min) = ([first, 0, -1], i32::MIN);
    for epoch in epochs.into_iter().chain([min]) {
        assert_eq!(append_one(&mut wire, epoch, records()).await, fenced);
        assert_eq!(
            move_start(&mut wire, epoch, 5, true).await,
            "FENCED_LEADER_EPOCH"
        );
    }
    // An epoch newer than the broker's must begin first.
    assert_eq!(
        append_one(&mut wire, second + 1, records()).await,
        ("UNKNOWN_LEADER_EPOCH", "gone", -1)
    );
    assert_eq!(
        append_one(&mut wire, second, piece(1, 0, Bytes::new())).await,
        ("UNKNOWN_TOPIC_OR_PARTITION", "gone", -1)
    );
    assert_eq!(
        append_one(&mut wire, second, piece(-1, 0, Bytes::new())).await,
        ("UNKNOWN_TOPIC_OR_PARTITION", "gone", -1)
    );
    let unknown = append(&mut wire, Uuid::from_u128(1), second, vec![records()]).await;
    assert_eq!(name(unknown[0].error_code), "UNKNOWN_TOPIC_ID");
    // No epoch grants access to a regular topic.
    wire.create_topic("own", 1).await;
    let own = topic_id(&mut wire, "own").await;
    for epoch in [-1, 0, 1, i32::MIN] {
        let refused = append(&mut wire, own, epoch, vec![records()]).await;
        assert_eq!(
            name(refused[0].error_code),
            "FENCED_LEADER_EPOCH",
            "{epoch}"
        );
    }
    assert_eq!(read_all(&mut wire, "own", 0).await, []);
    assert_eq!(
        append_one(&mut wire, second, records()).await,
        ("NONE", "refused", 1)
    );
}

async fn topic_id(wire: &mut Wire, topic: &str) -> Uuid {
    let all = broker_protocol::messages::MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let topics = wire.call(&all, 12).await.topics;
    let found = topics
        .iter()
        .find(|found| found.name.as_deref() == Some(topic));
    found.unwrap().topic_id
}

#[tokio::test]
async fn an_invalid_copy_is_refused_by_name_and_changes_nothing() {
    let broker = TestBroker::start_with(|config| config.max_partitions = 20).await;
    let mut wire = broker.connect().await;
    wire.create_topic("own", 1).await;
    let own_id = topic_id(&mut wire, "own").await;
    begun(&mut wire, "copy", 2).await;
    let own_cluster = broker.cluster_id.clone();
    type Edit = Box<dyn Fn(&mut MirrorBeginRequest)>;
    let cases: [(&str, &str, Edit); 13] = [
        ("a/b", "INVALID_TOPIC_EXCEPTION", Box::new(|_| {})),
        ("", "INVALID_TOPIC_EXCEPTION", Box::new(|_| {})),
        ("__consumer_offsets", "INVALID_REQUEST", Box::new(|_| {})),
        ("own", "TOPIC_ALREADY_EXISTS", Box::new(|_| {})),
        ("new", "INCONSISTENT_TOPIC_ID", Box::new(|_| {})),
        (
            "new",
            "INVALID_REQUEST",
            Box::new(|r| r.topic_id = Uuid::nil()),
        ),
        (
            "new",
            "INCONSISTENT_TOPIC_ID",
            Box::new(move |r| r.topic_id = own_id),
        ),
        (
            "copy",
            "TOPIC_ALREADY_EXISTS",
            Box::new(|r| r.topic_id = Uuid::from_u128(5)),
        ),
        (
            "copy",
            "TOPIC_ALREADY_EXISTS",
            Box::new(|r| r.source_cluster_id = "other".into()),
        ),
        (
            "copy",
            "INVALID_REQUEST",
            Box::new(move |r| r.source_cluster_id = own_cluster.as_str().into()),
        ),
        (
            "copy",
            "INVALID_REQUEST",
            Box::new(|r| r.source_cluster_id = "c".repeat(256).into()),
        ),
        (
            "copy",
            "INVALID_PARTITIONS",
            Box::new(|r| r.partition_count = 1),
        ),
        (
            "new",
            "POLICY_VIOLATION",
            Box::new(|r| {
                r.topic_id = Uuid::from_u128(5);
                r.partition_count = i32::MAX;
            }),
        ),
    ];
    for (topic, error, edit) in cases {
        for validate_only in [true, false] {
            let mut request = begin_request(topic, 2);
            edit(&mut request);
            request.validate_only = validate_only;
            let response = wire.call(&request, 0).await;
            assert_eq!(name(response.error_code), error, "{request:?}");
            assert!(response.error_message.is_some(), "{request:?}");
            assert_eq!(response.mirror_epoch, -1);
            assert_eq!(response.partitions, []);
        }
    }
    for partition_count in [0, -1] {
        let response = begin(&mut wire, "none", partition_count).await;
        assert_eq!(name(response.error_code), "INVALID_REQUEST");
    }
    assert_eq!(begun(&mut wire, "copy", 2).await, 2, "nothing was fenced");
}

#[tokio::test]
async fn validate_only_changes_nothing() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let mut request = begin_request("orders", 2);
    request.validate_only = true;
    let response = wire.call(&request, 0).await;
    assert_eq!((response.error_code, response.mirror_epoch), (0, -1));
    assert_eq!(response.partitions, []);
    let epoch = begun(&mut wire, "orders", 2).await;
    assert_eq!(epoch, 1, "there was no topic before");
    append_one(&mut wire, epoch, piece(1, 0, at(0, &batch(&["a"])))).await;
    request.partition_count = 5;
    let response = wire.call(&request, 0).await;
    let ends: Vec<_> = response
        .partitions
        .iter()
        .map(|p| p.log_end_offset)
        .collect();
    assert_eq!((response.mirror_epoch, ends), (-1, vec![0, 1]), "not grown");
    let next = piece(1, 1, at(1, &batch(&["b"])));
    assert_eq!(
        append_one(&mut wire, epoch, next).await,
        ("NONE", "refused", 2)
    );
}

#[tokio::test]
async fn a_restarted_broker_accepts_nothing_until_the_mirror_begins_again() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    append_one(&mut wire, epoch, piece(0, 0, at(0, &batch(&["a"])))).await;
    let folder = broker.kill().await;
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    let next = || piece(0, 1, at(1, &batch(&["b"])));
    assert_eq!(
        append_one(&mut wire, epoch, next()).await,
        ("UNKNOWN_LEADER_EPOCH", "gone", -1)
    );
    assert_eq!(
        append_one(&mut wire, epoch - 1, next()).await,
        ("FENCED_LEADER_EPOCH", "refused", -1)
    );
    let response = begin(&mut wire, "orders", 1).await;
    assert_eq!(response.partitions[0].log_end_offset, 1);
    assert_eq!(
        append_one(&mut wire, epoch, next()).await.0,
        "FENCED_LEADER_EPOCH"
    );
    let appended = append_one(&mut wire, response.mirror_epoch, next()).await;
    assert_eq!(appended, ("NONE", "refused", 2));
}

#[tokio::test]
async fn holding_the_newest_mirror_epoch_fences_no_mirror_and_holding_another_is_an_error() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    append_one(&mut wire, epoch, piece(0, 0, at(0, &batch(&["a"])))).await;
    let holding = |mirror_epoch, partitions| MirrorBeginRequest {
        mirror_epoch,
        ..begin_request("orders", partitions)
    };
    let response = wire.call(&holding(epoch, 2), 0).await;
    let ends = response.partitions.iter().map(|p| p.log_end_offset);
    assert_eq!(ends.collect::<Vec<_>>(), [1, 0]);
    assert_eq!((response.mirror_epoch, response.is_new), (epoch, false));
    let next = piece(1, 0, at(0, &batch(&["b"])));
    assert_eq!(
        append_one(&mut wire, epoch, next).await,
        ("NONE", "refused", 1)
    );
    let later = begun(&mut wire, "orders", 2).await;
    for (held, error, kind) in [
        (epoch, "FENCED_LEADER_EPOCH", 0),
        (0, "FENCED_LEADER_EPOCH", 0),
        (later + 1, "UNKNOWN_LEADER_EPOCH", 2),
        (i32::MAX, "UNKNOWN_LEADER_EPOCH", 2),
    ] {
        let response = wire.call(&holding(held, 5), 0).await;
        assert_eq!(name(response.error_code), error, "{held}");
        assert_eq!((response.error_kind, response.mirror_epoch), (kind, -1));
    }
    let asked = wire.call(&holding(later, 2), 0).await;
    assert_eq!((asked.mirror_epoch, asked.partitions.len()), (later, 2));
    // Only a broker restart raises it.
    let folder = broker.kill().await;
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    let asked = wire.call(&holding(later, 2), 0).await;
    assert_eq!(asked.mirror_epoch, later + 1);
}

#[tokio::test]
async fn settings_match_the_source_and_partitions_that_cannot_be_created_are_reported() {
    let broker = TestBroker::start_with(|config| config.max_partitions = 2).await;
    let mut wire = broker.connect().await;
    let set = |name: &str, value: &str| MirrorSetting {
        name: name.to_owned().into(),
        value: value.to_owned().into(),
    };
    let mut request = begin_request("orders", 2);
    request.settings = Some(vec![set("segment.bytes", "4096"), set("strange", "1")]);
    let response = wire.call(&request, 0).await;
    assert!(response.is_new);
    let left_out: Vec<&str> = response.left_out.iter().map(|left| &**left).collect();
    assert!(left_out[0].starts_with("strange = 1 ("), "{left_out:?}");
    assert_eq!(left_out.len(), 1);
    for (count, validate_only) in [(3, true), (3, false), (i32::MAX, true), (i32::MAX, false)] {
        let mut more = begin_request("orders", count);
        more.validate_only = validate_only;
        let response = wire.call(&more, 0).await;
        let codes = response.partitions.iter().map(|p| name(p.error_code));
        let expected = ["NONE", "NONE", "POLICY_VIOLATION"];
        assert_eq!(
            codes.collect::<Vec<_>>(),
            expected,
            "{count} {validate_only}"
        );
    }
}

#[tokio::test]
async fn a_copy_that_was_deleted_is_unknown() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some("orders".into()),
            ..DeleteTopicState::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(wire.call(&request, 6).await.responses[0].error_code, 0);
    assert_eq!(
        append_one(&mut wire, epoch, piece(0, 0, at(0, &batch(&["a"])))).await,
        ("UNKNOWN_TOPIC_ID", "gone", -1)
    );
    // `MirrorBegin` recreates the copy empty, and the previous writer stays fenced.
    let response = begin(&mut wire, "orders", 1).await;
    assert_eq!(
        (response.mirror_epoch, response.partitions[0].log_end_offset),
        (epoch + 1, 0)
    );
}

#[tokio::test]
async fn a_copy_begins_where_its_source_does_and_forgets_with_it() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 1).await;
    assert_eq!(
        move_start(&mut wire, epoch, -1, true).await,
        "INVALID_REQUEST"
    );
    assert_eq!(move_start(&mut wire, epoch, 100, true).await, "NONE");
    // The response was lost.
    assert_eq!(move_start(&mut wire, epoch, 100, true).await, "NONE");
    for offset in [100, 101] {
        let records = piece(0, offset, at(offset, &batch(&["a"])));
        assert_eq!(
            append_one(&mut wire, epoch, records).await,
            ("NONE", "refused", offset + 1)
        );
    }
    assert_eq!(
        move_start(&mut wire, epoch, 5, true).await,
        "INVALID_REQUEST"
    );
    assert_eq!(
        move_start(&mut wire, epoch, -1, false).await,
        "INVALID_REQUEST"
    );
    assert_eq!(move_start(&mut wire, epoch, 101, false).await, "NONE");
    assert_eq!(wire.list_offset("orders", 0, -2).await.offset, 101);
    // No further than there are records.
    assert_eq!(move_start(&mut wire, epoch, 1_000, false).await, "NONE");
    let asked = append_one(&mut wire, epoch, MirrorAppendPartition::default()).await;
    assert_eq!(asked, ("NONE", "refused", 102));
    assert_eq!(wire.list_offset("orders", 0, -2).await.offset, 102);
}

#[tokio::test]
async fn a_full_disk_refuses_for_a_while_and_an_offline_partition_until_it_is_mended() {
    let broker = TestBroker::start_with(|config| config.min_free_bytes = ByteSize(1 << 60)).await;
    let mut wire = broker.connect().await;
    let epoch = begun(&mut wire, "orders", 2).await;
    let records = || piece(0, 0, at(0, &batch(&["a"])));
    assert_eq!(
        append_one(&mut wire, epoch, records()).await,
        ("KAFKA_STORAGE_ERROR", "again", 0)
    );
    drop(wire);
    let folder = broker.stop().await;
    let metadata = folder.path().join("data/orders-0/partition.metadata");
    fs::write(metadata, "version: soon\n").unwrap();
    let broker = TestBroker::start_on(folder, |_| {}).await;
    let mut wire = broker.connect().await;
    let response = begin(&mut wire, "orders", 2).await;
    let [off_line, other] = &response.partitions[..] else {
        panic!("{response:?}");
    };
    assert_eq!((response.error_code, other.error_code), (0, 0));
    assert_eq!(name(off_line.error_code), "KAFKA_STORAGE_ERROR");
    let message = off_line.error_message.as_ref().unwrap();
    assert!(message.contains("orders-0 is offline"), "{message}");
    let epoch = response.mirror_epoch;
    let outcome = append_one(&mut wire, epoch, records()).await;
    assert_eq!(outcome, ("KAFKA_STORAGE_ERROR", "refused", -1));
}

#[tokio::test]
async fn the_api_is_offered_to_our_own_software_only() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    for (software, version, offered) in [
        ("logferry", 3, true),
        ("logferry", 4, true),
        ("apache-kafka-java", 4, false),
        ("librdkafka", 3, false),
        ("", 2, false),
        ("", 0, false),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: software.into(),
            client_software_version: "1".into(),
        };
        let rows = wire.call(&request, version).await.api_keys;
        let ours = rows.iter().filter(|row| row.api_key >= 20_000);
        let ours: Vec<i16> = ours.map(|row| row.api_key).collect();
        let expected: &[i16] = if offered {
            &[20_000, 20_001, 20_002, 20_003]
        } else {
            &[]
        };
        assert_eq!(ours, expected, "{software} {version}");
    }
    // An unknown version of the request itself is answered with Kafka's rows, too.
    let header = [0, 18, 0, 99, 0, 0, 0, 9, 0xff, 0xff, 0];
    wire.raw(&[0, 0, 0, 11]).await;
    wire.raw(&header).await;
    let (_, answer) = frame::decode_response::<broker_protocol::messages::ApiVersionsResponse>(
        wire.frame().await,
        0,
    )
    .unwrap();
    assert!(answer.api_keys.iter().all(|row| row.api_key < 20_000));
}

#[tokio::test]
async fn lengths_that_lie_end_the_connection_and_nothing_else() {
    let broker = TestBroker::start_with(|config| {
        config.max_request_bytes = ByteSize::mib(10);
        config.max_message_bytes = ByteSize::mib(1);
    })
    .await;
    let mut good = broker.connect().await;
    let epoch = begun(&mut good, "orders", 1).await;
    let request = MirrorAppendRequest {
        topics: vec![MirrorAppendTopic {
            topic_id: ID,
            mirror_epoch: epoch,
            partitions: vec![piece(0, 0, at(0, &batch(&["a"])))],
        }],
    };
    let mut out = BytesMut::new();
    frame::encode_request(&mut out, &request, 0, 1, None).unwrap();
    let whole = out.freeze();
    // Maximize each byte after the header in turn, and try every truncation.
    for place in 4 + 11..whole.len() {
        let mut lying = whole.to_vec();
        lying[place] = 0xff;
        let mut wire = broker.connect().await;
        wire.raw(&lying).await;
        let mut cut = whole[..place].to_vec();
        let length = i32::try_from(place - 4).unwrap();
        cut[..4].copy_from_slice(&length.to_be_bytes());
        let mut wire = broker.connect().await;
        wire.raw(&cut).await;
        wire.assert_closed().await;
    }
    // Larger than any request without records may be, and not larger than one with them.
    let large: Vec<u8> = vec![0; 9 << 20];
    let outcome = append_one(&mut good, epoch, piece(0, 0, large.into())).await;
    assert_eq!(outcome.0, "CORRUPT_MESSAGE");
    let mut wire = broker.connect().await;
    wire.raw(&i32::to_be_bytes((10 << 20) + 1)).await;
    wire.assert_closed().await;
    let asked = append_one(&mut good, epoch, MirrorAppendPartition::default()).await;
    assert_eq!(asked.0, "NONE");
}

#[tokio::test]
async fn an_unauthenticated_client_gets_no_response() {
    let edit = |config: &mut BrokerConfig| {
        config.protocol = SecurityProtocol::SaslPlaintext;
        config.sasl = Some(SaslConfig {
            users: [("mirror".to_owned(), broker_client::Secret::new("secret"))].into(),
            failure_delay: Duration::ZERO,
            ..SaslConfig::default()
        });
    };
    let broker = TestBroker::start_with(edit).await;
    let requests: [&dyn Fn() -> Bytes; 3] = [
        &|| framed(&begin_request("orders", 1)),
        &|| framed(&MirrorAppendRequest::default()),
        &|| framed(&MirrorMoveStartRequest::default()),
    ];
    for request in requests {
        let mut wire = broker.connect().await;
        wire.raw(&request()).await;
        wire.assert_closed().await;
    }
    let known = ApiKey::from_i16(20_000).map(ApiKey::name);
    assert_eq!(known, Some("MirrorBegin"));
}

fn framed<R: broker_protocol::messages::Request>(request: &R) -> Bytes {
    let mut out = BytesMut::new();
    let client_id = ByteString::from_static("m");
    frame::encode_request(&mut out, request, 0, 1, Some(&client_id)).unwrap();
    out.freeze()
}
