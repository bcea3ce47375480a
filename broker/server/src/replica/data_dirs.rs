//! A broker's data directories, usually one for each disk. Each log lies in one of them, and the first also has the
//! broker's metadata.

mod mounts;
mod moves;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;
use broker_log::{
    LogConfig, LogDir, LogDirConfig, Opened, PartitionLog, RecoveryReport, TopicPartition,
};
use broker_protocol::TopicId;
use tokio::sync::Notify;

use self::mounts::{MountedDisks, name_of};
pub(crate) use self::moves::MoveQueue;
use super::recent_writes::RecentWrites;
use super::space::{DiskFull, DiskSpace};
use crate::config::BrokerConfig;
use crate::error::{DataDirError, Error};

/// The file that names cluster and node.
pub(crate) const PROPERTIES: &str = "meta.properties";

/// One directory, and the guard of its free space.
#[derive(Debug)]
pub(crate) struct DataDir {
    pub(crate) logs: LogDir,
    pub(crate) space: DiskSpace,
    pub(crate) writes: RecentWrites,
    fault: Mutex<Option<String>>,
}

#[derive(Debug)]
pub(crate) struct DataDirs {
    first: Arc<DataDir>,
    extra: Vec<Arc<DataDir>>,
    /// Held for each step of a move, and locked before any partition.
    moves: Arc<tokio::sync::Mutex<MoveQueue>>,
    pub(crate) move_requested: Notify,
    /// The directories that operators have chosen for logs that the broker does not have yet.
    preferred: Mutex<HashMap<TopicPartition, Arc<DataDir>>>,
}

/// The sum of [`broker_log::Opened`] over all directories.
#[derive(Debug)]
pub(crate) struct OpenedDirs {
    pub(crate) dirs: DataDirs,
    pub(crate) partitions: Vec<(PartitionLog, RecoveryReport)>,
    pub(crate) failed: Vec<(TopicPartition, broker_log::Error)>,
    pub(crate) clean: bool,
    pub(crate) last_written_ms: Option<i64>,
    pub(crate) warnings: Vec<String>,
    /// True if the broker has had several directories, so that logs can outlive its metadata.
    pub(crate) had_several: bool,
}

impl DataDir {
    fn new(logs: LogDir, min_free_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            space: DiskSpace::new(name_of(logs.path()).into(), min_free_bytes),
            logs,
            writes: RecentWrites::default(),
            fault: Mutex::default(),
        })
    }

    /// The absolute path, by which operators and clients know it.
    pub(crate) fn name(&self) -> &str {
        self.space.directory()
    }

    /// Reserves space for an append. `now` is monotonic time.
    pub(crate) fn take_space(&self, bytes: usize, now: Duration) -> Result<(), DiskFull> {
        self.space.take(bytes, now, || self.logs.free_bytes().ok())
    }

    /// Measures the free bytes above `min_free_bytes`.
    fn room(&self) -> broker_log::Result<u64> {
        Ok(self.logs.free_bytes()?.saturating_sub(self.space.floor()))
    }

    /// Returns the description of its disk from when that became full, for as long as it is.
    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    pub(crate) fn set_fault(&self, fault: Option<String>) {
        *self.fault.lock() = fault;
    }
}

impl OpenedDirs {
    /// Locks the directories and recovers their logs. Blocks on the disks.
    pub(crate) fn open(config: &BrokerConfig, mut settings: LogDirConfig) -> Result<Self, Error> {
        let disks = MountedDisks::check(config)?;
        let min_free_bytes = config.min_free_bytes.as_u64();
        settings.max_open_files = settings.max_open_files.div_ceil(config.data_dirs().count());
        let open = |path: &Path| {
            LogDir::open(path, settings.clone()).map_err(|source| Error::logs(path, source))
        };
        let mut directories: Vec<_> = config.data_dirs().map(open).collect::<Result<_, _>>()?;
        if directories.len() > 1 {
            Opened::finish_moves(&mut directories)
                .map_err(|source| Error::logs(&config.data_dir, source))?;
        }

        let first = directories.remove(0);
        let mut all = Self {
            dirs: DataDirs {
                first: DataDir::new(first.dir, min_free_bytes),
                extra: Vec::new(),
                moves: Arc::default(),
                move_requested: Notify::new(),
                preferred: Mutex::default(),
            },
            partitions: first.partitions,
            failed: first.failed,
            clean: first.clean,
            last_written_ms: first.last_written_ms,
            warnings: first.warnings,
            had_several: disks.are_known(),
        };
        for opened in directories {
            let ids = opened.partitions.iter().map(|(log, _)| log.id());
            for id in ids.chain(opened.failed.iter().map(|(id, _)| id)) {
                if let Some(other) = all.dirs.iter().find(|dir| dir.logs.holds(id)) {
                    return Err(DataDirError::DuplicateLog {
                        partition: id.clone(),
                        paths: [other.logs.path().to_owned(), opened.dir.path().to_owned()],
                    }
                    .into());
                }
            }
            all.clean &= opened.clean || opened.dir.partition_count() == 0;
            all.last_written_ms = all.last_written_ms.max(opened.last_written_ms);
            all.partitions.extend(opened.partitions);
            all.failed.extend(opened.failed);
            all.warnings.extend(opened.warnings);
            all.dirs
                .extra
                .push(DataDir::new(opened.dir, min_free_bytes));
        }
        all.warnings
            .extend(disks.record(all.dirs.iter().map(|dir| &dir.logs))?);
        all.dirs.resume_moves()?;
        Ok(all)
    }
}

impl DataDirs {
    /// The directory with the metadata.
    pub(crate) fn first(&self) -> &LogDir {
        &self.first.logs
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<DataDir>> {
        std::iter::once(&self.first).chain(&self.extra)
    }

    /// Returns the directory with this absolute path.
    pub(crate) fn named(&self, path: &str) -> Option<&Arc<DataDir>> {
        self.iter()
            .find(|dir| Path::new(dir.name()) == Path::new(path))
    }

    /// Queues the moves that the last process has left.
    fn resume_moves(&mut self) -> Result<(), Error> {
        let mut queue = MoveQueue::default();
        for dir in self.iter() {
            let resumed = queue.resume(dir);
            resumed.map_err(|source| Error::logs(dir.logs.path(), source))?;
        }
        self.moves = Arc::new(queue.into());
        Ok(())
    }

    /// Returns the directory of a partition, or else the first.
    pub(crate) fn of(&self, id: &TopicPartition) -> &DataDir {
        self.extra
            .iter()
            .find(|dir| dir.logs.holds(id))
            .unwrap_or(&self.first)
    }

    /// Chooses the directory in which a log will be created. A restart forgets it.
    pub(crate) fn prefer(&self, id: TopicPartition, dir: Arc<DataDir>) {
        self.preferred.lock().insert(id, dir);
    }

    /// Creates all partitions or none, and returns them in their order. Each goes to its preferred directory if that has
    /// room, or else to the one with the most free space for each of its partitions.
    pub(crate) fn create_partitions(
        &self,
        ids: &[TopicPartition],
        topic_id: Option<TopicId>,
        config: &LogConfig,
    ) -> broker_log::Result<Vec<PartitionLog>> {
        let mut shares = Vec::from_iter(
            self.iter()
                .map(|dir| (&dir.logs, dir.room().unwrap_or(0), Vec::new())),
        );
        for id in ids {
            let preferred = self.preferred.lock().remove(id);
            // A directory that has the name already refuses it.
            let best = shares.iter_mut().max_by_key(|(dir, room, new)| {
                (
                    dir.holds(id),
                    *room > 0 && preferred.as_ref().map(|one| one.logs.path()) == Some(dir.path()),
                    *room / (dir.partition_count() + new.len() + 1) as u64,
                )
            });
            best.into_iter().for_each(|(.., new)| new.push(id.clone()));
        }
        let mut made = HashMap::new();
        for (dir, _, new) in shares.iter().filter(|(.., new)| !new.is_empty()) {
            match dir.create_partitions(new, topic_id, config) {
                Ok(logs) => made.extend(new.iter().zip(logs)),
                Err(error) => {
                    return self
                        .delete_partitions(made.into_values().collect())
                        .and(Err(error));
                }
            }
        }
        Ok(ids.iter().filter_map(|id| made.remove(id)).collect())
    }

    pub(crate) fn delete_partitions(&self, logs: Vec<PartitionLog>) -> broker_log::Result<()> {
        self.in_each(logs, LogDir::delete_partitions)
    }

    pub(crate) fn delete_unopened(&self, id: &TopicPartition) -> broker_log::Result<()> {
        self.of(id).logs.delete_unopened(id)
    }

    pub(crate) fn write_checkpoints(&self) -> broker_log::Result<()> {
        self.in_each(Vec::new(), |dir, _| dir.write_checkpoints())
    }

    pub(crate) fn shutdown(&self, logs: Vec<PartitionLog>) -> broker_log::Result<()> {
        self.in_each(logs, |dir, logs| dir.shutdown(logs, -1))
    }

    /// Passes each directory its logs, also after a failure in another one. Returns the first error.
    fn in_each(
        &self,
        mut logs: Vec<PartitionLog>,
        work: fn(&LogDir, Vec<PartitionLog>) -> broker_log::Result<()>,
    ) -> broker_log::Result<()> {
        let mut outcome = Ok(());
        for dir in self.iter().map(|dir| &dir.logs) {
            let done = work(
                dir,
                logs.extract_if(.., |log| log.dir().parent() == Some(dir.path()))
                    .collect(),
            );
            outcome = outcome.and(done);
        }
        outcome
    }
}
