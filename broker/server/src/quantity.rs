//! Parsing and formatting of sizes and durations in the configuration.

/// Durations as text: read as everywhere in `logferry`, or in the longer forms of ISO 8601 and jiff; written as
/// `168h`, `10m`, `90s`.
pub(crate) mod text_duration {
    use std::{fmt, time::Duration};

    use broker_protocol::quantity::{NotADuration, duration};
    use jiff::{SignedDuration, fmt::serde::unsigned_duration::friendly::compact::required};
    use serde::{
        Deserializer, Serializer,
        de::{Error, Visitor},
    };

    pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        required::serialize(value, to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        from.deserialize_any(Text)
    }

    struct Text;

    impl Visitor<'_> for Text {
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
pub(crate) mod exact_size {
    pub(crate) use broker_protocol::quantity::deserialize_size as deserialize;
    use bytesize::ByteSize;
    use serde::Serializer;

    pub(crate) fn serialize<S: Serializer>(size: &ByteSize, to: S) -> Result<S::Ok, S::Error> {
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
pub(crate) fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
