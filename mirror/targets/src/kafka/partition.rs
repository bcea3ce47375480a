//! One partition of a copy in a Kafka cluster: its writer and its position.
//!
//! ```text
//!  take over ─► InitProducerId ─► the offset stored for it ─► stored again, with this mirror's name ─► append, append …
//!      ▲                                                                                                  │
//!      └─────── retry if the note of the first partition names this mirror; stop if it does not ◄── error ┘
//! ```
//! The position is the source offset of the next record to copy. The mirror commits it in the same
//! transaction as the records before it, with a note that names the writer and maps source offsets to the
//! copy's (`offset_map`).

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use broker_client::{
    BatchKind, Client, CommittedOffset, Error, ErrorKind, FetchOptions, IsolationLevel, OffsetSpec,
    TransactionalWriter, Written,
};
use broker_common::causes::in_full;
use mirror::{OWN_GROUP, TargetError};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::debug;
use uuid::Uuid;

use super::offset_map::OffsetMap;

/// The interval between commits of an unchanged position. Clusters expire offsets after a week, some after a
/// day.
const KEPT_FOR: Duration = Duration::from_secs(3600);

/// The offset metadata ("note") stored with a position: it identifies the copy and its writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PositionMetadata {
    /// The topic's id at its source.
    pub(super) source_id: TopicId,
    /// The topic's id at the target.
    pub(super) topic_id: TopicId,
    /// The id of a run of a mirror.
    pub(super) mirror: Uuid,
    /// The map from source offsets to the copy's.
    pub(super) offsets: OffsetMap,
    /// The source's cluster.
    pub(super) source_cluster: String,
}

/// First word of a note.
const NOTE: &str = "logferry2";
/// First word of a note without a map.
const WITHOUT_MAP: &str = "logferry1";

/// `mirror::refuse_circles` reads the first word and the last: they stay where they are.
impl fmt::Display for PositionMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            source_id,
            topic_id,
            mirror,
            offsets,
            source_cluster,
        } = self;
        write!(
            f,
            "{NOTE} {source_id} {topic_id} {mirror} {offsets} {source_cluster}"
        )
    }
}

impl FromStr for PositionMetadata {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (version, rest) = text.split_once(' ').ok_or(())?;
        let has_map = match version {
            NOTE => true,
            WITHOUT_MAP => false,
            _ => return Err(()),
        };
        let mut words = rest.splitn(if has_map { 5 } else { 4 }, ' ');
        let mut word = || words.next().ok_or(());
        Ok(Self {
            source_id: word()?.parse().map_err(drop)?,
            topic_id: word()?.parse().map_err(drop)?,
            mirror: word()?.parse().map_err(drop)?,
            offsets: match has_map {
                // An unreadable map only makes groups that move reread more records.
                true => word()?.parse().unwrap_or_default(),
                false => OffsetMap::default(),
            },
            source_cluster: word()?.to_owned(),
        })
    }
}

/// The progress of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CopyPosition {
    /// Offset in the source of the next record.
    pub(super) offset: i64,
    /// The source's leader epoch of the last copied batch; `None` before the first.
    pub(super) leader_epoch: Option<i32>,
}

#[derive(Debug)]
pub(super) struct PartitionWriter {
    client: Client,
    topic: TopicName,
    partition: i32,
    note: PositionMetadata,
    state: Mutex<WriterState>,
    /// True if the last check found another mirror as the owner.
    is_fenced: AtomicBool,
    /// The map of the last confirmed transaction; `None` until this mirror owns the partition.
    offsets: broker_common::sync::Mutex<Option<OffsetMap>>,
    /// The source offsets whose translation must stay exact.
    exact_offsets: BTreeSet<i64>,
}

#[derive(Debug, Default)]
struct WriterState {
    writing: Option<OpenWriter>,
    /// This mirror has written it.
    has_begun: bool,
}

#[derive(Debug)]
struct OpenWriter {
    writer: TransactionalWriter,
    position: CopyPosition,
    committed_at: Instant,
}

impl PartitionWriter {
    pub(super) fn new(
        client: Client,
        topic: TopicName,
        partition: i32,
        note: PositionMetadata,
        exact_offsets: BTreeSet<i64>,
    ) -> Self {
        Self {
            client,
            topic,
            partition,
            note,
            state: Mutex::default(),
            is_fenced: AtomicBool::new(false),
            offsets: broker_common::sync::Mutex::default(),
            exact_offsets,
        }
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::Relaxed)
    }

    pub(super) fn note(&self) -> &PositionMetadata {
        &self.note
    }

    /// Returns the position. Takes the partition over if this mirror is not its writer or a transaction has
    /// failed.
    pub(super) async fn look(&self) -> Result<CopyPosition, TargetError> {
        let mut state = self.state.lock().await;
        if let Some(writing) = &state.writing {
            return Ok(writing.position);
        }
        let writing = self.take_over(state.has_begun).await?;
        let position = writing.position;
        *state = WriterState {
            writing: Some(writing),
            has_begun: true,
        };
        Ok(position)
    }

    /// Returns true if copying has started. Changes nothing.
    ///
    /// # Errors
    /// Fails if the partition belongs to another copy, or holds records of no mirror.
    pub(super) async fn is_begun(&self) -> Result<bool, TargetError> {
        // A killed mirror may have left a transaction open.
        let stored = self.read(self.partition, IsolationLevel::ReadUncommitted);
        if stored.await?.is_some() {
            return Ok(true);
        }
        self.first().await.map(|_| false)
    }

    async fn take_over(&self, has_begun: bool) -> Result<OpenWriter, TargetError> {
        self.check_topic().await?;
        self.check_owner(has_begun).await?;
        let id = format!("{OWN_GROUP}.{}-{}", self.topic, self.partition);
        let client = &self.client;
        let writer = client.transactional_writer(&id, &self.topic, self.partition);
        let mut writer = writer.await.map_err(|error| write_error(&error))?;
        self.check_owner(has_begun).await?;
        let stored = self.read(self.partition, IsolationLevel::ReadCommitted);
        let (position, mut offsets) = match stored.await? {
            Some((position, note)) => (position, note.offsets),
            None => (self.first().await?, OffsetMap::default()),
        };
        if offsets.is_empty() {
            offsets.add(position.offset, self.log_end().await?, &self.exact_offsets);
        }
        // Commit the position before the first record. Otherwise a mirror that is killed in between would find records
        // without a position, and attribute them to another producer.
        let committed = self.committed(position, &offsets);
        let written = writer.commit(&[], 0, OWN_GROUP, |_| committed);
        written.await.map_err(|error| write_error(&error))?;
        *self.offsets.lock() = Some(offsets);
        Ok(OpenWriter {
            writer,
            position,
            committed_at: Instant::now(),
        })
    }

    /// Checks that the target topic was not recreated: produce requests address it by name only.
    async fn check_topic(&self) -> Result<(), TargetError> {
        let found = self.client.topics(Some(std::slice::from_ref(&self.topic)));
        let found = found.await.map_err(|error| write_error(&error))?.pop();
        if found.and_then(|found| found.topic_id) == Some(self.note.topic_id) {
            return Ok(());
        }
        let what = format!("{} was deleted or recreated at the target", self.topic);
        Err(TargetError::Gone(what))
    }

    /// Checks that this mirror owns the first partition, and with it the topic.
    ///
    /// Kafka fences a timed-out transaction and a replaced mirror with the same error, so the name in the
    /// note decides. A mirror takes the first partition from others only once. After that, its own name means
    /// a timeout, and it takes over again; another name means that it was replaced.
    async fn check_owner(&self, has_begun: bool) -> Result<(), TargetError> {
        if self.partition == 0 && !has_begun {
            return Ok(());
        }
        // Another mirror's name may be stale, so the second read waits for pending commits.
        for isolation in [
            IsolationLevel::ReadUncommitted,
            IsolationLevel::ReadCommitted,
        ] {
            let first = self.read(0, isolation).await?;
            if first.is_none_or(|(_, note)| note.mirror == self.note.mirror) {
                self.is_fenced.store(false, Ordering::Relaxed);
                return Ok(());
            }
        }
        self.is_fenced.store(true, Ordering::Relaxed);
        Err(TargetError::Refused(format!(
            "another mirror has taken over {}; restart this one to take it back",
            self.topic
        )))
    }

    /// Maps a source offset to the copy. Returns `None` until this mirror owns the partition.
    pub(super) fn translate(&self, source_offset: i64) -> Option<i64> {
        let offsets = self.offsets.lock();
        Some(offsets.as_ref()?.translate(source_offset))
    }

    /// Reads the stored position and note of a partition of this copy.
    async fn read(
        &self,
        partition: i32,
        isolation: IsolationLevel,
    ) -> Result<Option<(CopyPosition, PositionMetadata)>, TargetError> {
        let (topic, of) = (&self.topic, [partition]);
        let committed = self
            .client
            .committed(OWN_GROUP, topic, &of, isolation)
            .await;
        let committed = committed.map_err(|error| write_error(&error))?;
        let Some(committed) = committed.into_values().next().flatten() else {
            return Ok(None);
        };
        let Ok(note) = committed.metadata.parse::<PositionMetadata>() else {
            return Err(TargetError::Refused(format!(
                "the offset that the group {OWN_GROUP} has for {topic}-{partition} is not from a mirror: delete the group's \
                 offsets for the topic"
            )));
        };
        if note.topic_id != self.note.topic_id {
            // The note belongs to a deleted topic of the same name.
            return Ok(None);
        }
        if note.source_id != self.note.source_id {
            return Err(TargetError::Refused(format!(
                "{topic} is the copy of another topic: its source was recreated, or it came from the cluster {}; delete the \
                 copy, or choose another name with `rename`",
                note.source_cluster
            )));
        }
        let position = CopyPosition {
            offset: committed.offset,
            leader_epoch: committed.leader_epoch,
        };
        Ok(Some((position, note)))
    }

    /// Returns the partition's log end offset at the target.
    async fn log_end(&self) -> Result<i64, TargetError> {
        let (of, isolation) = ([self.partition], IsolationLevel::ReadUncommitted);
        let client = &self.client;
        let ends = client.list_offsets(&self.topic, &of, OffsetSpec::Latest, isolation);
        let ends = ends.await.map_err(|error| write_error(&error))?;
        let end = ends.into_values().next().transpose();
        let end = end.map_err(|error| write_error(&error))?;
        let unknown =
            || TargetError::Unavailable("the target did not return its log end offset".to_owned());
        end.map(|end| end.offset).ok_or_else(unknown)
    }

    /// Returns true if the partition never held a record. Markers do not count: Kafka writes them by topic
    /// name, so the marker of a transaction into a deleted copy can land in the recreated one.
    async fn is_fresh(&self) -> Result<bool, TargetError> {
        self.has_no_records_from(0, IsolationLevel::ReadUncommitted)
            .await
    }

    pub(super) async fn has_foreign_records(&self) -> Result<bool, TargetError> {
        let end = self.translate(self.look().await?.offset).unwrap_or(0);
        Ok(!self
            .has_no_records_from(end, IsolationLevel::ReadCommitted)
            .await?)
    }

    async fn has_no_records_from(
        &self,
        start: i64,
        isolation: IsolationLevel,
    ) -> Result<bool, TargetError> {
        let options = FetchOptions {
            isolation,
            prefetch_bytes: None,
        };
        let (topic, all) = (self.topic.clone(), start..self.log_end().await?);
        let mut range = self.client.fetch_range(topic, self.partition, all, options);
        loop {
            match range.next().await {
                Ok(None) => return Ok(true),
                Ok(Some(fetched)) if fetched.kind != BatchKind::Data => {}
                Ok(Some(_)) | Err(Error::OffsetOutOfRange { .. }) => return Ok(false),
                Err(error) => return Err(write_error(&error)),
            }
        }
    }

    /// Returns the first position of a copy that has none stored. The copy must be empty.
    async fn first(&self) -> Result<CopyPosition, TargetError> {
        let (topic, partition) = (&self.topic, self.partition);
        if self.is_fresh().await? {
            return Ok(CopyPosition {
                offset: 0,
                leader_epoch: None,
            });
        }
        Err(TargetError::Refused(format!(
            "{topic}-{partition} has records but no stored mirror position: another producer wrote them, or the mirror \
             was stopped for longer than the cluster keeps offsets; delete the topic, or choose another name with `rename`"
        )))
    }

    fn committed(&self, position: CopyPosition, offsets: &OffsetMap) -> CommittedOffset {
        let note = PositionMetadata {
            offsets: offsets.clone(),
            ..self.note.clone()
        };
        CommittedOffset {
            offset: position.offset,
            leader_epoch: position.leader_epoch,
            metadata: note.to_string(),
        }
    }

    /// Appends the records after the position, and returns the new position.
    pub(super) async fn append(&self, batches: &[RecordBatch]) -> Result<i64, TargetError> {
        let position_after = |before: CopyPosition| {
            let last = batches.last().map(RecordBatch::header);
            last.map_or(before, |last| CopyPosition {
                offset: last.next_offset().max(before.offset),
                // Records older than leader epochs have none, and count as epoch 0.
                leader_epoch: Some(last.partition_leader_epoch.max(0)),
            })
        };
        self.commit(batches, position_after).await
    }

    /// Starts a copy at an offset, unless it already has records.
    pub(super) async fn begin_at(&self, offset: i64) -> Result<(), TargetError> {
        let begun = |before: CopyPosition| match before.leader_epoch {
            Some(_) => before,
            None => CopyPosition { offset, ..before },
        };
        self.commit(&[], begun).await.map(drop)
    }

    /// Commits the position again if the last commit is old, because clusters expire offsets.
    pub(super) async fn keep(&self) {
        let committed_at = match self.state.try_lock() {
            Ok(state) => match &state.writing {
                Some(writing) => Some(writing.committed_at),
                None if state.has_begun => None,
                None => return,
            },
            // An append is in progress.
            Err(_) => return,
        };
        let kept = match committed_at {
            Some(at) if at.elapsed() < KEPT_FOR => return,
            Some(_) => self.commit(&[], |before| before).await.map(drop),
            // Taking it over commits it, too.
            None => self.look().await.map(drop),
        };
        if let Err(error) = kept {
            let (topic, partition) = (&self.topic, self.partition);
            debug!(%topic, partition, %error, "cannot refresh the stored position of a copy");
        }
    }

    async fn commit(
        &self,
        batches: &[RecordBatch],
        next: impl Fn(CopyPosition) -> CopyPosition,
    ) -> Result<i64, TargetError> {
        if !batches.is_empty() {
            self.check_topic().await?;
        }
        let mut state = self.state.lock().await;
        // A writer that fails or is cancelled half way is not reused.
        let Some(mut writing) = state.writing.take() else {
            let what = format!("{}-{} must be taken over again", self.topic, self.partition);
            return Err(TargetError::Unavailable(what));
        };
        let (from, position) = (writing.position.offset, next(writing.position));
        let mut offsets = self.offsets.lock().clone().unwrap_or_default();
        let committed = |written: &[Written]| {
            for batch in written {
                offsets.add(batch.source_end, batch.end, &self.exact_offsets);
            }
            self.committed(position, &offsets)
        };
        let written = writing.writer.commit(batches, from, OWN_GROUP, committed);
        written.await.map_err(|error| write_error(&error))?;
        *self.offsets.lock() = Some(offsets);
        writing.position = position;
        writing.committed_at = Instant::now();
        state.writing = Some(writing);
        Ok(position.offset)
    }
}

/// The errors that a new writer overcomes, although a retry of the same request would fail.
const NEW_WRITER_ERRORS: [ErrorCode; 9] = [
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidTxnState,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::ConcurrentTransactions,
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::UnknownProducerId,
    ErrorCode::TransactionCoordinatorFenced,
    ErrorCode::TransactionAbortable,
];

/// Classifies an error of the target cluster.
pub(super) fn write_error(error: &Error) -> TargetError {
    let said = in_full(error);
    let is_gone = matches!(
        error.root(),
        Error::UnknownTopic { .. } | Error::UnknownPartition { .. } | Error::TopicReplaced { .. }
    );
    let is_mended = error
        .code()
        .is_some_and(|code| NEW_WRITER_ERRORS.contains(&code));
    if is_gone {
        TargetError::Gone(said)
    } else if is_mended || error.kind() == ErrorKind::Retriable {
        TargetError::Unavailable(said)
    } else {
        TargetError::Refused(said)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_read_as_it_was_written_and_nothing_else_is_one() {
        let note = PositionMetadata {
            source_id: TopicId(Uuid::from_u128(1)),
            topic_id: TopicId(Uuid::from_u128(2)),
            mirror: Uuid::from_u128(3),
            offsets: "1f:20".parse().unwrap(),
            source_cluster: "a cluster".to_owned(),
        };
        let text = note.to_string();
        assert_eq!(text.parse(), Ok(note.clone()));
        let before = text.replace("logferry2", "logferry1").replace(" 1f:20", "");
        let offsets = OffsetMap::default();
        assert_eq!(before.parse(), Ok(PositionMetadata { offsets, ..note }));
        for other in ["", "logferry1", "logferry2 a b c d", "logferry1 a b c d"] {
            assert_eq!(other.parse::<PositionMetadata>(), Err(()), "{other}");
        }
    }

    /// Version 2 was taken from Apache Kafka after a mirror had copied 30 records. Version 1 has the same
    /// values in the earlier layout, which mirrors read but no longer write.
    #[test]
    fn stored_notes_of_every_version_open() {
        let first = include_str!("../../../../tests/samples/mirror-note/version-1.txt");
        let second = include_str!("../../../../tests/samples/mirror-note/version-2.txt");
        for (text, offset_in_copy) in [(first, 0), (second, 30)] {
            let note: PositionMetadata = text.trim_end().parse().unwrap();
            assert_eq!(note.source_id.to_string(), "zsmWFHxVRLCdbYV4EMYgTA");
            assert_eq!(note.topic_id.to_string(), "LZYe-ktbQS670Cpbi3klgg");
            assert_eq!(
                note.mirror.to_string(),
                "e7d7e20d-87c2-41b5-ad2c-7c7d05f07ddb"
            );
            assert_eq!(note.source_cluster, "EAevTq5pTgq6fhDqPcg3sA");
            assert_eq!(note.offsets.translate(30), offset_in_copy);
        }
    }
}
