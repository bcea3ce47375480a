//! Encodes a leaf of numbers, times, booleans or strings straight from Arrow's buffers.
//!
//! ```text
//! pieces ─► the parts of one page ─► levels, and plain values or dictionary indices ─► ChunkWriter ─► row group
//! ```
//! The `parquet` crate writes page headers, footer and page index. Its own column writer takes all other columns.

mod bounds;
mod chunk;
mod compressor;
mod dictionary;
mod hybrid;
mod levels;
mod values;

use std::sync::Arc;

use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, FieldRef, TimeUnit};
use parquet::arrow::arrow_writer::PageStore;
use parquet::basic::{Encoding, Type as PhysicalType};
use parquet::bloom_filter::Sbbf;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnDescPtr;

use self::bounds::{Bounds, PageSummary};
use self::chunk::{ChunkWriter, EncodedChunk};
use self::compressor::PageCompressor;
use self::dictionary::Dictionary;
use self::levels::{PageLevels, inner_field};
use self::values::{Boolean, ByteArray, Double, Float, Int32, Int64, ValueType};
use super::{EncodeError, Leaf, LeafSource, RowGroupCut};

/// Returns false if a column needs the library's writer.
pub(super) fn is_direct(
    leaf: &Leaf,
    column: &ColumnDescPtr,
    properties: &WriterProperties,
) -> bool {
    use TimeUnit::{Microsecond, Millisecond, Nanosecond};
    let innermost = std::iter::successors(Some(&*leaf.field), |field| inner_field(field)).last();
    let is_stored_as_in_arrow = matches!(
        innermost.unwrap_or(&leaf.field).data_type(),
        DataType::Boolean
            | DataType::Utf8
            | DataType::Binary
            | DataType::Int32
            | DataType::Int64
            | DataType::Float32
            | DataType::Float64
            | DataType::Date32
            | DataType::Time32(Millisecond)
            | DataType::Time64(Microsecond)
            | DataType::Timestamp(Millisecond | Microsecond | Nanosecond, _)
    );
    cfg!(target_endian = "little")
        && is_stored_as_in_arrow
        && column.physical_type() != PhysicalType::INT96
        && properties.encoding(column.path()).is_none()
        && properties.statistics_enabled(column.path()) == EnabledStatistics::Page
}

/// The buffers that the columns of a file use in turn.
#[derive(Default)]
pub(super) struct PageBuffers {
    levels: PageLevels,
    /// The dictionary indices of the page.
    numbers: Vec<u32>,
    page: Vec<u8>,
    compressor: PageCompressor,
}

/// The chunk of one leaf. Its bytes are the same whether its rows come at once or in several calls.
pub(super) struct DirectColumn {
    chunk: ChunkWriter,
    write_page: fn(&mut Self, &[ArrayRef], &mut PageBuffers) -> Result<(), EncodeError>,
    page_limit: RowGroupCut,
    field: FieldRef,
    dictionary: Dictionary,
    /// False once the dictionary is full.
    uses_dictionary: bool,
    /// With its probability of a false positive.
    bloom_filter: Option<(Sbbf, f64)>,
    /// The first rows of the source, which are in pages already.
    pub(super) encoded_rows: usize,
}

impl DirectColumn {
    /// Begins the chunk of a column that [`is_direct`]. Its pages wait in `pages`, because the dictionary precedes them.
    pub(super) fn new(
        leaf: &Leaf,
        column: &ColumnDescPtr,
        properties: &WriterProperties,
        pages: Box<dyn PageStore>,
    ) -> Self {
        Self {
            chunk: ChunkWriter::new(column, properties.compression(column.path()), pages),
            write_page: match column.physical_type() {
                PhysicalType::INT32 => Self::write::<Int32>,
                PhysicalType::INT64 => Self::write::<Int64>,
                PhysicalType::FLOAT => Self::write::<Float>,
                PhysicalType::DOUBLE => Self::write::<Double>,
                PhysicalType::BOOLEAN => Self::write::<Boolean>,
                PhysicalType::BYTE_ARRAY
                | PhysicalType::INT96
                | PhysicalType::FIXED_LEN_BYTE_ARRAY => Self::write::<ByteArray>,
            },
            page_limit: RowGroupCut::new(
                properties.data_page_row_count_limit(),
                properties.data_page_size_limit(),
            ),
            field: Arc::clone(&leaf.field),
            dictionary: Dictionary::new(properties.dictionary_page_size_limit()),
            uses_dictionary: properties.dictionary_enabled(column.path())
                && column.physical_type() != PhysicalType::BOOLEAN,
            bloom_filter: properties
                .bloom_filter_properties(column.path())
                .and_then(|wanted| {
                    Some((
                        Sbbf::new_with_ndv_fpp(wanted.ndv(), wanted.fpp()).ok()?,
                        wanted.fpp(),
                    ))
                }),
            encoded_rows: 0,
        }
    }

    /// Encodes the pages that no further row can change, and returns the values after them.
    pub(super) fn write_full_pages(
        &mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
    ) -> Result<Vec<ArrayRef>, EncodeError> {
        leaf.in_parts(rows, self.encoded_rows, self.page_limit.clone(), |parts| {
            (self.write_page)(self, &parts, buffers)
        })
    }

    /// Encodes all rows, although their last page may not be full.
    pub(super) fn write_all_pages(
        &mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
    ) -> Result<(), EncodeError> {
        let last = self.write_full_pages(leaf, rows, buffers)?;
        if !last.is_empty() {
            (self.write_page)(self, &last, buffers)?;
        }
        Ok(())
    }

    /// Encodes the remaining rows, and ends the chunk.
    pub(super) fn finish(
        mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
    ) -> Result<EncodedChunk, EncodeError> {
        self.write_all_pages(leaf, rows, buffers)?;
        let (bytes, mut chunk) = self
            .chunk
            .finish(self.dictionary.page(), &mut buffers.compressor)?;
        chunk.bloom_filter = self.bloom_filter.map(|(mut filter, fpp)| {
            filter.fold_to_target_fpp(fpp);
            filter
        });
        Ok((bytes, chunk))
    }

    /// The memory of its pages, its dictionary and its bloom filter.
    pub(super) fn bytes(&self) -> usize {
        const BLOCK_BYTES: usize = 32;
        let blocks = self
            .bloom_filter
            .as_ref()
            .map_or(0, |(filter, _)| filter.num_blocks());
        self.chunk.bytes() + self.dictionary.bytes() + blocks * BLOCK_BYTES
    }

    /// The size of its pages and its dictionary, which depends only on the rows.
    pub(super) fn encoded_bytes(&self) -> usize {
        self.chunk.bytes() + self.dictionary.used_bytes()
    }

    /// Fills the levels of a page, and returns its counts and its values.
    fn split(
        &self,
        parts: &[ArrayRef],
        levels: &mut PageLevels,
    ) -> Result<(PageSummary, Vec<ArrayRef>), EncodeError> {
        levels.repetition.reset(self.chunk.column.max_rep_level());
        levels.definition.reset(self.chunk.column.max_def_level());
        let values = parts
            .iter()
            .map(|part| levels.add(&self.field, part).map(values::with_whole_bytes));
        let values: Vec<_> = values.collect::<Result<_, _>>()?;
        let present: usize = values
            .iter()
            .map(|part| part.len() - part.null_count())
            .sum();
        if present != levels.definition.at_max() {
            return Err(self.chunk.null_in_required_column());
        }
        let summary = PageSummary {
            rows: parts.iter().map(|part| part.len()).sum(),
            entries: levels.definition.len(),
            nulls: levels.definition.len() - present,
            string_bytes: None,
            histograms: [levels.repetition.histogram(), levels.definition.histogram()],
        };
        Ok((summary, values))
    }

    fn write<T: ValueType>(
        &mut self,
        parts: &[ArrayRef],
        buffers: &mut PageBuffers,
    ) -> Result<(), EncodeError> {
        let PageBuffers {
            levels,
            numbers,
            page,
            compressor,
        } = buffers;
        let (mut summary, values) = self.split(parts, levels)?;
        let parts = values.as_slice();
        if let Some((filter, _)) = &mut self.bloom_filter {
            for part in parts {
                T::for_each_run(part, |value, _| filter.insert(value));
            }
        }
        page.clear();
        levels.repetition.write(page);
        levels.definition.write(page);
        let mut bounds = Bounds::<T>::default();
        summary.string_bytes = parts.iter().map(T::string_bytes).sum();
        self.uses_dictionary =
            self.uses_dictionary && self.dictionary.index_page(parts, numbers, &mut bounds);
        let encoding = if self.uses_dictionary {
            let width = self.dictionary.bit_width();
            page.push(width);
            hybrid::encode(numbers, width, page);
            Encoding::RLE_DICTIONARY
        } else {
            let start = page.len();
            page.reserve(
                (summary.entries - summary.nulls) * T::WIDTH.unwrap_or(size_of::<u32>())
                    + summary.string_bytes.unwrap_or(0),
            );
            for part in parts {
                T::for_each_run(part, |value, count| {
                    bounds.add(value);
                    (0..count).for_each(|_| T::write_plain(value, page));
                });
            }
            T::finish_plain(page, start);
            Encoding::PLAIN
        };
        self.encoded_rows += summary.rows;
        self.chunk
            .add_page::<T>(page, encoding, &summary, &bounds, compressor)
    }
}

#[cfg(test)]
mod tests;
