//! An in-process mock source, whose brokers serve test data or never respond.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker_client::protocol::ByteString;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::frame::{RequestHeader, encode_response};
use broker_client::protocol::messages::api_versions::ApiVersion;
use broker_client::protocol::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use broker_client::protocol::messages::fetch::{FetchableTopicResponse, PartitionData};
use broker_client::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use broker_client::protocol::messages::metadata::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use broker_client::protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use broker_client::protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeConfigsRequest, DescribeConfigsResponse, FetchRequest,
    FetchResponse, ListOffsetsRequest, ListOffsetsResponse, Message, MetadataRequest,
    MetadataResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, TABLE,
};
use broker_client::protocol::record::{BatchBuilder, Compression, RecordBatch, batches, stamp};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// The delay of an empty response.
const POLL: Duration = Duration::from_millis(10);

/// A source partition.
#[derive(Debug, Clone)]
pub(super) struct Partition {
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) log_start: i64,
    pub(super) batches: Vec<Bytes>,
    /// The reported end of the only epoch; defaults to the log end.
    pub(super) epoch_end: Option<i64>,
}

impl Partition {
    pub(super) fn end(&self) -> i64 {
        let last = self.batches.last();
        last.map_or(self.log_start, |batch| parsed(batch).header().next_offset())
    }
}

fn parsed(batch: &Bytes) -> RecordBatch {
    batches(batch.clone()).next().unwrap().unwrap()
}

/// A source topic.
#[derive(Debug, Clone)]
pub(super) struct Topic {
    pub(super) id: Uuid,
    pub(super) partitions: Vec<Partition>,
    pub(super) settings: Vec<(String, String)>,
}

/// The source's contents.
#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) topics: BTreeMap<String, Topic>,
}

/// A cluster of two brokers, 1 and 2; the second never responds.
pub(super) struct Source {
    pub(super) bootstrap: String,
    pub(super) world: Arc<Mutex<World>>,
    /// Connections that the first broker has accepted.
    pub(super) connections: Arc<AtomicUsize>,
    _stop: DropGuard,
}

/// A batch of `count` records from this offset on.
pub(super) fn batch(base_offset: i64, count: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..count {
        builder.push(1_000, None, Some(b"value"), &[]).unwrap();
    }
    let mut bytes = builder.build().unwrap().to_vec();
    stamp(&mut bytes, base_offset, 0).unwrap();
    bytes.into()
}

impl Source {
    pub(super) async fn start() -> Self {
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = |listener: &TcpListener| listener.local_addr().unwrap();
        let ports = [address(&first).port(), address(&silent).port()];
        let stop = CancellationToken::new();
        let world = Arc::new(Mutex::new(World::default()));
        let connections = Arc::new(AtomicUsize::new(0));
        let (tracker, stopped) = (TaskTracker::new(), stop.clone());
        let (shared, counted) = (Arc::clone(&world), Arc::clone(&connections));
        let bootstrap = address(&first).to_string();
        let tasks = tracker.clone();
        let serving = async move {
            let mut silent_ones = Vec::new();
            loop {
                tokio::select! {
                    taken = first.accept() => {
                        counted.fetch_add(1, Ordering::SeqCst);
                        let serve = serve(taken.unwrap().0, Arc::clone(&shared), ports);
                        let stopped = stopped.clone();
                        tasks.spawn(async move { stopped.run_until_cancelled(serve).await });
                    }
                    taken = silent.accept() => silent_ones.push(taken.unwrap().0),
                    () = stopped.cancelled() => return,
                }
            }
        };
        tracker.spawn(serving);
        Self {
            bootstrap,
            world,
            connections,
            _stop: stop.drop_guard(),
        }
    }

    /// Creates a topic whose partitions have these leaders.
    pub(super) fn create(&self, name: &str, leaders: &[i32]) {
        let partition = |leader: &i32| Partition {
            leader: *leader,
            leader_epoch: 0,
            log_start: 0,
            batches: Vec::new(),
            epoch_end: None,
        };
        let topic = Topic {
            id: Uuid::new_v4(),
            partitions: leaders.iter().map(partition).collect(),
            settings: Vec::new(),
        };
        self.world
            .lock()
            .unwrap()
            .topics
            .insert(name.to_owned(), topic);
    }

    /// Changes a topic.
    pub(super) fn change(&self, name: &str, change: impl FnOnce(&mut Topic)) {
        change(self.world.lock().unwrap().topics.get_mut(name).unwrap());
    }

    /// Appends a batch of `count` records.
    pub(super) fn append(&self, name: &str, partition: usize, count: usize) {
        self.change(name, |topic| {
            let partition = &mut topic.partitions[partition];
            let batch = batch(partition.end(), count);
            partition.batches.push(batch);
        });
    }
}

async fn serve(mut stream: TcpStream, world: Arc<Mutex<World>>, ports: [u16; 2]) {
    while let Ok(size) = stream.read_i32().await {
        let mut frame = vec![0; usize::try_from(size).unwrap()];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let mut body = Bytes::from(frame);
        let header = RequestHeader::decode(&mut body).unwrap();
        let key = ApiKey::from_i16(header.api_key).unwrap();
        let mut answer = reply(&header, body.clone(), key, &world, ports);
        if key == ApiKey::Fetch && answer.is_none() {
            tokio::time::sleep(POLL).await;
            answer = Some(fetch(&header, body, &world, true).unwrap());
        }
        if stream.write_all(&answer.unwrap()).await.is_err() {
            return;
        }
    }
}

fn frame(header: &RequestHeader, response: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    encode_response(
        &mut out,
        response,
        header.api_version,
        header.correlation_id,
    )
    .unwrap();
    out.freeze()
}

fn decode<M: Message>(header: &RequestHeader, mut body: Bytes) -> M {
    M::decode(&mut body, header.api_version).unwrap()
}

fn reply(
    header: &RequestHeader,
    body: Bytes,
    key: ApiKey,
    world: &Mutex<World>,
    ports: [u16; 2],
) -> Option<Bytes> {
    if key == ApiKey::Fetch {
        return fetch(header, body, world, false);
    }
    let world = world.lock().unwrap();
    Some(if key == ApiKey::ApiVersions {
        frame(header, &versions())
    } else if key == ApiKey::Metadata {
        frame(header, &metadata(&world, &decode(header, body), ports))
    } else if key == ApiKey::ListOffsets {
        frame(header, &list_offsets(&world, &decode(header, body)))
    } else if key == ApiKey::OffsetForLeaderEpoch {
        frame(header, &epoch_ends(&world, &decode(header, body)))
    } else {
        assert_eq!(key, ApiKey::DescribeConfigs);
        frame(header, &settings(&world, &decode(header, body)))
    })
}

fn versions() -> ApiVersionsResponse {
    let api = |&(key, min_version, max_version, _): &(ApiKey, i16, i16, i16)| ApiVersion {
        api_key: key.code(),
        min_version,
        max_version,
    };
    ApiVersionsResponse {
        api_keys: TABLE.iter().map(api).collect(),
        ..Default::default()
    }
}

fn metadata(world: &World, request: &MetadataRequest, ports: [u16; 2]) -> MetadataResponse {
    let broker = |(node_id, port): (i32, u16)| MetadataResponseBroker {
        node_id,
        host: ByteString::from("127.0.0.1"),
        port: i32::from(port),
        rack: None,
    };
    let topic = |(name, topic): (&String, &Topic)| {
        let partition = |(index, partition): (i32, &Partition)| MetadataResponsePartition {
            partition_index: index,
            leader_id: partition.leader,
            leader_epoch: partition.leader_epoch,
            ..Default::default()
        };
        MetadataResponseTopic {
            name: Some(ByteString::from(name.as_str())),
            topic_id: topic.id,
            partitions: (0..).zip(&topic.partitions).map(partition).collect(),
            ..Default::default()
        }
    };
    let asked = |name: &str| {
        let topics = request.topics.as_ref();
        topics.is_none_or(|topics| {
            let mut names = topics.iter().filter_map(|topic| topic.name.as_deref());
            names.any(|asked| asked == name)
        })
    };
    let topics = world.topics.iter().filter(|(name, _)| asked(name));
    MetadataResponse {
        brokers: (1..).zip(ports).map(broker).collect(),
        cluster_id: Some(ByteString::from("source")),
        controller_id: 1,
        topics: topics.map(topic).collect(),
        ..Default::default()
    }
}

fn list_offsets(world: &World, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|asked| {
        let topic = &world.topics[&*asked.name];
        let partitions = asked.partitions.iter().map(|asked| {
            let index = asked.partition_index;
            let Some(partition) = topic.partitions.get(usize::try_from(index).unwrap()) else {
                return ListOffsetsPartitionResponse {
                    partition_index: index,
                    error_code: ErrorCode::UnknownTopicOrPartition.code(),
                    ..Default::default()
                };
            };
            ListOffsetsPartitionResponse {
                partition_index: index,
                offset: match asked.timestamp {
                    -2 => partition.log_start,
                    -1 => partition.end(),
                    // Every requested timestamp is later than all records.
                    _ => -1,
                },
                ..Default::default()
            }
        });
        ListOffsetsTopicResponse {
            name: asked.name.clone(),
            partitions: partitions.collect(),
        }
    });
    ListOffsetsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn epoch_ends(
    world: &World,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.iter().map(|asked| {
        let topic = &world.topics[&*asked.topic];
        let partitions = asked.partitions.iter().map(|asked| {
            let partition = &topic.partitions[usize::try_from(asked.partition).unwrap()];
            EpochEndOffset {
                partition: asked.partition,
                leader_epoch: asked.leader_epoch,
                end_offset: partition.epoch_end.unwrap_or_else(|| partition.end()),
                ..Default::default()
            }
        });
        OffsetForLeaderTopicResult {
            topic: asked.topic.clone(),
            partitions: partitions.collect(),
        }
    });
    OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn settings(world: &World, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|asked| {
        let topic = &world.topics[&*asked.resource_name];
        let config = |(name, value): &(String, String)| DescribeConfigsResourceResult {
            name: ByteString::from(name.as_str()),
            value: Some(ByteString::from(value.as_str())),
            config_source: 1,
            ..Default::default()
        };
        DescribeConfigsResult {
            resource_type: asked.resource_type,
            resource_name: asked.resource_name.clone(),
            configs: topic.settings.iter().map(config).collect(),
            ..Default::default()
        }
    });
    DescribeConfigsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

/// Returns `None` if there are no records, unless an empty response is wanted.
fn fetch(header: &RequestHeader, body: Bytes, world: &Mutex<World>, empty: bool) -> Option<Bytes> {
    let request: FetchRequest = decode(header, body);
    let world = world.lock().unwrap();
    let mut any = false;
    let responses = request.topics.iter().map(|asked| {
        let topic = world
            .topics
            .values()
            .find(|topic| topic.id == asked.topic_id);
        let partitions = asked.partitions.iter().map(|asked| {
            let index = usize::try_from(asked.partition).unwrap();
            let Some(partition) = topic.and_then(|topic| topic.partitions.get(index)) else {
                any = true;
                return PartitionData {
                    partition_index: asked.partition,
                    error_code: ErrorCode::UnknownTopicId.code(),
                    ..Default::default()
                };
            };
            let outside = !(partition.log_start..=partition.end()).contains(&asked.fetch_offset);
            let from = partition
                .batches
                .iter()
                .filter(|batch| parsed(batch).header().next_offset() > asked.fetch_offset);
            let records: Vec<Bytes> = if outside {
                Vec::new()
            } else {
                from.cloned().collect()
            };
            any |= outside || !records.is_empty();
            PartitionData {
                partition_index: asked.partition,
                error_code: if outside {
                    ErrorCode::OffsetOutOfRange.code()
                } else {
                    0
                },
                high_watermark: partition.end(),
                last_stable_offset: partition.end(),
                log_start_offset: partition.log_start,
                records: Some(Bytes::from(records.concat()).into()),
                ..Default::default()
            }
        });
        FetchableTopicResponse {
            topic_id: asked.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    let response = FetchResponse {
        responses: responses.collect(),
        ..Default::default()
    };
    (any || empty).then(|| frame(header, &response))
}
