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

use std::io::Write;

use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, TimeUnit};
use parquet::arrow::arrow_writer::PageStore;
use parquet::basic::{Encoding, Type as PhysicalType};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedRowGroupWriter;
use parquet::schema::types::ColumnDescPtr;

use self::bounds::{Bounds, PageSummary};
use self::chunk::ChunkWriter;
use self::dictionary::Dictionary;
pub(super) use self::page_cache::PageCache;
use self::values::{ByteArray, Double, FlatType, Float, Int32, Int64};
use super::{EncodeError, Leaf, LeafSource, RowGroupCut};

/// A column that this module encodes.
pub(super) struct FlatColumn<'a> {
    leaf: &'a Leaf,
    column: &'a ColumnDescPtr,
    properties: &'a WriterProperties,
}

impl<'a> FlatColumn<'a> {
    /// Returns `None` if the column needs the library's writer.
    pub(super) fn new(
        leaf: &'a Leaf,
        column: &'a ColumnDescPtr,
        properties: &'a WriterProperties,
    ) -> Option<Self> {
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
        let is_flat = cfg!(target_endian = "little")
            && is_stored_as_in_arrow
            && column.physical_type() != PhysicalType::INT96
            && properties.encoding(column.path()).is_none()
            && properties.statistics_enabled(column.path()) == EnabledStatistics::Page;
        is_flat.then_some(Self {
            leaf,
            column,
            properties,
        })
    }

    /// Appends the column's chunk to a row group. Its pages wait in `pages`, because the dictionary precedes them.
    pub(super) fn write<W: Write + Send>(
        &self,
        rows: &mut dyn LeafSource,
        pages: Box<dyn PageStore>,
        cache: &mut PageCache,
        group: &mut SerializedRowGroupWriter<'_, W>,
    ) -> Result<(), EncodeError> {
        let (reader, result) = self.encode(rows, pages, cache)?;
        Ok(group.append_column(&reader, result)?)
    }

    fn encode(
        &self,
        rows: &mut dyn LeafSource,
        pages: Box<dyn PageStore>,
        cache: &mut PageCache,
    ) -> Result<chunk::EncodedChunk, EncodeError> {
        let (properties, path) = (self.properties, self.column.path());
        let write_page = match self.column.physical_type() {
            PhysicalType::INT32 => PageEncoder::write::<Int32>,
            PhysicalType::INT64 => PageEncoder::write::<Int64>,
            PhysicalType::FLOAT => PageEncoder::write::<Float>,
            PhysicalType::DOUBLE => PageEncoder::write::<Double>,
            PhysicalType::BYTE_ARRAY
            | PhysicalType::BOOLEAN
            | PhysicalType::INT96
            | PhysicalType::FIXED_LEN_BYTE_ARRAY => PageEncoder::write::<ByteArray>,
        };
        let cache = matches!(self.leaf.field.data_type(), DataType::Timestamp(..)).then_some(cache);
        let mut encoder = PageEncoder {
            chunk: ChunkWriter::new(self.column, properties.compression(path), pages, cache),
            is_optional: self.column.max_def_level() > 0,
            dictionary: Dictionary::new(properties.dictionary_page_size_limit()),
            uses_dictionary: properties.dictionary_enabled(path),
            numbers: Vec::new(),
            page: Vec::new(),
        };
        let cut = RowGroupCut::new(
            properties.data_page_row_count_limit(),
            properties.data_page_size_limit(),
        );
        self.leaf
            .in_parts(rows, cut, |parts| write_page(&mut encoder, &parts))?;
        encoder.chunk.finish(encoder.dictionary.page())
    }
}

/// Turns the parts of each page into its bytes.
struct PageEncoder<'a> {
    chunk: ChunkWriter<'a>,
    is_optional: bool,
    dictionary: Dictionary,
    /// False once the dictionary is full.
    uses_dictionary: bool,
    /// The definition levels of the page, then its dictionary indices.
    numbers: Vec<u32>,
    page: Vec<u8>,
}

impl PageEncoder<'_> {
    fn write<T: FlatType>(&mut self, parts: &[ArrayRef]) -> Result<(), EncodeError> {
        let mut summary = PageSummary {
            rows: parts.iter().map(|part| part.len()).sum(),
            nulls: parts.iter().map(|part| part.null_count()).sum(),
            ..PageSummary::default()
        };
        self.page.clear();
        match self.is_optional {
            true => self.write_levels(parts, &summary),
            false if summary.nulls > 0 => return Err(self.chunk.null_in_required_column()),
            false => {}
        }
        let mut bounds = Bounds::<T>::default();
        self.uses_dictionary = self.uses_dictionary
            && self
                .dictionary
                .index_page(parts, &mut self.numbers, &mut bounds);
        let encoding = if self.uses_dictionary {
            let width = self.dictionary.bit_width();
            self.page.push(width);
            hybrid::encode(&self.numbers, width, &mut self.page);
            Encoding::RLE_DICTIONARY
        } else {
            for part in parts {
                T::for_each_run(part, |value, count| {
                    bounds.add(value);
                    (0..count).for_each(|_| T::write_plain(value, &mut self.page));
                });
            }
            Encoding::PLAIN
        };
        summary.string_bytes = parts.iter().map(T::string_bytes).sum();
        self.chunk
            .add_page::<T>(&self.page, encoding, &summary, &bounds)
    }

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
