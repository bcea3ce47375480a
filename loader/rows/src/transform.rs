//! Converts Kafka records to Arrow rows sorted by output directory: decodes, groups, rejects and counts.
//!
//! ```text
//! push(topic, partition, records, wanted)            drain()
//!   ├─ filter ─► Decoder ─► row ─► privacy ─────────► Partitioner ─► rows in order of directories
//!   ├─ bad, or a tombstone by policy ───────────────► rejected batch, in input order
//!   └─ offset, timestamp, key, headers ─► their columns
//! ```
//! The output depends only on the records: however they are split into pushes and drains, the same rows reach
//! each directory in the same order. Records are kept until the drain, which copies out the rejected ones.

mod change_log;
pub(crate) mod column_stats;
mod coordinates;
mod error;
mod groups;
mod ordered;
mod pieces;
mod policy;
mod reader;
mod regrouping;
mod rejects;
mod settings;
mod table_rows;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_buffer::ScalarBuffer;
use arrow_schema::{Schema, SchemaRef};
use broker_avro::framing::SchemaId;
use broker_protocol::record::{Record, Records};
use column_stats::{ColumnStats, DecodedRows, record_name};
use coordinates::clusters;
use pieces::Piece;
use reader::RecordReader;
use serde::{Deserialize, Serialize};

use crate::columns::ColumnType;
use crate::conform::{Matching, conform};
use crate::decode::builder::{ColumnBuilder, take_with_room};
use crate::decode::{FoundSchema, ParsedSchema, RecordPart, Refusal, ValueFormat, WriterSchema};
use crate::field_counts::FieldCounts;
use crate::headers::HeadersBuilder;
use crate::partitioner::{Assignment, OwnerPartitioner, Partitioner};
use crate::prefetch::prefetch_after;
use crate::privacy::MaskKey;
use crate::untaken::Untaken;
pub use coordinates::coordinates;
pub use error::TransformError;
pub use groups::{GroupRows, PartitionSpan};
pub use ordered::OrderedRows;
pub use policy::{BadRecordPolicy, PolicyProblem, RecordPolicy, TombstonePolicy};
#[doc(hidden)]
pub use regrouping::Regrouping;
pub use settings::TransformSettings;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::TransformSpec;

/// Default of [`RecordTransform::with_max_pending`].
const MAX_PENDING_BYTES: usize = 32 << 20;

/// The hard size limit of one push, because Arrow arrays use 31-bit offsets.
const MAX_PAYLOAD_BYTES: usize = 1 << 30;

/// Rows between two exact counts of the bytes decoded.
const COUNT_EVERY: usize = 256;

/// Counts of one partition's records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Counts {
    /// Rows in data batches.
    pub rows: u64,
    /// Records in the rejected batch.
    pub rejected: u64,
    /// Tombstones left out by policy.
    pub tombstones_skipped: u64,
    /// Tombstones written as rows of nulls; counted in `rows` too.
    pub tombstones_written: u64,
    /// Fields of decoded records that no column takes, dropped or kept in the rest column.
    pub unknown_fields: u64,
    /// A breakdown of `rows` by event time source. The last entry counts rows without a time.
    pub time_from: Vec<u64>,
}

impl Counts {
    /// Adds the counts of other records of the same grouping.
    pub fn add(&mut self, other: &Self) {
        self.rows += other.rows;
        self.rejected += other.rejected;
        self.tombstones_skipped += other.tombstones_skipped;
        self.tombstones_written += other.tombstones_written;
        self.unknown_fields += other.unknown_fields;
        if self.time_from.len() < other.time_from.len() {
            self.time_from.resize(other.time_from.len(), 0);
        }
        for (sum, count) in self.time_from.iter_mut().zip(&other.time_from) {
            *sum += count;
        }
    }

    /// Records accounted for: rows, rejected and tombstones skipped.
    #[must_use]
    pub const fn records(&self) -> u64 {
        self.rows + self.rejected + self.tombstones_skipped
    }
}

/// One rejected record, for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectSample {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// The reason.
    pub reason: String,
}

/// The result of [`RecordTransform::drain`].
#[derive(Debug)]
pub struct Chunk {
    /// The rows, grouped by directory.
    pub rows: RecordBatch,
    /// The directories, in order of their first row.
    pub groups: Vec<GroupRows>,
    /// Rejected records, in input order, in the schema of
    /// [`rejected_schema`](crate::rejected::rejected_schema).
    pub rejected: Option<RecordBatch>,
    /// The first few of them.
    pub samples: Vec<RejectSample>,
    /// Counts per topic and partition pushed since the last drain.
    pub counts: BTreeMap<(Arc<str>, i32), Counts>,
}

impl Chunk {
    /// The rows of one of its groups.
    #[must_use]
    pub fn rows_of(&self, group: &GroupRows) -> RecordBatch {
        self.rows.slice(group.rows.start, group.rows.len())
    }
}

/// Decodes and groups the records of one task, piece by piece. CPU-bound: run it off the runtime's
/// threads.
///
/// Memory: the pending data, limited to [`Self::with_max_pending`] plus one record, and as much again while
/// [`Self::drain`] sorts it into groups.
#[derive(Debug)]
pub struct RecordTransform {
    spec: Arc<TransformSettings>,
    schema: SchemaRef,
    /// The same fields in the order in which they are built, and the positions there of a file's columns.
    decoded_schema: SchemaRef,
    file_positions: Vec<usize>,
    reader: RecordReader,
    needed: Option<SchemaId>,
    needs_memory: bool,
    partitioner: Partitioner,
    owner: OwnerPartitioner,
    max_pending_bytes: usize,
    sources: usize,
    topic: Arc<str>,
    pieces: Vec<Piece>,
    counts: BTreeMap<(Arc<str>, i32), Counts>,
    /// The records that the filter has left out since they were last taken.
    filtered: u64,
    rows: RowCoordinates,
    rejects: Vec<PendingReject>,
    pending: PendingBytes,
    audit: ColumnStats,
}

/// The rows of a drain in input order, including those that the partitioner rejected.
struct AssignedRows {
    batch: RecordBatch,
    assignment: Assignment,
    pieces: Vec<Piece>,
    offsets: ScalarBuffer<i64>,
    rejects: Vec<PendingReject>,
    counts: BTreeMap<(Arc<str>, i32), Counts>,
}

#[derive(Debug)]
struct RowCoordinates {
    offsets: Vec<i64>,
    timestamps: Vec<i64>,
    /// The rows that stand for tombstones.
    tombstones: Vec<usize>,
    keys: Option<ColumnBuilder>,
    headers: Option<HeadersBuilder>,
}

/// A rejected record. Its content stays in its piece until the drain.
#[derive(Debug)]
struct PendingReject {
    piece: usize,
    offset: i64,
    reason: String,
}

/// Bytes held, as estimated.
#[derive(Debug, Default)]
struct PendingBytes {
    decoded: usize,
    /// Payloads, headers and the reasons of rejected records. They have one counter, because every record reads the sum.
    others: usize,
}

impl RecordTransform {
    /// Creates a transform.
    ///
    /// # Errors
    /// Every problem of the schema, else of the policy, the grouping or the format.
    pub fn with_settings(
        spec: Arc<TransformSettings>,
        format: &ValueFormat,
    ) -> Result<Self, TransformError> {
        spec.schema.validate(spec.grouping.key_names())?;
        spec.policy.check(&spec.schema)?;
        let mut partitioner = Partitioner::new(
            &spec.grouping,
            &spec.schema,
            spec.plan_time_ms,
            spec.field_ids.is_some(),
        )?;
        partitioner.keeps_bad_times = spec.keeps_bad_times;
        let keys = spec
            .schema
            .stores_key()
            .then(|| ColumnBuilder::new(&ColumnType::Binary));
        Ok(Self {
            schema: spec.field_ids.as_ref().map_or_else(
                || spec.schema.to_arrow(),
                |ids| spec.owner.file_schema(&spec.schema, ids),
            ),
            owner: OwnerPartitioner::new(
                &spec.owner,
                &spec.schema,
                spec.field_ids.as_deref().unwrap_or_default(),
            )
            .map_err(arrow_schema::ArrowError::SchemaError)?,
            decoded_schema: Arc::new(Schema::new(spec.schema.decoded_fields())),
            file_positions: spec.schema.file_positions(),
            reader: RecordReader::new(&spec, format, partitioner.zone.clone())?,
            needed: None,
            needs_memory: false,
            partitioner,
            max_pending_bytes: MAX_PENDING_BYTES,
            sources: spec.grouping.event_time.len(),
            topic: Arc::from(""),
            pieces: Vec::new(),
            counts: BTreeMap::new(),
            filtered: 0,
            rows: RowCoordinates {
                offsets: Vec::new(),
                timestamps: Vec::new(),
                tombstones: Vec::new(),
                keys,
                headers: spec.schema.headers.then(HeadersBuilder::default),
            },
            rejects: Vec::new(),
            pending: PendingBytes::default(),
            audit: ColumnStats::default(),
            spec,
        })
    }

    /// Sets the bytes pending at which [`Self::push`] stops taking records. Default 32 MiB.
    #[must_use]
    pub fn with_max_pending(self, bytes: usize) -> Self {
        Self {
            max_pending_bytes: bytes,
            ..self
        }
    }

    /// Names the columns whose type is only a guess. A value at any depth that such a column cannot hold goes
    /// to the rest column and does not make its record bad.
    #[must_use]
    pub fn with_guessed(mut self, names: &BTreeSet<String>) -> Self {
        self.reader.values.mark_guessed(&self.spec.schema, names);
        self
    }

    /// Supplies the secret of the schema's privacy rules. Without it, masked fields are null.
    ///
    /// # Errors
    /// The rules were made for another secret.
    pub fn with_mask_key(mut self, key: Option<MaskKey>) -> Result<Self, TransformError> {
        if let Some(redactor) = &mut self.reader.redactor {
            if redactor.privacy.secret_check != key.as_ref().map(MaskKey::fingerprint) {
                return Err(TransformError::Secret);
            }
            redactor.key = key;
        }
        Ok(self)
    }

    /// Returns the untaken data of all records so far; complete after a drain.
    #[must_use]
    pub fn untaken(&self) -> Untaken {
        let mut account = self.audit.account(&self.spec.schema.columns);
        self.reader.report(&self.spec.schema, &mut account);
        account
    }

    /// Sets the event times that the next drain accepts.
    #[doc(hidden)]
    pub const fn set_window(&mut self, window_ms: (i64, i64)) {
        self.partitioner.set_window(window_ms);
    }

    /// Returns the evidence of drift in all drained rows.
    #[must_use]
    #[doc(hidden)]
    pub fn field_counts(&self) -> FieldCounts {
        let mut counts = FieldCounts::default();
        // The kind of a change event decides which of its fields are null.
        if !self.reader.has_changes {
            counts = self.audit.field_counts(&self.spec.schema.columns);
        }
        counts
            .misfit_kinds
            .clone_from(self.reader.values.misfit_kinds());
        counts.without_offset = self.reader.values.times_without_offset();
        counts
    }

    /// Returns the number of records that the filter has left out since the last call.
    pub fn take_filtered(&mut self) -> u64 {
        std::mem::take(&mut self.filtered)
    }

    /// The schema of data batches.
    #[must_use]
    pub const fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the schema at which the last [`Self::push`] stopped, if that was its reason.
    #[must_use]
    pub const fn needed_schema(&self) -> Option<SchemaId> {
        self.needed
    }

    /// Returns the part of the record that names the [needed schema](Self::needed_schema).
    #[must_use]
    pub const fn needed_schema_part(&self) -> RecordPart {
        self.reader.needed_schema_part
    }

    /// Like [`Self::learn_schema`] for Avro.
    pub fn learn(&mut self, id: SchemaId, writer: WriterSchema) {
        self.learn_schema(id, writer.map(ParsedSchema::Avro));
    }

    /// Supplies the [needed schema](Self::needed_schema).
    pub fn learn_schema(&mut self, id: SchemaId, schema: FoundSchema) {
        self.reader.learn(id, schema);
        self.needed = None;
    }

    /// Makes [`Self::push`] stop at a record whose row exceeds it by more than `bytes`. By default it never does.
    pub const fn reserve_for_row(&mut self, bytes: usize) {
        self.reader.values.reserve(bytes);
        self.needs_memory = false;
    }

    /// Returns true if a [`Self::push`] stopped at such a record since the last [`Self::reserve_for_row`].
    #[must_use]
    pub const fn needs_memory(&self) -> bool {
        self.needs_memory
    }

    /// Takes the records of one batch whose offsets are in `wanted` (half open). Returns None when
    /// it took them all, or the offset of the first one it did not take. In that case supply the
    /// [needed schema](Self::needed_schema), or drain if none is needed, and push the same records again from there.
    ///
    /// # Errors
    /// [`TransformError`]; the transform is then unusable.
    pub fn push(
        &mut self,
        topic: &str,
        partition: i32,
        records: &Records,
        wanted: Range<i64>,
    ) -> Result<Option<i64>, TransformError> {
        if *topic != *self.topic {
            // An id may stand for another schema in another topic.
            if !self.topic.is_empty() {
                self.reader.forget_schemas();
            }
            self.topic = Arc::from(topic);
        }
        let bytes = records.size_in_bytes();
        if bytes > MAX_PAYLOAD_BYTES {
            return Err(TransformError::TooLarge {
                topic: Arc::clone(&self.topic),
                partition,
                bytes,
            });
        }
        let first_row = self.reader.values.rows();
        let first_reject = self.rejects.len();
        let is_continued =
            |last: &Piece| last.is_continued_by(&self.topic, partition, wanted.start);
        if !self.pieces.last().is_some_and(is_continued) {
            self.pieces.pop_if(|last| last.batches.is_empty());
            self.pieces
                .push(Piece::new(&self.topic, partition, first_row));
            self.counts_of(partition);
        }
        self.pending.others += bytes;
        let mut counts = Counts::default();
        let mut left_from = None;
        let mut are_all_wanted = true;
        for record in records {
            let record = record.map_err(|source| TransformError::Undecodable {
                topic: Arc::clone(&self.topic),
                partition,
                source,
            })?;
            if !wanted.contains(&record.offset) {
                are_all_wanted = false;
                continue;
            }
            if self.is_full() {
                left_from = Some(record.offset);
                break;
            }
            prefetch_after(record.value.unwrap_or_default());
            self.take(&record, partition, &mut counts)?;
            if self.needed.is_some() || self.needs_memory {
                left_from = Some(record.offset);
                break;
            }
        }
        if let Some(piece) = self.pieces.last_mut() {
            piece.rows.end = self.reader.values.rows();
            piece.next_offset = (are_all_wanted && left_from.is_none()).then_some(wanted.end);
            if piece.rows.end == first_row && self.rejects.len() == first_reject {
                self.pending.others -= bytes;
            } else {
                piece.batches.push(records.clone());
            }
        }
        if counts != Counts::default() {
            self.counts_of(partition).add(&counts);
        }
        Ok(left_from)
    }

    fn counts_of(&mut self, partition: i32) -> &mut Counts {
        let key = (Arc::clone(&self.topic), partition);
        self.counts.entry(key).or_default()
    }

    /// Returns true if the limit is reached and at least one record is pending.
    #[inline]
    fn is_full(&self) -> bool {
        let any = !self.rows.offsets.is_empty() || !self.rejects.is_empty();
        any && self.bytes_pending() >= self.max_pending_bytes
    }

    #[inline]
    fn take(
        &mut self,
        record: &Record<'_>,
        partition: i32,
        counts: &mut Counts,
    ) -> Result<(), TransformError> {
        let tombstone;
        let record = if self.reader.has_null_payload(record) {
            tombstone = Record {
                value: None,
                ..*record
            };
            &tombstone
        } else {
            record
        };
        let value = RecordPart::Value.of(record);
        let decoded = match (self.reader.select(record), value) {
            (Ok(true), Some(value)) => self.reader.values.decode_payload(value),
            (Ok(true), None) if self.spec.policy.tombstones == TombstonePolicy::Write => {
                self.reader.values.push_tombstone().inspect(|_| {
                    counts.tombstones_written += 1;
                    self.rows.tombstones.push(self.rows.offsets.len());
                })
            }
            (Ok(true), None) => return self.take_tombstone(record, partition, counts),
            (Ok(false), _) => {
                self.filtered += 1;
                return Ok(());
            }
            (Err(refusal), _) => Err(refusal),
        };
        match decoded {
            Ok(unknown_fields) => {
                counts.unknown_fields += unknown_fields;
                if value.is_some() {
                    self.reader
                        .check_key(|| record_name(&self.topic, partition, record.offset));
                }
                self.reader
                    .values
                    .count_leftovers(|| record_name(&self.topic, partition, record.offset));
                self.count_bytes(
                    record.value.map_or(0, <[u8]>::len) + self.reader.values.expansion(),
                );
                self.end_row(record);
                Ok(())
            }
            Err(Refusal::Needs(id)) => {
                self.needed = Some(id);
                Ok(())
            }
            Err(Refusal::Bad(_)) if self.reader.values.exceeds_reserved() => {
                self.needs_memory = true;
                Ok(())
            }
            Err(Refusal::Bad(reject)) => match self.spec.policy.bad_records {
                BadRecordPolicy::Reject => {
                    counts.rejected += 1;
                    self.set_aside(record.offset, reject.reason);
                    Ok(())
                }
                BadRecordPolicy::Fail => Err(TransformError::BadRecord {
                    topic: Arc::clone(&self.topic),
                    partition,
                    offset: record.offset,
                    reason: reject.reason,
                }),
            },
        }
    }

    /// Applies a policy that gives a tombstone no row.
    fn take_tombstone(
        &mut self,
        record: &Record<'_>,
        partition: i32,
        counts: &mut Counts,
    ) -> Result<(), TransformError> {
        let offset = record.offset;
        match self.spec.policy.tombstones {
            TombstonePolicy::Fail => {
                let topic = Arc::clone(&self.topic);
                return Err(TransformError::Tombstone {
                    topic,
                    partition,
                    offset,
                });
            }
            TombstonePolicy::Skip => counts.tombstones_skipped += 1,
            TombstonePolicy::Reject | TombstonePolicy::Write => {
                counts.rejected += 1;
                self.set_aside(offset, "tombstone (null value)".to_owned());
            }
        }
        Ok(())
    }

    #[inline]
    fn end_row(&mut self, record: &Record<'_>) {
        self.rows.offsets.push(record.offset);
        self.rows.timestamps.push(record.timestamp);
        // The nulls of records without a key are appended in one step, before the next key.
        if let Some((keys, key)) = self.rows.keys.as_mut().zip(record.key) {
            let redactor = self.reader.redactor.as_ref();
            let hashed = redactor.and_then(|redactor| redactor.hashed_key(key));
            let key = hashed.as_ref().map_or(key, String::as_bytes);
            keys.pad_to(self.rows.offsets.len() - 1);
            keys.push_bytes(Some(key));
            self.pending.decoded += key.len();
        }
        if let Some(headers) = &mut self.rows.headers {
            self.pending.others += headers.push(record.headers);
        }
    }

    /// Estimates a row's size from its length, and periodically recounts exactly, because nested values may
    /// take more memory than their text.
    #[inline]
    fn count_bytes(&mut self, value_bytes: usize) {
        let rows = self.reader.values.rows();
        if rows.is_multiple_of(COUNT_EVERY) || value_bytes > 1 << 16 {
            let keys = self.rows.keys.as_ref().map_or(0, ColumnBuilder::bytes);
            self.pending.decoded = self.reader.values.bytes() + keys;
        } else {
            self.pending.decoded += value_bytes;
        }
    }

    fn set_aside(&mut self, offset: i64, reason: String) {
        self.pending.others += reason.len() + size_of::<PendingReject>();
        self.rejects.push(PendingReject {
            piece: self.pieces.len().saturating_sub(1),
            offset,
            reason,
        });
    }

    /// Rows decoded since the last drain.
    #[must_use]
    pub const fn rows_pending(&self) -> usize {
        self.reader.values.rows()
    }

    /// An estimate of the bytes held since the last drain, payloads of the pushed batches included.
    #[must_use]
    pub const fn bytes_pending(&self) -> usize {
        self.pending.decoded + self.pending.others + self.rows.offsets.len() * 2 * size_of::<i64>()
    }

    /// Groups and returns all pending rows.
    ///
    /// # Errors
    /// [`TransformError::BadRecord`] for an event time outside the window where the policy is `fail`; the
    /// transform is then unusable.
    pub fn drain(&mut self) -> Result<Chunk, TransformError> {
        let decoded = self.take_pending()?;
        let pieces: Vec<_> = decoded.pieces.iter().map(Piece::origin).collect();
        let (mut batch, mut positions) = (decoded.batch, self.file_positions.clone());
        if self.spec.field_ids.is_some() {
            positions.push(batch.num_columns());
            batch = table_rows::with_event_time(&batch, &decoded.assignment)?;
        }
        let (rows, groups) = groups::sort(batch, &decoded.assignment, &pieces, &decoded.offsets)?;
        let tombstones = decoded
            .counts
            .values()
            .map(|counts| counts.tombstones_written)
            .sum();
        self.audit
            .note_filled(&self.spec.schema.columns, &rows, tombstones);
        let (rejected, samples) = rejects::collect(
            &decoded.pieces,
            decoded.rejects,
            self.reader.redactor.is_some(),
        )?;
        Ok(Chunk {
            rows: conform(&rows.project(&positions)?, &self.schema, Matching::Position)?,
            groups,
            rejected,
            samples,
            counts: decoded.counts,
        })
    }

    /// Completes the pending rows with their coordinates, and assigns them to directories.
    fn take_pending(&mut self) -> Result<AssignedRows, TransformError> {
        let mut columns = self.reader.finish(&self.spec.schema.columns)?;
        self.pieces.pop_if(|last| last.batches.is_empty());
        let pieces = std::mem::take(&mut self.pieces);
        let offsets = ScalarBuffer::from(take_with_room(&mut self.rows.offsets));
        let timestamps = take_with_room(&mut self.rows.timestamps);
        let mut rejects = std::mem::take(&mut self.rejects);
        let mut counts = std::mem::take(&mut self.counts);
        self.pending = PendingBytes::default();

        let mut assignment = self.partitioner.assign(&columns, &timestamps);
        if self.spec.field_ids.is_some() {
            table_rows::reject_overflows(&self.spec.schema, &columns, &timestamps, &mut assignment);
        }
        if self.spec.schema.coordinates {
            let runs = pieces.iter().map(Piece::run).collect::<Vec<_>>();
            columns.extend(coordinates(&runs, offsets.clone(), timestamps)?);
        }
        if let Some(keys) = &mut self.rows.keys {
            keys.pad_to(offsets.len());
            columns.push(keys.finish()?);
        }
        if let Some(headers) = &mut self.rows.headers {
            columns.push(headers.finish()?);
        }
        if self.spec.schema.cluster {
            columns.push(clusters(&pieces, &self.spec.clusters));
        }
        change_log::complete(
            &self.spec,
            (&self.decoded_schema, &mut columns),
            &std::mem::take(&mut self.rows.tombstones),
            &mut assignment,
        );
        self.owner.reassign(&columns, &mut assignment);
        self.reject_outside_window(&assignment, &pieces, &offsets, &mut rejects)?;
        self.count_rows(&assignment, &pieces, &mut counts);
        if self.partitioner.by_time {
            self.audit.note_times(&DecodedRows {
                partitioner: &self.partitioner,
                columns: &columns,
                assignment: &assignment,
                pieces: &Vec::from_iter(pieces.iter().map(Piece::origin)),
                offsets: &offsets,
            });
        }
        let batch = RecordBatch::try_new_with_options(
            Arc::clone(&self.decoded_schema),
            columns,
            &arrow_array::RecordBatchOptions::new().with_row_count(Some(offsets.len())),
        )?;
        Ok(AssignedRows {
            batch,
            assignment,
            pieces,
            offsets,
            rejects,
            counts,
        })
    }

    /// Adds the partitioner's rejected rows to the decoder's.
    fn reject_outside_window(
        &self,
        assignment: &Assignment,
        pieces: &[Piece],
        offsets: &[i64],
        rejects: &mut Vec<PendingReject>,
    ) -> Result<(), TransformError> {
        for (row, reason) in &assignment.rejects {
            let index = pieces.partition_point(|piece| piece.rows.end <= *row);
            let (Some(piece), Some(offset)) = (pieces.get(index), offsets.get(*row)) else {
                continue;
            };
            let (offset, reason) = (*offset, reason.clone());
            if self.spec.policy.bad_records == BadRecordPolicy::Fail {
                let (topic, partition) = (Arc::clone(&piece.topic), piece.partition);
                return Err(TransformError::BadRecord {
                    topic,
                    partition,
                    offset,
                    reason,
                });
            }
            rejects.push(PendingReject {
                piece: index,
                offset,
                reason,
            });
        }
        rejects.sort_by_key(|reject| (reject.piece, reject.offset));
        Ok(())
    }

    fn count_rows(
        &self,
        assignment: &Assignment,
        pieces: &[Piece],
        counts: &mut BTreeMap<(Arc<str>, i32), Counts>,
    ) {
        for piece in pieces {
            let mut found = Counts {
                time_from: vec![0; self.sources + 1],
                ..Counts::default()
            };
            let groups = assignment
                .group_of_row
                .get(piece.rows.clone())
                .unwrap_or_default();
            let sources = assignment
                .source_of_row
                .get(piece.rows.clone())
                .unwrap_or_default();
            for (group, source) in groups.iter().zip(sources) {
                if *group == Assignment::REJECTED {
                    found.rejected += 1;
                    continue;
                }
                found.rows += 1;
                if let Some(count) = found.time_from.get_mut(usize::from(*source)) {
                    *count += 1;
                }
            }
            counts
                .entry((Arc::clone(&piece.topic), piece.partition))
                .or_default()
                .add(&found);
        }
    }
}

#[cfg(test)]
mod tests;
