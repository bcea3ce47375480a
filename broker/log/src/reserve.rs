//! Reserved space for writing checkpoints on a full disk.
//!
//! Deleting records requires a checkpoint write first, so freeing space needs some free space. The log
//! directory keeps a reserve file and removes it when a checkpoint write finds the disk full. The next write
//! restores the reserve, since the replaced checkpoint freed as much as the new one used.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::disk::{Disk, DiskFile, OpenMode, write_all_vectored};
use crate::error::has_no_room;
use crate::file_pool::remove_if_there;

const NAME: &str = ".reserve";
/// The minimum size of the reserve.
const MIN_BYTES: u64 = 64 << 10;
const BLOCK: usize = 4 << 10;

/// The reserve file and its current size.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    bytes: u64,
}

impl Reserve {
    /// Creates the handle. The file is not touched until [`Reserve::fill`].
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            path: dir.join(NAME),
            bytes: 0,
        }
    }

    /// Grows the file to twice `checkpoint_bytes`, or as far as space allows.
    pub(crate) fn fill(&mut self, disk: &dyn Disk, checkpoint_bytes: u64) {
        let wanted = (2 * checkpoint_bytes).max(MIN_BYTES);
        if self.bytes < wanted {
            match self.extend(disk, wanted) {
                Ok(()) => {}
                Err(error) if has_no_room(&error) => {}
                Err(error) => warn!(
                    path = %self.path.display(), error = &error as &dyn std::error::Error,
                    "cannot reserve disk space for checkpoints"
                ),
            }
        }
    }

    fn extend(&mut self, disk: &dyn Disk, wanted: u64) -> io::Result<()> {
        let file = disk.open(&self.path, OpenMode::Create)?;
        self.bytes = file.len()?;
        if self.bytes >= wanted {
            return Ok(());
        }
        let extended = self.write(&*file, wanted);
        // Some file systems allocate space only on fsync.
        file.sync().and(extended)
    }

    fn write(&mut self, file: &dyn DiskFile, wanted: u64) -> io::Result<()> {
        let block = noise();
        while self.bytes < wanted {
            write_all_vectored(file, &mut [IoSlice::new(&block)], self.bytes)?;
            self.bytes += BLOCK as u64;
        }
        Ok(())
    }

    /// Frees the reserved space. Returns false if there is none.
    pub(crate) fn release(&mut self, disk: &dyn Disk) -> bool {
        let there = matches!(disk.info(&self.path), Ok(Some(file)) if file.len > 0);
        self.bytes = 0;
        there && remove_if_there(disk, &self.path).is_ok()
    }
}

/// Returns incompressible bytes.
fn noise() -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut bytes = Vec::with_capacity(BLOCK);
    while bytes.len() < BLOCK {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_be_bytes());
    }
    bytes
}
