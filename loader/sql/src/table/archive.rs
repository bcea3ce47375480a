//! The published files of a dataset, as its manifests or its Iceberg table list them. No directory of a run is listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{StringArray, new_null_array};
use datafusion::arrow::compute::interleave;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit as Resolution};
use loader_dataset::DatasetLocation;
use loader_dataset::history::RunContents;
use loader_dataset::history::summary::RunSummary;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::Plan;
use loader_dataset::removals::Removals;
use loader_pipeline::dataset::{DatasetFile, OpenDataset, TableContents};
use loader_rows::columns::{OFFSET, PARTITION, TIMESTAMP, TOPIC, TableSchema};
use loader_rows::conform::field_id;
use loader_rows::partitioner::{EventTimeSource, Grouping, TimeUnit};
use loader_rows::untaken::{Kind, OTHERS};

use super::columns;
use super::data_file::{Coordinates, DataFile};
use super::keys::{self, DirectoryKeys, KeySource};
use super::pruning::{Bounds, Pruner};
use crate::error::Error;
use crate::observer::Omissions;
use crate::statement::Mentions;
use loader_rows::field_counts::is_within;

/// The least and the greatest number that stands for "no time", and lets the next source supply the event time.
const UNKNOWN_TIMES: (i64, i64) = (-1, 0);

const DAY_MS: i64 = 86_400_000;

/// Returns the bounds to assume for a file's column of event times.
type TimeBounds = fn(&DataFile, Ticks) -> Option<(i64, i64)>;

/// The runs of a dataset that readers see.
#[derive(Debug)]
pub(crate) struct Archive {
    pub(crate) place: DatasetLocation,
    /// The newest run, which may be a rewind; `None` before the first load. For a table it is the last that it has.
    pub(crate) newest: Option<Manifest>,
    /// Oldest run first.
    files: Vec<DataFile>,
    pub(super) summary: RunSummary,
    pub(super) removals: Removals,
    is_table: bool,
    /// True for a current-state table, which has no directories.
    is_current: bool,
}

/// The things that the runs have no rows for.
#[derive(Debug)]
struct Absences {
    pruned_runs: u64,
    missing_runs: u64,
    pruned_files: u64,
}

impl Absences {
    fn report(&self, summary: &RunSummary, table: &str, omissions: &Omissions) {
        let history = "`logferry history` lists the runs";
        let kinds = [
            (
                "pruned runs, whose rows are gone",
                self.pruned_runs,
                history,
            ),
            (
                "runs that are missing, with their rows",
                self.missing_runs,
                "`logferry verify` names them; restore them from a backup",
            ),
            (
                "runs that were lost and given up",
                summary.given_up_runs,
                history,
            ),
            (
                "files that were pruned by date",
                self.pruned_files,
                "their rows are gone",
            ),
            (
                "records that loads rejected",
                summary.rejected,
                "`logferry files JOB --rejected` lists their files; `logferry retry JOB --dry-run` groups their reasons",
            ),
            ("offsets that loads skipped", summary.skipped, history),
            ("gaps that loads accepted", summary.gaps, history),
        ];
        for (kind, count, detail) in kinds {
            omissions.add(table, kind, count, || detail.to_owned());
        }
    }
}

impl Archive {
    /// Reads the manifests, and counts the records that they have no rows for.
    pub(crate) async fn open(
        table: &str,
        dataset: &OpenDataset,
        mentions: &Mentions,
        omissions: &Omissions,
    ) -> Result<Self, Error> {
        let mut archive = Self {
            place: dataset.place.clone(),
            newest: None,
            files: Vec::new(),
            summary: RunSummary::default(),
            removals: Removals::default(),
            is_table: false,
            is_current: false,
        };
        let snapshot = match dataset.snapshot().await {
            Err(loader_pipeline::error::Error::NoDataset { .. }) => return Ok(archive),
            snapshot => snapshot?,
        };
        if let Some(newest) = &snapshot.newest {
            dataset.require_switched(newest).await?;
        }

        let contents = snapshot.table_contents(&mentions.words).await?;
        (archive.newest, archive.removals) = (snapshot.newest.clone(), snapshot.removals.clone());
        let (pruned_runs, missing_runs) = (snapshot.runs.pruned() as u64, snapshot.runs.missing());

        let mut topics = BTreeSet::new();
        let mut columns = None::<(TableSchema, SchemaRef)>;
        let mut listed = Vec::new();
        let visit = |run: RunContents<'_>| {
            columns.take_if(|(known, _)| known != run.schema);
            let (_, schema) =
                columns.get_or_insert_with(|| (run.schema.clone(), run.schema.to_arrow()));
            let files = data_files(&archive.place, &run, schema, &archive.removals, &mut topics);
            listed.extend(files.rev());
        };
        let (summary, pruned_files) = snapshot.summarize(visit).await?;
        Absences {
            pruned_runs,
            missing_runs,
            pruned_files: pruned_files as u64,
        }
        .report(&summary, table, omissions);
        archive.summary = summary;
        archive.files = listed.into_iter().rev().collect::<Result<_, _>>()?;
        if let Some(contents) = contents {
            archive.take_table(contents);
        }
        Ok(archive)
    }

    /// Reads the dataset's current-state table, and warns of the changes that it lacks.
    pub(crate) async fn open_current(
        table: &str,
        dataset: &OpenDataset,
        mentions: &Mentions,
        omissions: &Omissions,
    ) -> Result<Self, Error> {
        let snapshot = dataset.snapshot().await?;
        let contents = snapshot
            .current_contents(&mentions.words)
            .await?
            .ok_or_else(|| {
                Error::refused(
                    format!("{table} does not exist yet"),
                    "run `logferry load JOB`; a topic without keys also needs `current.key`",
                )
            })?;
        for warning in snapshot
            .current_status()
            .await?
            .iter()
            .flat_map(|status| status.warnings())
        {
            omissions.observer.warn(&format!("{table}: {warning}"));
        }
        let (mut summary, _) = snapshot.summarize(|_| {}).await?;
        // Such a table has its own columns and ids.
        if contents
            .last_run
            .iter()
            .any(|run| run.schema.source_table.is_some())
        {
            summary.schemas.clear();
        }
        let mut archive = Self {
            place: dataset.place.clone(),
            newest: None,
            files: Vec::new(),
            summary,
            removals: Removals::default(),
            is_table: true,
            is_current: true,
        };
        archive.take_table(contents);
        Ok(archive)
    }

    /// Returns the state on which a statement relies: the removals, and the newest run.
    pub(super) fn seen(&self) -> (&Removals, RunNumber) {
        let newest = self.newest.as_ref().map(|run| run.number);
        (&self.removals, newest.unwrap_or_default())
    }

    /// Returns true if the rest column may have values at, inside or around one of these paths.
    pub(super) fn has_leftovers(&self, keys: &[String]) -> bool {
        keys.iter().any(|key| {
            self.summary
                .leftovers()
                .any(|path| path == OTHERS || is_within(path, key) || is_within(key, path))
        })
    }

    /// Returns true if loads have rounded times at or inside this path.
    pub(super) fn has_rounded_times(&self, key: &str) -> bool {
        let mut paths = self.summary.rounded_times.iter();
        paths.any(|path| is_within(path, key))
    }

    /// Takes the files of a table.
    fn take_table(&mut self, contents: TableContents) {
        let (schemas, has_unknown_times) =
            (self.summary.schemas.iter(), self.summary.has_unknown_times);
        let with_ids =
            schemas.filter_map(|(schema, ids)| Some(schema.arrow_with_ids(ids.as_ref()?)));
        // The table may have gained a run since the runs were listed.
        let last = contents
            .last_run
            .iter()
            .filter(|run| run.pins())
            .filter_map(|run| Some(run.schema.arrow_with_ids(&run.table.as_ref()?.field_ids)));
        let all = columns::union(last.chain(with_ids), &DirectoryKeys::default());
        let kept = all
            .fields()
            .iter()
            .filter(|field| field_id(field).is_some_and(|id| contents.column_ids.contains(&id)));
        let schema = Arc::new(Schema::new(kept.cloned().collect::<Vec<_>>()));
        let is_bounded = contents
            .last_run
            .as_ref()
            .is_some_and(|run| is_bounded(&run.grouping, has_unknown_times));
        let sources: Arc<[_]> = contents
            .last_run
            .iter()
            .flat_map(KeySource::all_of)
            .collect();
        let files = contents.files.into_iter().map(|entry| {
            let source = DatasetFile::from(entry.file);
            DataFile {
                key_sources: entry.directory.is_none().then(|| Arc::clone(&sources)),
                path: entry.directory.unwrap_or_default(),
                schema: Arc::clone(&schema),
                coordinates: None,
                has_leftovers: self.summary.leftovers().next().is_some()
                    || !self.summary.rounded_times.is_empty(),
                event_time_ms: source.event_time_ms().filter(|_| is_bounded),
                has_unknown_times,
                source,
            }
        });
        (self.files, self.newest, self.is_table) = (files.collect(), contents.last_run, true);
    }

    /// Returns the columns of each run, newest first.
    pub(super) fn schemas(&self) -> impl Iterator<Item = &TableSchema> {
        let newest = self.newest.iter().filter(|run| run.pins());
        newest
            .map(|run| &run.schema)
            .chain(self.summary.schemas.iter().map(|(schema, _)| schema))
    }

    /// Returns the keys of the dataset, whose next run has the plan `next`.
    pub(super) fn keys(&self, next: Option<&Plan>) -> DirectoryKeys {
        let planned = next.map(|plan| (&plan.grouping, &plan.schema));
        let shape =
            planned.or_else(|| self.newest.as_ref().map(|run| (&run.grouping, &run.schema)));
        let has_runs = !self.is_table && next.is_none_or(|plan| plan.table.is_none());
        shape
            .filter(|_| !self.is_current)
            .map_or_else(DirectoryKeys::default, |(grouping, schema)| {
                DirectoryKeys::new(grouping, schema, has_runs)
            })
    }

    /// Returns the files that may hold matching rows.
    pub(super) fn matching_files(
        &self,
        pruner: &Pruner,
        may_skip_by_value: bool,
        is_unbounded: impl Fn(&Field) -> bool,
    ) -> Vec<Arc<DataFile>> {
        let (files, keys) = (&self.files, self.keys(None));
        let time_column = |field: &Field| ticks_of(field, &self.newest.as_ref()?.grouping);
        let may_match = |times: TimeBounds| {
            pruner.may_match(files.len(), |field| match time_column(field) {
                Some(ticks) => Some(Bounds::of_numbers(files.iter().map(|file| {
                    times(file, ticks).filter(|_| !(file.has_unknown_times && is_unbounded(field)))
                }))),
                None if keys.contains(field.name())
                    && files.iter().any(|file| !file.key_sources().is_empty()) =>
                {
                    let is_day = *field.data_type() == DataType::Date32
                        && keys.derived.contains(field.name());
                    let days = |file: &DataFile| {
                        file.event_time_ms
                            .map(|(min, max)| (min.div_euclid(DAY_MS), max.div_euclid(DAY_MS)))
                    };
                    is_day.then(|| Bounds::of_numbers(files.iter().map(days)))
                }
                None if keys.contains(field.name()) => {
                    let paths = files.iter().map(|file| file.path.as_str());
                    keys::values(field, paths).ok().map(Bounds::constant)
                }
                None if self.is_table && may_skip_by_value => listed_bounds(field, files),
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
}

/// Without a time in the path, a load also passes over times outside the grouping's window.
fn is_bounded(grouping: &Grouping, has_unknown_times: bool) -> bool {
    !has_unknown_times || grouping.keys.iter().any(|key| key.time.is_some())
}

fn data_files(
    place: &DatasetLocation,
    run: &RunContents<'_>,
    schema: &SchemaRef,
    removals: &Removals,
    topics: &mut BTreeSet<Arc<str>>,
) -> impl DoubleEndedIterator<Item = Result<DataFile, Error>> {
    let has_unknown_times = run.event_time_from.first() != Some(&run.counts.rows);
    let is_bounded = is_bounded(run.grouping, has_unknown_times);
    let directory = run.number.directory();
    run.files.iter().map(move |file| {
        let source = DatasetFile::of_listing(place, run, file, schema, removals)?;
        Ok(DataFile {
            key_sources: None,
            path: [&directory, "/", &file.path].concat(),
            schema: Arc::clone(schema),

            has_leftovers: run.unknown_fields > 0 || run.untaken.total(Kind::RoundedTimes) > 0,
            coordinates: Coordinates::of(&file.ranges, topics),
            event_time_ms: source.event_time_ms().filter(|_| is_bounded),
            has_unknown_times,
            source,
        })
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

/// Returns the bounds that a table's manifests have for a column. All its files give the same columns.
fn listed_bounds(field: &Field, files: &[DataFile]) -> Option<Bounds> {
    let column = files.first()?.own_column(field)?;
    let unknown = new_null_array(column.data_type(), 2);
    let pairs: Vec<_> = files
        .iter()
        .map(|file| file.source.bounds(column))
        .collect();
    let pairs: Vec<_> = pairs
        .iter()
        .map(|pair| pair.as_deref().unwrap_or(&*unknown))
        .collect();

    let side = |side: usize| {
        let picks: Vec<_> = (0..pairs.len()).map(|file| (file, side)).collect();
        interleave(&pairs, &picks).ok()
    };
    Some(Bounds::new(side(0)?, side(1)?))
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
