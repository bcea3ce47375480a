//! A record batch as bytes, and iteration over the batches of a fetch or segment.

use bytes::Bytes;

use super::codec::decompress;
use super::control::ControlRecord;
use super::filter::assemble;
use super::header::{COMPRESSION_MASK, CRC_FROM, LENGTH_OVERHEAD, LOG_APPEND_TIME, MAGIC_AT};
use super::legacy::take_legacy;
use super::records::filled_by;
use super::{BatchHeader, Compression, ControlType, Error, Records, Result};

/// A complete record batch: its parsed header and its bytes. Clones share the bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl RecordBatch {
    /// Takes bytes that must be exactly one batch. Checks the header and lengths, neither the checksum nor
    /// the records.
    ///
    /// # Errors
    /// The same as [`BatchHeader::parse`], [`Error::Truncated`], or [`Error::ExtraBytes`].
    pub fn parse(bytes: Bytes) -> Result<Self> {
        let header = BatchHeader::parse(&bytes)?;
        let size = header.size_in_bytes();
        if bytes.len() < size {
            return Err(Error::Truncated {
                needed: size,
                available: bytes.len(),
            });
        }
        if bytes.len() > size {
            return Err(Error::ExtraBytes {
                extra: bytes.len() - size,
            });
        }
        Ok(Self { header, bytes })
    }

    /// The header.
    #[inline]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The whole batch.
    #[inline]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Consumes the batch and returns its bytes.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Compares the checksum with the bytes.
    ///
    /// # Errors
    /// [`Error::Crc`].
    pub fn check_crc(&self) -> Result<()> {
        let computed = checksum(&self.bytes);
        let BatchHeader {
            crc: stored,
            base_offset,
            ..
        } = self.header;
        if computed == stored {
            Ok(())
        } else {
            Err(Error::Crc {
                stored,
                computed,
                base_offset,
            })
        }
    }

    /// Returns the records, decompressed once into a new buffer. Uncompressed records are not copied.
    ///
    /// Decompresses at most `max_decompressed_bytes`, whatever the input claims, so that a small batch cannot
    /// expand without limit. The buffer grows with the output and may briefly take twice its size. The
    /// codec's window is extra: for zstd up to 128 MiB if a frame demands it, of which only the decompressed
    /// amount is touched.
    ///
    /// # Errors
    /// [`Error::UnknownCodec`], [`Error::Decompress`], [`Error::DecompressedTooLarge`].
    pub fn records(&self, max_decompressed_bytes: usize) -> Result<Records> {
        let payload = self.bytes.slice(BatchHeader::LEN.min(self.bytes.len())..);
        let compression = self.header.compression()?;
        // A batch that compaction has emptied may still name the codec that it had.
        let emptied = payload.is_empty() && self.header.records_count == 0;
        let payload = if compression == Compression::None || emptied {
            payload
        } else {
            decompress(compression, &payload, max_decompressed_bytes)?.into()
        };
        Ok(Records::new(&self.header, payload))
    }

    /// Returns the batch in another codec, with the same records and a new checksum.
    ///
    /// # Errors
    /// Those of [`Self::records`], or a malformed record.
    pub fn with_compression(
        &self,
        compression: Compression,
        max_decompressed_bytes: usize,
    ) -> Result<Self> {
        let records = self.records(max_decompressed_bytes)?;
        records.iter().try_for_each(|record| record.map(drop))?;

        let header = BatchHeader {
            attributes: (self.header.attributes & !COMPRESSION_MASK)
                | i16::from(compression.code()),
            ..self.header.clone()
        };
        Self::parse(assemble(&header, compression, records.payload())?)
    }

    /// Returns true if the declared number of records exactly fills an uncompressed batch. Reads only the
    /// record lengths.
    pub fn is_filled(&self) -> bool {
        let payload = self.bytes.get(BatchHeader::LEN..).unwrap_or_default();
        filled_by(payload, self.header.records_count)
    }

    /// Returns the type of a control batch; `None` for a data batch or one that compaction has emptied.
    ///
    /// # Errors
    /// [`Error::ControlRecord`] when it is a control batch without a control record in its first record.
    pub fn control_type(&self) -> Result<Option<ControlType>> {
        Ok(self.control_record()?.map(|record| record.control_type))
    }

    /// Like [`Self::control_type`], with the rest of the record.
    ///
    /// # Errors
    /// The same as [`Self::control_type`].
    pub fn control_record(&self) -> Result<Option<ControlRecord>> {
        if self.header.is_control() && self.header.records_count > 0 {
            ControlRecord::of(self).map(Some)
        } else {
            Ok(None)
        }
    }
}

/// The checksum the bytes of a batch should have: CRC-32C from the attributes to the end.
pub(super) fn checksum(batch: &[u8]) -> u32 {
    // iSCSI's checksum is CRC-32C. This library uses carry-less multiplication, which halves the time of a large batch.
    crc_fast::crc32_iscsi(batch.get(CRC_FROM..).unwrap_or_default())
}

/// The batches in `bytes`, such as a partition's part of a fetch, as slices of it.
///
/// An incomplete final batch is not an error, because a broker truncates at the size limit. It ends the
/// iteration; see [`Batches::is_partial_tail`].
pub fn batches(bytes: Bytes) -> Batches {
    Batches {
        rest: bytes,
        max_legacy_bytes: None,
        failed: false,
    }
}

/// Like [`batches`], but also accepts message formats 0 and 1, from before Kafka 0.11. It verifies their
/// checksums and converts them to format 2 batches at the same offsets, with leader epoch −1. Decompresses at
/// most `max_decompressed_bytes` at a time.
pub fn batches_of_any_format(bytes: Bytes, max_decompressed_bytes: usize) -> Batches {
    Batches {
        max_legacy_bytes: Some(max_decompressed_bytes),
        ..batches(bytes)
    }
}

/// Iterator over batches; see [`batches`]. After an error it ends.
#[derive(Debug, Clone)]
pub struct Batches {
    rest: Bytes,
    /// The decompression limit for legacy messages; `None` rejects them.
    max_legacy_bytes: Option<usize>,
    failed: bool,
}

impl Batches {
    /// Returns the number of unread bytes. After iteration, they belong to the incomplete batch.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns true if a message from before Kafka 0.11 comes next.
    pub fn is_legacy(&self) -> bool {
        self.rest.get(MAGIC_AT).is_some_and(|magic| *magic < 2)
    }

    /// Returns true if an incomplete batch remains. Meaningful after iteration; false after an error.
    pub fn is_partial_tail(&self) -> bool {
        !self.failed
            && !self.rest.is_empty()
            && self
                .partial_size()
                .is_none_or(|size| size > self.rest.len())
    }

    /// Returns the declared size of the next batch, if its length field is present and valid.
    pub fn partial_size(&self) -> Option<usize> {
        let (_, length) = self
            .rest
            .first_chunk::<LENGTH_OVERHEAD>()?
            .split_last_chunk::<4>()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok()?;
        Some(LENGTH_OVERHEAD + length)
    }

    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        if self.rest.is_empty() || self.failed {
            return Ok(None);
        }
        match BatchHeader::parse(&self.rest) {
            Ok(header) => {
                let size = header.size_in_bytes();
                if size > self.rest.len() {
                    return Ok(None);
                }
                Ok(Some(RecordBatch {
                    header,
                    bytes: self.rest.split_to(size),
                }))
            }
            // The header is truncated, unless its length field claims that the batch is complete.
            Err(Error::Truncated { .. }) => match self.partial_size() {
                Some(size) if size <= self.rest.len() => Err(Error::Truncated {
                    needed: BatchHeader::LEN,
                    available: size,
                }),
                None if self.rest.len() >= LENGTH_OVERHEAD => Err(Error::Truncated {
                    needed: BatchHeader::LEN,
                    available: self.rest.len(),
                }),
                _ => Ok(None),
            },
            Err(error @ Error::UnsupportedMagic { magic: 0 | 1, .. }) => {
                match self.max_legacy_bytes {
                    Some(limit) => take_legacy(&mut self.rest, limit),
                    None => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_batch();
        self.failed |= next.is_err();
        next.transpose()
    }
}

impl std::iter::FusedIterator for Batches {}

/// Sets a batch's base offset and leader epoch, which the checksum does not cover.
///
/// # Errors
/// [`Error::Truncated`] when `batch` is shorter than a header.
pub fn stamp(batch: &mut [u8], base_offset: i64, leader_epoch: i32) -> Result<()> {
    let header = header_mut(batch)?;
    let (offset_place, rest) = header.split_at_mut(8);
    offset_place.copy_from_slice(&base_offset.to_be_bytes());
    if let Some(epoch_place) = rest.get_mut(4..8) {
        epoch_place.copy_from_slice(&leader_epoch.to_be_bytes());
    }
    Ok(())
}

/// Sets a batch's log append time, in milliseconds since 1970, and updates its checksum. `batch` must be the
/// whole batch.
///
/// # Errors
/// [`Error::Truncated`] when `batch` is shorter than a header.
pub fn stamp_log_append_time(batch: &mut [u8], timestamp_ms: i64) -> Result<()> {
    let header = header_mut(batch)?;
    header[22] |= LOG_APPEND_TIME.to_be_bytes()[1];
    header[35..43].copy_from_slice(&timestamp_ms.to_be_bytes());
    let crc = checksum(batch);
    header_mut(batch)?[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok(())
}

fn header_mut(batch: &mut [u8]) -> Result<&mut [u8; BatchHeader::LEN]> {
    let available = batch.len();
    batch
        .first_chunk_mut::<{ BatchHeader::LEN }>()
        .ok_or(Error::Truncated {
            needed: BatchHeader::LEN,
            available,
        })
}
