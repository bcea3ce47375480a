//! The producer snapshots of a partition: `<offset, 20 digits>.snapshot`, the producers' state just below that offset.
//!
//! ```text
//!      0.log              1042.log                      2100.log (active)
//!   ├──────────────────────┼──────────────────────────────┼───────────┬───────►
//!                    1042.snapshot                  2100.snapshot   2700.snapshot
//!                    with the roll                  with the roll   with a flush, or at a clean shutdown
//! ```
//! - A snapshot is written on every roll, on a flush if enough has been appended since the last one, and on a
//!   clean shutdown. It is written to a temporary file and renamed, so it never corrupts an older one. The
//!   next flush fsyncs the newest snapshot; doing so in the roll would block an append. A torn snapshot fails
//!   its CRC, and an older one is used.
//! - The index entries of all batches below a snapshot are durable before the recovery point reaches its
//!   offset. Crash recovery therefore uses the newest snapshot at or below the recovery point and trusts the
//!   indexes up to there.
//! - The log keeps one snapshot per segment, plus all that recovery may need: the newest at or below the
//!   on-disk recovery point and every later one. Snapshots are removed with the segments below the log start,
//!   and past a truncation point.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;

use crate::disk::{Disk, FileInfo, OpenMode, read_small, write_all_vectored};
use crate::error::{Error, Result};
use crate::file_pool::remove_if_there;
use crate::producer_state::ProducerStates;
use crate::segment::{Segment, base_offset_of, file_name};

pub(crate) const SNAPSHOT_SUFFIX: &str = ".snapshot";

/// The size limit for reading a snapshot, enough for a million producers.
const MAX_BYTES: usize = 256 << 20;

#[derive(Debug)]
pub(crate) struct Snapshots {
    dir: PathBuf,
    /// By offset; true if synced.
    files: BTreeMap<i64, bool>,
    /// Bytes appended since the newest one.
    bytes_since: u64,
}

impl Snapshots {
    /// Finds the snapshots among the files of a partition directory.
    pub(crate) fn found(dir: &Path, files: &[FileInfo]) -> Self {
        let offsets = files
            .iter()
            .filter_map(|file| base_offset_of(&file.name, SNAPSHOT_SUFFIX));
        Self {
            dir: dir.to_owned(),
            files: offsets.map(|offset| (offset, true)).collect(),
            bytes_since: 0,
        }
    }

    pub(crate) fn path(&self, offset: i64) -> PathBuf {
        self.dir.join(file_name(offset, SNAPSHOT_SUFFIX))
    }

    /// Counts appended bytes.
    pub(crate) fn appended(&mut self, bytes: u64) {
        self.bytes_since = self.bytes_since.saturating_add(bytes);
    }

    pub(crate) fn bytes_since(&self) -> u64 {
        self.bytes_since
    }

    /// Writes a snapshot at `offset` unless one exists. Does not fsync: see [`Snapshots::unsynced`]. A
    /// failure is logged and only slows the next recovery.
    pub(crate) fn take(&mut self, disk: &dyn Disk, offset: i64, producers: &ProducerStates) {
        if self.files.contains_key(&offset) {
            self.bytes_since = 0;
            return;
        }
        let path = self.path(offset);
        match write(disk, &path, &producers.encode()) {
            Ok(()) => {
                self.files.insert(offset, false);
                self.bytes_since = 0;
            }
            Err(error) => {
                warn!(
                    path = %path.display(), error = &error as &dyn std::error::Error,
                    "cannot write a producer snapshot; the next startup will read more of the log"
                );
            }
        }
    }

    /// Returns the newest snapshot if it, and the directory, need an fsync. Older ones are read only if it is
    /// corrupt.
    pub(crate) fn unsynced(&self) -> Option<i64> {
        let (offset, synced) = self.files.last_key_value()?;
        (!*synced).then_some(*offset)
    }

    /// Marks a snapshot as fsynced.
    pub(crate) fn synced(&mut self, offset: i64) {
        if let Some(synced) = self.files.get_mut(&offset) {
            *synced = true;
        }
    }

    /// Fsyncs the newest snapshot if necessary. The caller must fsync the directory.
    pub(crate) fn sync(&mut self, disk: &dyn Disk) -> Result<()> {
        if let Some(offset) = self.unsynced() {
            sync(disk, &self.path(offset))?;
            self.synced(offset);
        }
        Ok(())
    }

    /// Returns the snapshots above `offset`.
    pub(crate) fn paths_after(&self, offset: i64) -> Vec<PathBuf> {
        let offsets = self.files.keys().filter(|at| **at > offset);
        offsets.map(|at| self.path(*at)).collect()
    }

    /// Removes the snapshots above `offset`. The directory must be fsynced before later data counts as
    /// durable.
    pub(crate) fn remove_after(&mut self, disk: &dyn Disk, offset: i64) -> Result<()> {
        let later = match offset.checked_add(1) {
            Some(first) => self.files.split_off(&first),
            None => BTreeMap::new(),
        };
        self.remove_files(disk, later.keys().copied())
    }

    /// Removes the snapshots below `offset`.
    pub(crate) fn remove_below(&mut self, disk: &dyn Disk, offset: i64) -> Result<()> {
        let kept = self.files.split_off(&offset);
        let below = std::mem::replace(&mut self.files, kept);
        self.remove_files(disk, below.keys().copied())
    }

    /// Removes the snapshots that recovery cannot need. Keeps any at a segment's base offset, the newest at
    /// or below `recovery_point`, and all later ones. `recovery_point` must already be on disk.
    pub(crate) fn prune(
        &mut self,
        disk: &dyn Disk,
        segments: &[Arc<Segment>],
        recovery_point: i64,
    ) -> Result<()> {
        let Some((needed, _)) = self.files.range(..=recovery_point).next_back() else {
            return Ok(());
        };
        let needed = *needed;
        let bases: BTreeSet<i64> = segments
            .iter()
            .map(|segment| segment.base_offset())
            .collect();
        let superfluous: Vec<i64> = self
            .files
            .range(..needed)
            .map(|(offset, _)| *offset)
            .filter(|offset| !bases.contains(offset))
            .collect();
        for offset in &superfluous {
            self.files.remove(offset);
        }
        self.remove_files(disk, superfluous.into_iter())
    }

    fn remove_files(&self, disk: &dyn Disk, offsets: impl Iterator<Item = i64>) -> Result<()> {
        for offset in offsets {
            remove_if_there(disk, &self.path(offset))?;
        }
        Ok(())
    }

    /// Returns the offset and contents of the newest valid snapshot at or below `at_most`. Invalid snapshots
    /// are removed and passed to `refused` with the reason.
    ///
    /// # Errors
    /// [`Error::Io`] if a snapshot cannot be read for a reason other than its contents.
    pub(crate) fn newest(
        &mut self,
        disk: &dyn Disk,
        at_most: i64,
        mut refused: impl FnMut(PathBuf, String),
    ) -> Result<Option<(i64, ProducerStates)>> {
        while let Some((offset, _)) = self.files.range(..=at_most).next_back() {
            let offset = *offset;
            let path = self.path(offset);
            let reason = match read_small(disk, &path, MAX_BYTES) {
                Ok(bytes) => match ProducerStates::decode(&bytes) {
                    Ok(producers) => return Ok(Some((offset, producers))),
                    Err(reason) => reason,
                },
                Err(error) if is_about_content(&error) => error.to_string(),
                Err(error) => return Err(Error::io("read", &path, error)),
            };
            warn!(
                path = %path.display(), reason,
                "ignoring a bad producer snapshot, reading more of the log instead"
            );
            self.files.remove(&offset);
            remove_if_there(disk, &path)?;
            refused(path, reason);
        }
        Ok(None)
    }
}

fn is_about_content(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::NotFound
    )
}

fn write(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let mut aside = path.as_os_str().to_owned();
    aside.push(".tmp");
    let aside = Path::new(&aside);
    let file = disk.open(aside, OpenMode::CreateEmpty)?;
    let written = write_all_vectored(&*file, &mut [IoSlice::new(content)], 0);
    drop(file);
    let renamed = written.and_then(|()| disk.rename(aside, path));
    renamed.inspect_err(|_| {
        // If this fails, the next recovery removes the file.
        drop(disk.remove_file(aside));
    })
}

/// Fsyncs a snapshot, but not its directory. Ignores a snapshot that has since been removed.
pub(crate) fn sync(disk: &dyn Disk, path: &Path) -> Result<()> {
    let synced = disk
        .open(path, OpenMode::Existing)
        .and_then(|file| file.sync());
    match synced {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("sync", path, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
