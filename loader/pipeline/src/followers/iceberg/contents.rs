//! The files of a table for a query.

use std::collections::{BTreeSet, HashSet};

use loader_dataset::manifest::Manifest;
use loader_rows::conform::field_id;

use super::follower::TableFollower;
use super::partitions::PartitionLayout;
use super::rows::TableFile;
use crate::error::Error;

/// A snapshot of a table.
#[derive(Debug)]
#[non_exhaustive]
pub struct TableContents {
    /// The last run that the table has. The records after it are still in their topics.
    pub last_run: Option<Manifest>,
    /// The ids of the table's columns.
    pub column_ids: BTreeSet<i32>,
    /// Its files, in the order of their event times.
    pub files: Vec<TableEntry>,
}

/// A file of a snapshot.
#[derive(Debug)]
#[non_exhaustive]
pub struct TableEntry {
    /// The file.
    pub file: TableFile,
    /// Its partition as the directories of a run; `None` if another writer has partitioned it differently.
    pub directory: Option<String>,
}

impl TableFollower {
    /// Makes later listings keep the bounds of the named columns. `run` supplies their field ids.
    pub(crate) fn keep_bounds(&mut self, run: &Manifest, names: &HashSet<String>) {
        let ids = run.table.as_ref().map_or(&[][..], |pin| &pin.field_ids);
        let columns = run.schema.arrow_with_ids(ids);
        let named = columns
            .fields()
            .iter()
            .filter(|column| names.contains(column.name()));
        self.lister
            .keep_bounds_of(named.filter_map(|column| field_id(column)).collect());
    }

    /// Lists the table of a dataset whose newest run is given.
    pub(crate) async fn contents(&self, newest: &Manifest) -> Result<TableContents, Error> {
        let (state, live) = self.open_listed().await?;
        let ids = self.pinned.as_ref().map_or(&[][..], |pin| &pin.field_ids);
        let layout = PartitionLayout::new(&newest.grouping, &newest.schema, ids);
        let table = state.metadata();
        let mut files = Vec::new();
        for file in TableFile::all(self, &live).await? {
            let directory = layout.directory(table.spec(file.live.spec_id)?, &file.live.partition);
            files.push(TableEntry { file, directory });
        }
        files.sort_by_key(|entry| entry.file.live.bounds_ms());

        let columns = table.schema()?.fields.iter();
        Ok(TableContents {
            last_run: self.last_run(&state).await?,
            column_ids: columns.map(|field| field.id).collect(),
            files,
        })
    }
}
