//! Times that are finer than their column of microseconds. The rest column has their exact text.

use std::iter::repeat;
use std::sync::Arc;

use datafusion::arrow::array::{Array as _, ArrayRef, Int64Array, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::cast_utils::parse_decimal;
use datafusion::arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, FieldRef, TimeUnit,
};
use datafusion::arrow::error::ArrowError;
use datafusion::error::DataFusionError;

use crate::error::Error;

/// Returns the same type with nanoseconds in place of microseconds, at any depth.
pub(super) fn in_nanoseconds(known: &DataType) -> DataType {
    let finer = |field: &FieldRef| {
        let data_type = in_nanoseconds(field.data_type());
        Arc::new(field.as_ref().clone().with_data_type(data_type))
    };
    match known {
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            DataType::Timestamp(TimeUnit::Nanosecond, zone.clone())
        }
        DataType::List(element) => DataType::List(finer(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(finer(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(finer).collect()),
        other => other.clone(),
    }
}

/// Returns the nanoseconds that a time has beyond its stored `micros`, or `None` if its JSON does not show them.
pub(super) fn lost_nanos(json: &str, micros: i64) -> Option<i64> {
    let text = json.trim_matches('"');

    // A number has the unit in which it agrees with the stored time.
    let in_unit = |digits_below_unit| {
        let nanos =
            parse_decimal::<Decimal128Type>(text, DECIMAL128_MAX_PRECISION, digits_below_unit)
                .ok()?;
        let lost = i64::try_from(nanos - i128::from(micros) * 1_000).ok()?;
        (0..1_000).contains(&lost).then_some(lost)
    };
    if text.parse::<f64>().is_ok() {
        return [0, 3, 6, 9].into_iter().find_map(in_unit);
    }

    // Whatever the layout and the zone of a text, its fraction begins with the stored microseconds.
    let stored_digits = format!("{:06}", micros.rem_euclid(1_000_000));
    let mut fractions = text.split(['.', ',']).skip(1);
    let rest = fractions.find_map(|fraction| fraction.strip_prefix(&stored_digits))?;
    let digits = rest
        .chars()
        .take_while(char::is_ascii_digit)
        .chain(repeat('0'));
    String::from_iter(digits.take(3)).parse().ok()
}

/// Returns the `stored` times with the `wanted` type of nanoseconds, each with those that it has `lost`.
///
/// # Errors
/// A time is outside the range of that type.
pub(super) fn exact(
    stored: &TimestampMicrosecondArray,
    lost: &[Option<i64>],
    wanted: &DataType,
) -> Result<ArrayRef, ArrowError> {
    let in_nanos = |(micros, lost): (Option<i64>, &Option<i64>)| {
        micros?.checked_mul(1_000)?.checked_add(lost.unwrap_or(0))
    };
    let nanos = Int64Array::from_iter(stored.iter().zip(lost).map(in_nanos));
    if nanos.null_count() > stored.null_count() {
        let refusal = Error::refused(
            "--lossless reads times in nanoseconds, which cannot hold one outside the years 1678 to 2261",
            "leave out that column or --lossless; to replay such records, use `logferry cat --output json`",
        );
        return Err(ArrowError::ExternalError(Box::new(DataFusionError::from(
            refusal,
        ))));
    }
    cast(&nanos, wanted)
}

#[cfg(test)]
mod tests {
    use super::lost_nanos;

    #[test]
    fn lost_nanoseconds_are_found_in_any_unit_and_layout() {
        for (json, lost) in [
            ("1760220855123456789", Some(789)),
            ("1760220855123.4567", Some(700)),
            ("\"1760220855.123456001\"", Some(1)),
            ("\"2025-10-11T22:14:15.123456789Z\"", Some(789)),
            ("\"12.10.2025 00:14:15,12345678 +0200\"", Some(780)),
            ("\"2025-10-11 22:14:15.123456\"", Some(0)),
            ("17", None),
            ("\"yesterday\"", None),
        ] {
            assert_eq!(lost_nanos(json, 1_760_220_855_123_456), lost, "{json}");
        }
        assert_eq!(lost_nanos("-1", -1), Some(999));
    }
}
