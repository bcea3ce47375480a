//! A place in a log, as people write it.

use broker_common::quantity::duration;
use jiff::civil::Date;
use jiff::tz::TimeZone;

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    Earliest,
    Latest,
    Offset(i64),
    Time(jiff::Timestamp),
}

impl std::str::FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Ok(offset) = text.parse::<i64>() {
            return if offset >= 0 {
                Ok(Self::Offset(offset))
            } else {
                Err("an offset is 0 or more".to_owned())
            };
        }
        time_or_day(text)
            .map(Self::Time)
            .map_err(|_| format!("expected earliest, latest, an offset, {TIMES}"))
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Offset(offset) => offset.fmt(f),
            Self::Time(time) => time.fmt(f),
        }
    }
}

impl Position {
    pub fn time_ms(self) -> Option<i64> {
        let Self::Time(time) = self else { return None };
        Some(next_millisecond(time))
    }
}

/// Returns the first record timestamp at or after `time`.
pub fn next_millisecond(time: jiff::Timestamp) -> i64 {
    time.as_millisecond() + i64::from(time.subsec_nanosecond() % 1_000_000 > 0)
}

pub const TIMES: &str = "a time such as 2026-11-30T12:00:00Z, -1h or now, or a day such as 2026-11-30, today or yesterday";

/// Parses an RFC 3339 time, a time relative to now, or a day that begins at midnight UTC.
pub fn time_or_day(text: &str) -> Result<jiff::Timestamp, String> {
    time_at(text, jiff::Timestamp::now()).ok_or_else(|| format!("expected {TIMES}"))
}

fn time_at(text: &str, now: jiff::Timestamp) -> Option<jiff::Timestamp> {
    if let Some(ago) = text.strip_prefix('-').and_then(|ago| duration(ago).ok()) {
        return now.checked_sub(ago).ok();
    }
    let today = TimeZone::UTC.to_datetime(now).date();
    let day = match text {
        "now" => return Some(now),
        "today" => Ok(today),
        "yesterday" => today.yesterday(),
        // `Date`'s own parser would also accept a time without an offset, and drop the time.
        _ => Date::strptime("%Y-%m-%d", text),
    };
    let midnight = day.and_then(|day| TimeZone::UTC.to_timestamp(day.at(0, 0, 0, 0)));
    midnight.or_else(|_| text.parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_times_count_from_now_and_days_are_those_of_utc() {
        let now = "2026-03-01T00:30:00Z".parse().unwrap();
        for (text, expected) in [
            ("now", "2026-03-01T00:30:00Z"),
            ("-1h30m", "2026-02-28T23:00:00Z"),
            ("today", "2026-03-01T00:00:00Z"),
            ("yesterday", "2026-02-28T00:00:00Z"),
        ] {
            assert_eq!(time_at(text, now), expected.parse().ok(), "{text}");
        }
    }

    #[test]
    fn a_day_begins_at_midnight_utc_and_a_time_needs_its_offset() {
        let time = Position::Time("2026-12-17T00:00:00Z".parse().unwrap());
        assert_eq!("2026-12-17".parse(), Ok(time));
        assert_eq!("2026-12-17T01:00:00+01:00".parse(), Ok(time));
        assert_eq!("20261217".parse(), Ok(Position::Offset(20_261_217)));
        for wrong in [
            "2026-12-17T10:00",
            "2026-12",
            "2026-02-30",
            "1h",
            "-1",
            "-h",
            "-9999999w",
        ] {
            assert!(wrong.parse::<Position>().is_err(), "{wrong}");
        }
    }
}
