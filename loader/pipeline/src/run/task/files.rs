//! The files of one attempt: one per directory of the output.
//!
//! ```text
//! chunk ─► rows buffered per file (in memory, spilling to local disk)
//!              ├ pages full, and memory for them ─► encoder, which keeps them
//!              └ row group full, or the end ─► encoder ─► sink ─► store
//! ```
//! Between row groups a file costs little more than its rows. Within the attempt, files are named
//! `00000.part`, `00001.part` … in the order in which their directories first appear.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::SchemaRef;
use broker_client::protocol::ids::TopicName;
use loader_dataset::DatasetLocation;
use loader_dataset::envelope::format_checksum;
use loader_dataset::layout::{REJECTED, StagingLayout, TABLE};
use loader_dataset::manifest::{FileKind, FileRange, PublishedFile};
use loader_dataset::plan::{Plan, TaskRange};
use loader_store::StorePath;
use tokio::task::JoinSet;

use super::buffer::{BufferedBatch, RowBuffer, WaitingRows};
use super::encoder::Encoder;
use super::sink::{ClosedFile, ClosingFile, FileSink, SinkDirectory};
use crate::encode::RowGroupCut;
use crate::error::{Error, internal, spill_or_encode_error};
use crate::joined;
use crate::rejected::rejected_schema;
use crate::run::memory::{TaskMemory, UploadChunk};
use crate::scan::ScanSink;
use crate::transform::{Chunk, Counts, GroupRows, PartitionSpan, RecordTransform, TransformError};

/// Reasons kept in the report.
const MAX_SAMPLES: usize = 10;

/// Only the first files of an attempt may extend their row groups, whose pages cannot be spilled.
const MAX_EXTENDING_FILES: usize = 4;

/// Everything an attempt has written once all files are closed.
pub(crate) struct WrittenFiles {
    pub(crate) files: BTreeMap<String, PublishedFile>,
    pub(crate) counts: BTreeMap<(TopicName, i32), Counts>,
    pub(super) samples: Vec<String>,
    pub(crate) event_time_from: Vec<u64>,
}

/// The run that files are written for.
#[derive(Debug)]
pub(crate) struct FileContext {
    pub(crate) place: DatasetLocation,
    pub(crate) staging: StagingLayout,
    pub(crate) plan: Arc<Plan>,
    pub(crate) memory: TaskMemory,
}

pub(crate) struct TaskFiles {
    context: FileContext,
    task: u32,
    directory: StorePath,
    /// The final name of every file of this task, without its extension. It depends only on the plan.
    name: String,
    schema: SchemaRef,
    buffer: RowBuffer,
    target: SinkDirectory,
    open: BTreeMap<Arc<str>, OpenFile>,
    /// Directories whose files have got rows since full row groups and pages were last written.
    grown: Vec<Arc<str>>,
    counts: BTreeMap<(TopicName, i32), Counts>,
    samples: Vec<String>,
}

impl TaskFiles {
    /// `first` is the task's first range, if it reads any.
    pub(crate) fn new(
        context: FileContext,
        task: u32,
        first: Option<&TaskRange>,
        directory: StorePath,
        schema: &SchemaRef,
    ) -> Self {
        let (partition, start) = first.map_or((0, 0), |range| (range.partition, range.start));
        Self {
            task,
            directory,
            name: format!("part-{task:05}-{partition}-{start:020}"),
            schema: Arc::clone(schema),
            buffer: RowBuffer::new(&context.memory),
            target: SinkDirectory {
                store: Arc::clone(&context.place.store),
                staging: context.staging.clone(),
            },
            open: BTreeMap::new(),
            grown: Vec::new(),
            counts: BTreeMap::new(),
            samples: Vec::new(),
            context,
        }
    }

    /// Spills all rows but those in the newest `kept_bytes` of batches.
    fn spill(&mut self, kept_bytes: usize) -> Result<(), Error> {
        for file in self.open.values_mut() {
            for rows in file.full.iter_mut().chain([&mut file.waiting]) {
                self.buffer
                    .spill(rows, &file.schema, kept_bytes)
                    .map_err(|error| {
                        spill_or_encode_error(&self.context.memory.spill_dir, error)
                    })?;
            }
        }
        Ok(())
    }

    fn count(&mut self, chunk: &Chunk) -> Result<(), Error> {
        for ((topic, partition), counts) in &chunk.counts {
            let topic = TopicName::new(&**topic)
                .map_err(|error| internal("the plan has an invalid topic name", error))?;
            self.counts
                .entry((topic, *partition))
                .or_default()
                .add(counts);
        }
        for sample in &chunk.samples {
            if self.samples.len() < MAX_SAMPLES {
                self.samples.push(format!(
                    "{}-{} at offset {}: {}",
                    sample.topic, sample.partition, sample.offset, sample.reason
                ));
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        kind: FileKind,
        group: GroupRows,
        batch: &Arc<BufferedBatch>,
    ) -> Result<(), Error> {
        if !self.open.contains_key(&group.directory) {
            let file = self.begin(kind, &group.directory)?;
            self.open.insert(Arc::clone(&group.directory), file);
        }
        let Some(file) = self.open.get_mut(&group.directory) else {
            return Ok(());
        };
        file.note(&group);
        for piece in file.cut.split(&batch.rows, group.rows) {
            if piece.starts_group {
                file.full.push(std::mem::take(&mut file.waiting));
            }
            file.waiting.push(batch, piece.rows);
        }
        self.grown.push(group.directory);
        Ok(())
    }

    /// Writes the row groups that became full, and encodes the pages that did.
    async fn write_full(&mut self) -> Result<(), Error> {
        for directory in std::mem::take(&mut self.grown) {
            let Some(file) = self.open.get_mut(&directory) else {
                continue;
            };
            for rows in std::mem::take(&mut file.full) {
                let piece = file.encode(rows, &self.context, &mut self.buffer).await?;
                file.sink.put(&self.target, piece).await?;
            }
            if file.encoder.has_full_pages(&file.waiting, &self.buffer) {
                let memory = &self.context.memory;
                let _permit = memory.encoder().await;
                let written =
                    file.encoder
                        .write_full_pages(&mut file.waiting, &mut self.buffer, memory);
                written.map_err(|error| spill_or_encode_error(&memory.spill_dir, error))?;
            }
        }
        Ok(())
    }

    fn begin(&self, kind: FileKind, directory: &str) -> Result<OpenFile, Error> {
        let limit = self.context.plan.limits.max_groups;
        let of_data = |file: &&OpenFile| file.kind == FileKind::Data;
        let data_files = self.open.values().filter(of_data).count();
        if kind == FileKind::Data && data_files >= limit {
            return Err(Error::TooManyGroups {
                task: self.task,
                limit,
            });
        }
        let schema = match kind {
            FileKind::Data => Arc::clone(&self.schema),
            FileKind::Rejected => rejected_schema(),
        };
        let encoder = Encoder::new(&self.context.plan, kind, &schema)?;
        let name = format!("{}.{}", self.name, encoder.extension());
        let is_for_table = kind == FileKind::Data && self.context.plan.table.is_some();
        let numbered = format!("partition-{}", self.open.len());
        let hides_values = is_for_table
            && self
                .context
                .plan
                .table
                .iter()
                .any(|pin| pin.owner.reveals_values());
        let directory = if hides_values { &numbered } else { directory };
        let parts = [if is_for_table { TABLE } else { "" }, directory];
        let parent = joined(parts.iter().filter(|part| !part.is_empty()), "/");
        let plan = &self.context.plan;
        let (sink, path) = match self
            .context
            .place
            .run_files(plan.number(), plan.table.as_ref())
            .outside(&parent)
        {
            // Rejected records are named after the removal record that has written them, which is none yet.
            Some(outside) => (
                FileSink::in_place(outside, if is_for_table { "" } else { "0-" }),
                parent + "/",
            ),
            None => (
                FileSink::new(self.directory.clone(), self.open.len()),
                if parent.is_empty() {
                    name
                } else {
                    format!("{parent}/{name}")
                },
            ),
        };
        Ok(OpenFile {
            sink,
            path,
            kind,
            encoder,
            schema,
            cut: self.context.plan.parquet.row_group_cut(),
            extends_groups: data_files < MAX_EXTENDING_FILES,
            full: Vec::new(),
            waiting: WaitingRows::default(),
            event_time_ms: None,
            spans: BTreeMap::new(),
        })
    }

    /// Writes the buffered rows and closes every file.
    pub(crate) async fn close(&mut self) -> Result<WrittenFiles, Error> {
        let mut files = BTreeMap::new();
        let mut closing = JoinSet::new();
        for mut file in std::mem::take(&mut self.open).into_values() {
            let rows = std::mem::take(&mut file.waiting);
            let last = file.encode(rows, &self.context, &mut self.buffer).await?;
            let (ending, published) = file.end(last, &self.target, self.task).await?;
            if closing.len() >= self.context.memory.max_closing {
                note_closed(&mut closing, &mut files).await?;
            }
            closing.spawn(async move { Ok((ending.finish().await?, published)) });
        }
        while !closing.is_empty() {
            note_closed(&mut closing, &mut files).await?;
        }
        let bytes = self.buffer.spilled_bytes();
        if bytes > 0 {
            tracing::info!(task = self.task, bytes, "rows spilled to local disk");
        }
        let mut event_time_from = Vec::new();
        for counts in self.counts.values() {
            event_time_from.resize(event_time_from.len().max(counts.time_from.len()), 0);
            for (sum, rows) in event_time_from.iter_mut().zip(&counts.time_from) {
                *sum += rows;
            }
        }
        Ok(WrittenFiles {
            files,
            counts: std::mem::take(&mut self.counts),
            samples: std::mem::take(&mut self.samples),
            event_time_from,
        })
    }
}

/// Waits for one of the files that are being closed.
async fn note_closed(
    closing: &mut JoinSet<Result<(ClosedFile, PublishedFile), Error>>,
    files: &mut BTreeMap<String, PublishedFile>,
) -> Result<(), Error> {
    let Some(closed) = closing.join_next().await else {
        return Ok(());
    };
    let (closed, mut published) =
        closed.unwrap_or_else(|source| Err(internal("closing a file panicked", source)))?;
    if published.path.ends_with('/') {
        published.path += &closed.name;
    }
    published.bytes = closed.bytes;
    published.checksum = format_checksum(closed.crc);
    files.insert(closed.name, published);
    Ok(())
}

struct OpenFile {
    /// Its path in the manifest; only the directory if the sink chooses the name.
    path: String,
    kind: FileKind,
    schema: SchemaRef,
    cut: RowGroupCut,
    extends_groups: bool,
    /// Full row groups, pending a write.
    full: Vec<WaitingRows>,
    /// The row group being filled.
    waiting: WaitingRows,
    encoder: Encoder,
    sink: FileSink,
    event_time_ms: Option<(i64, i64)>,
    spans: BTreeMap<(Arc<str>, i32), (i64, i64)>,
}

impl OpenFile {
    fn note(&mut self, group: &GroupRows) {
        if let Some((min, max)) = group.event_time_ms {
            let (low, high) = self.event_time_ms.unwrap_or((min, max));
            self.event_time_ms = Some((low.min(min), high.max(max)));
        }
        for PartitionSpan {
            topic,
            partition,
            first_offset,
            last_offset,
            ..
        } in &group.spans
        {
            let span = self
                .spans
                .entry((Arc::clone(topic), *partition))
                .or_insert((*first_offset, *last_offset));
            *span = (span.0.min(*first_offset), span.1.max(*last_offset));
        }
    }

    /// Encodes the rows, if any, as one row group and reserves memory for its bytes.
    async fn encode(
        &mut self,
        rows: WaitingRows,
        context: &FileContext,
        buffer: &mut RowBuffer,
    ) -> Result<UploadChunk, Error> {
        if rows.is_empty() {
            return Ok(UploadChunk::default());
        }
        let memory = &context.memory;
        let failed = |error| spill_or_encode_error(&memory.spill_dir, error);
        // Hold the permit until the reservation succeeds, so that the encoded bytes are always accounted for.
        let _permit = memory.encoder().await;
        let encoded = self
            .encoder
            .write(
                rows,
                self.extends_groups && !self.waiting.is_empty(),
                &self.schema,
                buffer,
                memory,
            )
            .map_err(failed)?;
        Ok(match encoded.disk {
            Some(bytes) => memory.send_from_disk(bytes).await,
            None => memory.send(encoded.memory.into()).await,
        })
    }

    /// Writes the `last` row group and the footer. The file is not durable yet.
    async fn end(
        self,
        last: UploadChunk,
        target: &SinkDirectory,
        task: u32,
    ) -> Result<(ClosingFile, PublishedFile), Error> {
        let (tail, rows) = self.encoder.finish()?;
        let ending = self
            .sink
            .end(target, [last, UploadChunk::tail(tail.memory.into())])
            .await?;
        let ranges = self
            .spans
            .iter()
            .filter_map(|((topic, partition), (first, last))| {
                let topic = topic.parse().ok()?;
                Some(FileRange {
                    topic,
                    partition: *partition,
                    start: *first,
                    end: last + 1,
                })
            })
            .collect();
        // Length and checksum are known only once the file is closed.
        let mut published = PublishedFile::new(self.path, self.kind, task);
        published.rows = rows;
        published.ranges = ranges;
        (published.min_event_time_ms, published.max_event_time_ms) = self.event_time_ms.unzip();
        Ok((ending, published))
    }
}

impl ScanSink for TaskFiles {
    type Rows = Chunk;

    fn drain(transform: &mut RecordTransform) -> Result<Chunk, TransformError> {
        transform.drain()
    }

    /// Spills the oldest rows if `bytes` more would exceed the limit. Blocks.
    async fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        self.buffer
            .bytes_to_keep(bytes)
            .map_or(Ok(()), |kept_bytes| self.spill(kept_bytes))
    }

    /// Buffers a decoded chunk and writes any full row groups.
    async fn write(&mut self, chunk: Chunk) -> Result<(), Error> {
        self.count(&chunk)?;
        let batch = self.buffer.hold(chunk.rows);
        let oversize = batch.bytes > self.context.memory.pending_bytes * 2;
        for group in chunk.groups {
            self.add(FileKind::Data, group, &batch)?;
        }
        drop(batch);
        if let Some(rejected) = chunk.rejected {
            let group = GroupRows {
                directory: Arc::from(REJECTED),
                rows: 0..rejected.num_rows(),
                event_time_ms: None,
                spans: Vec::new(),
            };
            let batch = self.buffer.hold(rejected);
            self.add(FileKind::Rejected, group, &batch)?;
        }
        if oversize {
            // An oversize chunk must not stay in memory even while earlier row groups are written.
            self.spill(0)?;
        }
        self.write_full().await?;
        self.make_room(0).await
    }
}
