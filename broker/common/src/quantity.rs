//! Human-readable durations and sizes for all configuration files and command lines: `"7d"`, `"512m"`.

use std::fmt;
use std::time::Duration;

use bytesize::ByteSize;
use serde::de::{self, Deserialize, Deserializer, Visitor};

pub use self::period::Period;

mod period;

/// Names of the units, the usual one first, and their milliseconds.
const UNITS: [(&[&str], u64); 6] = [
    (&["w", "week", "weeks"], 7 * 86_400_000),
    (&["d", "day", "days"], 86_400_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["ms", "milli", "millis"], 1),
];

/// A text that is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a duration: write it as \"168h\", \"10m\" or \"90s\" (units: w, d, h, m, s, ms)"
)]
pub struct NotADuration {
    text: String,
}

impl NotADuration {
    /// Creates the error from the offending value, such as a bare number.
    pub fn found(text: &(impl ToString + ?Sized)) -> Self {
        Self {
            text: text.to_string(),
        }
    }
}

/// Reads whole numbers with their units, such as `168h`, `7d` or `1h 30m`. A day has 24 hours, a week 7 days.
///
/// # Errors
/// It has no unit, an unknown one, a sign, a fraction, or is too long for milliseconds in 63 bits.
pub fn duration(text: &str) -> Result<Duration, NotADuration> {
    let invalid = || NotADuration::found(text);
    let mut rest = text.trim();
    let mut total: u64 = 0;
    loop {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, tail) = rest.split_at_checked(digits).ok_or_else(invalid)?;
        let number: u64 = number.parse().map_err(|_| invalid())?;
        let tail = tail.trim_start();
        let letters = tail.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (unit, tail) = tail.split_at_checked(letters).ok_or_else(invalid)?;
        let known = UNITS.iter().find(|(names, _)| names.contains(&unit));
        let (_, factor) = known.ok_or_else(invalid)?;
        let part = number.checked_mul(*factor).ok_or_else(invalid)?;
        total = total.checked_add(part).ok_or_else(invalid)?;
        rest = tail.trim_start();
        if rest.is_empty() {
            break;
        }
    }
    if i64::try_from(total).is_err() {
        return Err(invalid());
    }
    Ok(Duration::from_millis(total))
}

/// A text that is not a size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a size: write a number of bytes, or text such as \"1GiB\" or \"64MiB\"")]
pub struct NotASize(String);

/// Reads a size. `1G` and `1GiB` are 2³⁰ bytes, as Java and Hadoop read them; `1GB` is 10⁹. Case does
/// not matter.
///
/// # Errors
/// The text has no number, a sign or an unknown unit.
pub fn size(text: &str) -> Result<ByteSize, NotASize> {
    let mut spelt = text.trim().to_ascii_lowercase();
    if spelt.ends_with(['k', 'm', 'g', 't', 'p', 'e']) {
        spelt.push_str("ib");
    }
    spelt.parse().map_err(|_| NotASize(text.to_owned()))
}

/// Reads a number of bytes or the text of a [`size`], for `#[serde(deserialize_with)]`.
///
/// # Errors
/// The value is not a size.
pub fn deserialize_size<'de, D: Deserializer<'de>>(from: D) -> Result<ByteSize, D::Error> {
    from.deserialize_any(SizeVisitor)
}

/// [`deserialize_size`] for a key that may be null.
///
/// # Errors
/// The value is not a size.
pub fn deserialize_optional_size<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<ByteSize>, D::Error> {
    #[derive(serde::Deserialize)]
    #[serde(transparent)]
    struct Given(#[serde(deserialize_with = "deserialize_size")] ByteSize);

    Ok(Option::deserialize(from)?.map(|Given(size)| size))
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = ByteSize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a size, such as \"1GiB\", or a number of bytes")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteSize, E> {
        size(text).map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<ByteSize, E> {
        Ok(ByteSize(bytes))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<ByteSize, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<ByteSize, E> {
        Err(E::custom(NotASize(format!("{number:?}"))))
    }
}

/// A size in bytes of memory.
pub fn in_bytes(size: ByteSize) -> usize {
    usize::try_from(size.as_u64()).unwrap_or(usize::MAX)
}

/// Serde adaptor for sizes. It reads text (`"256MiB"`) or a number of bytes, but writes a number, because
/// `ByteSize` rounds its text and a stored plan must be exact.
pub mod byte_size {
    use bytesize::ByteSize;
    use serde::Serializer;

    pub use super::{deserialize_optional_size as optional, deserialize_size as deserialize};

    /// Writes the number of bytes.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize<S: Serializer>(size: &ByteSize, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(size.as_u64())
    }
}

/// Durations as text: read as everywhere in `logferry`, or in the longer forms of ISO 8601 and jiff; written as
/// `168h`, `10m`, `90s`.
pub mod text_duration {
    use std::{fmt, time::Duration};

    use super::{NotADuration, duration};
    use jiff::SignedDuration;
    pub use jiff::fmt::serde::unsigned_duration::friendly::compact::required::serialize;
    use serde::{
        Deserializer,
        de::{Error, Visitor},
    };

    /// Reads the text.
    ///
    /// # Errors
    /// The value is not a duration.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        from.deserialize_any(DurationVisitor)
    }

    struct DurationVisitor;

    impl Visitor<'_> for DurationVisitor {
        type Value = Duration;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a duration, such as \"168h\", \"10m\" or \"90s\"")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
            duration(text).or_else(|not_ours| {
                let longer: Option<SignedDuration> = text.parse().ok();
                longer
                    .and_then(|duration| duration.try_into().ok())
                    .ok_or_else(|| E::custom(not_ours))
            })
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<Duration, E> {
            Err(E::custom(NotADuration::found(&number)))
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<Duration, E> {
            Err(E::custom(NotADuration::found(&number)))
        }

        fn visit_f64<E: Error>(self, number: f64) -> Result<Duration, E> {
            Err(E::custom(NotADuration::found(&number)))
        }
    }
}

/// Sizes as text without loss: `ByteSize` itself prints 1048588 bytes as `1.0 MiB`.
pub mod exact_size {
    pub use super::deserialize_size as deserialize;
    use bytesize::ByteSize;
    use serde::Serializer;

    /// Writes the size in its largest whole unit.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize<S: Serializer>(size: &ByteSize, to: S) -> Result<S::Ok, S::Error> {
        let bytes = size.as_u64();
        let units = [
            ("GiB", 1 << 30),
            ("MiB", 1 << 20),
            ("KiB", 1 << 10),
            ("B", 1),
        ];
        let fits = |(_, unit): &(&str, u64)| bytes > 0 && bytes.is_multiple_of(*unit);
        let (name, unit) = units.into_iter().find(fits).unwrap_or(("B", 1));
        to.collect_str(&format_args!("{}{name}", bytes / unit))
    }
}

/// Whole milliseconds, saturating: settings are signed 64-bit on the wire.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_with_units_add_up() {
        for (text, seconds) in [
            ("90s", 90),
            ("10m", 600),
            ("168h", 604_800),
            ("7d", 604_800),
            ("2w", 1_209_600),
            ("0s", 0),
            (" 1h 30 min ", 5_400),
            ("1d12h", 129_600),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
    }

    #[test]
    fn invalid_duration_error_shows_the_syntax() {
        for text in [
            "",
            "168",
            "d",
            "-1d",
            "1.5h",
            "1y",
            "1h 5",
            "99999999999999999d",
            "0",
            "h5",
            "5 µs",
        ] {
            let error = duration(text).unwrap_err().to_string();
            let advice = "write it as \"168h\", \"10m\" or \"90s\"";
            assert!(
                error.contains(&format!("`{text}`")) && error.contains(advice),
                "{error}"
            );
        }
    }

    #[test]
    fn a_single_letter_is_a_binary_unit() {
        for (text, bytes) in [
            ("1G", 1 << 30),
            (" 512 m ", 512 << 20),
            ("1.5k", 1536),
            ("1Gi", 1 << 30),
            ("1GiB", 1 << 30),
            ("1GB", 1_000_000_000),
            ("7B", 7),
            ("7", 7),
        ] {
            assert_eq!(size(text), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "G", "-1G", "1Gig", "1,5G"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
