//! Writes one file of rows, a row group at a time.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use loader_rows::encode::avro::{AvroEncoder, AvroSettings};
use loader_rows::encode::parquet::{EncodedGroup, ParquetEncoder, ParquetSettings};
use loader_rows::encode::{EncodeError, RowGroupCut};
use loader_store::{FileWriter, Store, StorePath};
use parquet::arrow::arrow_writer::{InMemoryPageStoreFactory, PageStoreFactory};
use uuid::Uuid;

use crate::{Error, envelope};

/// The format of a new file.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum FileEncoding<'a> {
    /// Parquet.
    Parquet(&'a ParquetSettings),
    /// An Avro container file.
    Avro(AvroSettings),
}

/// A closed file.
#[derive(Debug)]
#[non_exhaustive]
pub struct WrittenFile {
    /// Its rows.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    /// Its checksum, as a manifest has it.
    pub checksum: String,
}

enum Encoder {
    /// With the rows of the open row group.
    Parquet(Box<ParquetEncoder>, RowGroupCut, Vec<RecordBatch>),
    Avro(AvroEncoder),
}

/// A file that is being written. Dropping it leaves a partial file.
pub struct FileOutput {
    path: StorePath,
    writer: Box<dyn FileWriter>,
    encoder: Encoder,
    crc: u32,
    written_bytes: u64,
}

impl std::fmt::Debug for FileOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.writer.fmt(f)
    }
}

fn failed(source: EncodeError) -> Error {
    Error::Internal {
        what: "cannot encode rows".to_owned(),
        source: Some(Box::new(source)),
    }
}

impl FileOutput {
    /// Creates a file in an existing directory.
    pub async fn create(
        store: &dyn Store,
        path: &StorePath,
        schema: &SchemaRef,
        encoding: FileEncoding<'_>,
    ) -> Result<Self, Error> {
        let encoder = match encoding {
            FileEncoding::Parquet(settings) => {
                let encoder =
                    ParquetEncoder::in_memory(Arc::clone(schema), settings).map_err(failed)?;
                Encoder::Parquet(Box::new(encoder), settings.row_group_cut(), Vec::new())
            }
            FileEncoding::Avro(settings) => Encoder::Avro(AvroEncoder::with_settings(
                schema,
                settings,
                Uuid::new_v4().into_bytes(),
            )),
        };
        Ok(Self {
            path: path.clone(),
            writer: store.create(path).await?,
            encoder,
            crc: 0,
            written_bytes: 0,
        })
    }

    /// Appends rows.
    pub async fn write(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let mut bytes = Vec::new();
        match &mut self.encoder {
            Encoder::Parquet(encoder, cut, open) => {
                for piece in cut.split(rows, 0..rows.num_rows()) {
                    if piece.starts_group && !open.is_empty() {
                        let full = std::mem::take(open);
                        let pages: Arc<dyn PageStoreFactory> = Arc::new(InMemoryPageStoreFactory);
                        if !encoder
                            .extend_group(&mut &full[..], &pages)
                            .map_err(failed)?
                        {
                            bytes.push(encoder.write_batches(&full).map_err(failed)?);
                        }
                    }
                    open.push(rows.slice(piece.rows.start, piece.rows.len()));
                }
            }
            Encoder::Avro(encoder) => encoder
                .write(rows, bytes.push_mut(Vec::new()))
                .map_err(failed)?,
        }
        self.append(bytes).await
    }

    /// Ends the open row group of a Parquet file, and appends one of another file that has the same columns.
    pub async fn copy_group(&mut self, group: &EncodedGroup<'_>) -> Result<(), Error> {
        let Encoder::Parquet(encoder, _, open) = &mut self.encoder else {
            return Err(Error::Internal {
                what: "cannot copy a row group into an Avro file".to_owned(),
                source: None,
            });
        };

        let mut bytes = Vec::new();
        if !open.is_empty() {
            bytes.push(
                encoder
                    .write_batches(&std::mem::take(open))
                    .map_err(failed)?,
            );
        }
        bytes.push(encoder.copy_group(group).map_err(failed)?);
        self.append(bytes).await
    }

    async fn append(&mut self, bytes: Vec<Vec<u8>>) -> Result<(), Error> {
        for part in bytes.into_iter().filter(|part| !part.is_empty()) {
            self.crc = crc32c::crc32c_append(self.crc, &part);
            self.written_bytes += part.len() as u64;
            self.writer.write(part.into()).await?;
        }
        Ok(())
    }

    /// The path under which it was created.
    #[must_use]
    pub const fn path(&self) -> &StorePath {
        &self.path
    }

    /// The length of the finished row groups.
    #[must_use]
    pub const fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Ends the file, and makes it durable.
    pub async fn close(self) -> Result<WrittenFile, Error> {
        self.close_with(&mut |_, _| {}).await
    }

    /// Like [`Self::close`], but first calls `last` with the writer and the checksum.
    ///
    /// # Errors
    /// Encoding or the store fails.
    pub async fn close_with(
        mut self,
        last: &mut (dyn FnMut(&mut dyn FileWriter, &str) + Send),
    ) -> Result<WrittenFile, Error> {
        let mut tail = Vec::new();
        let rows = match self.encoder {
            Encoder::Parquet(mut encoder, _, open) => {
                if !open.is_empty() {
                    tail = encoder.write_batches(&open).map_err(failed)?;
                }
                let (mut footer, rows) = encoder.finish().map_err(failed)?;
                tail.append(&mut footer);
                rows
            }
            Encoder::Avro(mut encoder) => {
                encoder.flush(&mut tail).map_err(failed)?;
                encoder.rows()
            }
        };
        let checksum = envelope::format_checksum(crc32c::crc32c_append(self.crc, &tail));
        self.writer.write(tail.into()).await?;
        last(&mut *self.writer, &checksum);
        Ok(WrittenFile {
            rows,
            bytes: self.writer.close().await?,
            checksum,
        })
    }
}
