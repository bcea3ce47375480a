//! A blocking iterator over records, for programs without an async runtime.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use broker_common::sync::Mutex;
use broker_protocol::ids::TopicName;
use broker_protocol::record::{self, Record};
use bytes::Bytes;
use tokio::runtime::Runtime;

use crate::assignment::{Assignment, Batch};
use crate::client::Client;
use crate::config::ClientConfig;
use crate::consumer::{Consumer, ConsumerConfig};
use crate::error::{Error, Result};
use crate::offsets::IsolationLevel;

/// The size limit of a decompressed batch.
const MAX_DECOMPRESSED: usize = 256 << 20;

/// One record of a [`Stream`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// Its topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, in milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The names and values of its headers, in order.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// The committed records of some partitions, each partition in order.
///
/// The iterator blocks until a record arrives, and ends after it has returned an error or reached
/// [`ConsumerConfig::end`]. It must not be used or dropped inside an async runtime; use [`Client::fetch_range`] or a
/// [`Consumer`] there.
///
/// ```
/// use broker_avro::{framing::WireFormat, schema::SchemaText, to_json};
/// use broker_client::{ClientConfig, Stream};
///
/// # let brokers = test_support::kafka().bootstrap();
/// # let topic: broker_client::protocol::ids::TopicName = test_support::random_topic("clicks").parse()?;
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// #     let client = broker_client::Client::connect(ClientConfig::new(&brokers)).await?;
/// #     client.create_topic(&topic, 2, 1, &[]).await?;
/// #     let producer = client.producer(Default::default())?;
/// #     for value in [b"\0\0\0\0\x01\x06ada", b"\0\0\0\0\x01\x06bob"] {
/// #         let record = broker_client::ProducerRecord::new(topic.clone(), &value[..]);
/// #         producer.send(record.with_partition(1)).await?.await?;
/// #     }
/// #     Ok::<_, broker_client::Error>(())
/// # })?;
/// let schema = r#"{"type": "record", "name": "Click", "fields": [{"name": "user", "type": "string"}]}"#;
/// let schema = SchemaText::new(schema).parse()?;
///
/// for user in ["ada", "bob"] {
///     // Each round continues where the group's last one committed.
///     let mut stream = Stream::open(ClientConfig::new(&brokers), &topic, Some("dashboard"), 1)?.remove(0);
///     for message in stream.by_ref().take(1) {
///         let value = message?.value.unwrap_or_default();
///         let (_id, datum) = WireFormat::Confluent.split(&value, None)?;
///         assert_eq!(to_json::datum(&schema, datum)?, format!(r#"{{"user":"{user}"}}"#));
///     }
///     stream.commit()?;
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Stream {
    source: Mutex<Source>,
    /// The batch of the messages in `ready`.
    batch: Option<Batch>,
    ready: VecDeque<Message>,
    has_ended: bool,
    runtime: Arc<Runtime>,
}

/// The owner of a stream's partitions and positions.
#[derive(Debug)]
enum Source {
    /// Partitions that were chosen at the start.
    Fixed {
        client: Client,
        topic: TopicName,
        group: Option<String>,
        share: Box<Assignment>,
    },
    /// Partitions that a group assigns.
    Member(Box<Consumer>),
}

impl Stream {
    /// Spreads the partitions that a topic has now over `count` streams, or over fewer if it has fewer. Each stream
    /// may move to its own thread.
    ///
    /// A partition starts at the committed offset of `group`, or else at its earliest record. The streams do not
    /// join the group, so only one process may use it; see [`Stream::join`].
    ///
    /// # Errors
    /// The cluster cannot be reached, or the topic does not exist.
    pub fn open(
        config: ClientConfig,
        topic: &TopicName,
        group: Option<&str>,
        count: usize,
    ) -> Result<Vec<Self>> {
        let runtime = runtime()?;
        let client = runtime.block_on(Client::connect(config))?;
        let starts = runtime.block_on(starts(&client, topic, group))?;
        let count = count.max(1).min(starts.len());
        let stream = |number: usize| {
            let own = starts.iter().skip(number).step_by(count);
            let own = own.map(|(partition, start)| ((topic.clone(), *partition), *start..i64::MAX));
            let mut share = Box::<Assignment>::default();
            share.begin(&client, own.collect());
            let source = Source::Fixed {
                client: client.clone(),
                topic: topic.clone(),
                group: group.map(str::to_owned),
                share,
            };
            Self::of(source, Arc::clone(&runtime))
        };
        let _inside = runtime.enter();
        Ok((0..count).map(stream).collect())
    }

    /// Joins a group, whose members share the partitions, also with other processes.
    ///
    /// A record counts as processed once the iterator is asked for the next one. The stream commits such records as a
    /// [`Consumer`] does. At its end it commits and leaves the group. Dropping it earlier commits nothing,
    /// so call [`commit`](Self::commit) first.
    ///
    /// # Errors
    /// The cluster cannot be reached, or [`Consumer::open`] fails.
    pub fn join(config: ClientConfig, consumer: ConsumerConfig) -> Result<Self> {
        let runtime = runtime()?;
        let client = runtime.block_on(Client::connect(config))?;
        let consumer = runtime.block_on(Consumer::open(&client, consumer))?;
        Ok(Self::of(Source::Member(Box::new(consumer)), runtime))
    }

    fn of(source: Source, runtime: Arc<Runtime>) -> Self {
        Self {
            source: Mutex::new(source),
            batch: None,
            ready: VecDeque::new(),
            has_ended: false,
            runtime,
        }
    }

    /// Stores the position after the records that the iterator has returned.
    ///
    /// # Errors
    /// The stream has no group, or [`Client::commit_offsets`] or [`Consumer::commit`] fails.
    pub fn commit(&self) -> Result<()> {
        self.mark_returned();
        self.runtime.block_on(self.source.lock().commit())
    }

    fn mark_returned(&self) {
        let Some(batch) = &self.batch else { return };
        let end = self
            .ready
            .front()
            .map_or(batch.offsets.end, |next| next.offset);
        match &mut *self.source.lock() {
            Source::Fixed { share, .. } => share.mark(batch, end),
            Source::Member(consumer) => consumer.mark(batch, end),
        }
    }

    fn leave(&self) {
        if let Source::Member(consumer) = &mut *self.source.lock() {
            self.runtime.block_on(consumer.leave());
        }
    }

    /// Waits for the next batch of any partition.
    fn receive(&mut self) -> Result<()> {
        self.mark_returned();
        let Some(batch) = self.runtime.block_on(self.source.lock().next())? else {
            self.has_ended = true;
            self.leave();
            return Ok(());
        };
        self.ready = messages(&batch).map_err(|source| Error::CorruptBatch {
            topic: batch.topic.clone(),
            partition: batch.partition,
            offset: batch.records.header().base_offset,
            source: source.into(),
        })?;
        self.batch = Some(batch);
        Ok(())
    }
}

impl Iterator for Stream {
    type Item = Result<Message>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.ready.is_empty() && !self.has_ended {
            if let Err(error) = self.receive() {
                self.has_ended = true;
                return Some(Err(error));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Source {
    async fn next(&mut self) -> Result<Option<Batch>> {
        match self {
            Self::Fixed { share, .. } => {
                while !share.has_batch() && !share.is_at_end() {
                    share.receive().await?;
                }
                Ok(share.take_batch())
            }
            Self::Member(consumer) => consumer.next().await,
        }
    }

    async fn commit(&mut self) -> Result<()> {
        match self {
            Self::Fixed {
                client,
                topic,
                group,
                share,
            } => {
                let group = group.as_deref().ok_or_else(|| Error::InvalidConfig {
                    field: "group",
                    problem: "is needed to commit offsets".to_owned(),
                })?;
                let processed = share.processed().into_iter();
                let offsets = processed
                    .map(|((_, partition), offset)| (partition, offset))
                    .collect();
                client.commit_offsets(group, topic, &offsets).await
            }
            Self::Member(consumer) => consumer.commit().await,
        }
    }
}

/// Starts a runtime whose thread fetches and sends heartbeats while the caller is busy.
fn runtime() -> Result<Arc<Runtime>> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.map(Arc::new).map_err(|error| Error::InvalidConfig {
        field: "runtime",
        problem: format!("cannot be started: {error}"),
    })
}

async fn starts(
    client: &Client,
    topic: &TopicName,
    group: Option<&str>,
) -> Result<BTreeMap<i32, i64>> {
    let found = client.topic(topic).await?;
    let partitions: Vec<_> = found.topic.partitions.iter().map(|p| p.partition).collect();
    let mut starts = BTreeMap::new();
    for (partition, log) in client
        .log_ranges(topic, &partitions, IsolationLevel::ReadCommitted)
        .await?
    {
        starts.insert(partition, log?.start);
    }
    if let Some(group) = group {
        let committed = client.committed_offsets(group, topic, &partitions).await?;
        starts.extend(
            committed
                .into_iter()
                .filter_map(|(partition, offset)| Some((partition, offset?))),
        );
    }
    Ok(starts)
}

fn messages(batch: &Batch) -> std::result::Result<VecDeque<Message>, record::Error> {
    let copy = Bytes::copy_from_slice;
    let message = |record: Record<'_>| Message {
        topic: batch.topic.clone(),
        partition: batch.partition,
        offset: record.offset,
        timestamp_ms: record.timestamp,
        key: record.key.map(copy),
        value: record.value.map(copy),
        headers: record
            .headers
            .iter()
            .map(|(name, value)| (copy(name), value.map(copy)))
            .collect(),
    };
    let records = batch.records.records(MAX_DECOMPRESSED)?;
    let wanted = records
        .iter()
        .filter(|record| !matches!(record, Ok(record) if !batch.offsets.contains(&record.offset)));
    wanted.map(|record| record.map(message)).collect()
}
