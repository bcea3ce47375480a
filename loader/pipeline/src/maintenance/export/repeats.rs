//! Finds the rows of one directory that repeat an earlier event, within a fixed amount of memory.
//!
//! ```text
//! ids and time of each row ─► (identity, position) ─► sort ─► the positions after the first of each identity
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::UInt64Type;
use arrow_array::{Array as _, ArrayRef, BinaryArray, BooleanArray, RecordBatch, UInt64Array};
use arrow_schema::{ArrowError, Fields};
use arrow_select::filter::filter_record_batch;
use futures::TryStreamExt as _;
use loader_dataset::data_file::StoredFile;
use loader_dataset::exports::{Export, StoredVersion};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_rows::identity::Identity;
use loader_rows::sort::SortColumn;
use loader_store::ops;
use roaring::RoaringTreemap;

use super::altered;
use super::source::{Source, SourceColumns};
use super::writer::FILE_PREFIX;
use crate::dataset::OpenDataset;
use crate::error::{Error, internal, spill_or_encode_error};
use crate::maintenance::external_sort::ExternalSort;
use crate::partitioner::EventTimeSource;
use crate::quantity::in_bytes;

/// Lists the files that earlier steps have put into a directory. Their names lead to their records, so no other record is read.
pub(super) async fn exported_files(
    dataset: &OpenDataset,
    export: &Export<'_>,
    directory: &str,
) -> Result<Vec<Source>, Error> {
    let store = &dataset.place.store;
    let entries = ops::list_if_any(&**store, &export.locate(directory)?).await?;
    let step_of = |name: &str| {
        name.strip_prefix(FILE_PREFIX)?
            .split_once('-')?
            .0
            .parse()
            .ok()
    };
    let steps = BTreeSet::from_iter(
        entries
            .iter()
            .filter_map(|entry| step_of(entry.name()))
            .map(RunNumber),
    );

    let mut sources = Vec::new();
    for number in steps {
        // Another writer's file may have such a name too.
        if store.stat(&export.record_path(number)).await?.is_none() {
            continue;
        }

        let record = export.step(number).await?;
        for file in record
            .files
            .iter()
            .filter(|file| file.directory() == directory)
        {
            let path = export.locate(&file.path)?;
            let version = match export.identify(file).await? {
                StoredVersion::Intact(version) => version,
                StoredVersion::Missing => continue,
                StoredVersion::Altered => return Err(altered(&store.uri(&path), number)),
            };

            let stored = StoredFile::new(Arc::clone(store), path, version.bytes);
            let columns = record.columns.get(version.columns);
            sources.extend(columns.map(|columns| {
                Source::new(
                    stored,
                    version.rows,
                    SourceColumns::new(columns, version.columns),
                )
            }));
        }
    }
    Ok(sources)
}

/// Fills in the repeats of the `new` files. A row repeats one in the `earlier` files, or one that comes before it in the new ones.
pub(super) async fn find(
    dataset: &OpenDataset,
    ids: &[String],
    newest: &Manifest,
    earlier: &[Source],
    new: &mut [Source],
) -> Result<(), Error> {
    let engine = &dataset.session.job().engine;
    let spill_directory = engine.spill_directory();
    let failed = |error: ArrowError| spill_or_encode_error(&spill_directory, error.into());
    let times = Vec::from_iter(newest.grouping.event_time.iter().filter_map(
        |source| match source {
            EventTimeSource::Column { column, .. } => Some(column),
            EventTimeSource::RecordTimestamp => None,
        },
    ));

    // The rows of all files are numbered in one sequence.
    let mut sort = ExternalSort::new(
        vec![SortColumn::at(0)],
        2,
        in_bytes(engine.memory) / 2,
        spill_directory.clone(),
    );
    let mut count = 0;
    let mut starts = Vec::new();
    for source in earlier.iter().chain(&*new) {
        starts.push(count);
        let identity = Identity::new(&source.columns.schema, &newest.schema, ids, &times);
        let projection = |stored: &Fields| {
            let columns = stored.iter().enumerate();
            columns
                .filter(|(_, field)| identity.reads(field.name()))
                .map(|(position, _)| position)
                .collect()
        };

        let schema = Arc::clone(&source.columns.stored);
        let mut batches = source
            .file
            .clone()
            .rows(source.columns.format, schema, Some(&projection))
            .await?;
        while let Some(rows) = batches.try_next().await? {
            let identities = identity
                .of_rows(&rows)
                .map_err(|error| source.file.invalid(error))?;
            numbered(identities, count)
                .and_then(|rows| sort.push(&rows))
                .map_err(failed)?;
            count += rows.num_rows() as u64;
        }
    }

    let sorted = tokio::task::spawn_blocking(move || repeated_numbers(sort)).await;
    let repeats = sorted
        .map_err(|error| internal("the search for repeats has panicked", error))?
        .map_err(failed)?;

    let mut repeats = repeats.into_iter().peekable();
    for (source, start) in new.iter_mut().zip(starts.into_iter().skip(earlier.len())) {
        while let Some(number) = repeats.next_if(|number| *number < start + source.rows) {
            source.repeats.extend(number.checked_sub(start));
        }
    }
    Ok(())
}

/// Pairs the identities with the numbers of their rows, and drops the rows that have none.
fn numbered(identities: BinaryArray, first: u64) -> Result<RecordBatch, ArrowError> {
    let valid = identities
        .nulls()
        .map(|nulls| BooleanArray::new(nulls.inner().clone(), None));
    let numbers = UInt64Array::from_iter_values((first..).take(identities.len()));
    let rows = RecordBatch::try_from_iter_with_nullable([
        ("identity", Arc::new(identities) as ArrayRef, true),
        ("number", Arc::new(numbers), false),
    ])?;
    valid.map_or_else(
        || Ok(rows.clone()),
        |valid| filter_record_batch(&rows, &valid),
    )
}

/// Rows with the same identity keep their order in the sort, so the first one stays.
fn repeated_numbers(sort: ExternalSort) -> Result<RoaringTreemap, ArrowError> {
    let mut repeats = RoaringTreemap::new();
    let mut previous = Vec::new();
    sort.finish(|rows| {
        let identities = rows.column(0).as_binary::<i32>().iter().flatten();
        for (identity, number) in
            identities.zip(rows.column(1).as_primitive::<UInt64Type>().values())
        {
            match previous == identity {
                true => drop(repeats.insert(*number)),
                false => identity.clone_into(&mut previous),
            }
        }
        Ok(())
    })?;
    Ok(repeats)
}
