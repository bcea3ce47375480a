//! The topic: reads it into the catalog, and appends changes to it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_client::{Client, ProducerConfig, ProducerRecord};
use broker_common::causes::in_full;
use broker_common::sync::RwLock;
use bytes::Bytes;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use super::Error;
use super::api::{self, ApiError, ApiResponse, Request};
use super::catalog::{Catalog, OnConflict};
use super::records::{CatalogChange, RecordKey};
use super::topic::{log_range, read_records, restored_end, unusable};

/// The time that a request may wait for the brokers.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time that a fallback waits for a newer catalog, before it is sent as it is.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two looks for the changes of other registries.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// The attempts at a change while other registries win the race for its id or version.
const ATTEMPTS: usize = 20;
/// The ids above a restored topic's highest that stay unused, because records may have ids that the backup lacks.
const IDS_SKIPPED_AFTER_RESTORE: i32 = 1_000;

/// The reads of each kind that are worked on at once.
const MAX_CONCURRENT_READS: usize = 4;
/// The header of a record that must not replace a live version. Confluent ignores it.
const IF_ABSENT: &str = "logferry.if_absent";

/// Lock order: `writer`, `tail`, `catalog`. Only `writer` is held while a request is worked on.
pub(super) struct Journal {
    client: Client,
    topic: TopicName,
    /// Changed only by the holder of `tail`.
    catalog: RwLock<Arc<Catalog>>,
    tail: Mutex<Tail>,
    /// Held from deciding a change until it has been read back.
    writer: Mutex<()>,
    /// Threads for changes, for reads that bring a schema and for other reads, so that no kind waits for another.
    workers: [Arc<Semaphore>; 3],
}

#[derive(Default)]
struct Tail {
    /// The next offset to read.
    position: i64,
    /// The bytes of each key that was read. A change reuses them, so that compaction removes the old record.
    spellings: HashMap<RecordKey, Bytes>,
    /// The keys whose last record the catalog has ignored.
    overruled: HashSet<RecordKey>,
}

impl Journal {
    pub(super) async fn open(client: Client, topic: TopicName) -> Result<Self, Error> {
        let journal = Self {
            client,
            topic,
            catalog: RwLock::default(),
            tail: Mutex::default(),
            writer: Mutex::default(),
            workers: [1, MAX_CONCURRENT_READS, MAX_CONCURRENT_READS]
                .map(|permits| Arc::new(Semaphore::new(permits))),
        };
        if let Some(end) = restored_end(&journal.client, &journal.topic).await {
            journal.read_until(end).await?;
            journal.update(|catalog| catalog.skip_ids(IDS_SKIPPED_AFTER_RESTORE));
        }
        journal.catch_up().await?;
        // Starting on another registry's topic changes nothing in it.
        journal.tail.lock().await.overruled.clear();
        Ok(journal)
    }

    /// Reads the changes of other registries, until it is dropped.
    pub(super) async fn follow(&self) {
        let mut was_failing = false;
        loop {
            tokio::time::sleep(FOLLOW_EVERY).await;
            let read = match self.writer.try_lock() {
                Ok(_writer) => self.settle().await,
                Err(_) => self.catch_up().await,
            };
            if let (Err(error), false) = (&read, was_failing) {
                tracing::warn!(error = %in_full(error), "cannot read the schemas' topic; known schemas are still served");
            }
            was_failing = read.is_err();
        }
    }

    /// Answers a request.
    pub(super) async fn answer(&self, request: Request) -> Result<Value, ApiError> {
        let request = Arc::new(request);
        if request.only_reads() {
            return Ok(self.read(&request).await?.body);
        }
        timeout(STORE_TIMEOUT, self.change(&request))
            .await
            .unwrap_or_else(|_| Err(too_late()))
    }

    /// Most reads need no brokers. A "not found" makes a load reject records, and a test guards a change, so neither
    /// may come from a stale catalog.
    async fn read(&self, request: &Arc<Request>) -> Result<ApiResponse, ApiError> {
        let catch_up = |limit| async move {
            Ok::<_, ApiError>(
                timeout(limit, self.catch_up())
                    .await
                    .map_err(|_| too_late())??,
            )
        };
        if request.is_compatibility_check() {
            catch_up(STORE_TIMEOUT).await?;
            return self.decide(request).await;
        }
        let generation = self.snapshot().generation;
        let decided = self.decide(request).await;
        match &decided {
            Err(refusal) if refusal.is_not_found() => catch_up(STORE_TIMEOUT).await?,
            Ok(answer) if answer.is_fallback => {
                // The answer may be large, and is not kept while the brokers take their time.
                drop(decided);
                drop(catch_up(FALLBACK_TIMEOUT).await);
                return self.decide(request).await;
            }
            _ => return decided,
        }
        if self.snapshot().generation == generation {
            return decided;
        }
        self.decide(request).await
    }

    async fn change(&self, request: &Arc<Request>) -> Result<Value, ApiError> {
        let _writer = self.writer.lock().await;
        for _ in 0..ATTEMPTS {
            self.settle().await?;
            let answer = self.decide(request).await?;
            self.append(&answer.changes, answer.on_conflict).await?;
            if !answer.changes.iter().any(|change| self.is_lost(change)) {
                return Ok(answer.body);
            }
        }
        Err(ApiError::store(
            "other registries keep writing to the topic",
        ))
    }

    fn snapshot(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.read())
    }

    /// Runs the request's logic, which may parse megabytes, off the runtime's threads.
    async fn decide(&self, request: &Arc<Request>) -> Result<ApiResponse, ApiError> {
        let [changes, searches, others] = &self.workers;
        let workers = match (request.only_reads(), request.has_schema_body()) {
            (false, _) => changes,
            (true, true) => searches,
            (true, false) => others,
        };
        let permit = Arc::clone(workers).acquire_owned().await;
        let (catalog, request) = (self.snapshot(), Arc::clone(request));
        let decide = move || {
            let _permit = permit;
            api::answer(&catalog, &request)
        };
        let decided = tokio::task::spawn_blocking(decide).await;
        decided.unwrap_or_else(|_| {
            Err(ApiError::store(
                "the request failed; this is a bug in logferry",
            ))
        })
    }

    /// Returns true for a schema record that the catalog ignored.
    fn is_lost(&self, (key, written): &CatalogChange) -> bool {
        matches!(key, RecordKey::Schema { .. })
            && written.is_some()
            && written.as_ref() != self.snapshot().value(key)
    }

    /// Catches up, and repeats each record that a later one failed to replace, because compaction keeps the last.
    /// It never writes a tombstone for that, which could hit a version that another registry has just added.
    async fn settle(&self) -> Result<(), Error> {
        self.catch_up().await?;
        let winner =
            |key: &RecordKey| Some((key.clone(), Some(self.snapshot().value(key)?.clone())));
        let winners: Vec<_> = self
            .tail
            .lock()
            .await
            .overruled
            .iter()
            .filter_map(winner)
            .collect();
        self.append(&winners, OnConflict::Ignore).await
    }

    /// Appends records and reads them back.
    async fn append(
        &self,
        changes: &[CatalogChange],
        on_conflict: OnConflict,
    ) -> Result<(), Error> {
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
            let spelling = self.tail.lock().await.spellings.get(key).cloned();
            let mut record = ProducerRecord::tombstone(self.topic.clone()).with_partition(0);
            record.key = spelling.or_else(|| Some(key.to_json().to_string().into()));
            record.value = value.as_ref().map(|value| value.to_string().into());
            if on_conflict == OnConflict::Ignore && matches!(key, RecordKey::Schema { .. }) {
                record = record.with_header(IF_ABSENT, Bytes::new());
            }
            producer.send(record).await?.await?;
        }
        self.catch_up().await
    }

    /// Reads to the end of the topic. Cancel safe.
    async fn catch_up(&self) -> Result<(), Error> {
        self.read_until(i64::MAX).await
    }

    async fn read_until(&self, limit: i64) -> Result<(), Error> {
        let tail = &mut *self.tail.lock().await;
        let log = log_range(&self.client, &self.topic).await?;
        if log.end < tail.position {
            return Err(self.unusable("it has lost records since the registry started; restore it, and restart the registry"));
        }
        let end = log.end.min(limit);
        let wanted = tail.position.max(log.start).min(end)..end;
        read_records(&self.client, &self.topic, wanted, |record| {
            if let Err(reason) = self.apply(record, tail) {
                tracing::warn!(
                    offset = record.offset,
                    reason,
                    "ignoring a record of the schemas' topic"
                );
            }
            tail.position = record.offset + 1;
        })
        .await?;
        tail.position = end;
        Ok(())
    }

    fn apply(&self, record: &Record<'_>, tail: &mut Tail) -> Result<(), String> {
        let spelling = record.key.unwrap_or_default();
        let key: RecordKey =
            serde_json::from_slice(spelling).map_err(|error| format!("its key: {error}"))?;
        tail.spellings
            .insert(key.clone(), Bytes::copy_from_slice(spelling));
        let value = record.value.map(serde_json::from_slice).transpose();
        let value = value.map_err(|error| format!("its value: {error}"))?;
        let is_conditional = record
            .headers
            .into_iter()
            .any(|(name, _)| name == IF_ABSENT.as_bytes());
        let on_conflict = if is_conditional {
            OnConflict::Ignore
        } else {
            OnConflict::Overwrite
        };
        let applied = self.update(|catalog| catalog.apply(key.clone(), value, on_conflict));
        match applied {
            Ok(()) => tail.overruled.remove(&key),
            Err(_) => tail.overruled.insert(key),
        };
        applied
    }

    /// Changes the catalog in place, or a copy of it while a request has a snapshot.
    fn update<T>(&self, change: impl FnOnce(&mut Catalog) -> T) -> T {
        let lock = || self.catalog.write();
        if let Some(catalog) = Arc::get_mut(&mut lock()) {
            return change(catalog);
        }
        let mut copy = Catalog::clone(&self.snapshot());
        let changed = change(&mut copy);
        *lock() = Arc::new(copy);
        changed
    }

    fn unusable(&self, problem: &str) -> Error {
        unusable(&self.topic, problem)
    }
}

fn too_late() -> ApiError {
    ApiError::store("the brokers did not answer in time, or earlier changes took too long")
}

impl From<Error> for ApiError {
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
