//! The aborted transactions whose markers are in a segment: `<base offset, 20 digits>.txnindex`, in Apache Kafka's
//! format.
//!
//! ```text
//! 34 bytes per entry: version (i16): 0, producer id (i64), first offset (i64), offset of the marker (i64),
//!                     last stable offset when it ended (i64)
//! ```
//! Entries are big-endian and in marker order. The file is created with the first entry. Unlike the other
//! indexes, this one must be complete, because a transaction that it omits is read as committed. Therefore an
//! append fails if its entry cannot be written, entries are durable before the recovery point passes a later
//! snapshot, and recovery rebuilds the entries after its snapshot.

use std::io::IoSlice;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::AbortedTransaction;
use crate::disk::{DiskFile, replace_small, write_all_vectored};
use crate::error::{Error, Result};
use crate::file_pool::PooledFile;

/// Suffix of the file.
pub(crate) const TXN_INDEX_SUFFIX: &str = ".txnindex";

const VERSION: [u8; 2] = [0, 0];
/// Bytes of an entry.
const ENTRY: usize = 34;
/// Entries read at once.
const CHUNK: usize = 256;

#[derive(Debug)]
pub(crate) struct TransactionIndex {
    base_offset: i64,
    file: PooledFile,
    /// Entries in the file. Only the owner changes it.
    entries: AtomicU64,
    /// True if there is a file.
    is_there: AtomicBool,
}

impl AbortedTransaction {
    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION);
        for field in [
            self.producer_id,
            self.first_offset,
            self.last_offset,
            self.last_stable_offset,
        ] {
            out.extend_from_slice(&field.to_be_bytes());
        }
    }

    /// Returns `None` for an invalid entry.
    fn decode(entry: &[u8]) -> Option<Self> {
        let fields = entry.strip_prefix(&VERSION)?;
        let field = |at: usize| {
            let bytes = fields.get(at * 8..)?.first_chunk()?;
            Some(i64::from_be_bytes(*bytes)).filter(|field| *field >= 0)
        };
        let decoded = Self {
            producer_id: field(0)?,
            first_offset: field(1)?,
            last_offset: field(2)?,
            last_stable_offset: field(3)?,
        };
        // A marker comes after its transaction's first offset. The two can be equal only if a crash zeroed
        // the end of the entry.
        let possible = decoded.first_offset < decoded.last_offset
            && decoded.last_stable_offset - 1 <= decoded.last_offset;
        possible.then_some(decoded)
    }
}

impl TransactionIndex {
    /// Creates an index that is empty until [`TransactionIndex::adopt`] reads the file. Performs no I/O.
    pub(crate) fn new(base_offset: i64, file: PooledFile) -> Self {
        Self {
            base_offset,
            file,
            entries: AtomicU64::new(0),
            is_there: AtomicBool::new(false),
        }
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.entries.load(Ordering::Acquire)
    }

    fn io(&self, operation: &'static str, source: std::io::Error) -> Error {
        Error::io(operation, self.file.path(), source)
    }

    fn damaged(&self, at: u64) -> Error {
        let reason = format!("entry {at} is corrupt; restart the broker to rebuild the index");
        let source = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
        self.io("read", source)
    }

    /// Adopts the file's entries for markers below `end_offset` and truncates the rest. Returns false and
    /// adopts nothing if an entry is invalid.
    pub(crate) fn adopt(&self, end_offset: i64) -> Result<bool> {
        let file = match self.file.open() {
            Ok(file) => file,
            Err(error) if error.is_not_found() => return Ok(true),
            Err(error) => return Err(error),
        };
        self.is_there.store(true, Ordering::Release);
        if end_offset <= self.base_offset {
            return self.cut_durably(&*file, 0).map(|()| true);
        }
        let len = file
            .len()
            .map_err(|source| self.io("get the size of", source))?;
        let (mut count, mut last) = (0, None::<AbortedTransaction>);
        let whole = len / ENTRY as u64;
        'chunks: while count < whole {
            for entry in self.read(&*file, count, whole)? {
                let Some(entry) = entry else {
                    return Ok(false);
                };
                if entry.last_offset >= end_offset {
                    break 'chunks;
                }
                let follows = |last: AbortedTransaction| {
                    last.last_offset < entry.last_offset
                        && last.last_stable_offset <= entry.last_stable_offset
                };
                if entry.last_offset < self.base_offset || !last.is_none_or(follows) {
                    return Ok(false);
                }
                last = Some(entry);
                count += 1;
            }
        }
        if count == whole && len % ENTRY as u64 != 0 {
            return Ok(false);
        }
        if count < whole {
            self.cut_durably(&*file, count)?;
        }
        self.entries.store(count, Ordering::Release);
        Ok(true)
    }

    /// Durably truncates the file, so that a later recovery does not trust stale entries below a future
    /// snapshot.
    fn cut_durably(&self, file: &dyn DiskFile, entries: u64) -> Result<()> {
        self.entries.store(entries, Ordering::Release);
        file.truncate(entries * ENTRY as u64)
            .map_err(|source| self.io("truncate", source))?;
        file.sync().map_err(|source| self.io("sync", source))
    }

    /// Adopts `entries` entries of the file without reading them.
    pub(crate) fn adopt_unread(&self, entries: u64) {
        self.is_there.store(entries > 0, Ordering::Release);
        self.entries.store(entries, Ordering::Release);
    }

    /// Reads up to [`CHUNK`] entries below `end`, with `None` for invalid ones.
    fn read(
        &self,
        file: &dyn DiskFile,
        from: u64,
        end: u64,
    ) -> Result<Vec<Option<AbortedTransaction>>> {
        let count = usize::try_from(end.saturating_sub(from)).unwrap_or(CHUNK);
        let mut bytes = vec![0; count.min(CHUNK) * ENTRY];
        let read = file
            .pread(&mut bytes, from * ENTRY as u64)
            .map_err(|source| self.io("read", source))?;
        // The read is short if the file was truncated concurrently.
        let (whole, _) = bytes.get(..read).unwrap_or_default().as_chunks::<ENTRY>();
        Ok(whole
            .iter()
            .map(|entry| AbortedTransaction::decode(entry))
            .collect())
    }

    fn get(&self, file: &dyn DiskFile, at: u64) -> Result<AbortedTransaction> {
        let entry = self.read(file, at, at + 1)?.pop();
        entry.flatten().ok_or_else(|| self.damaged(at))
    }

    /// Number of leading entries of markers below an offset.
    fn below(&self, file: &dyn DiskFile, offset: i64) -> Result<u64> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.get(file, middle)?.last_offset < offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Appends entries whose markers follow the existing ones. Returns true if this created the file.
    ///
    /// # Errors
    /// Write errors; [`TransactionIndex::keep_below`] repairs the file.
    pub(crate) fn append(&self, aborted: &[AbortedTransaction]) -> Result<bool> {
        if aborted.is_empty() {
            return Ok(false);
        }
        let file = self.file.create()?;
        let is_new = !self.is_there.swap(true, Ordering::AcqRel);
        let before = self.len();
        write_all_vectored(
            &*file,
            &mut [IoSlice::new(&encode(aborted))],
            before * ENTRY as u64,
        )
        .map_err(|source| self.io("append to", source))?;
        let entries = before + aborted.len() as u64;
        self.entries.store(entries, Ordering::Release);
        Ok(is_new)
    }

    /// Durably replaces all entries.
    pub(crate) fn replace(&self, aborted: &[AbortedTransaction]) -> Result<()> {
        self.file.close();
        replace_small(self.file.disk(), self.file.path(), &encode(aborted))
            .map_err(|source| self.io("replace", source))?;
        self.adopt_unread(aborted.len() as u64);
        self.is_there.store(true, Ordering::Release);
        Ok(())
    }

    /// Removes the entries for markers at or after an offset, and any leftovers of a failed append.
    pub(crate) fn keep_below(&self, end_offset: i64) -> Result<()> {
        if !self.is_there.load(Ordering::Acquire) {
            return Ok(());
        }
        let file = self.file.open()?;
        let kept = self.below(&*file, end_offset)?;
        self.entries.store(kept, Ordering::Release);
        file.truncate(kept * ENTRY as u64)
            .map_err(|source| self.io("truncate", source))
    }

    /// Collects the entries that overlap `[from, to)`. Returns true if no later entry can overlap it.
    pub(crate) fn overlapping(
        &self,
        from: i64,
        to: i64,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool> {
        let count = self.len();
        if count == 0 {
            return Ok(false);
        }
        let file = self.file.open()?;
        let mut at = self.below(&*file, from)?;
        while at < count {
            let entries = self.read(&*file, at, count)?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                let entry = entry.ok_or_else(|| self.damaged(at))?;
                if entry.first_offset < to {
                    found.push(entry);
                }
                if entry.last_stable_offset >= to {
                    return Ok(true);
                }
                at += 1;
            }
        }
        Ok(false)
    }

    /// All entries.
    pub(crate) fn all(&self) -> Result<Vec<AbortedTransaction>> {
        let mut all = Vec::new();
        self.overlapping(0, i64::MAX, &mut all)?;
        Ok(all)
    }

    /// Fsyncs the file, but not its directory.
    pub(crate) fn sync(&self) -> Result<()> {
        if self.is_there.load(Ordering::Acquire) {
            let file = self.file.open()?;
            file.sync().map_err(|source| self.io("sync", source))?;
        }
        Ok(())
    }

    /// Pins the current file for its readers; see [`PooledFile::pin`].
    pub(crate) fn pin(&self) -> Result<()> {
        if self.is_there.load(Ordering::Acquire) {
            self.file.pin()?;
        }
        Ok(())
    }

    /// Removes the file.
    pub(crate) fn remove(&self) -> Result<()> {
        self.file.remove()
    }
}

/// The bytes of entries.
pub(crate) fn encode(aborted: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(aborted.len() * ENTRY);
    for transaction in aborted {
        transaction.encode(&mut bytes);
    }
    bytes
}
