//! Finds batches whose bytes have changed on disk, and overwrites them with another replica's.

use std::io::IoSlice;
use std::sync::atomic::Ordering;

use broker_protocol::record::RecordBatch;

use crate::disk::write_all_vectored;
use crate::error::{Error, Result};
use crate::partition_log::PartitionLog;
use crate::reader::{PartitionReader, ReadLimits};

const ONE_BATCH: ReadLimits = ReadLimits {
    max_bytes: 0,
    min_one_batch: true,
    up_to_offset: i64::MAX,
};

impl PartitionReader {
    /// Checks the batches from `offset` on until it has read `bytes`. Returns an offset of the first damaged one.
    ///
    /// # Errors
    /// Those of [`Self::slice`], except for corruption and failed reads, which count as damage.
    pub fn first_damage(&self, mut offset: i64, bytes: usize) -> Result<Option<i64>> {
        let mut read = 0;
        while read <= bytes {
            let slice = match self.slice(offset, ONE_BATCH) {
                Err(Error::Corrupt { .. } | Error::Io { .. }) => return Ok(Some(offset)),
                slice => slice?,
            };
            if slice.is_empty() {
                break;
            }
            let batch = slice
                .read()
                .ok()
                .and_then(|bytes| RecordBatch::parse(bytes).ok());
            if !batch.is_some_and(|batch| self.is_intact(&batch)) {
                return Ok(Some(offset));
            }
            (offset, read) = (slice.end_offset(), read + slice.len());
        }
        Ok(None)
    }

    /// The checksum does not cover the leader epoch. A mirrored batch may have none.
    fn is_intact(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        let expected = self.leader_epoch_at(header.next_offset() - 1);
        batch.check_crc().is_ok()
            && expected.is_none_or(|epoch| [epoch, -1].contains(&header.partition_leader_epoch))
    }
}

impl PartitionLog {
    /// Overwrites a damaged batch with an intact copy, durably. Returns false and changes nothing unless the copy has
    /// the offset, the leader epoch and the size of a damaged batch.
    ///
    /// # Errors
    /// The write or the fsync fails, or [`PartitionReader::first_damage`] does.
    pub fn repair(&mut self, intact: &RecordBatch) -> Result<bool> {
        let (reader, header) = (self.reader(), intact.header());
        let offset = header.base_offset.max(self.log_start);
        if intact.check_crc().is_err()
            || reader.leader_epoch_at(offset) != Some(header.partition_leader_epoch)
            || reader.first_damage(offset, 0)?.is_none()
        {
            return Ok(false);
        }
        let Some(segment) = self
            .segments
            .iter()
            .rfind(|segment| segment.base_offset() <= offset)
        else {
            return Ok(false);
        };
        let size = intact.bytes().len();
        let position = match reader.slice(offset, ONE_BATCH) {
            Ok(found) if (found.base_offset(), found.len()) == (header.base_offset, size) => {
                found.position()
            }
            // The header is damaged. Only batches that no compaction has touched have one size in all replicas.
            _ if offset < self.cleaned_to || header.records_count <= header.last_offset_delta => {
                return Ok(false);
            }
            _ if header.base_offset == segment.base_offset() => 0,
            _ => match reader.slice(header.base_offset - 1, ONE_BATCH) {
                Ok(before) if before.end_offset() == header.base_offset => {
                    before.position() + before.len() as u64
                }
                _ => return Ok(false),
            },
        };
        if position + size as u64 > segment.state().size {
            return Ok(false);
        }
        segment.note_rewrite();
        let written = write_all_vectored(
            &*segment.file()?,
            &mut [IoSlice::new(intact.bytes())],
            position,
        );
        written.map_err(|source| segment.io("write", source))?;
        // A failed fsync may have dropped other pages too.
        segment
            .sync(false)
            .inspect_err(|_| self.shared.offline.store(true, Ordering::Release))?;
        Ok(true)
    }
}
