//! A record's timestamp from a field of its JSON.

use clap::ValueEnum;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde_json::{Number, Value};

use super::input::BadLine;

/// The unit of a time since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Unit {
    S,
    Ms,
    Us,
    Ns,
}

pub(super) fn zone(name: &str) -> Result<TimeZone, jiff::Error> {
    TimeZoneDatabase::bundled().get(name)
}

/// Reads a time without an offset, such as `2026-11-30 12:00:00`.
fn local_time(text: &str) -> Option<jiff::civil::DateTime> {
    text.trim().parse().ok().filter(|_| text.contains('-'))
}

/// Reads the value of `field` as milliseconds since the epoch.
pub(super) fn time_ms(
    field: &str,
    value: &Value,
    unit: Option<Unit>,
    zone: Option<&TimeZone>,
) -> Result<i64, BadLine> {
    let no_time = || {
        let shown: String = value.to_string().chars().take(100).collect();
        BadLine::new(
            format!("has no time in the field `{field}`: {shown}"),
            "write a number since the epoch, or a time with its zone such as 2026-11-30T12:00:00Z; for CSV, --time-format names another form",
        )
    };
    let number = match value {
        Value::Number(number) => number.clone(),
        Value::String(text) => match text.trim().parse::<jiff::Timestamp>() {
            Ok(time) => return Ok(time.as_millisecond()),
            Err(_) if let Some(local) = local_time(text) => {
                let zone = zone.ok_or_else(|| {
                    BadLine::new(
                        format!("has a time without a zone in the field `{field}`: {value}"),
                        "name it, as in --timestamp-zone UTC or Europe/Berlin",
                    )
                })?;
                return Ok(zone
                    .to_timestamp(local)
                    .map_err(|_| no_time())?
                    .as_millisecond());
            }
            // Digits such as "20261130" may be a date: only a named unit makes them a number.
            Err(_) if unit.is_some() => text.trim().parse().map_err(|_| no_time())?,
            Err(_) => return Err(no_time()),
        },
        _ => return Err(no_time()),
    };
    let ms = in_ms(&number, unit.unwrap_or(Unit::Ms)).ok_or_else(no_time)?;
    // Each range begins in 1973 in its own unit. As milliseconds, it lies before that or after the year 5000.
    let (name, flag) = match (unit, ms.checked_ilog10()) {
        (None, Some(8..=10)) => ("seconds", "s"),
        (None, Some(14..=16)) => ("microseconds", "us"),
        (None, Some(17..)) => ("nanoseconds", "ns"),
        _ => return Ok(ms),
    };
    Err(BadLine::new(
        format!("has {number} in the field `{field}`, which looks like {name}, not milliseconds"),
        format!("name the unit: --timestamp-unit {flag} (or ms)"),
    ))
}

#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
fn in_ms(number: &Number, unit: Unit) -> Option<i64> {
    let (times, per) = match unit {
        Unit::S => (1_000_i32, 1_i32),
        Unit::Ms => (1, 1),
        Unit::Us => (1, 1_000),
        Unit::Ns => (1, 1_000_000),
    };
    if let Some(whole) = number.as_i64() {
        return Some(whole.checked_mul(times.into())?.div_euclid(per.into()));
    }
    let ms = (number.as_f64()? * f64::from(times) / f64::from(per)).round();
    (ms.abs() < 9e18).then_some(ms as i64)
}
