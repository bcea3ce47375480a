//! Compresses the pages of a row group. All its columns have one codec.

use std::io::Write as _;

use bytes::Bytes;
use parquet::basic::Compression;
use parquet::errors::{ParquetError, Result};

/// The uncompressed bytes of the pages that are kept for comparison.
const MAX_KEPT_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct PageCompressor {
    /// Creating it costs more than a small page.
    zstd: Option<zstd::bulk::Compressor<'static>>,
    /// Pages with their compressed forms.
    kept: Vec<(Vec<u8>, Bytes)>,
    kept_bytes: usize,
}

impl PageCompressor {
    /// Equal pages of times are compressed once, because an event time often repeats another column.
    pub(super) fn compressed(
        &mut self,
        compression: Compression,
        body: &[u8],
        is_time: bool,
    ) -> Result<Bytes> {
        if is_time && let Some((_, compressed)) = self.kept.iter().find(|(known, _)| known == body)
        {
            return Ok(compressed.clone());
        }
        let compressed = Bytes::from(self.compress(compression, body)?);
        if is_time && self.kept_bytes + body.len() <= MAX_KEPT_BYTES {
            self.kept_bytes += body.len();
            self.kept.push((body.to_vec(), compressed.clone()));
        }
        Ok(compressed)
    }

    fn compress(&mut self, compression: Compression, body: &[u8]) -> Result<Vec<u8>> {
        Ok(match compression {
            Compression::UNCOMPRESSED => body.to_vec(),
            Compression::ZSTD(level) => match &mut self.zstd {
                Some(zstd) => zstd.compress(body)?,
                none => none
                    .insert(zstd::bulk::Compressor::new(level.compression_level())?)
                    .compress(body)?,
            },
            Compression::SNAPPY => snap::raw::Encoder::new().compress_vec(body)?,
            Compression::LZ4_RAW => lz4_flex::block::compress(body),
            Compression::GZIP(level) => {
                let level = flate2::Compression::new(level.compression_level());
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
                encoder.write_all(body)?;
                encoder.finish()?
            }
            Compression::LZO | Compression::LZ4 | Compression::BROTLI(_) => {
                return Err(ParquetError::NYI(format!("the compression {compression}")));
            }
        })
    }
}
