//! One file of rows, which a run or an Iceberg table owns.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use loader_dataset::data_file::{FileRows, StoredFile};
use loader_dataset::history::OffsetSpan;
use loader_dataset::layout::{PRUNED, REWOUND, RunNumber};
use loader_dataset::manifest::FileFormat;
use loader_dataset::removals::Removals;
use loader_dataset::{DatasetLocation, Error as DatasetError};
use loader_pipeline::dataset::TableFile;
use loader_pipeline::error::{Error as LoadError, Exit};
use loader_rows::conform::position_by_name;

use super::keys::KeySource;
use super::parquet_file;
use super::pruning::Pruner;
use crate::error::{Error, Retry};

#[derive(Debug, Clone)]
pub(super) struct DataFile {
    pub(super) owner: FileOwner,
    /// The path below the dataset, with the values of its keys. For a table's file it has only those.
    pub(super) path: String,
    /// The columns that it can give.
    pub(super) schema: SchemaRef,
    pub(super) rows: u64,
    /// False if its rest column is known to be null.
    pub(super) has_leftovers: bool,
    pub(super) coordinates: Option<Coordinates>,
    /// Bounds of the first source of event times, in milliseconds. Null and unknown times may lie outside.
    pub(super) event_time_ms: Option<(i64, i64)>,
    /// True if that source is null or unknown in some rows of the run.
    pub(super) has_unknown_times: bool,
}

#[derive(Debug, Clone)]
pub(super) enum FileOwner {
    Run {
        number: RunNumber,
        format: FileFormat,
        bytes: u64,
        /// True if an erasure may have replaced it.
        may_be_replaced: bool,
    },
    Table {
        file: Box<TableFile>,
        /// Set if it has another partitioning than the job, so that only its rows give the keys.
        key_sources: Option<Arc<[KeySource]>>,
    },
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
        match &self.owner {
            FileOwner::Table { key_sources, .. } => key_sources.as_deref().unwrap_or_default(),
            FileOwner::Run { .. } => &[],
        }
    }

    /// Returns the file's own versions of the `wanted` columns.
    pub(super) async fn open(
        &self,
        place: &DatasetLocation,
        wanted: &SchemaRef,
        pruner: &Pruner,
    ) -> Result<FileRows, DatasetError> {
        let (format, mut bytes, may_be_replaced) = match &self.owner {
            FileOwner::Run {
                format,
                bytes,
                may_be_replaced,
                ..
            } => (*format, *bytes, *may_be_replaced),
            FileOwner::Table { file, .. } => {
                let own = self.schema.fields();
                let found = wanted
                    .fields()
                    .iter()
                    .filter_map(|field| own.get(position_by_name(own, field.name())?).cloned());
                let sources = self
                    .key_sources()
                    .iter()
                    .map(|source| Arc::clone(&source.column));
                let found =
                    found.chain(sources.filter(|column| wanted.index_of(column.name()).is_ok()));
                return file
                    .rows(&Arc::new(Schema::new(found.collect::<Vec<_>>())))
                    .await;
            }
        };
        let root = place.layout.root();
        let path = root
            .try_join(&self.path)
            .map_err(|error| DatasetError::Inconsistent {
                path: root.clone(),
                problem: error.to_string(),
            })?;
        if may_be_replaced && let Some(entry) = place.store.stat(&path).await? {
            bytes = entry.len;
        }
        let file = StoredFile::new(Arc::clone(&place.store), path, bytes);
        match format {
            FileFormat::Parquet => {
                parquet_file::open(
                    file,
                    (&self.schema, (!may_be_replaced).then_some(self.rows)),
                    wanted,
                    pruner,
                )
                .await
            }
            _ => file.rows(format, Arc::clone(&self.schema), None).await,
        }
    }

    /// Returns the error for a file that does not hold what its manifest says.
    pub(super) fn unreadable(
        &self,
        place: &DatasetLocation,
        cause: impl std::error::Error + Send + Sync + 'static,
    ) -> Error {
        let uri = match &self.owner {
            FileOwner::Run { .. } => {
                format!("{}/{}", place.uri(), self.path)
            }
            FileOwner::Table { file, .. } => file.uri().to_owned(),
        };
        Error::new(
            Exit::Failed,
            format!("cannot read {uri}"),
            "`logferry verify` lists the damage to the dataset",
        )
        .caused_by(cause)
    }

    /// Explains a failed read. `removals` are those that the statement has seen.
    pub(super) async fn read_failed(
        &self,
        place: &DatasetLocation,
        removals: &Removals,
        error: DatasetError,
    ) -> Error {
        let is_missing = matches!(
            error,
            DatasetError::Store(loader_store::Error::NotFound { .. })
        );
        let change = match &self.owner {
            FileOwner::Run { number, .. } => change_of_run(place, *number, removals).await,
            FileOwner::Table { file, .. } => is_missing.then(|| {
                format!(
                    "{} is missing, as it is if its snapshot expired",
                    file.uri()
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
            (None, error) => self.unreadable(place, error),
        }
    }
}

/// A prune, a rewind and an erasure each leave their record before they touch a file.
async fn change_of_run(
    place: &DatasetLocation,
    number: RunNumber,
    seen: &Removals,
) -> Option<String> {
    let run = place.layout.run(number);
    for marker in [PRUNED, REWOUND] {
        if let Ok(Some(_)) = place.store.stat(&run.join(marker)).await {
            return Some(format!("{} was pruned or rewound", place.store.uri(&run)));
        }
    }
    let has_changed = Removals::read(place).await.is_ok_and(|now| now != *seen);
    has_changed.then(|| format!("rows were pruned or erased from {}", place.uri()))
}
