//! Writes the seed inputs to `corpus`. Run `cargo run --example seeds` in `tests/fuzz`.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use broker_avro::from_json;
use broker_avro::schema::SchemaText;
use broker_protocol::ByteString;
use broker_protocol::frame::{PREFIX_LEN, encode_request};
use broker_protocol::ids::TopicId;
use broker_protocol::messages::create_topics::CreatableTopic;
use broker_protocol::messages::fetch::{FetchPartition, FetchTopic};
use broker_protocol::messages::join_group::JoinGroupRequestProtocol;
use broker_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use broker_protocol::messages::mirror_append::{MirrorAppendPartition, MirrorAppendTopic};
use broker_protocol::messages::mirror_begin::MirrorSetting;
use broker_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use broker_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use broker_protocol::messages::*;
use broker_protocol::record::{BatchBuilder, Compression};
use bytes::{Bytes, BytesMut};
use flate2::Crc;
use flate2::write::GzEncoder;

const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

fn batch(codec: Compression, producer: i64) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    if producer >= 0 {
        builder = builder.with_producer(producer, 0, 0);
    }
    for timestamp in 0..3 {
        let header = ("h", Some(&b"x"[..]));
        builder
            .push(1_000 + timestamp, Some(b"k"), Some(b"value"), &[header])
            .expect("a record");
    }
    builder.build().expect("a batch")
}

/// A length-prefixed frame for the `requests` target.
fn framed<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode_request(&mut out, request, version, 7, Some(&"c".into())).expect("a request");
    let frame = &out[PREFIX_LEN..];
    let length = u16::try_from(frame.len()).expect("a short request");
    [&length.to_be_bytes()[..], frame].concat()
}

/// A message for the `messages` target.
fn message<M: Message>(message: &M, version: i16) -> Option<(String, Vec<u8>)> {
    let mut out = BytesMut::new();
    message.encode(&mut out, version).ok()?;
    let mut apis = TABLE.iter();
    let api = apis.position(|row| row.0.code() == M::API_KEY)?;
    let start = [api, usize::try_from(version - M::MIN_VERSION).ok()?];
    let start = start.map(|byte| u8::try_from(byte).unwrap_or(u8::MAX));
    Some((
        format!("{}-{version}", M::NAME),
        [&start[..], &out].concat(),
    ))
}

fn save(target: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(target);
    fs::create_dir_all(&folder)?;
    fs::write(folder.join(name), bytes)
}

/// The bytes after the checksum of pre-0.11 messages: plain ones, and wrappers of three others.
fn legacy_bodies() -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut bodies = Vec::new();
    for magic in [0_u8, 1] {
        let time = &1_000_i64.to_be_bytes()[..usize::from(magic) * 8];
        let body = |codec: u8, value: &[u8]| {
            let length = u32::try_from(value.len()).unwrap_or(0).to_be_bytes();
            [&[magic, codec], time, &[255; 4], &length, value].concat()
        };
        let mut set = GzEncoder::new(Vec::new(), flate2::Compression::default());
        for offset in 0..3_i64 {
            let inner = body(0, b"value");
            let mut crc = Crc::new();
            crc.update(&inner);
            let size = u32::try_from(inner.len() + 4).unwrap_or(0);
            set.write_all(&offset.to_be_bytes())?;
            set.write_all(&size.to_be_bytes())?;
            set.write_all(&crc.sum().to_be_bytes())?;
            set.write_all(&inner)?;
        }
        bodies.push((format!("legacy-{magic}-plain"), body(0, b"value")));
        bodies.push((format!("legacy-{magic}-gzip"), body(1, &set.finish()?)));
    }
    Ok(bodies)
}

/// Defaults of each request in its lowest and highest version.
macro_rules! defaults {
    ($($request:ident)+) => {{
        let mut all = Vec::new();
        let mut frames = Vec::new();
        $(
            for version in [$request::MIN_VERSION, $request::MAX_VERSION] {
                all.extend(message(&$request::default(), version));
                type Answer = <$request as Request>::Response;
                all.extend(message(&Answer::default(), version));
                let mut out = BytesMut::new();
                if encode_request(&mut out, &$request::default(), version, 7, None).is_ok() {
                    frames.push(($request::NAME, framed(&$request::default(), version)));
                }
            }
        )+
        (all, frames)
    }};
}

fn main() -> io::Result<()> {
    let (all, frames) = defaults! {
        ListOffsetsRequest MetadataRequest OffsetCommitRequest OffsetFetchRequest FindCoordinatorRequest
        JoinGroupRequest HeartbeatRequest LeaveGroupRequest SyncGroupRequest DescribeGroupsRequest ListGroupsRequest
        SaslHandshakeRequest ApiVersionsRequest CreateTopicsRequest DeleteTopicsRequest DeleteRecordsRequest
        InitProducerIdRequest OffsetForLeaderEpochRequest AddPartitionsToTxnRequest AddOffsetsToTxnRequest EndTxnRequest
        TxnOffsetCommitRequest DescribeConfigsRequest AlterConfigsRequest AlterReplicaLogDirsRequest
        DescribeLogDirsRequest SaslAuthenticateRequest CreatePartitionsRequest DeleteGroupsRequest
        ElectLeadersRequest IncrementalAlterConfigsRequest AlterPartitionReassignmentsRequest
        ListPartitionReassignmentsRequest OffsetDeleteRequest DescribeClusterRequest DescribeProducersRequest
        WriteTxnMarkersRequest DescribeTransactionsRequest ListTransactionsRequest ConsumerGroupHeartbeatRequest
        ConsumerGroupDescribeRequest
        DescribeTopicPartitionsRequest MirrorBeginRequest MirrorAppendRequest MirrorMoveStartRequest
        MirrorSourceEndsRequest
    };
    for (name, bytes) in &all {
        save("messages", name, bytes)?;
    }
    for (place, (name, bytes)) in frames.iter().enumerate() {
        save("requests", &format!("{name}-{place}"), bytes)?;
    }
    save("requests", "records", &records_frames())?;
    save("requests", "group", &group_frames())?;
    save("requests", "mirror", &mirror_frames())?;
    for (place, codec) in CODECS.into_iter().enumerate() {
        let bytes = batch(codec, 5);
        save(
            "batches",
            &format!("whole-{place}"),
            &[&[0], &bytes[..]].concat(),
        )?;
        let shape = 0x80 | 3 << 3 | u8::try_from(place).unwrap_or(0);
        save(
            "batches",
            &format!("payload-{place}"),
            &[&[shape], &bytes[61..]].concat(),
        )?;
    }
    for (name, body) in legacy_bodies()? {
        save("batches", &name, &[&[0x7f], &body[..]].concat())?;
    }
    for file in 0..12 {
        for kind in [0, 2, 3, 5, 128, 132] {
            let name = format!("file-{file}-{kind}");
            save("logs", &name, &[file % 2, file, kind, 0, 70, 2, 1, 255])?;
        }
    }
    // Two members join, sync and leave; see `Bench::step` in broker/server/src/coordinator/fuzzing.rs.
    let join = [0, 0, 1, 0, 0, 0, 4, 9, 2, 0, 3, 1, 2, 0, 0];
    let again = [0, 2, 1, 0, 0, 0, 4, 9, 2, 0, 3, 1, 2, 0, 0];
    let sync = [3, 1, 2, 2, 0, 0, 2, 2, 7, 7];
    let life = [
        &[0][..],
        &join,
        &again,
        &sync,
        &join,
        &again,
        &sync,
        &[6, 2, 0, 9, 12, 0],
    ]
    .concat();
    save("groups", "life", &life)?;
    for (name, writer, reader, values) in AVRO {
        save("avro", name, &avro_input(writer, reader, values))?;
    }
    for (name, lines) in JSON {
        save("json", name, lines.join("\n").as_bytes())?;
    }
    Ok(())
}

const ORDER: &str = r#"{"type":"record","name":"a.Order","fields":[{"name":"n","type":"int"},
{"name":"s","type":["null","string"],"default":null},{"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]}},
{"name":"m","type":{"type":"map","values":{"type":"array","items":["float","boolean","E"]}}}]}"#;

/// The name of a seed, its writer and reader schemas, and its values.
const AVRO: [(&str, &str, &str, &[&str]); 5] = [
    (
        "sampled",
        ORDER,
        "",
        &[
            r#"{"n":1,"s":"x","e":"B","m":{"k":[1.5,true,"A"]}}"#,
            r#"{"n":-9,"e":"A","m":{}}"#,
        ],
    ),
    (
        "resolved",
        ORDER,
        r#"{"type":"record","name":"New","aliases":["a.Order"],"fields":[{"name":"k","aliases":["n"],"type":"double"},
{"name":"s","type":["bytes","null"]},{"name":"e","type":{"type":"enum","name":"E","symbols":["A"],"default":"A"}},
{"name":"d","type":{"type":"record","name":"D","fields":[{"name":"x","type":"long","default":3}]},"default":{}}]}"#,
        &[r#"{"n":1,"s":"x","e":"B","m":{"k":[false]}}"#],
    ),
    (
        "logical",
        r#"{"type":"record","name":"L","fields":[{"name":"p","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
{"name":"t","type":{"type":"long","logicalType":"timestamp-micros"}},{"name":"c","type":{"type":"int","logicalType":"time-millis"}},
{"name":"d","type":{"type":"fixed","name":"D","size":12,"logicalType":"duration"}},{"name":"y","type":{"type":"int","logicalType":"date"}}]}"#,
        "",
        &[r#"{"p":"1.25","t":5,"c":6,"d":{"days":1},"y":"2026-01-02"}"#],
    ),
    (
        "recursive",
        r#"/* c */{"type":"record","name":"T","fields":[{"name":"f","type":"F"},{"name":"next","type":["null","T"]},
{"name":"g","type":{"type":"fixed","name":"F","size":1}}]} // d"#,
        "",
        &[r#"{"f":"AA==","next":{"f":"AQ==","next":null,"g":"AA=="},"g":"Ag=="}"#],
    ),
    (
        "plain",
        r#"["null","long","string"]"#,
        r#"["double","bytes"]"#,
        &["7", r#""x""#, "null"],
    ),
];

const JSON: [(&str, &[&str]); 3] = [
    (
        "inferred",
        &[
            r#"{"n":1,"x":-2.5e3,"s":"a\u00e9\ud83d\ude00","o":{"l":[1,null],"b":true},"t":"2026-01-02T03:04:05Z"}"#,
            r#"{"o":{"new":[{}],"l":[]},"n":null,"extra":"\n"}"#,
            r#"{"s":"kept?","o":{"l":[1,"x"]}}"#,
        ],
    ),
    (
        "scalars",
        &[
            "int32;decimal(9,2);timestamp_ms;date;binary;float32;json",
            r#"{"a":7,"b":"1.25","c":"2026-01-02T03:04:05.006+01:00","d":"2026-01-02","e":"AP8=","f":1e-3,"g":[{"x":1}]}"#,
            r#"{"b":12e-1,"c":1767323045006,"a":2147483648}"#,
        ],
    ),
    (
        "nested",
        &[
            "list<struct<x: int64, y: list<string>>>;map<string, boolean>",
            r#"{"a":[{"x":1,"y":["p"]},null,{"z":0}],"b":{"k":true}}"#,
            r#"{"a":[{"y":["p",1]}],"b":{"k":true,"k":false}}"#,
        ],
    ),
];

fn avro_input(writer: &str, reader: &str, values: &[&str]) -> Vec<u8> {
    let schema = SchemaText::new(writer).parse().expect("a schema");
    let mut input = [writer.as_bytes(), reader.as_bytes()].join(&0xfe);
    for value in values {
        input.push(0xfe);
        from_json::encode(&schema, value, &mut input).expect("a value of the schema");
    }
    input
}

/// Creates a topic, produces with every codec, fetches and queries it.
fn records_frames() -> Vec<u8> {
    let topic = CreatableTopic {
        name: "orders".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let create = CreateTopicsRequest {
        topics: vec![topic],
        ..CreateTopicsRequest::default()
    };
    let mut frames = framed(&create, 7);
    for codec in CODECS {
        let data = PartitionProduceData {
            index: 0,
            records: Some(batch(codec, -1)),
        };
        let produce = ProduceRequest {
            transactional_id: None,
            acks: 1,
            timeout_ms: 1_000,
            topic_data: vec![TopicProduceData {
                name: "orders".into(),
                partition_data: vec![data],
                ..TopicProduceData::default()
            }],
        };
        frames.extend(framed(&produce, 9));
    }
    let partition = FetchPartition {
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let fetch = FetchRequest {
        max_wait_ms: 100,
        max_bytes: 1 << 20,
        topics: vec![FetchTopic {
            topic: "orders".into(),
            partitions: vec![partition],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    frames.extend(framed(&fetch, 12));
    let offsets = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "orders".into(),
            partitions: vec![ListOffsetsPartition {
                timestamp: 1_001,
                ..ListOffsetsPartition::default()
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    frames.extend(framed(&offsets, 7));
    frames
}

/// A mirror begins at an offset, appends, continues from the reported log end, and moves the log start.
fn mirror_frames() -> Vec<u8> {
    let TopicId(topic_id) = "AAAAAAAAAAAAAAAAAAAABw".parse().expect("an id");
    let begin = MirrorBeginRequest {
        topic: "copy".into(),
        topic_id,
        source_cluster_id: "source".into(),
        partition_count: 2,
        mirror_epoch: -1,
        settings: Some(vec![MirrorSetting {
            name: "segment.bytes".into(),
            value: "4096".into(),
        }]),
        validate_only: false,
    };
    let again = MirrorBeginRequest {
        mirror_epoch: 1,
        ..begin.clone()
    };
    let start = |offset, begins| MirrorMoveStartRequest {
        topic_id,
        mirror_epoch: 1,
        partition: 0,
        offset,
        begins,
    };
    let append = |pieces: &[(i32, i64, Compression)]| {
        let partitions = pieces.iter().map(|&(partition, at, codec)| {
            let mut records = batch(codec, 5).to_vec();
            records[..8].copy_from_slice(&at.to_be_bytes());
            MirrorAppendPartition {
                partition,
                log_end_offset: at,
                records: Some(Bytes::from(records).into()),
            }
        });
        MirrorAppendRequest {
            topics: vec![MirrorAppendTopic {
                topic_id,
                mirror_epoch: 1,
                partitions: partitions.collect(),
            }],
        }
    };
    let (none, zstd) = (Compression::None, Compression::Zstd);
    [
        framed(&begin, 0),
        framed(&start(4, true), 0),
        framed(&append(&[(0, 4, none), (1, 0, zstd)]), 0),
        framed(&append(&[(0, 7, zstd), (1, 0, none)]), 0),
        framed(&start(7, false), 0),
        framed(&again, 0),
        framed(&append(&[(0, 10, none)]), 0),
    ]
    .concat()
}

/// A member joins, syncs, commits and leaves.
fn group_frames() -> Vec<u8> {
    let group: ByteString = "g".into();
    let join = JoinGroupRequest {
        group_id: group.clone(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        group_instance_id: None,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"),
        }],
        ..JoinGroupRequest::default()
    };
    let sync = SyncGroupRequest {
        group_id: group.clone(),
        generation_id: 1,
        group_instance_id: None,
        ..SyncGroupRequest::default()
    };
    let commit = OffsetCommitRequest {
        group_id: group,
        generation_id_or_member_epoch: -1,
        group_instance_id: None,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 5,
                committed_metadata: None,
                ..OffsetCommitRequestPartition::default()
            }],
        }],
        ..OffsetCommitRequest::default()
    };
    [framed(&join, 3), framed(&sync, 3), framed(&commit, 8)].concat()
}
