//! The encoder of one file, for either format.

use std::sync::Arc;

use arrow_schema::SchemaRef;
use broker_avro::container::Marker;
use loader_dataset::manifest::FileKind;
use loader_dataset::plan::Plan;
use parquet::arrow::arrow_writer::PageStoreFactory;

use super::buffer::{RowBuffer, WaitingRows};
use super::spool::{Spool, SpoolLimit};
use crate::encode::EncodeError;
use crate::encode::avro::AvroEncoder;
use crate::encode::parquet::{Compatibility, ParquetEncoder};
use crate::run::memory::TaskMemory;

pub(super) enum Encoder {
    Parquet(Box<ParquetEncoder<Spool>>),
    Avro(AvroEncoder),
}

impl Encoder {
    pub(super) fn new(
        plan: &Plan,
        kind: FileKind,
        schema: &SchemaRef,
    ) -> Result<Self, EncodeError> {
        Ok(match (plan.avro_files, kind) {
            (Some(options), FileKind::Data) => {
                Self::Avro(AvroEncoder::with_settings(schema, options, marker(plan)))
            }
            _ => {
                let mut settings = plan.parquet.clone();
                if kind == FileKind::Rejected {
                    // No table shows rejected records, so all runs store them alike.
                    settings.compatibility = Compatibility::Standard;
                    settings.bloom_filters.clear();
                }
                Self::Parquet(Box::new(ParquetEncoder::with_settings(
                    Arc::clone(schema),
                    &settings,
                )?))
            }
        })
    }

    pub(super) const fn extension(&self) -> &'static str {
        match self {
            Self::Parquet(_) => "parquet",
            Self::Avro(_) => "avro",
        }
    }

    /// Returns true if [`Self::write_full_pages`] is worth calling.
    pub(super) fn has_full_pages(&self, rows: &WaitingRows, buffer: &RowBuffer) -> bool {
        buffer.room_for_pages() > 0
            && matches!(self, Self::Parquet(encoder) if encoder.has_full_pages(rows.rows_in_memory()))
    }

    /// Replaces the first rows of an unfinished row group by their pages, which are much smaller. Blocks.
    pub(super) fn write_full_pages(
        &mut self,
        rows: &mut WaitingRows,
        buffer: &mut RowBuffer,
        memory: &TaskMemory,
    ) -> Result<(), EncodeError> {
        let (Self::Parquet(encoder), Some(batches)) = (self, rows.in_memory()) else {
            return Ok(());
        };
        // The same stores later take the row group's other pages, beside rows that are read back from disk.
        let pages: Arc<dyn PageStoreFactory> =
            Arc::new(spool_limit(memory, memory.max_read_back()));
        let before = encoder.pending_bytes();
        let encoded = encoder.write_full_pages(
            &mut &batches[..],
            &pages,
            before + buffer.room_for_pages(),
        )?;
        buffer.resize_pages(before, encoder.pending_bytes());
        rows.advance(encoded);
        match batches.first().filter(|_| encoded > 0) {
            Some(batch) => buffer.compact(rows, batch.schema_ref()),
            None => Ok(()),
        }
    }

    /// Encodes one row group. With `may_extend`, it may stay open for further rows, which must then follow. Blocks.
    pub(super) fn write(
        &mut self,
        rows: WaitingRows,
        may_extend: bool,
        schema: &SchemaRef,
        buffer: &mut RowBuffer,
        memory: &TaskMemory,
    ) -> Result<Spool, EncodeError> {
        match self {
            Self::Parquet(encoder) => {
                let mut rows = buffer.take(rows, schema, memory)?;
                let limit = spool_limit(memory, rows.read_bytes());
                buffer.resize_pages(encoder.pending_bytes(), 0);
                let pages: Arc<dyn PageStoreFactory> = Arc::new(limit.clone());
                if may_extend && encoder.extend_group(&mut rows, &pages)? {
                    buffer.resize_pages(0, encoder.pending_bytes());
                    return Ok(Spool::default());
                }
                encoder.write_leaves(&mut rows, &pages, Spool::new(limit))
            }
            Self::Avro(encoder) => {
                let mut output = Spool::new(spool_limit(memory, 0));
                for batch in buffer.batches(rows, schema) {
                    encoder.write(&batch?, &mut output)?;
                }
                encoder.flush(&mut output)?;
                Ok(output)
            }
        }
    }

    /// Ends the file. Returns its last bytes and the number of its rows.
    pub(super) fn finish(self) -> Result<(Spool, u64), EncodeError> {
        match self {
            Self::Parquet(encoder) => encoder.finish(),
            Self::Avro(mut encoder) => {
                let mut tail = Spool::default();
                encoder.flush(&mut tail)?;
                Ok((tail, encoder.rows()))
            }
        }
    }
}

fn spool_limit(memory: &TaskMemory, read_bytes: usize) -> SpoolLimit {
    SpoolLimit {
        bytes: memory.max_encoded(read_bytes),
        directory: memory.spill_dir.clone(),
    }
}

/// Derives the marker of Avro files from the plan (I5). Its time is later than any record of the run.
fn marker(plan: &Plan) -> Marker {
    let mut marker = Marker::default();
    let mut sum = crc32c::crc32c(plan.fingerprint.as_bytes());
    for part in marker.as_chunks_mut().0 {
        sum = crc32c::crc32c_append(sum, &plan.planned_at_ms.to_le_bytes());
        *part = sum.to_le_bytes();
    }
    marker
}
