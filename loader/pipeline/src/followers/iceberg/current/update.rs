//! Finds the stored rows that changes replace, and writes their deletes and the new rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::{Int64Array, RecordBatch, StringArray};
use arrow_schema::Fields;
use futures::TryStreamExt;
use loader_dataset::data_file::{FileOutput, FileRows};
use loader_iceberg::deletes;
use loader_iceberg::listing::LiveFiles;
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::current::{
    ChangeColumns, Changes, Contradictions, DoubtCounter, EventOrigin, IncompleteRow,
    KeylessDeletes, RowDoubt,
};
use roaring::RoaringTreemap;
use uuid::Uuid;

use super::arrow_failed;
use super::inspect::read_failed;
use crate::error::{Error, refused};
use crate::followers::iceberg::TableFile;
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::followers::iceberg::rewrite::Rewriter;

/// The positions in one batch of a delete file.
const BATCH_POSITIONS: usize = 8_192;

/// A data file, and the positions of its outdated rows.
struct StoredRows {
    file: TableFile,
    hidden: RoaringTreemap,
    has_changed: bool,
}

pub(super) struct TableUpdate<'a> {
    live: &'a LiveFiles,
    columns: &'a ChangeColumns,
    stored: Vec<StoredRows>,
    output: NewFiles<'a>,
}

/// Writes rows into files of about `iceberg.file_bytes`.
struct NewFiles<'a> {
    writer: Rewriter<'a>,
    open: Option<FileOutput>,
    max_bytes: u64,
    spec_id: i32,
    change: SnapshotChange,
}

impl<'a> TableUpdate<'a> {
    pub(super) async fn new(
        follower: &'a TableFollower,
        state: &TableState,
        (live, columns): (&'a LiveFiles, &'a ChangeColumns),
        writer: Uuid,
    ) -> Result<Self, Error> {
        let spec = state.metadata().spec_like(&[]).ok_or_else(|| {
            refused(
                format!("the table {} was partitioned", follower.name()),
                "drop it; the next load builds it again",
            )
        })?;
        let mut stored = Vec::new();
        for file in live.data.values() {
            let file = TableFile::of(follower, live, file).await?;
            stored.push(StoredRows {
                hidden: file.deleted().await.map_err(read_failed)?,
                file,
                has_changed: false,
            });
        }
        // The same commit gives the table these columns.
        let mut writer = Rewriter::new(follower, state, writer)?;
        writer.schema = Arc::clone(&columns.all);
        let output = NewFiles {
            writer,
            open: None,
            max_bytes: follower.config.file_bytes.0,
            spec_id: spec.spec_id,
            change: SnapshotChange::default(),
        };
        Ok(Self {
            live,
            columns,
            stored,
            output,
        })
    }

    pub(super) async fn delete(&mut self, deletes: &KeylessDeletes) -> Result<(), Error> {
        for stored in &mut self.stored {
            let (mut batches, mut positions) = (
                stored
                    .file
                    .all_rows(self.columns.headers.fields())
                    .await
                    .map_err(read_failed)?,
                0..u64::MAX,
            );
            while let Some(rows) = batches.try_next().await.map_err(read_failed)? {
                let headers = self.columns.headers_of(&rows).map_err(arrow_failed)?;
                for (row, position) in (0..rows.num_rows()).zip(&mut positions) {
                    stored.has_changed |= deletes.remove(&headers, row, EventOrigin::default())
                        && stored.hidden.insert(position);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn apply(
        &mut self,
        changes: &mut Changes<'_>,
        doubts: &mut DoubtCounter<'_>,
        contradictions: &mut Contradictions,
    ) -> Result<(), Error> {
        for stored in &mut self.stored {
            let replaced = stored.hide_replaced(self.columns, changes).await?;

            let mut judged = replaced.clone();
            judged.retain(|(_, key)| changes.histories.add_stored_row(*key, contradictions));
            let mut reader =
                ReplacedRows::new(&stored.file, self.columns.headers.fields(), &judged).await?;
            while let Some((rows, here)) = reader.next().await? {
                let headers = self.columns.headers_of(&rows).map_err(arrow_failed)?;
                for (row, key) in here {
                    changes.histories.add_stored_event(key, &headers, row);
                }
            }

            let inherited =
                changes.inherited_columns(&Vec::from_iter(replaced.iter().map(|(_, key)| *key)));
            if inherited.is_empty() {
                continue;
            }
            let mut reader = ReplacedRows::new(&stored.file, &inherited, &replaced).await?;
            while let Some((rows, here)) = reader.next().await? {
                let rows = changes.inherit(&rows, &here).map_err(arrow_failed)?;
                self.output.write(&rows, doubts).await?;
            }
        }
        changes.histories.judge(contradictions);

        while let Some(rows) = changes.next_rows().map_err(arrow_failed)? {
            self.output.write(&rows, doubts).await?;
        }
        Ok(())
    }

    /// Removes the rows from `listed` that this update has replaced or deleted. Returns their number of missing values.
    pub(super) async fn forget_replaced(
        &mut self,
        listed: &mut Vec<IncompleteRow>,
    ) -> Result<u64, Error> {
        if listed.is_empty() || self.stored.iter().all(|stored| !stored.has_changed) {
            return Ok(0);
        }

        let mut gone: BTreeMap<_, _> = listed.iter().map(|row| (row.event, row.values)).collect();
        for stored in &self.stored {
            let fields = self.columns.headers.fields();
            let mut batches = stored.file.all_rows(fields).await.map_err(read_failed)?;
            let mut positions = 0..u64::MAX;
            while let Some(rows) = batches.try_next().await.map_err(read_failed)? {
                let headers = self.columns.headers_of(&rows).map_err(arrow_failed)?;
                for (row, position) in (0..rows.num_rows()).zip(&mut positions) {
                    if let Some(event) = headers
                        .coordinates(row)
                        .filter(|_| !stored.hidden.contains(position))
                    {
                        gone.remove(&event);
                    }
                }
            }
        }

        listed.retain(|row| !gone.contains_key(&row.event));
        Ok(gone.values().sum())
    }

    /// Counts the doubts of the stored rows that stay, which had the `earlier` ones.
    pub(super) async fn count_kept_rows(
        &mut self,
        earlier: &[(RowDoubt, u64)],
        doubts: &mut DoubtCounter<'_>,
    ) -> Result<(), Error> {
        let wanted = doubts.needed_columns(earlier);
        for stored in self
            .stored
            .iter()
            .filter(|stored| stored.hidden.len() < stored.file.live.rows)
        {
            let mut batches = stored
                .file
                .filtered_rows(&wanted, &stored.hidden, None)
                .await
                .map_err(read_failed)?;
            while let Some(rows) = batches.try_next().await.map_err(read_failed)? {
                doubts.add(&rows).map_err(arrow_failed)?;
            }
        }
        Ok(())
    }

    /// Replaces the delete file of each data file that has lost rows.
    pub(super) async fn finish(mut self) -> Result<SnapshotChange, Error> {
        self.output.close().await?;
        let NewFiles {
            mut writer,
            mut change,
            ..
        } = self.output;
        writer.schema = deletes::schema();
        for StoredRows { file, hidden, .. } in
            self.stored.into_iter().filter(|stored| stored.has_changed)
        {
            change
                .removed
                .extend_from_slice(self.live.own_deletes(&file.live));
            if hidden.len() == file.live.rows {
                change.removed.push(file.live);
                continue;
            }
            let (mut output, mut positions) = (writer.create().await?, hidden.iter());
            while let batch = Vec::from_iter(
                positions
                    .by_ref()
                    .take(BATCH_POSITIONS)
                    .map(u64::cast_signed),
            ) && !batch.is_empty()
            {
                let paths = Arc::new(StringArray::new_repeated(file.uri(), batch.len()));
                output
                    .write(
                        &RecordBatch::try_new(
                            deletes::schema(),
                            vec![paths, Arc::new(Int64Array::from(batch))],
                        )
                        .map_err(arrow_failed)?,
                    )
                    .await?;
            }
            let (spec_id, written) = writer.close(output, &file.live, hidden.len(), None).await?;
            change
                .added
                .push((spec_id, written.deleting_from(file.uri())));
        }
        Ok(change)
    }
}

impl StoredRows {
    /// Returns the position and the key of each row that it hides.
    async fn hide_replaced(
        &mut self,
        columns: &ChangeColumns,
        changes: &Changes<'_>,
    ) -> Result<Vec<(usize, usize)>, Error> {
        let (mut batches, mut replaced, mut start) = (
            self.file
                .all_rows(columns.key.fields())
                .await
                .map_err(read_failed)?,
            Vec::new(),
            0,
        );
        while let Some(rows) = batches.try_next().await.map_err(read_failed)? {
            let found = changes
                .replaced_in(&rows)
                .map_err(arrow_failed)?
                .into_iter()
                .map(|(row, key)| (start + row, key));
            replaced.extend(found.filter(|(position, _)| self.hidden.insert(*position as u64)));
            start += rows.num_rows();
        }
        self.has_changed |= !replaced.is_empty();
        Ok(replaced)
    }
}

/// Reads the batches of a file that have some replaced rows.
struct ReplacedRows<'a> {
    /// `None` if no row is wanted.
    batches: Option<FileRows>,
    /// The position and the key of each row from `start` on.
    left: &'a [(usize, usize)],
    start: usize,
}

impl<'a> ReplacedRows<'a> {
    async fn new(
        file: &TableFile,
        fields: &Fields,
        replaced: &'a [(usize, usize)],
    ) -> Result<Self, Error> {
        let batches = match replaced {
            [] => None,
            _ => Some(file.all_rows(fields).await.map_err(read_failed)?),
        };
        Ok(Self {
            batches,
            left: replaced,
            start: 0,
        })
    }

    /// Returns a batch, with the row in it and the key of each of its replaced rows.
    async fn next(&mut self) -> Result<Option<(RecordBatch, Vec<(usize, usize)>)>, Error> {
        while let Some(batches) = self.batches.as_mut().filter(|_| !self.left.is_empty())
            && let Some(rows) = batches.try_next().await.map_err(read_failed)?
        {
            let (start, end) = (self.start, self.start + rows.num_rows());
            let (here, later) = self
                .left
                .split_at(self.left.partition_point(|(position, _)| *position < end));
            (self.left, self.start) = (later, end);
            if !here.is_empty() {
                let here = here.iter().map(|(position, key)| (position - start, *key));
                return Ok(Some((rows, here.collect())));
            }
        }
        Ok(None)
    }
}

impl NewFiles<'_> {
    async fn write(
        &mut self,
        rows: &RecordBatch,
        doubts: &mut DoubtCounter<'_>,
    ) -> Result<(), Error> {
        doubts.add(rows).map_err(arrow_failed)?;
        let output = match &mut self.open {
            Some(output) => output,
            none => none.insert(self.writer.create().await?),
        };
        output.write(rows).await?;
        if output.written_bytes() >= self.max_bytes {
            self.close().await?;
        }
        Ok(())
    }

    async fn close(&mut self) -> Result<(), Error> {
        if let Some(output) = self.open.take() {
            self.change
                .added
                .push((self.spec_id, self.writer.close_unpartitioned(output).await?));
        }
        Ok(())
    }
}
