//! Replaces the infinite dates and times of `PostgreSQL`, as Debezium writes them, with days that every reader takes.
//!
//! Those days are the last but one and the second that Python has, so that they exist in every time zone.

use broker_avro::logical::Unit;

/// The days since 1970 of 9999-12-30 and of 0001-01-02.
const DAYS: [i32; 2] = [2_932_895, -719_161];
/// The same for 2262-01-01 and 1678-01-01, since nanoseconds reach little further.
const DAYS_OF_NANOS: [i32; 2] = [106_651, -106_650];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Infinity {
    Late,
    Early,
}

impl Infinity {
    pub(super) fn of_text(text: &str) -> Option<Self> {
        match text {
            "infinity" => Some(Self::Late),
            "-infinity" => Some(Self::Early),
            _ => None,
        }
    }

    /// Recognises a date. In some versions of Debezium, the late one has overflowed.
    pub(super) const fn of_days(days: i64) -> Option<Self> {
        match days {
            2_146_033_979 | -2_147_472_692 => Some(Self::Late),
            -2_147_472_691 => Some(Self::Early),
            _ => None,
        }
    }

    /// Recognises a timestamp in any unit. Debezium writes the limits of a long, or the constants of `PostgreSQL`'s
    /// driver, which some versions divide by 1,000.
    #[inline]
    pub(super) const fn of_ticks(ticks: i64) -> Option<Self> {
        match ticks {
            i64::MAX | 9_223_372_036_825_200_000 | 9_223_372_036_825_200 => Some(Self::Late),
            i64::MIN | -9_223_372_036_832_400_000 | -9_223_372_036_832_400 => Some(Self::Early),
            _ => None,
        }
    }

    const fn choose(self, [late, early]: [i32; 2]) -> i32 {
        match self {
            Self::Late => late,
            Self::Early => early,
        }
    }

    pub(super) const fn days(self) -> i32 {
        self.choose(DAYS)
    }

    pub(super) fn ticks(self, unit: Unit) -> i64 {
        let days = if unit == Unit::Nanos {
            DAYS_OF_NANOS
        } else {
            DAYS
        };
        i64::from(self.choose(days)) * unit.per_day()
    }
}

/// Returns true for the JSON of an infinite date or timestamp, which is a number although that of any other is text.
pub(crate) fn is_infinite_number(json: &str) -> bool {
    let infinity = |number| Infinity::of_days(number).or_else(|| Infinity::of_ticks(number));
    json.parse().ok().and_then(infinity).is_some()
}

#[cfg(test)]
mod tests {
    use broker_protocol::record::Headers;

    use super::*;
    use crate::columns::{Column, TableSchema};
    use crate::decode::time::parse_date;
    use crate::decode::{Decoder, Envelope, ValueFormat};

    #[test]
    fn the_days_are_those_of_the_manual() {
        let days = |dates: [&str; 2]| dates.map(|date| parse_date(date).unwrap());
        assert_eq!(days(["9999-12-30", "0001-01-02"]), DAYS);
        assert_eq!(days(["2262-01-01", "1678-01-01"]), DAYS_OF_NANOS);
    }

    #[test]
    fn a_declared_column_takes_an_infinity_without_a_schema_only_from_an_envelope() {
        let decode = |format: &ValueFormat, kind: &str, value: &str| {
            let schema = TableSchema::new(vec![Column::new("at", kind.parse().unwrap())]);
            let mut decoder = Decoder::for_format(format, &schema).unwrap();
            let record = format!(r#"{{"at":{value}}}"#);
            decoder.decode(record.as_bytes(), Headers::default()).ok()?;
            Some(decoder.finish().unwrap()[0].to_data().buffer::<i64>(0)[0])
        };
        let connect = ValueFormat::Json.inside(Envelope::Connect);

        for (kind, value, expected) in [
            ("timestamp_us", "\"infinity\"", 253_402_128_000_000_000),
            ("timestamp_ns", "\"-infinity\"", -9_214_560_000_000_000_000),
            ("timestamp_ms", "9223372036825200000", 253_402_128_000_000),
            (
                "local_timestamp_us",
                "-9223372036854775808",
                -62_135_510_400_000_000,
            ),
            ("int64", "9223372036854775807", i64::MAX),
        ] {
            assert_eq!(decode(&connect, kind, value), Some(expected), "{kind}");
        }
        assert_eq!(
            decode(&ValueFormat::Json, "timestamp_us", "\"infinity\""),
            None
        );
    }
}
