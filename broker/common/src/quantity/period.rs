//! A duration as job files write it: `"30d"`, `"15m"`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{NotADuration, duration};

/// Units that a period is shown in.
const UNITS: [(&str, i64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// A length of event time: whole milliseconds, never negative. Text form `2w`, `30d`, `36h`, `15m`,
/// `10s`, `250ms`, or several of them; a day has 24 hours, since a window of event time ignores the calendar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Period {
    ms: i64,
}

impl Period {
    /// A period of `days` days of 24 hours.
    #[must_use]
    pub const fn days(days: u16) -> Self {
        Self {
            ms: days as i64 * 86_400_000,
        }
    }

    /// A period in milliseconds; a negative number becomes zero.
    #[must_use]
    pub const fn from_ms(ms: i64) -> Self {
        Self {
            ms: if ms < 0 { 0 } else { ms },
        }
    }

    /// The length in milliseconds.
    #[must_use]
    pub const fn as_ms(self) -> i64 {
        self.ms
    }

    /// The length as a duration.
    #[must_use]
    pub const fn as_duration(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.ms.unsigned_abs())
    }
}

impl FromStr for Period {
    type Err = NotADuration;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ms = i64::try_from(duration(text)?.as_millis());
        ms.map(Self::from_ms).map_err(|_| NotADuration::found(text))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, factor) = UNITS
            .iter()
            .find(|(_, factor)| self.ms >= *factor && self.ms % factor == 0)
            .unwrap_or(&("s", 1_000));
        write!(f, "{}{unit}", self.ms / factor)
    }
}

impl Serialize for Period {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_string(PeriodVisitor)
    }
}

struct PeriodVisitor;

impl serde::de::Visitor<'_> for PeriodVisitor {
    type Value = Period;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with its unit, such as \"30d\" or \"10m\"")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Period, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_text_round_trips_in_the_largest_whole_unit() {
        for (text, ms, shown) in [
            ("30d", 2_592_000_000, "30d"),
            ("36h", 129_600_000, "36h"),
            ("48h", 172_800_000, "2d"),
            ("90 s", 90_000, "90s"),
            ("2w", 1_209_600_000, "14d"),
            ("1h 30m", 5_400_000, "90m"),
            ("250ms", 250, "250ms"),
            ("0s", 0, "0s"),
        ] {
            let period: Period = text.parse().unwrap();
            assert_eq!(period.as_ms(), ms);
            assert_eq!(period.to_string(), shown);
            assert_eq!(shown.parse::<Period>().unwrap(), period);
        }
    }

    #[test]
    fn period_refuses_what_has_no_unit_or_overflows() {
        for text in ["", "30", "d", "-1d", "1.5h", "1y", "99999999999999999d"] {
            assert!(text.parse::<Period>().is_err(), "{text}");
        }
    }
}
