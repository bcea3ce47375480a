//! The time keys of a grouping as one of Iceberg's transforms.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use crate::partitioner::Grouping;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The span of event times in one partition of a table, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeGrain {
    Year,
    Month,
    Day,
    Hour,
}

impl TimeGrain {
    /// Returns the span of a grouping's directories, if Iceberg has it.
    pub(crate) fn of(grouping: &Grouping) -> Option<Self> {
        let has = |specifier| {
            grouping
                .keys
                .iter()
                .filter_map(|key| key.time.as_ref())
                .any(|format| format.contains(specifier))
        };
        let has_day = has("%j") || (has("%m") && has("%d"));
        match (has_day, has("%H"), has("%m")) {
            _ if !has("%Y") || has("%M") => None,
            (true, true, _) => Some(Self::Hour),
            (true, false, _) => Some(Self::Day),
            (false, false, _) if has("%d") => None,
            (false, false, true) => Some(Self::Month),
            (false, false, false) => Some(Self::Year),
            (false, true, _) => None,
        }
    }

    /// The name of Iceberg's transform.
    pub(crate) const fn transform(self) -> &'static str {
        match self {
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Hour => "hour",
        }
    }

    /// Returns the number of whole spans between 1970 and a time.
    pub(crate) fn number(self, ms: i64) -> Option<i64> {
        let months = || {
            let date = Offset::UTC
                .to_datetime(Timestamp::from_millisecond(ms).ok()?)
                .date();
            Some((i64::from(date.year()) - 1970) * 12 + i64::from(date.month()) - 1)
        };
        match self {
            Self::Year => months().map(|months| months.div_euclid(12)),
            Self::Month => months(),
            Self::Day => Some(ms.div_euclid(DAY_MS)),
            Self::Hour => Some(ms.div_euclid(HOUR_MS)),
        }
    }

    /// Returns the start of the span with this [number](Self::number).
    pub(crate) fn start(self, number: i64) -> Option<Timestamp> {
        let of_month = |months: i64| {
            let (year, month) = (1970 + months.div_euclid(12), months.rem_euclid(12) + 1);
            let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
            Offset::UTC.to_timestamp(date.into()).ok()
        };
        match self {
            Self::Year => of_month(number.checked_mul(12)?),
            Self::Month => of_month(number),
            Self::Day => Timestamp::from_millisecond(number.checked_mul(DAY_MS)?).ok(),
            Self::Hour => Timestamp::from_millisecond(number.checked_mul(HOUR_MS)?).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitioner::GroupKey;

    #[test]
    fn time_keys_must_name_one_whole_span() {
        let grain = |formats: &[&str]| {
            let keys = formats
                .iter()
                .map(|format| GroupKey::time("key", format))
                .collect();
            TimeGrain::of(&Grouping {
                keys,
                ..Grouping::default()
            })
        };
        assert_eq!(grain(&["%Y-%m-%d", "%H"]), Some(TimeGrain::Hour));
        assert_eq!(grain(&["%Y", "%j"]), Some(TimeGrain::Day));
        assert_eq!(grain(&["%m/%Y"]), Some(TimeGrain::Month));
        assert_eq!(grain(&["%Y"]), Some(TimeGrain::Year));
        for formats in ["%H", "%m-%d", "%Y %d", "%Y-%m %H", "%Y-%m-%d %H%M"] {
            assert_eq!(grain(&[formats]), None, "{formats}");
        }
    }

    #[test]
    fn spans_before_1970_have_negative_numbers() {
        let cases = [
            (TimeGrain::Year, "1969-01-01T00:00:00Z"),
            (TimeGrain::Month, "1969-12-01T00:00:00Z"),
            (TimeGrain::Day, "1969-12-31T00:00:00Z"),
            (TimeGrain::Hour, "1969-12-31T23:00:00Z"),
        ];
        for (grain, start) in cases {
            assert_eq!((grain.number(-1), grain.number(0)), (Some(-1), Some(0)));
            assert_eq!(grain.start(-1).unwrap().to_string(), start);
        }
    }
}
