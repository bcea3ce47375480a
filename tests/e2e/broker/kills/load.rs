//! Idempotent producers that write continuously, and their acknowledgements.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::{Client, DeliveryHandle, ProducerConfig, ProducerRecord};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::Topics;
use crate::rng::Rng;

/// The number of concurrent producers. The last one writes the compacted topic.
pub(crate) const WRITERS: usize = 5;

/// The number of keys per partition of the compacted topic.
const KEYS: u64 = 20;

const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Zstd,
    Compression::Snappy,
];

/// The acknowledged offsets per topic, partition and producer, indexed by record number. Records must be
/// added in sequence, so a gap in the acknowledgements shows immediately.
pub(crate) type Acked = BTreeMap<(TopicName, i32, u64), Vec<i64>>;

/// The acknowledgements of all producers.
#[derive(Debug, Default)]
struct Ledger {
    acked: Mutex<Acked>,
    total: AtomicU64,
}

/// The producers of one seed.
#[derive(Debug)]
pub(crate) struct Load {
    ledger: Arc<Ledger>,
    stop: CancellationToken,
    writers: Mutex<Vec<(Writer, JoinHandle<()>)>>,
    next_number: u64,
}

/// An idempotent producer. Dropping it abandons its unacknowledged records.
#[derive(Debug, Clone)]
struct Writer {
    number: u64,
    client: Client,
    topic: TopicName,
    partitions: i32,
    keyed: bool,
    compression: Compression,
    batch_bytes: usize,
    /// The maximum number of records in flight.
    window: usize,
}

impl Load {
    /// Starts one producer per client, on the current runtime.
    pub(crate) fn start(rng: &mut Rng, clients: &[Client], topics: &Topics) -> Self {
        let mut load = Self {
            ledger: Arc::default(),
            stop: CancellationToken::new(),
            writers: Mutex::default(),
            next_number: 0,
        };
        for (slot, client) in clients.iter().enumerate() {
            let keyed = slot + 1 == WRITERS;
            let topic = match slot % 2 {
                _ if keyed => &topics.compacted,
                0 => &topics.flushed,
                _ => &topics.default,
            };
            let writer = Writer {
                number: 0,
                client: client.clone(),
                topic: topic.clone(),
                partitions: topics.partitions,
                keyed,
                compression: Compression::None,
                batch_bytes: 0,
                window: 0,
            };
            load.spawn(rng, writer);
        }
        load
    }

    /// Replaces `old` with a new producer.
    fn spawn(&mut self, rng: &mut Rng, old: Writer) {
        let number = self.next_number;
        self.next_number += 1;
        let codec = usize::try_from(number).unwrap() % CODECS.len();
        let writer = Writer {
            number,
            compression: CODECS[codec],
            batch_bytes: rng.pick(&[1, 2_000, 20_000]),
            // Give compaction some work.
            window: if old.keyed {
                50
            } else {
                rng.pick(&[1, 50, 400])
            },
            ..old
        };
        let seed = rng.next();
        let task = writer
            .clone()
            .run(Rng(seed), Arc::clone(&self.ledger), self.stop.clone());
        let task = super::spawn(task);
        self.writers.get_mut().unwrap().push((writer, task));
    }

    /// Abandons a producer of the uncompacted topics with records in flight, and starts another.
    pub(crate) fn replace_one(&mut self, rng: &mut Rng) {
        let writers = self.writers.get_mut().unwrap();
        let plain: Vec<usize> = (0..writers.len())
            .filter(|at| !writers[*at].0.keyed)
            .collect();
        let (writer, task) = writers.remove(rng.pick(&plain));
        task.abort();
        self.spawn(rng, writer);
    }

    /// Records that were acknowledged so far.
    pub(crate) fn acked(&self) -> u64 {
        self.ledger.total.load(Ordering::Relaxed)
    }

    pub(crate) fn with_acked(&self, look: impl FnOnce(&Acked)) {
        look(&self.ledger.acked.lock().unwrap());
    }

    /// Panics if a writer has panicked: these producers must never fail.
    pub(crate) fn check(&self) {
        let writers = self.writers.lock().unwrap();
        let ended = writers.iter().find(|(_, task)| task.is_finished());
        assert!(ended.is_none(), "a producer has failed: {ended:?}");
    }

    /// Stops the producers once all records are acknowledged.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        let writers = std::mem::take(&mut *self.writers.lock().unwrap());
        for (_, task) in writers {
            tokio::time::timeout(super::PATIENCE, task)
                .await
                .unwrap()
                .unwrap();
        }
    }
}

impl Writer {
    async fn run(self, mut rng: Rng, ledger: Arc<Ledger>, stop: CancellationToken) {
        let config = ProducerConfig {
            compression: self.compression,
            batch_bytes: self.batch_bytes,
            linger: std::time::Duration::from_millis(2),
            ..ProducerConfig::default()
        };
        let producer = self.client.producer(config).unwrap();
        let mut waiting = VecDeque::new();
        let mut sent = 0;
        while !stop.is_cancelled() {
            let record = self.record(&mut rng, sent);
            let handle = producer.send(record).await.unwrap();
            waiting.push_back((self.place(sent), handle));
            sent += 1;
            if waiting.len() >= self.window {
                self.settle(&ledger, waiting.pop_front().unwrap()).await;
            }
        }
        producer.flush().await.unwrap();
        for delivery in waiting {
            self.settle(&ledger, delivery).await;
        }
    }

    /// Returns the partition of the `sent`th record and its number within that partition.
    fn place(&self, sent: u64) -> (i32, u64) {
        let partitions = u64::try_from(self.partitions).unwrap();
        let partition = i32::try_from(sent % partitions).unwrap();
        (partition, sent / partitions)
    }

    fn record(&self, rng: &mut Rng, sent: u64) -> ProducerRecord {
        let (partition, number) = self.place(sent);
        let filling =
            format!("{:016x}", rng.next()).repeat(usize::try_from(rng.below(40)).unwrap());
        let value = format!("{} {number} {filling}", self.number);
        let record = ProducerRecord::new(self.topic.clone(), value).with_partition(partition);
        if self.keyed {
            record.with_key(key_of(number))
        } else {
            record
        }
    }

    async fn settle(&self, ledger: &Ledger, ((partition, number), handle): Waiting) {
        let delivery = handle.await.unwrap_or_else(|error| {
            panic!(
                "producer {}, {}-{partition}, record {number}: {error:?}",
                self.number, self.topic
            )
        });
        assert_eq!(delivery.partition, partition);
        let place = (self.topic.clone(), partition, self.number);
        let mut acked = ledger.acked.lock().unwrap();
        let offsets = acked.entry(place).or_default();
        assert_eq!(offsets.len() as u64, number, "acknowledged out of order");
        offsets.push(delivery.offset);
        ledger.total.fetch_add(1, Ordering::Relaxed);
    }
}

type Waiting = ((i32, u64), DeliveryHandle);

/// The key of the `number`th record in a partition of the compacted topic.
pub(crate) fn key_of(number: u64) -> String {
    format!("key {}", number % KEYS)
}
