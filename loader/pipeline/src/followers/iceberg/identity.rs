//! Tells a dataset from its copy on another file system, and its table from an outdated entry in another catalog.
//!
//! Both have the right uuids and paths. Their sweep would delete the files that the real table has gained since.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::markers::read_followed;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::TablePin;
use loader_iceberg::io::path_of;
use loader_iceberg::metadata::TableMetadata;
use loader_store::ops::{delete, make_directory, overwrite, with_retries};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::follower::{TableFollower, TableState};
use super::position::Position;
use crate::error::{Error, refused};
use crate::followers::Access;

/// The advice for a copy.
pub(crate) const USE_FIRST_PATH: &str = "Iceberg stores absolute paths, so use the dataset under its first path, or restore this copy there";
/// The end of the advice for an outdated entry.
pub(crate) const REGISTER_NEWEST: &str =
    "to move the table, register its newest metadata file in the new catalog";

/// The table property with the dataset's URI, which each own snapshot sets.
pub(super) const URI_KEY: &str = "logferry.dataset-uri";

/// The content of `.logferry/table.json`: where logferry last changed the table, and the state that it left.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastCommit {
    /// The dataset's URI.
    dataset: Option<String>,
    pub(super) catalog: Option<String>,
    pub(super) table: Option<String>,
    run: RunNumber,
    snapshot_id: Option<i64>,
    sequence_number: i64,
}

impl LastCommit {
    /// Reads the file. If it is missing or incomplete, the newest run's `pin` gives the catalog.
    pub(super) async fn read(place: &DatasetLocation, pin: &TablePin) -> Result<Self, Error> {
        let (store, path) = (&*place.store, place.layout.last_commit());
        let stored = match with_retries(store, || store.read(&path)).await {
            Err(loader_store::Error::NotFound { .. }) => None,
            read => serde_json::from_slice(&read?).ok(),
        };
        Ok(match stored {
            Some(stored) => stored,
            None => Self {
                dataset: None,
                catalog: pin.catalog.clone(),
                table: pin.name.clone(),
                run: read_followed(place).await,
                snapshot_id: None,
                sequence_number: 0,
            },
        })
    }

    /// Returns true if the job names the table differently: in another catalog, or just by another spelling.
    pub(super) fn has_other_address(&self, follower: &TableFollower) -> bool {
        (&self.catalog, &self.table) != (&follower.config.catalog, &follower.config.table)
    }

    fn is_missing_from(&self, table: &TableMetadata, position: &Position) -> bool {
        let has_diverged = self.snapshot_id.is_some_and(|id| {
            (table.snapshots.iter())
                .any(|one| one.sequence_number == self.sequence_number && one.snapshot_id != id)
        });
        has_diverged || position.run < self.run || position.sequence_number < self.sequence_number
    }
}

fn scheme_of(uri: &str) -> &str {
    let scheme = uri.split_once(':').filter(|_| !uri.starts_with('/'));
    scheme.map_or("file", |(scheme, _)| scheme)
}

impl TableFollower {
    /// Fails unless the table's paths lead to this dataset.
    pub(super) async fn refuse_copy(
        &self,
        table: &TableMetadata,
        position: &Position,
        last: Option<&LastCommit>,
    ) -> Result<(), Error> {
        let DatasetLocation { store, layout } = &self.place;
        let elsewhere = |first: &str| {
            refused(
                format!(
                    "the table {} lists the files of the dataset at {first}, not at {}",
                    self.name(),
                    store.uri(layout.root())
                ),
                USE_FIRST_PATH,
            )
        };
        if position.dataset != layout.root().as_str() {
            return Err(elsewhere(&position.dataset));
        }
        let Some(first) = &self.first_uri(table, last).await else {
            return Ok(());
        };
        let is_original = (self.is_original).get_or_try_init(|| self.shares_file_system(first));
        match is_original.await? {
            true => Ok(()),
            false => Err(elsewhere(first)),
        }
    }

    /// Returns the dataset's URI as the table knows it, if anything shows it.
    async fn first_uri(&self, table: &TableMetadata, last: Option<&LastCommit>) -> Option<String> {
        if let Some((parent, _)) = table.location.trim_end_matches('/').rsplit_once('/')
            && path_of(parent) == self.place.layout.root().as_str()
        {
            return Some(parent.to_owned());
        }
        if let Some(recorded) = table.properties.get(URI_KEY).or(last?.dataset.as_ref()) {
            return Some(recorded.clone());
        }
        let files = self.lister.list(table).await.ok()?;
        files.data.keys().find_map(|uri| {
            let run = format!("/{}/", self.run_of(uri)?.directory());
            Some(uri.rsplit_once(&run)?.0.to_owned())
        })
    }

    /// Returns true if `uri` names the dataset's file system, in any spelling.
    pub(super) async fn shares_file_system(&self, uri: &str) -> Result<bool, Error> {
        let DatasetLocation { store, layout } = &self.place;
        if self.place.is_in_bucket() {
            return Ok(loader_store::s3::is_bucket_uri(uri));
        }
        if scheme_of(uri) != scheme_of(&store.describe()) {
            return Ok(false);
        }
        let (other, _) = self.io.locate(uri).await?;
        if other.describe() == store.describe() {
            return Ok(true);
        }
        if other.stat(&layout.dataset()).await? != store.stat(&layout.dataset()).await? {
            return Ok(false);
        }
        // A copy can preserve times, so only a change that shows under both names is proof.
        let probe = layout.hidden().join(&format!("probe-{}", Uuid::new_v4()));
        match make_directory(&**store, &probe).await {
            Err(_) if self.access == Access::Read => return Ok(true),
            made => made?,
        }
        let seen = other.stat(&probe).await;
        delete(&**store, &probe).await?;
        Ok(seen?.is_some())
    }

    /// Fails if the table has moved on in another catalog. `last` must have been read before the table.
    pub(super) fn refuse_outdated_entry(
        &self,
        table: &TableMetadata,
        position: &Position,
        last: &LastCommit,
    ) -> Result<(), Error> {
        if !last.has_other_address(self) || !last.is_missing_from(table, position) {
            return Ok(());
        }
        let (current, settings) = match last.catalog.as_ref().zip(last.table.as_ref()) {
            Some((catalog, name)) => (
                format!("as {name} in the catalog {catalog}"),
                "set `iceberg.catalog` and `iceberg.table` to these",
            ),
            None => (
                "without a catalog".to_owned(),
                "remove `iceberg.catalog` and `iceberg.table`",
            ),
        };
        Err(refused(
            format!(
                "the table {} is outdated: it has since been changed {current}",
                self.name()
            ),
            format!("{settings}; or, {REGISTER_NEWEST}"),
        ))
    }

    /// Brings the [`LastCommit`] up to date.
    pub(super) async fn record_commit(&self, state: &TableState) -> Result<(), Error> {
        let DatasetLocation { store, layout } = &self.place;
        let now = LastCommit {
            dataset: Some(store.uri(layout.root())),
            catalog: self.config.catalog.clone(),
            table: self.config.table.clone(),
            run: state.position.run,
            snapshot_id: state.position.snapshot_id,
            sequence_number: state.position.sequence_number,
        };
        let is_stale = |last: &&LastCommit| self.access != Access::Read && **last != now;
        let Some(last) = state.last_commit.as_ref().filter(is_stale) else {
            return Ok(());
        };
        let json = serde_json::to_vec(&now).unwrap_or_default();
        match overwrite(&**store, &layout.last_commit(), json.into()).await {
            Err(error) if !last.has_other_address(self) => {
                tracing::warn!(%error, "cannot record the table's last commit; the next load does");
                Ok(())
            }
            written => Ok(written?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LastCommit;

    #[test]
    fn the_file_of_version_0_9_is_read_without_loss() {
        let stored = r#"{"dataset":"hdfs://nn:8020/t","catalog":"http://c","table":"db.t","run":2,"snapshot_id":7,"sequence_number":3}"#;
        let read: LastCommit = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), stored);
    }
}
