//! The counts and bounds of a data file's columns, from its Parquet footer.

use parquet::basic::LogicalType;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescriptor;

use crate::manifest::{DataFile, Metrics};
use crate::partition::Datum;
use crate::schema::HIDDEN_FIELD_ID;

/// The columns that get metrics, besides those whose names begin with `_`. Iceberg's own default is the same.
const MAX_COLUMNS: usize = 100;
/// A longer bound is left out.
const MAX_BOUND_BYTES: usize = 64;

/// A bound in the order of its column's values.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Bound<'a> {
    /// With its number of bytes; 0 for as few as possible.
    Number(i128, usize),
    Bytes(&'a [u8]),
}

impl DataFile {
    /// Describes a Parquet file whose fields have ids. Those at `time_paths` get metrics wherever they stand.
    #[must_use]
    pub fn of_parquet(
        uri: String,
        bytes: u64,
        partition: Vec<Datum>,
        footer: &ParquetMetaData,
        time_paths: &[String],
    ) -> Self {
        let (mut metrics, groups) = (Metrics::default(), footer.row_groups());
        for (at, column) in footer
            .file_metadata()
            .schema_descr()
            .columns()
            .iter()
            .enumerate()
        {
            let info = column.self_type().get_basic_info();
            let is_wanted = at < MAX_COLUMNS
                || time_paths.contains(&column.path().string())
                || matches!(column.path().parts(), [name] if name.starts_with('_'));
            if is_wanted
                && info.has_id()
                && info.id() != HIDDEN_FIELD_ID
                && column.max_rep_level() == 0
            {
                let chunks: Vec<_> = groups
                    .iter()
                    .filter_map(|group| group.columns().get(at))
                    .collect();
                metrics.add(info.id(), column, &chunks);
            }
        }
        let starts = groups.iter().filter_map(|group| group.columns().first());
        metrics.split_offsets = starts
            .map(|chunk| {
                chunk
                    .dictionary_page_offset()
                    .unwrap_or_else(|| chunk.data_page_offset())
            })
            .collect();
        Self {
            content: 0,
            uri,
            format: "PARQUET".to_owned(),
            partition,
            rows: footer.file_metadata().num_rows().unsigned_abs(),
            bytes,
            metrics,
        }
    }
}

impl Metrics {
    fn add(&mut self, id: i32, column: &ColumnDescriptor, chunks: &[&ColumnChunkMetaData]) {
        self.column_sizes
            .push((id, chunks.iter().map(|chunk| chunk.compressed_size()).sum()));
        self.value_counts
            .push((id, chunks.iter().map(|chunk| chunk.num_values()).sum()));
        let nulls = |chunk: &&ColumnChunkMetaData| {
            i64::try_from(chunk.statistics()?.null_count_opt()?).ok()
        };
        let Some(null_count) = chunks.iter().map(nulls).sum() else {
            return;
        };
        self.null_value_counts.push((id, null_count));
        let filled = chunks
            .iter()
            .filter(|chunk| nulls(chunk) != Some(chunk.num_values()));
        let all: Option<(Vec<_>, Vec<_>)> = filled
            .map(|chunk| bounds(column, chunk.statistics()?))
            .collect();
        let (lower, upper) = all.unwrap_or_default();
        if let Some((lower, upper)) = lower.iter().min().zip(upper.iter().max()) {
            self.lower_bounds.push((id, lower.serialized()));
            self.upper_bounds.push((id, upper.serialized()));
        }
    }
}

/// Floats get no bounds: without a count of NaN, a `DELETE` could drop a whole file by them.
fn bounds<'a>(
    column: &ColumnDescriptor,
    statistics: &'a Statistics,
) -> Option<(Bound<'a>, Bound<'a>)> {
    let is_decimal = matches!(column.logical_type_ref(), Some(LogicalType::Decimal { .. }));
    let bound = |bytes: &'a [u8]| {
        let width = if is_decimal { 0 } else { bytes.len() };
        Some(match statistics {
            Statistics::Boolean(_) => Bound::Number((*bytes.first()?).into(), 1),
            Statistics::Int32(_) => {
                Bound::Number(i32::from_le_bytes(bytes.try_into().ok()?).into(), width)
            }
            Statistics::Int64(_) => {
                Bound::Number(i64::from_le_bytes(bytes.try_into().ok()?).into(), width)
            }
            Statistics::FixedLenByteArray(_) if is_decimal => {
                Bound::Number(crate::decimal::unscaled(bytes)?, 0)
            }
            Statistics::ByteArray(_) if bytes.len() <= MAX_BOUND_BYTES => Bound::Bytes(bytes),
            _ => return None,
        })
    };
    bound(statistics.min_bytes_opt()?).zip(bound(statistics.max_bytes_opt()?))
}

impl Bound<'_> {
    fn serialized(&self) -> Vec<u8> {
        match *self {
            Self::Bytes(bytes) => bytes.to_vec(),
            Self::Number(unscaled, 0) => {
                let redundant_bits = (unscaled ^ (unscaled >> 127)).leading_zeros() - 1;
                unscaled
                    .to_be_bytes()
                    .into_iter()
                    .skip(redundant_bits as usize / 8)
                    .collect()
            }
            Self::Number(number, width) => number.to_le_bytes().into_iter().take(width).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Bound;

    #[test]
    fn a_decimal_bound_has_as_few_bytes_as_keep_its_sign() {
        let bytes = |unscaled| Bound::Number(unscaled, 0).serialized();
        assert_eq!([0, 127, -1, -128].map(bytes), [[0], [127], [255], [128]]);
        assert_eq!([128, -129].map(bytes), [[0, 128], [255, 127]]);
    }
}
