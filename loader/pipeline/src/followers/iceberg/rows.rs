//! Reads the rows of a table's files, whoever wrote them.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, SchemaRef};
use arrow_select::filter::filter_record_batch;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use loader_dataset::Error as DatasetError;
use loader_dataset::data_file::{FileRows, ParquetFile, RowGroupFilter, StoredFile, checksum_of};
use loader_dataset::layout::RunNumber;
use loader_iceberg::io::FileIo;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::projection::TableProjection;
use loader_rows::conform::{Matching, conform, position_of};
use loader_rows::encode::parquet::is_own_writer;
use roaring::RoaringTreemap;

use super::follower::TableFollower;
use super::run_column;
use crate::error::Error;

/// A data file of a table, with the files that hide some of its rows.
#[derive(Debug, Clone)]
pub struct TableFile {
    pub(crate) live: Arc<LiveFile>,
    pub(crate) stored: StoredFile,
    /// The run that has written it; `None` if it was rewritten.
    pub(crate) run: Option<RunNumber>,
    deletes: Vec<StoredFile>,
    projection: Arc<TableProjection>,
}

pub(super) async fn locate(io: &FileIo, file: &LiveFile) -> Result<StoredFile, Error> {
    let (store, path) = io.locate(&file.uri).await?;
    Ok(StoredFile::new(store, path, file.bytes))
}

/// Reads the file's own versions of the `wanted` columns. `stored` overrides the schema in its footer.
pub(crate) fn read_columns(
    file: ParquetFile,
    stored: Option<SchemaRef>,
    wanted: &Fields,
    groups: Option<Vec<usize>>,
) -> Result<FileRows, DatasetError> {
    let projection = |stored: &Fields| {
        wanted
            .iter()
            .filter_map(|field| position_of(stored, field))
            .collect()
    };
    file.rows(stored, Some(&projection), groups)
}

/// Leaves out the rows at the `hidden` positions of a file. `start` is the position of the batch, and is advanced.
pub(crate) fn without(
    rows: &RecordBatch,
    hidden: &RoaringTreemap,
    start: &mut u64,
) -> Result<RecordBatch, ArrowError> {
    let positions = *start..*start + rows.num_rows() as u64;
    *start = positions.end;
    if hidden.is_empty() {
        return Ok(rows.clone());
    }
    let kept: BooleanArray = positions
        .map(|position| Some(!hidden.contains(position)))
        .collect();
    filter_record_batch(rows, &kept)
}

/// Turns positions in a file into positions among the rows that are `read`, which are in order.
fn renumbered(positions: &RoaringTreemap, read: &[Range<u64>]) -> RoaringTreemap {
    let mut renumbered = RoaringTreemap::new();
    let mut positions = positions.iter().peekable();
    let mut rows_before = 0;
    for group in read {
        while let Some(position) = positions.next_if(|position| *position < group.end) {
            if position >= group.start {
                renumbered.insert(rows_before + position - group.start);
            }
        }
        rows_before += group.end - group.start;
    }
    renumbered
}

impl TableFile {
    pub(crate) async fn of(
        follower: &TableFollower,
        files: &LiveFiles,
        live: &Arc<LiveFile>,
    ) -> Result<Self, Error> {
        let (io, mut deletes) = (&follower.io, Vec::new());
        for file in files.position_deletes_for(live)? {
            deletes.push(locate(io, &file).await?);
        }
        Ok(Self {
            live: Arc::clone(live),
            stored: locate(io, live).await?,
            run: follower.run_of(&live.uri),
            deletes,
            projection: Arc::clone(&files.projection),
        })
    }

    /// Returns all data files of a listing, in the order of their URIs.
    pub(crate) async fn all(
        follower: &TableFollower,
        files: &LiveFiles,
    ) -> Result<Vec<Self>, Error> {
        let mut all = Vec::with_capacity(files.data.len());
        for live in files.data.values() {
            all.push(Self::of(follower, files, live).await?);
        }
        Ok(all)
    }

    /// Its location.
    #[must_use]
    pub fn uri(&self) -> &str {
        &self.live.uri
    }

    pub(crate) async fn is_missing(&self) -> Result<bool, Error> {
        Ok(self.stored.store.stat(&self.stored.path).await?.is_none())
    }

    /// Returns true if the file's checksum is known, and its bytes have another.
    pub(crate) async fn is_damaged(&self, checksum: Option<String>) -> Result<bool, Error> {
        Ok(match checksum {
            Some(checksum) => {
                checksum_of(&*self.stored.store, &self.stored.path).await? != checksum
            }
            None => false,
        })
    }

    /// Reads the rows that readers see, with the `wanted` columns, which it finds by their ids.
    pub fn rows<'a>(
        &'a self,
        wanted: &'a SchemaRef,
    ) -> BoxFuture<'a, Result<FileRows, DatasetError>> {
        Box::pin(async move { self.rows_without(wanted, self.deleted().await?).await })
    }

    pub(crate) async fn rows_without(
        &self,
        wanted: &SchemaRef,
        hidden: RoaringTreemap,
    ) -> Result<FileRows, DatasetError> {
        self.filtered_rows(wanted, &hidden, None).await
    }

    /// Reads the row groups that pass a filter, without the rows at the `hidden` positions of the file.
    pub(crate) async fn filtered_rows(
        &self,
        wanted: &SchemaRef,
        hidden: &RoaringTreemap,
        filter: Option<&dyn RowGroupFilter>,
    ) -> Result<FileRows, DatasetError> {
        let (batches, positions) = self.read_groups(wanted.fields(), filter).await?;
        let hidden = renumbered(hidden, &positions);

        let file = self.stored.clone();
        let wanted = Arc::clone(wanted);
        let mut start = 0;
        let run = self.run;
        let visible = batches.map(move |rows| {
            let kept = without(&rows?, &hidden, &mut start);
            kept.and_then(|rows| conform(&rows, &wanted, Matching::Identity))
                .and_then(|rows| run_column::fill(rows, run))
                .map_err(|error| file.invalid(error))
        });
        Ok(visible.boxed())
    }

    /// Reads the file's own versions of at least the `wanted` columns, including the rows that are hidden.
    pub(crate) async fn all_rows(&self, wanted: &Fields) -> Result<FileRows, DatasetError> {
        let (batches, _) = self.read_groups(wanted, None).await?;
        Ok(batches)
    }

    /// Returns the columns with the types that they have in the file.
    pub(crate) async fn own_columns(&self) -> Result<SchemaRef, DatasetError> {
        let opened = ParquetFile::open(self.stored.clone()).await?;
        let parquet = opened.footer().file_metadata().schema_descr();
        let columns = self.projection.of_file(&self.live, parquet);
        Ok(columns.map_err(|error| self.stored.invalid(error))?.stored)
    }

    /// Opens the file and returns its own columns, unless it cannot be read, or its partition may supply a `wanted` column.
    pub(crate) async fn open_if_complete(
        &self,
        wanted: &Fields,
    ) -> Option<(ParquetFile, SchemaRef)> {
        let opened = ParquetFile::open(self.stored.clone()).await.ok()?;
        let parquet = opened.footer().file_metadata().schema_descr();
        let stored = self.projection.of_file(&self.live, parquet).ok()?.stored;
        // Only an imported file leaves a column to its partition.
        let is_own = opened
            .footer()
            .file_metadata()
            .created_by()
            .is_some_and(is_own_writer);
        (is_own
            || wanted
                .iter()
                .all(|column| position_of(stored.fields(), column).is_some()))
        .then_some((opened, stored))
    }

    /// Like [`Self::all_rows`] for the row groups that pass a filter. Also returns the positions of each one's rows.
    async fn read_groups(
        &self,
        wanted: &Fields,
        filter: Option<&dyn RowGroupFilter>,
    ) -> Result<(FileRows, Vec<Range<u64>>), DatasetError> {
        let file = self.stored.clone();
        let opened = ParquetFile::open(file.clone()).await?;
        let parquet = opened.footer().file_metadata().schema_descr();
        let columns =
            (self.projection.of_file(&self.live, parquet)).map_err(|error| file.invalid(error))?;

        let groups = opened.select_groups(&columns.stored, filter).await?;
        let mut positions = Vec::new();
        let mut start = 0_u64;
        for (number, group) in opened.footer().row_groups().iter().enumerate() {
            let end = start.saturating_add(group.num_rows().unsigned_abs());
            if groups.binary_search(&number).is_ok() {
                positions.push(start..end);
            }
            start = end;
        }

        let batches = read_columns(
            opened,
            Some(Arc::clone(&columns.stored)),
            wanted,
            Some(groups),
        )?;
        let completed =
            batches.map(move |rows| columns.complete(rows?).map_err(|error| file.invalid(error)));
        Ok((completed.boxed(), positions))
    }

    /// Reads the positions of the hidden rows.
    pub(crate) async fn deleted(&self) -> Result<RoaringTreemap, DatasetError> {
        let columns = Arc::new(Schema::new(vec![
            Field::new("file_path", DataType::Utf8, false),
            Field::new("pos", DataType::Int64, false),
        ]));
        let mut positions = RoaringTreemap::new();
        for file in &self.deletes {
            let mut batches = read_columns(
                ParquetFile::open(file.clone()).await?,
                None,
                columns.fields(),
                None,
            )?;
            while let Some(rows) = batches.try_next().await? {
                let rows = conform(&rows, &columns, Matching::Identity)
                    .map_err(|error| file.invalid(error))?;
                let pairs = rows
                    .column(0)
                    .as_string::<i32>()
                    .iter()
                    .zip(rows.column(1).as_primitive::<Int64Type>().values());
                positions.extend(
                    pairs
                        .filter(|(uri, _)| *uri == Some(self.uri()))
                        .map(|(_, at)| at.cast_unsigned()),
                );
            }
        }
        Ok(positions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_hide_the_same_rows_when_row_groups_are_skipped() {
        let deleted = RoaringTreemap::from([0, 9, 10, 19, 20, 35, 40]);
        assert_eq!(
            renumbered(&deleted, &[10..20, 30..40]),
            RoaringTreemap::from([0, 9, 15])
        );
        assert_eq!(renumbered(&deleted, &[0..10, 10..41]), deleted);
        assert!(renumbered(&deleted, &[]).is_empty());
    }
}
