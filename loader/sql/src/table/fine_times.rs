//! Times that are finer than their column of microseconds. The rest column has their exact text.

use std::borrow::Cow;
use std::iter::repeat;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, Int64Array, StringArray, TimestampMicrosecondArray,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::cast_utils::parse_decimal;
use datafusion::arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, FieldRef, TimeUnit,
};
use datafusion::arrow::error::ArrowError;
use datafusion::error::DataFusionError;

use crate::error::Error;
use crate::json;

/// Ends the name of a hidden column that has another column's leftovers as JSON.
const LEFTOVERS_SUFFIX: &str = "\0leftovers";

/// Returns the name of the hidden column with the leftovers of `column`.
pub(crate) fn leftovers_name(column: &str) -> String {
    format!("{column}{LEFTOVERS_SUFFIX}")
}

/// Returns the column whose leftovers a column of this name has, if it is such a hidden one.
pub(crate) fn owner_of_leftovers(name: &str) -> Option<&str> {
    name.strip_suffix(LEFTOVERS_SUFFIX)
}

/// Returns true if a type has times in microseconds, at any depth.
pub(crate) fn has_microseconds(known: &DataType) -> bool {
    as_text(known) != *known
}

/// Returns the same type with nanoseconds in place of microseconds.
pub(crate) fn in_nanoseconds(known: &DataType) -> DataType {
    replace_microseconds(known, |zone| {
        DataType::Timestamp(TimeUnit::Nanosecond, zone)
    })
}

/// Returns the same type with text in place of the times in microseconds.
pub(crate) fn as_text(known: &DataType) -> DataType {
    replace_microseconds(known, |_| DataType::Utf8)
}

/// Replaces the times in microseconds, at any depth, by the type that `for_zone` returns.
fn replace_microseconds(known: &DataType, for_zone: fn(Option<Arc<str>>) -> DataType) -> DataType {
    let inner = |field: &FieldRef| {
        let data_type = replace_microseconds(field.data_type(), for_zone);
        Arc::new(field.as_ref().clone().with_data_type(data_type))
    };
    match known {
        DataType::Timestamp(TimeUnit::Microsecond, zone) => for_zone(zone.clone()),
        DataType::List(element) => DataType::List(inner(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(inner(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inner).collect()),
        other => other.clone(),
    }
}

/// Returns the nanoseconds that a time has beyond its stored `micros`, or `None` if its JSON does not show them.
pub(crate) fn lost_nanos(json: &str, micros: i64) -> Option<i64> {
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

/// Returns the `stored` times as text, each with the nanoseconds that it has `lost`. Unlike [`exact`], it takes any year.
pub(super) fn texts(
    stored: &TimestampMicrosecondArray,
    lost: &[Option<i64>],
) -> Result<ArrayRef, ArrowError> {
    Ok(with_lost_nanos(json::time_texts(stored)?, stored, lost))
}

/// Adds the nanoseconds that the `stored` times have `lost` to their `rounded` texts in ISO 8601.
pub(crate) fn with_lost_nanos(
    rounded: ArrayRef,
    stored: &TimestampMicrosecondArray,
    lost: &[Option<i64>],
) -> ArrayRef {
    if lost.iter().flatten().all(|nanos| *nanos == 0) {
        return rounded;
    }

    let rows = rounded.as_string::<i32>().iter().zip(stored).zip(lost);
    let exact = rows.map(|((text, micros), lost)| match lost {
        None | Some(0) => text.map(Cow::Borrowed),
        Some(lost) => {
            with_fraction(text?, micros?.rem_euclid(1_000_000) * 1_000 + lost).map(Cow::Owned)
        }
    });
    Arc::new(StringArray::from_iter(exact))
}

/// Gives a time in ISO 8601 another fraction of a second.
fn with_fraction(time: &str, nanos: i64) -> Option<String> {
    let (seconds, rest) = time.split_at_checked(time.find('T')? + "Thh:mm:ss".len())?;
    let offset = rest.trim_start_matches(|next: char| next == '.' || next.is_ascii_digit());
    Some(format!("{seconds}.{nanos:09}{offset}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_has_its_nanoseconds_in_any_year_and_zone() {
        let last_of_9999 = 253_402_300_799_999_999;
        let stored = [Some(0), Some(500_000), Some(-1), Some(last_of_9999), None];
        let stored = TimestampMicrosecondArray::from_iter(stored).with_timezone("-05:00");

        let texts = texts(&stored, &[Some(1), Some(0), Some(999), Some(999), Some(0)]).unwrap();
        assert_eq!(
            Vec::from_iter(texts.as_string::<i32>()),
            [
                Some("1969-12-31T19:00:00.000000001-05:00"),
                Some("1969-12-31T19:00:00.500-05:00"),
                Some("1969-12-31T18:59:59.999999999-05:00"),
                Some("9999-12-31T18:59:59.999999999-05:00"),
                None
            ]
        );
    }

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
