//! The place that names a table's current metadata, and swaps it atomically.

mod hive;
mod path;
mod rest;

use async_trait::async_trait;
use bytes::Bytes;

pub use self::hive::HiveEntry;
pub use self::path::PathEntry;
pub use self::rest::{Credentials, RestCatalog, RestEntry, RestSettings, http_client};
use crate::commit::{Commit, NewTable};
use crate::metadata::TableMetadata;
use crate::{Error, Result};

/// A table as its catalog gave it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Table {
    /// Its state.
    pub metadata: TableMetadata,
    /// The file that holds that state.
    pub metadata_uri: String,
}

/// The result of a change that the catalog has not refused for good. It is exhaustive, so that no caller overlooks an
/// outcome.
#[derive(Debug)]
pub enum CommitOutcome {
    /// The table has the change.
    Committed,
    /// Another change came first, and this one had no effect.
    Conflict,
    /// The change has happened, has not, or still may.
    Unknown(Error),
}

/// The name of one table in a catalog. Dropping the future of a change leaves its outcome unknown.
#[async_trait]
pub trait CatalogEntry: Send + Sync + std::fmt::Debug {
    /// The table's name for messages.
    fn name(&self) -> String;

    /// Reads the table. Returns `None` if it does not exist.
    async fn load(&self) -> Result<Option<Table>>;

    /// Returns the location that the catalog would probably choose for the table, if it tells.
    async fn default_location(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Creates the table. It is a conflict if it exists.
    async fn create(&self, table: &NewTable) -> Result<CommitOutcome>;

    /// Changes the table, unless it differs from `base` in a way that the commit forbids.
    async fn commit(&self, base: &Table, commit: &Commit) -> Result<CommitOutcome>;
}

/// Makes writers delete the metadata files that have left the table's log.
const DELETES_OLD_METADATA: &str = "write.metadata.delete-after-commit.enabled";

fn encode(metadata: &TableMetadata) -> Result<Bytes> {
    let json =
        serde_json::to_vec(metadata).map_err(|error| Error::damaged(&metadata.location, error))?;
    Ok(json.into())
}

impl NewTable {
    /// Returns the table for a catalog that needs no old metadata file to detect a conflict.
    fn deleting_old_metadata(&self) -> Self {
        let mut table = self.clone();
        table
            .properties
            .entry(DELETES_OLD_METADATA.to_owned())
            .or_insert_with(|| "true".to_owned());
        table
    }
}
