//! The places that hold a dataset. A catalog may put a table's rows far from the dataset's own directory.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use loader_dataset::exports::ExportSettings;
use serde::Serialize;

use super::OpenDataset;
use crate::error::Error;
use crate::followers::iceberg::follower::TableFollower;

/// Everything that a backup of a dataset needs.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Locations {
    /// The directories, of which none lies inside another.
    pub directories: Vec<String>,
    pub tables: Vec<TableLocation>,
}

/// An Iceberg table, and the file that holds its present state.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct TableLocation {
    pub name: String,
    /// `None` for a table by path, which needs no registration.
    pub catalog: Option<String>,
    pub metadata_file: String,
}

impl OpenDataset {
    /// Lists the directories that hold the dataset, its tables and its export.
    pub fn locations(&self) -> BoxFuture<'_, Result<Locations, Error>> {
        Box::pin(async move {
            let mut found = Locations::default();
            found.directories.push(self.place.uri());
            if let Some(export) = ExportSettings::read(&self.place).await? {
                found
                    .directories
                    .push(self.place.store.uri(&export.root_path(&self.place)?));
            }

            if let Some(table) = self.snapshot().await?.table().await? {
                found.add_table(&table).await?;
                if let Some(current) = self.session.iceberg().current(&table)?
                    && current.table.open_if_any().await?.is_some()
                {
                    found.add_table(&current.table).await?;
                }
            }

            found.directories = outermost(found.directories);
            Ok(found)
        })
    }
}

impl Locations {
    async fn add_table(&mut self, table: &TableFollower) -> Result<(), Error> {
        let (state, live) = table.open_listed().await?;

        // Other writers may import files from anywhere.
        let files = live
            .all()
            .map(|file| file.uri.as_str())
            .chain([state.metadata_uri()]);
        let mut directories: BTreeSet<_> = files
            .filter_map(|uri| Some(uri.rsplit_once('/')?.0))
            .collect();
        directories.insert(&state.metadata().location);
        for directory in directories {
            // The store gives one spelling to `s3a://` and `s3://`, and to `file:/` and `file:///`.
            let (store, path) = table.io.locate(directory).await?;
            self.directories.push(store.uri(&path));
        }

        self.tables.push(TableLocation {
            name: table.name(),
            catalog: table.config.catalog.clone(),
            metadata_file: state.metadata_uri().to_owned(),
        });
        Ok(())
    }
}

/// Drops the directories that lie inside others, and sorts the rest.
fn outermost(mut directories: Vec<String>) -> Vec<String> {
    directories.sort_by(|one, other| one.split('/').cmp(other.split('/')));
    directories.dedup_by(|inner, outer| {
        let rest = inner.strip_prefix(outer.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    directories
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_directory_covers_those_inside_it_but_not_those_with_a_longer_name() {
        let directories = [
            "s3://a/t/data",
            "s3://a/t-old",
            "s3://a/t",
            "s3://b/t",
            "s3://a/t",
        ];
        let outermost = super::outermost(directories.map(str::to_owned).to_vec());
        assert_eq!(outermost, ["s3://a/t", "s3://a/t-old", "s3://b/t"]);
    }
}
