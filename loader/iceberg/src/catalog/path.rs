//! A table without a catalog, in the layout of Iceberg's Hadoop tables.
//!
//! ```text
//! metadata/v1.metadata.json, v2.metadata.json, …   a commit is the rename that takes the next number
//! metadata/version-hint.text                       the newest number, or an earlier one
//! ```

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use loader_dataset::failpoint;
use loader_store::ops::{PendingFile, list_if_any, with_retries};
use loader_store::{Error as StoreError, ErrorKind, Store, StorePath};

use super::{CatalogEntry, CommitOutcome, Table, encode};
use crate::commit::{Commit, NewTable};
use crate::io::{FileIo, OWN_PREFIX};
use crate::metadata::TableMetadata;
use crate::{Error, Result};

const HINT: &str = "version-hint.text";
/// Writers that compress metadata use the other endings.
const ENDINGS: [&str; 3] = [".metadata.json", ".gz.metadata.json", ".metadata.json.gz"];

/// A table in a directory.
#[derive(Debug)]
pub struct PathEntry {
    io: FileIo,
    store: Arc<dyn Store>,
    root: StorePath,
    is_read_only: bool,
}

fn version_of(uri: &str) -> Option<u64> {
    let name = uri.rsplit('/').next()?.strip_prefix('v')?;
    ENDINGS
        .iter()
        .find_map(|ending| name.strip_suffix(ending)?.parse().ok())
}

impl PathEntry {
    /// Unless `is_read_only`, each load of the table repairs its hint.
    #[must_use]
    pub const fn new(
        io: FileIo,
        store: Arc<dyn Store>,
        root: StorePath,
        is_read_only: bool,
    ) -> Self {
        Self {
            io,
            store,
            root,
            is_read_only,
        }
    }

    fn path(&self, name: &str) -> StorePath {
        self.root.join("metadata").join(name)
    }

    async fn find(&self, version: u64) -> Result<Option<StorePath>> {
        // In a bucket, only logferry may write such a table.
        let endings = self.store.as_bucket().map_or(ENDINGS.len(), |_| 1);
        for ending in ENDINGS.iter().take(endings) {
            if let Some(entry) = self
                .store
                .stat(&self.path(&format!("v{version}{ending}")))
                .await?
            {
                return Ok(Some(entry.path));
            }
        }
        Ok(None)
    }

    async fn hint(&self) -> Option<u64> {
        let text = self.store.read(&self.path(HINT)).await.ok()?;
        str::from_utf8(&text).ok()?.trim().parse().ok()
    }

    async fn highest_listed(&self) -> Result<Option<u64>> {
        let listed = list_if_any(&*self.store, &self.root.join("metadata")).await?;
        Ok(listed
            .iter()
            .filter_map(|entry| version_of(entry.name()))
            .max())
    }

    /// Returns the newest version from `version` on, if that one exists.
    async fn newest_from(&self, mut version: u64) -> Result<Option<(u64, StorePath)>> {
        let mut newest = None;
        while let Some(path) = self.find(version).await? {
            newest = Some((version, path));
            version = version.saturating_add(1);
        }
        Ok(newest)
    }

    async fn write_temporary(&self, bytes: Bytes) -> Result<PendingFile<'_>> {
        if self.store.as_bucket().is_some() {
            return Ok(PendingFile::write(&*self.store, &self.root, "", &bytes).await?);
        }
        let directory = self.store.uri(&self.root.join("metadata"));
        let uri = self
            .io
            .write_new(&directory, &|uuid| format!("{OWN_PREFIX}{uuid}.tmp"), bytes)
            .await?;
        let (store, path) = (&*self.store, self.io.locate(&uri).await?.1);
        Ok(PendingFile::at(store, path))
    }

    /// Points the hint at `version` or a later one. Only some readers look beyond it, so errors are warnings.
    async fn write_hint(&self, mut version: u64) {
        let written = async {
            loop {
                let temporary = self.write_temporary(version.to_string().into()).await?;
                // Hadoop's local file system would compare the hint with its checksum of the old one.
                if self.store.as_bucket().is_none() {
                    self.store
                        .delete(&self.path(&format!(".{HINT}.crc")))
                        .await?;
                }
                temporary.put_atomic(&self.path(HINT)).await?;
                match self.newest_from(version + 1).await? {
                    Some((newer, _)) => version = newer,
                    None => return Ok::<_, Error>(()),
                }
            }
        };
        if let Err(error) = written.await {
            tracing::warn!(
                error = loader_store::chain(&error),
                "cannot write the table's {HINT}; the next load does"
            );
        }
    }

    async fn publish(&self, version: u64, metadata: &TableMetadata) -> Result<CommitOutcome> {
        let temporary = self.write_temporary(encode(metadata)?).await?;
        failpoint!("table.metadata_written");
        // Others may have taken the number under another name, or have deleted its file as an orphan since.
        let is_taken = self.find(version).await?.is_some()
            || (self.hint().await >= Some(version)
                && self.highest_listed().await? >= Some(version));
        let target = self.path(&format!("v{version}{}", ENDINGS[0]));
        let outcome = match is_taken {
            true => CommitOutcome::Conflict,
            false => match temporary.put_if_absent(&target).await {
                Ok(()) => {
                    failpoint!("table.metadata_renamed");
                    self.write_hint(version).await;
                    return Ok(CommitOutcome::Committed);
                }
                Err(StoreError::AlreadyExists { .. } | StoreError::NotFound { .. }) => {
                    CommitOutcome::Conflict
                }
                Err(error) if error.kind() == ErrorKind::Ambiguous => {
                    CommitOutcome::Unknown(error.into())
                }
                Err(error) => return Err(error.into()),
            },
        };
        drop(temporary.discard().await);
        Ok(outcome)
    }
}

#[async_trait]
impl CatalogEntry for PathEntry {
    fn name(&self) -> String {
        self.store.uri(&self.root)
    }

    async fn load(&self) -> Result<Option<Table>> {
        let hint = self.hint().await;
        let mut newest = self.newest_from(hint.unwrap_or(0)).await?;
        let mut emptied = None;
        loop {
            if newest.is_none() {
                newest = self
                    .newest_from(self.highest_listed().await?.unwrap_or(0))
                    .await?;
            }
            let Some((version, path)) = newest.take() else {
                return Ok(None);
            };
            let metadata_uri = self.store.uri(&path);
            let json = with_retries(&*self.store, || self.store.read(&path)).await?;
            // A file is emptied only when there are newer ones.
            if json.is_empty() && emptied.replace(version) != Some(version) {
                continue;
            }
            let metadata = TableMetadata::parse(&json, &metadata_uri)?;
            let metadata_uri = loader_store::s3::spelled_like(metadata_uri, &metadata.location);
            if hint != Some(version) && !self.is_read_only {
                self.write_hint(version).await;
            }
            return Ok(Some(Table {
                metadata,
                metadata_uri,
            }));
        }
    }

    async fn create(&self, table: &NewTable) -> Result<CommitOutcome> {
        self.publish(1, &table.metadata()).await
    }

    async fn commit(&self, base: &Table, commit: &Commit) -> Result<CommitOutcome> {
        let (metadata, dropped) = commit.apply(&base.metadata, &base.metadata_uri);
        let outcome = self
            .publish(version_of(&base.metadata_uri).unwrap_or(0) + 1, &metadata)
            .await?;
        if matches!(outcome, CommitOutcome::Committed) {
            // The name stays, so that a paused writer finds its number taken.
            for name in dropped
                .iter()
                .filter(|uri| version_of(uri).is_some())
                .filter_map(|uri| uri.rsplit('/').next())
            {
                let emptied = async {
                    let empty = self.write_temporary(Bytes::new()).await?;
                    Ok::<_, Error>(empty.put_atomic(&self.path(name)).await?)
                };
                if let Err(error) = emptied.await {
                    tracing::warn!(
                        error = loader_store::chain(&error),
                        name,
                        "cannot empty an old metadata file"
                    );
                }
            }
        }
        Ok(outcome)
    }
}
