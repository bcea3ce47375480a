//! Rows spilled to local disk, as consecutive Arrow IPC messages in one file. The reader supplies their schema.

use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_buffer::{Buffer, MutableBuffer};
use arrow_ipc::reader::FileDecoder;
use arrow_ipc::writer::{
    DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, write_message,
};
use arrow_ipc::{Block, MetadataVersion};
use arrow_schema::{ArrowError, SchemaRef};
use parquet::errors::ParquetError;

use crate::encode::EncodeError;
use crate::error::Error;
use crate::spill::{SpillFile, SpillRange};

/// The size of the write buffer.
const WRITE_BYTES: usize = 256 << 10;

/// The spill file of one attempt.
pub(super) struct BatchSpill {
    file: SpillFile,
    generator: IpcDataGenerator,
    dictionaries: DictionaryTracker,
    options: IpcWriteOptions,
}

/// The position of a batch in the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpilledBatch {
    range: SpillRange,
    /// The length of the metadata, which precedes the body.
    metadata: usize,
}

impl SpilledBatch {
    /// Memory of the batch once it is read back. An array takes about four times its entry in the metadata.
    pub(super) const fn bytes_in_memory(self) -> usize {
        4 * self.metadata + self.range.length
    }
}

impl BatchSpill {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self {
            file: SpillFile::buffered(directory, WRITE_BYTES),
            generator: IpcDataGenerator::default(),
            dictionaries: DictionaryTracker::new(false),
            options: IpcWriteOptions::default(),
        }
    }

    /// Appends a batch. Blocks.
    ///
    /// Memory: one temporary copy of the batch.
    pub(super) fn append(&mut self, batch: &RecordBatch) -> Result<SpilledBatch, ArrowError> {
        let encoded = self.generator.encode(
            batch,
            &mut self.dictionaries,
            &self.options,
            &mut IpcWriteContext::default(),
        );
        let (_no_dictionaries, message) = encoded?;

        let mut metadata = 0;
        let range = self.file.append_with(|file| {
            let (metadata_bytes, body_bytes) = write_message(file, message, &self.options)?;
            metadata = metadata_bytes;
            Ok::<_, ArrowError>(metadata_bytes + body_bytes)
        })?;
        Ok(SpilledBatch { range, metadata })
    }

    /// Bytes appended so far.
    pub(super) fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// Reads a batch back. Blocks.
    pub(super) fn read(
        &self,
        spilled: SpilledBatch,
        schema: &SchemaRef,
    ) -> Result<RecordBatch, ArrowError> {
        let SpilledBatch { range, metadata } = spilled;
        let mut bytes = MutableBuffer::from_len_zeroed(range.length);
        self.file.read_into(range, bytes.as_slice_mut())?;

        let block = Block::new(
            0,
            i32::try_from(metadata).unwrap_or(i32::MAX),
            i64::try_from(range.length - metadata).unwrap_or(i64::MAX),
        );
        let decoder = FileDecoder::new(SchemaRef::clone(schema), MetadataVersion::V5);
        let batch = decoder.read_record_batch(&block, &Buffer::from(bytes))?;
        batch.ok_or_else(|| ArrowError::IpcError("no batch in the spilled bytes".to_owned()))
    }
}

/// Distinguishes a disk error in `directory` from a bug. Spilling and encoding do no other I/O.
pub(super) fn classify_error(directory: &Path, error: EncodeError) -> Error {
    let source = match error {
        EncodeError::Arrow(ArrowError::IoError(_, source)) => source,
        EncodeError::Parquet(ParquetError::External(cause)) => match cause.downcast() {
            Ok(source) => *source,
            Err(other) => return Error::Encode(ParquetError::External(other).into()),
        },
        other => return Error::Encode(other),
    };
    let directory = directory.to_owned();
    Error::Spill { directory, source }
}
