//! Encoded bytes of one row group: in memory up to a limit, beyond it in unnamed files on local disk.
//!
//! ```text
//! leaf ─► Pages (until the leaf ends, because its dictionary goes first) ─► Spool (until the store takes them)
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use bytes::Bytes;
use parquet::arrow::arrow_writer::{PageKey, PageStore, PageStoreArgs, PageStoreFactory};
use parquet::errors::{ParquetError, Result as ParquetResult};

/// The bytes that may stay in memory, and the directory for more.
#[derive(Debug, Clone)]
pub(super) struct SpoolLimit {
    pub(super) bytes: usize,
    pub(super) directory: PathBuf,
}

/// Bytes in an unnamed file.
#[derive(Debug)]
pub(crate) struct DiskBytes {
    file: File,
    pub(crate) len: usize,
    /// Their CRC-32C.
    pub(super) crc: u32,
}

impl DiskBytes {
    /// Returns the file in `place`, creating it on the first call.
    fn open<'a>(place: &'a mut Option<Self>, limit: &SpoolLimit) -> io::Result<&'a mut Self> {
        let disk = match place.take() {
            Some(disk) => disk,
            None => Self {
                file: tempfile::tempfile_in(&limit.directory)?,
                len: 0,
                crc: 0,
            },
        };
        Ok(place.insert(disk))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.len += bytes.len();
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(())
    }

    /// Reads `most` bytes from `start` on, or fewer at the end. Blocks.
    pub(super) fn read(&self, start: usize, most: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; most.min(self.len.saturating_sub(start))];
        self.file.read_exact_at(&mut bytes, start as u64)?;
        Ok(bytes.into())
    }
}

/// The output of an encoder: all of it in `memory`, or all of it on `disk`. The default has no limit.
#[derive(Debug, Default)]
pub(super) struct Spool {
    limit: Option<SpoolLimit>,
    pub(super) memory: Vec<u8>,
    pub(super) disk: Option<DiskBytes>,
}

impl Spool {
    pub(super) fn new(limit: SpoolLimit) -> Self {
        Self {
            limit: Some(limit),
            ..Self::default()
        }
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.limit {
            Some(limit) if self.disk.is_some() || self.memory.len() + bytes.len() > limit.bytes => {
                let disk = DiskBytes::open(&mut self.disk, limit)?;
                disk.append(&std::mem::take(&mut self.memory))?;
                disk.append(bytes)?;
            }
            Some(_) | None => self.memory.extend_from_slice(bytes),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The finished pages of one leaf.
struct Pages {
    /// Counts down with each page that stays in memory.
    left: SpoolLimit,
    pages: Vec<Option<Page>>,
    disk: Option<DiskBytes>,
}

enum Page {
    Memory(Bytes),
    Disk { start: usize, len: usize },
}

impl PageStoreFactory for SpoolLimit {
    fn create(&self, _: &PageStoreArgs<'_>) -> ParquetResult<Box<dyn PageStore>> {
        Ok(Box::new(Pages {
            left: self.clone(),
            pages: Vec::new(),
            disk: None,
        }))
    }
}

impl PageStore for Pages {
    fn put(&mut self, bytes: Bytes) -> ParquetResult<PageKey> {
        let (key, len) = (PageKey::new(self.pages.len() as u64), bytes.len());
        // The writer allocates a kilobyte for the smallest page header.
        let page = if let Some(left) = self.left.bytes.checked_sub(len.max(1_024)) {
            self.left.bytes = left;
            Page::Memory(bytes)
        } else {
            let disk = DiskBytes::open(&mut self.disk, &self.left)?;
            let start = disk.len;
            disk.append(&bytes)?;
            Page::Disk { start, len }
        };
        self.pages.push(Some(page));
        Ok(key)
    }

    fn take(&mut self, key: PageKey) -> ParquetResult<Bytes> {
        let place = usize::try_from(key.get())
            .ok()
            .and_then(|key| self.pages.get_mut(key));
        match (place.and_then(Option::take), &self.disk) {
            (Some(Page::Memory(bytes)), _) => Ok(bytes),
            (Some(Page::Disk { start, len }), Some(disk)) => Ok(disk.read(start, len)?),
            _ => Err(ParquetError::General(format!(
                "no page has the key {key:?}"
            ))),
        }
    }
}
