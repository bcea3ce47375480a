//! Adds the published runs that a table lacks, each as one snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::markers::{mark_complete_hours, read_followed, write_number};
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::data_file::{ParquetFile, StoredFile};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PublishedFile};
use loader_dataset::rewrites::RewriteDirectory;
use loader_dataset::{Error as DatasetError, failpoint};
use loader_iceberg::commit::Commit;
use loader_iceberg::manifest::DataFile;
use loader_iceberg::schema::Type;
use loader_iceberg::snapshot::SnapshotChange;
use loader_iceberg::{io::path_of, metadata::TableMetadata};

use super::column_rewrite;
use super::follower::{TableChange, TableFollower, TableState};
use super::partitions::{PartitionLayout, owner_fields, owner_values};
use super::position::Descent;
use super::rewound::RewoundRows;
use crate::error::{Error, Exit, chain, refused};
use crate::followers::Access;

/// The footers that are read at once.
const OPEN_FILES: usize = 16;
/// A snapshot's summary leaves out longer lists of offsets, because every metadata file repeats it.
const MAX_OFFSETS_BYTES: usize = 2_048;

impl TableFollower {
    /// Gives the table every published run, then marks their hours as complete.
    pub(crate) async fn catch_up(&self) -> Result<TableState, Error> {
        let state = self.apply(&mut CatchUp::default()).await?;
        let (place, run) = (&self.place, state.position.run);
        let followed = read_followed(place).await;
        // The hours of packed runs were marked long ago, even if the note of that is unreadable.
        let marked = self
            .packing
            .filter(|packing| packing.through > packing.after)
            .map_or(followed, |packing| packing.through.max(followed));
        for number in (marked.0 + 1..=run.0).map(RunNumber) {
            let manifest = read_manifest(place, number).await?;
            if let Some(rewrite) = manifest.committed_rewrite() {
                RewriteDirectory::new(place, rewrite.id).delete().await?;
            }
            if !manifest.complete_hours.is_empty()
                && !is_rewound(place, number).await?
                && !mark_complete_hours(place, &manifest).await
            {
                // The next load begins at the same run.
                return Ok(state);
            }
        }
        if followed != run {
            failpoint!("table.marked");
            write_number(place, &place.layout.followed(), run.0.cast_signed()).await;
        }
        Ok(state)
    }

    /// Reads the manifest of the last run that the table has. Fails if the dataset lacks that run.
    pub(crate) async fn last_run(&self, state: &TableState) -> Result<Option<Manifest>, Error> {
        let Some(uuid) = state.position.run_uuid else {
            return Ok(None);
        };
        match read_manifest(&self.place, state.position.run).await {
            Ok(run) if run.uuid == uuid || run.given_up => Ok(Some(run)),
            Ok(_) | Err(DatasetError::Inconsistent { .. }) => Err(refused(
                format!(
                    "the table {} has a {} that the dataset lacks",
                    self.name(),
                    state.position.run.directory()
                ),
                "restore the dataset's newest runs, give them up with `logferry prune JOB --missing`, or load into a new dataset",
            )),
            Err(error) => Err(error.into()),
        }
    }
}

#[derive(Debug, Default)]
struct CatchUp {
    /// The runs after the table's position that have been read, each with its target if it is a rewind.
    pending: BTreeMap<RunNumber, Option<RunNumber>>,
    /// True once it has changed what the user must decide on, so that only a later command can accept untraceable rows.
    has_new_findings: bool,
    /// The sequence number of the position before this change, which shows whether a commit has followed.
    first_sequence_number: Option<i64>,
}

impl CatchUp {
    /// Returns the oldest pending rewind that takes back the next run or an earlier one, or else the next run.
    async fn next_run(
        &mut self,
        follower: &TableFollower,
        position: RunNumber,
    ) -> Result<Option<Manifest>, Error> {
        let (place, mut number, mut first) = (&follower.place, position.next(), None);
        loop {
            let target = match self.pending.get(&number) {
                Some(target) => *target,
                None if !follower.has_run(number).await? => break,
                None => {
                    let run = read_manifest(place, number).await?;
                    // A rewind keeps the columns of a rewrite, so the table must not pass over one.
                    if first.is_none() && run.committed_rewrite().is_some() {
                        return Ok(Some(run));
                    }
                    run.rewind.map(|rewind| rewind.to)
                }
            };
            self.pending.insert(number, target);
            if target.is_some_and(|target| target <= position) {
                first = Some(number);
                break;
            }
            (first, number) = (first.or(Some(number)), number.next());
        }
        Ok(match first {
            Some(number) => Some(read_manifest(place, number).await?),
            None => None,
        })
    }
}

impl TableChange for CatchUp {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let sequence_number = state.position.sequence_number;
        let is_unchanged =
            *self.first_sequence_number.get_or_insert(sequence_number) == sequence_number;
        if self.pending.is_empty() {
            follower.last_run(state).await?;
        }
        if !state.has_position {
            self.has_new_findings = true;
            return follower.store_position(state).await.map(Some);
        }
        if state.position.may_have_rewound_rows() {
            let rows = RewoundRows::find_returned(follower, state).await?;
            if rows.obstacle().is_some() && state.position.has_new_doubt() {
                self.has_new_findings = true;
                return follower.record_untraceable(state).await.map(Some);
            }
            let accepts = !self.has_new_findings && follower.access == Access::Accept;
            return follower
                .repeat_rewinds(state, rows, accepts)
                .await
                .map(Some);
        }
        let Some(run) = self.next_run(follower, state.position.run).await? else {
            // Even without a new run, a snapshot brings the warning of a possible rollback, and outdates the entry in
            // the table's former catalog.
            let has_moved = is_unchanged
                && (state.last_commit.as_ref())
                    .is_some_and(|last| last.has_other_address(follower));
            return match state.descent == Descent::Unknown || has_moved {
                true => follower.empty_snapshot(state).await.map(Some),
                false => Ok(None),
            };
        };
        if let Some(rewrite) = run.committed_rewrite() {
            let switch = column_rewrite::switch(follower, state, (&run, rewrite));
            return Box::pin(switch).await.map(Some);
        }

        let (mut change, mut position) = (SnapshotChange::default(), state.position.clone());
        if let Some(rewind) = &run.rewind {
            let rows = RewoundRows::find(follower, state, &run, rewind).await?;
            let accepts = !self.has_new_findings
                && matches!(follower.access, Access::AcceptUntraceable | Access::Accept);
            change = rows
                .removal(follower, state, &mut position, accepts)
                .await?;
        } else {
            let table = state.metadata();
            let pin = run
                .table
                .as_ref()
                .filter(|pin| pin.uuid == table.table_uuid);
            let pin =
                pin.ok_or_else(|| unusable(follower, &run, "it was written for another table"))?;
            let layout = PartitionLayout::new(&run.grouping, &run.schema, &pin.field_ids);
            let of_owner = owner_fields(&pin.owner);
            let fields = of_owner.as_ref().unwrap_or(&layout.fields);
            let Some(spec) = table.spec_like(fields) else {
                let mut commit = state.commit();
                commit.add_spec(table, fields, false);
                return Ok(Some(commit));
            };
            let types = table.partition_types(spec)?;
            let files: Vec<_> = run
                .data_files()
                .map(|file| describe(follower, table, &run, (&layout, &types), file))
                .collect();
            let described = futures::stream::iter(files).buffered(OPEN_FILES);
            change.added = described
                .map_ok(|file| (spec.spec_id, file))
                .try_collect()
                .await?;
        }
        change
            .summary
            .extend(offsets(&run).map(|json| ("logferry.offsets".to_owned(), json)));
        position.advance_to(&run, state.metadata());
        follower.snapshot(state, change, position).await.map(Some)
    }
}

/// Reads a file's footer, which also proves that it exists.
async fn describe(
    follower: &TableFollower,
    table: &TableMetadata,
    run: &Manifest,
    (layout, types): (&PartitionLayout, &[Type]),
    file: &PublishedFile,
) -> Result<DataFile, Error> {
    let place = &follower.place;
    let invalid = || {
        unusable(
            follower,
            run,
            &format!("the path {} does not fit its grouping", file.path),
        )
    };
    let path = place.file(run, file).map_err(|_| invalid())?;
    // Some readers demand the location's own spelling, such as `s3a://`.
    let inside = path
        .as_str()
        .strip_prefix(&format!("{}/", path_of(&table.location)));
    let uri = inside.map_or_else(|| place.store.uri(&path), |inside| table.uri(inside));
    let stored = StoredFile::new(Arc::clone(&place.store), path, file.bytes);
    let opened = match ParquetFile::open(stored).await {
        Err(DatasetError::Store(loader_store::Error::NotFound { .. })) => {
            return Err(unusable(follower, run, &format!("{uri} is missing")));
        }
        Err(error @ DatasetError::Inconsistent { .. }) => {
            return Err(unusable(follower, run, &chain(&error)));
        }
        opened => opened?,
    };
    let mut described = DataFile::of_parquet(
        uri,
        file.bytes,
        Vec::new(),
        opened.footer(),
        &follower.time_paths,
    );
    let partition = match run
        .table
        .as_ref()
        .filter(|pin| pin.owner.partitioning.is_some())
    {
        Some(pin) => owner_values(&pin.owner, (file, opened), types).await?,
        None => layout.values(file),
    };
    described.partition = partition.ok_or_else(invalid)?;
    Ok(described)
}

fn unusable(follower: &TableFollower, run: &Manifest, cause: &str) -> Error {
    Error::Table {
        exit: Exit::Failed,
        problem: format!(
            "the table {} cannot take {}: {cause}",
            follower.name(),
            run.number.directory()
        ),
        remedy: format!(
            "restore the run, or load its records again after `logferry rewind JOB --to {}`",
            run.number.0 - 1
        ),
    }
}

/// Returns the next offset of each partition of the run's cluster, as JSON.
fn offsets(run: &Manifest) -> Option<String> {
    let own = run
        .partitions
        .iter()
        .filter(|state| state.key.cluster_id == run.cluster_id);
    let ends: BTreeMap<_, _> = own
        .map(|state| (state.key.to_string(), state.end))
        .collect();
    serde_json::to_string(&ends)
        .ok()
        .filter(|json| json.len() <= MAX_OFFSETS_BYTES)
}
