//! Converts a batch from one cluster for a transactional producer to send to another.
//!
//! The offsets, leader epoch and producer change; the records, timestamps and codec do not. Records are
//! normally copied as bytes. They are re-encoded if a broker would otherwise reject or alter them:
//! - compaction left gaps in their offsets, or some are below the first wanted offset;
//! - they have the source's log append time, which a producer may not set;
//! - a delete horizon has replaced the base timestamp.

use bytes::BytesMut;

use super::batch::checksum;
use super::filter::{assemble, put_header, put_record};
use super::header::{COMPRESSION_MASK, TRANSACTIONAL};
use super::{BatchHeader, Record, RecordBatch, Result, TimestampType};

/// The producer of a batch and its base sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentBy {
    /// The producer id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The sequence number of the first record.
    pub base_sequence: i32,
}

/// Returns a batch's records from offset `from` on, as a transactional batch of producer `by`; `None` if
/// there are none. Not for control batches. Re-encoding decompresses at most `max_decompressed_bytes`.
///
/// # Errors
/// [`super::Error::Crc`], so that the new checksum cannot hide corruption; decompression errors; malformed
/// records.
pub fn resend(
    batch: &RecordBatch,
    from: i64,
    by: SentBy,
    max_decompressed_bytes: usize,
) -> Result<Option<RecordBatch>> {
    batch.check_crc()?;
    let header = batch.header();
    if header.records_count == 0 || header.next_offset() <= from {
        return Ok(None);
    }
    let sent = BatchHeader {
        base_offset: 0,
        partition_leader_epoch: -1,
        attributes: header.attributes & COMPRESSION_MASK | TRANSACTIONAL,
        producer_id: by.producer_id,
        producer_epoch: by.producer_epoch,
        base_sequence: by.base_sequence,
        ..header.clone()
    };
    let is_whole =
        header.records_count - 1 == header.last_offset_delta && from <= header.base_offset;
    let has_own_times = header.timestamp_type() == TimestampType::CreateTime
        && header.delete_horizon_ms().is_none();
    if !is_whole || !has_own_times {
        return reencode(batch, from, &sent, max_decompressed_bytes);
    }
    let mut bytes = batch.bytes().to_vec();
    put_header(&mut bytes, &sent);
    let crc = checksum(&bytes);
    put_header(&mut bytes, &BatchHeader { crc, ..sent });
    RecordBatch::parse(bytes.into()).map(Some)
}

fn reencode(
    batch: &RecordBatch,
    from: i64,
    sent: &BatchHeader,
    max_decompressed_bytes: usize,
) -> Result<Option<RecordBatch>> {
    let records = batch.records(max_decompressed_bytes)?;
    let mut kept = BytesMut::with_capacity(records.size_in_bytes());
    let mut body = BytesMut::new();
    let mut times: Option<(i64, i64)> = None;
    let mut count = 0;
    for record in &records {
        let record = record?;
        if record.offset < from {
            continue;
        }
        let (first, largest) = times.unwrap_or((record.timestamp, record.timestamp));
        times = Some((first, largest.max(record.timestamp)));
        let record = Record {
            offset: i64::from(count),
            ..record
        };
        put_record(&mut kept, &mut body, &record, 0, first)?;
        count += 1;
    }
    let Some((base_timestamp, max_timestamp)) = times else {
        return Ok(None);
    };
    let compression = sent.compression()?;
    let header = BatchHeader {
        last_offset_delta: count - 1,
        records_count: count,
        base_timestamp,
        max_timestamp,
        ..sent.clone()
    };
    RecordBatch::parse(assemble(&header, compression, &kept)?).map(Some)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::{
        BatchBuilder, Compression, Error, retain_records, stamp, stamp_log_append_time,
    };
    use super::*;

    const BY: SentBy = SentBy {
        producer_id: 9,
        producer_epoch: 2,
        base_sequence: 70,
    };

    /// Records at the offsets 500 to 503, with the times 10, 12, 11 and 13.
    fn source(compression: Compression) -> Vec<u8> {
        let mut builder = BatchBuilder::new(compression).with_producer(1, 1, 40);
        for (value, time) in ["a", "b", "c", "d"].into_iter().zip([10, 12, 11, 13]) {
            let headers = [("h", Some(b"v".as_slice()))];
            builder
                .push(time, None, Some(value.as_bytes()), &headers)
                .unwrap();
        }
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, 500, 3).unwrap();
        bytes
    }

    fn parse(bytes: impl Into<Bytes>) -> RecordBatch {
        RecordBatch::parse(bytes.into()).unwrap()
    }

    /// Checks the invariants of a resent batch and returns its values and timestamps.
    fn sent(batch: &RecordBatch, from: i64) -> Vec<(String, i64)> {
        let again = resend(batch, from, BY, 1 << 20).unwrap().unwrap();
        again.check_crc().unwrap();
        let header = again.header();
        assert_eq!((header.base_offset, header.partition_leader_epoch), (0, -1));
        assert_eq!((header.producer_id, header.producer_epoch), (9, 2));
        assert_eq!(header.base_sequence, 70);
        assert_eq!(header.last_offset_delta, header.records_count - 1);
        assert!(header.is_transactional() && !header.is_control());
        assert_eq!(header.timestamp_type(), TimestampType::CreateTime);
        let records = again.records(1 << 20).unwrap();
        let mut read = Vec::new();
        for (offset, record) in (0..).zip(&records) {
            let record = record.unwrap();
            assert_eq!((record.offset, record.headers.len()), (offset, 1));
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            read.push((value, record.timestamp));
        }
        assert_eq!(read.len(), usize::try_from(header.records_count).unwrap());
        let largest = read.iter().map(|(_, time)| *time).max();
        assert_eq!(largest, Some(header.max_timestamp));
        read
    }

    fn expected(records: &[(&str, i64)]) -> Vec<(String, i64)> {
        let owned = |(value, time): &(&str, i64)| ((*value).to_owned(), *time);
        records.iter().map(owned).collect()
    }

    #[test]
    fn whole_batches_keep_the_bytes_of_their_records() {
        for compression in Compression::ALL {
            let batch = parse(source(compression));
            let all = expected(&[("a", 10), ("b", 12), ("c", 11), ("d", 13)]);
            assert_eq!(sent(&batch, 500), all);
            let again = resend(&batch, 0, BY, 0).unwrap().unwrap();
            assert_eq!(again.bytes()[61..], batch.bytes()[61..]);
        }
    }

    #[test]
    fn records_are_renumbered_after_compaction_and_after_the_start() {
        for compression in Compression::ALL {
            let batch = parse(source(compression));
            assert_eq!(sent(&batch, 502), expected(&[("c", 11), ("d", 13)]));
            let records = batch.records(1 << 20).unwrap();
            let keep = [false, true, false, true];
            let compacted = retain_records(batch.header(), &records, &keep, Some(99)).unwrap();
            let compacted = parse(compacted);
            assert_eq!(sent(&compacted, 0), expected(&[("b", 12), ("d", 13)]));
            assert_eq!(sent(&compacted, 502), expected(&[("d", 13)]));
            assert!(resend(&compacted, 504, BY, 1 << 20).unwrap().is_none());
            let emptied = retain_records(batch.header(), &records, &[false; 4], None).unwrap();
            assert!(resend(&parse(emptied), 0, BY, 1 << 20).unwrap().is_none());
        }
    }

    #[test]
    fn the_time_of_the_source_s_append_becomes_the_records_own() {
        let mut bytes = source(Compression::Lz4);
        stamp_log_append_time(&mut bytes, 77).unwrap();
        let all = expected(&[("a", 77), ("b", 77), ("c", 77), ("d", 77)]);
        assert_eq!(sent(&parse(bytes), 0), all);
    }

    #[test]
    fn damage_is_found_and_not_sent_with_a_right_checksum() {
        let mut bytes = source(Compression::None);
        bytes[70] ^= 1;
        let error = resend(&parse(bytes), 0, BY, 1 << 20).unwrap_err();
        assert!(matches!(error, Error::Crc { .. }), "{error}");
    }
}
