//! Identifies one record of a log, so that a reader can tell later whether it is still reading the same log.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crc32c::{crc32c, crc32c_append};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{ControlType, Record, RecordBatch, Result};

/// A record's offset and a checksum of its time, key and value. Its text is `OFFSET:CHECKSUM`, with the checksum
/// as eight hexadecimal digits.
///
/// Nothing of the batch around the record counts, so compaction, recompression and mirroring keep the fingerprint.
/// Fingerprints are stored: the encoding in [`Self::of`] must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RecordFingerprint {
    /// The record's offset.
    pub offset: i64,
    /// The checksum; see [`Self::of`].
    pub checksum: u32,
}

impl RecordFingerprint {
    /// Builds a fingerprint from stored parts.
    #[must_use]
    pub const fn new(offset: i64, checksum: u32) -> Self {
        Self { offset, checksum }
    }

    /// Computes a record's fingerprint. The checksum is the CRC-32C of the offset, the time, the key's length, the
    /// key, the value's length and the value. Each number has eight bytes, big-endian; the length of null is −1.
    ///
    /// The time is the one that readers see: in a batch with log append time, the broker's and not the producer's.
    #[must_use]
    pub fn of(record: &Record<'_>) -> Self {
        let mut checksum = crc32c(&record.offset.to_be_bytes());
        checksum = crc32c_append(checksum, &record.timestamp.to_be_bytes());
        for field in [record.key, record.value] {
            let length = field.map_or(u64::MAX, |bytes| bytes.len() as u64);
            checksum = crc32c_append(checksum, &length.to_be_bytes());
            checksum = crc32c_append(checksum, field.unwrap_or_default());
        }
        Self::new(record.offset, checksum)
    }

    /// Returns the fingerprint of the marker in a batch that aborts a transaction; `None` for any other batch, or an
    /// unreadable one.
    #[must_use]
    pub fn of_abort_marker(batch: &RecordBatch) -> Option<Self> {
        /// A marker has a few bytes.
        const MAX_BYTES: usize = 1 << 16;
        if batch.control_type().ok()? != Some(ControlType::Abort) {
            return None;
        }
        let records = batch.records(MAX_BYTES).ok()?;
        let marker = (&records).into_iter().next()?.ok()?;
        Some(Self::of(&marker))
    }

    /// Returns the fingerprint of a batch's last record within `offsets`; `None` for a control batch, or if no record
    /// lies there. It decompresses the batch, so call it once per range and not for every batch.
    ///
    /// # Errors
    /// The same as [`RecordBatch::records`], or a malformed record before the end of `offsets`.
    pub fn of_last_in(
        batch: &RecordBatch,
        offsets: Range<i64>,
        max_decompressed_bytes: usize,
    ) -> Result<Option<Self>> {
        let header = batch.header();
        let overlaps = header.base_offset < offsets.end && offsets.start < header.next_offset();
        if header.is_control() || !overlaps {
            return Ok(None);
        }
        let records = batch.records(max_decompressed_bytes)?;
        let mut last = None;
        for record in &records {
            let record = record?;
            if offsets.contains(&record.offset) {
                last = Some(record);
            }
            if record.offset + 1 >= offsets.end {
                break;
            }
        }
        Ok(last.as_ref().map(Self::of))
    }
}

impl fmt::Display for RecordFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:08x}", self.offset, self.checksum)
    }
}

/// A text that is not a [`RecordFingerprint`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a record's fingerprint: an offset, a colon and eight hexadecimal digits")]
#[non_exhaustive]
pub struct InvalidFingerprint {
    /// The text.
    pub text: String,
}

impl FromStr for RecordFingerprint {
    type Err = InvalidFingerprint;

    fn from_str(text: &str) -> Result<Self, InvalidFingerprint> {
        let parsed = text.split_once(':').and_then(|(offset, checksum)| {
            let is_plain = offset.bytes().all(|byte| byte.is_ascii_digit())
                && checksum.len() == 8
                && checksum.bytes().all(|byte| byte.is_ascii_hexdigit());
            let checksum = u32::from_str_radix(checksum, 16).ok()?;
            is_plain.then_some(Self::new(offset.parse().ok()?, checksum))
        });
        parsed.ok_or_else(|| InvalidFingerprint {
            text: text.to_owned(),
        })
    }
}

impl Serialize for RecordFingerprint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for RecordFingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::super::{
        BatchBuilder, Compression, ControlType, Headers, control_batch, retain_records, stamp,
        stamp_log_append_time,
    };
    use super::*;

    const LIMIT: usize = 1 << 20;

    fn of(
        offset: i64,
        timestamp: i64,
        key: Option<&str>,
        value: Option<&str>,
    ) -> RecordFingerprint {
        RecordFingerprint::of(&Record {
            offset,
            timestamp,
            key: key.map(str::as_bytes),
            value: value.map(str::as_bytes),
            headers: Headers::default(),
        })
    }

    /// The values a to d at the offsets 500 to 503, with the times 10 to 13 unless the broker set its own.
    fn batch(compression: Compression, append_time: Option<i64>) -> RecordBatch {
        let mut builder = BatchBuilder::new(compression);
        for (time, value) in (10..).zip(["a", "b", "c", "d"]) {
            let value = Some(value.as_bytes());
            builder.push(time, Some(b"k"), value, &[]).unwrap();
        }
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, 500, 3).unwrap();
        if let Some(time) = append_time {
            stamp_log_append_time(&mut bytes, time).unwrap();
        }
        RecordBatch::parse(bytes.into()).unwrap()
    }

    fn last_in(batch: &RecordBatch, offsets: Range<i64>) -> Option<RecordFingerprint> {
        RecordFingerprint::of_last_in(batch, offsets, LIMIT).unwrap()
    }

    #[test]
    fn checksum_covers_the_documented_bytes() {
        let bytes = [
            &[0, 0, 0, 0, 0, 0, 0, 7][..],
            &[0, 0, 0, 0, 0, 0, 1, 2],
            &[0xff; 8],
            &[0, 0, 0, 0, 0, 0, 0, 2],
            b"ab",
        ];
        let expected = RecordFingerprint::new(7, crc32c(&bytes.concat()));
        assert_eq!(of(7, 258, None, Some("ab")), expected);
    }

    #[test]
    fn every_field_counts_and_null_is_not_empty() {
        let records = [
            of(1, 1, None, None),
            of(2, 1, None, None),
            of(1, 2, None, None),
            of(1, 1, Some(""), None),
            of(1, 1, None, Some("")),
            of(1, 1, Some(""), Some("")),
            of(1, 1, Some("ab"), Some("")),
            of(1, 1, Some("a"), Some("b")),
            of(1, 1, Some(""), Some("ab")),
        ];
        let checksums: HashSet<u32> = records.iter().map(|record| record.checksum).collect();
        assert_eq!(checksums.len(), records.len());
    }

    #[test]
    fn codec_and_compaction_do_not_change_a_fingerprint() {
        for compression in Compression::ALL {
            for append_time in [None, Some(99)] {
                let whole = batch(compression, append_time);
                let expected = of(502, append_time.unwrap_or(12), Some("k"), Some("c"));
                assert_eq!(last_in(&whole, 0..503), Some(expected));
                for delete_horizon_ms in [None, Some(5000)] {
                    let records = whole.records(LIMIT).unwrap();
                    let keep = [false, false, true, false];
                    let kept = retain_records(whole.header(), &records, &keep, delete_horizon_ms);
                    let kept = RecordBatch::parse(kept.unwrap()).unwrap();
                    assert_eq!(last_in(&kept, 0..600), Some(expected));
                    assert_eq!(last_in(&kept, 0..502), None);
                    assert_eq!(last_in(&kept, 503..600), None);
                }
            }
        }
    }

    #[test]
    fn only_data_within_the_range_has_a_fingerprint() {
        let data = batch(Compression::None, None);
        let offset = |offsets| last_in(&data, offsets).map(|found| found.offset);
        assert_eq!(offset(0..i64::MAX), Some(503));
        assert_eq!(offset(501..502), Some(501));
        assert_eq!([0..500, 504..600, 502..502].map(offset), [None; 3]);
        let marker = control_batch(ControlType::Commit, 1, 0, 0, 0).unwrap();
        assert_eq!(last_in(&RecordBatch::parse(marker).unwrap(), 0..1), None);
    }

    #[test]
    fn text_is_the_offset_and_eight_digits() {
        let fingerprint = RecordFingerprint::new(41, 0xbeef);
        assert_eq!(fingerprint.to_string(), "41:0000beef");
        assert_eq!("41:0000beef".parse(), Ok(fingerprint));
        for text in [
            "",
            "41",
            "41:beef",
            ":0000beef",
            "-1:0000beef",
            "41:+000beef",
        ] {
            assert!(text.parse::<RecordFingerprint>().is_err(), "{text}");
        }
    }
}
