//! Collects the pages of a column chunk, and describes the chunk for the footer.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

use broker_common::sync::Mutex;
use bytes::{Buf as _, Bytes};
use parquet::arrow::arrow_writer::{PageKey, PageStore};
use parquet::basic::{Compression, Encoding, EncodingMask, LogicalType, PageType};
use parquet::column::page::{CompressedPage, Page, PageWriter as _};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ColumnChunkMetaData, OffsetIndexBuilder, PageEncodingStats};
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

use super::bounds::{Bounds, ChunkStatistics, PageSummary, signed};
use super::compressor::PageCompressor;
use super::values::ValueType;
use crate::encode::EncodeError;

/// The bytes of a chunk, and its description.
pub(in crate::encode) type EncodedChunk = (ChunkBytes, ColumnCloseResult);

pub(super) struct ChunkWriter {
    pub(super) column: ColumnDescPtr,
    compression: Compression,
    pages: StoredPages,
    statistics: ChunkStatistics,
    offsets: OffsetIndexBuilder,
    encodings: Vec<PageEncodingStats>,
    bytes: usize,
    uncompressed_bytes: usize,
}

impl ChunkWriter {
    pub(super) fn new(
        column: &ColumnDescPtr,
        compression: Compression,
        store: Box<dyn PageStore>,
    ) -> Self {
        Self {
            column: Arc::clone(column),
            compression,
            pages: StoredPages {
                current: Bytes::new(),
                later: VecDeque::new(),
                store: Mutex::new(store),
            },
            statistics: ChunkStatistics::new(Arc::clone(column)),
            offsets: OffsetIndexBuilder::new(),
            encodings: Vec::new(),
            bytes: 0,
            uncompressed_bytes: 0,
        }
    }

    /// The bytes of the pages so far.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn null_in_required_column(&self) -> EncodeError {
        let name = self.column.name();
        ParquetError::General(format!("the required column `{name}` has a null")).into()
    }

    pub(super) fn add_page<T: ValueType>(
        &mut self,
        body: &[u8],
        encoding: Encoding,
        summary: &PageSummary,
        bounds: &Bounds<'_, T>,
        compressor: &mut PageCompressor,
    ) -> Result<(), EncodeError> {
        let (offset, num_values) = (self.bytes, narrow(summary.entries)?);
        let page = self.serialize(body, compressor, |buf| Page::DataPage {
            buf,
            num_values,
            encoding,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        })?;
        self.statistics.add_page(summary, bounds);
        self.offsets.append_row_count(signed(summary.rows));
        self.offsets
            .append_offset_and_size(signed(offset), narrow(page.len())?);
        self.offsets
            .append_unencoded_byte_array_data_bytes(summary.string_bytes.map(signed));
        let key = self.pages.store.lock().put(page)?;
        self.pages.later.push_back(key);
        Ok(())
    }

    /// Compresses a page and puts its header before it.
    fn serialize(
        &mut self,
        body: &[u8],
        compressor: &mut PageCompressor,
        page: impl FnOnce(Bytes) -> Page,
    ) -> Result<Bytes> {
        let is_time = matches!(
            self.column.logical_type_ref(),
            Some(LogicalType::Timestamp { .. })
        );
        let page = page(compressor.compressed(self.compression, body, is_time)?);
        self.count(page.page_type(), page.encoding());
        let mut bytes = TrackedWrite::new(Vec::with_capacity(page.buffer().len() + 32));
        let written = SerializedPageWriter::new(&mut bytes)
            .write_page(CompressedPage::new(page, body.len()))?;
        self.bytes += written.compressed_size;
        self.uncompressed_bytes += written.uncompressed_size;
        Ok(bytes.into_inner()?.into())
    }

    fn count(&mut self, page_type: PageType, encoding: Encoding) {
        match self.encodings.last_mut() {
            Some(last) if (last.page_type, last.encoding) == (page_type, encoding) => {
                last.count += 1;
            }
            _ => self.encodings.push(PageEncodingStats {
                page_type,
                encoding,
                count: 1,
            }),
        }
    }

    /// Ends the chunk. `dictionary` is a page's body and the number of its values.
    pub(super) fn finish(
        mut self,
        dictionary: Option<(&[u8], u32)>,
        compressor: &mut PageCompressor,
    ) -> Result<EncodedChunk, EncodeError> {
        if let Some((body, num_values)) = dictionary {
            self.pages.current = self.serialize(body, compressor, |buf| Page::DictionaryPage {
                buf,
                num_values,
                encoding: Encoding::PLAIN,
                is_sorted: false,
            })?;
            self.encodings.rotate_right(1);
        }
        let encodings = self.encodings.iter().map(|pages| &pages.encoding);
        let encodings = EncodingMask::new_from_encodings(encodings.chain([&Encoding::RLE]));
        let metadata = ColumnChunkMetaData::builder(self.column)
            .set_compression(self.compression)
            .set_encodings_mask(encodings)
            .set_page_encoding_stats(self.encodings)
            .set_total_compressed_size(signed(self.bytes))
            .set_total_uncompressed_size(signed(self.uncompressed_bytes));
        let rows_written = self.statistics.rows() as u64;
        let (metadata, column_index) = self.statistics.finish(metadata)?;
        let result = ColumnCloseResult {
            bytes_written: self.bytes as u64,
            rows_written,
            metadata: metadata.build()?,
            bloom_filter: None,
            column_index,
            offset_index: Some(self.offsets.build()),
        };
        let result = result.update_dictionary_location(self.pages.current.len())?;
        let pages = Mutex::new(Some(self.pages));
        Ok((ChunkBytes(result.bytes_written, pages), result))
    }
}

fn narrow<N: TryFrom<usize>>(size: usize) -> Result<N> {
    N::try_from(size).map_err(|_| ParquetError::General(format!("a page is too large: {size}")))
}

/// The pages of a chunk in file order.
pub(in crate::encode) struct StoredPages {
    current: Bytes,
    later: VecDeque<PageKey>,
    /// The lock only keeps an encoder `Sync`.
    store: Mutex<Box<dyn PageStore>>,
}

impl Read for StoredPages {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty()
            && let Some(key) = self.later.pop_front()
        {
            self.current = self.store.lock().take(key)?;
        }
        (&mut self.current).reader().read(out)
    }
}

/// The length and the pages of a chunk, which can be read once from their start.
pub(in crate::encode) struct ChunkBytes(u64, Mutex<Option<StoredPages>>);

impl Length for ChunkBytes {
    fn len(&self) -> u64 {
        self.0
    }
}

impl ChunkReader for ChunkBytes {
    type T = StoredPages;

    fn get_read(&self, start: u64) -> Result<StoredPages> {
        let pages = self.1.lock().take().filter(|_| start == 0);
        pages.ok_or_else(|| ParquetError::NYI("reading a chunk out of order".to_owned()))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        let mut bytes = vec![0; length];
        self.get_read(start)?.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}
