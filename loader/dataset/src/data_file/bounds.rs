//! The least and the greatest values of a column, by which a reader skips files and row groups.
//!
//! A bound that is unknown or in doubt is left out, so its part is read.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{DataType, Field, Schema};
use loader_rows::conform::{Matching, conform, position_of};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::basic::Type as PhysicalType;
use parquet::file::metadata::ParquetMetaData;

use super::{Lookup, ParquetFile};
use crate::Error;

/// The conditions by which a reader skips row groups.
pub trait RowGroupFilter: Sync {
    /// Returns for each row group whether its bounds allow a match.
    fn by_bounds(&self, groups: &RowGroups<'_>) -> Vec<bool>;

    /// A matching row has a value of each of these.
    fn lookups(&self) -> Vec<Lookup<'_>>;
}

/// The statistics of a file's row groups.
#[derive(Debug)]
pub struct RowGroups<'a> {
    footer: &'a ParquetMetaData,
    stored: &'a Schema,
}

impl ParquetFile {
    /// Returns the numbers of the row groups that pass a filter, in order. `stored` has the file's own columns.
    pub async fn select_groups(
        &self,
        stored: &Schema,
        filter: Option<&dyn RowGroupFilter>,
    ) -> Result<Vec<usize>, Error> {
        let groups = RowGroups {
            footer: self.footer(),
            stored,
        };
        let verdicts = filter
            .map(|filter| filter.by_bounds(&groups))
            .unwrap_or_default();
        let mut selected = (0..groups.count())
            .filter(|group| verdicts.get(*group) != Some(&false))
            .collect();
        for lookup in filter.map(RowGroupFilter::lookups).unwrap_or_default() {
            selected = self.groups_with(stored, &lookup, selected).await?;
        }
        Ok(selected)
    }
}

impl RowGroups<'_> {
    /// Their number.
    #[must_use]
    pub fn count(&self) -> usize {
        self.footer.num_row_groups()
    }

    /// Returns the least and the greatest value of a column in each row group, null where unknown. The column is found
    /// by its id if it has one, as for reading.
    #[must_use]
    pub fn bounds(&self, column: &Field) -> Option<(ArrayRef, ArrayRef)> {
        let own = self
            .stored
            .fields()
            .get(position_of(self.stored.fields(), column)?)?;
        let layout = self.footer.file_metadata().schema_descr();
        let statistics = StatisticsConverter::try_new(own.name(), self.stored, layout).ok()?;
        if self.has_signed_byte_order(statistics.parquet_column_index()?) {
            return None;
        }

        let groups = self.footer.row_groups();
        let least = bounds_as(statistics.row_group_mins(groups).ok()?, column.data_type())?;
        let greatest = bounds_as(statistics.row_group_maxes(groups).ok()?, column.data_type())?;
        Some((least, greatest))
    }

    /// Returns true for the statistics of old writers, which compared text and decimals as signed bytes.
    fn has_signed_byte_order(&self, leaf: usize) -> bool {
        let groups = self.footer.row_groups().iter();
        groups
            .filter_map(|group| group.columns().get(leaf)?.statistics())
            .any(|statistics| {
                let is_bytes = matches!(
                    statistics.physical_type(),
                    PhysicalType::BYTE_ARRAY | PhysicalType::FIXED_LEN_BYTE_ARRAY
                );
                is_bytes
                    && statistics.is_min_max_deprecated()
                    && statistics.min_bytes_opt().is_some()
            })
    }
}

/// Converts stored bounds as their values are converted, if they bound those afterwards too.
pub fn bounds_as(stored: ArrayRef, wanted: &DataType) -> Option<ArrayRef> {
    use DataType::{Decimal128, Int32, Int64, Timestamp};
    // Statistics ignore NaN, which SQL sorts above all numbers.
    if wanted.is_floating() || wanted.is_nested() {
        return None;
    }
    if stored.data_type() == wanted {
        return Some(stored);
    }

    let keeps_order = matches!(
        (stored.data_type(), wanted),
        (Int32 | Int64, Int32 | Int64)
            | (Decimal128(..), Decimal128(..))
            | (Timestamp(..), Timestamp(..))
    );
    if !keeps_order {
        return None;
    }
    let bounds = RecordBatch::try_from_iter([("bound", stored)]).ok()?;
    let schema = Arc::new(Schema::new(vec![Field::new("bound", wanted.clone(), true)]));
    conform(&bounds, &schema, Matching::Identity)
        .ok()?
        .columns()
        .first()
        .cloned()
}

#[cfg(test)]
mod tests {
    use arrow_array::{Float64Array, Int32Array, Int64Array, StringArray};

    use super::*;

    #[test]
    fn bounds_survive_a_widening_but_neither_floats_nor_another_order() {
        let narrow: ArrayRef = Arc::new(Int32Array::from(vec![Some(-9), None]));
        let wide: ArrayRef = Arc::new(Int64Array::from(vec![Some(-9), None]));
        assert_eq!(bounds_as(Arc::clone(&narrow), &DataType::Int64), Some(wide));
        assert_eq!(bounds_as(narrow, &DataType::Utf8), None);
        assert_eq!(
            bounds_as(
                Arc::new(StringArray::from(vec!["10", "9"])),
                &DataType::Int64
            ),
            None
        );
        assert_eq!(
            bounds_as(Arc::new(Float64Array::from(vec![1.0])), &DataType::Float64),
            None
        );
    }
}
