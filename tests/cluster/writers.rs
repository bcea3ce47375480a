//! Idempotent producers with acks=all that write all the time, and their acknowledgements.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use broker_client::protocol::TopicName;
use broker_client::{Client, DeliveryHandle, ProducerConfig, ProducerRecord};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::PATIENCE;
use crate::rng::Rng;
use crate::tasks::{Tasks, eventually, locked};
use crate::view::connect;

/// The partitions of the topic under load: each broker leads one at first.
pub(crate) const PARTITIONS: i32 = 3;

/// Writers per partition.
const WRITERS: usize = 2;

/// A writer replaces its producer after this many records, so that producer ids are requested under faults.
pub(crate) const RECORDS_PER_PRODUCER: usize = 200;

/// The number of unacknowledged records at which a writer waits.
const WINDOW: usize = 30;

/// One writer's progress.
#[derive(Debug, Clone, Default)]
pub(crate) struct Written {
    /// The number of records handed to the producer.
    pub(crate) sent: usize,
    /// The acknowledged offset of each record, or -1 where the broker reported a duplicate.
    pub(crate) offsets: Vec<i64>,
    /// The longest wait for an acknowledgement since [`Writers::take_longest_wait`].
    longest_wait: Duration,
}

/// The progress of all writers, by partition and writer.
pub(crate) type Ledger = BTreeMap<(i32, usize), Written>;

/// The writers of one topic.
#[derive(Debug, Default)]
pub(crate) struct Writers(Arc<Mutex<Ledger>>);

impl Writers {
    /// Starts them, each with a client of its own. A failed delivery fails the task.
    pub(crate) async fn start(
        tasks: &mut Tasks,
        addresses: &[String],
        topic: &TopicName,
        rng: &mut Rng,
    ) -> Result<Self> {
        let writers = Self::default();
        for partition in 0..PARTITIONS {
            for number in 0..WRITERS {
                let writer = Writer {
                    client: connect(addresses, usize::try_from(partition)? + number).await?,
                    topic: topic.clone(),
                    place: (partition, number),
                    ledger: Arc::clone(&writers.0),
                };
                locked(&writers.0).insert(writer.place, Written::default());
                let rng = Rng(rng.next());
                let name = format!("writer {number} of partition {partition}");
                tasks.spawn(name, |stop| writer.run(rng, stop));
            }
        }
        Ok(writers)
    }

    /// Returns the progress so far.
    pub(crate) fn ledger(&self) -> Ledger {
        locked(&self.0).clone()
    }

    /// Waits until each writer has an acknowledgement for a record that it sends from now on.
    pub(crate) async fn progress(&self) -> Result<()> {
        let before = self.ledger();
        let progress = eventually(PATIENCE, || async {
            for (place, written) in locked(&self.0).iter() {
                let done = written.offsets.len() > before[place].sent;
                ensure!(done, "partition and writer {place:?} wait");
            }
            Ok(())
        });
        progress.await.context("K6: the cluster takes no records")
    }

    /// Returns the longest time from sending a record to its acknowledgement since the last call.
    pub(crate) fn take_longest_wait(&self) -> Duration {
        let mut ledger = locked(&self.0);
        let waits = ledger.values_mut().map(|it| &mut it.longest_wait);
        waits.map(std::mem::take).max().unwrap_or_default()
    }
}

struct Writer {
    client: Client,
    topic: TopicName,
    place: (i32, usize),
    ledger: Arc<Mutex<Ledger>>,
}

type Pending = (Instant, DeliveryHandle);

impl Writer {
    async fn run(self, mut rng: Rng, stop: CancellationToken) -> Result<()> {
        while !stop.is_cancelled() {
            let producer = self.client.producer(ProducerConfig {
                linger: Duration::from_millis(1),
                delivery_timeout: 3 * PATIENCE,
                ..ProducerConfig::default()
            })?;
            let (pending, deliveries) = mpsc::channel(WINDOW);
            let send = async {
                for _ in (0..RECORDS_PER_PRODUCER).take_while(|_| !stop.is_cancelled()) {
                    let delivery = producer.send(self.next_record(&mut rng)).await?;
                    pending.send((Instant::now(), delivery)).await.ok();
                    if rng.chance(50) {
                        tokio::time::sleep(Duration::from_millis(rng.below(120))).await;
                    }
                }
                drop(pending);
                Ok(())
            };
            tokio::try_join!(send, self.settle(deliveries))?;
        }
        Ok(())
    }

    /// Returns a record whose value names the writer and the record's number.
    fn next_record(&self, rng: &mut Rng) -> ProducerRecord {
        let (partition, writer) = self.place;
        let mut ledger = locked(&self.ledger);
        let sent = &mut ledger.entry(self.place).or_default().sent;
        let filling = "x".repeat(rng.pick(&[0, 50, 400]));
        let value = format!("{writer} {sent} {filling}");
        *sent += 1;
        ProducerRecord::new(self.topic.clone(), value).with_partition(partition)
    }

    async fn settle(&self, mut deliveries: mpsc::Receiver<Pending>) -> Result<()> {
        while let Some((sent, delivery)) = deliveries.recv().await {
            let delivery = delivery.await.context("a delivery has failed")?;
            let mut ledger = locked(&self.ledger);
            let written = ledger.entry(self.place).or_default();
            written.offsets.push(delivery.offset);
            written.longest_wait = written.longest_wait.max(sent.elapsed());
        }
        Ok(())
    }
}
