//! The values of a column as event times, in milliseconds rounded down.

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, StringArray};
use arrow_buffer::NullBuffer;
use arrow_schema::{DataType, TimeUnit as Resolution};
use jiff::tz::TimeZone;

use super::TimeUnit;
use crate::decode::time::parse_time;

/// An event time, or the reason why a source has none.
#[derive(Clone, Copy)]
pub(super) enum Found {
    Time(i64),
    /// A number that overflows in milliseconds.
    Beyond,
    /// Text that is not a time.
    Unreadable,
    Nothing,
}

/// One source of event times.
pub(super) struct TimeValues<'a> {
    values: Values<'a>,
    nulls: Option<&'a NullBuffer>,
    /// True if the values are readings of a clock in the grouping's zone.
    is_local: bool,
}

enum Values<'a> {
    Int32(&'a [i32], TimeUnit),
    Int64(&'a [i64], TimeUnit),
    Float(&'a [f64], TimeUnit),
    /// Unscaled values, and the value that stands for 1.
    Decimal(&'a [i128], i128, TimeUnit),
    Date(&'a [i32]),
    Text(&'a StringArray),
    Nothing,
}

impl<'a> TimeValues<'a> {
    pub(super) const fn of_records(timestamps: &'a [i64]) -> Self {
        Self {
            values: Values::Int64(timestamps, TimeUnit::Milliseconds),
            nulls: None,
            is_local: false,
        }
    }

    /// Takes a column; `unit` applies to plain numbers.
    pub(super) fn of_column(column: &'a ArrayRef, unit: TimeUnit) -> Self {
        fn all<T: ArrowPrimitiveType>(column: &ArrayRef) -> &[T::Native] {
            column.as_primitive::<T>().values()
        }
        let values = match column.data_type() {
            DataType::Int32 => Values::Int32(all::<Int32Type>(column), unit),
            DataType::Int64 => Values::Int64(all::<Int64Type>(column), unit),
            DataType::Float64 => Values::Float(all::<Float64Type>(column), unit),
            DataType::Decimal128(_, scale) => {
                let one = 10_i128.saturating_pow(scale.unsigned_abs().into());
                Values::Decimal(all::<Decimal128Type>(column), one, unit)
            }
            DataType::Timestamp(Resolution::Millisecond, _) => Values::Int64(
                all::<TimestampMillisecondType>(column),
                TimeUnit::Milliseconds,
            ),
            DataType::Timestamp(Resolution::Microsecond, _) => Values::Int64(
                all::<TimestampMicrosecondType>(column),
                TimeUnit::Microseconds,
            ),
            DataType::Timestamp(Resolution::Nanosecond, _) => Values::Int64(
                all::<TimestampNanosecondType>(column),
                TimeUnit::Nanoseconds,
            ),
            DataType::Date32 => Values::Date(all::<Date32Type>(column)),
            DataType::Utf8 => Values::Text(column.as_string()),
            _ => Values::Nothing,
        };
        Self {
            values,
            nulls: column.nulls(),
            is_local: matches!(column.data_type(), DataType::Timestamp(_, None)),
        }
    }

    /// Returns the time of a row; text without an offset is read in `zone`.
    #[inline]
    pub(super) fn at(&self, row: usize, zone: &TimeZone) -> Found {
        if self.nulls.is_some_and(|nulls| nulls.is_null(row)) {
            return Found::Nothing;
        }
        let found = match self.values {
            Values::Int64(all, unit) => all.get(row).map(|value| number(*value, 0, unit)),
            Values::Int32(all, unit) => all.get(row).map(|value| number((*value).into(), 0, unit)),
            Values::Float(all, unit) => all.get(row).map(|value| float(*value, unit)),
            Values::Decimal(all, one, unit) => all.get(row).map(|value| decimal(*value, one, unit)),
            Values::Date(all) => all
                .get(row)
                .map(|days| Found::Time(i64::from(*days) * 86_400_000)),
            Values::Text(all) => Some(text(all.value(row), zone)),
            Values::Nothing => None,
        };
        match found {
            Some(Found::Time(ms)) if self.is_local => {
                local(ms, zone).map_or(Found::Beyond, Found::Time)
            }
            found => found.unwrap_or(Found::Nothing),
        }
    }
}

/// Converts `whole` units plus `thousandths` of a unit.
#[inline]
fn number(whole: i64, thousandths: i64, unit: TimeUnit) -> Found {
    if matches!((whole, thousandths), (0 | -1, 0)) {
        return Found::Nothing;
    }
    match unit {
        TimeUnit::Milliseconds => Found::Time(whole),
        TimeUnit::Microseconds => Found::Time(whole.div_euclid(1_000)),
        TimeUnit::Nanoseconds => Found::Time(whole.div_euclid(1_000_000)),
        TimeUnit::Seconds => whole
            .checked_mul(1_000)
            .and_then(|ms| ms.checked_add(thousandths))
            .map_or(Found::Beyond, Found::Time),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the casts saturate, and the result is checked against the window"
)]
fn float(value: f64, unit: TimeUnit) -> Found {
    let whole = value.floor();
    number(whole as i64, ((value - whole) * 1_000.0) as i64, unit)
}

fn decimal(value: i128, one: i128, unit: TimeUnit) -> Found {
    let thousandths = value.rem_euclid(one).saturating_mul(1_000) / one;
    match (value.div_euclid(one).try_into(), thousandths.try_into()) {
        (Ok(whole), Ok(thousandths)) => number(whole, thousandths, unit),
        _ => Found::Beyond,
    }
}

fn text(value: &str, zone: &TimeZone) -> Found {
    parse_time(value, zone).map_or(Found::Unreadable, |time| {
        Found::Time(time.seconds * 1_000 + i64::from(time.nanos / 1_000_000))
    })
}

fn local(ms: i64, zone: &TimeZone) -> Option<i64> {
    let reading = TimeZone::UTC.to_datetime(jiff::Timestamp::from_millisecond(ms).ok()?);
    Some(zone.to_timestamp(reading).ok()?.as_millisecond())
}
