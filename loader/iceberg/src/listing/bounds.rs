//! The bounds that a manifest gives for one column of a file.

use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, Date32Array, Decimal128Array, Int64Array, StringArray,
    TimestampMicrosecondArray,
};
use arrow_schema::{DataType, FieldRef, TimeUnit};

/// The lower and the upper bound of a column's values, in Iceberg's binary form. Those of text need not be values.
#[derive(Debug)]
pub(super) struct ColumnBounds {
    /// The table's column. The file may be from before its type was promoted.
    pub(super) column: FieldRef,
    pub(super) bytes: [Vec<u8>; 2],
}

impl ColumnBounds {
    /// Returns both bounds, of which a malformed one is null; `None` for a type whose bounds are not used.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "a column without bounds keeps every file"
    )]
    pub(super) fn decode(&self) -> Option<ArrayRef> {
        let bytes = self.bytes.each_ref().map(Vec::as_slice);
        Some(match self.column.data_type() {
            DataType::Int32 | DataType::Int64 => Arc::new(Int64Array::from_iter(bytes.map(long))),
            DataType::Date32 => Arc::new(Date32Array::from_iter(bytes.map(int))),
            DataType::Timestamp(TimeUnit::Microsecond, zone) => Arc::new(
                TimestampMicrosecondArray::from_iter(bytes.map(long))
                    .with_timezone_opt(zone.clone()),
            ),
            DataType::Decimal128(precision, scale) => {
                let digits = Decimal128Array::from_iter(bytes.map(unscaled));
                Arc::new(digits.with_precision_and_scale(*precision, *scale).ok()?)
            }
            DataType::Utf8 => Arc::new(StringArray::from_iter(
                bytes.map(|text| str::from_utf8(text).ok()),
            )),
            DataType::Binary => Arc::new(BinaryArray::from_iter_values(bytes)),
            _ => return None,
        })
    }
}

fn int(bytes: &[u8]) -> Option<i32> {
    bytes.try_into().ok().map(i32::from_le_bytes)
}

fn long(bytes: &[u8]) -> Option<i64> {
    bytes
        .try_into()
        .ok()
        .map(i64::from_le_bytes)
        .or_else(|| int(bytes).map(i64::from))
}

/// Refuses more bytes than a decimal has, because a wrong bound would skip rows.
fn unscaled(bytes: &[u8]) -> Option<i128> {
    crate::decimal::unscaled(bytes).filter(|_| bytes.len() <= 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promoted_integer_and_a_short_decimal_keep_their_signs() {
        assert_eq!(long(&(-2_i32).to_le_bytes()), Some(-2));
        assert_eq!(long(&i64::MIN.to_le_bytes()), Some(i64::MIN));
        assert_eq!(long(&[1, 2]), None);
        assert_eq!(unscaled(&[0xff, 0x7f]), Some(-129));
        assert_eq!(unscaled(&[0x00, 0x80]), Some(128));
        assert_eq!([unscaled(&[]), unscaled(&[1; 17])], [None; 2]);
    }
}
