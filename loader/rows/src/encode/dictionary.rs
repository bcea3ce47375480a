//! The sample of a file's first rows, which decides the columns that get a dictionary.

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType};
use arrow_buffer::ToByteSlice;
use arrow_schema::{DataType, TimeUnit};

use super::{EncodeError, Leaf, LeafSource};

/// The rows of a sample.
const SAMPLE_ROWS: usize = 8_192;
/// The rows after each of which a sample may end early.
const STEP_ROWS: usize = 512;
/// A dictionary is worthwhile if at most this percentage of the sampled values is distinct.
const MAX_DISTINCT_PERCENT: usize = 50;

/// The same for a second sample of text, such as URLs, for which even a large dictionary pays.
pub(super) const LONG_SAMPLE_ROWS: usize = 20_000;
const LONG_MAX_DISTINCT_PERCENT: usize = 75;

/// A struct's field with fewer values in the sample gets a dictionary, because they say too little.
const MIN_NESTED_VALUES: usize = SAMPLE_ROWS / 2;

/// Deterministic statistics of the first values of a leaf outside lists and maps.
pub(super) struct ColumnSample {
    pub(super) repeats: bool,
    /// Bytes of the longest value.
    pub(super) longest: usize,
}

impl ColumnSample {
    pub(super) fn take(source: &mut dyn LeafSource, leaf: &Leaf) -> Result<Self, EncodeError> {
        let mut values = 0;
        let mut longest = 0;
        let mut is_text = false;
        visit_first(source, leaf, SAMPLE_ROWS, |piece| {
            values += piece.len() - piece.null_count();
            longest = longest.max(longest_in(piece));
            is_text = *piece.data_type() == DataType::Utf8;
        })?;
        if leaf.field.data_type().is_nested() && values < MIN_NESTED_VALUES {
            return Ok(Self {
                repeats: true,
                longest: 0,
            });
        }

        let mut repeats = repeats_in(source, leaf, (SAMPLE_ROWS, values), MAX_DISTINCT_PERCENT)?;
        if !repeats && is_text && source.rows() >= LONG_SAMPLE_ROWS {
            let size = (LONG_SAMPLE_ROWS, LONG_SAMPLE_ROWS);
            repeats = repeats_in(source, leaf, size, LONG_MAX_DISTINCT_PERCENT)?;
        }
        Ok(Self { repeats, longest })
    }
}

/// Returns the length of the longest string; 0 for numbers.
fn longest_in(array: &ArrayRef) -> usize {
    let texts = array
        .as_string_opt::<i32>()
        .and_then(|texts| texts.iter().flatten().map(str::len).max());
    let bytes = || {
        array
            .as_binary_opt::<i32>()?
            .iter()
            .flatten()
            .map(<[u8]>::len)
            .max()
    };
    texts.or_else(bytes).unwrap_or(0)
}

/// Returns true if at most `percent` of the values in the first `rows` are distinct. There are at most `max_values`.
fn repeats_in(
    source: &mut dyn LeafSource,
    leaf: &Leaf,
    (rows, max_values): (usize, usize),
    percent: usize,
) -> Result<bool, EncodeError> {
    let mut seen = DistinctEstimator::new(max_values);
    visit_first(source, leaf, rows, |piece| {
        for start in (0..piece.len()).step_by(STEP_ROWS) {
            // The remaining values need not be read once they cannot change the answer.
            let most = seen.slots_taken + max_values.saturating_sub(seen.values);
            if (seen.slots_taken * 100..most * 100).contains(&(max_values * percent)) {
                seen.add_all(&piece.slice(start, STEP_ROWS.min(piece.len() - start)));
            }
        }
    })?;
    Ok(seen.is_at_most(percent))
}

/// Passes the values in the first `rows` rows to `visit`, without the structs around them.
fn visit_first(
    source: &mut dyn LeafSource,
    leaf: &Leaf,
    mut rows: usize,
    mut visit: impl FnMut(&ArrayRef),
) -> Result<(), EncodeError> {
    let mut number = 0;
    while rows > 0
        && let Some(piece) = source.piece(number, leaf)?
    {
        let mut values = &piece;
        while let Some(inner) = values
            .as_struct_opt()
            .and_then(|only| only.columns().first())
        {
            values = inner;
        }
        visit(&values.slice(0, piece.len().min(rows)));
        rows = rows.saturating_sub(piece.len());
        number += 1;
    }
    Ok(())
}

/// Estimates distinct values by counting occupied hash slots, which is a few percent too low but stores no
/// values. The hash is implemented here so that the output does not depend on a library's.
struct DistinctEstimator {
    slots: Vec<bool>,
    slots_taken: usize,
    values: usize,
    shift: u32,
}

impl DistinctEstimator {
    /// Allocates eight slots for each of `values` values.
    fn new(values: usize) -> Self {
        let slots = values.saturating_mul(8).next_power_of_two().max(64);
        Self {
            slots: vec![false; slots],
            slots_taken: 0,
            values: 0,
            shift: 64 - slots.trailing_zeros(),
        }
    }

    /// Returns true if at most this percentage of the values is distinct.
    const fn is_at_most(&self, percent: usize) -> bool {
        self.slots_taken * 100 <= self.values * percent
    }

    fn add_all(&mut self, array: &ArrayRef) {
        match array.data_type() {
            DataType::Utf8 => {
                let texts = array.as_string::<i32>().iter().flatten();
                texts.for_each(|text| self.add(text.as_bytes()));
            }
            DataType::Binary => {
                let values = array.as_binary::<i32>().iter().flatten();
                values.for_each(|bytes| self.add(bytes));
            }
            DataType::Int32 => self.add_numbers::<Int32Type>(array),
            DataType::Int64 => self.add_numbers::<Int64Type>(array),
            DataType::Float64 => self.add_numbers::<Float64Type>(array),
            DataType::Float32 => self.add_numbers::<Float32Type>(array),
            DataType::Time32(TimeUnit::Millisecond) => {
                self.add_numbers::<Time32MillisecondType>(array);
            }
            DataType::Time64(TimeUnit::Microsecond) => {
                self.add_numbers::<Time64MicrosecondType>(array);
            }
            DataType::Date32 => self.add_numbers::<Date32Type>(array),
            DataType::Decimal128(_, _) => self.add_numbers::<Decimal128Type>(array),
            DataType::Timestamp(unit, _) => match unit {
                TimeUnit::Second => self.add_numbers::<TimestampSecondType>(array),
                TimeUnit::Millisecond => self.add_numbers::<TimestampMillisecondType>(array),
                TimeUnit::Microsecond => self.add_numbers::<TimestampMicrosecondType>(array),
                TimeUnit::Nanosecond => self.add_numbers::<TimestampNanosecondType>(array),
            },
            // Booleans have no dictionary.
            _ => {}
        }
    }

    fn add(&mut self, value: &[u8]) {
        self.values += 1;
        let slot = usize::try_from(hash(value) >> self.shift).unwrap_or(0);
        if let Some(slot) = self.slots.get_mut(slot) {
            self.slots_taken += usize::from(!std::mem::replace(slot, true));
        }
    }

    fn add_numbers<T: ArrowPrimitiveType>(&mut self, array: &ArrayRef) {
        for value in array.as_primitive::<T>().iter().flatten() {
            self.add(value.to_byte_slice());
        }
    }
}

/// Eight bytes at a time: mix, multiply by the golden ratio's odd 64 bits, fold.
fn hash(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;
    let mut state = u64::try_from(bytes.len()).unwrap_or(0).wrapping_mul(FACTOR);
    let (words, rest) = bytes.as_chunks();
    let last = (rest.iter().rev()).fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    for word in words.chain((!rest.is_empty()).then_some(last)) {
        state = (state ^ word).wrapping_mul(FACTOR);
        state ^= state >> 32;
    }
    state.wrapping_mul(FACTOR)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Int64Array, RecordBatch, StringArray, TimestampNanosecondArray};

    use super::*;

    #[test]
    fn a_sample_that_ends_early_decides_as_a_whole_one_does() {
        for distinct in (3_000..5_400).step_by(50).chain([1, 8_192]) {
            for (null_step, piece_rows) in [(7, 100), (10_000, 8_192)] {
                let numbers =
                    (0..8_192).map(|row| (row % null_step != 1).then_some(row % distinct));
                let array: ArrayRef = Arc::new(Int64Array::from_iter(numbers));
                let values = array.len() - array.null_count();
                let mut whole = DistinctEstimator::new(values);
                whole.add_all(&array);

                let batch = RecordBatch::try_from_iter([("n", array)]).unwrap();
                let starts = (0..SAMPLE_ROWS).step_by(piece_rows);
                let pieces = Vec::from_iter(
                    starts.map(|start| batch.slice(start, piece_rows.min(SAMPLE_ROWS - start))),
                );
                let leaf = Leaf::all(&batch.schema()).remove(0);
                let repeats = repeats_in(
                    &mut &pieces[..],
                    &leaf,
                    (SAMPLE_ROWS, values),
                    MAX_DISTINCT_PERCENT,
                );
                assert_eq!(
                    repeats.unwrap(),
                    whole.is_at_most(MAX_DISTINCT_PERCENT),
                    "{distinct}"
                );
            }
        }
    }

    #[test]
    fn estimates_are_close_for_numbers_and_strings() {
        for (distinct_values, rows) in
            [(1_i64, 8_192), (290, 8_192), (4_000, 8_192), (8_192, 8_192)]
        {
            let numbers = (0..rows).map(|n| n % distinct_values);
            let texts: StringArray = numbers
                .clone()
                .map(|n| Some(format!("https://example.com/{n}")))
                .collect();
            let arrays: [ArrayRef; 3] = [
                Arc::new(TimestampNanosecondArray::from_iter_values(numbers.clone())),
                Arc::new(Int64Array::from_iter_values(numbers)),
                Arc::new(texts),
            ];
            for array in arrays {
                let mut seen = DistinctEstimator::new(array.len());
                seen.add_all(&array);
                let found = i64::try_from(seen.slots_taken).unwrap();
                let least = distinct_values * 9 / 10;
                assert!(
                    (least..=distinct_values).contains(&found),
                    "{found} {distinct_values}"
                );
            }
        }
    }
}
