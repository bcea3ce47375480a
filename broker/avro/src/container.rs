//! Object container files: a header with the schema, then compressed blocks of datums.
//!
//! The same datums always give the same bytes: the header's keys have one order, and the caller chooses the marker.

use std::io::{self, BufRead, Read, Write as _};

use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};

use crate::binary::{Reader, put_bytes, put_count};
use crate::schema::{Schema, SchemaText};

const MAGIC: [u8; 4] = *b"Obj\x01";
const SCHEMA_KEY: &[u8] = b"avro.schema";
const CODEC_KEY: &[u8] = b"avro.codec";

/// The size limit of a block that is read.
const MAX_BLOCK_BYTES: u64 = 1 << 30;

/// The bytes that follow the header and each block.
pub type Marker = [u8; 16];

/// The compression of blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Codec {
    /// No compression.
    #[serde(alias = "null")]
    None,
    /// Deflate, which every reader supports.
    #[default]
    Deflate,
    /// Snappy.
    Snappy,
    /// Zstandard.
    #[serde(alias = "zstd")]
    Zstandard,
}

impl Codec {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::None => b"null",
            Self::Deflate => b"deflate",
            Self::Snappy => b"snappy",
            Self::Zstandard => b"zstandard",
        }
    }

    fn compress(self, datums: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(datums.to_vec()),
            Self::Deflate => {
                let mut encoder = DeflateEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(datums)?;
                encoder.finish()
            }
            Self::Snappy => {
                let mut block = snap::raw::Encoder::new().compress_vec(datums)?;
                block.extend(crc32(datums));
                Ok(block)
            }
            Self::Zstandard => zstd::bulk::compress(datums, zstd::DEFAULT_COMPRESSION_LEVEL),
        }
    }

    fn decompress(self, block: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(block),
            Self::Deflate => read_all(DeflateDecoder::new(block.as_slice())),
            Self::Zstandard => read_all(zstd::Decoder::with_buffer(block.as_slice())?),
            Self::Snappy => {
                let (body, sum) = block
                    .split_last_chunk()
                    .ok_or(io::ErrorKind::UnexpectedEof)?;
                if snap::raw::decompress_len(body)? as u64 > MAX_BLOCK_BYTES {
                    return Err(invalid("a block is larger than 1 GiB"));
                }
                let datums = snap::raw::Decoder::new().decompress_vec(body)?;
                (crc32(&datums) == *sum)
                    .then_some(datums)
                    .ok_or_else(|| invalid("a block has the wrong checksum"))
            }
        }
    }
}

fn crc32(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_be_bytes()
}

/// Returns the header of a file.
#[must_use]
pub fn header(schema: &str, codec: Codec, marker: &Marker) -> Vec<u8> {
    header_with_metadata(schema, codec, marker, &[])
}

/// Returns the header of a file, with more keys and their values.
#[must_use]
pub fn header_with_metadata(
    schema: &str,
    codec: Codec,
    marker: &Marker,
    metadata: &[[&str; 2]],
) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    put_count(&mut header, 2 + metadata.len());
    for part in [SCHEMA_KEY, schema.as_bytes(), CODEC_KEY, codec.name()] {
        put_bytes(&mut header, part);
    }
    for part in metadata.as_flattened() {
        put_bytes(&mut header, part.as_bytes());
    }
    put_count(&mut header, 0);
    header.extend(marker);
    header
}

/// Returns the block that holds `count` datums.
///
/// # Errors
/// The codec failed.
pub fn block(datums: &[u8], count: usize, codec: Codec, marker: &Marker) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    put_count(&mut block, count);
    put_bytes(&mut block, &codec.compress(datums)?);
    block.extend(marker);
    Ok(block)
}

/// Reads a file that [`header`] and [`block`] wrote, one block at a time.
#[derive(Debug)]
pub struct FileReader<R> {
    /// The schema of the datums.
    pub schema: Schema,
    file: R,
    codec: Codec,
    marker: Marker,
}

impl<R: BufRead> FileReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// The file cannot be read, or has another header.
    pub fn open(mut file: R) -> io::Result<Self> {
        if array(&mut file)? != MAGIC {
            return Err(invalid("it is not an Avro container file"));
        }
        let (mut schema, mut codec) = (SchemaText::default(), Codec::None);
        while let entries @ 1.. = count(&mut file)? {
            for _ in 0..entries {
                match (bytes(&mut file)?.as_slice(), bytes(&mut file)?) {
                    (SCHEMA_KEY, text) => schema.text = String::from_utf8(text).map_err(invalid)?,
                    (CODEC_KEY, name) => {
                        let all = [Codec::None, Codec::Deflate, Codec::Snappy, Codec::Zstandard];
                        let found = all.into_iter().find(|codec| codec.name() == name);
                        codec = found.ok_or_else(|| invalid("its codec is unknown"))?;
                    }
                    _ => {}
                }
            }
        }
        Ok(Self {
            schema: schema.parse().map_err(invalid)?,
            marker: array(&mut file)?,
            file,
            codec,
        })
    }

    /// Returns the number of datums in the next block and their bytes, or `None` at the end of the file.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn next_block(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        if self.file.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let (datums, block) = (count(&mut self.file)?, bytes(&mut self.file)?);
        if array(&mut self.file)? != self.marker {
            return Err(invalid("a block does not end with the file's marker"));
        }
        Ok(Some((datums, self.codec.decompress(block)?)))
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn count(file: &mut impl Read) -> io::Result<u64> {
    let mut varint = Vec::new();
    while varint.len() < 10 && varint.last().is_none_or(|byte| *byte >= 0x80) {
        varint.extend(array::<1>(file)?);
    }
    let count = Reader::new(&varint).long().map_err(invalid)?;
    count.try_into().map_err(invalid)
}

fn bytes(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = count(file)?;
    let bytes = read_all(file.take(length))?;
    if (bytes.len() as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

fn read_all(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if from.take(MAX_BLOCK_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BLOCK_BYTES {
        return Err(invalid("a block is larger than 1 GiB"));
    }
    Ok(bytes)
}
