//! One file of a dataset, which is read in the same way whether a run or a table owns it.
//!
//! SQL, `restore`, `convert` and `retry` read through it. `verify` and the commands that rewrite files do not.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::{Field, SchemaRef};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use loader_dataset::data_file::{
    FileRows, ParquetFile, RowGroupFilter, StoredFile, bounds_as, checksum_of,
};
use loader_dataset::history::{FileContents, RunContents};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileFormat, Manifest, PublishedFile};
use loader_dataset::removals::Removals;
use loader_dataset::{DatasetLocation, Error as DatasetError};
use loader_rows::conform::{Matching, conform, field_id};

use crate::error::{Error, refused};
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::followers::iceberg::{TableFile, read_columns};

/// A file of rows or of rejected records.
#[derive(Debug, Clone)]
pub struct DatasetFile(Owner);

#[derive(Debug, Clone)]
enum Owner {
    Run(RunFile),
    Table(TableFile),
}

#[derive(Debug, Clone)]
struct RunFile {
    stored: StoredFile,
    run: RunNumber,
    format: FileFormat,
    /// The columns that it was written with.
    schema: SchemaRef,
    rows: u64,
    event_time_ms: Option<(i64, i64)>,
    version: FileVersion,
}

/// The version of a run's file. An erasure may replace the file under the same path.
#[derive(Debug, Clone)]
enum FileVersion {
    /// The description is that of the stored version, which has this checksum.
    Identified(String),
    /// No erasure has touched the file.
    AsPublished,
    /// The length and the rows may be outdated.
    PossiblyReplaced,
}

impl From<TableFile> for DatasetFile {
    fn from(file: TableFile) -> Self {
        Self(Owner::Table(file))
    }
}

impl DatasetFile {
    /// Names a run's file by the version that is stored. `schema` is the run's for its kind, which files can share.
    pub(crate) fn of_run(
        place: &DatasetLocation,
        run: &Manifest,
        version: &PublishedFile,
        schema: &SchemaRef,
    ) -> Result<Self, Error> {
        Ok(Self(Owner::Run(RunFile {
            stored: StoredFile::new(
                Arc::clone(&place.store),
                place.file(run, version)?,
                version.bytes,
            ),
            run: run.number,
            format: run.format_of(version.kind),
            schema: Arc::clone(schema),
            rows: version.rows,
            event_time_ms: version.min_event_time_ms.zip(version.max_event_time_ms),
            version: FileVersion::Identified(version.checksum.clone()),
        })))
    }

    /// Names a plain dataset's data file from the cheap listing, without asking the store.
    pub fn of_listing(
        place: &DatasetLocation,
        run: &RunContents<'_>,
        file: &FileContents<'_>,
        schema: &SchemaRef,
        removals: &Removals,
    ) -> Result<Self, Error> {
        let directory = place.layout.run(run.number);
        let path = directory
            .try_join(&file.path)
            .map_err(|error| Error::Inconsistent {
                path: directory,
                problem: error.to_string(),
            })?;
        let version = if removals.versions(run.number, &file.path).is_empty() {
            FileVersion::AsPublished
        } else {
            FileVersion::PossiblyReplaced
        };
        Ok(Self(Owner::Run(RunFile {
            stored: StoredFile::new(Arc::clone(&place.store), path, file.bytes),
            run: run.number,
            format: run.file_format,
            schema: Arc::clone(schema),
            rows: file.rows,
            event_time_ms: file.min_event_time_ms.zip(file.max_event_time_ms),
            version,
        })))
    }

    /// Lists a table for a copy. It refuses with this advice if the table lacks the `newest` run, whose rows the copy would miss.
    pub(crate) async fn all_of_table(
        table: &TableFollower,
        newest: RunNumber,
        advice: &str,
    ) -> Result<(TableState, Vec<Self>), Error> {
        let (state, live) = table.open_listed().await?;
        if state.position.run < newest {
            return Err(refused(
                format!("the table {} lacks {}", table.name(), newest.directory()),
                advice,
            ));
        }
        let files = TableFile::all(table, &live).await?;
        Ok((state, files.into_iter().map(Self::from).collect()))
    }

    /// Returns true if a table owns the file. It may then hold the rows of several runs.
    pub const fn is_of_table(&self) -> bool {
        matches!(self.0, Owner::Table(_))
    }

    pub(crate) const fn stored(&self) -> &StoredFile {
        match &self.0 {
            Owner::Run(file) => &file.stored,
            Owner::Table(file) => &file.stored,
        }
    }

    pub fn uri(&self) -> String {
        self.stored().store.uri(&self.stored().path)
    }

    /// The run that wrote it; `None` if its table has rewritten it.
    pub const fn run(&self) -> Option<RunNumber> {
        match &self.0 {
            Owner::Run(file) => Some(file.run),
            Owner::Table(file) => file.run,
        }
    }

    /// Its rows as they are listed, including the deleted ones.
    pub fn listed_rows(&self) -> u64 {
        match &self.0 {
            Owner::Run(file) => file.rows,
            Owner::Table(file) => file.live.rows,
        }
    }

    /// Counts the rows that no delete file hides.
    pub(crate) async fn live_rows(&self) -> Result<u64, Error> {
        let deleted = match &self.0 {
            Owner::Run(_) => 0,
            Owner::Table(file) => file.deleted().await?.len(),
        };
        Ok(self.listed_rows().saturating_sub(deleted))
    }

    /// The least and the greatest event time of its rows, in milliseconds.
    pub fn event_time_ms(&self) -> Option<(i64, i64)> {
        match &self.0 {
            Owner::Run(file) => file.event_time_ms,
            Owner::Table(file) => file.live.bounds_ms(),
        }
    }

    /// Returns a lower and an upper bound of a column, if the listing has them.
    pub fn bounds(&self, column: &Field) -> Option<ArrayRef> {
        match &self.0 {
            Owner::Run(_) => None,
            Owner::Table(file) => {
                bounds_as(file.live.bounds_of(field_id(column)?)?, column.data_type())
            }
        }
    }

    /// Checks the file before it is copied, because a copy with a new checksum would cover up damage.
    pub(crate) async fn require_intact(
        &self,
        place: &DatasetLocation,
        checksums: &mut ChecksumCheck,
    ) -> Result<(), Error> {
        match &self.0 {
            Owner::Run(file) => file.require_intact().await,
            Owner::Table(file) => checksums.require_intact(place, file).await,
        }
    }

    /// Reads the rows that readers see, with exactly the `wanted` columns, from the row groups that pass a filter. A
    /// column is found by its id, or else by its name, and is null if the file lacks it.
    pub fn read<'a>(
        &'a self,
        wanted: &'a SchemaRef,
        filter: Option<&'a dyn RowGroupFilter>,
    ) -> BoxFuture<'a, Result<FileRows, DatasetError>> {
        Box::pin(async move {
            match &self.0 {
                Owner::Run(file) => file.read(wanted, filter).await,
                Owner::Table(file) => {
                    file.filtered_rows(wanted, &file.deleted().await?, filter)
                        .await
                }
            }
        })
    }
}

impl RunFile {
    async fn require_intact(&self) -> Result<(), Error> {
        let found = checksum_of(&*self.stored.store, &self.stored.path).await?;
        if matches!(&self.version, FileVersion::Identified(checksum) if *checksum == found) {
            return Ok(());
        }
        Err(Error::Inconsistent {
            path: self.stored.path.clone(),
            problem: "does not have the checksum of its manifest".to_owned(),
        })
    }

    async fn read(
        &self,
        wanted: &SchemaRef,
        filter: Option<&dyn RowGroupFilter>,
    ) -> Result<FileRows, DatasetError> {
        let mut stored = self.stored.clone();
        let may_be_replaced = matches!(self.version, FileVersion::PossiblyReplaced);
        if may_be_replaced && let Some(entry) = stored.store.stat(&stored.path).await? {
            stored.bytes = entry.len;
        }

        let schema = Arc::clone(&self.schema);
        let batches = if self.format.is_parquet() {
            let opened = ParquetFile::open(stored.clone()).await?;
            let found = opened.footer().file_metadata().num_rows().unsigned_abs();
            if !may_be_replaced && found != self.rows {
                return Err(stored.invalid(format!("it has {found} rows, not {}", self.rows)));
            }
            let groups = opened.select_groups(&schema, filter).await?;
            read_columns(opened, Some(schema), wanted.fields(), Some(groups))?
        } else {
            stored.clone().rows(self.format, schema, None).await?
        };

        let wanted = Arc::clone(wanted);
        let conformed = batches.map(move |rows| {
            conform(&rows?, &wanted, Matching::Identity).map_err(|error| stored.invalid(error))
        });
        Ok(conformed.boxed())
    }
}
