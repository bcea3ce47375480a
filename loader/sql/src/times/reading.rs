//! Reads text and numbers as times, and makes the keys by which text compares as a time.

use std::fmt::Write as _;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, Int64Array, StringArray, StringBuilder,
};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{cast, is_not_null, nullif};
use datafusion::arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::arrow::util::display::array_value_to_string;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::Expr;
use loader_rows::decode::{IsoTime, epoch_unit};

use super::arithmetic::whole;
use super::nanos::{self, DAY, SECOND, Zone};
use crate::array_function::ArrayFunction;
use crate::error::no_time;
use crate::observer::Omissions;

/// It gives the nanoseconds of every year up to 9999 a positive key of [`KEY_DIGITS`].
const KEY_BIAS: i128 = 2_000_000_000_000_000_000_000;
const KEY_DIGITS: usize = 22;
/// The days from 1970 to the year 10000.
const MAX_DAYS: u64 = 2_932_897;

/// The range of a cast to a timestamp, which counts nanoseconds.
const MAX_SECONDS: u64 = 9_223_372_036;

/// The treatment of a value that is no time.
#[derive(Debug, Clone)]
pub(crate) enum NonTimes {
    Fail,
    Null,
    /// It becomes null, and makes the answer incomplete unless it is the empty text.
    Count(Arc<Omissions>),
}

/// The unit of a number whose size suggests none.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DefaultUnit {
    None,
    Days,
    Seconds,
}

#[derive(Debug, Clone)]
pub(crate) struct TimeReader {
    /// The zone of text without an offset, and of results without one.
    pub(crate) zone: Zone,
    pub(crate) non_times: NonTimes,
}

impl TimeReader {
    fn function(&self, name: &str, result: DataType) -> ArrayFunction {
        let prefix = match self.non_times {
            NonTimes::Fail => "",
            NonTimes::Null => "try_",
            NonTimes::Count(_) => "checked_",
        };
        ArrayFunction::new(&format!("{prefix}{name}"), result)
            .adding_nulls(!matches!(self.non_times, NonTimes::Fail))
    }

    /// Converts an instant or a local time to the kind that `to` is.
    fn ticks(&self, time: i128, is_instant: bool, to: &DataType) -> Option<i64> {
        let converted = match (is_instant, matches!(to, DataType::Timestamp(_, Some(_)))) {
            (false, true) => self.zone.instant(time)?,
            (true, false) => self.zone.clock(time),
            _ => time,
        };
        nanos::to_ticks(converted, to)
    }

    /// Applies [`Self::non_times`] to the values that have become null.
    fn checked(&self, values: &ArrayRef, times: ArrayRef) -> EngineResult<ArrayRef> {
        if times.null_count() == values.logical_null_count() {
            return Ok(times);
        }
        let lost = (0..values.len()).filter(|row| values.is_valid(*row) && times.is_null(*row));
        let mut lost = lost.map(|row| array_value_to_string(values, row).unwrap_or_default());
        match &self.non_times {
            NonTimes::Fail => return Err(no_time(&lost.next().unwrap_or_default()).into()),
            NonTimes::Null => {}
            NonTimes::Count(omissions) => {
                let lost = Vec::from_iter(lost.filter(|text| !text.is_empty()));
                let first = lost.first().map_or("", String::as_str);
                let kind = "values that are no times, taken as null";
                omissions.add("the statement", kind, lost.len() as u64, || {
                    format!("for example '{first:.40}'; `try_cast` leaves them out silently")
                });
            }
        }
        Ok(times)
    }

    pub(crate) fn of_text(self, text: Expr, to: DataType) -> Expr {
        self.function("parse_time", to)
            .call([text], move |[texts], to| self.parse(&texts, to))
    }

    pub(crate) fn parse(&self, texts: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
        // The planner takes a `case` or a union for text if its first branch is.
        let texts = cast(texts, &DataType::Utf8)?;
        let is_cast = !matches!(self.non_times, NonTimes::Count(_));
        let ticks = texts.as_string::<i32>().iter().map(|text| {
            if let Some(instant) = epoch_in(text?) {
                return self.ticks(instant, true, to);
            }
            let time = IsoTime::parse(text?)
                .filter(|time| is_cast || !time.has_clock || *to != DataType::Date32)?;
            self.ticks(time.nanos, time.has_zone, to)
        });
        let mut times = cast(&Int64Array::from_iter(ticks), to)?;
        // Arrow reads a few spellings that are not ISO 8601.
        if times.null_count() > texts.null_count() && is_cast {
            let is_read = is_not_null(&times)?;
            times = zip(&is_read, &times, &cast(&nullif(&texts, &is_read)?, to)?)?;
        }
        self.checked(&texts, times)
    }

    /// Reads a number of seconds, milliseconds, microseconds or nanoseconds since 1970, by its size.
    pub(crate) fn of_number(self, number: Expr, default: DefaultUnit, to: DataType) -> Expr {
        let name = match default {
            DefaultUnit::None => "from_epoch",
            DefaultUnit::Days => "from_epoch_or_days",
            DefaultUnit::Seconds => "from_epoch_or_seconds",
        };
        self.function(name, to)
            .call([number], move |[numbers], to| {
                let (integers, floats) = (
                    cast(&numbers, &DataType::Int64)?,
                    cast(&numbers, &DataType::Float64)?,
                );
                let ticks = integers
                    .as_primitive::<Int64Type>()
                    .iter()
                    .zip(floats.as_primitive::<Float64Type>())
                    .map(|(integer, float)| {
                        let (integer, millionths) =
                            (integer?, whole::<i128>((float?.fract() * 1e6).round())?);
                        let unit = match (epoch_unit(integer), default) {
                            (Some((_, per_second)), _) => SECOND / i128::from(per_second),
                            (None, DefaultUnit::Days) if integer.unsigned_abs() < MAX_DAYS => DAY,
                            (None, DefaultUnit::Seconds)
                                if integer.unsigned_abs() < MAX_SECONDS =>
                            {
                                SECOND
                            }
                            (None, _) => (integer == 0).then_some(SECOND)?,
                        };
                        self.ticks(
                            i128::from(integer) * unit + millionths * unit / 1_000_000,
                            unit != DAY,
                            to,
                        )
                    });
                self.checked(&numbers, cast(&Int64Array::from_iter(ticks), to)?)
            })
    }

    /// Calls `write` with each text and the key of its time. The value is null if it returns `None`.
    fn map_keys(
        &self,
        texts: &ArrayRef,
        write: impl Fn(&mut StringBuilder, &str, Option<i128>) -> Option<()>,
    ) -> EngineResult<ArrayRef> {
        let mut keys = StringBuilder::new();
        for text in cast(texts, &DataType::Utf8)?.as_string::<i32>() {
            let instant = text.and_then(IsoTime::parse).and_then(|time| {
                if time.has_zone {
                    Some(time.nanos)
                } else {
                    self.zone.instant(time.nanos)
                }
            });
            let key = match instant {
                None if matches!(self.non_times, NonTimes::Count(_)) => text.and_then(epoch_in),
                known => known,
            };
            let written =
                text.and_then(|text| write(&mut keys, text, key.map(|key| key + KEY_BIAS)));
            keys.append_option(written.map(|()| ""));
        }
        self.checked(texts, Arc::new(keys.finish()))
    }

    /// Returns text that compares as the times do, to the nanosecond.
    pub(crate) fn key(self, text: Expr) -> Expr {
        self.function("time_key", DataType::Utf8)
            .call([text], move |[texts], _| {
                self.map_keys(&texts, |out, text, key| {
                    write!(out, "{}", key.or_else(|| key_of_empty(text))?).ok()
                })
            })
    }

    /// Like [`Self::key`], but text that is no time stays as it is.
    pub(crate) fn key_or_text(self, text: Expr) -> Expr {
        ArrayFunction::new("time_key_or_text", DataType::Utf8).call([text], move |[texts], _| {
            if texts.as_string_opt::<i32>().is_some_and(|texts| {
                texts
                    .iter()
                    .flatten()
                    .all(|text| IsoTime::parse(text).is_none())
            }) {
                return Ok(texts);
            }
            self.map_keys(&texts, |out, text, key| match key {
                Some(key) => write!(out, "{key}").ok(),
                None => out.write_str(text).ok(),
            })
        })
    }

    /// Puts its key before each text, for [`without_key`]. Other text follows all times, unless it is counted.
    pub(crate) fn with_key(self, text: Expr) -> Expr {
        let of_others = (!matches!(self.non_times, NonTimes::Count(_))).then_some(2 * KEY_BIAS);
        self.function("with_time_key", DataType::Utf8)
            .call([text], move |[texts], _| {
                self.map_keys(&texts, |out, text, key| {
                    write!(
                        out,
                        "{}{text}",
                        key.or_else(|| key_of_empty(text)).or(of_others)?
                    )
                    .ok()
                })
            })
    }
}

/// The empty text often stands for "never", and precedes all times.
fn key_of_empty(text: &str) -> Option<i128> {
    text.is_empty().then_some(KEY_BIAS / 2)
}

/// Returns the instant of an integer in text.
fn epoch_in(text: &str) -> Option<i128> {
    let number = text.parse().ok()?;
    let (_, per_second) = epoch_unit(number)?;
    Some(i128::from(number) * SECOND / i128::from(per_second))
}

pub(crate) fn without_key(text: Expr) -> Expr {
    ArrayFunction::new("without_time_key", DataType::Utf8).call([text], |[texts], to| {
        Ok(Arc::new(StringArray::from_iter(
            cast(&texts, to)?
                .as_string::<i32>()
                .iter()
                .map(|text| text?.get(KEY_DIGITS..)),
        )))
    })
}
