//! Fuzzes record batches, either raw or as the payload of an otherwise valid header. In the first byte, bit 7
//! adds the header, bits 0–2 are the codec and bits 3–6 the record count. With 0x7f, the input is the part of
//! a pre-0.11 message after its checksum.

use broker_protocol::record::{
    BatchBuilder, BatchHeader, Compression, RecordBatch, Records, batches, batches_of_any_format,
    retain_records, without_records,
};
use bytes::Bytes;
use flate2::Crc;

/// The first byte that selects a pre-0.11 message.
const LEGACY: u8 = 0x7f;
/// The maximum decompressed size of a payload.
const LIMIT: usize = 1 << 20;

/// Prepends a header with the codec and record count from `shape`, and a valid length and checksum.
fn wrapped(shape: u8, payload: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000, None, None, &[]).expect("a record");
    let mut bytes = builder.build().expect("a batch").to_vec();
    bytes.truncate(61);
    bytes.extend_from_slice(payload);
    let length = i32::try_from(bytes.len() - 12).expect("inputs are small");
    let count = i32::from(shape >> 3 & 15);
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] = shape & 7;
    bytes[23..27].copy_from_slice(&count.max(1).wrapping_sub(1).to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// Builds a message at offset 1,000 with a valid size and checksum, plus the bytes that follow it.
fn legacy(body: &[u8]) -> Bytes {
    let mut body = body.to_vec();
    if let Some(magic) = body.first_mut() {
        *magic &= 1;
    }
    let mut crc = Crc::new();
    crc.update(&body);
    let size = i32::try_from(body.len() + 4).expect("inputs are small");
    let head = [
        &1_000_i64.to_be_bytes()[..],
        &size.to_be_bytes(),
        &crc.sum().to_be_bytes(),
    ];
    [&head.concat(), &body[..], &body].concat().into()
}

/// Asserts that batches converted from legacy messages are valid.
fn look_at_legacy(bytes: Bytes) {
    for batch in batches_of_any_format(bytes, LIMIT) {
        let Ok(batch) = batch else { return };
        batch.check_crc().expect("its checksum is right");
        let records = batch.records(4 * LIMIT).expect("its payload can be read");
        let read = records
            .iter()
            .map(|record| record.expect("a record").offset);
        let offsets: Vec<i64> = read.collect();
        assert!(offsets.is_sorted_by(|one, next| one < next));
        assert_eq!(offsets.first(), Some(&batch.header().base_offset));
        assert_eq!(offsets.last(), Some(&batch.header().last_offset()));
    }
}

fn look_at(batch: &RecordBatch) {
    drop(batch.check_crc());
    let _filled = batch.is_filled();
    drop(batch.control_record());
    let header = batch.header();
    let emptied = without_records(header).expect("a header that was read");
    let emptied = RecordBatch::parse(emptied).expect("encoded data decodes");
    assert_eq!(emptied.header().last_offset(), header.last_offset());
    let Ok(records) = batch.records(LIMIT) else {
        return;
    };
    assert!(records.size_in_bytes() <= LIMIT.max(batch.bytes().len()));
    let mut offsets = Vec::new();
    for record in &records {
        let Ok(record) = record else { return };
        assert!(record.offset >= header.base_offset && record.offset <= header.last_offset());
        assert!(offsets.last().is_none_or(|last| *last < record.offset));
        offsets.push(record.offset);
        assert_eq!(record.headers.iter().count(), record.headers.len());
    }
    for every in [3, 1] {
        let keep: Vec<bool> = (0..offsets.len()).map(|at| at % every != 0).collect();
        retain(header, &records, &offsets, &keep);
    }
}

/// Asserts that the retained subset of a batch's `offsets` is present and readable.
fn retain(header: &BatchHeader, records: &Records, offsets: &[i64], keep: &[bool]) {
    let Ok(kept) = retain_records(header, records, keep, Some(5)) else {
        return;
    };
    let kept = RecordBatch::parse(kept).expect("encoded data decodes");
    kept.check_crc().expect("its checksum is right");
    let again = kept.records(2 * LIMIT).expect("its payload can be read");
    let again: Vec<i64> = again
        .iter()
        .map(|record| record.expect("a record that was kept").offset)
        .collect();
    let expected = offsets.iter().zip(keep).filter(|(_, keep)| **keep);
    assert_eq!(
        again,
        expected.map(|(offset, _)| *offset).collect::<Vec<_>>()
    );
}

/// Checks one input.
pub fn run(input: &[u8]) {
    let Some((shape, rest)) = input.split_first() else {
        return;
    };
    if *shape == LEGACY {
        return look_at_legacy(legacy(rest));
    }
    let bytes = if shape & 0x80 == 0 {
        Bytes::copy_from_slice(rest)
    } else {
        wrapped(*shape, rest)
    };
    let mut left = bytes.len();
    let mut all = batches(bytes);
    while let Some(batch) = all.next() {
        let Ok(batch) = batch else { break };
        look_at(&batch);
        assert!(all.remaining() < left, "no headway");
        left = all.remaining();
    }
    let _cut = all.is_partial_tail();
}
