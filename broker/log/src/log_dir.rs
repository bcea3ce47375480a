//! A directory of partitions, as a Kafka broker lays it out.
//!
//! ```text
//! <log dir>/
//!   .lock                                one process at a time
//!   .kafka_cleanshutdown                 only between a clean shutdown and the next start
//!   .reserve                             space to write these on a full disk:
//!   recovery-point-offset-checkpoint     log-start-offset-checkpoint     cleaner-offset-checkpoint
//!   orders-3/                            00000000000000000000.{log,index,timeindex} …
//!                                        leader-epoch-checkpoint  partition.metadata
//!   orders-4.<uuid>-delete/              being removed
//!   orders-5.<uuid>-future/              being copied from another directory
//! ```
//! The directory hands every [`PartitionLog`] to its owner and takes all of them back for a clean shutdown. It does
//! not schedule anything: the server calls [`LogDir::write_checkpoints`] from time to time.

mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

use broker_common::sync::Mutex;
use broker_protocol::TopicId;
use tracing::{info, warn};
use uuid::Uuid;

use crate::checkpoint::{self, CLEAN_SHUTDOWN, PARTITION_METADATA, RECOVERY_POINTS};
use crate::checkpoints::Checkpoints;
use crate::config::{LogConfig, LogDirConfig};
use crate::disk::{Disk, OpenMode};
use crate::error::{Error, Result};
use crate::file_pool::{FilePool, remove_if_there};
use crate::partition_log::PartitionLog;
use crate::recovery::{OpenPartition, RecoveryReport};
use crate::topic_partition::{DELETE_SUFFIX, FUTURE_SUFFIX, TopicPartition};

/// An opened log directory. Shareable; its lock is released when it is dropped or shut down.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    config: LogDirConfig,
    pool: Arc<FilePool>,
    checkpoints: Arc<Checkpoints>,
    /// The existing partitions; false for any that failed to open.
    partitions: Mutex<BTreeMap<TopicPartition, bool>>,
    /// Locked as long as it is open.
    locks: [File; 2],
}

/// The result of [`LogDir::open`].
#[derive(Debug)]
pub struct Opened {
    /// The directory.
    pub dir: LogDir,
    /// Its partitions, by name, for their owners.
    pub partitions: Vec<(PartitionLog, RecoveryReport)>,
    /// Partitions that cannot be opened. They are left alone; the directory will not count as cleanly shut down.
    pub failed: Vec<(TopicPartition, Error)>,
    /// True if it had been shut down cleanly.
    pub clean: bool,
    /// The time of the last checkpoint write, in milliseconds since 1970 by the file system's clock; `None`
    /// for a new directory. A broker was running at that time, so callers can see how far the clock has moved
    /// since.
    pub last_written_ms: Option<i64>,
    /// Warnings for the operator, such as unreadable checkpoints and directories that are not partitions.
    pub warnings: Vec<String>,
}

impl LogDir {
    /// Writes a small file for the caller on the same disk. If the disk is full, retries using the space
    /// reserved for checkpoints.
    ///
    /// # Errors
    /// Returns the error from `write`.
    pub fn write_in_reserve<E>(
        &self,
        write: impl Fn() -> Result<(), E>,
        is_full: impl FnOnce(&E) -> bool,
    ) -> Result<(), E> {
        self.checkpoints.write_in_reserve(write, is_full)
    }

    /// Opens a directory, creating it if necessary, and opens all its partitions using one thread per
    /// processor. Completes interrupted deletions. After an unclean shutdown, recovers each partition from
    /// its recovery point.
    ///
    /// # Errors
    /// [`Error::InUse`] if another process (or this one) has it open; [`Error::Io`], [`Error::DiskFull`] for the
    /// directory itself. Errors of single partitions are in [`Opened::failed`].
    pub fn open(path: impl Into<PathBuf>, config: LogDirConfig) -> Result<Opened> {
        let path = path.into();
        let disk = Arc::clone(&config.disk);
        create_dirs(&*disk, &path)?;
        let locks = lock(&*disk, &path)?;
        let mut warnings = Vec::new();
        let checkpoints = Checkpoints::open(Arc::clone(&disk), &path, &mut warnings)?;
        let last_written = disk
            .info(&path.join(RECOVERY_POINTS))
            .map_err(|source| Error::io("stat", &path, source))?;
        let clean = take_marker(&*disk, &path)?;
        let (ids, deleted) = list_partitions(&*disk, &path, &mut warnings)?;
        let dir = Self {
            pool: FilePool::new(disk, config.max_open_files),
            checkpoints: Arc::new(checkpoints),
            path,
            config,
            partitions: Mutex::default(),
            locks,
        };
        let mut opened = Opened {
            dir,
            partitions: Vec::new(),
            failed: Vec::new(),
            clean,
            last_written_ms: last_written.map(|file| file.modified_ms),
            warnings,
        };
        opened.open_partitions(&ids);
        // Keep the checkpoints of partitions that are merely missing: their disk may come back.
        for id in deleted.difference(&ids.iter().cloned().collect()) {
            opened.dir.checkpoints.forget(id);
        }
        match opened.dir.write_checkpoints() {
            Err(error @ Error::DiskFull { .. }) => {
                let error = &error as &dyn std::error::Error;
                warn!(
                    error,
                    "cannot write checkpoints; the next startup will repeat this recovery"
                );
                opened.warnings.push(error.to_string());
            }
            result => result?,
        }
        Ok(opened)
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number of its partitions, including those that failed to open.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.lock().len()
    }

    /// Returns true if it has this partition, even if that failed to open.
    #[must_use]
    pub fn holds(&self, id: &TopicPartition) -> bool {
        self.partitions.lock().contains_key(id)
    }

    /// Returns the free space available to the broker, in bytes.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn free_bytes(&self) -> Result<u64> {
        let free = self.config.disk.free_bytes(&self.path);
        free.map_err(|source| Error::io("get the free space of", &self.path, source))
    }

    fn partition_dir(&self, id: &TopicPartition) -> PathBuf {
        self.path.join(id.directory_name())
    }

    fn io(&self, operation: &'static str, source: io::Error) -> Error {
        Error::io(operation, &self.path, source)
    }

    fn open_partition(
        &self,
        id: &TopicPartition,
        config: LogConfig,
        clean: bool,
    ) -> Result<(PartitionLog, RecoveryReport)> {
        let (recovery_point, log_start) = self.checkpoints.points(id);
        OpenPartition {
            id: id.clone(),
            dir: self.partition_dir(id),
            pool: Arc::clone(&self.pool),
            config,
            checkpoints: Arc::clone(&self.checkpoints),
            clean,
            recovery_point,
            log_start,
        }
        .open()
    }

    /// Creates a partition durably.
    ///
    /// # Errors
    /// [`Error::PartitionExists`], [`Error::DiskFull`], [`Error::Io`]. After the latter two there is no such partition.
    pub fn create_partition(
        &self,
        id: TopicPartition,
        topic_id: Option<TopicId>,
        config: LogConfig,
    ) -> Result<PartitionLog> {
        let log = self.make_partition(id, topic_id, config)?;
        if let Err(error) = self.sync_names() {
            self.give_up(vec![log]);
            return Err(error);
        }
        Ok(log)
    }

    /// Like [`LogDir::create_partition`], for many partitions: either all are created or none. Runs in
    /// parallel, since each waits for the disk several times. Results are in the order of `ids`.
    ///
    /// # Errors
    /// The first error; see [`LogDir::create_partition`].
    pub fn create_partitions(
        &self,
        ids: &[TopicPartition],
        topic_id: Option<TopicId>,
        config: &LogConfig,
    ) -> Result<Vec<PartitionLog>> {
        let made = in_parallel(ids, MAKERS, |id| {
            self.make_partition(id.clone(), topic_id, config.clone())
        });
        let (mut logs, mut failed) = (Vec::with_capacity(ids.len()), Ok(()));
        for made in made {
            match made {
                Ok(log) => logs.push(log),
                Err(error) => failed = failed.and(Err(error)),
            }
        }
        if let Err(error) = failed.and_then(|()| self.sync_names()) {
            self.give_up(logs);
            return Err(error);
        }
        Ok(logs)
    }

    /// Fsyncs the directory, making creations, renames and removals in it durable.
    fn sync_names(&self) -> Result<()> {
        let synced = self.config.disk.sync_dir(&self.path);
        synced.map_err(|source| self.io("sync", source))
    }

    /// Removes the partitions of a failed creation.
    fn give_up(&self, made: Vec<PartitionLog>) {
        if let Err(error) = self.delete_partitions(made) {
            warn!(
                error = &error as &dyn std::error::Error,
                "cannot remove partitions after a failed topic creation"
            );
        }
    }

    /// Creates a partition without fsyncing the parent directory.
    fn make_partition(
        &self,
        id: TopicPartition,
        topic_id: Option<TopicId>,
        config: LogConfig,
    ) -> Result<PartitionLog> {
        let disk = &*self.config.disk;
        let dir = self.partition_dir(&id);
        match disk.create_dir(&dir) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let TopicPartition { topic, partition } = id;
                return Err(Error::PartitionExists {
                    topic,
                    partition,
                    path: self.path.clone(),
                });
            }
            Err(error) => return Err(Error::io("create", &dir, error)),
        }
        // Remove the checkpoints of any earlier partition with this name.
        let forgotten = self.checkpoints.forget_for_good(&id);
        let log = forgotten
            .and_then(|()| self.fill_partition(&id, topic_id, config))
            .inspect_err(|_| {
                self.checkpoints.forget(&id);
                if let Err(error) = disk.remove_dir_all(&dir) {
                    warn!(
                        path = %dir.display(), error = &error as &dyn std::error::Error,
                        "cannot remove a partially created partition"
                    );
                }
            })?;
        self.partitions.lock().insert(id, true);
        Ok(log)
    }

    /// Creates the files in a new partition directory.
    fn fill_partition(
        &self,
        id: &TopicPartition,
        topic_id: Option<TopicId>,
        config: LogConfig,
    ) -> Result<PartitionLog> {
        let disk = &*self.config.disk;
        if let Some(topic_id) = topic_id {
            let path = self.partition_dir(id).join(PARTITION_METADATA);
            checkpoint::write_topic_id(disk, &path, topic_id)?;
        }
        let (log, _) = self.open_partition(id, config, true)?;
        Ok(log)
    }

    /// Deletes a partition: renames its directory, durably, and removes it. Readers get [`Error::Deleted`] from now on.
    ///
    /// # Errors
    /// [`Error::Io`]. The partition is deleted regardless, except that it reappears after a restart if the
    /// rename itself failed.
    pub fn delete_partition(&self, log: PartitionLog) -> Result<()> {
        self.delete_partitions(vec![log])
    }

    /// Like [`LogDir::delete_partition`], for many partitions, which share their fsyncs. One failure does not
    /// stop the other deletions.
    ///
    /// # Errors
    /// The first error; see [`LogDir::delete_partition`].
    #[expect(clippy::needless_pass_by_value, reason = "deletion consumes the logs")]
    pub fn delete_partitions(&self, logs: Vec<PartitionLog>) -> Result<()> {
        for log in &logs {
            log.shared.publish(|view| view.deleted = true);
        }
        self.remove_directories(logs.iter().map(PartitionLog::id))
    }

    /// Like [`LogDir::delete_partition`], for a partition that is not open. A missing directory is not an
    /// error.
    ///
    /// # Errors
    /// See [`LogDir::delete_partition`].
    pub fn delete_unopened(&self, id: &TopicPartition) -> Result<()> {
        let dir = self.partition_dir(id);
        let there = self.config.disk.info(&dir);
        match there.map_err(|source| Error::io("stat", &dir, source))? {
            Some(_) => self.remove_directories([id]),
            None => Ok(()),
        }
    }

    fn remove_directories<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<()> {
        let disk = &*self.config.disk;
        let (mut doomed, mut failed) = (Vec::new(), Ok(()));
        for id in ids {
            match self.set_aside(id) {
                Ok(aside) => doomed.push(aside),
                Err(error) => failed = failed.and(Err(error)),
            }
        }
        if doomed.is_empty() {
            return failed;
        }
        self.sync_names()?;
        self.write_checkpoints()?;
        for aside in doomed {
            let removed = disk.remove_dir_all(&aside);
            let removed = removed.map_err(|source| Error::io("remove", &aside, source));
            failed = failed.and(removed);
        }
        failed
    }

    /// Gives a partition's directory a name under which it awaits its removal, and returns that path.
    fn set_aside(&self, id: &TopicPartition) -> Result<PathBuf> {
        let dir = self.partition_dir(id);
        let aside = self
            .path
            .join(id.suffixed_directory_name(Uuid::new_v4(), DELETE_SUFFIX));
        let renamed = self.config.disk.rename(&dir, &aside);
        renamed.map_err(|source| Error::io("rename", &dir, source))?;
        self.checkpoints.forget(id);
        self.partitions.lock().remove(id);
        Ok(aside)
    }

    /// Writes the checkpoints of all partitions. Crash recovery scans only beyond the last written recovery
    /// points, so call this after flushes, about once a minute.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`]; each file has either its old or its new contents.
    pub fn write_checkpoints(&self) -> Result<()> {
        self.checkpoints.write_all()
    }

    /// Shuts down cleanly: flushes every partition and writes the checkpoints. Only if that succeeds and
    /// `logs` holds every partition does it write the marker that lets the next startup skip recovery
    /// (KAFKA-13773). Always releases the lock.
    ///
    /// # Errors
    /// The first failure; [`Error::NotClosed`] if a partition is missing or had failed to open.
    pub fn shutdown(&self, logs: Vec<PartitionLog>, broker_epoch: i64) -> Result<()> {
        let result = self.close_all(logs, broker_epoch);
        self.unlock();
        result
    }

    /// Closing the files is not enough: a child process shares their locks until it has started its program.
    fn unlock(&self) {
        for lock in &self.locks {
            if let Err(error) = lock.unlock() {
                warn!(path = %self.path.display(), error = &error as &dyn std::error::Error, "cannot unlock");
            }
        }
    }

    fn close_all(&self, logs: Vec<PartitionLog>, broker_epoch: i64) -> Result<()> {
        let mut missing: BTreeSet<TopicPartition> =
            self.partitions.lock().keys().cloned().collect();
        let mut first_error = None;
        for mut log in logs {
            match log.close() {
                Ok(()) => {
                    missing.remove(log.id());
                }
                Err(error) => {
                    warn!(
                        topic = %log.id().topic, partition = log.id().partition,
                        error = &error as &dyn std::error::Error, "cannot close a log cleanly"
                    );
                    first_error.get_or_insert(error);
                }
            }
        }
        self.write_checkpoints()?;
        if let Some(error) = first_error {
            return Err(error);
        }
        if let Some(TopicPartition { topic, partition }) = missing.pop_first() {
            return Err(Error::NotClosed { topic, partition });
        }
        self.checkpoints.write_clean_shutdown(broker_epoch)?;
        info!(path = %self.path.display(), "log directory shut down cleanly");
        Ok(())
    }
}

impl Opened {
    fn open_partitions(&mut self, ids: &[TopicPartition]) {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let (dir, clean) = (&self.dir, self.clean);
        let results = in_parallel(ids, threads, |id| {
            dir.open_partition(id, dir.config.log.clone(), clean)
        });
        for (id, result) in ids.iter().zip(results) {
            self.dir
                .partitions
                .lock()
                .insert(id.clone(), result.is_ok());
            match result {
                Ok(opened) => self.partitions.push(opened),
                Err(error) => self.failed.push((id.clone(), error)),
            }
        }
    }
}

/// The number of partitions created in parallel. They wait for the disk, which can combine concurrent fsyncs.
const MAKERS: usize = 8;

/// Applies `work` to each item on the given number of threads, preserving order.
fn in_parallel<T: Send>(
    ids: &[TopicPartition],
    threads: usize,
    work: impl Fn(&TopicPartition) -> T + Sync,
) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::with_capacity(ids.len()));
    thread::scope(|scope| {
        for _ in 0..threads.min(ids.len()) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(id) = ids.get(at) else { break };
                    let result = work(id);
                    let mut results = results.lock();
                    results.push((at, result));
                }
            });
        }
    });
    let mut results = std::mem::take(&mut *results.lock());
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Creates the directory and its parents.
fn create_dirs(disk: &dyn Disk, path: &Path) -> Result<()> {
    if disk
        .info(path)
        .map_err(|source| Error::io("stat", path, source))?
        .is_some()
    {
        return Ok(());
    }
    if let Some(parent) = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        create_dirs(disk, parent)?;
    }
    match disk.create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(Error::io("create", path, error));
        }
        Ok(()) | Err(_) => {}
    }
    match path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        Some(parent) => disk
            .sync_dir(parent)
            .map_err(|source| Error::io("sync", parent, source)),
        None => Ok(()),
    }
}

impl Drop for LogDir {
    fn drop(&mut self) {
        self.unlock();
    }
}

/// Locks `.lock`, as Apache Kafka does, and also the directory itself, in case the file is deleted.
fn lock(disk: &dyn Disk, path: &Path) -> Result<[File; 2]> {
    let lock_path = path.join(".lock");
    let io = |source| Error::io("lock", &lock_path, source);
    let file = disk.open(&lock_path, OpenMode::Create).map_err(io)?;
    let file = file.file().try_clone().map_err(io)?;
    let dir = File::open(path).map_err(io)?;
    match (file.try_lock(), dir.try_lock()) {
        (Err(TryLockError::WouldBlock), _) | (_, Err(TryLockError::WouldBlock)) => {
            let path = path.to_owned();
            Err(Error::InUse { path })
        }
        (Err(TryLockError::Error(source)), _) => Err(io(source)),
        // Some network file systems cannot lock directories.
        (Ok(()), Ok(()) | Err(TryLockError::Error(_))) => Ok([file, dir]),
    }
}

/// Durably removes the clean shutdown marker. Returns true if it existed.
fn take_marker(disk: &dyn Disk, path: &Path) -> Result<bool> {
    let marker = path.join(CLEAN_SHUTDOWN);
    let found = disk
        .info(&marker)
        .map_err(|source| Error::io("stat", &marker, source))?;
    if found.is_none() {
        return Ok(false);
    }
    remove_if_there(disk, &marker)?;
    disk.sync_dir(path)
        .map_err(|source| Error::io("sync", path, source))?;
    Ok(true)
}

/// Lists the partitions by name. Also completes interrupted deletions and returns those partitions.
fn list_partitions(
    disk: &dyn Disk,
    path: &Path,
    warnings: &mut Vec<String>,
) -> Result<(Vec<TopicPartition>, BTreeSet<TopicPartition>)> {
    let entries = disk
        .list(path)
        .map_err(|source| Error::io("list", path, source))?;
    let mut ids = Vec::new();
    let mut deleted = BTreeSet::new();
    for entry in entries {
        if !entry.is_dir && !is_dangling(disk, &path.join(&entry.name))? {
            continue;
        }
        if let Some(id) = TopicPartition::from_directory_name(&entry.name) {
            ids.push(id);
        } else if TopicPartition::has_suffix(&entry.name, DELETE_SUFFIX) {
            let doomed = path.join(&entry.name);
            disk.remove_dir_all(&doomed)
                .map_err(|source| Error::io("remove", &doomed, source))?;
            deleted.extend(TopicPartition::from_suffixed_directory_name(
                &entry.name,
                DELETE_SUFFIX,
            ));
        } else if entry.name != "lost+found"
            && !TopicPartition::has_suffix(&entry.name, FUTURE_SUFFIX)
        {
            warnings.push(format!(
                "{} is not a partition directory; ignoring it",
                entry.name
            ));
        }
    }
    ids.sort();
    Ok((ids, deleted))
}

/// Returns true for a dangling link, which indicates a partition on a missing disk.
fn is_dangling(disk: &dyn Disk, listed: &Path) -> Result<bool> {
    let there = disk
        .info(listed)
        .map_err(|source| Error::io("stat", listed, source))?;
    Ok(there.is_none())
}

#[cfg(test)]
mod tests {
    use super::{LogDir, LogDirConfig};

    #[test]
    fn a_dropped_directory_is_free_while_a_child_process_still_has_its_files() {
        let folder = tempfile::tempdir().unwrap();
        let open = || LogDir::open(folder.path(), LogDirConfig::default());
        let first = open().unwrap();
        let _inherited = first
            .dir
            .locks
            .each_ref()
            .map(|file| file.try_clone().unwrap());
        drop(first);
        assert!(open().unwrap().partitions.is_empty());
    }
}
