//! The records of a rewrite that is being prepared for a table: which files it has examined, and what replaces them.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::commit::staging::Staging;
use loader_dataset::envelope::{self, Document};
use loader_dataset::rewrites::RewriteDirectory;
use loader_dataset::{DatasetLocation, Error as DatasetError};
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_store::ops;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::follower::TableFollower;
use super::rewrite::delete_uris;
use crate::error::Error;
use crate::untaken::Untaken;

const SUFFIX: &str = ".files";

/// Examined files, by their URIs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PreparedFiles {
    pub(crate) files: BTreeMap<String, ExaminedFile>,
}

impl Document for PreparedFiles {
    const FORMAT: &'static str = "logferry-rewritten-table-files";
    const VERSION: u32 = 1;
}

/// The outcome of one file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExaminedFile {
    /// The delete files that applied to it when it was read.
    pub(super) deletes: Vec<String>,
    /// `None` if it needs no change.
    pub(crate) replacement: Option<WrittenReplacement>,
    /// The values of the changed fields that stay in its rest column.
    #[serde(default, skip_serializing_if = "Untaken::is_empty")]
    pub(crate) leftovers: Untaken,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenReplacement {
    pub(super) uri: String,
    pub(crate) rows: u64,
    pub(super) bytes: u64,
}

impl PreparedFiles {
    /// Reads all records of a rewrite, and keeps the entries that still hold for the `live` files.
    pub(crate) async fn read(
        place: &DatasetLocation,
        directory: &RewriteDirectory<'_>,
        live: &LiveFiles,
    ) -> Result<Self, Error> {
        let mut all = Self::default();
        for entry in ops::list_if_any(&*place.store, &directory.path).await? {
            if !entry.name().ends_with(SUFFIX) {
                continue;
            }

            // The files of a damaged record are prepared again.
            let record: Option<Self> = match envelope::read(&*place.store, &entry.path).await {
                Err(DatasetError::Damaged { .. }) => None,
                read => read?,
            };
            let holds = |(uri, examined): &(String, ExaminedFile)| {
                let file = live.data.get(uri);
                file.is_some_and(|file| delete_uris(live, file) == examined.deletes)
            };
            all.files
                .extend(record.unwrap_or_default().files.into_iter().filter(holds));
        }
        Ok(all)
    }

    pub(crate) fn has(&self, file: &LiveFile) -> bool {
        self.files.contains_key(&file.uri)
    }

    /// Stores these entries as one more record.
    pub(crate) async fn write(
        &self,
        directory: &RewriteDirectory<'_>,
        staging: &Staging,
    ) -> Result<(), Error> {
        let path = directory.path.join(&format!("{}{SUFFIX}", Uuid::new_v4()));
        Ok(directory.put(staging, &path, self).await?)
    }
}

/// Returns the paths of the replacements whose originals the table still has.
pub(crate) async fn usable_paths(follower: &TableFollower) -> Result<BTreeSet<String>, Error> {
    let mut paths = BTreeSet::new();
    if follower.is_current() {
        return Ok(paths);
    }

    for directory in RewriteDirectory::all(&follower.place).await? {
        let (_, live) = follower.open_listed().await?;
        let prepared = PreparedFiles::read(&follower.place, &directory, &live).await?;
        let replacements = prepared
            .files
            .into_values()
            .filter_map(|file| file.replacement);
        paths.extend(replacements.map(|written| path_of(&written.uri)));
    }
    Ok(paths)
}
