//! Reads message formats 0 and 1, from before Kafka 0.11, as record batches.
//!
//! ```text
//!  0        8      12    16       17      18            26
//!  │ offset │ size │ crc │ magic  │ attrs │ time (in 1) │ key length, key │ value length, value
//!                        └──────────────── the CRC-32 covers this ────────────────────────────►
//! ```
//! Brokers never convert old segments, so long-lived logs may still contain these formats. A compressed
//! message wraps other messages in its value. In format 1 their offsets are relative, and the wrapper has the
//! last one's offset.
//!
//! Format: Kafka's `LegacyRecord` and `AbstractLegacyRecordBatch` (KIP-31, KIP-32).

use bytes::{Buf as _, Bytes, BytesMut};
use twox_hash::XxHash32;

use super::codec::decompress;
use super::filter::{assemble, put_record};
use super::header::{COMPRESSION_MASK, LENGTH_OVERHEAD, LOG_APPEND_TIME};
use super::{BatchHeader, Compression, Error, Headers, Record, RecordBatch, RecordFault, Result};

/// The size limit for combining uncompressed messages into one batch.
const GATHERED_BYTES: usize = 1 << 20;

/// Converts format 0 and 1 messages from the front of `rest` to a batch with the same offsets and codec.
/// Returns `None` if the first message is truncated.
///
/// # Errors
/// A message that is corrupt, or holds more than `max_decompressed_bytes`.
pub(super) fn take_legacy(
    rest: &mut Bytes,
    max_decompressed_bytes: usize,
) -> Result<Option<RecordBatch>> {
    let bytes = rest.clone();
    let Some(first) = LegacyMessage::read(&bytes)? else {
        return Ok(None);
    };
    let compression = first.compression()?;
    let mut size = first.size;
    let batch = if compression == Compression::None {
        let mut gathered = vec![first];
        while size < GATHERED_BYTES
            && let Some(next) = bytes.get(size..).and_then(LegacyMessage::read_plain)
        {
            size += next.size;
            gathered.push(next);
        }
        batch_of(&gathered, compression)?
    } else {
        let value = first.value.unwrap_or_default();
        let is_old_lz4 = first.magic == 0 && compression == Compression::Lz4;
        let mended = is_old_lz4
            .then(|| with_standard_lz4_header(value))
            .flatten();
        let value = mended.as_deref().unwrap_or(value);
        let set = decompress(compression, value, max_decompressed_bytes)?;
        batch_of(&first.inner(&set)?, compression)?
    };
    rest.advance(size);
    Ok(Some(batch))
}

/// Returns an LZ4 frame with its header checksum corrected; `None` if the header is truncated.
///
/// Writers of format 0 hash the frame's magic number too, against the standard (KIP-57). The message's own
/// CRC covers the header, so no corruption goes unnoticed.
fn with_standard_lz4_header(frame: &[u8]) -> Option<Vec<u8>> {
    const FLAGS_AT: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0b1000;
    let content_size = if frame.get(FLAGS_AT)? & HAS_CONTENT_SIZE == 0 {
        0
    } else {
        8
    };
    let checksum_at = FLAGS_AT + 2 + content_size;
    let [_, checksum, ..] = XxHash32::oneshot(0, frame.get(FLAGS_AT..checksum_at)?).to_le_bytes();
    let mut mended = frame.to_vec();
    *mended.get_mut(checksum_at)? = checksum;
    Some(mended)
}

/// One message. Key and value borrow from the log.
#[derive(Debug)]
struct LegacyMessage<'a> {
    offset: i64,
    magic: i8,
    attributes: i16,
    /// −1 where the format has none.
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    /// The total size in bytes.
    size: usize,
}

impl<'a> LegacyMessage<'a> {
    /// The first message of `bytes`, its checksum compared; `None` if it is truncated.
    fn read(mut bytes: &'a [u8]) -> Result<Option<Self>> {
        let (Ok(base_offset), Ok(size)) = (bytes.try_get_i64(), bytes.try_get_i32()) else {
            return Ok(None);
        };
        let wrong = |fault| Error::Record {
            index: 0,
            base_offset,
            fault,
        };
        let size = usize::try_from(size).map_err(|_| wrong(RecordFault::Negative("size")))?;
        let Some(mut fields) = bytes.get(..size) else {
            return Ok(None);
        };
        let stored = fields.try_get_u32();
        let stored = stored.map_err(|_| wrong(RecordFault::Overrun("checksum")))?;
        let computed = crc32fast::hash(fields);
        if computed != stored {
            return Err(Error::Crc {
                stored,
                computed,
                base_offset,
            });
        }
        let message = Self::parse_body(base_offset, fields).map_err(wrong)?;
        Ok(Some(Self {
            size: size + LENGTH_OVERHEAD,
            ..message
        }))
    }

    /// Parses the fields that the checksum covers.
    fn parse_body(offset: i64, mut fields: &'a [u8]) -> Result<Self, RecordFault> {
        let cut = |_| RecordFault::Missing;
        let magic = fields.try_get_i8().map_err(cut)?;
        let attributes = i16::from(fields.try_get_u8().map_err(cut)?);
        let timestamp = match magic {
            0 => -1,
            _ => fields.try_get_i64().map_err(cut)?,
        };
        let key = nullable(&mut fields, "key")?;
        let value = nullable(&mut fields, "value")?;
        if !fields.is_empty() {
            return Err(RecordFault::LeftOver(fields.len()));
        }
        Ok(Self {
            offset,
            magic,
            attributes,
            timestamp,
            key,
            value,
            size: 0,
        })
    }

    /// Returns the first message if it is a complete, uncompressed legacy message. Any error is reported
    /// later, when that message is read on its own.
    fn read_plain(bytes: &'a [u8]) -> Option<Self> {
        let message = Self::read(bytes).ok().flatten()?;
        let is_plain = message.attributes & COMPRESSION_MASK == 0;
        ((0..=1).contains(&message.magic) && is_plain).then_some(message)
    }

    fn compression(&self) -> Result<Compression> {
        let codec = (self.attributes & COMPRESSION_MASK).to_be_bytes()[1];
        Compression::from_code(codec).ok_or(Error::UnknownCodec {
            codec,
            base_offset: self.offset,
        })
    }

    /// The messages that this one holds in its value, which is decompressed, with their offsets in the log.
    fn inner<'b>(&self, mut set: &'b [u8]) -> Result<Vec<LegacyMessage<'b>>> {
        let mut inner = Vec::new();
        while !set.is_empty() {
            let message = LegacyMessage::read(set)?.ok_or(Error::Truncated {
                needed: LENGTH_OVERHEAD,
                available: set.len(),
            })?;
            if message.magic != self.magic {
                return Err(Error::UnsupportedMagic {
                    magic: message.magic,
                    base_offset: self.offset,
                });
            }
            if message.compression()? != Compression::None {
                return Err(Error::Record {
                    index: 0,
                    base_offset: self.offset,
                    fault: RecordFault::Nested,
                });
            }
            set = set.get(message.size..).unwrap_or_default();
            inner.push(message);
        }
        let has_relative_offsets = self.magic == 1;
        let last = inner.last().map_or(0, |last| last.offset);
        for message in &mut inner {
            if has_relative_offsets {
                message.offset = self.offset.wrapping_sub(last).wrapping_add(message.offset);
            }
            if self.attributes & LOG_APPEND_TIME != 0 {
                message.timestamp = self.timestamp;
            }
        }
        Ok(inner)
    }
}

fn nullable<'a>(
    fields: &mut &'a [u8],
    what: &'static str,
) -> Result<Option<&'a [u8]>, RecordFault> {
    let length = fields.try_get_i32();
    match length.map_err(|_| RecordFault::Missing)? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| RecordFault::Negative(what))?;
            let (taken, rest) = fields
                .split_at_checked(length)
                .ok_or(RecordFault::Overrun(what))?;
            *fields = rest;
            Ok(Some(taken))
        }
    }
}

fn batch_of(messages: &[LegacyMessage<'_>], compression: Compression) -> Result<RecordBatch> {
    let base_offset = messages.first().map_or(-1, |first| first.offset);
    let base_timestamp = messages.first().map_or(-1, |first| first.timestamp);
    let wrong = |index, fault| Error::Record {
        index,
        base_offset,
        fault,
    };
    let (mut records, mut body) = (BytesMut::new(), BytesMut::new());
    let (mut above, mut count, mut max_timestamp) = (-1, 0, -1);
    for message in messages {
        let delta = i32::try_from(message.offset.wrapping_sub(base_offset));
        let delta = delta.ok().filter(|delta| *delta > above);
        let fault = RecordFault::OffsetDelta {
            delta: delta.unwrap_or(above),
            above,
            last: i32::MAX,
        };
        above = delta.ok_or_else(|| wrong(count, fault))?;
        count += 1;
        max_timestamp = message.timestamp.max(max_timestamp);
        let record = Record {
            offset: message.offset,
            timestamp: message.timestamp,
            key: message.key,
            value: message.value,
            headers: Headers::default(),
        };
        put_record(
            &mut records,
            &mut body,
            &record,
            base_offset,
            base_timestamp,
        )?;
    }
    if count == 0 {
        return Err(wrong(0, RecordFault::Missing));
    }
    let header = BatchHeader {
        base_offset,
        batch_length: 0,
        partition_leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: i16::from(compression.code()),
        last_offset_delta: above,
        base_timestamp,
        max_timestamp,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: count,
    };
    RecordBatch::parse(assemble(&header, compression, &records)?)
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;

    use super::super::codec::compress;
    use super::super::{BatchBuilder, batches, batches_of_any_format};
    use super::*;

    fn message(magic: i8, attributes: u8, offset: i64, time: i64, value: Option<&[u8]>) -> Vec<u8> {
        let mut covered = vec![magic.cast_unsigned(), attributes];
        if magic == 1 {
            covered.put_i64(time);
        }
        for field in [Some(&b"key"[..]), value] {
            covered.put_i32(field.map_or(-1, |field| i32::try_from(field.len()).unwrap()));
            covered.put_slice(field.unwrap_or_default());
        }
        let computed = crc32fast::hash(&covered);
        let mut message = Vec::new();
        message.put_i64(offset);
        message.put_i32(i32::try_from(covered.len() + 4).unwrap());
        message.put_u32(computed);
        message.extend(covered);
        message
    }

    /// Offset, time and value.
    type Found = (i64, i64, Option<Vec<u8>>);

    /// Each record, by batch.
    fn read(bytes: Vec<u8>) -> Vec<Vec<Found>> {
        let mut found = Vec::new();
        for batch in batches_of_any_format(bytes.into(), 1 << 20) {
            let batch = batch.unwrap();
            batch.check_crc().unwrap();
            let records = batch.records(1 << 20).unwrap();
            let record = |record: Result<Record<'_>>| {
                let record = record.unwrap();
                (
                    record.offset,
                    record.timestamp,
                    record.value.map(<[u8]>::to_vec),
                )
            };
            found.push(records.iter().map(record).collect());
        }
        found
    }

    fn value(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    #[test]
    fn plain_messages_become_one_batch_with_their_gaps() {
        let mut log = message(0, 0, 7, 0, Some(b"a"));
        log.extend(message(1, 0, 9, 50, None));
        log.extend(message(1, 0, 10, 40, Some(b"c")));
        let expected = vec![(7, -1, value("a")), (9, 50, None), (10, 40, value("c"))];
        assert_eq!(read(log.clone()), [expected]);
        let error = batches(log.into()).next().unwrap().unwrap_err();
        assert!(matches!(error, Error::UnsupportedMagic { magic: 0, .. }));
    }

    #[test]
    fn compressed_messages_are_numbered_by_the_last_and_new_batches_follow() {
        for compression in [Compression::Gzip, Compression::Snappy, Compression::Lz4] {
            for format in [0, 1] {
                // Compaction has taken one out.
                let numbers = if format == 1 { [0, 2, 3] } else { [20, 22, 23] };
                let mut set = Vec::new();
                for (number, text) in numbers.into_iter().zip(["a", "b", "c"]) {
                    set.extend(message(format, 0, number, 5, Some(text.as_bytes())));
                }
                let mut held = Vec::new();
                compress(compression, &set, &mut held).unwrap();
                let append_time = u8::try_from(LOG_APPEND_TIME).unwrap();
                let mut log = message(
                    format,
                    compression.code() | append_time,
                    23,
                    99,
                    Some(&held),
                );
                let mut builder = BatchBuilder::new(compression);
                builder.push(1, None, Some(b"new"), &[]).unwrap();
                log.extend(builder.build().unwrap());
                let time = if format == 1 { 99 } else { -1 };
                let old = vec![
                    (20, time, value("a")),
                    (22, time, value("b")),
                    (23, time, value("c")),
                ];
                assert_eq!(read(log), [old, vec![(0, 1, value("new"))]]);
            }
        }
    }

    #[test]
    fn corruption_and_truncation_are_distinguished() {
        let whole = message(1, 0, 7, 1, Some(b"value"));
        for size in 0..whole.len() {
            let mut cut = batches_of_any_format(whole[..size].to_vec().into(), 100);
            assert!(cut.next().is_none(), "{size}");
            assert_eq!(cut.is_partial_tail(), size > 0);
        }
        for at in 17..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            let damaged = batches_of_any_format(bytes.into(), 100).next();
            assert!(matches!(damaged, Some(Err(Error::Crc { .. }))), "{at}");
        }
        let gzip = |value: &[u8]| message(1, Compression::Gzip.code(), 7, 1, Some(value));
        let garbage = batches_of_any_format(gzip(b"no gzip").into(), 100).next();
        assert!(matches!(garbage, Some(Err(Error::Decompress { .. }))));
        let mut bomb = Vec::new();
        compress(Compression::Gzip, &[0; 1 << 20], &mut bomb).unwrap();
        let bomb = batches_of_any_format(gzip(&bomb).into(), 100).next();
        let limit = 100;
        assert!(
            matches!(bomb, Some(Err(Error::DecompressedTooLarge { limit: at })) if at == limit)
        );
    }

    #[test]
    fn lz4_with_the_traditional_header_checksum_is_read_in_format_0_only() {
        let log = |format| {
            let mut frame = Vec::new();
            compress(
                Compression::Lz4,
                &message(format, 0, 7, 5, Some(b"a")),
                &mut frame,
            )
            .unwrap();
            assert_eq!(frame[4..7], [0x60, 0x40, 0x82]);
            frame[6] = XxHash32::oneshot(0, &frame[..6]).to_le_bytes()[1];
            message(format, Compression::Lz4.code(), 7, 5, Some(&frame))
        };
        assert_eq!(read(log(0)), [[(7, -1, value("a"))]]);
        let cut = message(
            0,
            Compression::Lz4.code(),
            7,
            5,
            Some(b"\x04\x22\x4d\x18\x68"),
        );
        for damaged in [log(1), cut] {
            let read = batches_of_any_format(damaged.into(), 100).next();
            assert!(matches!(read, Some(Err(_))));
        }
    }
}
