//! Reads and writes whole files of rows in a store.

#![expect(
    clippy::missing_errors_doc,
    reason = "internal to logferry; any call to the store can fail"
)]

mod bounds;
mod coordinates;
mod lines;
mod lookup;
mod output;
mod parquet_file;

use std::io::BufReader;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Fields, SchemaRef};
use futures::StreamExt as _;
use futures::stream::{BoxStream, try_unfold};
use loader_rows::decode::avro_file::AvroFileDecoder;
use loader_store::{Store, StorePath, ops};
use parquet::file::reader::ChunkReader as _;
use tokio::runtime::Handle;

pub use self::bounds::{RowGroupFilter, RowGroups, bounds_as};
pub use self::coordinates::{Coordinates, RowScope};
pub use self::lookup::{Lookup, SoughtValues};
pub use self::output::{FileEncoding, FileOutput, WrittenFile};
pub use self::parquet_file::ParquetFile;
use crate::cached_file::CachedFile;
use crate::manifest::FileFormat;
use crate::{Error, envelope};

/// The bytes that [`checksum_of`] reads at once.
const BLOCK_BYTES: u64 = 4 << 20;

/// The rows of a file. [`Error::Inconsistent`] means that it does not have its format.
pub type FileRows = BoxStream<'static, Result<RecordBatch, Error>>;

/// Chooses the positions of the columns to read.
pub type Projection<'a> = &'a (dyn Fn(&Fields) -> Vec<usize> + Sync);

/// A file in a store.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StoredFile {
    /// The store.
    pub store: Arc<dyn Store>,
    /// The file.
    pub path: StorePath,
    /// Its length.
    pub bytes: u64,
}

impl StoredFile {
    /// Names a file.
    #[must_use]
    pub const fn new(store: Arc<dyn Store>, path: StorePath, bytes: u64) -> Self {
        Self { store, path, bytes }
    }

    /// Returns the error for a file that does not have its format.
    pub fn invalid(&self, cause: impl std::fmt::Display) -> Error {
        Error::Inconsistent {
            path: self.path.clone(),
            problem: format!("cannot be read: {cause}"),
        }
    }

    /// Reads a file that was written with these columns. An Avro file gives all of them, whatever the projection.
    pub async fn rows(
        self,
        format: FileFormat,
        schema: SchemaRef,
        projection: Option<Projection<'_>>,
    ) -> Result<FileRows, Error> {
        match format {
            FileFormat::Parquet => {
                ParquetFile::open(self)
                    .await?
                    .rows(Some(schema), projection, None)
            }
            FileFormat::Avro => Ok(self.avro_rows(schema)),
        }
    }

    fn avro_rows(self, schema: SchemaRef) -> FileRows {
        let blocks = CachedFile::new(
            Arc::clone(&self.store),
            self.path.clone(),
            self.bytes,
            Handle::current(),
        );
        let batches = try_unfold(None, move |decoder: Option<AvroFileDecoder<_>>| {
            let (file, blocks, schema) = (self.clone(), blocks.clone(), Arc::clone(&schema));
            async move {
                let source = blocks.clone();
                let read = tokio::task::spawn_blocking(move || {
                    let open =
                        || AvroFileDecoder::open(BufReader::new(source.get_read(0)?), schema);
                    let mut decoder = decoder.map_or_else(open, Ok)?;
                    decoder
                        .next_block()
                        .map(|batch| batch.map(|batch| (batch, Some(decoder))))
                });
                let read = read.await.unwrap_or_else(|panicked| Err(panicked.into()));
                read.map_err(|fault| {
                    blocks
                        .failure()
                        .map_or_else(|| file.invalid(fault), Error::from)
                })
            }
        });
        batches.boxed()
    }
}

/// Computes the checksum of a file, as a manifest has it.
pub async fn checksum_of(store: &dyn Store, path: &StorePath) -> Result<String, Error> {
    let (mut crc, mut start) = (0, 0);
    loop {
        let block =
            ops::with_retries(store, || store.read_range(path, start..start + BLOCK_BYTES)).await?;
        crc = crc32c::crc32c_append(crc, &block);
        if (block.len() as u64) < BLOCK_BYTES {
            return Ok(envelope::format_checksum(crc));
        }
        start += BLOCK_BYTES;
    }
}
