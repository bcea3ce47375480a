//! Tells a disk that is not mounted from a new one. Both are empty directories, so each of a broker's directories lists
//! all of them in `disks.json`. A broker that has only ever had one needs no such file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use broker_log::LogDir;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::PROPERTIES;
use crate::config::BrokerConfig;
use crate::durable::replace_file;
use crate::envelope::{seal, unseal};
use crate::error::{DataDirError, Error};

const FILE_NAME: &str = "disks.json";
const FORMAT: &str = "logferry-disks";
/// The file by which an operator confirms that an empty directory replaces a failed disk.
const NEW_DISK: &str = "new-disk";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DiskRecord {
    /// The same in all directories of one broker.
    broker: Uuid,
    directories: BTreeSet<String>,
}

/// The configured directories with their records.
pub(super) struct MountedDisks(Vec<(PathBuf, Option<DiskRecord>)>);

/// Returns the absolute path, without needless separators.
pub(super) fn name_of(path: &Path) -> String {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.components().as_path().display().to_string()
}

fn read(directory: &Path) -> Result<Option<DiskRecord>, Error> {
    let path = directory.join(FILE_NAME);
    match fs::read(&path) {
        Ok(content) => unseal(FORMAT, &content)
            .map(Some)
            .map_err(|reason| Error::Damaged { path, reason }),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(None)
        }
        Err(source) => Err(Error::file("read", &path, source)),
    }
}

impl MountedDisks {
    /// Refuses directories that are not this broker's as it left them, or new ones. Changes nothing.
    pub(super) fn check(config: &BrokerConfig) -> Result<Self, Error> {
        let found = config
            .data_dirs()
            .map(|path| Ok((path.to_owned(), read(path)?)));
        let (disks, mut seen) = (Self(found.collect::<Result<_, Error>>()?), BTreeSet::new());
        for (index, (path, record)) in disks.0.iter().enumerate() {
            let (name, path) = (name_of(path), path.clone());
            let was_used = disks
                .records()
                .any(|record| record.directories.contains(&name));
            let is_of_other = record
                .iter()
                .zip(disks.records())
                .any(|(own, first)| own.broker != first.broker);
            let fault = if !seen.insert(fs::canonicalize(&path).unwrap_or_else(|_| name.into())) {
                DataDirError::NamedTwice { path }
            } else if record.is_none() && was_used && !path.join(NEW_DISK).is_file() {
                DataDirError::NotMounted { path }
            } else if index > 0 && !path.is_dir() {
                DataDirError::Missing { path }
            } else if is_of_other || (index > 0 && path.join(PROPERTIES).is_file()) {
                DataDirError::Foreign { path }
            } else {
                continue;
            };
            return Err(fault.into());
        }
        let is_blank = !disks.are_known()
            && [PROPERTIES, NEW_DISK]
                .iter()
                .all(|name| !config.data_dir.join(name).is_file());
        if is_blank && disks.0.len() > 1 {
            return Err(DataDirError::AllEmpty {
                path: config.data_dir.clone(),
            }
            .into());
        }
        Ok(disks)
    }

    fn records(&self) -> impl Iterator<Item = &DiskRecord> {
        self.0.iter().filter_map(|(_, record)| record.as_ref())
    }

    pub(super) fn are_known(&self) -> bool {
        self.records().next().is_some()
    }

    /// Stores the present list in the opened directories. Returns a warning for each one that has left it.
    pub(super) fn record<'a>(
        &self,
        opened: impl Iterator<Item = &'a LogDir>,
    ) -> Result<Vec<String>, Error> {
        if self.0.len() == 1 && !self.are_known() {
            return Ok(Vec::new());
        }
        let broker = self
            .records()
            .next()
            .map_or_else(Uuid::new_v4, |first| first.broker);
        let opened = Vec::from_iter(opened.zip(&self.0));
        // No list names a directory before that has a record, or a crash here would look like a missing disk.
        for (dir, _) in opened.iter().filter(|(_, (_, known))| known.is_none()) {
            write(
                dir,
                &DiskRecord {
                    broker,
                    directories: BTreeSet::new(),
                },
            )?;
            drop(fs::remove_file(dir.path().join(NEW_DISK)));
        }
        let now = DiskRecord {
            broker,
            directories: self.0.iter().map(|(path, _)| name_of(path)).collect(),
        };
        for (dir, _) in opened
            .iter()
            .filter(|(_, (_, known))| known.as_ref() != Some(&now))
        {
            write(dir, &now)?;
        }
        let gone: BTreeSet<_> = self
            .records()
            .flat_map(|record| record.directories.difference(&now.directories))
            .collect();
        Ok(gone
            .iter()
            .map(|name| format!("{name} is no longer among the data directories"))
            .collect())
    }
}

fn write(dir: &LogDir, record: &DiskRecord) -> Result<(), Error> {
    let path = dir.path().join(FILE_NAME);
    let replace = || {
        replace_file(&path, seal(FORMAT, record).as_bytes())
            .map_err(|failed| Error::file("write", &path, failed.source))
    };
    dir.write_in_reserve(replace, Error::is_full_disk)
}
