//! Finds the rows to erase in a file, and keeps the counts.

pub(super) mod screening;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray as _;
use arrow_schema::{Fields, SchemaRef};
use futures::TryStreamExt as _;
use loader_dataset::DatasetLocation;
use loader_dataset::data_file::{Coordinates, FileRows, SoughtValues, StoredFile};
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_dataset::removals::ErasedRows;
use loader_rows::erasure::{ErasureFilter, FieldPlace, Verdict};
use roaring::RoaringTreemap;

use super::field_places::{RunColumns, add_names_in_run, places_of_field};
use super::{Erasure, ErasureReport};
use crate::columns::{KEY, KEY_FIELD, TableSchema};
use crate::dataset::OpenDataset;
use crate::error::{Error, refused};
use crate::followers::iceberg::run_column;
use crate::job::{MaskSecret, PrivacyConfig};
use crate::now_ms;
use crate::privacy::{MaskKey, Privacy};

/// The unjudged records that a report names.
const MAX_SAMPLES: usize = 10;

/// The rows to erase in one file.
#[derive(Debug, Default)]
pub(super) struct Matches {
    pub(super) positions: RoaringTreemap,
    /// Their offsets, by entries that are otherwise empty.
    offsets: BTreeMap<ErasedRows, (u64, Vec<i64>)>,
}

impl Matches {
    /// Counts a row for the erasure's record. `run` has loaded it.
    fn count(
        &mut self,
        files: &SearchedFiles,
        coordinates: &Coordinates,
        row: usize,
        run: Option<RunNumber>,
    ) {
        let record = coordinates.get(row);
        let (topic, partition, _) = record.unwrap_or_default();
        let scope = files.is_table.then(|| coordinates.scope(row, run));
        let entry = ErasedRows::new(files.run, topic.to_owned(), partition, scope);

        let (rows, offsets) = self.offsets.entry(entry).or_default();
        *rows += 1;
        if let Some((.., offset)) = record {
            offsets.push(offset);
        }
    }

    /// Returns the entries for the erasure's record.
    pub(super) fn erased(&self) -> impl Iterator<Item = ErasedRows> {
        self.offsets.iter().map(|(empty, (rows, offsets))| {
            let mut entry = empty.clone();
            entry.rows = *rows;
            entry.offsets.clone_from(offsets);
            entry
        })
    }
}

/// The kind and the columns of the files to search.
#[derive(Debug)]
pub(super) struct SearchedFiles {
    kind: FileKind,
    places: Vec<FieldPlace>,
    coordinates: SchemaRef,
    /// The run whose files they are, or the last run of their table.
    pub(super) run: RunNumber,
    is_table: bool,
}

impl SearchedFiles {
    /// The columns that the search reads.
    pub(super) fn columns(&self) -> Fields {
        let searched = self.places.iter().filter_map(|place| place.steps.first());
        searched.chain(self.coordinates.fields()).cloned().collect()
    }
}

#[derive(Debug)]
pub(super) struct Search {
    filter: ErasureFilter,
    /// The filter's values, for statistics and bloom filters.
    sought: SoughtValues,
    is_dry_run: bool,
    /// The fields as the user has named them, each with its places in any run and in the table.
    named: Vec<(String, Vec<FieldPlace>)>,
    /// The different columns of the runs.
    columns: Vec<RunColumns>,
    /// The job's columns, which may have an alias that no load has used yet.
    declared: Option<TableSchema>,
    /// The columns of the table; none for a plain dataset.
    table_columns: Fields,
    /// The paths that some JSON has had.
    seen: BTreeSet<String>,
    /// The last run whose columns are known.
    known: RunNumber,
    /// The fingerprints of the secrets that it has.
    secret_checks: BTreeSet<String>,
    /// The runs that were given up, each with true if the table still has rows of it.
    lost_runs: BTreeMap<RunNumber, bool>,
    has_rows_without_runs: bool,
    /// The rules of `[privacy]` that those rows may have had.
    lost_rules: Vec<Privacy>,
    /// The fields that the job declares no row may have.
    rare_fields: Vec<String>,
    has_rows: bool,
    erases_unjudged: bool,
    /// The time that the records of erased rows get.
    pub(super) started_ms: i64,
    pub(super) report: ErasureReport,
}

impl Search {
    pub(super) async fn new(
        erasure: &Erasure,
        dataset: &OpenDataset,
        newest: &Manifest,
        table_columns: Fields,
    ) -> Result<Self, Error> {
        let job = dataset.session.job();
        let own = job.privacy.as_ref().and_then(PrivacyConfig::secret);
        let earlier = erasure
            .earlier_secrets
            .iter()
            .map(|file| MaskSecret::in_file(file));
        let mut secrets = Vec::new();
        for secret in own.into_iter().chain(earlier) {
            secrets.extend(MaskSecret::read(Some(&secret)).await?);
        }

        let filter = ErasureFilter::new(erasure.fields.iter().cloned(), &erasure.values, &secrets);
        let mut sought = SoughtValues::default();
        sought.texts = Some(filter.texts());
        sought.numbers = Some(filter.numbers());
        let mut search = Self {
            filter,
            sought,
            is_dry_run: erasure.dry_run,
            named: erasure
                .fields
                .iter()
                .map(|field| (field.clone(), Vec::new()))
                .collect(),
            columns: Vec::new(),
            declared: job.schema.clone(),
            table_columns,
            seen: BTreeSet::new(),
            known: RunNumber(0),
            secret_checks: secrets.iter().map(MaskKey::fingerprint).collect(),
            lost_runs: BTreeMap::new(),
            has_rows_without_runs: false,
            lost_rules: Vec::new(),
            rare_fields: job.records.rare_fields.clone(),
            has_rows: false,
            started_ms: now_ms(),
            erases_unjudged: erasure.erases_unjudged,
            report: ErasureReport::default(),
        };
        search.read_new_columns(&dataset.place).await?;
        search.refuse_grouping_fields(newest)?;
        Ok(search)
    }

    /// Fails for a field whose values no rewrite of files can remove.
    fn refuse_grouping_fields(&self, newest: &Manifest) -> Result<(), Error> {
        let runs = [RunColumns::of(newest)];
        let keys = newest.grouping.keys.iter();
        for column in keys.filter_map(|key| key.column.as_ref()) {
            let in_paths =
                places_of_field(column, &runs, None, &Fields::empty()).unwrap_or_default();
            let is_in_paths =
                |places: &[FieldPlace]| places.iter().any(|place| in_paths.contains(place));
            if let Some((field, _)) = self.named.iter().find(|(_, places)| is_in_paths(places)) {
                return Err(refused(
                    format!(
                        "cannot erase by `{field}`: its values are in the names of directories, and in the manifests"
                    ),
                    "erase by another field that these rows have; if the dataset is plain, `logferry convert` can also give it another grouping",
                ));
            }
        }
        Ok(())
    }

    /// Reads the columns of the runs that are new.
    pub(super) async fn read_new_columns(&mut self, place: &DatasetLocation) -> Result<(), Error> {
        let mut runs = Runs::of(place).await?;
        let rewrites = runs
            .peek()
            .await?
            .map(|run| run.rewrites)
            .unwrap_or_default();
        let after = self.known;
        while !runs.are_all_pruned()
            && let Some((mut run, state)) = runs.next_after(after).await?
        {
            self.known = self.known.max(run.number);
            if state != RunState::Published {
                continue;
            }
            if run.kind().is_lost() {
                self.lost_runs.insert(run.number, false);
            }

            let has_rows = run.counts().rows > 0;
            run.follow_rewrites(&rewrites, has_rows);
            self.add_columns(&run, has_rows);
        }
        self.find_places()
    }

    /// Learns the names that a run has for the fields. [`Self::find_places`] must follow.
    pub(super) fn add_columns(&mut self, run: &Manifest, has_rows: bool) {
        self.has_rows |= has_rows;
        let columns = RunColumns::of(run);
        if self.columns.contains(&columns) {
            return;
        }

        for (field, _) in &self.named {
            add_names_in_run(&mut self.filter, field, &columns, &self.table_columns);
        }
        self.columns.push(columns);
    }

    /// Finds each field among all columns that it has learnt.
    pub(super) fn find_places(&mut self) -> Result<(), Error> {
        if let Some(declared) = &self.declared {
            self.filter.learn_names(declared);
        }
        for (field, places) in &mut self.named {
            *places = places_of_field(
                field,
                &self.columns,
                self.declared.as_ref(),
                &self.table_columns,
            )?;
        }
        Ok(())
    }

    /// Notes the rules of the lost runs whose rows were seen. Each of `masks` comes with its runs.
    pub(super) fn add_lost_rules(&mut self, masks: &[(Privacy, RangeInclusive<RunNumber>)]) {
        for (rules, runs) in masks {
            if self.lost_runs.iter().any(|(run, has_rows)| {
                (*has_rows || self.has_rows_without_runs) && runs.contains(run)
            }) {
                self.lost_rules.push(rules.clone());
            }
        }
    }

    fn note_lost_rows(&mut self, runs: &[Option<RunNumber>]) {
        for run in runs.chunk_by(PartialEq::eq).filter_map(<[_]>::first) {
            self.has_rows_without_runs |= run.is_none();
            if let Some(has_rows) = run.and_then(|run| self.lost_runs.get_mut(&run)) {
                *has_rows = true;
            }
        }
    }

    /// Counts the secrets with which runs may have masked one of the fields, and that it lacks.
    fn other_secrets(&self) -> usize {
        let of_runs = self.columns.iter().flat_map(|run| &run.schema.privacy);
        let masking = of_runs.chain(&self.lost_rules).filter(|rules| {
            let mut fields = self.filter.fields();
            fields.any(|field| rules.has_hashes_at(if field == KEY { KEY_FIELD } else { field }))
        });
        let checks = BTreeSet::from_iter(masking.filter_map(|rules| rules.secret_check.clone()));
        checks.difference(&self.secret_checks).count()
    }

    /// Describes the files of one kind in a run.
    pub(super) fn files_of_run(
        &self,
        run: &Manifest,
        kind: FileKind,
    ) -> Result<SearchedFiles, Error> {
        Ok(SearchedFiles {
            kind,
            places: if kind == FileKind::Data {
                RunColumns::of(run).places(&self.filter)?
            } else {
                Vec::new()
            },
            coordinates: Coordinates::columns(run, kind),
            run: run.number,
            is_table: false,
        })
    }

    /// Describes the files of a table, which have the columns of any run up to `last`.
    pub(super) fn files_of_table(&self, last: &Manifest) -> SearchedFiles {
        SearchedFiles {
            kind: FileKind::Data,
            places: self
                .named
                .iter()
                .flat_map(|(_, places)| places)
                .cloned()
                .collect(),
            coordinates: Coordinates::columns(last, FileKind::Data),
            run: last.number,
            is_table: true,
        }
    }

    /// Searches the batches of one file, which `run` has written unless it was rewritten for a table.
    pub(super) async fn find(
        &mut self,
        files: &SearchedFiles,
        file: &StoredFile,
        run: Option<RunNumber>,
        mut batches: FileRows,
    ) -> Result<Matches, Error> {
        let mut matches = Matches::default();
        let mut start = 0;
        while let Some(rows) = batches.try_next().await? {
            let coordinates =
                Coordinates::of(&rows, &files.coordinates).map_err(|error| file.invalid(error))?;
            let verdicts = match files.kind {
                FileKind::Data => self.filter.judge_rows(&rows, &files.places, &mut self.seen),
                FileKind::Rejected => self
                    .judge_rejected(&rows)
                    .ok_or_else(|| file.invalid("it lacks the columns of rejected records"))?,
            };

            let runs = match run {
                Some(run) => vec![Some(run); rows.num_rows()],
                None => run_column::runs_of(&rows),
            };
            self.note_lost_rows(&runs);

            for (row, (verdict, run)) in verdicts.into_iter().zip(runs).enumerate() {
                if verdict == Verdict::Unknown && !self.erases_unjudged {
                    self.note_unjudged(coordinates.get(row), file);
                    continue;
                }
                if verdict == Verdict::Differs {
                    continue;
                }
                matches.positions.insert(start + row as u64);
                matches.count(files, &coordinates, row, run);
            }
            start += rows.num_rows() as u64;
        }
        Ok(matches)
    }

    fn judge_rejected(&self, rows: &RecordBatch) -> Option<Vec<Verdict>> {
        let column = |name| rows.column_by_name(name)?.as_binary_opt::<i32>();
        let records = column("key")?.iter().zip(column("value")?);
        Some(
            records
                .map(|(key, value)| self.filter.judge_rejected(key, value))
                .collect(),
        )
    }

    fn note_unjudged(&mut self, coordinates: Option<(&str, i32, i64)>, file: &StoredFile) {
        self.report.unjudged += 1;
        let samples = &mut self.report.unjudged_samples;
        if samples.len() < MAX_SAMPLES {
            samples.push(match coordinates {
                Some((topic, partition, offset)) => format!("{topic}-{partition}@{offset}"),
                None => format!("rows in {}", file.store.uri(&file.path)),
            });
            samples.dedup();
        }
    }

    pub(super) fn into_report(mut self, values: &[String]) -> ErasureReport {
        self.report.other_secrets = self.other_secrets();
        self.report.unmatched_values = values
            .iter()
            .filter(|value| !self.filter.has_found(value))
            .count();

        // A field is unknown only if there are rows, and all of them were searched.
        let is_unknown = |places: &[FieldPlace]| {
            self.has_rows
                && self.report.damaged_files.is_empty()
                && self.report.missing_runs == 0
                && !places.iter().any(|place| place.exists(&self.seen))
        };
        self.report.unknown_fields = self
            .named
            .iter()
            .filter(|(field, places)| is_unknown(places) && !self.rare_fields.contains(field))
            .map(|(field, _)| field.clone())
            .collect();
        self.report
    }
}
