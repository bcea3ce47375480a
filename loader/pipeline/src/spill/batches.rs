//! Rows spilled to local disk, as consecutive Arrow IPC messages in one file. The reader supplies their schema.

use std::path::PathBuf;

use arrow_array::RecordBatch;
use arrow_buffer::{Buffer, MutableBuffer};
use arrow_ipc::reader::FileDecoder;
use arrow_ipc::writer::{
    DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, write_message,
};
use arrow_ipc::{Block, MetadataVersion};
use arrow_schema::{ArrowError, SchemaRef};

use super::{SpillFile, SpillRange};

/// The size of the write buffer.
const WRITE_BYTES: usize = 256 << 10;

/// The spill file of one attempt or one sort.
pub(crate) struct BatchSpill {
    file: SpillFile,
    generator: IpcDataGenerator,
    dictionaries: DictionaryTracker,
    options: IpcWriteOptions,
    is_compressed: bool,
}

/// The position of a batch in the file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpilledBatch {
    range: SpillRange,
    /// The length of the metadata, which precedes the body.
    metadata: usize,
    /// The length of both without compression.
    length: usize,
}

impl SpilledBatch {
    /// Memory of the batch once it is read back. An array takes about four times its entry in the metadata.
    pub(crate) const fn bytes_in_memory(self) -> usize {
        4 * self.metadata + self.length
    }
}

impl BatchSpill {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            file: SpillFile::buffered(directory, WRITE_BYTES),
            generator: IpcDataGenerator::default(),
            dictionaries: DictionaryTracker::new(false),
            options: IpcWriteOptions::default(),
            is_compressed: false,
        }
    }

    /// Returns a file for rows that are mostly nulls, each of which has the size of a value.
    pub(crate) fn compressed(directory: PathBuf) -> Self {
        Self {
            is_compressed: true,
            ..Self::new(directory)
        }
    }

    /// Appends a batch. Blocks.
    ///
    /// Memory: one temporary copy of the batch.
    pub(crate) fn append(&mut self, batch: &RecordBatch) -> Result<SpilledBatch, ArrowError> {
        let encoded = self.generator.encode(
            batch,
            &mut self.dictionaries,
            &self.options,
            &mut IpcWriteContext::default(),
        );
        let (_no_dictionaries, message) = encoded?;

        if self.is_compressed {
            let mut plain = Vec::new();
            let (metadata, _) = write_message(&mut plain, message, &self.options)?;
            let range = self.file.append(&lz4_flex::block::compress(&plain))?;
            return Ok(SpilledBatch {
                range,
                metadata,
                length: plain.len(),
            });
        }
        let mut metadata = 0;
        let range = self.file.append_with(|file| {
            let (metadata_bytes, body_bytes) = write_message(file, message, &self.options)?;
            metadata = metadata_bytes;
            Ok::<_, ArrowError>(metadata_bytes + body_bytes)
        })?;
        Ok(SpilledBatch {
            range,
            metadata,
            length: range.length,
        })
    }

    /// Bytes appended so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// Reads a batch back. Blocks.
    pub(crate) fn read(
        &self,
        spilled: SpilledBatch,
        schema: &SchemaRef,
    ) -> Result<RecordBatch, ArrowError> {
        let SpilledBatch {
            range,
            metadata,
            length,
        } = spilled;
        let mut bytes = MutableBuffer::from_len_zeroed(length);
        if self.is_compressed {
            lz4_flex::block::decompress_into(&self.file.read(range)?, bytes.as_slice_mut())
                .map_err(std::io::Error::other)?;
        } else {
            self.file.read_into(range, bytes.as_slice_mut())?;
        }

        let block = Block::new(
            0,
            i32::try_from(metadata).unwrap_or(i32::MAX),
            i64::try_from(length - metadata).unwrap_or(i64::MAX),
        );
        let decoder = FileDecoder::new(SchemaRef::clone(schema), MetadataVersion::V5);
        let batch = decoder.read_record_batch(&block, &Buffer::from(bytes))?;
        batch.ok_or_else(|| ArrowError::IpcError("no batch in the spilled bytes".to_owned()))
    }
}
