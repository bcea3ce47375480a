//! The files of a table for a query.

use std::collections::BTreeSet;

use loader_dataset::manifest::Manifest;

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
    /// Its rows, including hidden ones.
    pub rows: u64,
    /// The least and the greatest event time in milliseconds, if every row has one.
    pub event_time_ms: Option<(i64, i64)>,
}

impl TableFollower {
    /// Lists the table of a dataset whose newest run is given.
    pub(crate) async fn contents(&self, newest: &Manifest) -> Result<TableContents, Error> {
        let (state, live) = self.open_listed().await?;
        let ids = self.pinned.as_ref().map_or(&[][..], |pin| &pin.field_ids);
        let layout = PartitionLayout::new(&newest.grouping, &newest.schema, ids);
        let (table, mut files) = (state.metadata(), Vec::new());
        for file in live.data.values() {
            files.push(TableEntry {
                file: TableFile::of(self, &live, file).await?,
                directory: layout.directory(table.spec(file.spec_id)?, &file.partition),
                rows: file.rows,
                event_time_ms: file.bounds_ms(),
            });
        }
        files.sort_by_key(|entry| entry.event_time_ms);
        let columns = table.schema()?.fields.iter();
        Ok(TableContents {
            last_run: self.last_run(&state).await?,
            column_ids: columns.map(|field| field.id).collect(),
            files,
        })
    }
}
