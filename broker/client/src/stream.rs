//! A blocking iterator over a topic's records, for programs without an async runtime.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use broker_protocol::ids::TopicName;
use broker_protocol::record::{self, Record, RecordBatch};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::select_all;
use tokio::runtime::Runtime;

use crate::aborted::BatchKind;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::offsets::IsolationLevel;
use crate::range::{FetchOptions, RangeFetch};

/// The size limit of a decompressed batch.
const MAX_DECOMPRESSED: usize = 256 << 20;
/// The prefetch buffer of each partition.
const PREFETCH_BYTES: usize = 1 << 20;

/// One record of a [`Stream`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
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

/// The committed records of some partitions of a topic, each partition in order.
///
/// The iterator blocks until a record arrives, and ends only after it has returned an error. It must not be used
/// or dropped inside an async runtime; use [`Client::fetch_range`] there.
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
    client: Client,
    topic: TopicName,
    group: Option<String>,
    /// The partition that was served last is at the end.
    fetches: VecDeque<(i32, RangeFetch)>,
    /// The offset after the last record that the iterator returned, by partition.
    positions: BTreeMap<i32, i64>,
    ready: VecDeque<Message>,
    runtime: Arc<Runtime>,
}

impl Stream {
    /// Spreads the partitions that a topic has now over `count` streams, or over fewer if it has fewer. Each stream
    /// may move to its own thread.
    ///
    /// A partition starts at the committed offset of `group`, or else at its earliest record. The streams do not
    /// join the group, so only one process may use it.
    ///
    /// # Errors
    /// The cluster cannot be reached, or the topic does not exist.
    pub fn open(
        config: ClientConfig,
        topic: &TopicName,
        group: Option<&str>,
        count: usize,
    ) -> Result<Vec<Self>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = Arc::new(runtime.map_err(|error| Error::InvalidConfig {
            field: "runtime",
            problem: format!("cannot be started: {error}"),
        })?);
        let client = runtime.block_on(Client::connect(config))?;
        let starts = runtime.block_on(starts(&client, topic, group))?;
        let count = count.max(1).min(starts.len());
        let options = FetchOptions {
            isolation: IsolationLevel::ReadCommitted,
            prefetch_bytes: Some(PREFETCH_BYTES),
        };
        let _inside = runtime.enter();
        let stream = |number: usize| {
            let own = starts.iter().skip(number).step_by(count);
            let positions: BTreeMap<_, _> =
                own.map(|(partition, start)| (*partition, *start)).collect();
            let fetch = |(partition, start): (&i32, &i64)| {
                (
                    *partition,
                    client.fetch_range(topic.clone(), *partition, *start..i64::MAX, options),
                )
            };
            Self {
                client: client.clone(),
                topic: topic.clone(),
                group: group.map(str::to_owned),
                fetches: positions.iter().map(fetch).collect(),
                positions,
                ready: VecDeque::new(),
                runtime: Arc::clone(&runtime),
            }
        };
        Ok((0..count).map(stream).collect())
    }

    /// Stores the position after the records that the iterator has returned.
    ///
    /// # Errors
    /// The stream has no group, or [`Client::commit_offsets`] fails.
    pub fn commit(&self) -> Result<()> {
        let group = self.group.as_deref().ok_or_else(|| Error::InvalidConfig {
            field: "group",
            problem: "is needed to commit offsets".to_owned(),
        })?;
        self.runtime.block_on(
            self.client
                .commit_offsets(group, &self.topic, &self.positions),
        )
    }

    /// Waits for the next batch of any partition.
    fn receive(&mut self) -> Result<()> {
        let waiting = self
            .fetches
            .iter_mut()
            .map(|(_, fetch)| fetch.next().boxed());
        let (fetched, index, _) = self.runtime.block_on(select_all(waiting));
        let (Some(fetched), Some((partition, fetch))) = (fetched?, self.fetches.remove(index))
        else {
            return Ok(());
        };
        self.fetches.push_back((partition, fetch));
        if fetched.kind == BatchKind::Data {
            let from = self.positions.get(&partition).copied().unwrap_or_default();
            self.ready = messages(partition, &fetched.batch, from).map_err(|source| {
                Error::CorruptBatch {
                    topic: self.topic.clone(),
                    partition,
                    offset: fetched.batch.header().base_offset,
                    source: source.into(),
                }
            })?;
        }
        Ok(())
    }
}

impl Iterator for Stream {
    type Item = Result<Message>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.ready.is_empty() && !self.fetches.is_empty() {
            if let Err(error) = self.receive() {
                self.fetches.clear();
                return Some(Err(error));
            }
        }
        let message = self.ready.pop_front()?;
        self.positions.insert(message.partition, message.offset + 1);
        Some(Ok(message))
    }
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

fn messages(
    partition: i32,
    batch: &RecordBatch,
    from: i64,
) -> std::result::Result<VecDeque<Message>, record::Error> {
    let copy = Bytes::copy_from_slice;
    let message = |record: Record<'_>| Message {
        partition,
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
    let records = batch.records(MAX_DECOMPRESSED)?;
    let wanted = records
        .iter()
        .filter(|record| !matches!(record, Ok(record) if record.offset < from));
    wanted.map(|record| record.map(message)).collect()
}
