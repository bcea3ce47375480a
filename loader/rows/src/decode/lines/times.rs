//! Rewrites the times of log lines in ISO 8601.

use std::ops::Range;

use jiff::civil::{DateTime, Time, date};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use crate::columns::ColumnType;

const MONTHS: [(&str, &str); 12] = [
    ("Jan", "01"),
    ("Feb", "02"),
    ("Mar", "03"),
    ("Apr", "04"),
    ("May", "05"),
    ("Jun", "06"),
    ("Jul", "07"),
    ("Aug", "08"),
    ("Sep", "09"),
    ("Oct", "10"),
    ("Nov", "11"),
    ("Dec", "12"),
];

/// The most that a time without a year or a zone is ahead of its record's timestamp.
const MAX_LEAD: SignedDuration = SignedDuration::from_hours(48);

fn month(name: &str) -> Option<&'static str> {
    MONTHS
        .iter()
        .find(|(own, _)| *own == name)
        .map(|(_, number)| *number)
}

/// Appends a time such as `10/Oct/2000:13:55:36 -0700` to `out`, and returns its place there.
pub(super) fn of_access_log(text: &str, out: &mut String) -> Option<Range<usize>> {
    let [
        _,
        _,
        b'/',
        _,
        _,
        _,
        b'/',
        _,
        _,
        _,
        _,
        b':',
        ..,
        b' ',
        _,
        _,
        _,
        _,
        _,
    ] = text.as_bytes()
    else {
        return None;
    };
    let (start, offset) = (out.len(), text.len() - 5);
    let (day, month, year) = (text.get(..2)?, month(text.get(3..6)?)?, text.get(7..11)?);
    let (clock, hours, minutes) = (
        text.get(12..offset - 1)?,
        text.get(offset..offset + 3)?,
        text.get(offset + 3..)?,
    );
    // Separate calls let the compiler copy the parts of a known length inline.
    out.push_str(year);
    out.push('-');
    out.push_str(month.get(..2)?);
    out.push('-');
    out.push_str(day);
    out.push('T');
    out.push_str(clock);
    out.push_str(hours);
    out.push(':');
    out.push_str(minutes.get(..2)?);
    Some(start..out.len())
}

/// Gives a time such as `Oct  1 22:14:15` the latest year in which it does not follow its record's timestamp.
pub(super) fn of_bsd_syslog(text: &str, timestamp_ms: i64) -> Option<String> {
    let mut parts = text.split_ascii_whitespace();
    let (month, day) = (
        month(parts.next()?)?.parse().ok()?,
        parts.next()?.parse().ok()?,
    );
    let clock: Time = parts.next()?.parse().ok()?;
    let stamped = Timestamp::from_millisecond(timestamp_ms)
        .ok()
        .filter(|_| timestamp_ms > 0)?;
    let latest = Offset::UTC
        .to_datetime(stamped)
        .checked_add(MAX_LEAD)
        .ok()?;
    // The 29th of February may be eight years back.
    let dates =
        (0..=8).filter_map(|back| jiff::civil::Date::new(latest.year() - back, month, day).ok());
    let time = dates
        .map(|date| DateTime::from_parts(date, clock))
        .find(|time| *time <= latest)?;
    Some(time.to_string())
}

/// Rewrites a date or a time, which has a format of `strptime`, in ISO 8601.
#[must_use]
pub fn to_iso(format: &str, text: &str) -> Option<String> {
    let parsed = strtime::parse(format, text).ok()?;
    Some(match parsed.to_timestamp() {
        Ok(instant) => instant.to_string(),
        Err(_) if parsed.hour().is_some() => parsed.to_datetime().ok()?.to_string(),
        Err(_) => parsed.to_date().ok()?.to_string(),
    })
}

/// Returns the type of the values in a format, by trying it on one time.
pub(super) fn column_type(format: &str) -> Result<ColumnType, String> {
    let sample = date(2026, 11, 30)
        .at(13, 4, 5, 0)
        .to_zoned_datetime(TimeZone::UTC)
        .map_err(|error| error.to_string())?;
    if format.contains("%Z") {
        return Err("`%Z` is ambiguous; use `%z`, or write the zone's name as it is and set `grouping.zone`".to_owned());
    }
    let text = strtime::format(format, &sample).map_err(|error| error.to_string())?;
    match to_iso(format, &text) {
        Some(iso) if iso.starts_with("2026-11-30T13") => Ok(ColumnType::TimestampUs),
        Some(iso) if iso == "2026-11-30" => Ok(ColumnType::Date),
        _ => Err(format!(
            "`{format}` does not give a whole date, or a date with its hour; one that does is \"%d/%m/%Y %H:%M:%S\""
        )),
    }
}
