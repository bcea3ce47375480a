//! Parquet's physical types, over values that are bytes in Arrow's buffers.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, UInt8Array};
use arrow_buffer::{ArrowNativeType as _, NullBuffer};

/// The layout and the order of a physical type.
pub(super) trait ValueType {
    /// The bytes of each value; `None` if they vary.
    const WIDTH: Option<usize>;

    fn is_less(one: &[u8], other: &[u8]) -> bool;

    fn is_nan(_: &[u8]) -> bool {
        false
    }

    /// Returns a lower or an upper bound as the format stores it.
    fn stored_bound(value: &[u8], _is_upper: bool) -> Vec<u8> {
        value.to_vec()
    }

    #[inline]
    fn write_plain(value: &[u8], out: &mut Vec<u8>) {
        if Self::WIDTH.is_none() {
            // Arrow's offsets have 31 bits.
            out.extend(u32::try_from(value.len()).unwrap_or(u32::MAX).to_le_bytes());
        }
        out.extend_from_slice(value);
    }

    /// Ends the plain values that begin at `_start` in a page.
    fn finish_plain(_page: &mut Vec<u8>, _start: usize) {}

    /// Passes each value that is not null to `visit`, with the number of its repetitions in a row. Only a part with a
    /// single value counts as repeated.
    #[inline]
    fn for_each_run<'a>(part: &'a ArrayRef, mut visit: impl FnMut(&'a [u8], usize)) {
        let values = Values::of(part);
        if part.null_count() == 0
            && let Some(only) = values.only_value(part.len(), Self::WIDTH)
        {
            return visit(only, part.len());
        }
        let mut visit_rows = |(start, end): (usize, usize)| match Self::WIDTH {
            Some(width) => {
                let bytes = values.bytes.get(start * width..end * width);
                (bytes.unwrap_or_default().chunks_exact(width)).for_each(|value| visit(value, 1));
            }
            None => (start..end).for_each(|row| visit(values.strings(row, row + 1), 1)),
        };
        match part.nulls() {
            Some(nulls) => nulls.valid_slices().for_each(visit_rows),
            None => visit_rows((0, part.len())),
        }
    }

    /// Returns the bytes of all strings that are not null; `None` for numbers.
    fn string_bytes(part: &ArrayRef) -> Option<usize> {
        let values = Values::of(part);
        let bytes = |(start, end)| values.strings(start, end).len();
        let of_valid = |nulls: &NullBuffer| nulls.valid_slices().map(bytes).sum();
        Self::WIDTH.is_none().then(|| {
            part.nulls()
                .map_or_else(|| bytes((0, part.len())), of_valid)
        })
    }
}

/// The buffers of an array. Numbers have no offsets.
struct Values<'a> {
    offsets: &'a [i32],
    bytes: &'a [u8],
}

impl<'a> Values<'a> {
    fn of(part: &'a ArrayRef) -> Self {
        let (offsets, bytes) = match (part.as_string_opt(), part.as_binary_opt()) {
            (Some(texts), _) => (texts.value_offsets(), texts.value_data()),
            (_, Some(bytes)) => (bytes.value_offsets(), bytes.value_data()),
            _ => arrow_array::downcast_primitive_array!(
                part => (&[][..], part.values().inner().as_slice()),
                _ => Default::default()
            ),
        };
        Self { offsets, bytes }
    }

    /// Returns the strings of the rows `start..end`, one after the other.
    #[inline]
    fn strings(&self, start: usize, end: usize) -> &'a [u8] {
        let at = |row: usize| self.offsets.get(row).map_or(0, |at| at.as_usize());
        self.bytes.get(at(start)..at(end)).unwrap_or_default()
    }

    /// Returns the value that all rows have.
    fn only_value(&self, rows: usize, width: Option<usize>) -> Option<&'a [u8]> {
        let (all, width) = match width {
            Some(width) => (self.bytes, width),
            None => (self.strings(0, rows), self.strings(0, 1).len()),
        };
        let (first, later) = all.split_at_checked(width)?;
        let has_width = |ends: &[i32; 2]| (ends[1] - ends[0]).as_usize() == width;
        (rows > 0 && all.starts_with(later) && self.offsets.array_windows().all(has_width))
            .then_some(first)
    }
}

pub(super) struct ByteArray;

impl ValueType for ByteArray {
    const WIDTH: Option<usize> = None;

    #[inline]
    fn is_less(one: &[u8], other: &[u8]) -> bool {
        one < other
    }
}

/// Its values have [whole bytes](with_whole_bytes) until their page ends.
pub(super) struct Boolean;

impl ValueType for Boolean {
    const WIDTH: Option<usize> = Some(1);

    #[inline]
    fn is_less(one: &[u8], other: &[u8]) -> bool {
        one.first() < other.first()
    }

    fn finish_plain(page: &mut Vec<u8>, start: usize) {
        let values = page.split_off(start);
        page.extend(
            values
                .chunks(8)
                .map(|bits| bits.iter().rfold(0, |byte, bit| byte << 1 | bit)),
        );
    }
}

/// Gives each boolean a byte, and returns any other array as it is.
pub(super) fn with_whole_bytes(values: ArrayRef) -> ArrayRef {
    match values.as_boolean_opt() {
        Some(bits) => Arc::new(UInt8Array::from_unary(bits, u8::from)),
        None => values,
    }
}

/// Returns the bytes of a number as an array.
#[inline]
pub(super) fn fixed<const N: usize>(value: &[u8]) -> [u8; N] {
    value.first_chunk().copied().unwrap_or([0; N])
}

macro_rules! number_type {
    ($name:ident, $native:ty $(, $float:item)*) => {
        pub(super) struct $name;

        impl ValueType for $name {
            const WIDTH: Option<usize> = Some(size_of::<$native>());

            #[inline]
            fn is_less(one: &[u8], other: &[u8]) -> bool {
                <$native>::from_le_bytes(fixed(one)) < <$native>::from_le_bytes(fixed(other))
            }

            $($float)*
        }
    };
}

macro_rules! float_type {
    ($name:ident, $native:ty) => {
        number_type!(
            $name,
            $native,
            #[inline]
            fn is_nan(value: &[u8]) -> bool {
                <$native>::from_le_bytes(fixed(value)).is_nan()
            },
            /// A bound of zero covers both zeros.
            fn stored_bound(value: &[u8], is_upper: bool) -> Vec<u8> {
                let zero: $native = if is_upper { 0.0 } else { -0.0 };
                match <$native>::from_le_bytes(fixed(value)) == zero {
                    true => zero.to_le_bytes().to_vec(),
                    false => value.to_vec(),
                }
            }
        );
    };
}

number_type!(Int32, i32);
number_type!(Int64, i64);
float_type!(Float, f32);
float_type!(Double, f64);
