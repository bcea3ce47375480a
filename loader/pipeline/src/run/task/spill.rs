//! Rows spilled to local disk, as consecutive Arrow IPC messages in one file.
//!
//! The file is unnamed, so it disappears however the process ends.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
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

/// The size of the write buffer.
const WRITE_BYTES: usize = 256 << 10;

/// The spill file of one attempt.
pub(super) struct SpillFile {
    directory: PathBuf,
    /// Opened when first needed.
    file: Option<BufWriter<File>>,
    written: u64,
    generator: IpcDataGenerator,
    dictionaries: DictionaryTracker,
    options: IpcWriteOptions,
}

/// The position of a batch in the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpilledBatch {
    offset: u64,
    metadata: usize,
    body: usize,
}

impl SpilledBatch {
    /// Memory of the batch once it is read back. An array takes about four times its entry in the metadata.
    pub(super) const fn bytes_in_memory(self) -> usize {
        5 * self.metadata + self.body
    }
}

impl SpillFile {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            file: None,
            written: 0,
            generator: IpcDataGenerator::default(),
            dictionaries: DictionaryTracker::new(false),
            options: IpcWriteOptions::default(),
        }
    }

    /// Appends a batch. Blocks.
    ///
    /// Memory: one temporary copy of the batch.
    pub(super) fn append(&mut self, batch: &RecordBatch) -> Result<SpilledBatch, ArrowError> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => {
                let file = tempfile::tempfile_in(&self.directory);
                BufWriter::with_capacity(WRITE_BYTES, file?)
            }
        };
        let encoded = self.generator.encode(
            batch,
            &mut self.dictionaries,
            &self.options,
            &mut IpcWriteContext::default(),
        );
        let (_no_dictionaries, message) = encoded?;
        let written = write_message(&mut file, message, &self.options);
        let (metadata, body) = written?;
        self.file = Some(file);
        let offset = self.written;
        self.written += u64::try_from(metadata + body).unwrap_or(0);
        Ok(SpilledBatch {
            offset,
            metadata,
            body,
        })
    }

    /// Bytes appended so far.
    pub(super) const fn bytes(&self) -> u64 {
        self.written
    }

    /// Reads a batch back. Blocks.
    pub(super) fn read(
        &mut self,
        spilled: SpilledBatch,
        schema: &SchemaRef,
    ) -> Result<RecordBatch, ArrowError> {
        let SpilledBatch {
            offset,
            metadata,
            body,
        } = spilled;
        let mut bytes = MutableBuffer::from_len_zeroed(metadata + body);
        if let Some(file) = &mut self.file {
            file.flush()?;
            file.get_ref().read_exact_at(bytes.as_slice_mut(), offset)?;
        }
        let block = Block::new(
            0,
            i32::try_from(metadata).unwrap_or(i32::MAX),
            i64::try_from(body).unwrap_or(i64::MAX),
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
