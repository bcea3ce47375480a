//! One partition's copy: its position, and the handling of fetch responses.

use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::messages::fetch::FetchPartition;
use broker_client::protocol::record::{self, RecordBatch};
use broker_client::{AbortedTransactions, FetchedPartition};
use broker_follow::{Key, Sink};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::dyn_target::TargetPartition;
use crate::error::PartitionError;
use crate::status::{State, StatusHandle};
use crate::tombstones::TombstoneWatch;

/// The least fetch size per partition.
pub(crate) const FETCH_BYTES: usize = 1 << 20;

/// One partition that is copied.
#[derive(Debug)]
pub(crate) struct MirroredPartition {
    pub(crate) topic: TopicName,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
    pub(crate) to: TargetPartition,
    /// The next offset to fetch: the end of the copy, including batches in flight.
    pub(crate) position: i64,
    /// First offset of the copy.
    pub(crate) log_start: i64,
    /// The leader epoch of the last batch written or in flight; `None` if there never was one.
    pub(crate) written_epoch: Option<i32>,
    /// True if the source deleted the next records, so the copy continues at the first available batch.
    pub(crate) skips: bool,
    /// The leader's last known epoch.
    pub(crate) leader_epoch: Option<i32>,
    /// Bytes to ask for: more when a batch did not fit.
    pub(crate) fetch_bytes: usize,
    /// True once the conversion of legacy messages has been logged.
    pub(crate) logged_legacy: bool,
    /// The time of the source's last answer without an error.
    pub(crate) answered_at: Instant,
    /// True while a source that is asked by name is [known](crate::recreation) to have the log that was copied.
    pub(crate) is_confirmed: bool,
    pub(crate) tombstones: TombstoneWatch,
    /// Set when the copy must leave this fetcher.
    pub(crate) leaves: Option<ReleaseReason>,
    /// Cancelled when the mirror recalls the partition from its fetcher.
    pub(crate) recalled: CancellationToken,
    /// Identifies this assignment to a fetcher.
    pub(crate) generation: u64,
    /// The partition's status entry.
    pub(crate) place: StatusHandle,
}

/// The reason that a copy leaves its fetcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReleaseReason {
    /// It cannot continue without an operator.
    Stopped,
    /// Its target partition no longer exists.
    Gone,
    /// Its position is invalid and must be looked up again.
    Lost,
}

/// The content of a fetch response for one copy.
#[derive(Debug)]
pub(crate) enum FetchedData {
    /// Whole batches. The position has advanced past them.
    Batches(Vec<RecordBatch>),
    /// Nothing new.
    Nothing,
    /// The next batch exceeds the fetch size, which has been raised.
    MoreRoom,
    /// The next batch has holes, which may have held tombstones that the copy needs.
    Holes,
    /// A problem that refetching cannot fix.
    Wrong(PartitionError),
}

impl Sink for MirroredPartition {
    fn key(&self) -> Key {
        (self.topic_id.0, self.partition)
    }

    fn wanted(&self) -> Option<FetchPartition> {
        (!self.is_leaving() && !self.tombstones.is_comparing()).then(|| FetchPartition {
            partition: self.partition,
            current_leader_epoch: self.leader_epoch.unwrap_or(-1),
            fetch_offset: self.position,
            partition_max_bytes: i32::try_from(self.fetch_bytes).unwrap_or(i32::MAX),
            ..FetchPartition::default()
        })
    }
}

impl MirroredPartition {
    /// Returns true if the copy must leave its fetcher.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaves.is_some() || self.recalled.is_cancelled()
    }

    /// Reports the error, and stops the copy if a retry cannot help. Otherwise the caller pauses it.
    pub(crate) fn halt(&mut self, halt: &PartitionError) {
        self.place.set_state(State::from(halt));
        if !halt.is_retriable() {
            self.leaves = Some(ReleaseReason::Stopped);
        }
    }

    /// Takes the batches from a response to [`Sink::wanted`], up to the first that cannot be copied.
    /// `largest` is the batch size limit.
    pub(crate) fn take(&mut self, fetched: &FetchedPartition, largest: usize) -> FetchedData {
        let mut batches = record::batches_of_any_format(fetched.records.clone(), largest);
        if batches.is_legacy() && !std::mem::replace(&mut self.logged_legacy, true) {
            let (topic, partition) = (&self.topic, self.partition);
            info!(%topic, partition, "converting pre-0.11 Kafka messages to record batches");
        }
        if let Err(error) = self.tombstones.collect() {
            return FetchedData::Wrong(error);
        }

        let mut taken = Vec::new();
        let mut aborted = fetched.aborted.clone();
        let mut halt = None;
        for batch in &mut batches {
            halt = self.take_batch(batch, &mut aborted, &mut taken).err();
            if halt.is_some() {
                break;
            }
        }

        if let Some(last) = taken.last() {
            self.position = last.header().next_offset();
            self.tombstones.note_advance();
            self.written_epoch = Some(last.header().partition_leader_epoch);
            self.fetch_bytes = FETCH_BYTES;
            return FetchedData::Batches(taken);
        }
        match halt {
            Some(halt) => halt,
            None if batches.is_partial_tail() => self.grow(batches.partial_size(), largest),
            None => FetchedData::Nothing,
        }
    }

    /// Adds a batch to the ones `taken` from a response, or returns the reason that the copy cannot pass it.
    fn take_batch(
        &mut self,
        batch: record::Result<RecordBatch>,
        aborted: &mut AbortedTransactions,
        taken: &mut Vec<RecordBatch>,
    ) -> Result<(), FetchedData> {
        let last = taken.last().map(|last| last.header().next_offset());
        let position = last.unwrap_or(self.position);
        let wrong = |reason| FetchedData::Wrong(PartitionError::Batch(reason));
        let malformed = |error| wrong(no_batch(position, &error));

        // After records are deleted, a log may start inside its first batch, and then so does the copy.
        let batch = batch.map_err(malformed)?;
        let is_empty = self.written_epoch.is_none();
        let begins_inside = last.is_none() && (is_empty || self.skips);
        check(&batch, position, begins_inside).map_err(wrong)?;

        let is_new = batch.header().next_offset() > position;
        if is_new
            && !is_empty
            && !self
                .tombstones
                .admits(position, &batch)
                .map_err(malformed)?
        {
            return Err(FetchedData::Holes);
        }

        // An aborted batch becomes an empty one, so that the position advances over it.
        let batch = aborted.committed(batch).map_err(malformed)?;
        if is_new {
            self.tombstones
                .missed()
                .fill(position, batch, taken)
                .map_err(malformed)?;
        }
        Ok(())
    }

    /// Raises the fetch size for a batch that did not fit.
    fn grow(&mut self, needed: Option<usize>, largest: usize) -> FetchedData {
        let size = needed.unwrap_or_else(|| self.fetch_bytes.saturating_mul(2));
        if size > largest {
            return FetchedData::Wrong(PartitionError::TooLarge {
                offset: self.position,
                size,
                largest,
            });
        }
        self.fetch_bytes = size.max(self.fetch_bytes);
        FetchedData::MoreRoom
    }
}

fn no_batch(position: i64, error: &record::Error) -> String {
    format!(
        "the source returned a malformed batch at offset {position}: {error}; inspect the source's log at that offset"
    )
}

/// Checks a batch against a copy that ends at `position`. A batch entirely before it passes.
fn check(batch: &RecordBatch, position: i64, begins_inside: bool) -> Result<(), String> {
    let header = batch.header();
    let base_offset = header.base_offset;
    if base_offset < position && header.next_offset() > position && !begins_inside {
        return Err(format!(
            "the source's batch at offset {base_offset} spans the end of the copy, {position}: the logs have diverged"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use broker_client::protocol::record::{BatchBuilder, Compression};
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;
    use crate::status::Board;

    fn copy(position: i64, written_epoch: Option<i32>) -> MirroredPartition {
        let topic = TopicName::new("t").unwrap();
        MirroredPartition {
            place: Board::default().place(&topic, 0),
            topic,
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: 0,
            to: crate::tests::unused_partition(),
            position,
            log_start: position,
            written_epoch,
            skips: false,
            leader_epoch: None,
            fetch_bytes: FETCH_BYTES,
            logged_legacy: false,
            answered_at: Instant::now(),
            is_confirmed: false,
            tombstones: TombstoneWatch::default(),
            leaves: None,
            recalled: CancellationToken::new(),
            generation: 1,
        }
    }

    fn fetched(records: Bytes) -> FetchedPartition {
        FetchedPartition {
            topic: TopicName::new("t").unwrap(),
            partition: 0,
            error: None,
            log_start_offset: 0,
            aborted: AbortedTransactions::default(),
            readable_end: 100,
            records,
        }
    }

    fn batch(size: usize, count: usize) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..count {
            builder.push(0, None, Some(&vec![7; size]), &[]).unwrap();
        }
        builder.build().unwrap()
    }

    #[test]
    fn a_batch_that_does_not_fit_is_asked_for_whole_up_to_the_largest() {
        let large = batch(2 << 20, 1);
        let part = fetched(large.slice(..1000));
        let mut copy = copy(0, Some(0));
        assert!(matches!(copy.take(&part, 4 << 20), FetchedData::MoreRoom));
        let asked = copy.wanted().unwrap().partition_max_bytes;
        assert_eq!(usize::try_from(asked), Ok(large.len()));
        let found = copy.take(&part, 1 << 20);
        let FetchedData::Wrong(halt) = found else {
            panic!("{found:?}");
        };
        assert!(!halt.is_retriable());
        assert!(
            halt.to_string().contains("the batch at offset 0 has"),
            "{halt}"
        );
    }

    #[test]
    fn only_a_copy_that_holds_nothing_of_a_log_begins_inside_a_batch() {
        let ten = fetched(batch(1, 10));
        let mut holds = copy(4, Some(0));
        assert!(matches!(holds.take(&ten, 1000), FetchedData::Wrong(_)));
        let mut empty = copy(4, None);
        assert!(matches!(empty.take(&ten, 1000), FetchedData::Batches(_)));
        assert_eq!(empty.position, 10);
        holds.skips = true;
        assert!(matches!(holds.take(&ten, 1000), FetchedData::Batches(_)));
    }
}
