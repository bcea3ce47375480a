//! Tests logferry's extension APIs against the bytes in `docs/internals/append-api.md`, their only reference.

use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use super::{Mutated, Ours, SHAPES, check_hostile, decode_whole, encode, sample, versions};
use crate::frame::{self, RequestHeader};
use crate::messages::mirror_append::{
    MirrorAppendPartition, MirrorAppendTopic, MirrorAppendTopicResult, MirrorPartitionResult,
};
use crate::messages::mirror_begin::{MirrorBeginPartition, MirrorSetting};
use crate::messages::{
    ApiKey, Message as _, MirrorAppendRequest, MirrorAppendResponse, MirrorBeginRequest,
    MirrorBeginResponse, MirrorMoveStartRequest, MirrorMoveStartResponse, MirrorSourceEndsRequest,
    MirrorSourceEndsResponse,
};

macro_rules! for_each_of_ours {
    ($($name:ident)+) => {
        pub(super) const NAMES: &[&str] = &[$(stringify!($name)),+];

        pub(super) fn check_hostile_bytes(bytes: &Bytes) {
            $(for version in versions::<$name>() {
                check_hostile::<$name>(bytes, version);
            })+
        }

        pub(super) fn check_mutated(mutated: &Mutated) {
            $(mutated.check::<$name>();)+
        }

        #[test]
        fn every_value_comes_back() {
            $(comes_back::<$name>();)+
        }
    };
}

for_each_of_ours! {
    MirrorBeginRequest MirrorBeginResponse
    MirrorAppendRequest MirrorAppendResponse
    MirrorMoveStartRequest MirrorMoveStartResponse
    MirrorSourceEndsRequest MirrorSourceEndsResponse
}

fn comes_back<O: Ours>() {
    for version in versions::<O>() {
        for shape in SHAPES {
            for seed in 0..40 {
                let value: O = sample(shape, seed, version);
                assert_eq!(decode_whole::<O>(&encode(&value, version), version), value);
            }
        }
    }
}

fn topic_id() -> Uuid {
    Uuid::from_bytes(*b"0123456789abcdef")
}

#[test]
fn a_request_to_append_is_these_bytes() {
    let partition = MirrorAppendPartition {
        partition: 3,
        log_end_offset: 100,
        records: Some(Bytes::from_static(b"batch").into()),
    };
    let request = MirrorAppendRequest {
        topics: vec![MirrorAppendTopic {
            topic_id: topic_id(),
            mirror_epoch: 7,
            partitions: vec![partition],
        }],
    };
    let mut out = BytesMut::new();
    frame::encode_request(&mut out, &request, 0, 9, Some(&"m".into())).unwrap();
    let expected = [
        &[0, 0, 0, 55][..],                 // length
        &[0x4e, 0x21, 0, 0, 0, 0, 0, 9],    // key 20001, version 0, correlation id
        &[0, 1, b'm', 0],                   // client id, no tagged fields
        &[2],                               // one topic
        b"0123456789abcdef",                // its id
        &[0, 0, 0, 7],                      // mirror epoch
        &[2, 0, 0, 0, 3],                   // one partition: 3
        &[0, 0, 0, 0, 0, 0, 0, 100],        // log end
        &[6, b'b', b'a', b't', b'c', b'h'], // five bytes of records
        &[0, 0, 0],                         // no tagged fields
    ]
    .concat();
    assert_eq!(&out[..], expected);
    let mut bytes = out.freeze().slice(frame::PREFIX_LEN..);
    let header = RequestHeader::decode(&mut bytes).unwrap();
    assert_eq!(header.api_key, ApiKey::MirrorAppend.code());
    assert_eq!(decode_whole::<MirrorAppendRequest>(&bytes, 0), request);
}

#[test]
fn a_request_to_begin_is_these_bytes() {
    let request = MirrorBeginRequest {
        topic: "t".into(),
        topic_id: topic_id(),
        source_cluster_id: "c".into(),
        partition_count: 6,
        mirror_epoch: 7,
        settings: Some(vec![MirrorSetting {
            name: "k".into(),
            value: "v".into(),
        }]),
        validate_only: true,
    };
    let expected = [
        &[2, b't'][..],
        b"0123456789abcdef",
        &[2, b'c', 0, 0, 0, 6],
        &[0, 0, 0, 7],
        &[2, 2, b'k', 2, b'v', 0], // one setting
        &[1, 0],
    ]
    .concat();
    assert_eq!(encode(&request, 0), expected);
}

#[test]
fn a_request_to_move_a_start_is_these_bytes() {
    let request = MirrorMoveStartRequest {
        topic_id: topic_id(),
        mirror_epoch: 7,
        partition: 3,
        offset: 100,
        begins: true,
    };
    let expected = [
        &b"0123456789abcdef"[..],
        &[0, 0, 0, 7, 0, 0, 0, 3],
        &[0, 0, 0, 0, 0, 0, 0, 100],
        &[1, 0],
    ]
    .concat();
    assert_eq!(encode(&request, 0), expected);
}

#[test]
fn errors_are_counted_wherever_they_stand() {
    let mut found = Vec::new();
    let begun = MirrorBeginResponse {
        error_code: 1,
        partitions: vec![MirrorBeginPartition {
            error_code: 2,
            ..MirrorBeginPartition::default()
        }],
        ..MirrorBeginResponse::default()
    };
    begun.error_codes(&mut |code| found.push(code));
    let appended = MirrorAppendResponse {
        topics: vec![MirrorAppendTopicResult {
            topic_id: topic_id(),
            partitions: vec![MirrorPartitionResult {
                error_code: 3,
                ..MirrorPartitionResult::default()
            }],
        }],
    };
    appended.error_codes(&mut |code| found.push(code));
    let moved = MirrorMoveStartResponse {
        error_code: 4,
        ..MirrorMoveStartResponse::default()
    };
    moved.error_codes(&mut |code| found.push(code));
    assert_eq!(found, [1, 2, 3, 4]);
}

#[test]
fn our_api_keys_do_not_collide_with_kafkas() {
    assert!(ApiKey::MirrorBegin.is_ours() && ApiKey::MirrorMoveStart.is_ours());
    assert!(!ApiKey::DescribeTopicPartitions.is_ours());
    assert_eq!(ApiKey::from_i16(20_001), Some(ApiKey::MirrorAppend));
}
