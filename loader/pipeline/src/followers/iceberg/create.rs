//! Creates a table with its first position.

use std::collections::BTreeMap;

use loader_dataset::DatasetLocation;
use loader_iceberg::catalog::CommitOutcome;
use loader_iceberg::commit::NewTable;
use loader_iceberg::partition::PartitionField;
use loader_iceberg::schema::Schema;
use loader_store::s3::spelled_like;

use super::current_position::CurrentPosition;
use super::follower::TableFollower;
use super::position::Position;
use crate::error::{Error, refused};
use crate::now_ms;

/// The earlier metadata files that a new table keeps. Each repeats all snapshots.
const METADATA_VERSIONS: (&str, &str) = ("write.metadata.previous-versions-max", "10");

impl TableFollower {
    /// Succeeds too if another command has created the table meanwhile.
    pub(super) async fn create(
        &self,
        schema: &Schema,
        partition: &[PartitionField],
        current: Option<CurrentPosition>,
    ) -> Result<(), Error> {
        let DatasetLocation {
            store,
            layout: paths,
        } = &self.place;
        let (table_store, path) = match &self.config.location {
            Some(location) => self.io.locate(location).await?,
            None => (std::sync::Arc::clone(store), self.home.clone()),
        };
        if paths.root().starts_with(&path) {
            let problem = "the dataset lies inside `iceberg.location`, where other tools delete unknown files";
            return Err(refused(
                problem,
                "choose another location, or leave the key out",
            ));
        }
        let mut position = Position::before_first_run(paths.root().to_string());
        position.current = current;
        let mut properties = BTreeMap::from([
            (
                METADATA_VERSIONS.0.to_owned(),
                METADATA_VERSIONS.1.to_owned(),
            ),
            position.property(self.dataset),
        ]);
        properties.extend(self.config.properties.clone());
        // A REST catalog chooses the place in a bucket, unless it demands one.
        let may_choose = self.place.is_in_bucket()
            && self.config.has_rest_catalog()
            && self.config.location.is_none();
        let mut created = Ok(());
        for location in may_choose
            .then(String::new)
            .into_iter()
            .chain([spelled_like(
                table_store.uri(&path),
                self.config
                    .location
                    .as_ref()
                    .unwrap_or(&self.dataset_as_named),
            )])
        {
            let table = NewTable::new(
                location,
                schema.clone(),
                partition,
                properties.clone(),
                now_ms(),
            );
            match self.entry.create(&table).await? {
                CommitOutcome::Unknown(error) if self.open_if_any().await?.is_none() => {
                    created = Err(error.into());
                }
                _ => return Ok(()),
            }
        }
        created
    }
}
