//! Reads each file of a topic once, and releases a record when no unread row can come before it.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use broker_client::protocol::record::{Compression, RecordBatch as KafkaBatch};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use loader_dataset::data_file::FileRows;
use loader_rows::raw_records::{RECORD_COLUMNS, RecordColumns, each_record};

use super::batches::PartitionBatches;
use super::file::{BackupFile, FileOffsets};
use super::reorder::ReorderBuffer;
use super::{ArchivedTopic, Backup};
use crate::error::Error;
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::run_column;

/// The merge holds one chunk of each file whose offsets overlap.
const CHUNK_BYTES: usize = 64 << 10;
/// The size of the batches that are handed out together.
const DELIVERY_BYTES: usize = 4 << 20;

impl Backup {
    /// Reads a topic from an offset in each partition on. Each item has the next batches of each partition.
    pub fn read<'a>(
        &'a self,
        topic: &'a ArchivedTopic,
        starts: Vec<i64>,
        compression: Compression,
    ) -> BoxStream<'a, Result<Vec<Vec<KafkaBatch>>, Error>> {
        let deliveries = |reader| {
            stream::try_unfold(reader, |mut reader: TopicReader<'a>| async move {
                let batches = Box::pin(reader.next()).await?;
                Ok(batches
                    .iter()
                    .any(|batches| !batches.is_empty())
                    .then_some((batches, reader)))
            })
        };
        stream::once(Box::pin(TopicReader::new(self, topic, starts, compression)))
            .map_ok(deliveries)
            .try_flatten()
            .boxed()
    }
}

struct TopicReader<'a> {
    backup: &'a Backup,
    topic: &'a ArchivedTopic,
    /// The offsets to read, by partition.
    wanted: BTreeMap<i32, std::ops::Range<i64>>,
    /// The next one is last.
    unread: Vec<(&'a BackupFile, FileOffsets)>,
    /// The partition and the first offset of each of their ranges, with the file's index.
    unread_starts: BTreeSet<(i32, i64, usize)>,
    /// The file that is being read, with the offsets that it may still have.
    open: Option<(&'a BackupFile, FileOffsets, FileRows)>,
    checksums: ChecksumCheck,
    buffer: ReorderBuffer,
    outputs: Vec<PartitionBatches<'a>>,
}

impl<'a> TopicReader<'a> {
    async fn new(
        backup: &'a Backup,
        topic: &'a ArchivedTopic,
        starts: Vec<i64>,
        compression: Compression,
    ) -> Result<Self, Error> {
        let wanted: BTreeMap<_, _> = (0..)
            .zip(
                starts
                    .iter()
                    .zip(&topic.ends)
                    .map(|(start, end)| *start..*end),
            )
            .collect();
        let (mut unread, progress) = (Vec::new(), &backup.dataset.progress);
        progress.begin(
            "finding the offsets",
            backup
                .files
                .iter()
                .map(|file| file.source.stored().bytes)
                .sum(),
        );
        for file in &backup.files {
            let mut offsets = file.offsets(topic).await?;
            offsets.by_partition.retain(|partition, span| {
                wanted
                    .get(partition)
                    .is_some_and(|wanted| wanted.start < span.end)
            });
            unread.extend((!offsets.by_partition.is_empty()).then_some((file, offsets)));
            progress.advance(file.source.stored().bytes);
        }
        unread.sort_by_cached_key(|(_, offsets)| {
            let starts = offsets.by_partition.iter().map(|(partition, span)| {
                (
                    topic
                        .range_at(*partition, span.start)
                        .map(|(_, run, _)| run),
                    *partition,
                    span.start,
                )
            });
            std::cmp::Reverse(starts.min())
        });
        progress.begin(
            "restoring",
            unread
                .iter()
                .map(|(file, _)| file.source.stored().bytes)
                .sum(),
        );
        let unread_starts = unread
            .iter()
            .enumerate()
            .flat_map(|(index, (_, offsets))| {
                offsets
                    .by_partition
                    .iter()
                    .map(move |(partition, span)| (*partition, span.start, index))
            })
            .collect();
        let mut group_offsets = topic.group_offsets();
        let outputs = (0..)
            .zip(starts)
            .map(|(partition, start)| {
                let groups = group_offsets.remove(&partition).unwrap_or_default();
                PartitionBatches::new(topic, partition, start, compression, groups)
            })
            .collect();
        Ok(Self {
            backup,
            topic,
            wanted,
            unread,
            unread_starts,
            open: None,
            checksums: ChecksumCheck::default(),
            buffer: ReorderBuffer::new(&backup.dataset.session.job().engine),
            outputs,
        })
    }

    async fn next(&mut self) -> Result<Vec<Vec<KafkaBatch>>, Error> {
        let mut bytes = 0;
        loop {
            for (partition, output) in (0..).zip(&mut self.outputs) {
                let later = self
                    .unread_starts
                    .range((partition, i64::MIN, 0)..(partition, i64::MAX, 0))
                    .next()
                    .map(|(_, start, _)| *start);
                let open = self
                    .open
                    .as_ref()
                    .and_then(|(_, offsets, _)| offsets.by_partition.get(&partition))
                    .map(|span| span.start);
                let end = later.into_iter().chain(open).fold(i64::MAX, i64::min);
                while bytes < DELIVERY_BYTES
                    && self.buffer.drain(partition, end, |record| {
                        output.push(record).map(|size| bytes += size)
                    })?
                {}
            }
            if bytes >= DELIVERY_BYTES || !self.read_more().await? {
                break;
            }
        }
        if bytes < DELIVERY_BYTES && self.backup.selection.times_ms.is_none() {
            self.outputs
                .iter_mut()
                .zip(&self.topic.ends)
                .try_for_each(|(output, end)| output.end_at(*end))?;
        }
        self.outputs
            .iter_mut()
            .map(PartitionBatches::take)
            .collect()
    }

    /// Opens a file, reads a batch of it, or closes it. Returns false after the last file.
    async fn read_more(&mut self) -> Result<bool, Error> {
        let Some((file, mut offsets, mut batches)) = self.open.take() else {
            let Some((file, offsets)) = self.unread.pop() else {
                return Ok(false);
            };
            file.require_intact(&self.backup.dataset.place, &mut self.checksums)
                .await?;
            for (partition, span) in &offsets.by_partition {
                self.unread_starts
                    .remove(&(*partition, span.start, self.unread.len()));
            }
            self.open = Some((file, offsets, file.read(RECORD_COLUMNS).await?));
            return Ok(true);
        };
        if let Some(rows) = batches.try_next().await? {
            self.buffer_rows(file, &rows, &mut offsets)?;
            self.backup
                .dataset
                .progress
                .advance(file.source.stored().bytes * rows.num_rows() as u64 / file.rows.max(1));
            self.open = Some((file, offsets, batches));
        }
        Ok(true)
    }

    fn buffer_rows(
        &mut self,
        file: &BackupFile,
        rows: &RecordBatch,
        unread: &mut FileOffsets,
    ) -> Result<(), Error> {
        let columns = RecordColumns::of(rows).ok_or_else(|| {
            file.source
                .stored()
                .invalid("it lacks the columns of raw records")
        })?;
        let (mut records, runs, selection) = (
            each_record(rows, &self.topic.names),
            run_column::runs_of(rows),
            &self.backup.selection,
        );
        let is_selected = |row: usize| {
            runs.get(row)
                .copied()
                .flatten()
                .is_none_or(|run| selection.has_run(run))
                && selection
                    .times_ms
                    .as_ref()
                    .is_none_or(|times| times.contains(&columns.timestamp_ms(row)))
        };
        records.sort_unstable();
        for records in records.chunk_by(|one, next| one.0 == next.0) {
            let Some(&(partition, last, _)) = records.last() else {
                continue;
            };
            if let Some(span) = unread
                .by_partition
                .get_mut(&partition)
                .filter(|_| unread.is_sorted)
            {
                span.start = last.saturating_add(1);
            }
            let (wanted, mut chunk) = (
                self.wanted.get(&partition).cloned().unwrap_or_default(),
                Vec::new(),
            );
            for (_, offset, row) in records
                .iter()
                .filter(|(_, offset, row)| wanted.contains(offset) && is_selected(*row))
            {
                columns.pack(*row, *offset, &mut chunk);
                if chunk.len() >= CHUNK_BYTES {
                    self.buffer.add(
                        partition,
                        std::mem::replace(&mut chunk, Vec::with_capacity(2 * CHUNK_BYTES)),
                    )?;
                }
            }
            self.buffer.add(partition, chunk)?;
        }
        Ok(())
    }
}
