//! A column chunk with NaN gets no bounds.
//!
//! The format leaves NaN out of the bounds, and has no count of it. Readers that rely on the bounds would skip a chunk
//! that has matching rows, or return all its rows unfiltered.

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_schema::DataType;
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::statistics::Statistics;

/// Returns true if an array has NaN at any depth, even below a null parent. The keys of maps are strings.
///
/// A list or a map must not be a slice of a longer one, which `library::joined` guarantees.
pub(super) fn has_nan(values: &ArrayRef) -> bool {
    match values.data_type() {
        DataType::Float32 => values
            .as_primitive::<Float32Type>()
            .iter()
            .flatten()
            .any(f32::is_nan),
        DataType::Float64 => values
            .as_primitive::<Float64Type>()
            .iter()
            .flatten()
            .any(f64::is_nan),
        DataType::Struct(_) => values.as_struct().columns().iter().any(has_nan),
        DataType::List(_) => has_nan(values.as_list::<i32>().values()),
        DataType::Map(..) => has_nan(values.as_map().values()),
        _ => false,
    }
}

/// Removes the bounds of a chunk of floats and of its pages. The count of nulls stays.
pub(super) fn remove_bounds(chunk: &mut ColumnCloseResult) -> Result<()> {
    let statistics = match chunk.metadata.statistics() {
        Some(Statistics::Float(old)) => {
            Statistics::float(None, None, None, old.null_count_opt(), false)
        }
        Some(Statistics::Double(old)) => {
            Statistics::double(None, None, None, old.null_count_opt(), false)
        }
        _ => return Ok(()),
    };
    chunk.metadata = chunk
        .metadata
        .clone()
        .into_builder()
        .set_statistics(statistics)
        .build()?;
    chunk.column_index = None;
    Ok(())
}
