//! Decodes stored records again: rejected ones, and the rows of a raw dataset in the same form.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use broker_client::TopicOrigin;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{
    BatchBuilder, Compression, RecordBatch as KafkaBatch, Records, stamp,
};
use loader_dataset::history::{Rejected, each_rejected};
use loader_dataset::manifest::{LoadedRange, Manifest, RetriedRange};
use loader_dataset::plan::Plan;

use crate::error::Error;
use crate::run::memory::TaskMemory;
use crate::run::task::files::TaskFiles;
use crate::scan::progress::{Quiet, StageClock};
use crate::scan::{Scan, ScanSink};
use crate::source::schemas::SchemaResolver;
use crate::source::snapshot::{SourceSnapshot, TopicSnapshot};
use crate::transform::{Chunk, RecordTransform, TransformError};

/// The bytes of values at which a batch ends.
const BATCH_BYTES: usize = 64 << 10;

/// Records with consecutive offsets, which they keep.
pub(super) struct StoredBatch<R = Records> {
    pub(super) topic: TopicName,
    partition: i32,
    offsets: Range<i64>,
    pub(super) records: R,
}

/// Restores the records in rows that have the columns of rejected ones.
pub(super) fn batches_of(rows: &RecordBatch) -> Option<Vec<StoredBatch>> {
    let mut batches: Vec<StoredBatch<BatchBuilder>> = Vec::new();
    let mut bytes = 0;
    let mut add = |record: &Rejected<'_>| {
        let next = batches
            .last()
            .map(|last| (last.topic.as_str(), last.partition, last.offsets.end));
        if bytes >= BATCH_BYTES || next != Some((record.topic, record.partition, record.offset)) {
            bytes = 0;
            batches.push(StoredBatch {
                topic: record.topic.parse().ok()?,
                partition: record.partition,
                offsets: record.offset..record.offset,
                records: BatchBuilder::new(Compression::None),
            });
        }
        bytes += record.value.map_or(0, <[u8]>::len);

        let headers = record
            .headers
            .iter()
            .map(|(name, value)| Some((str::from_utf8(name).ok()?, *value)));
        let last = batches.last_mut()?;
        last.offsets.end += 1;
        last.records
            .push(
                record.timestamp_ms,
                record.key,
                record.value,
                &headers.collect::<Option<Vec<_>>>()?,
            )
            .ok()
    };
    let mut are_valid = true;
    each_rejected(rows, &mut |record| are_valid &= add(record).is_some())?;
    if !are_valid {
        return None;
    }
    batches.into_iter().map(StoredBatch::build).collect()
}

impl StoredBatch<BatchBuilder> {
    fn build(self) -> Option<StoredBatch> {
        let mut bytes = Vec::from(self.records.build().ok()?);
        stamp(&mut bytes, self.offsets.start, -1).ok()?;
        Some(StoredBatch {
            topic: self.topic,
            partition: self.partition,
            offsets: self.offsets,
            records: KafkaBatch::parse(bytes.into())
                .ok()?
                .records(usize::MAX)
                .ok()?,
        })
    }
}

/// Describes the source of these topics' records. For a run of an earlier release, only a later one tells whose copies they are.
pub(super) fn source_of(
    cluster_id: &str,
    names: BTreeSet<&TopicName>,
    runs: &[&Manifest],
) -> SourceSnapshot {
    let topic = |topic: &TopicName| {
        let states = runs.iter().flat_map(|run| &run.partitions);
        let original = states
            .filter(|state| state.key.cluster_id == cluster_id && state.key.topic == *topic)
            .find_map(|state| state.copy_of.as_ref());
        TopicSnapshot {
            topic: topic.clone(),
            topic_id: None,
            gaps: Vec::new(),
            compacted: false,
            is_purged: false,
            partitions: Vec::new(),
            origin: original
                .map(|original| TopicOrigin::new(&original.cluster_id, &original.topic)),
        }
    };
    SourceSnapshot {
        retired: Vec::new(),
        topics: names.into_iter().map(topic).collect(),
        cluster_id: cluster_id.to_owned(),
        missing: Vec::new(),
    }
}

/// Notes the outcome of each record, and passes the rows on to any files.
pub(super) struct OutcomeSink<'a> {
    files: Option<&'a mut TaskFiles>,
    on_rejected: &'a mut (dyn FnMut(&Rejected<'_>) + Send),
    /// Until the end, `recovered` has all offsets that were read.
    ranges: BTreeMap<(Arc<str>, i32), RetriedRange>,
    pub(super) directories: BTreeSet<String>,
}

impl<'a> Scan<'a, OutcomeSink<'a>> {
    pub(super) fn of_stored(
        transform: RecordTransform,
        memory: &'a TaskMemory,
        files: Option<&'a mut TaskFiles>,
        on_rejected: &'a mut (dyn FnMut(&Rejected<'_>) + Send),
    ) -> Self {
        Self {
            sink: OutcomeSink {
                files,
                on_rejected,
                ranges: BTreeMap::new(),
                directories: BTreeSet::new(),
            },
            transform: transform.with_max_pending(2 * memory.pending_bytes),
            pending_bytes: memory.pending_bytes,
            oversize: &memory.oversize,
            clock: StageClock::start(&Quiet),
        }
    }

    pub(super) async fn push_stored(
        &mut self,
        batches: Vec<StoredBatch>,
        plan: &Plan,
        schemas: &SchemaResolver<'_>,
    ) -> Result<(), Error> {
        for StoredBatch {
            topic,
            partition,
            offsets,
            records,
        } in batches
        {
            let new = || LoadedRange::new(topic.clone(), partition, offsets.clone()).into();
            let range = self
                .sink
                .ranges
                .entry((topic.as_str().into(), partition))
                .or_insert_with(new);
            range.span.start = range.span.start.min(offsets.start);
            range.span.end = range.span.end.max(offsets.end);
            range
                .recovered
                .bits
                .insert_range(offsets.start.cast_unsigned()..offsets.end.cast_unsigned());

            let writer_schema = |part, id| schemas.writer(plan.format_of(part), &topic, part, id);
            self.push((topic.as_str(), partition), records, offsets, writer_schema)
                .await?;
        }
        Ok(())
    }

    /// Writes the last rows, and returns the outcome of each partition's records.
    pub(super) async fn outcomes(&mut self) -> Result<Vec<RetriedRange>, Error> {
        self.drain().await?;
        let mut ranges = Vec::from_iter(std::mem::take(&mut self.sink.ranges).into_values());
        for range in &mut ranges {
            range.span.counts.filtered = range
                .recovered
                .bits
                .len()
                .saturating_sub(range.span.counts.total());
            range.recovered.bits -= &range.rejected.bits;
        }
        Ok(ranges)
    }
}

impl ScanSink for OutcomeSink<'_> {
    type Rows = Chunk;

    fn drain(transform: &mut RecordTransform) -> Result<Chunk, TransformError> {
        transform.drain()
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        match &mut self.files {
            Some(files) => files.make_room(bytes).await,
            None => Ok(()),
        }
    }

    async fn write(&mut self, chunk: Chunk) -> Result<(), Error> {
        for (key, found) in &chunk.counts {
            if let Some(RetriedRange { span, .. }) = self.ranges.get_mut(key) {
                span.counts.rows += found.rows;
                span.counts.rejected += found.rejected;
                span.counts.tombstones_skipped += found.tombstones_skipped;
            }
        }
        if let Some(rejected) = &chunk.rejected {
            each_rejected(rejected, &mut |record| {
                (self.on_rejected)(record);
                if let Some(range) = self
                    .ranges
                    .get_mut(&(record.topic.into(), record.partition))
                {
                    range.rejected.bits.insert(record.offset.cast_unsigned());
                }
            });
        }
        self.directories
            .extend(chunk.groups.iter().map(|group| group.directory.to_string()));
        match &mut self.files {
            Some(files) => files.write(chunk).await,
            None => Ok(()),
        }
    }
}
