//! The partitions that a consumer owns: their fetches, and how far each is delivered, processed and committed.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_protocol::ids::TopicName;
use broker_protocol::record::RecordBatch;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};

use crate::aborted::BatchKind;
use crate::client::Client;
use crate::error::Result;
use crate::fetch::FetchedBatch;
use crate::offsets::IsolationLevel;
use crate::range::{FetchOptions, RangeFetch};

/// A topic and one of its partitions.
pub(crate) type TopicPartition = (TopicName, i32);

const FETCH_OPTIONS: FetchOptions = FetchOptions {
    isolation: IsolationLevel::ReadCommitted,
    prefetch_bytes: Some(1 << 20),
};

/// Committed records of one partition.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Batch {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: i32,
    /// The offsets to process. They begin where the partition's previous batch ended, or later.
    pub offsets: Range<i64>,
    /// The whole batch, which may also hold records outside [`offsets`](Self::offsets).
    pub records: RecordBatch,
    /// A number that rises whenever this consumer gives up its partitions.
    pub generation: u64,
}

/// Three ends (exclusive) in a partition, and the end of its range.
#[derive(Debug)]
struct PartitionProgress {
    delivered: i64,
    processed: i64,
    committed: i64,
    end: i64,
}

type FetchResult = (TopicPartition, RangeFetch, Result<Option<FetchedBatch>>);

#[derive(Debug, Default)]
pub(crate) struct Assignment {
    partitions: BTreeMap<TopicPartition, PartitionProgress>,
    fetches: FuturesUnordered<BoxFuture<'static, FetchResult>>,
    ready: Option<Batch>,
    is_reading: bool,
    generation: u64,
}

impl Assignment {
    pub(crate) fn begin(&mut self, client: &Client, ranges: BTreeMap<TopicPartition, Range<i64>>) {
        for (partition, Range { start, end }) in ranges {
            let progress = PartitionProgress {
                delivered: start,
                processed: start,
                committed: start,
                end,
            };
            self.partitions.insert(partition.clone(), progress);
            let fetch =
                client.fetch_range(partition.0.clone(), partition.1, start..end, FETCH_OPTIONS);
            self.fetches.push(next(partition, fetch).boxed());
        }
        self.is_reading = true;
    }

    /// Stops reading, and keeps the progress for a last commit.
    pub(crate) fn halt(&mut self) {
        self.fetches.clear();
        self.ready = None;
        self.is_reading = false;
    }

    /// Gives up all partitions.
    pub(crate) fn clear(&mut self) {
        self.halt();
        self.partitions.clear();
        self.generation += 1;
    }

    /// Forgets a partition that has another owner, and stops reading the rest.
    pub(crate) fn lose(&mut self, partition: &TopicPartition) {
        self.halt();
        self.partitions.remove(partition);
    }

    pub(crate) const fn is_halted(&self) -> bool {
        !self.is_reading
    }

    pub(crate) fn reads(&self, partitions: &[TopicPartition]) -> bool {
        self.is_reading && self.partitions.keys().eq(partitions)
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.is_reading && self.fetches.is_empty()
    }

    pub(crate) const fn has_batch(&self) -> bool {
        self.ready.is_some()
    }

    pub(crate) const fn take_batch(&mut self) -> Option<Batch> {
        self.ready.take()
    }

    /// Waits for the next batch or the end of any partition, or forever if there is none. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<()> {
        let Some((partition, fetch, fetched)) = self.fetches.next().await else {
            return std::future::pending().await;
        };
        let fetched = fetched.inspect_err(|_| self.halt())?;
        let (Some(fetched), Some(progress)) = (fetched, self.partitions.get_mut(&partition)) else {
            return Ok(());
        };
        self.fetches.push(next(partition.clone(), fetch).boxed());
        let offsets = progress.delivered..fetched.batch.header().next_offset().min(progress.end);
        progress.delivered = offsets.end;
        if fetched.kind == BatchKind::Data {
            self.ready = Some(Batch {
                topic: partition.0,
                partition: partition.1,
                offsets,
                records: fetched.batch,
                generation: self.generation,
            });
        } else if progress.processed == offsets.start {
            // Markers and aborted records need no processing.
            progress.processed = offsets.end;
        }
        Ok(())
    }

    pub(crate) fn mark(&mut self, batch: &Batch, end: i64) {
        if batch.generation == self.generation
            && let Some(progress) = self
                .partitions
                .get_mut(&(batch.topic.clone(), batch.partition))
        {
            progress.processed = progress.processed.max(end.min(batch.offsets.end));
        }
    }

    /// Returns how far each partition is processed.
    pub(crate) fn processed(&self) -> Vec<(TopicPartition, i64)> {
        let all = self.partitions.iter();
        all.map(|(partition, p)| (partition.clone(), p.processed))
            .collect()
    }

    /// Returns the partitions that are processed further than committed, and how far.
    pub(crate) fn uncommitted(&self) -> Vec<(TopicPartition, i64)> {
        let ahead = self
            .partitions
            .iter()
            .filter(|(_, p)| p.processed > p.committed);
        ahead
            .map(|(partition, p)| (partition.clone(), p.processed))
            .collect()
    }

    pub(crate) fn set_committed(&mut self, partition: &TopicPartition, offset: i64) {
        if let Some(progress) = self.partitions.get_mut(partition) {
            progress.committed = offset;
        }
    }
}

async fn next(partition: TopicPartition, mut fetch: RangeFetch) -> FetchResult {
    let fetched = fetch.next().await;
    (partition, fetch, fetched)
}
