//! Moves a log from one directory to another, so that a crash at any point leaves a whole log.
//!
//! ```text
//!           while it takes appends      under the owner's lock
//! target    orders-3.<uuid>-future ──►  orders-3, marked as moved ──►  orders-3
//! source    orders-3                    orders-3                       orders-3.<uuid>-delete
//! crash     the copy begins again       the source's log is deleted    the source's files are removed
//! ```
//! No record is appended while both directories have the log.

use std::io;
use std::sync::Arc;

use tracing::info;
use uuid::Uuid;

use super::{LogDir, Opened};
use crate::error::{Error, Result};
use crate::file_pool::remove_if_there;
use crate::log_copy::{LogCopy, MOVED};
use crate::partition_log::PartitionLog;
use crate::topic_partition::{FUTURE_SUFFIX, TopicPartition};

impl LogDir {
    /// Durably records that a log of another directory is to move here, and returns its empty copy.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`].
    pub fn begin_move(&self, id: &TopicPartition) -> Result<LogCopy> {
        let disk = Arc::clone(&self.config.disk);
        let dir = self
            .path
            .join(id.suffixed_directory_name(Uuid::new_v4(), FUTURE_SUFFIX));
        disk.create_dir(&dir)
            .map_err(|source| Error::io("create", &dir, source))?;
        self.sync_names()?;
        LogCopy::open(id.clone(), disk, dir)
    }

    /// Returns the moves into this directory that an earlier process has begun. Their copies start from nothing.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn interrupted_moves(&self) -> Result<Vec<LogCopy>> {
        let disk = &self.config.disk;
        let mut entries = disk
            .list(&self.path)
            .map_err(|source| self.io("list", source))?;
        entries.retain(|entry| TopicPartition::has_suffix(&entry.name, FUTURE_SUFFIX));

        let mut copies = Vec::new();
        for entry in entries {
            let dir = self.path.join(&entry.name);
            match TopicPartition::from_suffixed_directory_name(&entry.name, FUTURE_SUFFIX) {
                Some(id) => copies.push(LogCopy::open(id, Arc::clone(disk), dir)?),
                // The topic's name was too long to be kept.
                None => disk
                    .remove_dir_all(&dir)
                    .map_err(|source| Error::io("remove", &dir, source))?,
            }
        }
        Ok(copies)
    }

    /// Completes a copy in this directory, and makes `log` and its readers use it. No flush of the log may be running.
    /// Whatever the result, the caller then [removes](LogCopy::remove) the unused files.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`], [`Error::Offline`]. The log then stays in `source`. If a failure leaves it in
    /// both directories, it goes offline until [`Opened::finish_moves`].
    pub fn finish_move(
        &self,
        copy: &mut LogCopy,
        source: &Self,
        log: &mut PartitionLog,
    ) -> Result<()> {
        log.check_online()?;
        log.active()?.seal();
        copy.complete(log)?;

        let moved = self
            .open_copy(copy, log)
            .inspect_err(|_| self.checkpoints.forget(log.id()))?;
        self.partitions.lock().insert(log.id().clone(), true);
        log.use_files_of(moved);

        // Readers have the new files before the old ones lose their names.
        copy.dir = source
            .set_aside_durably(log.id())
            .inspect_err(|error| log.go_offline(error))?;

        // The next start removes a marker that stays.
        drop(log.remove_marker());
        Ok(())
    }

    /// Gives a complete copy the partition's name, and opens it. After a failure, it no longer has that name.
    fn open_copy(&self, copy: &mut LogCopy, log: &PartitionLog) -> Result<PartitionLog> {
        let id = log.id();
        self.checkpoints.forget(id);
        self.checkpoints.note(id, log.log_end, Some(log.log_start));
        if log.cleaned_to > 0 {
            self.checkpoints.write_cleaned(id, log.cleaned_to)?;
        }
        self.checkpoints.write_all()?;

        let dir = self.partition_dir(id);
        self.config
            .disk
            .rename(&copy.dir, &dir)
            .map_err(|source| Error::io("rename", &copy.dir, source))?;

        let opened = self.sync_names().and_then(|()| {
            let (moved, _) = self.open_partition(id, log.config.clone(), true)?;
            // Recovery would extend a short copy to the recorded end, so the offsets alone prove nothing.
            let extent = |log: &PartitionLog| (log.log_start, log.log_end, log.size_in_bytes());
            if extent(&moved) != extent(log) {
                let differs = io::Error::other("the copy has other offsets or bytes than the log");
                return Err(Error::io("use", &dir, differs));
            }
            Ok(moved)
        });
        if opened.is_err() {
            copy.dir = self
                .set_aside_durably(id)
                .inspect_err(|error| log.go_offline(error))?;
        }
        opened
    }

    fn set_aside_durably(&self, id: &TopicPartition) -> Result<std::path::PathBuf> {
        let aside = self.set_aside(id)?;
        self.sync_names()?;
        Ok(aside)
    }
}

impl PartitionLog {
    /// Switches to the files of a synced copy. The producers, the watermarks and the readers stay this log's.
    fn use_files_of(&mut self, copy: Self) {
        self.dir = copy.dir;
        self.pool = copy.pool;
        self.checkpoints = copy.checkpoints;
        self.segments = copy.segments;
        self.epochs = copy.epochs;
        self.snapshots = copy.snapshots;

        self.recovery_point = self.log_end;
        self.decided_synced = self.decided_end();
        self.names_synced = self.names_changed;
        // A compaction of the old files must not count.
        self.truncations += 1;

        self.publish();
        self.note_points();
    }

    fn has_marker(&self) -> Result<bool> {
        let marker = self.dir.join(MOVED);
        let found = self.pool.disk().info(&marker);
        Ok(found
            .map_err(|source| Error::io("stat", &marker, source))?
            .is_some())
    }

    fn remove_marker(&self) -> Result<()> {
        remove_if_there(self.pool.disk(), &self.dir.join(MOVED))
    }
}

impl Opened {
    /// Deletes the original of each log that a crash has left in two of a broker's directories, in the last step of its
    /// move. It leaves any other duplicate alone.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`].
    pub fn finish_moves(directories: &mut [Self]) -> Result<()> {
        for _ in 0..directories.len() {
            if let [target, others @ ..] = directories {
                for (moved, _) in &target.partitions {
                    if moved.has_marker()? {
                        others
                            .iter_mut()
                            .try_for_each(|other| other.delete_original(moved))?;
                        // An original that does not open now may do so at the next start.
                        if !others.iter().any(|other| other.dir.holds(&moved.id)) {
                            moved.remove_marker()?;
                        }
                    }
                }
            }
            // Each directory is first once, and they end in their old order.
            directories.rotate_left(1);
        }
        Ok(())
    }

    fn delete_original(&mut self, moved: &PartitionLog) -> Result<()> {
        // The original may have lost records that were not flushed.
        let original = self.partitions.iter().position(|(log, _)| {
            log.id == moved.id && log.topic_id == moved.topic_id && log.log_end <= moved.log_end
        });
        let Some(at) = original else { return Ok(()) };

        let (log, _) = self.partitions.remove(at);
        info!(partition = %log.id, path = %log.dir.display(), "removing a log that has moved to another directory");
        self.dir.delete_partition(log)
    }
}
