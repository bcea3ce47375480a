//! The aborted transactions whose markers are in a segment: `<base offset, 20 digits>.txnindex`, in Apache Kafka's format.
//!
//! ```text
//! 34 bytes an entry: version (i16): 0, producer id (i64), first offset (i64), offset of the marker (i64),
//!                    last stable offset when it ended (i64)
//! ```
//! All big endian, in the order of the markers; there is no file before the first entry. Unlike the other indexes this one may
//! lack nothing: what it does not name is taken for committed. So an append whose entry cannot be written fails, entries are
//! durable before the recovery point passes a snapshot behind them, and an open makes those behind its snapshot anew.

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

    /// `None` if no entry looks like that.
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
        // A marker lies behind what it ends. Equal are those of an entry whose end a crash has left as zeros.
        let possible = decoded.first_offset < decoded.last_offset
            && decoded.last_stable_offset - 1 <= decoded.last_offset;
        possible.then_some(decoded)
    }
}

impl TransactionIndex {
    /// One without entries, until [`TransactionIndex::adopt`] has looked at the file. Touches nothing.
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

    /// Takes over the entries in the file, if it is there, of markers below `end_offset`; what lies behind is cut off. False,
    /// and no entry taken, if one of them cannot be right.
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

    /// Cuts off what a later open must not find again, behind snapshots that are still to come.
    fn cut_durably(&self, file: &dyn DiskFile, entries: u64) -> Result<()> {
        self.entries.store(entries, Ordering::Release);
        file.truncate(entries * ENTRY as u64)
            .map_err(|source| self.io("truncate", source))?;
        file.sync().map_err(|source| self.io("sync", source))
    }

    /// Takes over so many entries that are in the file.
    pub(crate) fn adopt_unread(&self, entries: u64) {
        self.is_there.store(entries > 0, Ordering::Release);
        self.entries.store(entries, Ordering::Release);
    }

    /// Up to [`CHUNK`] entries from one on, below `end`; `None` for those that are none.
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
        // Shorter where it has been cut meanwhile.
        let whole = bytes.get(..read).unwrap_or_default().chunks_exact(ENTRY);
        Ok(whole.map(AbortedTransaction::decode).collect())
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

    /// Appends entries; their markers follow those that are there. True if that has made the file.
    ///
    /// # Errors
    /// From writing: [`TransactionIndex::keep_below`] mends it.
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

    /// Makes these the entries, durably, whatever is in the file.
    pub(crate) fn replace(&self, aborted: &[AbortedTransaction]) -> Result<()> {
        self.file.close();
        replace_small(self.file.disk(), self.file.path(), &encode(aborted))
            .map_err(|source| self.io("replace", source))?;
        self.adopt_unread(aborted.len() as u64);
        self.is_there.store(true, Ordering::Release);
        Ok(())
    }

    /// Cuts off the entries of markers at or behind an offset, and whatever a failed append has left.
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

    /// Adds the entries with an offset in `[from, to)`. True if none of a marker further on can have one.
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

    /// Makes the entries durable, but for the file's name.
    pub(crate) fn sync(&self) -> Result<()> {
        if self.is_there.load(Ordering::Acquire) {
            let file = self.file.open()?;
            file.sync().map_err(|source| self.io("sync", source))?;
        }
        Ok(())
    }

    /// Keeps the file as it is now for those that look at it, see [`PooledFile::pin`].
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
