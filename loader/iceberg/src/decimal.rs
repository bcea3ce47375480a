//! The binary form of a decimal, which Iceberg and Parquet share.

/// Reads a decimal's digits from big-endian two's complement; `None` if there are no bytes.
pub(crate) fn unscaled(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first()?;
    let signed = i128::from(first.cast_signed());
    Some(
        rest.iter()
            .fold(signed, |number, byte| (number << 8) | i128::from(*byte)),
    )
}
