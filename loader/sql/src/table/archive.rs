//! The published files of a dataset, as its manifests list them. No directory of a run is listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::StringArray;
use datafusion::arrow::datatypes::{DataType, Field, SchemaRef, TimeUnit as Resolution};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::history::{OffsetSpan, RunContents, Runs};
use loader_dataset::layout::{PRUNED, REWOUND, RunNumber};
use loader_dataset::manifest::{FileFormat, FileKind, Manifest, OffsetCounts};
use loader_dataset::plan::Plan;
use loader_pipeline::error::{Error as LoadError, Exit};
use loader_rows::columns::{OFFSET, PARTITION, TIMESTAMP, TOPIC, TableSchema};
use loader_rows::partitioner::{EventTimeSource, Grouping, TimeUnit};
use loader_store::StorePath;

use super::keys::{self, DirectoryKeys};
use super::pruning::{Bounds, Pruner};
use crate::error::{Error, Retry};
use crate::observer::Omissions;

/// The least and the greatest number that stands for "no time", and lets the next source supply the event time.
const UNKNOWN_TIMES: (i64, i64) = (-1, 0);

/// Returns the bounds to assume for a file's column of event times.
type TimeBounds = fn(&DataFile, Ticks) -> Option<(i64, i64)>;

/// The runs of a dataset that readers see.
#[derive(Debug)]
pub(crate) struct Archive {
    pub(super) place: DatasetLocation,
    /// The newest run, which may be a rewind; `None` before the first load.
    pub(crate) newest: Option<Manifest>,
    /// Oldest run first.
    files: Vec<DataFile>,
    /// The columns of the runs that have files, newest first and without repetitions.
    schemas: Vec<SchemaRef>,
}

/// One file of rows.
#[derive(Debug, Clone)]
pub(super) struct DataFile {
    run: RunNumber,
    /// The path below the dataset.
    pub(super) path: String,
    pub(super) format: FileFormat,
    pub(super) schema: SchemaRef,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    coordinates: Option<Coordinates>,
    /// Bounds of the first source of event times, in milliseconds. Null and [`UNKNOWN_TIMES`] may lie outside.
    event_time_ms: Option<(i64, i64)>,
    /// True if that source is null or unknown in some rows of the run.
    has_unknown_times: bool,
}

/// The least and the greatest value of each coordinate in a file.
#[derive(Debug, Clone)]
struct Coordinates {
    topic: (Arc<str>, Arc<str>),
    partition: (i32, i32),
    offset: (i64, i64),
}

impl Coordinates {
    /// `topics` holds the names so far, which all files share.
    fn of(spans: &[OffsetSpan<'_>], topics: &mut BTreeSet<Arc<str>>) -> Option<Self> {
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

impl Archive {
    /// Reads the manifests, and counts the records that they have no rows for.
    pub(crate) async fn open(
        table: &str,
        place: DatasetLocation,
        omissions: &Omissions,
    ) -> Result<Self, Error> {
        let mut archive = Self {
            place: place.clone(),
            newest: None,
            files: Vec::new(),
            schemas: Vec::new(),
        };
        if Dataset::read(&place).await?.is_none() {
            return Ok(archive);
        }
        let runs = Runs::of(&place).await?;
        let (pruned, missing) = (runs.pruned() as u64, runs.missing());
        let (mut newest, mut counts, mut gaps) = (None, OffsetCounts::default(), 0);
        let mut columns: Option<(TableSchema, SchemaRef)> = None;
        let mut topics = BTreeSet::new();
        runs.visit_published(|run| {
            newest.get_or_insert(run.number);
            counts.add(&run.counts);
            gaps += run.accepted_gaps as u64;
            if run.counts.rows == 0 {
                return;
            }
            columns.take_if(|(known, _)| known != run.schema);
            let (_, schema) = columns.get_or_insert_with(|| {
                let schema = run.schema.to_arrow();
                archive.schemas.push(Arc::clone(&schema));
                (run.schema.clone(), schema)
            });
            archive
                .files
                .extend(data_files(&run, schema, &mut topics).rev());
        })
        .await?;
        archive.files.reverse();
        if let Some(newest) = newest {
            archive.newest = Some(read_manifest(&place, newest).await?);
        }
        let history = || "`logferry history` lists the runs".to_owned();
        let rejected = || "the files in `run=*/_rejected` have them with their reasons".to_owned();
        omissions.add(table, "pruned runs, whose rows are gone", pruned, history);
        let verify = || "`logferry verify` names them; restore them from a backup".to_owned();
        omissions.add(
            table,
            "runs that are missing, with their rows",
            missing,
            verify,
        );
        omissions.add(
            table,
            "records that loads rejected",
            counts.rejected,
            rejected,
        );
        omissions.add(table, "offsets that loads skipped", counts.skipped, history);
        omissions.add(table, "gaps that loads accepted", gaps, history);
        Ok(archive)
    }

    /// Returns the columns of each run, newest first.
    pub(super) fn schemas(&self) -> impl Iterator<Item = SchemaRef> {
        let newest = self.newest.iter().filter(|run| run.pins());
        newest
            .map(|run| run.schema.to_arrow())
            .chain(self.schemas.iter().cloned())
    }

    /// Returns the keys of the dataset, whose next run has the plan `next`.
    pub(super) fn keys(&self, next: Option<&Plan>) -> DirectoryKeys {
        match (next, &self.newest) {
            (Some(plan), _) => DirectoryKeys::new(&plan.grouping, &plan.schema),
            (None, Some(run)) => DirectoryKeys::new(&run.grouping, &run.schema),
            (None, None) => DirectoryKeys::default(),
        }
    }

    /// Returns the files that may hold matching rows.
    pub(super) fn matching_files(&self, pruner: &Pruner) -> Vec<Arc<DataFile>> {
        let (files, keys) = (&self.files, self.keys(None));
        let time_column = |field: &Field| ticks_of(field, &self.newest.as_ref()?.grouping);
        let may_match = |times: TimeBounds| {
            pruner.may_match(files.len(), |field| match time_column(field) {
                Some(ticks) => Some(Bounds::of_numbers(
                    files.iter().map(|file| times(file, ticks)),
                )),
                None if keys.contains(field.name()) => {
                    let paths = files.iter().map(|file| file.path.as_str());
                    keys::values(field, paths).ok().map(Bounds::constant)
                }
                None if self.newest.as_ref()?.schema.coordinates => coordinate_bounds(field, files),
                None => None,
            })
        };
        let by_known = may_match(|file, ticks| ticks.covering(file.event_time_ms?));
        let by_unknown = match files.iter().any(|file| file.has_unknown_times) {
            true => may_match(|_, _| Some(UNKNOWN_TIMES)),
            false => vec![false; files.len()],
        };
        let verdicts = files.iter().zip(by_known.into_iter().zip(by_unknown));
        verdicts
            .filter(|(file, (known, unknown))| *known || (*unknown && file.has_unknown_times))
            .map(|(file, _)| Arc::new(file.clone()))
            .collect()
    }

    pub(super) fn path(&self, file: &DataFile) -> Result<StorePath, Error> {
        let path = self.place.layout.root().try_join(&file.path);
        path.map_err(|error| self.unreadable(file, error))
    }

    /// Returns the error for a file that does not hold what its manifest says.
    pub(super) fn unreadable(
        &self,
        file: &DataFile,
        cause: impl std::error::Error + Send + Sync + 'static,
    ) -> Error {
        let dataset = self.place.store.uri(self.place.layout.root());
        let problem = format!("cannot read {dataset}/{}", file.path);
        Error::new(
            Exit::Failed,
            problem,
            "`logferry verify` lists the damage to the dataset",
        )
        .caused_by(cause)
    }

    /// Explains a failed read. A prune or a rewind marks a run before it deletes a file.
    pub(super) async fn read_failed(&self, file: &DataFile, error: loader_store::Error) -> Error {
        let run = self.place.layout.run(file.run);
        for marker in [PRUNED, REWOUND] {
            if let Ok(Some(_)) = self.place.store.stat(&run.join(marker)).await {
                let problem = format!(
                    "{} was pruned or rewound while the statement ran",
                    self.place.store.uri(&run)
                );
                let remedy = "discard the rows so far, and run the statement again";
                return Error::new(Exit::Fenced, problem, remedy).with_retry(Retry::Reopen);
            }
        }
        match error {
            loader_store::Error::NotFound { .. } => self.unreadable(file, error),
            other => LoadError::from(other).into(),
        }
    }
}

fn data_files(
    run: &RunContents<'_>,
    schema: &SchemaRef,
    topics: &mut BTreeSet<Arc<str>>,
) -> impl DoubleEndedIterator<Item = DataFile> {
    let has_unknown_times = run.event_time_from.first() != Some(&run.counts.rows);
    // Without a time in the path, a load also passes over times outside the grouping's window.
    let is_bounded = !has_unknown_times || run.grouping.keys.iter().any(|key| key.time.is_some());
    let directory = run.number.directory();
    let files = run.files.iter().filter(|file| file.kind == FileKind::Data);
    files.map(move |file| DataFile {
        run: run.number,
        path: [&directory, "/", &file.path].concat(),
        format: run.file_format,
        schema: Arc::clone(schema),
        rows: file.rows,
        bytes: file.bytes,
        coordinates: Coordinates::of(&file.ranges, topics),
        event_time_ms: file
            .min_event_time_ms
            .zip(file.max_event_time_ms)
            .filter(|_| is_bounded),
        has_unknown_times,
    })
}

/// The unit of a column of event times.
#[derive(Debug, Clone, Copy)]
struct Ticks {
    per_second: i128,
}

impl Ticks {
    /// Returns the least and the greatest value whose time, rounded down, is within these milliseconds.
    fn covering(self, (min_ms, max_ms): (i64, i64)) -> Option<(i64, i64)> {
        let least = (i128::from(min_ms) * self.per_second).div_euclid(1_000);
        let greatest = ((i128::from(max_ms) + 1) * self.per_second - 1).div_euclid(1_000);
        least.try_into().ok().zip(greatest.try_into().ok())
    }
}

/// Returns the unit of `field` if it is the first source of event times, and its values are in the order of theirs.
fn ticks_of(field: &Field, grouping: &Grouping) -> Option<Ticks> {
    let (column, unit) = match grouping.event_time.first()? {
        EventTimeSource::RecordTimestamp => (TIMESTAMP, None),
        EventTimeSource::Column { column, unit } => (column.as_str(), Some(*unit)),
    };
    let per_second = match (field.data_type(), unit) {
        (DataType::Int64, Some(TimeUnit::Seconds)) => 1,
        (DataType::Int64, Some(TimeUnit::Milliseconds))
        | (DataType::Timestamp(Resolution::Millisecond, Some(_)), _) => 1_000,
        (DataType::Int64, Some(TimeUnit::Microseconds))
        | (DataType::Timestamp(Resolution::Microsecond, Some(_)), _) => 1_000_000,
        (DataType::Int64, Some(TimeUnit::Nanoseconds))
        | (DataType::Timestamp(Resolution::Nanosecond, Some(_)), _) => 1_000_000_000,
        _ => return None,
    };
    (field.name() == column).then_some(Ticks { per_second })
}

fn coordinate_bounds(field: &Field, files: &[DataFile]) -> Option<Bounds> {
    let coordinates = files.iter().map(|file| file.coordinates.as_ref());
    Some(match field.name().as_str() {
        TOPIC => {
            let min: StringArray = coordinates.clone().map(|of| Some(&*of?.topic.0)).collect();
            let max: StringArray = coordinates.map(|of| Some(&*of?.topic.1)).collect();
            Bounds::new(Arc::new(min), Arc::new(max))
        }
        PARTITION => Bounds::of_numbers(coordinates.map(|of| {
            let (min, max) = of?.partition;
            Some((min.into(), max.into()))
        })),
        OFFSET => Bounds::of_numbers(coordinates.map(|of| Some(of?.offset))),
        _ => return None,
    })
}
