//! Transactional produce under `transaction.version` 2, with encoded requests and with Java's producer.
//!
//! The records of those requests are encoded once. Each batch then gets its producer's epoch and sequence, and a new
//! checksum.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use broker_client::protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use broker_client::protocol::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest,
};
use broker_client::protocol::{ByteString, ErrorCode};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::cost::output;
use crate::java_producer;
use crate::load::{Connection, Load, joined, pause, succeeded};
use crate::peers::Peer;
use crate::rounds::Rounds;

/// From this version on, a produce request adds its partitions to the transaction.
const PRODUCE_VERSION: i16 = 12;

/// The rounds in which the JVM compiles Apache Kafka's transaction code. Its figure is steady afterwards.
const WARM_UP: usize = 10;

const PATIENCE: Duration = Duration::from_secs(60);

/// A transaction is one batch, and each goes to the next partition.
const SMALL: Load = Load {
    name: "100 a transaction",
    topic: "hundreds",
    records: 600_000,
    value_bytes: 100,
    batch_records: 100,
    partitions: 6,
    // Enough to keep a broker busy while some producers wait for their markers.
    connections: 12,
};

/// A transaction is 20 batches of 55 KB, over all partitions.
const LARGE: Load = Load {
    name: "10,000 a transaction",
    topic: "ten-thousands",
    records: 4_800_000,
    batch_records: 500,
    ..SMALL
};

/// Java's producer has its default settings, so it chooses the batches: up to 16 KB each.
const JAVA: Load = Load {
    name: "10,000 with Java",
    topic: "from-java",
    records: 3_000_000,
    connections: 1,
    ..SMALL
};

pub(crate) fn run(rounds: usize) -> Result<()> {
    let _pages = crate::fill_page_cache()?;
    let peers = [Peer::ours()?, Peer::kafka()?];
    for peer in &peers {
        peer.create_topic(SMALL.topic, SMALL.partitions)?;
        peer.create_topic(LARGE.topic, LARGE.partitions)?;
        peer.create_topic(JAVA.topic, JAVA.partitions)?;
    }
    let [_, kafka] = &peers;
    for _ in 0..WARM_UP {
        round(kafka, &SMALL, 100)?;
    }
    for (load, records) in [(SMALL, 100), (LARGE, 10_000)] {
        let measure = |peer: &Peer| round(peer, &load, records).context(peer.name);
        Rounds::run(&peers, rounds, measure)?.print(load.name, "records/CPU s")?;
    }
    let measure = |peer: &Peer| java_round(peer, &JAVA, 10_000).context(peer.name);
    Rounds::run(&peers, rounds, measure)?.print(JAVA.name, "records/CPU s")
}

/// Like [`round`], with Java's producer.
fn java_round(peer: &Peer, load: &Load, records: u64) -> Result<f64> {
    let target = (&*peer.address, load.topic);
    let mut command =
        java_producer::command(target, load.records / records, records, load.value_bytes)?;
    let spent = peer.measure(|| output(&mut command).map(drop))?;
    Ok(spent.per_cpu_second(load.records))
}

/// Commits a load in transactions of `records`, and returns the records per CPU second of the server.
fn round(peer: &Peer, load: &Load, records: u64) -> Result<f64> {
    let transactions = load.records / records / load.connections;
    let start = |number| Producer::start(&peer.address, load, number);
    let mut producers = (0..load.connections)
        .map(start)
        .collect::<Result<Vec<_>>>()?;
    let spent = peer.measure(|| {
        thread::scope(|scope| {
            let threads: Vec<_> = producers
                .iter_mut()
                .map(|it| {
                    scope.spawn(move || (0..transactions).try_for_each(|_| it.transact(records)))
                })
                .collect();
            threads.into_iter().try_for_each(joined)
        })
    })?;
    Ok(spent.per_cpu_second(transactions * records * load.connections))
}

struct Producer<'a> {
    connection: Connection,
    load: &'a Load,
    name: ByteString,
    id: i64,
    epoch: i16,
    batch: Bytes,
    /// The partition of the next batch.
    partition: i32,
}

impl<'a> Producer<'a> {
    fn start(address: &str, load: &'a Load, number: u64) -> Result<Self> {
        let mut connection = Connection::open(address)?;
        let name = ByteString::from(format!("{}-{number}", load.topic).as_str());
        let find = FindCoordinatorRequest {
            key: name.clone(),
            key_type: 1,
            ..FindCoordinatorRequest::default()
        };
        retried(|| Ok((connection.call(&find, 2)?.error_code, ())))?;
        let init = InitProducerIdRequest {
            transactional_id: Some(name.clone()),
            transaction_timeout_ms: 60_000,
            ..InitProducerIdRequest::default()
        };
        let given = retried(|| connection.call(&init, 4).map(|it| (it.error_code, it)))?;
        Ok(Self {
            connection,
            load,
            name,
            id: given.producer_id,
            epoch: given.producer_epoch,
            batch: load.batch()?,
            partition: i32::try_from(number)? % load.partitions,
        })
    }

    /// Sends each batch in a request of its own, and commits.
    fn transact(&mut self, records: u64) -> Result<()> {
        let partitions = u64::try_from(self.load.partitions)?;
        for index in 0..records / self.load.batch_records {
            // Each transaction has a new epoch, so its sequences begin at 0.
            let sequence = i32::try_from(index / partitions * self.load.batch_records)?;
            let request = self.produce_request(sequence)?;
            retried(|| {
                let response = self.connection.call(&request, PRODUCE_VERSION)?;
                let topic = response.responses.first();
                let partition = topic.and_then(|it| it.partition_responses.first());
                Ok((partition.context("no partition")?.error_code, ()))
            })?;
            self.partition = (self.partition + 1) % self.load.partitions;
        }
        (self.id, self.epoch) = retried(|| self.commit())?;
        Ok(())
    }

    fn produce_request(&self, sequence: i32) -> Result<ProduceRequest> {
        const TRANSACTIONAL: i16 = 0x10;
        // The places of a batch header's fields.
        const CHECKSUM: usize = 17;
        const ATTRIBUTES: usize = 21;
        const PRODUCER: usize = 43;
        let mut batch = BytesMut::from(&self.batch[..]);
        from(&mut batch, ATTRIBUTES)?.put_i16(TRANSACTIONAL);
        let mut producer = from(&mut batch, PRODUCER)?;
        producer.put_i64(self.id);
        producer.put_i16(self.epoch);
        producer.put_i32(sequence);
        let checksum = crc32c::crc32c(from(&mut batch, ATTRIBUTES)?);
        from(&mut batch, CHECKSUM)?.put_u32(checksum);
        let topic = TopicProduceData {
            name: ByteString::from_static(self.load.topic),
            partition_data: vec![PartitionProduceData {
                index: self.partition,
                records: Some(batch.freeze()),
            }],
            ..TopicProduceData::default()
        };
        Ok(ProduceRequest {
            transactional_id: Some(self.name.clone()),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic],
        })
    }

    /// Sends `EndTxn` version 5. Returns the error code, and the producer's next id and epoch.
    fn commit(&mut self) -> Result<(i16, (i64, i16))> {
        // The header has key, version, correlation id, no client id and no tags.
        let mut request = vec![0, 26, 0, 5, 0, 0, 0, 0, 0xff, 0xff, 0];
        request.put_u8(u8::try_from(self.name.len() + 1)?);
        request.put_slice(self.name.as_bytes());
        request.put_i64(self.id);
        request.put_i16(self.epoch);
        request.put_slice(&[1, 0]);
        let mut response = self.connection.exchange(&request)?;
        ensure!(response.len() >= 21, "EndTxn answers {response:?}");
        // The correlation id, the tags and the throttle time come first.
        response.advance(9);
        Ok((response.get_i16(), (response.get_i64(), response.get_i16())))
    }
}

fn from(batch: &mut [u8], place: usize) -> Result<&mut [u8]> {
    batch.get_mut(place..).context("a batch without a header")
}

/// Repeats a request while the coordinator is not ready, or still ends the previous transaction.
fn retried<T>(mut request: impl FnMut() -> Result<(i16, T)>) -> Result<T> {
    const PASSING: [ErrorCode; 4] = [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions,
    ];
    let began = Instant::now();
    loop {
        let (code, answer) = request()?;
        let error = ErrorCode::from_i16(code);
        if !PASSING.contains(&error) {
            return succeeded(code).map(|()| answer);
        } else if began.elapsed() > PATIENCE {
            bail!("the broker still returns {error:?}");
        }
        // Java's producer waits as long after CONCURRENT_TRANSACTIONS.
        pause(Duration::from_millis(20));
    }
}
