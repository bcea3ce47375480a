//! Times in other spellings than ISO 8601, and numbers that count any unit since 1970.

use std::borrow::Cow;
use std::ops::Range;

use jiff::Timestamp;
use jiff::fmt::{rfc2822, strtime};
use jiff::tz::TimeZone;

use super::time::{parse_date, parse_time};
use super::{is_number, parse_decimal};
use crate::partitioner::TimeUnit;

/// The years 1980 to 2199. A number lies within them in at most one unit.
const EPOCH_SECONDS: Range<i64> = 315_532_800..7_258_118_400;
const UNITS_PER_SECOND: [(TimeUnit, i64); 4] = [
    (TimeUnit::Seconds, 1),
    (TimeUnit::Milliseconds, 1_000),
    (TimeUnit::Microseconds, 1_000_000),
    (TimeUnit::Nanoseconds, 1_000_000_000),
];

/// A format that begins with two numbers is missing, because either may be the month.
const FORMATS: [&str; 8] = [
    "%a %b %d %H:%M:%S %z %Y",
    "%a %b %e %H:%M:%S%.f %Y",
    "%a %b %d %Y %H:%M:%S GMT%z",
    "%d/%b/%Y:%H:%M:%S%.f %z",
    "%Y/%m/%d %H:%M:%S%.f %z",
    "%Y/%m/%d %H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f %z",
    "%b %e, %Y %I:%M:%S %p",
];
const TEXT_BYTES: Range<usize> = 9..100;

/// The meaning of a text that begins with `YYYY-MM-DD`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct IsoTime {
    /// Nanoseconds since 1970: in UTC if it has a zone, and otherwise on its own clock.
    pub nanos: i128,
    /// False for a date alone.
    pub has_clock: bool,
    /// True if it has an offset, or the name of a zone.
    pub has_zone: bool,
}

impl IsoTime {
    /// Reads a date or a time as loads do.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (date, clock) = text.split_at_checked("2026-11-30".len())?;
        let days = parse_date(date)?;
        if clock.is_empty() {
            return Some(Self {
                nanos: i128::from(days) * 86_400_000_000_000,
                has_clock: false,
                has_zone: false,
            });
        }
        let time = parse_time(text, &TimeZone::UTC)?;
        Some(Self {
            nanos: i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos),
            has_clock: true,
            has_zone: zone_of(text).is_some(),
        })
    }
}

/// Returns the unit that the size of a number suggests, and how many of it make a second.
#[inline]
#[must_use]
pub fn epoch_unit(number: i64) -> Option<(TimeUnit, i64)> {
    UNITS_PER_SECOND.into_iter().find(|(_, per_second)| {
        (EPOCH_SECONDS.start * per_second..EPOCH_SECONDS.end * per_second).contains(&number)
    })
}

/// Reads an integer in any unit as microseconds, if that is exact.
#[inline]
pub(super) fn epoch_micros(number: i64) -> Option<i64> {
    match epoch_unit(number) {
        Some((TimeUnit::Nanoseconds, _)) => (number % 1_000 == 0).then_some(number / 1_000),
        Some((_, per_second)) => Some(number * (1_000_000 / per_second)),
        None => (number == 0).then_some(0),
    }
}

/// Reads a number in any unit, which may have a fraction.
pub(crate) fn parse_epoch(text: &str) -> Option<Timestamp> {
    let billionths = parse_decimal(text, 38, 9)
        .ok()
        .filter(|_| is_number(text))?;
    let (_, per_second) = epoch_unit((billionths / 1_000_000_000).try_into().ok()?)?;
    Timestamp::from_nanosecond(billionths / i128::from(per_second)).ok()
}

/// Returns a time in ISO 8601, with the offset that it has.
pub(crate) fn in_iso8601(text: &str) -> Option<Cow<'_, str>> {
    if !TEXT_BYTES.contains(&text.len()) || text.contains(":60") {
        return None;
    }
    if parse_time(text, &TimeZone::UTC).is_some() {
        return Some(text.into());
    }
    if let Some(number) = text
        .strip_prefix("/Date(")
        .and_then(|rest| rest.strip_suffix(")/"))
    {
        return Some(
            Timestamp::from_millisecond(number.parse().ok()?)
                .ok()?
                .to_string()
                .into(),
        );
    }
    if !text.contains(':') {
        return None;
    }

    // RFC 2822 would read an unknown abbreviation, such as CET, as UTC.
    let text = without_zone_name(text).replace(" UTC", " +0000");
    if (text.ends_with(" GMT") || text.contains(['+', '-']))
        && let Ok(time) = rfc2822::parse(&text)
    {
        return Some(
            time.timestamp()
                .display_with_offset(time.offset())
                .to_string()
                .into(),
        );
    }
    let parsed = FORMATS
        .iter()
        .find_map(|format| strtime::parse(format, &text).ok())?;
    let clock = parsed
        .to_datetime()
        .ok()
        .filter(|clock| clock.year() >= 1_000)?;
    let offset = parsed
        .offset()
        .map(|offset| offset.to_string())
        .unwrap_or_default();
    Some(format!("{clock}{offset}").into())
}

/// Removes the name that Go and JavaScript write after an offset, as in `+0100 CET`.
fn without_zone_name(text: &str) -> &str {
    let before_name = |(sign, _)| {
        let (time, name) = text.split_at_checked(sign + 5)?;
        let has_offset = time
            .bytes()
            .skip(sign + 1)
            .all(|byte| byte.is_ascii_digit());
        let is_name = name
            .strip_prefix(' ')?
            .starts_with(|c: char| c == '(' || c.is_ascii_uppercase());
        (has_offset && is_name).then_some(time)
    };
    text.match_indices(['+', '-'])
        .find_map(before_name)
        .unwrap_or(text)
}

/// Returns the part of a time in ISO 8601 that follows its clock; `None` for a local time.
pub(crate) fn zone_of(time: &str) -> Option<&str> {
    let clock = time.trim().get("20261130T1".len()..)?;
    clock.get(clock.find(['Z', 'z', '+', '-', '[', 'U', 'G'])?..)
}

/// Returns true for a time in ISO 8601 whose offset or zone says more than its instant.
#[inline]
pub(crate) fn has_offset(time: &str) -> bool {
    !ends_in_utc(time)
        && zone_of(time).is_some_and(|zone| zone.contains(|c| matches!(c, '1'..='9' | '/')))
}

/// Returns true for the usual spellings of UTC, which need no search for the zone.
#[inline]
pub(super) fn ends_in_utc(time: &str) -> bool {
    ["Z", "+00", "+00:00", "+0000"]
        .iter()
        .any(|utc| time.ends_with(utc))
}
