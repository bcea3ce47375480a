//! Copies rows of several batches into one, in a given order.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{BinaryType, ByteArrayType, Utf8Type};
use arrow_array::{Array, ArrayRef, GenericByteArray, RecordBatch, new_null_array};
use arrow_buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, DataType};
use arrow_select::concat::concat_batches;
use arrow_select::interleave::interleave;

use crate::prefetch::prefetch_ends;

/// The average length from which consecutive rows are copied as slices.
const MIN_SLICE_ROWS: usize = 32;
/// The number of values by which a prefetch precedes the copy.
const PREFETCH_DISTANCE: usize = 16;

/// The number of a batch, and of a row in it.
type Place = (usize, usize);

/// Copies the rows at `places`. Rows that were loaded in the order of time mostly stay together, and are copied as slices.
pub(super) fn gather(
    sources: &[&RecordBatch],
    places: &[Place],
) -> Result<RecordBatch, ArrowError> {
    let first = sources.first().ok_or_else(missing_row)?;
    let stretches = || places.chunk_by(|one, next| (one.0, one.1 + 1) == *next);
    if stretches().nth(places.len() / MIN_SLICE_ROWS).is_some() {
        let columns = (0..first.num_columns()).map(|column| {
            let arrays = Vec::from_iter(sources.iter().map(|source| &**source.column(column)));
            match first.column(column).data_type() {
                DataType::Utf8 => gather_bytes::<Utf8Type>(&arrays, places),
                DataType::Binary => gather_bytes::<BinaryType>(&arrays, places),
                _ => interleave(&arrays, places),
            }
        });
        return RecordBatch::try_new(first.schema(), columns.collect::<Result<_, _>>()?);
    }

    let slices = stretches().filter_map(|rows| {
        let (source, start) = *rows.first()?;
        Some(sources.get(source)?.slice(start, rows.len()))
    });
    // `concat_batches` copies only if there are two, and a slice would keep its whole source in memory.
    concat_batches(
        first.schema_ref(),
        &Vec::from_iter(slices.chain([first.slice(0, 0)])),
    )
}

fn missing_row() -> ArrowError {
    ArrowError::ComputeError("a sorted row is missing".to_owned())
}

/// Does the same as `interleave`, which waits for memory at each value.
fn gather_bytes<T: ByteArrayType<Offset = i32>>(
    arrays: &[&dyn Array],
    places: &[Place],
) -> Result<ArrayRef, ArrowError> {
    if arrays.iter().all(|array| array.null_count() == array.len()) {
        return Ok(new_null_array(&T::DATA_TYPE, places.len()));
    }

    let buffers = Vec::from_iter(arrays.iter().filter_map(|array| {
        let array = array.as_bytes_opt::<T>()?;
        Some((array.value_offsets(), array.value_data()))
    }));
    let value_at = |&(source, row): &Place| {
        let (offsets, data) = buffers.get(source)?;
        let [start, end] = offsets.get(row..)?.first_chunk()?;
        data.get(usize::try_from(*start).ok()?..usize::try_from(*end).ok()?)
    };
    let mut values = Vec::with_capacity(places.len());
    values.extend(places.iter().map_while(value_at));
    if buffers.len() < arrays.len() || values.len() < places.len() {
        return Err(missing_row());
    }

    let bytes = values.iter().map(|value| value.len()).sum();
    i32::try_from(bytes).map_err(|_| ArrowError::OffsetOverflowError(bytes))?;
    let mut data = Vec::with_capacity(bytes);
    for (index, value) in values.iter().enumerate() {
        if let Some(later) = values.get(index + PREFETCH_DISTANCE) {
            prefetch_ends(later);
        }
        data.extend_from_slice(value);
    }

    let offsets = OffsetBuffer::from_lengths(values.iter().map(|value| value.len()));
    let nulls = gather_nulls(arrays, places);
    let array = GenericByteArray::<T>::try_new(offsets, data.into(), nulls)?;
    Ok(Arc::new(array))
}

fn gather_nulls(arrays: &[&dyn Array], places: &[Place]) -> Option<NullBuffer> {
    let nulls = Vec::from_iter(arrays.iter().map(|array| array.nulls()));
    let is_null = |index: usize| {
        let (source, row) = *places.get(index)?;
        Some((*nulls.get(source)?)?.is_null(row))
    };
    let has_nulls = arrays.iter().any(|array| array.null_count() > 0);
    let validity = || BooleanBuffer::collect_bool(places.len(), |at| is_null(at) != Some(true));
    has_nulls.then(|| validity().into())
}

#[cfg(test)]
mod tests {
    use arrow_array::{BinaryArray, StringArray};
    use arrow_select::interleave::interleave_record_batch;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    proptest! {
        #[test]
        fn any_rows_of_sliced_batches_equal_those_of_arrow(
            parts in prop::collection::vec(prop::collection::vec(prop::option::of("[aé]{0,40}"), 2..9), 1..4),
            picks in prop::collection::vec(any::<(Index, Index)>(), 1..60),
        ) {
            let batches = Vec::from_iter(parts.iter().map(|texts| {
                let bytes = texts.iter().map(|text| text.clone().unwrap_or_default());
                let columns: [(_, ArrayRef, _); 3] = [
                    ("text", Arc::new(StringArray::from(texts.clone())), true),
                    ("bytes", Arc::new(BinaryArray::from_iter_values(bytes)), false),
                    ("empty", Arc::new(StringArray::new_null(texts.len())), true),
                ];
                RecordBatch::try_from_iter_with_nullable(columns).unwrap().slice(1, texts.len() - 1)
            }));
            let sources = Vec::from_iter(&batches);
            let places = Vec::from_iter(picks.iter().map(|(source, row)| {
                let source = source.index(sources.len());
                (source, row.index(sources[source].num_rows()))
            }));

            let expected = interleave_record_batch(&sources, &places).unwrap();
            prop_assert_eq!(gather(&sources, &places).unwrap(), expected);
        }
    }
}
