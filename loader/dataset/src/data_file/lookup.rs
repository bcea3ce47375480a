//! Rules out the row groups that cannot have certain values, by their statistics and their bloom filters.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use arrow_schema::{DataType, FieldRef, Schema};
use loader_rows::conform::position_of;
use parquet::bloom_filter::Sbbf;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;

use super::ParquetFile;
use crate::Error;

/// The values of a lookup. A kind that is `None` may match any value of its columns, except null.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SoughtValues {
    /// The values for columns of text or bytes.
    pub texts: Option<BTreeSet<Vec<u8>>>,
    /// The values for columns of integers.
    pub numbers: Option<BTreeSet<i64>>,
}

/// A search for some values in one field.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Lookup<'a> {
    path: Vec<FieldRef>,
    values: &'a SoughtValues,
}

impl<'a> Lookup<'a> {
    /// `path` has the column, then one field for each struct on the way. They are found by their ids, as for reading.
    #[must_use]
    pub const fn new(path: Vec<FieldRef>, values: &'a SoughtValues) -> Self {
        Self { path, values }
    }

    /// Returns the names that lead to the field among the `stored` columns, and its type.
    fn locate<'s>(&self, stored: &'s Schema) -> Option<(Vec<String>, &'s DataType)> {
        let (column, inner) = self.path.split_first()?;
        let mut field = stored.fields().get(position_of(stored.fields(), column)?)?;
        let mut names = vec![field.name().clone()];
        for step in inner {
            let DataType::Struct(fields) = field.data_type() else {
                return None;
            };
            field = fields.get(position_of(fields, step)?)?;
            names.push(field.name().clone());
        }
        Some((names, field.data_type()))
    }
}

impl SoughtValues {
    /// Returns true if `test` holds for the stored form of a value within a chunk's bounds; `None` if that is unknown.
    fn any_within(
        &self,
        data_type: &DataType,
        statistics: &Statistics,
        test: impl Fn(&[u8]) -> bool,
    ) -> Option<bool> {
        let numbers = |least: i64, greatest: i64, width: usize| {
            let mut within = self
                .numbers
                .as_ref()?
                .range(least..)
                .take_while(|number| **number <= greatest);
            Some(within.any(|number| test(number.to_le_bytes().split_at(width).0)))
        };
        match (data_type, statistics) {
            (DataType::Int32, Statistics::Int32(bounds)) => {
                numbers((*bounds.min_opt()?).into(), (*bounds.max_opt()?).into(), 4)
            }
            (DataType::Int64, Statistics::Int64(bounds)) => {
                numbers(*bounds.min_opt()?, *bounds.max_opt()?, 8)
            }
            // Old writers compared text as signed bytes.
            (DataType::Utf8 | DataType::Binary, Statistics::ByteArray(bounds))
                if !statistics.is_min_max_deprecated() =>
            {
                let greatest = bounds.max_bytes_opt()?;
                let from_least = self
                    .texts
                    .as_ref()?
                    .range::<[u8], _>((Included(bounds.min_bytes_opt()?), Unbounded));
                Some(
                    from_least
                        .take_while(|text| text.as_slice() <= greatest)
                        .any(|text| test(text)),
                )
            }
            _ => None,
        }
    }
}

impl ParquetFile {
    /// Returns those of `groups` that may have a value of the lookup. `stored` has the file's own columns.
    pub async fn groups_with(
        &self,
        stored: &Schema,
        lookup: &Lookup<'_>,
        groups: Vec<usize>,
    ) -> Result<Vec<usize>, Error> {
        let leaves = self.footer().file_metadata().schema_descr().columns();
        let found = lookup.locate(stored).and_then(|(names, data_type)| {
            Some((
                leaves
                    .iter()
                    .position(|leaf| leaf.path().parts() == names)?,
                data_type,
            ))
        });
        let Some((leaf, data_type)) = found else {
            return Ok(groups);
        };
        let mut kept = Vec::new();
        for number in groups {
            let group = self.footer().row_groups().get(number);
            match group.and_then(|group| group.columns().get(leaf)) {
                Some(chunk) if !self.may_have(chunk, data_type, lookup.values).await? => {}
                _ => kept.push(number),
            }
        }
        Ok(kept)
    }

    async fn may_have(
        &self,
        chunk: &ColumnChunkMetaData,
        data_type: &DataType,
        values: &SoughtValues,
    ) -> Result<bool, Error> {
        let Some(statistics) = chunk.statistics() else {
            return Ok(true);
        };
        if statistics.null_count_opt() == Some(chunk.num_values().unsigned_abs()) {
            return Ok(false);
        }
        let mut verdict = values.any_within(data_type, statistics, |_| true);
        if verdict == Some(true)
            && let Some(filter) = self.bloom_filter(chunk).await?
        {
            verdict = values.any_within(data_type, statistics, |value| filter.check(value));
        }
        Ok(verdict.unwrap_or(true))
    }

    /// Returns `None` also for a filter that cannot be parsed, or whose length the footer lacks.
    async fn bloom_filter(&self, chunk: &ColumnChunkMetaData) -> Result<Option<Sbbf>, Error> {
        let Some((start, length)) = chunk.bloom_filter_offset().zip(chunk.bloom_filter_length())
        else {
            return Ok(None);
        };
        let start = start.unsigned_abs();
        let bytes = self
            .read(start..start + u64::from(length.unsigned_abs()))
            .await?;
        Ok(Sbbf::from_bytes(&bytes)
            .ok()
            .filter(|filter| filter.num_blocks() > 0))
    }
}
