//! One file of rows, with what a statement knows of it before it is read.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, FieldRef, Schema, SchemaRef};
use loader_dataset::commit::latest::latest_manifest;
use loader_dataset::data_file::{FileRows, Lookup, RowGroupFilter, RowGroups};
use loader_dataset::history::OffsetSpan;
use loader_dataset::layout::{PRUNED, REWOUND, RunNumber};
use loader_dataset::removals::Removals;
use loader_dataset::{DatasetLocation, Error as DatasetError};
use loader_pipeline::dataset::DatasetFile;
use loader_pipeline::error::{Error as LoadError, Exit};
use loader_rows::conform::position_by_name;

use super::keys::KeySource;
use super::pruning::{Bounds, Pruner};
use crate::error::{Error, Retry};

#[derive(Debug, Clone)]
pub(super) struct DataFile {
    pub(super) source: DatasetFile,
    /// Set if it has another partitioning than the job, so that only its rows give the keys.
    pub(super) key_sources: Option<Arc<[KeySource]>>,
    /// The path below the dataset, with the values of its keys. For a table's file it has only those.
    pub(super) path: String,
    /// The columns that it can give.
    pub(super) schema: SchemaRef,
    /// False if its rest column is known to be null.
    pub(super) has_leftovers: bool,
    pub(super) coordinates: Option<Coordinates>,
    /// Bounds of the first source of event times, in milliseconds. Null and unknown times may lie outside.
    pub(super) event_time_ms: Option<(i64, i64)>,
    /// True if that source is null or unknown in some rows of the run.
    pub(super) has_unknown_times: bool,
}

/// The least and the greatest value of each coordinate in a file.
#[derive(Debug, Clone)]
pub(super) struct Coordinates {
    pub(super) topic: (Arc<str>, Arc<str>),
    pub(super) partition: (i32, i32),
    pub(super) offset: (i64, i64),
}

impl Coordinates {
    /// `topics` holds the names so far, which all files share.
    pub(super) fn of(spans: &[OffsetSpan<'_>], topics: &mut BTreeSet<Arc<str>>) -> Option<Self> {
        let mut shared = |name: &str| {
            topics.get(name).cloned().unwrap_or_else(|| {
                let name = Arc::from(name);
                topics.insert(Arc::clone(&name));
                name
            })
        };
        let names = spans.iter().map(|span| span.topic);
        let partitions = spans.iter().map(|span| span.partition);
        let first = spans.iter().map(|span| span.start).min()?;
        let end = spans.iter().map(|span| span.end).max()?;
        Some(Self {
            topic: (shared(names.clone().min()?), shared(names.max()?)),
            partition: (partitions.clone().min()?, partitions.max()?),
            offset: (first, end.saturating_sub(1)),
        })
    }
}

impl DataFile {
    /// The keys that its path lacks.
    pub(super) fn key_sources(&self) -> &[KeySource] {
        self.key_sources.as_deref().unwrap_or_default()
    }

    /// Returns the file's own version of a column of the statement.
    pub(super) fn own_column(&self, column: &Field) -> Option<&FieldRef> {
        let own = self.schema.fields();
        own.get(position_by_name(own, column.name())?)
    }

    /// Returns the file's own versions of the `wanted` columns, from the row groups that may match.
    pub(super) async fn open(
        &self,
        wanted: &SchemaRef,
        pruner: &Pruner,
    ) -> Result<FileRows, DatasetError> {
        let own = wanted
            .fields()
            .iter()
            .filter_map(|column| self.own_column(column));
        let keys = self.key_sources().iter().map(|source| &source.column);
        let keys = keys.filter(|key| wanted.index_of(key.name()).is_ok());
        let columns = Arc::new(Schema::new(own.chain(keys).cloned().collect::<Vec<_>>()));

        let filter = FileFilter { file: self, pruner };
        self.source.read(&columns, Some(&filter)).await
    }

    /// Returns the error for a file that does not hold what its manifest says.
    pub(super) fn unreadable(
        &self,
        cause: impl std::error::Error + Send + Sync + 'static,
    ) -> Error {
        let uri = self.source.uri();
        Error::new(
            Exit::Failed,
            format!("cannot read {uri}"),
            "`logferry verify` lists the damage to the dataset",
        )
        .caused_by(cause)
    }

    /// Explains a failed read. `seen` has the removals and the newest run that the statement has read.
    pub(super) async fn read_failed(
        &self,
        place: &DatasetLocation,
        seen: (&Removals, RunNumber),
        error: DatasetError,
    ) -> Error {
        let is_missing = matches!(
            error,
            DatasetError::Store(loader_store::Error::NotFound { .. })
        );
        let change = match self.source.run() {
            Some(run) if !self.source.is_of_table() => change_of_run(place, run, seen).await,
            _ => is_missing.then(|| {
                format!(
                    "{} is missing, as it is if its snapshot expired",
                    self.source.uri()
                )
            }),
        };
        match (change, error) {
            (Some(change), _) => {
                let remedy = "discard the rows so far, and run the statement again";
                Error::new(
                    Exit::Fenced,
                    format!("{change} while the statement ran"),
                    remedy,
                )
                .with_retry(Retry::Reopen)
            }
            (None, DatasetError::Store(error)) if !is_missing => LoadError::from(error).into(),
            (None, error) => self.unreadable(error),
        }
    }
}

/// A statement's filters on the columns of one file.
struct FileFilter<'a> {
    file: &'a DataFile,
    pruner: &'a Pruner,
}

impl RowGroupFilter for FileFilter<'_> {
    fn by_bounds(&self, groups: &RowGroups<'_>) -> Vec<bool> {
        self.pruner.may_match(groups.count(), |column| {
            let (least, greatest) = groups.bounds(self.file.own_column(column)?)?;
            Some(Bounds::new(least, greatest))
        })
    }

    fn lookups(&self) -> Vec<Lookup<'_>> {
        let equalities = self.pruner.equalities.iter();
        equalities
            .filter_map(|equality| equality.lookup(self.file.schema.fields()))
            .collect()
    }
}

/// A prune, a rewind, a rewrite and an erasure each leave their record before they touch a file.
async fn change_of_run(
    place: &DatasetLocation,
    number: RunNumber,
    (removals, newest): (&Removals, RunNumber),
) -> Option<String> {
    let run = place.layout.run(number);
    for marker in [PRUNED, REWOUND] {
        if let Ok(Some(_)) = place.store.stat(&run.join(marker)).await {
            return Some(format!("{} was pruned or rewound", place.store.uri(&run)));
        }
    }
    if let Ok(Some(now)) = latest_manifest(place).await
        && now.has_rewrite_after(newest)
    {
        return Some(format!("the files of {} were rewritten", place.uri()));
    }

    let has_changed = Removals::read(place)
        .await
        .is_ok_and(|now| now != *removals);
    has_changed.then(|| format!("rows were pruned or erased from {}", place.uri()))
}
