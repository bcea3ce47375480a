//! Logical types, and their values as text.

mod extension;

use std::fmt;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use num_bigint::BigInt;
use serde_json::{Map, Value};

pub use self::extension::Extension;
use crate::schema::Kind;

/// The precision above which a decimal counts as plain bytes. Printing a number takes quadratic time.
const MAX_PRECISION: u32 = 1_000;

const SECONDS_PER_DAY: i64 = 86_400;

/// The meaning of an int, a long, bytes, a string or a fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logical {
    /// An unscaled integer in two's complement.
    Decimal(Decimal),
    /// Text, or 16 bytes.
    Uuid,
    /// Days since 1970.
    Date,
    /// The time since midnight.
    Time(Unit),
    /// An instant since 1970.
    Timestamp(Unit),
    /// A date and time without a zone.
    LocalTimestamp(Unit),
    /// Months, days and milliseconds, each in four bytes.
    Duration,
}

/// The digits of a decimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decimal {
    /// All digits.
    pub precision: u32,
    /// The digits after the point.
    pub scale: u32,
}

/// The digits of a decimal as Kafka Connect allows them, which include the specification's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnyDecimal {
    /// The digits of the unscaled value, as the schema states them.
    pub precision: u32,
    /// The digits after the point; if negative, the zeros before it.
    pub scale: i32,
    /// The digits that an unscaled value may have. Connect does not keep to `precision`: with a scale of 127 and its
    /// default precision of 64, the number 1 has 128.
    pub max_digits: u32,
}

/// The resolution of a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

/// The names of the three numbers of a duration.
pub const DURATION_PARTS: [&str; 3] = ["months", "days", "millis"];

/// Splits a duration into its three numbers.
pub fn duration_parts(bytes: &[u8]) -> impl Iterator<Item = u32> {
    bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes)
}

impl Unit {
    /// The ticks in a second.
    #[must_use]
    pub const fn per_second(self) -> i64 {
        match self {
            Self::Millis => 1_000,
            Self::Micros => 1_000_000,
            Self::Nanos => 1_000_000_000,
        }
    }

    /// The ticks in a day.
    #[must_use]
    pub const fn per_day(self) -> i64 {
        self.per_second() * SECONDS_PER_DAY
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Millis => "millis",
            Self::Micros => "micros",
            Self::Nanos => "nanos",
        }
    }
}

impl Logical {
    /// Returns the valid logical type that `object` gives to `kind`.
    pub(crate) fn of(kind: &Kind, object: &Map<String, Value>) -> Option<Self> {
        use Unit::{Micros, Millis, Nanos};
        Some(match (object.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes) => Self::Decimal(Decimal::of(object)?),
            ("decimal", Kind::Fixed(_, size)) => {
                Self::Decimal(Decimal::of(object).filter(|decimal| decimal.fits_in(*size))?)
            }
            ("uuid", Kind::String | Kind::Fixed(_, 16)) => Self::Uuid,
            ("date", Kind::Int) => Self::Date,
            ("time-millis", Kind::Int) => Self::Time(Millis),
            ("time-micros", Kind::Long) => Self::Time(Micros),
            ("timestamp-millis", Kind::Long) => Self::Timestamp(Millis),
            ("timestamp-micros", Kind::Long) => Self::Timestamp(Micros),
            ("timestamp-nanos", Kind::Long) => Self::Timestamp(Nanos),
            ("local-timestamp-millis", Kind::Long) => Self::LocalTimestamp(Millis),
            ("local-timestamp-micros", Kind::Long) => Self::LocalTimestamp(Micros),
            ("local-timestamp-nanos", Kind::Long) => Self::LocalTimestamp(Nanos),
            ("duration", Kind::Fixed(_, 12)) => Self::Duration,
            _ => return None,
        })
    }

    /// The nanoseconds in one tick of a date or a time.
    fn tick(self) -> Option<i128> {
        match self {
            Self::Date => Some(Unit::Nanos.per_day().into()),
            Self::Time(unit) | Self::Timestamp(unit) | Self::LocalTimestamp(unit) => {
                Some((Unit::Nanos.per_second() / unit.per_second()).into())
            }
            Self::Decimal(_) | Self::Uuid | Self::Duration => None,
        }
    }

    /// Formats a date or a time in ISO 8601. Returns `None` beyond the years ±9999, or beyond the day.
    #[must_use]
    pub fn time_text(self, ticks: i64) -> Option<String> {
        let nanos = self.tick()?.checked_mul(ticks.into())?;
        let range = Timestamp::MIN.as_nanosecond()..=Timestamp::MAX.as_nanosecond();
        let instant =
            Timestamp::from_nanosecond(Some(nanos).filter(|n| range.contains(n))?).ok()?;
        let civil = TimeZone::UTC.to_datetime(instant);
        match self {
            Self::Date => Some(civil.date().to_string()),
            Self::Time(unit) => (0..unit.per_day())
                .contains(&ticks)
                .then(|| civil.time().to_string()),
            Self::LocalTimestamp(_) => Some(civil.to_string()),
            _ => Some(instant.to_string()),
        }
    }

    /// Parses a date or a time in ISO 8601. Returns `None` unless the type holds all that the text says: only a
    /// timestamp has an offset, and it must have one.
    #[must_use]
    pub fn parse_time(self, text: &str) -> Option<i64> {
        const EPOCH: DateTime = Date::constant(1970, 1, 1).at(0, 0, 0, 0);
        let text = text.trim();
        let instant = || {
            // jiff's instants end on the day before 9999-12-31, which people write for "never".
            let pieces = Pieces::parse(text).ok()?;
            let clock = pieces
                .date()
                .to_datetime(pieces.time()?)
                .duration_since(EPOCH);
            Some(clock - SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into()))
        };
        let is_clock = || text.bytes().all(|byte| b"0123456789:.,".contains(&byte));
        let since: SignedDuration = match self {
            // jiff would read a leap second as the second before it.
            _ if text.contains(":60") => return None,
            Self::Timestamp(_) => instant()?,
            Self::Time(_) if is_clock() => text.parse::<Time>().ok()?.duration_since(Time::MIN),
            Self::Date | Self::LocalTimestamp(_) if instant().is_none() => {
                text.parse::<DateTime>().ok()?.duration_since(EPOCH)
            }
            _ => return None,
        };
        let (nanos, tick) = (since.as_nanos(), self.tick()?);
        (nanos % tick == 0).then_some(nanos / tick)?.try_into().ok()
    }
}

impl fmt::Display for Logical {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal(Decimal { precision, scale }) => {
                write!(f, "decimal({precision},{scale})")
            }
            Self::Uuid => f.write_str("uuid"),
            Self::Date => f.write_str("date"),
            Self::Time(unit) => write!(f, "time-{}", unit.word()),
            Self::Timestamp(unit) => write!(f, "timestamp-{}", unit.word()),
            Self::LocalTimestamp(unit) => write!(f, "local-timestamp-{}", unit.word()),
            Self::Duration => f.write_str("duration"),
        }
    }
}

impl Decimal {
    fn of(object: &Map<String, Value>) -> Option<Self> {
        let number = |value: &Value| u32::try_from(value.as_u64()?).ok();
        let precision = number(object.get("precision")?)?;
        let scale = object.get("scale").map_or(Some(0), number)?;
        ((1..=MAX_PRECISION).contains(&precision) && scale <= precision)
            .then_some(Self { precision, scale })
    }

    fn fits_in(self, bytes: usize) -> bool {
        let bits = BigInt::from(10).pow(self.precision).bits();
        bits < (bytes as u64).saturating_mul(8)
    }

    /// See [`AnyDecimal::text`].
    #[must_use]
    pub fn text(self, unscaled: &[u8]) -> Option<String> {
        AnyDecimal::from(self).text(unscaled)
    }

    /// See [`AnyDecimal::parse`].
    #[must_use]
    pub fn parse(self, text: &str) -> Option<Vec<u8>> {
        AnyDecimal::from(self).parse(text)
    }
}

impl From<Decimal> for AnyDecimal {
    fn from(Decimal { precision, scale }: Decimal) -> Self {
        Self {
            precision,
            scale: scale.try_into().unwrap_or(i32::MAX),
            max_digits: precision,
        }
    }
}

impl AnyDecimal {
    /// Returns a decimal of any precision, unless the scale is beyond the limit for one.
    #[must_use]
    pub fn with_scale(scale: i32) -> Option<Self> {
        (scale.unsigned_abs() <= MAX_PRECISION).then_some(Self {
            precision: MAX_PRECISION,
            scale,
            max_digits: MAX_PRECISION,
        })
    }

    /// Formats an unscaled value exactly. Returns `None` if it is empty or has too many digits.
    #[must_use]
    pub fn text(self, unscaled: &[u8]) -> Option<String> {
        let value = BigInt::from_signed_bytes_be(unscaled);
        if unscaled.is_empty() || value.bits() > u64::from(self.max_digits) * 4 {
            return None;
        }
        let digits = value.magnitude().to_string();
        if digits.len() > self.max_digits as usize {
            return None;
        }
        let scale = usize::try_from(self.scale).unwrap_or(0);
        let mut text = format!("{digits:0>width$}", width = scale + 1);
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        } else if value != BigInt::ZERO {
            text.push_str(&"0".repeat(self.scale.unsigned_abs() as usize));
        }
        if value < BigInt::ZERO {
            text.insert(0, '-');
        }
        Some(text)
    }

    /// Parses a number such as `-12.5` or `1e3` into its unscaled value. Returns `None` unless it fits exactly.
    #[must_use]
    pub fn parse(self, text: &str) -> Option<Vec<u8>> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (sign, number) = match number.strip_prefix('-') {
            Some(unsigned) => ("-", unsigned),
            None => ("", number.strip_prefix('+').unwrap_or(number)),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let leading = all.trim_end_matches('0');
        let digits = leading.trim_start_matches('0');
        if digits.is_empty() {
            return Some(vec![0]);
        }
        let point = i64::try_from(whole.len()).ok()? + exponent + i64::from(self.scale);
        let zeros = usize::try_from(point).ok()?.checked_sub(leading.len())?;
        if digits.len() + zeros > self.max_digits as usize {
            return None;
        }
        let value: BigInt = [sign, digits, &"0".repeat(zeros)].concat().parse().ok()?;
        Some(value.to_signed_bytes_be())
    }
}
