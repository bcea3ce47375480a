//! Writes a followed statement's results into a topic, in transactions that each end with a checkpoint.

use std::time::Duration;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::{Client, IsolationLevel, ProducerConfig, ProducerRecord, Transaction};
use bytes::Bytes;
use datafusion::arrow::array::{AsArray as _, RecordBatch, StructArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use futures::TryStreamExt as _;
use loader_pipeline::error::Exit;
use loader_rows::columns::KEY;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::checkpoint::{CheckpointStore, START_OVER};
use super::followed::{FollowedStatement, Step};
use crate::error::Error;
use crate::json;
use crate::observer::Omissions;
use crate::settings::Destination;

/// The time after which the brokers abort a transaction, and for which a killed instance holds up readers.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time for which written rows stay uncommitted while there is more to read.
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between checkpoints without results. They keep the transactional id from expiring, and tell an idle
/// instance that it was fenced.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// The time that an abort may add to a stop or a failure.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the statement from its checkpoint until it ends or `stop` is cancelled.
pub(crate) async fn write_into(
    mut statement: FollowedStatement,
    destination: &Destination,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let Some(opened) = stop
        .run_until_cancelled(Sink::open(&mut statement, destination))
        .await
    else {
        return Ok(());
    };
    let mut sink = opened?;
    let ended = stop.run_until_cancelled(sink.run(&mut statement)).await;
    if !matches!(ended, Some(Ok(()))) {
        // If this fails, the next instance or the timeout aborts the transaction.
        drop(tokio::time::timeout(ABORT_TIMEOUT, sink.transaction.abort()).await);
    }
    statement.catalog.omissions.report();
    match ended {
        Some(Err(error)) if error.exit() == Exit::OffsetsGone => Err(error.with_remedy(START_OVER)),
        ended => ended.unwrap_or(Ok(())),
    }
}

struct Sink<'a> {
    destination: &'a Destination,
    output_topic_id: Option<String>,
    store: CheckpointStore,
    transaction: Transaction,
    /// The time of the last commit.
    committed_at: Instant,
    /// The time of the first row or late row since then.
    pending_since: Option<Instant>,
    is_lossless: bool,
    has_warned_of_rounding: bool,
}

impl<'a> Sink<'a> {
    /// Fences an earlier instance, and starts the statement at that one's checkpoint.
    async fn open(
        statement: &mut FollowedStatement,
        destination: &'a Destination,
    ) -> Result<Self, Error> {
        let client = statement.catalog.client().await?;
        check(statement, destination, &client).await?;
        if destination.late_topic.is_some() {
            statement
                .sources
                .iter_mut()
                .for_each(|source| source.read_all_columns());
        }
        let store =
            CheckpointStore::open(&client, destination, &statement.settings.partitions).await?;
        let output_topic_id = client
            .topic_id(&destination.topic)
            .await?
            .map(|id| id.to_string());
        let mut wanted = statement.checkpoint();
        wanted.output_topic_id.clone_from(&output_topic_id);
        // An instance that cannot continue must not fence the one that is running.
        store.load(&wanted, IsolationLevel::ReadCommitted).await?;
        let id = format!("logferry-sql/{}/{}", destination.topic, store.key);
        let config = ProducerConfig {
            compression: Compression::Lz4,
            ..ProducerConfig::default()
        };
        let transaction = client.transaction(&id, TRANSACTION_TIMEOUT, config).await;
        let transaction = transaction.map_err(|error| write_failed(destination, error))?;
        let committed = store.load(&wanted, IsolationLevel::ReadUncommitted).await?;
        if let Some(earlier) = committed
            .as_ref()
            .filter(|stored| stored.statement != wanted.statement)
        {
            statement.catalog.omissions.observer.warn(&format!(
                "continuing at the checkpoint of another statement, `{}`; {START_OVER}",
                earlier.statement
            ));
        }
        statement
            .start(committed.as_ref())
            .await
            .map_err(|error| match error.exit() {
                Exit::OffsetsGone => error.with_remedy(START_OVER),
                _ => error,
            })?;
        Ok(Self {
            destination,
            output_topic_id,
            store,
            transaction,
            committed_at: Instant::now(),
            pending_since: None,
            is_lossless: statement.catalog.options.keeps_nanoseconds,
            has_warned_of_rounding: false,
        })
    }

    async fn run(&mut self, statement: &mut FollowedStatement) -> Result<(), Error> {
        // The first checkpoint fixes the meaning of `--from latest`.
        self.commit(statement).await?;
        while let Some(step) = statement.step().await? {
            let is_pause = matches!(step, Step::Pause);
            match step {
                Step::Rows(mut batches) => {
                    while let Some(rows) = batches.try_next().await? {
                        self.warn_of_rounding(&statement.catalog.omissions, &rows);
                        self.write(Some(&self.destination.topic), rows).await?;
                    }
                }
                Step::Read { late: Some(rows) } => {
                    self.write(self.destination.late_topic.as_ref(), rows)
                        .await?;
                }
                Step::Read { late: None } | Step::Pause => {}
            }
            let is_due = match self.pending_since {
                Some(since) => is_pause || since.elapsed() >= COMMIT_INTERVAL,
                None => self.committed_at.elapsed() >= CHECKPOINT_INTERVAL,
            };
            if is_due {
                self.commit(statement).await?;
            }
        }
        self.commit(statement).await
    }

    fn warn_of_rounding(&mut self, omissions: &Omissions, rows: &RecordBatch) {
        if !self.has_warned_of_rounding
            && let Some(column) = omissions.rounded_times.lock().column_in(rows)
        {
            self.has_warned_of_rounding = true;
            omissions.observer.warn(&format!(
                "the times in `{column}` are rounded to microseconds; use --lossless to keep their nanoseconds"
            ));
        }
    }

    /// Sends each row as a JSON object. A column `_key` becomes the record's key instead.
    async fn write(
        &mut self,
        topic: Option<&TopicName>,
        mut rows: RecordBatch,
    ) -> Result<(), Error> {
        if rows.num_rows() > 0 {
            self.pending_since.get_or_insert_with(Instant::now);
        }
        let Some(topic) = topic else {
            return Ok(());
        };
        let mut keys = Vec::new();
        if let Ok(index) = rows.schema_ref().index_of(KEY) {
            let mut column = rows.remove_column(index);
            if !column.data_type().is_binary() {
                column = cast(&column, &DataType::Utf8)?;
            }
            let column = cast(&column, &DataType::Binary)?;
            keys.extend(
                column
                    .as_binary::<i32>()
                    .iter()
                    .map(|key| key.map(Bytes::copy_from_slice)),
            );
        }
        let mut values = Vec::with_capacity(rows.num_rows());
        json::for_each_with(&StructArray::from(rows), self.is_lossless, |value| {
            values.push(Bytes::copy_from_slice(value));
        })?;
        let mut keys = keys.into_iter();
        for value in values {
            let mut record = ProducerRecord::new(topic.clone(), value);
            record.key = keys.next().flatten();
            self.send(record).await?;
        }
        Ok(())
    }

    async fn send(&self, record: ProducerRecord) -> Result<(), Error> {
        let queued = self.transaction.producer().send(record).await;
        queued
            .map(drop)
            .map_err(|error| write_failed(self.destination, error))
    }

    async fn commit(&mut self, statement: &mut FollowedStatement) -> Result<(), Error> {
        let mut checkpoint = statement.checkpoint();
        checkpoint.output_topic_id.clone_from(&self.output_topic_id);
        self.send(self.store.record(&checkpoint)?).await?;
        let committed = self.transaction.commit_and_continue().await;
        committed.map_err(|error| write_failed(self.destination, error))?;
        (self.committed_at, self.pending_since) = (Instant::now(), None);
        Ok(())
    }
}

/// Refuses a destination that the statement cannot write to exactly once.
async fn check(
    statement: &mut FollowedStatement,
    destination: &Destination,
    client: &Client,
) -> Result<(), Error> {
    if statement.limit.is_some() {
        return Err(Error::refused(
            "`limit` cannot be combined with --into",
            "leave it out, or add --window to limit each window",
        ));
    }
    let name = &destination.name;
    if name.is_empty()
        || !name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    {
        return Err(Error::refused(
            format!("`{name}` is not a valid --name"),
            "use letters, digits, `.`, `_` and `-`",
        ));
    }
    for topic in std::iter::once(&destination.topic).chain(&destination.late_topic) {
        if statement
            .sources
            .iter()
            .any(|source| source.reader.reads(topic))
        {
            let problem = format!("the statement would read the rows that it writes into {topic}");
            return Err(Error::refused(problem, "write into another topic"));
        }
        let found = client.topics(Some(std::slice::from_ref(topic))).await?;
        if found
            .iter()
            .any(|found| found.error == Some(ErrorCode::UnknownTopicOrPartition))
        {
            return Err(Error::refused(
                format!("no such topic: {topic}"),
                format!("logferry topics create {topic}"),
            ));
        }
    }
    Ok(())
}

fn write_failed(destination: &Destination, error: broker_client::Error) -> Error {
    let topic = &destination.topic;
    let failure = match (error.root(), error.root().code()) {
        (_, Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)) => Error::new(
            Exit::Fenced,
            format!("another instance now writes into {topic}, or this one stalled for a minute"),
            "nothing is lost or doubled; run one instance, or give different statements a --name each",
        ),
        (broker_client::Error::RecordTooLarge { .. }, _) => Error::new(
            Exit::Data,
            format!("a result or a checkpoint is too large for {topic}"),
            "select less, or share the partitions among several instances with --partition",
        ),
        _ => Error::new(
            Exit::Unavailable,
            format!("cannot write into {topic}"),
            error.remedy(),
        ),
    };
    failure.caused_by(error)
}
