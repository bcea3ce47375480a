//! Takes a row group of another file over without decoding it.

use std::io::Write;

use bytes::{Buf as _, Bytes};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::reader::{ChunkReader, Length};

use super::{CREATED_BY, ParquetEncoder};
use crate::encode::EncodeError;

/// One row group of a file.
#[derive(Debug)]
#[doc(hidden)]
pub struct EncodedGroup<'a> {
    /// The file's footer, with its page indexes.
    pub footer: &'a ParquetMetaData,
    /// The position of the group in it.
    pub number: usize,
    /// The position of `bytes` in the file.
    pub start: u64,
    /// The bytes of all its columns.
    pub bytes: Bytes,
}

impl EncodedGroup<'_> {
    /// Returns true if a copy would have the types of a new row group, and would lose no bloom filter.
    #[must_use]
    pub fn can_be_copied(footer: &ParquetMetaData) -> bool {
        let mut chunks = footer.row_groups().iter().flat_map(|group| group.columns());
        footer.file_metadata().created_by() == Some(CREATED_BY)
            && chunks.all(|chunk| chunk.bloom_filter_offset().is_none())
    }
}

impl Length for EncodedGroup<'_> {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for EncodedGroup<'_> {
    type T = bytes::buf::Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        let length = usize::try_from(self.len().saturating_sub(start))?;
        Ok(self.get_bytes(start, length)?.reader())
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let inside = start
            .checked_sub(self.start)
            .ok_or_else(|| ParquetError::EOF("a column lies before its row group".to_owned()))?;
        self.bytes.get_bytes(inside, length)
    }
}

impl<W: Write + Send + Default> ParquetEncoder<W> {
    /// Appends a row group of a file that has this one's columns. No row group may be open. The rows that are encoded first decide
    /// the encodings of the whole file, so copies belong at its end.
    ///
    /// # Errors
    /// The columns differ, or the bytes do not fit the footer.
    #[doc(hidden)]
    pub fn copy_group(&mut self, source: &EncodedGroup<'_>) -> Result<W, EncodeError> {
        let footer = source.footer;
        let column_indexes = footer
            .column_index()
            .and_then(|groups| groups.get(source.number));
        let offset_indexes = footer
            .offset_index()
            .and_then(|groups| groups.get(source.number));
        let stored = footer.row_group(source.number);

        let mut no_rows: &[arrow_array::RecordBatch] = &[];
        let mut file = self.take_file(&mut no_rows, &[])?;
        let mut group = file.next_row_group()?;
        for (position, chunk) in stored.columns().iter().enumerate() {
            let column_index = column_indexes.and_then(|indexes| indexes.get(position));
            let closed = ColumnCloseResult {
                bytes_written: chunk.compressed_size().unsigned_abs(),
                rows_written: stored.num_rows().unsigned_abs(),
                metadata: chunk.clone(),
                bloom_filter: None,
                column_index: column_index
                    .filter(|index| !matches!(index, ColumnIndexMetaData::NONE))
                    .cloned(),
                offset_index: offset_indexes
                    .and_then(|indexes| indexes.get(position))
                    .cloned(),
            };
            group.append_column(source, closed)?;
        }

        self.rows += group.close()?.num_rows().unsigned_abs();
        Ok(std::mem::take(self.file.insert(file).inner_mut()))
    }
}
