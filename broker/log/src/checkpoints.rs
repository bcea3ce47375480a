//! The per-partition checkpoints of a log directory: four tables, each in its own file.
//!
//! | file | offset | written |
//! |---|---|---|
//! | `recovery-point-offset-checkpoint` | below it everything has been synced | periodically |
//! | `log-start-offset-checkpoint` | below it records are deleted | before segments are removed |
//! | `cleaner-offset-checkpoint` | below it the log is compacted; compacted partitions only | after each compaction |
//! | `max-timestamp-offset-checkpoint` | below it every batch has its max timestamp set | periodically |
//!
//! An entry that outlived its partition would apply to the next partition with that name: the new log would
//! count as compacted, and deleted keys would reappear. Each table therefore tracks the entries that its file
//! may still hold, and a partition is created only when no file mentions its name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_common::sync::Mutex;
use tracing::warn;

use crate::checkpoint::{
    self, CLEAN_SHUTDOWN, CLEANED_TO, LOG_STARTS, PartitionOffsets, RECOVERY_POINTS,
};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::reserve::Reserve;
use crate::topic_partition::TopicPartition;

/// The tables of a directory and their files.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    tables: Mutex<OffsetTables>,
    /// Held while a file is replaced, so that an older state never replaces a newer one.
    writing: Mutex<Reserve>,
}

#[derive(Debug)]
struct OffsetTables {
    recovery: OffsetTable,
    /// Written before any data below it is removed, so a first segment that begins above it indicates data
    /// loss.
    log_start: OffsetTable,
    cleaned: OffsetTable,
    stated: OffsetTable,
}

/// Offsets by partition.
#[derive(Debug)]
struct OffsetTable {
    offsets: PartitionOffsets,
    /// The file's contents. `None` if it is unreadable or the last write failed.
    written: Option<PartitionOffsets>,
}

/// One of the tables, and its file.
#[derive(Clone, Copy)]
struct CheckpointKind {
    file: &'static str,
    of: fn(&mut OffsetTables) -> &mut OffsetTable,
}

const RECOVERY: CheckpointKind = CheckpointKind {
    file: RECOVERY_POINTS,
    of: |tables| &mut tables.recovery,
};
const LOG_START: CheckpointKind = CheckpointKind {
    file: LOG_STARTS,
    of: |tables| &mut tables.log_start,
};
const CLEANED: CheckpointKind = CheckpointKind {
    file: CLEANED_TO,
    of: |tables| &mut tables.cleaned,
};
const STATED: CheckpointKind = CheckpointKind {
    file: "max-timestamp-offset-checkpoint",
    of: |tables| &mut tables.stated,
};

impl OffsetTable {
    fn is_written(&self) -> bool {
        self.written.as_ref() == Some(&self.offsets)
    }

    /// Returns true if the file may have an entry for the partition.
    fn may_speak_of(&self, id: &TopicPartition) -> bool {
        let written = self.written.as_ref();
        written.is_none_or(|written| written.contains_key(id))
    }
}

impl Checkpoints {
    /// Reads the files. A malformed file is reported in `warnings` and treated as empty. This may force a
    /// full scan or expose deleted records again, but loses no data.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<Self> {
        let mut read = |which: CheckpointKind| read(&*disk, &dir.join(which.file), warnings);
        let tables = OffsetTables {
            recovery: read(RECOVERY)?,
            log_start: read(LOG_START)?,
            cleaned: read(CLEANED)?,
            stated: read(STATED)?,
        };
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            tables: Mutex::new(tables),
            writing: Mutex::new(Reserve::new(dir)),
        })
    }

    /// Recovery point and log start of a partition, as far as they are known.
    pub(crate) fn points(&self, id: &TopicPartition) -> (i64, Option<i64>) {
        let tables = self.tables.lock();
        let recovery_point = tables.recovery.offsets.get(id).copied();
        let log_start = tables.log_start.offsets.get(id).copied();
        (recovery_point.unwrap_or(0), log_start)
    }

    /// Records a partition's recovery point and log start for the next write.
    pub(crate) fn note(&self, id: &TopicPartition, recovery_point: i64, log_start: Option<i64>) {
        let mut tables = self.tables.lock();
        tables.recovery.offsets.insert(id.clone(), recovery_point);
        match log_start {
            Some(log_start) => tables.log_start.offsets.insert(id.clone(), log_start),
            None => tables.log_start.offsets.remove(id),
        };
    }

    /// Returns the offset below which every batch header of a partition has its max timestamp set.
    pub(crate) fn stated_to(&self, id: &TopicPartition) -> i64 {
        self.tables
            .lock()
            .stated
            .offsets
            .get(id)
            .copied()
            .unwrap_or(0)
    }

    /// Remembers [`Self::stated_to`] for the next write.
    pub(crate) fn note_stated(&self, id: &TopicPartition, offset: i64) {
        let offsets = &mut self.tables.lock().stated.offsets;
        if offset > 0 {
            offsets.insert(id.clone(), offset);
        } else {
            offsets.remove(id);
        }
    }

    /// Removes a partition from the tables. The next write updates the files.
    pub(crate) fn forget(&self, id: &TopicPartition) {
        let mut tables = self.tables.lock();
        for which in [RECOVERY, LOG_START, CLEANED, STATED] {
            (which.of)(&mut tables).offsets.remove(id);
        }
    }

    /// Removes a partition from the tables and from all files before returning.
    ///
    /// # Errors
    /// The same as [`Self::write_all`].
    pub(crate) fn forget_for_good(&self, id: &TopicPartition) -> Result<()> {
        self.forget(id);
        for which in [RECOVERY, LOG_START, CLEANED, STATED] {
            self.write_if(which, |table| table.may_speak_of(id))?;
        }
        Ok(())
    }

    /// Returns the end of a partition's compacted range, clamped to `log_end`. The clamp remains when the log
    /// grows again.
    pub(crate) fn cleaned_to(&self, id: &TopicPartition, log_end: i64) -> i64 {
        let mut tables = self.tables.lock();
        let Some(cleaned_to) = tables.cleaned.offsets.get_mut(id) else {
            return 0;
        };
        *cleaned_to = log_end.min(*cleaned_to);
        *cleaned_to
    }

    /// Durably records the end of a partition's compacted range.
    pub(crate) fn write_cleaned(&self, id: &TopicPartition, cleaned_to: i64) -> Result<()> {
        let mut tables = self.tables.lock();
        tables.cleaned.offsets.insert(id.clone(), cleaned_to);
        drop(tables);
        self.write_if(CLEANED, |table| !table.is_written())
    }

    /// Returns a lower bound on the recovery point that is on disk.
    pub(crate) fn written_recovery_point(&self, id: &TopicPartition) -> i64 {
        let tables = self.tables.lock();
        let written = tables.recovery.written.as_ref();
        written.and_then(|w| w.get(id)).copied().unwrap_or(0)
    }

    /// Replaces the recovery point file, even if nothing has changed: the next startup uses its modification
    /// time to learn when a broker last ran.
    pub(crate) fn write_recovery_points(&self) -> Result<()> {
        self.write_if(RECOVERY, |_| true)
    }

    pub(crate) fn write_log_starts(&self) -> Result<()> {
        self.write_if(LOG_START, |table| !table.is_written())
    }

    /// Writes the recovery points and every changed table.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`]; each file has either its old or its new contents.
    pub(crate) fn write_all(&self) -> Result<()> {
        self.write_recovery_points()?;
        self.write_log_starts()?;
        self.write_if(CLEANED, |table| !table.is_written())?;
        self.write_if(STATED, |table| !table.is_written())
    }

    fn write_if(
        &self,
        which: CheckpointKind,
        is_due: impl FnOnce(&OffsetTable) -> bool,
    ) -> Result<()> {
        let mut reserve = self.writing.lock();
        let mut tables = self.tables.lock();
        let table = (which.of)(&mut tables);
        if !is_due(table) {
            return Ok(());
        }
        let offsets = table.offsets.clone();
        // After a failure, the file's contents are unknown.
        table.written = None;
        drop(tables);
        let path = self.dir.join(which.file);
        let write = || checkpoint::write_offsets(&*self.disk, &path, &offsets);
        self.with_reserve(&mut reserve, write, is_full)?;
        (which.of)(&mut self.tables.lock()).written = Some(offsets);
        Ok(())
    }

    /// Writes a small file for the caller. If the disk is full, retries using the space reserved for
    /// checkpoints.
    ///
    /// # Errors
    /// Returns the error from `write`.
    pub(crate) fn write_in_reserve<E>(
        &self,
        write: impl Fn() -> Result<(), E>,
        is_full: impl FnOnce(&E) -> bool,
    ) -> Result<(), E> {
        self.with_reserve(&mut self.writing.lock(), write, is_full)
    }

    fn with_reserve<E>(
        &self,
        reserve: &mut Reserve,
        write: impl Fn() -> Result<(), E>,
        is_full: impl FnOnce(&E) -> bool,
    ) -> Result<(), E> {
        let mut written = write();
        if written.as_ref().is_err_and(is_full) && reserve.release(&*self.disk) {
            written = write();
        }
        // Per partition: one checkpoint line, plus an allowance for the broker's own writes to the reserve.
        let line = |id: &TopicPartition| id.topic.as_str().len() as u64 + 32 + 512;
        let bytes = self.tables.lock().recovery.offsets.keys().map(line).sum();
        reserve.fill(&*self.disk, bytes);
        written
    }

    /// Writes the marker that lets the next startup skip recovery.
    pub(crate) fn write_clean_shutdown(&self, broker_epoch: i64) -> Result<()> {
        let marker = self.dir.join(CLEAN_SHUTDOWN);
        let write = || checkpoint::write_clean_shutdown(&*self.disk, &marker, broker_epoch);
        self.write_in_reserve(write, is_full)
    }
}

fn is_full(error: &Error) -> bool {
    matches!(error, Error::DiskFull { .. })
}

fn read(disk: &dyn Disk, path: &Path, warnings: &mut Vec<String>) -> Result<OffsetTable> {
    match checkpoint::read_offsets(disk, path) {
        Ok(offsets) => Ok(OffsetTable {
            written: Some(offsets.clone()),
            offsets,
        }),
        Err(error @ Error::MalformedFile { .. }) => {
            warn!(
                error = &error as &dyn std::error::Error,
                "ignoring a malformed checkpoint"
            );
            warnings.push(format!("{error}; ignoring it"));
            Ok(OffsetTable {
                offsets: PartitionOffsets::new(),
                written: None,
            })
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use broker_protocol::TopicName;

    use super::*;
    use crate::disk::RealDisk;

    fn open(dir: &Path) -> Checkpoints {
        Checkpoints::open(Arc::new(RealDisk), dir, &mut Vec::new()).unwrap()
    }

    fn id(topic: &str) -> TopicPartition {
        TopicPartition {
            topic: TopicName::new(topic).unwrap(),
            partition: 0,
        }
    }

    #[test]
    fn no_file_mentions_a_permanently_forgotten_partition() {
        let dir = tempfile::tempdir().unwrap();
        let checkpoints = open(dir.path());
        for topic in ["gone", "kept"] {
            checkpoints.note(&id(topic), 7, Some(3));
            checkpoints.write_cleaned(&id(topic), 5).unwrap();
        }
        checkpoints.write_all().unwrap();
        let known = |topic| {
            let read = open(dir.path());
            (read.points(&id(topic)), read.cleaned_to(&id(topic), 99))
        };
        assert_eq!(known("gone"), ((7, Some(3)), 5));
        // If a deletion fails to write the files, it removes the partition only from memory.
        checkpoints.forget(&id("gone"));
        checkpoints.forget_for_good(&id("gone")).unwrap();
        assert_eq!(known("gone"), ((0, None), 0));
        assert_eq!(known("kept"), ((7, Some(3)), 5));
    }

    #[test]
    fn truncated_compacted_range_does_not_count_when_the_log_has_grown() {
        let dir = tempfile::tempdir().unwrap();
        let checkpoints = open(dir.path());
        checkpoints.write_cleaned(&id("table"), 50).unwrap();
        assert_eq!(checkpoints.cleaned_to(&id("table"), 20), 20);
        checkpoints.write_all().unwrap();
        assert_eq!(open(dir.path()).cleaned_to(&id("table"), 99), 20);
    }
}
