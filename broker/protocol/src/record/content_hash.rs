//! Identifies a record in a copy of its topic, where it has another offset and perhaps another time.

use std::hash::Hasher as _;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use twox_hash::XxHash64;

use super::Record;

/// A hash of a record's key and value. It is stored as 16 hexadecimal digits, so [`Self::of`] must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ContentHash(u64);

impl ContentHash {
    /// Computes the XXH64 of the key's length, the key, the value's length and the value. A length has eight bytes,
    /// big-endian, and is −1 for null.
    #[must_use]
    pub fn of(record: &Record<'_>) -> Self {
        let mut hasher = XxHash64::with_seed(0);
        for field in [record.key, record.value] {
            let length = field.map_or(u64::MAX, |bytes| bytes.len() as u64);
            hasher.write(&length.to_be_bytes());
            hasher.write(field.unwrap_or_default());
        }
        Self(hasher.finish())
    }
}

impl Serialize for ContentHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:016x}", self.0))
    }
}

impl<'de> Deserialize<'de> for ContentHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16)
            .map(Self)
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Headers;
    use super::*;

    #[test]
    fn the_hash_covers_the_documented_bytes() {
        let record = Record {
            offset: 7,
            timestamp: 258,
            key: None,
            value: Some(b"ab"),
            headers: Headers::default(),
        };
        let bytes = [&[0xff; 8][..], &[0, 0, 0, 0, 0, 0, 0, 2], b"ab"].concat();
        assert_eq!(ContentHash::of(&record).0, XxHash64::oneshot(0, &bytes));
    }
}
