//! Sums, multiples and differences that follow the calendar.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, IntervalMonthDayNanoArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
};
use datafusion::arrow::error::ArrowError;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{Expr, Operator};
use jiff::Span;
use jiff::civil::DateTime;

use super::nanos::{self, DAY, Zone, out_of_range};
use crate::array_function::ArrayFunction;
use crate::intervals::INTERVAL;

fn pairs<A, B>(
    left: impl IntoIterator<Item = Option<A>>,
    right: impl IntoIterator<Item = Option<B>>,
) -> impl Iterator<Item = Option<(A, B)>> {
    left.into_iter()
        .zip(right)
        .map(|(left, right)| left.zip(right))
}

/// Like [`nanos::map`] for intervals.
fn map_to_intervals<T>(
    values: impl Iterator<Item = Option<T>>,
    interval_of: impl Fn(T) -> Option<IntervalMonthDayNano>,
) -> EngineResult<ArrayRef> {
    let intervals = values.map(|value| {
        value
            .map(|value| interval_of(value).ok_or_else(out_of_range))
            .transpose()
    });
    Ok(Arc::new(
        intervals.collect::<EngineResult<IntervalMonthDayNanoArray>>()?,
    ))
}

/// Takes a local time as one in the zone of `result`.
pub(super) fn instant_on_clock(clock: Expr, result: DataType) -> Expr {
    ArrayFunction::new("instant_on_clock", result).call([clock], |[clocks], result| {
        let zone = Zone::of(result)?;
        nanos::map(nanos::of_array(&clocks)?, result, |clock| {
            zone.instant(clock)
        })
    })
}

/// Adds or subtracts months and days on the local clock, and then the time that elapses.
pub(super) fn shifted(time: Expr, operator: Operator, interval: Expr, result: DataType) -> Expr {
    let (name, sign) = if operator == Operator::Plus {
        ("add_interval", 1)
    } else {
        ("subtract_interval", -1)
    };
    ArrayFunction::new(name, result).call([time, interval], move |[times, intervals], result| {
        let (zone, intervals) = (Zone::of(result)?, cast(&intervals, &INTERVAL)?);
        let operands = pairs(
            nanos::of_array(&times)?,
            intervals.as_primitive::<IntervalMonthDayNanoType>(),
        );
        nanos::map(operands, result, |(mut time, interval)| {
            if interval.months != 0 {
                let months = Span::new()
                    .try_months(interval.months.checked_mul(sign)?)
                    .ok()?;
                time = zone.instant(nanos::of_civil(
                    nanos::to_civil(zone.clock(time))?
                        .checked_add(months)
                        .ok()?,
                ))?;
            }
            if interval.days != 0 {
                time = zone.instant(
                    zone.clock(time) + i128::from(interval.days.checked_mul(sign)?) * DAY,
                )?;
            }
            Some(time + i128::from(interval.nanoseconds) * i128::from(sign))
        })
    })
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a cast that saturates fails the conversion"
)]
pub(super) fn whole<T: TryFrom<i128>>(number: f64) -> Option<T> {
    (number as i128)
        .try_into()
        .ok()
        .filter(|_| number.abs() < 1e30)
}

/// Multiplies or divides an interval or a difference of times, to the microsecond.
#[expect(clippy::cast_precision_loss, reason = "the factor is a float too")]
pub(crate) fn scaled(length: Expr, operator: Operator, factor: Expr, result: DataType) -> Expr {
    let divides = operator == Operator::Divide;
    let scale = move |value: f64, factor: f64| {
        if divides {
            value / factor
        } else {
            value * factor
        }
    };
    ArrayFunction::new(
        if divides {
            "divide_interval"
        } else {
            "multiply_interval"
        },
        result,
    )
    .call([length, factor], move |[lengths, factors], result| {
        let (factors, lengths) = (cast(&factors, &DataType::Float64)?, cast(&lengths, result)?);
        let factors = factors.as_primitive::<Float64Type>();
        if divides
            && factors
                .iter()
                .enumerate()
                .any(|(row, factor)| factor == Some(0.0) && lengths.is_valid(row))
        {
            return Err(ArrowError::DivideByZero.into());
        }
        let Some(intervals) = lengths.as_primitive_opt::<IntervalMonthDayNanoType>() else {
            return nanos::map(
                pairs(nanos::of_array(&lengths)?, factors),
                result,
                |(nanos, factor)| {
                    Some(whole::<i128>(scale(nanos as f64 / 1e3, factor).round())? * 1_000)
                },
            );
        };
        map_to_intervals(pairs(intervals, factors), |(interval, factor)| {
            from_fractions(
                [
                    interval.months.into(),
                    interval.days.into(),
                    interval.nanoseconds as f64 / 1e3,
                ]
                .map(|part| scale(part, factor)),
            )
        })
    })
}

/// Turns the fraction of a month into days, and that of a day into a time.
fn from_fractions([months, days, micros]: [f64; 3]) -> Option<IntervalMonthDayNano> {
    let days = days + (months.fract() * 30e6).round() / 1e6;
    let micros: i64 = whole(days.fract().mul_add(86_400e6, micros).round())?;
    Some(IntervalMonthDayNano::new(
        whole(months)?,
        whole(days)?,
        micros.checked_mul(1_000)?,
    ))
}

/// Subtracts two local times field by field, so that the result has months.
pub(crate) fn age(end: Expr, start: Expr) -> Expr {
    ArrayFunction::new("age", INTERVAL).call([end, start], |[ends, starts], _| {
        map_to_intervals(
            pairs(nanos::of_array(&ends)?, nanos::of_array(&starts)?),
            |(end, start)| {
                let age = calendar_difference(
                    nanos::to_civil(start.min(end))?,
                    nanos::to_civil(start.max(end))?,
                )?;
                if start <= end {
                    Some(age)
                } else {
                    age.checked_neg()
                }
            },
        )
    })
}

fn calendar_difference(earlier: DateTime, later: DateTime) -> Option<IntervalMonthDayNano> {
    let time = later.time().duration_since(earlier.time()).as_nanos();
    let days = later.day() - earlier.day() - i8::from(time < 0);
    let months = i32::from(later.year() - earlier.year()) * 12
        + i32::from(later.month() - earlier.month() - i8::from(days < 0));
    let borrowed = if days < 0 { earlier.days_in_month() } else { 0 };
    Some(IntervalMonthDayNano::new(
        months,
        (days + borrowed).into(),
        time.rem_euclid(DAY).try_into().ok()?,
    ))
}
