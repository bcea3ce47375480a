//! Encodes a column of numbers, times or strings straight from Arrow's buffers.
//!
//! ```text
//! pieces ─► the parts of one page ─► levels, and plain values or dictionary indices ─► ChunkWriter ─► row group
//! ```
//! The `parquet` crate writes page headers, footer and page index. Its own column writer takes all other columns.

mod bounds;
mod chunk;
mod dictionary;
mod hybrid;
mod page_cache;
mod values;

use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, TimeUnit};
use parquet::arrow::arrow_writer::PageStore;
use parquet::basic::{Encoding, Type as PhysicalType};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnDescPtr;

use self::bounds::{Bounds, PageSummary};
use self::chunk::{ChunkWriter, EncodedChunk};
use self::dictionary::Dictionary;
use self::page_cache::PageCache;
use self::values::{ByteArray, Double, FlatType, Float, Int32, Int64};
use super::{EncodeError, Leaf, LeafSource, RowGroupCut};

/// Returns false if a column needs the library's writer.
pub(super) fn is_flat(leaf: &Leaf, column: &ColumnDescPtr, properties: &WriterProperties) -> bool {
    use TimeUnit::{Microsecond, Millisecond, Nanosecond};
    let is_stored_as_in_arrow = matches!(
        leaf.field.data_type(),
        DataType::Utf8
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
    /// The definition levels of the page, then its dictionary indices.
    numbers: Vec<u32>,
    page: Vec<u8>,
    cache: PageCache,
}

/// The chunk of one flat column. Its bytes are the same whether its rows come at once or in several calls.
pub(super) struct FlatColumn {
    chunk: ChunkWriter,
    write_page: fn(&mut Self, &[ArrayRef], &mut PageBuffers) -> Result<(), EncodeError>,
    page_limit: RowGroupCut,
    is_optional: bool,
    is_time: bool,
    dictionary: Dictionary,
    /// False once the dictionary is full.
    uses_dictionary: bool,
    /// The first rows of the source, which are in pages already.
    pub(super) encoded_rows: usize,
}

impl FlatColumn {
    /// Begins the chunk of a column that [`is_flat`]. Its pages wait in `pages`, because the dictionary precedes them.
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
                PhysicalType::BYTE_ARRAY
                | PhysicalType::BOOLEAN
                | PhysicalType::INT96
                | PhysicalType::FIXED_LEN_BYTE_ARRAY => Self::write::<ByteArray>,
            },
            page_limit: RowGroupCut::new(
                properties.data_page_row_count_limit(),
                properties.data_page_size_limit(),
            ),
            is_optional: column.max_def_level() > 0,
            is_time: matches!(leaf.field.data_type(), DataType::Timestamp(..)),
            dictionary: Dictionary::new(properties.dictionary_page_size_limit()),
            uses_dictionary: properties.dictionary_enabled(column.path()),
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

    /// Encodes the remaining rows.
    pub(super) fn finish(
        mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
    ) -> Result<EncodedChunk, EncodeError> {
        let last = self.write_full_pages(leaf, rows, buffers)?;
        if !last.is_empty() {
            (self.write_page)(&mut self, &last, buffers)?;
        }
        self.chunk.finish(self.dictionary.page())
    }

    /// The memory of its pages and its dictionary.
    pub(super) fn bytes(&self) -> usize {
        self.chunk.bytes() + self.dictionary.bytes()
    }

    fn write<T: FlatType>(
        &mut self,
        parts: &[ArrayRef],
        buffers: &mut PageBuffers,
    ) -> Result<(), EncodeError> {
        let mut summary = PageSummary {
            rows: parts.iter().map(|part| part.len()).sum(),
            nulls: parts.iter().map(|part| part.null_count()).sum(),
            ..PageSummary::default()
        };
        buffers.page.clear();
        match self.is_optional {
            true => buffers.write_levels(parts, &summary),
            false if summary.nulls > 0 => return Err(self.chunk.null_in_required_column()),
            false => {}
        }
        let PageBuffers {
            numbers,
            page,
            cache,
        } = buffers;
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
            page.reserve(
                summary.rows * T::WIDTH.unwrap_or(size_of::<u32>())
                    + summary.string_bytes.unwrap_or(0),
            );
            for part in parts {
                T::for_each_run(part, |value, count| {
                    bounds.add(value);
                    (0..count).for_each(|_| T::write_plain(value, page));
                });
            }
            Encoding::PLAIN
        };
        self.encoded_rows += summary.rows;
        self.chunk.add_page::<T>(
            page,
            encoding,
            &summary,
            &bounds,
            self.is_time.then_some(cache),
        )
    }
}

impl PageBuffers {
    fn write_levels(&mut self, parts: &[ArrayRef], summary: &PageSummary) {
        self.page.extend([0; 4]);
        if summary.nulls == 0 || summary.nulls == summary.rows {
            hybrid::repeat(
                u32::from(summary.nulls == 0),
                summary.rows,
                1,
                &mut self.page,
            );
        } else {
            self.numbers.clear();
            for part in parts {
                match part.nulls() {
                    Some(nulls) => self.numbers.extend(nulls.iter().map(u32::from)),
                    None => self.numbers.extend(std::iter::repeat_n(1, part.len())),
                }
            }
            hybrid::encode(&self.numbers, 1, &mut self.page);
        }
        let length = u32::try_from(self.page.len() - 4).unwrap_or(u32::MAX);
        self.page.splice(..4, length.to_le_bytes());
    }
}

#[cfg(test)]
mod tests;
