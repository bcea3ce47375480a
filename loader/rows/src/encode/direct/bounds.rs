//! The statistics of a column chunk and of its pages. A chunk with NaN gets no bounds; `encode::nan` says why.

use std::marker::PhantomData;

use parquet::basic::{BoundaryOrder, LogicalType, Type as PhysicalType};
use parquet::data_type::ByteArray;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaDataBuilder, ColumnIndexBuilder, LevelHistogram};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::statistics::{Statistics, ValueStatistics};
use parquet::schema::types::ColumnDescPtr;

use super::values::{ValueType, fixed};

/// The most bytes of a string that a bound keeps.
const MAX_BOUND_BYTES: usize = 64;
/// The most bytes of a string that are copied to compare pages.
const MAX_COMPARED_BYTES: usize = 4 << 10;

/// The least and the greatest value of a page.
pub(super) struct Bounds<'a, T> {
    extremes: Option<(&'a [u8], &'a [u8])>,
    has_nan: bool,
    order: PhantomData<T>,
}

impl<T> Default for Bounds<'_, T> {
    fn default() -> Self {
        Self {
            extremes: None,
            has_nan: false,
            order: PhantomData,
        }
    }
}

impl<'a, T: ValueType> Bounds<'a, T> {
    #[inline]
    pub(super) fn add(&mut self, value: &'a [u8]) {
        match &mut self.extremes {
            _ if T::is_nan(value) => self.has_nan = true,
            Some((_, max)) if T::is_less(max, value) => *max = value,
            Some((min, _)) if T::is_less(value, min) => *min = value,
            Some(_) => {}
            None => self.extremes = Some((value, value)),
        }
    }
}

/// The counts of a page or of a chunk.
#[derive(Default)]
pub(super) struct PageSummary {
    pub(super) rows: usize,
    /// The values and the nulls. An empty list counts as a null.
    pub(super) entries: usize,
    pub(super) nulls: usize,
    /// Of the repetition levels and of the definition levels.
    pub(super) histograms: [Option<LevelHistogram>; 2],
    /// `None` for numbers.
    pub(super) string_bytes: Option<usize>,
}

/// Collects the column index and the statistics of a chunk.
pub(super) struct ChunkStatistics {
    column: ColumnDescPtr,
    index: ColumnIndexBuilder,
    total: PageSummary,
    extremes: Option<(Vec<u8>, Vec<u8>)>,
    /// The extremes of the last page that has any.
    previous: Option<(Vec<u8>, Vec<u8>)>,
    ascends: bool,
    descends: bool,
    has_nan: bool,
}

/// Converts a count to the type that the format has for it.
pub(super) fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

impl ChunkStatistics {
    pub(super) fn new(column: ColumnDescPtr) -> Self {
        Self {
            index: ColumnIndexBuilder::new(column.physical_type()),
            column,
            total: PageSummary::default(),
            extremes: None,
            previous: None,
            ascends: true,
            descends: true,
            has_nan: false,
        }
    }

    pub(super) const fn rows(&self) -> usize {
        self.total.rows
    }

    pub(super) fn add_page<T: ValueType>(&mut self, page: &PageSummary, bounds: &Bounds<'_, T>) {
        self.total.rows += page.rows;
        self.total.entries += page.entries;
        self.total.nulls += page.nulls;
        for (total, added) in self.total.histograms.iter_mut().zip(&page.histograms) {
            match total.as_mut().zip(added.as_ref()) {
                Some((total, added)) => total.add(added),
                None => total.clone_from(added),
            }
        }
        self.total.string_bytes = page
            .string_bytes
            .map(|bytes| bytes + self.total.string_bytes.unwrap_or(0));
        self.has_nan |= bounds.has_nan;
        match bounds.extremes {
            Some((min, max)) => {
                let start = |value: &[u8]| value.len().min(MAX_COMPARED_BYTES);
                let min = min.get(..start(min)).unwrap_or(min);
                // A maximum that cannot be shortened is stored whole.
                let short = max.get(..start(max));
                let max = short
                    .filter(|short| self.upper_bound(short).len() <= MAX_BOUND_BYTES)
                    .unwrap_or(max);
                let (min, max) = (T::stored_bound(min, false), T::stored_bound(max, true));
                let (lower, upper) = (self.lower_bound(&min), self.upper_bound(&max));
                self.index.append(false, lower, upper, signed(page.nulls));
                self.extend::<T>(min, max);
            }
            None => self
                .index
                .append(true, Vec::new(), Vec::new(), signed(page.nulls)),
        }
        self.index
            .append_histograms(&page.histograms[0], &page.histograms[1]);
    }

    fn extend<T: ValueType>(&mut self, min: Vec<u8>, max: Vec<u8>) {
        if let Some((last_min, last_max)) = &self.previous {
            self.ascends &= !T::is_less(&min, last_min) && !T::is_less(&max, last_max);
            self.descends &= !T::is_less(last_min, &min) && !T::is_less(last_max, &max);
        }
        let (least, greatest) = self
            .extremes
            .get_or_insert_with(|| (min.clone(), max.clone()));
        if T::is_less(&min, least) {
            least.clone_from(&min);
        }
        if T::is_less(greatest, &max) {
            greatest.clone_from(&max);
        }
        self.previous = Some((min, max));
    }

    /// Returns the start of a text, which ends between two characters.
    fn text_prefix<'a>(&self, value: &'a [u8]) -> Option<&'a str> {
        let is_text = self.column.logical_type_ref() == Some(&LogicalType::String);
        let start = value.get(..MAX_BOUND_BYTES).filter(|_| is_text)?;
        Some(start.utf8_chunks().next()?.valid())
    }

    fn lower_bound(&self, value: &[u8]) -> Vec<u8> {
        let prefix = self.text_prefix(value).map(str::as_bytes);
        let prefix = prefix.or_else(|| value.get(..MAX_BOUND_BYTES));
        prefix.unwrap_or(value).to_vec()
    }

    /// Shortens a long value by raising the last character or byte of its start that can be raised.
    fn upper_bound(&self, value: &[u8]) -> Vec<u8> {
        let shortened = match self.text_prefix(value) {
            _ if value.len() <= MAX_BOUND_BYTES => None,
            Some(text) => text.char_indices().rev().find_map(|(at, last)| {
                let next = char::from_u32(u32::from(last) + 1)
                    .filter(|next| next.len_utf8() == last.len_utf8())?;
                Some(format!("{}{next}", text.get(..at)?).into_bytes())
            }),
            None => {
                let mut bytes = self.lower_bound(value);
                let carries = bytes.iter_mut().rev().all(|byte| {
                    *byte = byte.wrapping_add(1);
                    *byte == 0
                });
                (!carries).then_some(bytes)
            }
        };
        shortened.unwrap_or_else(|| value.to_vec())
    }

    fn typed<V>(&self, value: impl Fn(&[u8]) -> V) -> Statistics
    where
        Statistics: From<ValueStatistics<V>>,
    {
        let (min, max) = self.extremes.clone().filter(|_| !self.has_nan).unzip();
        let lower = min.as_deref().map(|min| self.lower_bound(min));
        let upper = max.as_deref().map(|max| self.upper_bound(max));
        let is_exact = |bound: &Option<_>, extreme| bound.is_some() && bound == extreme;
        ValueStatistics::new(
            lower.as_deref().map(&value),
            upper.as_deref().map(&value),
            None,
            Some(self.total.nulls as u64),
            false,
        )
        .with_backwards_compatible_min_max(self.column.sort_order().is_signed())
        .with_min_is_exact(is_exact(&lower, &min))
        .with_max_is_exact(is_exact(&upper, &max))
        .into()
    }

    /// Adds the statistics to the chunk's metadata, and returns the column index.
    pub(super) fn finish(
        mut self,
        metadata: ColumnChunkMetaDataBuilder,
    ) -> Result<(ColumnChunkMetaDataBuilder, Option<ColumnIndexMetaData>)> {
        let statistics = match self.column.physical_type() {
            PhysicalType::INT32 => self.typed(|bytes| i32::from_le_bytes(fixed(bytes))),
            PhysicalType::INT64 => self.typed(|bytes| i64::from_le_bytes(fixed(bytes))),
            PhysicalType::FLOAT => self.typed(|bytes| f32::from_le_bytes(fixed(bytes))),
            PhysicalType::DOUBLE => self.typed(|bytes| f64::from_le_bytes(fixed(bytes))),
            PhysicalType::BOOLEAN => self.typed(|bytes| bytes == [1]),
            PhysicalType::BYTE_ARRAY | PhysicalType::INT96 | PhysicalType::FIXED_LEN_BYTE_ARRAY => {
                self.typed(|bytes| ByteArray::from(bytes))
            }
        };
        let metadata = metadata
            .set_statistics(statistics)
            .set_num_values(signed(self.total.entries))
            .set_unencoded_byte_array_data_bytes(self.total.string_bytes.map(signed))
            .set_repetition_level_histogram(self.total.histograms[0].take())
            .set_definition_level_histogram(self.total.histograms[1].take());
        self.index
            .set_boundary_order(match (self.ascends, self.descends) {
                (true, _) => BoundaryOrder::ASCENDING,
                (false, true) => BoundaryOrder::DESCENDING,
                (false, false) => BoundaryOrder::UNORDERED,
            });
        let index = (!self.has_nan).then(|| self.index.build());
        Ok((metadata, index.transpose()?))
    }
}
