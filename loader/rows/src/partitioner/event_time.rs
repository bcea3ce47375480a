//! The values of a column as event times, in milliseconds rounded down.

use std::ops::Range;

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
pub(crate) enum TimeLookup {
    Time(i64),
    /// A number that overflows in milliseconds.
    Beyond,
    /// Text that is not a time.
    Unreadable,
    Nothing,
}

/// One source of event times.
pub(crate) struct TimeValues<'a> {
    values: TimeArray<'a>,
    nulls: Option<&'a NullBuffer>,
    /// True if the values are readings of a clock in the grouping's zone.
    is_local: bool,
}

enum TimeArray<'a> {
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
            values: TimeArray::Int64(timestamps, TimeUnit::Milliseconds),
            nulls: None,
            is_local: false,
        }
    }

    /// Takes a column; `unit` applies to plain numbers.
    pub(crate) fn of_column(column: &'a ArrayRef, unit: TimeUnit) -> Self {
        fn all<T: ArrowPrimitiveType>(column: &ArrayRef) -> &[T::Native] {
            column.as_primitive::<T>().values()
        }
        let values = match column.data_type() {
            DataType::Int32 => TimeArray::Int32(all::<Int32Type>(column), unit),
            DataType::Int64 => TimeArray::Int64(all::<Int64Type>(column), unit),
            DataType::Float64 => TimeArray::Float(all::<Float64Type>(column), unit),
            DataType::Decimal128(_, scale) => {
                let one = 10_i128.saturating_pow(scale.unsigned_abs().into());
                TimeArray::Decimal(all::<Decimal128Type>(column), one, unit)
            }
            DataType::Timestamp(Resolution::Millisecond, _) => TimeArray::Int64(
                all::<TimestampMillisecondType>(column),
                TimeUnit::Milliseconds,
            ),
            DataType::Timestamp(Resolution::Microsecond, _) => TimeArray::Int64(
                all::<TimestampMicrosecondType>(column),
                TimeUnit::Microseconds,
            ),
            DataType::Timestamp(Resolution::Nanosecond, _) => TimeArray::Int64(
                all::<TimestampNanosecondType>(column),
                TimeUnit::Nanoseconds,
            ),
            DataType::Date32 => TimeArray::Date(all::<Date32Type>(column)),
            DataType::Utf8 => TimeArray::Text(column.as_string()),
            _ => TimeArray::Nothing,
        };
        Self {
            values,
            nulls: column.nulls(),
            is_local: matches!(column.data_type(), DataType::Timestamp(_, None)),
        }
    }

    /// Returns the times from `row` on for as long as they are within `span`. Returns none if the column has nulls or
    /// needs a conversion.
    #[inline]
    pub(super) fn run_within(&self, row: usize, span: Range<i64>) -> &'a [i64] {
        let (TimeArray::Int64(all, TimeUnit::Milliseconds), None, false) =
            (&self.values, self.nulls, self.is_local)
        else {
            return &[];
        };
        // The values 0 and -1 mean that there is no time.
        let span = span.start.max(1)..span.end;
        let mut runs = all
            .get(row..)
            .unwrap_or_default()
            .split(|time| !span.contains(time));
        runs.next().unwrap_or_default()
    }

    /// Returns the time of a row; text without an offset is read in `zone`.
    #[inline]
    pub(crate) fn at(&self, row: usize, zone: &TimeZone) -> TimeLookup {
        if self.nulls.is_some_and(|nulls| nulls.is_null(row)) {
            return TimeLookup::Nothing;
        }
        let found = match self.values {
            TimeArray::Int64(all, unit) => all.get(row).map(|value| number(*value, 0, unit)),
            TimeArray::Int32(all, unit) => {
                all.get(row).map(|value| number((*value).into(), 0, unit))
            }
            TimeArray::Float(all, unit) => all.get(row).map(|value| float(*value, unit)),
            TimeArray::Decimal(all, one, unit) => {
                all.get(row).map(|value| decimal(*value, one, unit))
            }
            TimeArray::Date(all) => all
                .get(row)
                .map(|days| TimeLookup::Time(i64::from(*days) * 86_400_000)),
            TimeArray::Text(all) => Some(text(all.value(row), zone)),
            TimeArray::Nothing => None,
        };
        match found {
            Some(TimeLookup::Time(ms)) if self.is_local => {
                local(ms, zone).map_or(TimeLookup::Beyond, TimeLookup::Time)
            }
            found => found.unwrap_or(TimeLookup::Nothing),
        }
    }
}

/// Converts `whole` units plus `thousandths` of a unit.
#[inline]
fn number(whole: i64, thousandths: i64, unit: TimeUnit) -> TimeLookup {
    if matches!((whole, thousandths), (0 | -1, 0)) {
        return TimeLookup::Nothing;
    }
    match unit {
        TimeUnit::Milliseconds => TimeLookup::Time(whole),
        TimeUnit::Microseconds => TimeLookup::Time(whole.div_euclid(1_000)),
        TimeUnit::Nanoseconds => TimeLookup::Time(whole.div_euclid(1_000_000)),
        TimeUnit::Seconds => whole
            .checked_mul(1_000)
            .and_then(|ms| ms.checked_add(thousandths))
            .map_or(TimeLookup::Beyond, TimeLookup::Time),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the casts saturate, and the result is checked against the window"
)]
fn float(value: f64, unit: TimeUnit) -> TimeLookup {
    let whole = value.floor();
    number(whole as i64, ((value - whole) * 1_000.0) as i64, unit)
}

fn decimal(value: i128, one: i128, unit: TimeUnit) -> TimeLookup {
    let thousandths = value.rem_euclid(one).saturating_mul(1_000) / one;
    match (value.div_euclid(one).try_into(), thousandths.try_into()) {
        (Ok(whole), Ok(thousandths)) => number(whole, thousandths, unit),
        _ => TimeLookup::Beyond,
    }
}

fn text(value: &str, zone: &TimeZone) -> TimeLookup {
    parse_time(value, zone).map_or(TimeLookup::Unreadable, |time| {
        TimeLookup::Time(time.seconds * 1_000 + i64::from(time.nanos / 1_000_000))
    })
}

fn local(ms: i64, zone: &TimeZone) -> Option<i64> {
    let reading = TimeZone::UTC.to_datetime(jiff::Timestamp::from_millisecond(ms).ok()?);
    Some(zone.to_timestamp(reading).ok()?.as_millisecond())
}
