//! Room for checkpoints on a full disk.
//!
//! Deleting records needs a checkpoint first, and so a few free bytes before any become free. A file of them is kept in
//! the log directory and removed when a checkpoint finds no space. The next write fills it up again: the checkpoint that
//! was replaced has left as much as the new one took.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::disk::{Disk, DiskFile, OpenMode, write_all_vectored};
use crate::error::has_no_room;
use crate::file_pool::remove_if_there;

const NAME: &str = ".reserve";
/// Bytes kept at least.
const MIN_BYTES: u64 = 64 << 10;
const BLOCK: usize = 4 << 10;

/// The file, by how much of it is there.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    bytes: u64,
}

impl Reserve {
    /// Names the file; [`Reserve::fill`] looks at it.
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            path: dir.join(NAME),
            bytes: 0,
        }
    }

    /// Makes it as long as two checkpoints of `checkpoint_bytes`, or as there is room for.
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
        // Some file systems find room for what was written only now.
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

    /// Gives the room away. False if there is none.
    pub(crate) fn release(&mut self, disk: &dyn Disk) -> bool {
        let there = matches!(disk.info(&self.path), Ok(Some(file)) if file.len > 0);
        self.bytes = 0;
        there && remove_if_there(disk, &self.path).is_ok()
    }
}

/// Bytes that no file system stores in less room.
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
