//! `cluster.json`: a data directory's record of its cluster membership, and the check for lost data (R7).

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use broker_common::sync::Mutex;
use broker_log::LogDir;
use serde::{Deserialize, Serialize};
use tracing::warn;
use uuid::Uuid;

use crate::replica::data_dirs::OpenedDirs;
use crate::{
    cluster::file_store::PROPERTIES,
    durable::replace_file,
    envelope::{seal, unseal},
    error::Error,
    replica::damage::first_corrupt_offsets,
};

const FILE_NAME: &str = "cluster.json";
const FORMAT: &str = "logferry-member";
/// The kernel's name for this boot of the machine. While it stays the same, so does the page cache.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MemberRecord {
    /// Names the directory in this broker's registration.
    directory: Uuid,
    /// The boot id at the last start.
    boot_id: Option<String>,
    /// The change time of `meta.properties` at the last start. Copying the directory changes it, revealing the copy.
    stamp: Option<String>,
    /// The broker epoch of the last incarnation.
    pub(crate) epoch: Option<i64>,
    /// The broker epoch since which nothing was lost; `None` for the next one.
    pub(crate) intact_since: Option<i64>,
    /// A lower bound on the number of logs. A start that finds fewer has lost one.
    pub(crate) logs: usize,
}

impl MemberRecord {
    /// Returns the identity of this very directory, which a copy does not share.
    pub(crate) fn identity(&self) -> String {
        format!(
            "{}/{}",
            self.directory,
            self.stamp.as_deref().unwrap_or_default()
        )
    }

    /// Records the current boot id and the change time of `meta.properties`.
    pub(crate) fn stamp(&mut self, data_dir: &Path) {
        self.boot_id = fs::read_to_string(BOOT_ID)
            .ok()
            .map(|id| id.trim().to_owned());
        let found = fs::metadata(data_dir.join(PROPERTIES)).ok();
        self.stamp = found.map(|found| format!("{}.{:09}", found.ctime(), found.ctime_nsec()));
    }

    /// Returns the reason to assume that data was lost between the start that wrote `self` and this one.
    fn loss(&self, now: &Self, opened: &OpenedDirs) -> Option<&'static str> {
        let reports = || opened.partitions.iter().map(|(_, report)| report);
        if opened.partitions.len() < self.logs || !opened.failed.is_empty() {
            Some("a log is missing or cannot be opened")
        } else if !first_corrupt_offsets(opened).is_empty() {
            Some("a log is damaged")
        } else if opened.clean {
            None
        } else if now.boot_id.is_none() || now.boot_id != self.boot_id {
            Some("the machine went down before the logs were flushed")
        } else if now.stamp != self.stamp {
            Some("the data directory is a copy of one that was not closed")
        } else {
            reports()
                .any(|report| report.cut.is_some())
                .then_some("a log ends in a broken batch")
        }
    }
}

/// The file and its content.
#[derive(Debug)]
pub(crate) struct MemberFile {
    path: PathBuf,
    record: Mutex<MemberRecord>,
}

impl MemberFile {
    /// Reads the file. Returns `None` if the directory has never been in a cluster.
    pub(crate) fn read(data_dir: &Path) -> Result<Option<Self>, Error> {
        let path = data_dir.join(FILE_NAME);
        let content = match fs::read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(Error::file("read", &path, source)),
        };
        match unseal(FORMAT, &content) {
            Ok(record) => Ok(Some(Self {
                path,
                record: Mutex::new(record),
            })),
            Err(reason) => Err(Error::Damaged { path, reason }),
        }
    }

    /// Returns the file of a directory that is new to the cluster. The first change writes it.
    pub(crate) fn new(data_dir: &Path) -> Self {
        let record = MemberRecord {
            directory: Uuid::new_v4(),
            boot_id: None,
            stamp: None,
            epoch: None,
            intact_since: None,
            logs: 0,
        };
        Self {
            path: data_dir.join(FILE_NAME),
            record: Mutex::new(record),
        }
    }

    /// Checks for lost data at startup. One write stores the result and the boot id, so a crash cannot separate them.
    pub(crate) fn begin(&self, opened: &OpenedDirs) -> Result<(), Error> {
        self.change(opened.dirs.first(), |record| {
            let last = record.clone();
            record.stamp(opened.dirs.first().path());
            let logs = opened.partitions.iter();
            record.logs = logs.filter(|(log, _)| log.topic_id().is_some()).count();
            if let Some(reason) = last.loss(record, opened)
                && record.intact_since.take().is_some()
            {
                warn!(
                    reason,
                    "this broker may have lost records; it copies them again before it leads"
                );
            }
        })
    }

    /// Returns the content.
    pub(crate) fn record(&self) -> MemberRecord {
        self.record.lock().clone()
    }

    /// Changes the file durably, also on a full disk. Blocks on the disk.
    pub(crate) fn change(
        &self,
        dir: &LogDir,
        edit: impl FnOnce(&mut MemberRecord),
    ) -> Result<(), Error> {
        let mut record = self.record.lock();
        let mut changed = record.clone();
        edit(&mut changed);
        let write = || {
            let written = replace_file(&self.path, seal(FORMAT, &changed).as_bytes());
            written.map_err(|failed| Error::file("write", &self.path, failed.source))
        };
        dir.write_in_reserve(write, Error::is_full_disk)?;
        *record = changed;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_version_1_is_read() {
        let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/cluster-1");
        let record = MemberFile::read(&sample).unwrap().unwrap().record();
        assert_eq!(
            (record.epoch, record.intact_since, record.logs),
            (Some(31), Some(12), 2)
        );
    }
}
