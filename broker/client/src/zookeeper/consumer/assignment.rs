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

const FETCH_OPTIONS: FetchOptions = FetchOptions {
    isolation: IsolationLevel::ReadCommitted,
    prefetch_bytes: Some(1 << 20),
};

/// Committed records of one partition.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Batch {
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

type FetchResult = (i32, RangeFetch, Result<Option<FetchedBatch>>);

#[derive(Debug, Default)]
pub(super) struct Assignment {
    partitions: BTreeMap<i32, PartitionProgress>,
    fetches: FuturesUnordered<BoxFuture<'static, FetchResult>>,
    ready: Option<Batch>,
    is_reading: bool,
    generation: u64,
}

impl Assignment {
    pub(super) fn begin(
        &mut self,
        client: &Client,
        topic: &TopicName,
        ranges: BTreeMap<i32, Range<i64>>,
    ) {
        for (partition, Range { start, end }) in ranges {
            let progress = PartitionProgress {
                delivered: start,
                processed: start,
                committed: start,
                end,
            };
            self.partitions.insert(partition, progress);
            let fetch = client.fetch_range(topic.clone(), partition, start..end, FETCH_OPTIONS);
            self.fetches.push(next(partition, fetch).boxed());
        }
        self.is_reading = true;
    }

    /// Stops reading, and keeps the progress for a last commit.
    pub(super) fn halt(&mut self) {
        self.fetches.clear();
        self.ready = None;
        self.is_reading = false;
    }

    /// Gives up all partitions.
    pub(super) fn clear(&mut self) {
        self.halt();
        self.partitions.clear();
        self.generation += 1;
    }

    /// Forgets a partition that has another owner, and stops reading the rest.
    pub(super) fn lose(&mut self, partition: i32) {
        self.halt();
        self.partitions.remove(&partition);
    }

    pub(super) const fn is_halted(&self) -> bool {
        !self.is_reading
    }

    pub(super) fn reads(&self, partitions: &[i32]) -> bool {
        self.is_reading && self.partitions.keys().eq(partitions)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.is_reading && self.fetches.is_empty()
    }

    pub(super) const fn has_batch(&self) -> bool {
        self.ready.is_some()
    }

    pub(super) const fn take_batch(&mut self) -> Option<Batch> {
        self.ready.take()
    }

    /// Waits for the next batch or the end of any partition, or forever if there is none. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<()> {
        let Some((partition, fetch, fetched)) = self.fetches.next().await else {
            return std::future::pending().await;
        };
        let fetched = fetched.inspect_err(|_| self.halt())?;
        let (Some(fetched), Some(progress)) = (fetched, self.partitions.get_mut(&partition)) else {
            return Ok(());
        };
        self.fetches.push(next(partition, fetch).boxed());
        let offsets = progress.delivered..fetched.batch.header().next_offset().min(progress.end);
        progress.delivered = offsets.end;
        if fetched.kind == BatchKind::Data {
            self.ready = Some(Batch {
                partition,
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

    pub(super) fn mark(&mut self, batch: &Batch, end: i64) {
        if batch.generation == self.generation
            && let Some(progress) = self.partitions.get_mut(&batch.partition)
        {
            progress.processed = progress.processed.max(end.min(batch.offsets.end));
        }
    }

    /// Returns the partitions that are processed further than committed, and how far.
    pub(super) fn uncommitted(&self) -> Vec<(i32, i64)> {
        let ahead = self
            .partitions
            .iter()
            .filter(|(_, p)| p.processed > p.committed);
        ahead
            .map(|(partition, p)| (*partition, p.processed))
            .collect()
    }

    pub(super) fn set_committed(&mut self, partition: i32, offset: i64) {
        if let Some(progress) = self.partitions.get_mut(&partition) {
            progress.committed = offset;
        }
    }
}

async fn next(partition: i32, mut fetch: RangeFetch) -> FetchResult {
    let fetched = fetch.next().await;
    (partition, fetch, fetched)
}
