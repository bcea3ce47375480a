//! The checksums of a table's files. A run's file has its checksum in the manifest, and a rewritten file in its name.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use uuid::Uuid;

use super::rows::TableFile;
use crate::error::{Error, Exit};

/// Returns a new name for a rewritten file that has this checksum.
pub(super) fn file_name(checksum: &str) -> String {
    format!("{}.{}.parquet", Uuid::new_v4(), checksum.replace(':', "-"))
}

/// Returns the checksum in the name of a rewritten file; `None` for any other file.
pub(crate) fn in_name(uri: &str) -> Option<String> {
    let (_, digits) = uri.strip_suffix(".parquet")?.rsplit_once(".crc32c-")?;
    (!digits.contains('/')).then(|| format!("crc32c:{digits}"))
}

/// Checks files before they are copied, because a copy with a new checksum would cover up damage.
#[derive(Debug, Default)]
pub(crate) struct ChecksumCheck {
    /// The checksums of the runs that have been read, by path.
    runs: HashMap<u64, HashMap<String, String>>,
}

impl ChecksumCheck {
    /// Fails with [`Exit::Data`] for a lost or damaged file. The files of other writers have no checksum, and pass.
    pub(crate) async fn require_intact(
        &mut self,
        place: &DatasetLocation,
        file: &TableFile,
    ) -> Result<(), Error> {
        let fault = if file.is_missing().await? {
            "is missing"
        } else if file.is_damaged(self.expected(place, file).await?).await? {
            "does not have the checksum that it was written with"
        } else {
            return Ok(());
        };
        Err(Error::Table {
            exit: Exit::Data,
            problem: format!("the table's file {} {fault}", file.uri()),
            remedy: "restore it from a backup; or delete it, run `logferry rewind JOB` to a run before its rows, and load again".to_owned(),
        })
    }

    async fn expected(
        &mut self,
        place: &DatasetLocation,
        file: &TableFile,
    ) -> Result<Option<String>, Error> {
        Ok(match file.run {
            Some(number) => self
                .of_run(place, number)
                .await?
                .get(file.stored.path.as_str())
                .cloned(),
            None => in_name(file.uri()),
        })
    }

    async fn of_run(
        &mut self,
        place: &DatasetLocation,
        number: RunNumber,
    ) -> Result<&HashMap<String, String>, Error> {
        Ok(match self.runs.entry(number.0) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let run = read_manifest(place, number).await?;
                new.insert(
                    run.files
                        .iter()
                        .filter_map(|file| {
                            Some((place.file(&run, file).ok()?.into(), file.checksum.clone()))
                        })
                        .collect(),
                )
            }
        })
    }
}
