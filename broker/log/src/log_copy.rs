//! Copies the files of a log that still takes appends, for a move to another directory.
//!
//! The copy proceeds in rounds. A round is planned under the owner's lock, and copied without it. Its reads may race with
//! retention, compaction and truncation, so the next plan keeps only the bytes of segments that have merely grown.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use crate::compaction::{CLEANED, SWAP};
use crate::disk::{Disk, FileInfo, OpenMode, read_exact_at, write_all_vectored};
use crate::error::{Error, Result};
use crate::file_pool::remove_if_there;
use crate::partition_log::PartitionLog;
use crate::segment::{LOG_SUFFIX, Segment, base_offset_of};
use crate::topic_partition::TopicPartition;

/// The empty file that marks a complete copy until the original is gone.
pub(crate) const MOVED: &str = "moved";
/// The ends of the names of files that a log does not need.
const TRANSIENT: [&str; 4] = [CLEANED, SWAP, ".tmp", MOVED];
/// The most bytes of one step, which it holds in memory.
const MAX_STEP_BYTES: u64 = 4 << 20;

/// The growing copy of a log, from [`LogDir::begin_move`](crate::LogDir::begin_move). Every method blocks on the disks.
#[derive(Debug)]
pub struct LogCopy {
    id: TopicPartition,
    disk: Arc<dyn Disk>,
    /// The directory that [`Self::remove`] deletes.
    pub(crate) dir: PathBuf,
    source_dir: PathBuf,
    copied: BTreeMap<String, CopiedFile>,
    /// The source's files that this round still has to copy, the next one last.
    pending: Vec<FileInfo>,
    /// The copy's files that this round still has to remove.
    obsolete: Vec<String>,
}

#[derive(Debug)]
struct CopiedFile {
    /// `None` for a file that may change at any time.
    version: Option<SegmentVersion>,
    bytes: u64,
}

/// Identifies the content of a segment, apart from appends.
#[derive(Debug)]
struct SegmentVersion {
    segment: Weak<Segment>,
    rewrites: u64,
}

impl PartialEq for SegmentVersion {
    fn eq(&self, other: &Self) -> bool {
        self.segment.ptr_eq(&other.segment) && self.rewrites == other.rewrites
    }
}

impl SegmentVersion {
    /// Returns the version of a segment's records, or of another file of a closed segment.
    fn of_file(log: &PartitionLog, name: &str) -> Option<Self> {
        let base_offset = base_offset_of(name.split_once('.')?.0, "")?;
        let segments = &log.segments;
        let at = segments
            .binary_search_by_key(&base_offset, |segment| segment.base_offset())
            .ok()?;
        let segment = segments.get(at)?;
        (name.ends_with(LOG_SUFFIX) || at + 1 < segments.len()).then(|| Self {
            segment: Arc::downgrade(segment),
            rewrites: segment.rewrites(),
        })
    }
}

impl CopiedFile {
    fn is_start_of(&self, file: &FileInfo, version: Option<&SegmentVersion>) -> bool {
        let has_only_grown = self.bytes < file.len && file.name.ends_with(LOG_SUFFIX);
        version.is_some()
            && self.version.as_ref() == version
            && (self.bytes == file.len || has_only_grown)
    }
}

impl LogCopy {
    /// Begins in an existing directory, and trusts none of its files.
    pub(crate) fn open(id: TopicPartition, disk: Arc<dyn Disk>, dir: PathBuf) -> Result<Self> {
        let files = list(&*disk, &dir)?;
        Ok(Self {
            id,
            disk,
            dir,
            source_dir: PathBuf::new(),
            copied: BTreeMap::new(),
            pending: Vec::new(),
            obsolete: files.into_iter().map(|file| file.name).collect(),
        })
    }

    /// Returns the topic and partition.
    #[must_use]
    pub const fn id(&self) -> &TopicPartition {
        &self.id
    }

    /// Returns the bytes that it has of the segments, without their indexes.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        let files = self.copied.iter();
        let segments = files.filter(|(name, _)| name.ends_with(LOG_SUFFIX));
        segments.map(|(_, file)| file.bytes).sum()
    }

    /// Plans the next round, and returns the bytes that it has to copy.
    ///
    /// # Errors
    /// [`Error::Io`] if the log's directory cannot be listed.
    pub fn plan_round(&mut self, log: &PartitionLog) -> Result<u64> {
        self.plan(log, false)
    }

    /// The last round also takes the files that change with each append.
    fn plan(&mut self, log: &PartitionLog, is_last: bool) -> Result<u64> {
        let files = list(&*self.disk, &log.dir)?;
        self.source_dir.clone_from(&log.dir);
        // An empty file that is still pending would pass as copied.
        for file in self.pending.drain(..) {
            if self
                .copied
                .get(&file.name)
                .is_some_and(|part| part.bytes == 0)
            {
                self.copied.remove(&file.name);
                self.obsolete.push(file.name);
            }
        }

        let mut earlier = std::mem::take(&mut self.copied);
        let mut missing_bytes = 0;
        for file in files.into_iter().rev() {
            let version = SegmentVersion::of_file(log, &file.name);
            let is_transient = TRANSIENT.iter().any(|end| file.name.ends_with(end));
            if is_transient || (version.is_none() && !is_last) {
                continue;
            }

            // Each new file is pending even if it is empty, because it has yet to be created.
            let valid = earlier
                .remove(&file.name)
                .filter(|copied| copied.is_start_of(&file, version.as_ref()))
                .map(|copied| copied.bytes);
            let bytes = valid.unwrap_or(0);
            self.copied
                .insert(file.name.clone(), CopiedFile { version, bytes });
            if valid != Some(file.len) {
                missing_bytes += file.len - bytes;
                self.pending.push(file);
            }
        }
        self.obsolete.extend(earlier.into_keys());
        Ok(missing_bytes)
    }

    /// Copies up to `max_bytes` of one file durably, and returns their number; `None` once the round has ended.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`]; the copy must then be [removed](Self::remove).
    pub fn step(&mut self, max_bytes: u64) -> Result<Option<u64>> {
        self.copy_part(max_bytes, true)
    }

    /// Copies all that is missing, while the caller keeps the log from changing, and marks the copy as complete.
    pub(crate) fn complete(&mut self, log: &PartitionLog) -> Result<()> {
        self.plan(log, true)?;
        while self.copy_part(MAX_STEP_BYTES, false)?.is_some() {}

        let marker = self.dir.join(MOVED);
        self.disk
            .open(&marker, OpenMode::CreateEmpty)
            .map_err(|source| Error::io("create", &marker, source))?;
        self.disk
            .sync_dir(&self.dir)
            .map_err(|source| Error::io("sync", &self.dir, source))
    }

    fn copy_part(&mut self, max_bytes: u64, may_race: bool) -> Result<Option<u64>> {
        if let Some(name) = self.obsolete.pop() {
            remove_if_there(&*self.disk, &self.dir.join(name))?;
            return Ok(Some(0));
        }
        let Some(file) = self.pending.pop() else {
            return Ok(None);
        };

        let position = self.copied.get(&file.name).map_or(0, |part| part.bytes);
        let length = (file.len - position).min(max_bytes.clamp(1, MAX_STEP_BYTES));
        let source = self.source_dir.join(&file.name);
        let bytes = match read(&*self.disk, &source, position, length) {
            Ok(bytes) => bytes,
            Err(error) if may_race && is_gone_or_shorter(&error) => {
                self.copied.remove(&file.name);
                self.obsolete.push(file.name);
                return Ok(Some(0));
            }
            Err(error) => return Err(Error::io("read", &source, error)),
        };

        let target = self.dir.join(&file.name);
        write(&*self.disk, &target, position, &bytes, file.modified_ms)
            .map_err(|error| Error::io("write", &target, error))?;
        if let Some(part) = self.copied.get_mut(&file.name) {
            part.bytes += length;
        }
        if position + length < file.len {
            self.pending.push(file);
        }
        Ok(Some(length))
    }

    /// Durably deletes the files that the log does not use: this copy's, or after the move, the original's.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn remove(self) -> Result<()> {
        match self.disk.remove_dir_all(&self.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove", &self.dir, error));
            }
            Ok(()) | Err(_) => {}
        }
        let parent = self.dir.parent().unwrap_or(&self.dir);
        self.disk
            .sync_dir(parent)
            .map_err(|source| Error::io("sync", parent, source))
    }
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<FileInfo>> {
    disk.list(dir)
        .map_err(|source| Error::io("list", dir, source))
}

fn is_gone_or_shorter(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
    )
}

fn read(disk: &dyn Disk, path: &Path, position: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    let file = disk.open(path, OpenMode::Existing)?;
    read_exact_at(&*file, &mut bytes, position)?;
    Ok(bytes)
}

fn write(
    disk: &dyn Disk,
    path: &Path,
    position: u64,
    bytes: &[u8],
    modified_ms: i64,
) -> io::Result<()> {
    let mode = match position {
        0 => OpenMode::CreateEmpty,
        _ => OpenMode::Existing,
    };
    let file = disk.open(path, mode)?;
    write_all_vectored(&*file, &mut [IoSlice::new(bytes)], position)?;

    // Retention counts from this time in a segment without timestamps.
    let modified = UNIX_EPOCH + Duration::from_millis(modified_ms.unsigned_abs());
    file.file().set_modified(modified)?;
    file.sync()
}
