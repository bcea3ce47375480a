//! A segment being written beside the log: `….log.cleaned` and its indexes.

use std::collections::HashSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use broker_protocol::record::{BatchHeader, without_records};
use tracing::warn;

use super::swap::{CLEANED, SUFFIXES};
use crate::disk::{DiskFile, OpenMode, read_exact_at, write_all_vectored};
use crate::error::{Error, Result};
use crate::file_pool::{FilePool, remove_if_there};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::scan::size_of;
use crate::segment::{
    LOG_SUFFIX, NewEntries, OFFSET_INDEX_SUFFIX, SegmentState, TIME_INDEX_SUFFIX, file_name,
};
use crate::transactions::{self, AbortedTransaction, TXN_INDEX_SUFFIX};

/// The write buffer size.
const BUFFER: usize = 1 << 20;

/// Removes its files when it is dropped, unless they have been [renamed](Output::keep).
#[derive(Debug)]
pub(super) struct CleanedSegment {
    pool: Arc<FilePool>,
    dir: PathBuf,
    base_offset: i64,
    index_interval: u64,
    file: Arc<dyn DiskFile>,
    buffer: Vec<u8>,
    /// Bytes in the file.
    written: u64,
    state: SegmentState,
    entries: NewEntries,
    /// The aborted transactions whose markers are in the sources.
    aborted: Vec<AbortedTransaction>,
    /// True if a source has a transaction index, which even an empty one must replace.
    had_aborted: bool,
    /// The last batch, if it has been left out.
    left_out: Option<BatchHeader>,
    is_kept: bool,
}

impl CleanedSegment {
    pub(super) fn create(
        pool: &Arc<FilePool>,
        dir: &Path,
        base_offset: i64,
        index_interval: u64,
    ) -> Result<Self> {
        let path = dir.join(file_name(base_offset, LOG_SUFFIX) + CLEANED);
        let file = pool
            .disk()
            .open(&path, OpenMode::CreateEmpty)
            .map_err(|source| Error::io("create", &path, source))?;
        Ok(Self {
            pool: Arc::clone(pool),
            dir: dir.to_owned(),
            base_offset,
            index_interval,
            file,
            buffer: Vec::new(),
            written: 0,
            state: SegmentState::empty(base_offset),
            entries: NewEntries::default(),
            aborted: Vec::new(),
            had_aborted: false,
            left_out: None,
            is_kept: false,
        })
    }

    pub(super) fn base_offset(&self) -> i64 {
        self.base_offset
    }

    /// Bytes of all batches so far.
    pub(super) fn size(&self) -> u64 {
        self.state.size
    }

    pub(super) fn path(&self, suffix: &str) -> PathBuf {
        self.dir.join(file_name(self.base_offset, suffix) + CLEANED)
    }

    /// Adds a whole batch.
    pub(super) fn append(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<()> {
        self.note(header);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER {
            self.write_buffer()?;
        }
        Ok(())
    }

    /// Takes over a source's aborted transactions, except those whose markers were removed. A reader would take such an
    /// entry for the producer's later transactions too.
    pub(super) fn add_aborted(&mut self, aborted: Vec<AbortedTransaction>, removed: &HashSet<i64>) {
        self.had_aborted |= !aborted.is_empty();
        self.aborted.extend(
            aborted
                .into_iter()
                .filter(|transaction| !removed.contains(&transaction.last_offset)),
        );
    }

    /// Returns the number of entries in the transaction index.
    pub(super) fn aborted(&self) -> u64 {
        self.aborted.len() as u64
    }

    fn note(&mut self, header: &BatchHeader) {
        self.left_out = None;
        self.state
            .add(header, self.index_interval, &mut self.entries);
    }

    /// Adds a batch by copying it from a file in pieces.
    pub(super) fn copy(
        &mut self,
        header: &BatchHeader,
        from: &dyn DiskFile,
        position: u64,
    ) -> Result<()> {
        self.note(header);
        let mut at = 0;
        while at < size_of(header) {
            let piece = (size_of(header) - at).min(BUFFER as u64);
            let start = self.buffer.len();
            self.buffer
                .resize(start + usize::try_from(piece).unwrap_or(0), 0);
            let place = self.buffer.get_mut(start..).unwrap_or_default();
            read_exact_at(from, place, position + at)
                .map_err(|source| Error::io("copy to", &self.path(LOG_SUFFIX), source))?;
            self.write_buffer()?;
            at += piece;
        }
        Ok(())
    }

    /// Records that a batch has no record left.
    pub(super) fn leave_out(&mut self, header: &BatchHeader) {
        self.left_out = Some(header.clone());
    }

    fn write_buffer(&mut self) -> Result<()> {
        write_all_vectored(&*self.file, &mut [IoSlice::new(&self.buffer)], self.written)
            .map_err(|source| Error::io("write", &self.path(LOG_SUFFIX), source))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the sources' last batch, emptied if necessary, so that the segment ends where the next one
    /// begins. Returns the size.
    pub(super) fn end(&mut self) -> Result<u64> {
        if let Some(header) = self.left_out.take() {
            let bytes = without_records(&header).map_err(|error| Error::Io {
                operation: "create an empty batch for",
                path: self.path(LOG_SUFFIX),
                source: std::io::Error::other(error),
            })?;
            let header = BatchHeader {
                batch_length: 49,
                records_count: 0,
                ..header
            };
            self.append(&header, &bytes)?;
        }
        Ok(self.state.size)
    }

    /// Writes the indexes and fsyncs the files, but not the directory. Sets the log file's modification time
    /// to `modified_ms`.
    pub(super) fn sync(&mut self, first_ms: Option<i64>, modified_ms: Option<i64>) -> Result<()> {
        self.write_buffer()?;
        self.state.first_ms = first_ms;
        let largest = self.state.largest;
        let last = self.entries.times.last().copied();
        self.entries
            .times
            .extend(largest.filter(|time| last.is_none_or(|last| time.follows(last))));
        self.file
            .sync()
            .map_err(|source| Error::io("sync", &self.path(LOG_SUFFIX), source))?;
        let offsets = write_index(self, OFFSET_INDEX_SUFFIX, &self.entries.offsets)?;
        let times = write_index(self, TIME_INDEX_SUFFIX, &self.entries.times)?;
        self.entries = NewEntries { offsets, times };
        if self.had_aborted {
            write_synced(self, TXN_INDEX_SUFFIX, &transactions::encode(&self.aborted))?;
        }
        let time = modified_ms
            .and_then(|ms| u64::try_from(ms).ok())
            .and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
        if let Some(time) = time
            && let Err(error) = self.file.file().set_modified(time)
        {
            let error = &error as &dyn std::error::Error;
            warn!(
                error,
                "cannot preserve the modification time of a compacted segment"
            );
        }
        Ok(())
    }

    /// Returns the state that the segment will have after the swap.
    pub(super) fn state(&self) -> (SegmentState, &[OffsetEntry], &[TimeEntry]) {
        (self.state, &self.entries.offsets, &self.entries.times)
    }

    /// Disables the removal of the files on drop.
    pub(super) fn keep(&mut self) {
        self.is_kept = true;
    }
}

/// Writes and returns the entries that the format can represent.
fn write_index<E: IndexEntry>(
    output: &CleanedSegment,
    suffix: &str,
    entries: &[E],
) -> Result<Vec<E>> {
    let mut bytes = Vec::with_capacity(entries.len() * E::SIZE);
    let mut fitting = Vec::with_capacity(entries.len());
    for entry in entries {
        if entry.encode(output.base_offset, &mut bytes).is_some() {
            fitting.push(*entry);
        }
    }
    write_synced(output, suffix, &bytes)?;
    Ok(fitting)
}

fn write_synced(output: &CleanedSegment, suffix: &str, bytes: &[u8]) -> Result<()> {
    let path = output.path(suffix);
    let io = |source| Error::io("write", &path, source);
    let disk = output.pool.disk();
    let file = disk.open(&path, OpenMode::CreateEmpty).map_err(io)?;
    write_all_vectored(&*file, &mut [IoSlice::new(bytes)], 0).map_err(io)?;
    file.sync().map_err(io)
}

impl Drop for CleanedSegment {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        for suffix in SUFFIXES {
            if let Err(error) = remove_if_there(self.pool.disk(), &self.path(suffix)) {
                let error = &error as &dyn std::error::Error;
                warn!(
                    error,
                    "cannot remove a file of an abandoned compaction; it remains until the next restart"
                );
            }
        }
    }
}
