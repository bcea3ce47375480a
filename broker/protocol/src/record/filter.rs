//! Batch filtering for compaction: keeps some records, or only the batch's offset range, or puts tombstones back.
//!
//! The base offset, last offset delta, producer, epoch and sequence are preserved, so offsets and idempotent
//! sequences do not change. A delete horizon (KIP-534), the time until which tombstones are kept, replaces
//! the base timestamp. This matches Kafka's `MemoryRecords.filterTo` and
//! `DefaultRecordBatch.writeEmptyHeader`.

use bytes::{BufMut, Bytes, BytesMut};

use super::batch::checksum;
use super::codec::compress;
use super::header::{COMPRESSION_MASK, DELETE_HORIZON, LENGTH_OVERHEAD};
use super::{BatchHeader, Compression, Error, Headers, Record, Records, Result, TimestampType};
use crate::primitives::{put_varint, put_varlong};

/// Rebuilds a batch in its original codec, with the records whose entry in `keep` is true. Records beyond the
/// end of `keep` are dropped. Sets `delete_horizon_ms` unless the batch already has a horizon. `header` and
/// `records` must come from the same batch. If no record is kept, the result is [`without_records`]: an empty
/// payload is not valid in any codec, and readers would reject it.
///
/// # Errors
/// A malformed record, an unknown codec, or a batch of more than 2 GiB.
pub fn retain_records(
    header: &BatchHeader,
    records: &Records,
    keep: &[bool],
    delete_horizon_ms: Option<i64>,
) -> Result<Bytes> {
    let compression = header.compression()?;
    let horizon = header.delete_horizon_ms().or(delete_horizon_ms);
    let mut kept = BytesMut::with_capacity(records.size_in_bytes());
    let mut body = BytesMut::new();
    let mut base_timestamp = horizon;
    let mut max_timestamp = i64::MIN;
    let mut count = 0;
    for (record, keep) in records.iter().zip(keep) {
        let record = record?;
        if *keep {
            let base = *base_timestamp.get_or_insert(record.timestamp);
            put_record(&mut kept, &mut body, &record, header.base_offset, base)?;
            max_timestamp = max_timestamp.max(record.timestamp);
            count += 1;
        }
    }
    if count == 0 {
        return without_records(header);
    }
    let header = BatchHeader {
        attributes: header.attributes | horizon.map_or(0, |_| DELETE_HORIZON),
        base_timestamp: base_timestamp.unwrap_or(header.max_timestamp),
        max_timestamp: match header.timestamp_type() {
            TimestampType::CreateTime => max_timestamp,
            TimestampType::LogAppendTime => header.max_timestamp,
        },
        records_count: count,
        ..header.clone()
    };
    assemble(&header, compression, &kept)
}

/// Rebuilds a batch with a tombstone at each offset that has no record, for as long as `keys` lasts.
///
/// The tombstones get the batch's newest timestamp. The batch loses its delete horizon, which may have passed.
///
/// # Errors
/// See [`retain_records`].
#[doc(hidden)]
pub fn fill_with_tombstones(
    header: &BatchHeader,
    records: &Records,
    keys: &mut impl Iterator<Item = Bytes>,
) -> Result<Bytes> {
    let base_timestamp = header.max_timestamp;
    let mut filled = BytesMut::with_capacity(records.size_in_bytes());
    let mut body = BytesMut::new();
    let mut count = 0;
    let mut put = |record: &Record<'_>| {
        count += 1;
        put_record(
            &mut filled,
            &mut body,
            record,
            header.base_offset,
            base_timestamp,
        )
    };

    // The final `None` stands for the end of the batch, before which offsets may be unused too.
    let mut unused = header.base_offset;
    for record in records.iter().map(Some).chain([None]) {
        let record = record.transpose()?;
        let end = record.map_or_else(|| header.next_offset(), |record| record.offset);
        for (offset, key) in (unused..end).zip(&mut *keys) {
            put(&Record {
                offset,
                timestamp: base_timestamp,
                key: Some(&key),
                value: None,
                headers: Headers::default(),
            })?;
        }
        record.iter().try_for_each(&mut put)?;
        unused = end.saturating_add(1);
    }

    let header = BatchHeader {
        attributes: header.attributes & !DELETE_HORIZON,
        base_timestamp,
        records_count: count,
        ..header.clone()
    };
    assemble(&header, header.compression()?, &filled)
}

/// The batch's header as a batch without records.
///
/// # Errors
/// None for a header that was read from a batch.
pub fn without_records(header: &BatchHeader) -> Result<Bytes> {
    let header = BatchHeader {
        attributes: header.attributes & !COMPRESSION_MASK & !DELETE_HORIZON,
        base_timestamp: header.max_timestamp,
        records_count: 0,
        ..header.clone()
    };
    assemble(&header, Compression::None, &[])
}

impl BatchHeader {
    /// Returns the header of a plain batch with the same offsets and times, which belongs to no producer.
    #[must_use]
    pub fn without_producer(&self) -> Self {
        Self {
            attributes: self.attributes & !super::header::CONTROL & !super::header::TRANSACTIONAL,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            ..self.clone()
        }
    }
}

pub(super) fn put_record(
    out: &mut BytesMut,
    body: &mut BytesMut,
    record: &Record<'_>,
    base_offset: i64,
    base_timestamp: i64,
) -> Result<()> {
    body.clear();
    body.put_i8(0);
    put_varlong(body, record.timestamp.wrapping_sub(base_timestamp));
    // The offset was decoded from a 32-bit delta.
    let delta = record.offset.wrapping_sub(base_offset);
    put_varint(body, i32::try_from(delta).unwrap_or(i32::MAX));
    put_nullable(body, record.key)?;
    put_nullable(body, record.value)?;
    let (headers, count) = record.headers.raw();
    put_varint(body, length(count)?);
    body.put_slice(headers);
    put_varint(out, length(body.len())?);
    out.put_slice(body);
    Ok(())
}

fn put_nullable(out: &mut BytesMut, bytes: Option<&[u8]>) -> Result<()> {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, length(bytes.len())?);
            out.put_slice(bytes);
        }
    }
    Ok(())
}

fn length(size: usize) -> Result<i32> {
    let what = "record";
    i32::try_from(size).map_err(|_| Error::TooLarge { what, size })
}

/// Assembles a batch with this header, recomputing its length and checksum.
pub(super) fn assemble(
    header: &BatchHeader,
    compression: Compression,
    records: &[u8],
) -> Result<Bytes> {
    let mut batch = Vec::with_capacity(BatchHeader::LEN + records.len());
    batch.resize(BatchHeader::LEN, 0);
    if !records.is_empty() {
        compress(compression, records, &mut batch)?;
    }
    let size = batch.len();
    let batch_length = i32::try_from(size - LENGTH_OVERHEAD).map_err(|_| Error::TooLarge {
        what: "batch",
        size,
    })?;
    let header = BatchHeader {
        batch_length,
        ..header.clone()
    };
    put_header(&mut batch, &header);
    let crc = checksum(&batch);
    put_header(&mut batch, &BatchHeader { crc, ..header });
    Ok(batch.into())
}

pub(super) fn put_header(batch: &mut [u8], header: &BatchHeader) {
    let mut fields = BytesMut::with_capacity(BatchHeader::LEN);
    fields.put_i64(header.base_offset);
    fields.put_i32(header.batch_length);
    fields.put_i32(header.partition_leader_epoch);
    fields.put_i8(header.magic);
    fields.put_u32(header.crc);
    fields.put_i16(header.attributes);
    fields.put_i32(header.last_offset_delta);
    fields.put_i64(header.base_timestamp);
    fields.put_i64(header.max_timestamp);
    fields.put_i64(header.producer_id);
    fields.put_i16(header.producer_epoch);
    fields.put_i32(header.base_sequence);
    fields.put_i32(header.records_count);
    if let Some(place) = batch.get_mut(..BatchHeader::LEN) {
        place.copy_from_slice(&fields);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BatchBuilder, RecordBatch, stamp};
    use super::*;

    fn batch(compression: Compression) -> RecordBatch {
        let mut builder = BatchBuilder::new(compression).with_producer(7, 1, 40);
        for (at, value) in [Some("a"), None, Some("c")].into_iter().enumerate() {
            let time = 1000 + 10 * i64::try_from(at).unwrap();
            let key = format!("key {at}");
            let value = value.map(str::as_bytes);
            let headers = [("h", Some(b"v".as_slice())), ("h", None)];
            builder
                .push(time, Some(key.as_bytes()), value, &headers)
                .unwrap();
        }
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, 500, 3).unwrap();
        RecordBatch::parse(bytes.into()).unwrap()
    }

    fn reparse(bytes: Bytes) -> RecordBatch {
        let batch = RecordBatch::parse(bytes).unwrap();
        batch.check_crc().unwrap();
        batch
    }

    #[test]
    fn kept_records_are_as_before_and_so_are_the_bounds() {
        for compression in Compression::ALL {
            let before = batch(compression);
            let records = before.records(1 << 20).unwrap();
            let bytes =
                retain_records(before.header(), &records, &[false, true, true], None).unwrap();
            let after = reparse(bytes);
            let left = after.records(1 << 20).unwrap();
            let expected: Vec<_> = records.iter().skip(1).map(Result::unwrap).collect();
            let got: Vec<_> = left.iter().map(Result::unwrap).collect();
            for (expected, got) in expected.iter().zip(&got) {
                assert_eq!(
                    (expected.offset, expected.timestamp),
                    (got.offset, got.timestamp)
                );
                assert_eq!((expected.key, expected.value), (got.key, got.value));
                assert!(expected.headers.iter().eq(got.headers.iter()));
            }
            assert_eq!(got.len(), expected.len());
            let (old, new) = (before.header(), after.header());
            assert_eq!(new.attributes, old.attributes);
            assert_eq!((new.base_offset, new.last_offset()), (500, 502));
            assert_eq!(
                (new.producer_id, new.producer_epoch, new.base_sequence),
                (7, 1, 40)
            );
            assert_eq!((new.partition_leader_epoch, new.max_timestamp), (3, 1020));
        }
    }

    #[test]
    fn a_delete_horizon_is_set_once_and_changes_no_timestamp() {
        let before = batch(Compression::None);
        let records = before.records(1 << 20).unwrap();
        let bytes = retain_records(before.header(), &records, &[true; 3], Some(9999)).unwrap();
        let once = reparse(bytes);
        assert_eq!(before.header().delete_horizon_ms(), None);
        assert_eq!(once.header().delete_horizon_ms(), Some(9999));
        let records = once.records(1 << 20).unwrap();
        let times = |records: &Records| -> Vec<i64> {
            records
                .iter()
                .map(|record| record.unwrap().timestamp)
                .collect()
        };
        assert_eq!(times(&records), [1000, 1010, 1020]);
        let twice = retain_records(once.header(), &records, &[true, true, false], Some(5)).unwrap();
        let twice = reparse(twice);
        assert_eq!(twice.header().delete_horizon_ms(), Some(9999));
        assert_eq!(times(&twice.records(1 << 20).unwrap()), [1000, 1010]);
        assert_eq!(twice.header().max_timestamp, 1010);
    }

    #[test]
    fn an_emptied_batch_is_a_header_with_its_bounds() {
        let before = batch(Compression::Zstd);
        let after = reparse(without_records(before.header()).unwrap());
        assert_eq!(after.bytes().len(), BatchHeader::LEN);
        assert_eq!(
            (after.header().records_count, after.header().last_offset()),
            (0, 502)
        );
        assert_eq!(after.header().base_sequence, 40);
        assert_eq!(after.header().compression().unwrap(), Compression::None);
        assert!(after.records(10).unwrap().is_empty());
        assert_eq!(after.records(10).unwrap().iter().count(), 0);
    }

    #[test]
    fn a_batch_of_which_nothing_is_kept_can_be_read_in_every_codec() {
        for compression in Compression::ALL {
            let before = batch(compression);
            let records = before.records(1 << 20).unwrap();
            let bytes = retain_records(before.header(), &records, &[false; 3], Some(9)).unwrap();
            let after = reparse(bytes.clone());
            assert!(after.records(10).unwrap().is_empty(), "{compression}");
            assert_eq!(bytes, without_records(before.header()).unwrap());
        }
    }

    #[test]
    fn an_emptied_batch_that_still_names_its_codec_has_no_records() {
        let mut bytes = without_records(batch(Compression::None).header())
            .unwrap()
            .to_vec();
        for compression in Compression::ALL {
            bytes[22] = compression.code();
            let emptied = RecordBatch::parse(bytes.clone().into()).unwrap();
            let records = emptied.records(10).unwrap();
            assert_eq!(records.iter().count(), 0, "{compression}");
        }
    }
}
