//! Workloads with minimal client cost, so that they measure the server. Requests are encoded once and sent
//! repeatedly, and responses are checked only for errors and counts.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use broker_client::protocol::frame::{decode_response, encode_request};
use broker_client::protocol::messages::fetch::{FetchPartition, FetchTopic};
use broker_client::protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use broker_client::protocol::messages::{
    FetchRequest, FetchResponse, Message, Payload, ProduceRequest, ProduceResponse, Request,
};
use broker_client::protocol::record::{BatchBuilder, Compression, batches};
use broker_client::protocol::{ByteString, ErrorCode};
use bytes::{Bytes, BytesMut};

/// The newest versions that identify topics by name and have no tagged fields.
pub(crate) const PRODUCE_VERSION: i16 = 7;
const FETCH_VERSION: i16 = 11;

/// Requests in flight per producer, the default of Kafka's clients.
const IN_FLIGHT: u64 = 5;

/// A produce workload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    /// The label in the results table.
    pub name: &'static str,
    pub topic: &'static str,
    pub records: u64,
    pub value_bytes: usize,
    pub batch_records: u64,
    /// Each request has one batch per partition.
    pub partitions: i32,
    pub connections: u64,
}

impl Load {
    /// Requests that each connection sends.
    fn requests(&self) -> u64 {
        self.records
            / self.batch_records
            / u64::from(self.partitions.unsigned_abs())
            / self.connections
    }

    /// Records per partition.
    fn in_each_partition(&self) -> u64 {
        self.requests() * self.connections * self.batch_records
    }

    /// The total number of records, rounded down to whole requests.
    pub(crate) fn total(&self) -> u64 {
        self.in_each_partition() * u64::from(self.partitions.unsigned_abs())
    }

    /// Produces all records, uncompressed and acknowledged by the leader.
    pub(crate) fn produce(&self, address: &str) -> Result<()> {
        let request = self.request(1)?;
        thread::scope(|scope| {
            let senders: Vec<_> = (0..self.connections)
                .map(|_| scope.spawn(|| send(address, &request, self.requests())))
                .collect();
            senders.into_iter().try_for_each(joined)
        })
    }

    fn request(&self, acks: i16) -> Result<Bytes> {
        let batch = self.batch()?;
        let partition = |index| PartitionProduceData {
            index,
            records: Some(batch.clone()),
        };
        let topic = TopicProduceData {
            name: ByteString::from_static(self.topic),
            partition_data: (0..self.partitions).map(partition).collect(),
            ..TopicProduceData::default()
        };
        let request = ProduceRequest {
            acks,
            timeout_ms: 30_000,
            topic_data: vec![topic],
            ..ProduceRequest::default()
        };
        let mut frame = BytesMut::new();
        encode_request(&mut frame, &request, PRODUCE_VERSION, 0, None)?;
        Ok(frame.freeze())
    }

    pub(crate) fn batch(&self) -> Result<Bytes> {
        #[expect(
            clippy::disallowed_methods,
            reason = "records need current timestamps, or retention deletes them"
        )]
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let timestamp = i64::try_from(now.as_millis())?;
        let value = vec![b'v'; self.value_bytes];
        let mut batch = BatchBuilder::new(Compression::None);
        for _ in 0..self.batch_records {
            batch.push(timestamp, None, Some(&value), &[])?;
        }
        Ok(batch.build()?)
    }
}

/// Waits until the partitions of a new topic are served, which takes Apache Kafka a moment.
pub(crate) fn wait_until_served(address: &str, topic: &'static str, partitions: i32) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let positions = vec![0; usize::try_from(partitions)?];
    let is_served = || {
        let looked = connection.ask(topic, &positions, 0);
        let answer = looked.and_then(|()| connection.answer::<FetchResponse>(FETCH_VERSION));
        answer.is_ok_and(|response| {
            let mut served = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);
            served.all(|partition| partition.error_code == 0)
        })
    };
    test_support::wait_until(Duration::from_secs(120), is_served)
}

/// Sends one request repeatedly.
fn send(address: &str, request: &[u8], times: u64) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let (mut sent, mut answered) = (0, 0);
    while answered < times {
        while sent < times && sent - answered < IN_FLIGHT {
            connection.stream.write_all(request)?;
            sent += 1;
        }
        connection.produced()?;
        answered += 1;
    }
    Ok(())
}

/// Reads all partitions of a topic over one connection, `times` times.
pub(crate) fn fetch(address: &str, load: &Load, max_bytes: i32, times: usize) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let each = i64::try_from(load.in_each_partition())?;
    for _ in 0..times {
        let mut positions = vec![0; usize::try_from(load.partitions)?];
        while positions.iter().any(|position| *position < each) {
            connection.ask(load.topic, &positions, max_bytes)?;
            connection.advance(&mut positions)?;
        }
    }
    Ok(())
}

/// Measures the 99th percentile of the time from sending a record to receiving it.
pub(crate) fn latency_p99(address: &str, load: &Load) -> Result<Duration> {
    percentile(&latencies(address, load, 1)?, 99).context("too few records")
}

/// Returns a percentile of latencies, without the first ones, which warm up the connections.
pub(crate) fn percentile(took: &[Duration], percent: usize) -> Option<Duration> {
    const WARM: usize = 200;
    let mut took = took.get(WARM..)?.to_vec();
    took.sort_unstable();
    took.get(took.len() * percent / 100).copied()
}

/// Measures the time from sending each record to receiving it.
pub(crate) fn latencies(address: &str, load: &Load, acks: i16) -> Result<Vec<Duration>> {
    let request = load.request(acks)?;
    let mut producer = Connection::open(address)?;
    let mut consumer = Connection::open(address)?;
    producer.stream.write_all(&request)?;
    let mut positions = [producer.produced()? + 1];
    let mut took = Vec::new();
    for _ in 0..load.records {
        consumer.ask(load.topic, &positions, 1 << 20)?;
        pause(Duration::from_micros(500)); // until the broker waits
        let began = Instant::now();
        producer.stream.write_all(&request)?;
        consumer.advance(&mut positions)?;
        took.push(began.elapsed());
        producer.produced()?;
    }
    Ok(took)
}

#[expect(clippy::disallowed_methods, reason = "no runtime runs here")]
pub(crate) fn pause(time: Duration) {
    thread::sleep(time);
}

pub(crate) struct Connection {
    stream: TcpStream,
}

impl Connection {
    pub(crate) fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok(Self { stream })
    }

    /// Sends a request and waits for its response.
    pub(crate) fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        let mut frame = BytesMut::new();
        encode_request(&mut frame, request, version, 0, None)?;
        self.stream.write_all(&frame)?;
        self.answer(version)
    }

    /// Sends an encoded request and returns its response, both without the length.
    pub(crate) fn exchange(&mut self, request: &[u8]) -> Result<Bytes> {
        let length = u32::try_from(request.len())?.to_be_bytes();
        self.stream.write_all(&[&length, request].concat())?;
        self.frame()
    }

    fn answer<M: Message>(&mut self, version: i16) -> Result<M> {
        Ok(decode_response(self.frame()?, version)?.1)
    }

    fn frame(&mut self) -> Result<Bytes> {
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix)?;
        let mut frame = BytesMut::zeroed(usize::try_from(i32::from_be_bytes(prefix))?);
        self.stream.read_exact(&mut frame)?;
        Ok(frame.freeze())
    }

    /// Waits for a produce response, and returns the offset of its last batch.
    fn produced(&mut self) -> Result<i64> {
        let response: ProduceResponse = self.answer(PRODUCE_VERSION)?;
        let topics = response.responses.iter();
        let mut offset = None;
        for partition in topics.flat_map(|topic| &topic.partition_responses) {
            succeeded(partition.error_code)?;
            offset = Some(partition.base_offset);
        }
        offset.context("a response without a partition")
    }

    /// Sends a fetch from `positions`, which waits for records if `max_bytes` allows any.
    fn ask(&mut self, topic: &'static str, positions: &[i64], max_bytes: i32) -> Result<()> {
        let partitions = (0..)
            .zip(positions)
            .map(|(partition, offset)| FetchPartition {
                partition,
                fetch_offset: *offset,
                partition_max_bytes: max_bytes,
                ..FetchPartition::default()
            });
        let request = FetchRequest {
            max_wait_ms: if max_bytes > 0 { 5_000 } else { 0 },
            min_bytes: 1,
            topics: vec![FetchTopic {
                topic: ByteString::from_static(topic),
                partitions: partitions.collect(),
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let mut frame = BytesMut::new();
        encode_request(&mut frame, &request, FETCH_VERSION, 0, None)?;
        Ok(self.stream.write_all(&frame)?)
    }

    /// Waits for a fetch response, and advances `positions` past its records.
    fn advance(&mut self, positions: &mut [i64]) -> Result<()> {
        let response: FetchResponse = self.answer(FETCH_VERSION)?;
        succeeded(response.error_code)?;
        let before = positions.to_vec();
        for partition in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            succeeded(partition.error_code)?;
            let position = positions
                .get_mut(usize::try_from(partition.partition_index)?)
                .context("a partition that was not asked for")?;
            let records = partition
                .records
                .clone()
                .map_or_else(Bytes::new, Payload::into_bytes);
            for batch in batches(records) {
                *position = batch?.header().next_offset();
            }
        }
        ensure!(before != positions, "nothing came within five seconds");
        Ok(())
    }
}

pub(crate) fn succeeded(code: i16) -> Result<()> {
    let error = ErrorCode::from_i16(code);
    ensure!(code == 0, "the broker returned {error:?}");
    Ok(())
}

pub(crate) fn joined(thread: thread::ScopedJoinHandle<'_, Result<()>>) -> Result<()> {
    thread
        .join()
        .map_err(|_| anyhow::anyhow!("a client panicked"))?
}
