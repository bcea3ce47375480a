//! The topic: reads it into the catalog, and appends changes to it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use broker_client::protocol::causes::in_full;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_client::{
    BatchKind, Client, FetchOptions, IsolationLevel, ProducerConfig, ProducerRecord,
};
use bytes::Bytes;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::Error;
use super::api::{self, Answer, Refusal, Request};
use super::catalog::Catalog;
use super::records::{Change, Key};

/// The time that a request may wait for the brokers.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause between two looks for the changes of other registries.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// The attempts at a change while other registries win the race for its id or version.
const ATTEMPTS: usize = 20;
/// The size limit of a decompressed batch.
const MAX_BATCH_BYTES: usize = 256 << 20;

/// Lock order: `tail`, then `catalog`.
pub(super) struct Journal {
    client: Client,
    topic: TopicName,
    catalog: Arc<RwLock<Catalog>>,
    tail: Mutex<Tail>,
}

#[derive(Default)]
struct Tail {
    /// The next offset to read.
    position: i64,
    /// The bytes of each key that was read. A change reuses them, so that compaction removes the old record.
    spellings: HashMap<Key, Bytes>,
    /// The keys whose last record the catalog has ignored.
    overruled: HashSet<Key>,
}

impl Journal {
    pub(super) async fn open(client: Client, topic: TopicName) -> Result<Self, Error> {
        prepare(&client, &topic).await?;
        let journal = Self {
            client,
            topic,
            catalog: Arc::default(),
            tail: Mutex::default(),
        };
        let mut tail = journal.tail.lock().await;
        journal.catch_up(&mut tail).await?;
        // Starting on another registry's topic changes nothing in it.
        tail.overruled.clear();
        drop(tail);
        Ok(journal)
    }

    /// Reads the changes of other registries, until it is dropped.
    pub(super) async fn follow(&self) {
        let mut was_failing = false;
        loop {
            tokio::time::sleep(FOLLOW_EVERY).await;
            let read = self.settle(&mut *self.tail.lock().await).await;
            if let (Err(error), false) = (&read, was_failing) {
                tracing::warn!(error = %in_full(error), "cannot read the schemas' topic; known schemas are still served");
            }
            was_failing = read.is_err();
        }
    }

    /// Answers a request. Only a change and a "not found" need the brokers: the latter makes a load reject
    /// records, so it must not come from a stale catalog.
    pub(super) async fn answer(&self, request: Request) -> Result<Value, Refusal> {
        let request = Arc::new(request);
        match self.decide(&request).await {
            Ok(answer) if request.only_reads() => return Ok(answer.body),
            Err(refusal) if request.only_reads() && !refusal.is_not_found() => return Err(refusal),
            _ => {}
        }
        let answered = timeout(STORE_TIMEOUT, self.answer_at_the_end(&request)).await;
        answered.unwrap_or_else(|_| Err(Refusal::store("the brokers did not answer in time")))
    }

    async fn answer_at_the_end(&self, request: &Arc<Request>) -> Result<Value, Refusal> {
        let mut tail = self.tail.lock().await;
        for _ in 0..ATTEMPTS {
            self.settle(&mut tail).await?;
            let Answer { body, changes } = self.decide(request).await?;
            self.append(&mut tail, &changes).await?;
            if !changes.iter().any(|change| self.is_lost(change)) {
                return Ok(body);
            }
        }
        Err(Refusal::store("other registries keep writing to the topic"))
    }

    /// Runs the request's logic, which may parse megabytes, off the runtime's threads.
    async fn decide(&self, request: &Arc<Request>) -> Result<Answer, Refusal> {
        let (catalog, request) = (Arc::clone(&self.catalog), Arc::clone(request));
        let decide = move || {
            api::answer(
                &catalog.read().unwrap_or_else(PoisonError::into_inner),
                &request,
            )
        };
        let decided = tokio::task::spawn_blocking(decide).await;
        decided.unwrap_or_else(|_| {
            Err(Refusal::store(
                "the request failed; this is a bug in logferry",
            ))
        })
    }

    /// Returns true for a schema record that the catalog ignored.
    fn is_lost(&self, (key, written): &Change) -> bool {
        matches!(key, Key::Schema { .. }) && written.is_some() && *written != self.value(key)
    }

    fn value(&self, key: &Key) -> Option<Value> {
        self.catalog
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .value(key)
            .cloned()
    }

    /// Catches up, and repeats each record that a later one failed to replace, because compaction keeps the last.
    /// It never writes a tombstone for that, which could hit a version that another registry has just added.
    async fn settle(&self, tail: &mut Tail) -> Result<(), Error> {
        self.catch_up(tail).await?;
        let winner = |key: &Key| Some((key.clone(), Some(self.value(key)?)));
        let winners: Vec<_> = tail.overruled.iter().filter_map(winner).collect();
        self.append(tail, &winners).await
    }

    /// Appends records and reads them back.
    async fn append(&self, tail: &mut Tail, changes: &[Change]) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        // A producer for each change, so that one failure cannot affect the next.
        let producer = self.client.producer(ProducerConfig {
            idempotent: false,
            linger: Duration::ZERO,
            delivery_timeout: STORE_TIMEOUT,
            ..ProducerConfig::default()
        })?;
        for (key, value) in changes {
            let spelling = tail.spellings.get(key).cloned();
            let mut record = ProducerRecord::tombstone(self.topic.clone()).with_partition(0);
            record.key = spelling.or_else(|| Some(key.to_json().to_string().into()));
            record.value = value.as_ref().map(|value| value.to_string().into());
            producer.send(record).await?.await?;
        }
        self.catch_up(tail).await
    }

    /// Reads to the end of the topic. Cancel safe.
    async fn catch_up(&self, tail: &mut Tail) -> Result<(), Error> {
        let isolation = IsolationLevel::ReadCommitted;
        let mut ranges = self.client.log_ranges(&self.topic, &[0], isolation).await?;
        let log = ranges.remove(&0).transpose()?.unwrap_or_default();
        if log.end < tail.position {
            return Err(self.unusable("it has lost records since the registry started; restore it, and restart the registry"));
        }
        let options = FetchOptions {
            isolation,
            prefetch_bytes: None,
        };
        let wanted = tail.position.max(log.start)..log.end;
        let mut fetch = self
            .client
            .fetch_range(self.topic.clone(), 0, wanted.clone(), options);
        while let Some(fetched) = fetch.next().await? {
            let damaged = |error| self.unusable(&format!("a batch is damaged: {error}"));
            if fetched.kind == BatchKind::Data {
                for record in &fetched.batch.records(MAX_BATCH_BYTES).map_err(damaged)? {
                    let record = record.map_err(damaged)?;
                    if wanted.contains(&record.offset)
                        && let Err(reason) = self.apply(&record, tail)
                    {
                        tracing::warn!(
                            offset = record.offset,
                            reason,
                            "ignoring a record of the schemas' topic"
                        );
                    }
                }
            }
            tail.position = fetched.batch.header().next_offset().min(log.end);
        }
        tail.position = log.end;
        Ok(())
    }

    fn apply(&self, record: &Record<'_>, tail: &mut Tail) -> Result<(), String> {
        let spelling = record.key.unwrap_or_default();
        let key: Key =
            serde_json::from_slice(spelling).map_err(|error| format!("its key: {error}"))?;
        tail.spellings
            .insert(key.clone(), Bytes::copy_from_slice(spelling));
        let value = record.value.map(serde_json::from_slice).transpose();
        let value = value.map_err(|error| format!("its value: {error}"))?;
        let applied = self
            .catalog
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .apply(key.clone(), value);
        match applied {
            Ok(()) => tail.overruled.remove(&key),
            Err(_) => tail.overruled.insert(key),
        };
        applied
    }

    fn unusable(&self, problem: &str) -> Error {
        unusable(&self.topic, problem)
    }
}

fn unusable(topic: &TopicName, problem: &str) -> Error {
    Error::Topic {
        topic: topic.clone(),
        problem: problem.to_owned(),
    }
}

/// Creates the topic, or checks that the existing one keeps its records and their order.
async fn prepare(client: &Client, topic: &TopicName) -> Result<(), Error> {
    let found = client.topics(Some(std::slice::from_ref(topic))).await?;
    let Some(existing) = found.iter().find(|found| found.error.is_none()) else {
        let replicas = client.cluster().await?.brokers.len().clamp(1, 3);
        // An id that a power cut erased would be given out again.
        let settings = [("cleanup.policy", "compact"), ("flush.messages", "1")];
        return match client
            .create_topic(topic, 1, replicas.try_into().unwrap_or(1), &settings)
            .await
        {
            Err(broker_client::Error::Kafka {
                code: ErrorCode::TopicAlreadyExists,
                ..
            }) => Ok(()),
            created => Ok(created?),
        };
    };
    if existing.partitions.len() != 1 {
        return Err(unusable(topic, "it must have exactly one partition"));
    }
    match client.topic_config(topic, "cleanup.policy").await {
        Ok(Some(policy)) if policy.contains("delete") => Err(unusable(
            topic,
            "retention would delete schemas; set its cleanup.policy to compact",
        )),
        // The registry's user may lack the right to describe the topic.
        _ => Ok(()),
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match &error {
            Error::Brokers(
                broker_client::Error::RecordTooLarge { .. }
                | broker_client::Error::Kafka {
                    code: ErrorCode::MessageTooLarge,
                    ..
                },
            ) => Self::new(
                42209,
                "the schema is larger than max.message.bytes of the registry's topic",
            ),
            _ => Self::store(&in_full(&error)),
        }
    }
}
