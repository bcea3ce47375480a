//! Decompresses the gzip and lz4 of a small batch without a streaming decoder, whose set-up costs more than such a batch.
//!
//! Only the frames that Kafka's clients write are recognised. The streaming decoders take all others, and report all faults.

use std::cell::RefCell;

use flate2::{Crc, Decompress, FlushDecompress, Status};

use super::Compression;

/// The largest output, which is also the size of an lz4 block.
const MAX_BYTES: usize = 64 << 10;
/// Magic number, independent blocks of 64 KiB without checksums, and the checksum of that description.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_END_MARK: [u8; 4] = [0; 4];
/// The bit in the length of a block that is stored as it is.
const LZ4_UNCOMPRESSED: u32 = 1 << 31;
/// Magic number, deflate, and no optional fields.
const GZIP_HEADER: [u8; 4] = [0x1f, 0x8b, 8, 0];
/// The time, the level and the operating system follow the header.
const GZIP_IGNORED_BYTES: usize = 6;

thread_local! {
    static OUTPUT: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_BYTES]);
    static INFLATER: RefCell<Decompress> = RefCell::new(Decompress::new(false));
}

pub(super) fn decompress(compression: Compression, input: &[u8]) -> Option<Vec<u8>> {
    match compression {
        Compression::Gzip => OUTPUT.with_borrow_mut(|output| gzip_member(input, output)),
        Compression::Lz4 => OUTPUT.with_borrow_mut(|output| lz4_block(input, output)),
        Compression::None | Compression::Snappy | Compression::Zstd => None,
    }
}

fn gzip_member(input: &[u8], output: &mut [u8]) -> Option<Vec<u8>> {
    let body = input
        .strip_prefix(&GZIP_HEADER)?
        .get(GZIP_IGNORED_BYTES..)?;
    let (body, length) = body.split_last_chunk()?;
    let (deflated, checksum) = body.split_last_chunk()?;
    let length =
        Some(u32::from_le_bytes(*length) as usize).filter(|length| *length < output.len())?;
    let is_whole = INFLATER.with_borrow_mut(|inflater| {
        inflater.reset(false);
        let status = inflater.decompress(deflated, output, FlushDecompress::Finish);
        matches!(status, Ok(Status::StreamEnd))
            && inflater.total_in() == deflated.len() as u64
            && inflater.total_out() == length as u64
    });
    let plain = output.get(..length)?;
    let mut crc = Crc::new();
    crc.update(plain);
    (is_whole && crc.sum() == u32::from_le_bytes(*checksum)).then(|| plain.to_vec())
}

fn lz4_block(input: &[u8], output: &mut [u8]) -> Option<Vec<u8>> {
    let body = input
        .strip_prefix(&LZ4_HEADER)?
        .strip_suffix(&LZ4_END_MARK)?;
    let (length, block) = body.split_first_chunk()?;
    let length = u32::from_le_bytes(*length);
    if (length & !LZ4_UNCOMPRESSED) as usize != block.len() || block.len() > MAX_BYTES {
        return None;
    }
    if length & LZ4_UNCOMPRESSED != 0 {
        return Some(block.to_vec());
    }
    let written = lz4_flex::block::decompress_into(block, output).ok()?;
    output.get(..written).map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::super::codec::compress;
    use super::*;

    #[test]
    fn exactly_one_whole_frame_is_taken() {
        for compression in [Compression::Gzip, Compression::Lz4] {
            for plain in [b"short".to_vec(), b"repeated".repeat(500)] {
                let mut frame = Vec::new();
                compress(compression, &plain, &mut frame).unwrap();
                assert_eq!(decompress(compression, &frame.repeat(2)), None);
                for end in 0..frame.len() {
                    assert_eq!(decompress(compression, &frame[..end]), None);
                }
                assert_eq!(decompress(compression, &frame), Some(plain));
                let in_trailer = frame.len() - 4;
                frame[in_trailer] ^= 1;
                assert_eq!(decompress(compression, &frame), None);
            }
        }
    }
}
