//! Checks T1 from a table's rows: no offset more often than it was loaded, and none missing unless it expired or was erased.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use futures::TryStreamExt as _;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::data_file::{Coordinates, RowScope};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PartitionState};
use loader_dataset::removals::{ErasedRows, Removals};
use loader_iceberg::listing::LiveFiles;
use roaring::RoaringTreemap;
use serde::Serialize;

use super::offsets::NOT_ERASED;
use super::undone_erasures::UndoneErasures;
use super::{Problem, Verifier};
use crate::error::{Error, Exit};
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::followers::iceberg::position::Position;
use crate::followers::iceberg::{IcebergContext, TableFile, checksums, run_column};
use crate::followers::{Access, DatasetHead};
use crate::maintenance::erased_offsets::ErasedOffsets;

/// The maximum checks of a table whose snapshots keep expiring.
const MAX_CHECKS: u32 = 5;

/// The end of the problem of a table that a load has yet to search for rewound rows.
pub(super) const REWIND_MAY_BE_UNDONE: &str = "(a rollback may have undone a rewind); run `logferry load`, which removes these rows or tells you which ones to delete";

/// The end of the problem of a table that has yet to follow a rewind.
pub(super) const REWIND_IS_PENDING: &str =
    "`logferry load` finishes the rewind, or says what stops it";

/// The state of a dataset's table. The counts of rows are 0 if its files were not read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TableReport {
    /// Its name.
    pub name: String,
    /// The published runs that it does not have yet.
    pub pending_runs: u64,
    /// Its data files.
    pub files: usize,
    /// The rows that readers see.
    pub rows: u64,
    /// The loaded rows that are missing and have event times before the last expiry.
    pub expired_rows: u64,
    /// The other loaded rows that were erased.
    pub erased_rows: u64,
    /// The loaded rows that are missing after another writer has deleted rows, or their loss was accepted.
    pub deleted_rows: u64,
    /// The rows that no load has written.
    pub foreign_rows: u64,
}

/// Offsets that may occur several times, as they do from two clusters. Layer n has those that occur more than n times.
#[derive(Debug, Default)]
struct OffsetCounts(Vec<RoaringTreemap>);

impl OffsetCounts {
    fn add(&mut self, mut offsets: RoaringTreemap) {
        for layer in &mut self.0 {
            let again = &*layer & &offsets;
            *layer |= offsets;
            offsets = again;
        }
        self.0.extend((!offsets.is_empty()).then_some(offsets));
    }

    /// Returns the occurrences of offsets that `allowed` lacks altogether, and those beyond its counts.
    fn excess(&self, allowed: &Self) -> (u64, u64) {
        let beyond = |(at, layer): (usize, &RoaringTreemap)| {
            allowed
                .0
                .get(at)
                .map_or_else(|| layer.len(), |allowed| layer.difference_len(allowed))
        };
        let mut layers = self.0.iter().enumerate().map(beyond);
        (layers.next().unwrap_or(0), layers.sum())
    }
}

fn offsets_of(range: Range<i64>) -> RoaringTreemap {
    let mut offsets = RoaringTreemap::new();
    offsets.insert_range(range.start.max(0).cast_unsigned()..range.end.max(0).cast_unsigned());
    offsets
}

#[derive(Debug, Default)]
struct PartitionRows {
    loaded: OffsetCounts,
    seen: OffsetCounts,
    /// The offsets of the runs that were given up. Merged files may still have their rows.
    given_up: RoaringTreemap,
    /// The ranges of the rewound runs, whose erased rows may have been loaded again. Each has the run numbers from
    /// its own to that of its rewind.
    rewound: Vec<(Range<RunNumber>, Range<i64>)>,
    /// The offsets that one cluster has had twice, from a truncated or recreated log.
    reused: RoaringTreemap,
    /// The offsets of all records of erasures.
    recorded: ErasedOffsets,
    /// All of `recorded` in one set.
    any_recorded: RoaringTreemap,
    /// The rows of `recorded` that the table has.
    recorded_present: u64,
    /// The offsets of the records that are in effect.
    erased: ErasedOffsets,
    /// The rows of `erased` that the table has.
    erased_present: u64,
}

impl PartitionRows {
    /// Counts a row of the table if an erasure has recorded it. Without the runs, a reused offset may belong to another.
    fn count_if_recorded(&mut self, offset: u64, scope: &RowScope) {
        let is_in = |recorded: &ErasedOffsets| {
            recorded.by_run(scope.clone()).any(|(run, offsets)| {
                let is_same = scope.run.zip(run).map(|(one, other)| one == other);
                offsets.contains(offset) && is_same.unwrap_or_else(|| !self.reused.contains(offset))
            })
        };
        self.recorded_present += u64::from(is_in(&self.recorded));
        self.erased_present += u64::from(is_in(&self.erased));
    }

    /// Counts the erased rows. An offset of a record that is not in effect may belong to a row that has only lost its
    /// coordinates, so it counts only if the table has no foreign rows.
    fn erased_rows(&self, has_foreign_rows: bool) -> u64 {
        match has_foreign_rows {
            true => self.erased.rows().saturating_sub(self.erased_present),
            false => self.recorded.rows().saturating_sub(self.recorded_present),
        }
    }
}

/// The rows that a table should have, and those that it has. Only event times from `since_ms` on are counted.
#[derive(Debug, Default)]
struct TableRows {
    since_ms: i64,
    partitions: HashMap<String, BTreeMap<i32, PartitionRows>>,
    /// The lost runs that were rewound: the numbers up to the rewind, and the positions from which they may have loaded.
    rewound_losses: Vec<(Range<RunNumber>, Vec<PartitionState>)>,
    rewound_runs: BTreeSet<RunNumber>,
    /// The rows of those runs that a table without coordinates has.
    rewound_rows: u64,
    /// The runs that were given up, and not rewound.
    lost_runs: BTreeSet<RunNumber>,
    has_coordinates: bool,
    loaded: u64,
    erased: u64,
    undone: UndoneErasures,
    seen: u64,
    report: TableReport,
    problems: Vec<String>,
}

impl Verifier<'_> {
    /// Checks the table of the dataset whose newest run is given, if it has one.
    pub(super) async fn check_table(
        &mut self,
        context: &IcebergContext,
        newest: Option<&Manifest>,
    ) -> Result<(), Error> {
        let at = DatasetHead::new(self.place, newest, Access::Read);
        let Some((newest, follower)) = newest.zip(context.follower(at).await?) else {
            return Ok(());
        };
        let mut attempts = 1..MAX_CHECKS;
        let checked = loop {
            let (state, files) = match follower.open_listed().await {
                Ok(opened) => opened,
                Err(error) => break Err(error),
            };
            let checked = self.table_rows(&follower, (&state, &files), newest).await;
            let is_healthy = checked.as_ref().is_ok_and(|rows| rows.problems.is_empty());
            if is_healthy || attempts.next().is_none() || !follower.is_outdated(&state).await {
                break checked;
            }
        };
        let mut rows = match checked {
            Err(error)
                if error.exit() == Exit::Unavailable || matches!(error, Error::Config { .. }) =>
            {
                return Err(error);
            }
            Err(error) => TableRows {
                problems: vec![error.as_finding()],
                ..TableRows::default()
            },
            Ok(rows) => rows,
        };
        rows.report.name = follower.name();
        self.report.offsets_proved &= rows.has_coordinates;
        self.report
            .problems
            .extend(rows.problems.into_iter().map(|problem| Problem {
                path: follower.name(),
                problem,
            }));
        self.report.table = Some(rows.report);
        Ok(())
    }

    async fn table_rows(
        &self,
        follower: &TableFollower,
        (state, files): (&TableState, &LiveFiles),
        newest: &Manifest,
    ) -> Result<TableRows, Error> {
        let mut rows = TableRows {
            since_ms: state.position.expired_before_ms.unwrap_or(i64::MIN),
            ..TableRows::default()
        };
        follower.last_run(state).await?;
        rows.report.files = files.data.len();
        rows.report.pending_runs = newest.number.0.saturating_sub(state.position.run.0);
        rows.check_pending(follower, state.position.run, newest.number)
            .await?;
        if state.position.may_have_rewound_rows() {
            rows.problems.push(format!(
                "may have rows of rewound runs {REWIND_MAY_BE_UNDONE}"
            ));
        }
        let reads_rows = !self.options.without_data && !self.options.newest_only;
        if reads_rows {
            rows.read_expected(follower, state.position.run).await?;
        }
        if reads_rows || state.position.erasures.current.in_doubt.is_some() {
            rows.read_erased(follower, &state.position).await?;
        }
        if self.options.newest_only {
            return Ok(rows);
        }
        let columns = Coordinates::columns(newest, FileKind::Data);
        let with_runs = run_column::append_to(columns.fields());
        for live in files.data.values() {
            let file = TableFile::of(follower, files, live).await?;
            let problem = match file.stored.store.stat(&file.stored.path).await? {
                None => "is in the table but missing".to_owned(),
                Some(entry) if entry.len != live.bytes => {
                    format!("has {} bytes, the table says {}", entry.len, live.bytes)
                }
                Some(_) if !reads_rows => continue,
                Some(_) if file.is_damaged(checksums::in_name(&live.uri)).await? => {
                    "does not have the checksum in its name".to_owned()
                }
                Some(_) => {
                    let mut batches = file.rows(&with_runs).await?;
                    while let Some(batch) = batches.try_next().await? {
                        let coordinates = Coordinates::of(&batch, &columns)
                            .map_err(|error| file.stored.invalid(error))?;
                        rows.add(&coordinates, &run_column::runs_of(&batch));
                    }
                    continue;
                }
            };
            rows.problems.push(format!("{} {problem}", live.uri));
        }
        if reads_rows {
            rows.compare(&state.position);
        }
        Ok(rows)
    }
}

impl TableRows {
    /// Reports the missing files of pending runs that no later run takes back, and each pending rewind of a run that the
    /// table has.
    async fn check_pending(
        &mut self,
        follower: &TableFollower,
        last: RunNumber,
        newest: RunNumber,
    ) -> Result<(), Error> {
        let (place, mut number) = (&follower.place, newest);
        while number > last {
            let run = read_manifest(place, number).await?;
            for file in run.data_files() {
                if let Ok(path) = place.file(&run, file)
                    && place.store.stat(&path).await?.is_none()
                {
                    self.problems.push(format!(
                        "{} is missing, so the table cannot take its run",
                        place.store.uri(&path)
                    ));
                }
            }
            let taken_back = run.rewind.iter().flat_map(|rewind| &rewind.taken_back);
            if let Some(oldest) = taken_back
                .map(|run| run.number)
                .min()
                .filter(|run| *run <= last)
            {
                self.problems.push(format!(
                    "still has {}, which was rewound; {REWIND_IS_PENDING}",
                    oldest.directory()
                ));
            }
            number = run
                .rewind
                .map_or(RunNumber(u64::MAX), |rewind| rewind.to)
                .min(RunNumber(number.0 - 1));
        }
        Ok(())
    }

    fn partition(&mut self, topic: &str, partition: i32) -> &mut PartitionRows {
        self.partitions
            .entry(topic.to_owned())
            .or_default()
            .entry(partition)
            .or_default()
    }

    /// Reads the manifests up to the table's position.
    async fn read_expected(
        &mut self,
        follower: &TableFollower,
        last: RunNumber,
    ) -> Result<(), Error> {
        let (mut rewinds, mut later) = (HashMap::new(), Vec::new());
        self.has_coordinates = true;
        for number in (1..=last.0).rev().map(RunNumber) {
            let run = read_manifest(&follower.place, number).await?;
            let rewind = rewinds.remove(&number.0);
            let taken_back = run.rewind.iter().flat_map(|rewind| &rewind.taken_back);
            rewinds.extend(taken_back.map(|run| (run.number.0, number)));
            for range in &run.ranges {
                let partition = self.partition(range.topic.as_str(), range.partition);
                match rewind {
                    Some(rewind) => partition
                        .rewound
                        .push((number..rewind, range.start..range.end)),
                    None => partition.loaded.add(offsets_of(range.start..range.end)),
                }
            }
            for file in run.data_files().filter(|_| rewind.is_none()) {
                self.has_coordinates &= run.schema.coordinates;
                match file.max_event_time_ms.is_some_and(|ms| ms < self.since_ms) {
                    true => self.report.expired_rows += file.rows,
                    false => self.loaded += file.rows,
                }
            }
            self.rewound_runs.extend(rewind.map(|_| number));
            for gap in &run.accepted_gaps {
                if let Some(offsets) = gap.reused_offsets() {
                    self.partition(gap.topic.as_str(), gap.partition).reused |= offsets_of(offsets);
                }
            }
            match rewind {
                Some(rewind) if run.given_up => self
                    .rewound_losses
                    .push((number..rewind, run.partitions.clone())),
                None if run.given_up => self.add_given_up(&run, &later),
                _ => {}
            }
            later = run.partitions;
        }
        Ok(())
    }

    /// Reads the records of erasures, and reports those that may be undone.
    async fn read_erased(
        &mut self,
        follower: &TableFollower,
        position: &Position,
    ) -> Result<(), Error> {
        let place = &follower.place;
        self.undone = UndoneErasures::new(Removals::read(place).await?, position);
        Removals::read_since(place, i64::MIN, &mut |record, rows| {
            self.add_erased(record, rows);
        })
        .await?;
        self.problems.extend(self.undone.problem());
        Ok(())
    }

    /// Adds the offsets between a placeholder and the starts of the run after it.
    fn add_given_up(&mut self, placeholder: &Manifest, later: &[PartitionState]) {
        self.lost_runs.insert(placeholder.number);
        for next in later {
            let (key, start) = (&next.key, next.start);
            // The lost run may have accepted a gap that went back.
            let before = placeholder
                .partition(key)
                .filter(|state| state.end <= start && !state.is_of_other_topic(next.topic_id));
            let from = before.map_or(0, |state| state.end);
            self.partition(key.topic.as_str(), key.partition).given_up |= offsets_of(from..start);
        }
    }

    fn add_erased(&mut self, record: u64, rows: ErasedRows) {
        self.undone.add(record, &rows);
        let is_unexpired = |place: &RowScope| place.hour_ms.is_none_or(|ms| ms >= self.since_ms);
        let Some(place) = rows.in_table.filter(is_unexpired) else {
            return;
        };
        let is_uncounted = |run| self.rewound_runs.contains(&run) || self.lost_runs.contains(&run);
        if place.run.is_some_and(is_uncounted) {
            return;
        }
        if !self.has_coordinates {
            if self.undone.is_in_effect(record) {
                self.erased += rows.rows;
            }
        } else if let Some(partition) = self
            .partitions
            .get_mut(&rows.topic)
            .and_then(|of_topic| of_topic.get_mut(&rows.partition))
        {
            let losses = self
                .rewound_losses
                .iter()
                .filter(|(runs, _)| runs.contains(&rows.run));
            let reloaded_from = losses
                .map(|(_, states)| {
                    let mut keys = states.iter();
                    keys.find(|state| {
                        state.key.topic.as_str() == rows.topic
                            && state.key.partition == rows.partition
                    })
                    .map_or(0, |state| state.end)
                })
                .min();
            let is_rewound = |offset: &i64| {
                reloaded_from.is_some_and(|from| *offset >= from)
                    || partition
                        .rewound
                        .iter()
                        .any(|(runs, range)| runs.contains(&rows.run) && range.contains(offset))
            };
            let counts = |offset: &i64| {
                place.run.is_some()
                    || !(is_rewound(offset) || partition.given_up.contains(offset.cast_unsigned()))
            };
            let offsets: RoaringTreemap = rows
                .offsets
                .into_iter()
                .filter(counts)
                .map(i64::cast_unsigned)
                .collect();
            partition.any_recorded |= &offsets;
            if self.undone.is_in_effect(record) {
                partition.erased.add(place.clone(), offsets.clone());
            }
            partition.recorded.add(place, offsets);
        }
    }

    fn add(&mut self, coordinates: &Coordinates, runs: &[Option<RunNumber>]) {
        self.report.rows += runs.len() as u64;
        let mut offsets: BTreeMap<(&str, i32), Vec<u64>> = BTreeMap::new();
        for (row, &run) in runs.iter().enumerate() {
            if let Some(run) = run.filter(|_| !self.has_coordinates) {
                let is_rewound = self.rewound_runs.contains(&run);
                self.rewound_rows += u64::from(is_rewound);
                if is_rewound || self.lost_runs.contains(&run) {
                    continue;
                }
            }
            let found = coordinates.get(row).filter(|_| self.has_coordinates);
            let partition = found
                .and_then(|(topic, number, _)| self.partitions.get_mut(topic)?.get_mut(&number));
            if let Some(((topic, number, offset), partition)) = found.zip(partition) {
                let offset = offset.cast_unsigned();
                offsets.entry((topic, number)).or_default().push(offset);
                if partition.any_recorded.contains(offset) {
                    partition.count_if_recorded(offset, &coordinates.scope(row, run));
                }
            } else if self.has_coordinates {
                self.report.foreign_rows += 1;
                continue;
            }
            match coordinates.event_time_ms(row) {
                // It has arrived, or was loaded again, since the last expiry.
                Some(ms) if ms < self.since_ms => {
                    self.report.expired_rows = self.report.expired_rows.saturating_sub(1);
                }
                _ => self.seen += 1,
            }
        }
        for ((topic, number), mut offsets) in offsets {
            while !offsets.is_empty() {
                let mut layer = RoaringTreemap::new();
                offsets.retain(|offset| !layer.insert(*offset));
                self.partition(topic, number).seen.add(layer);
            }
        }
    }

    fn compare(&mut self, position: &Position) {
        let (mut excess, mut problems) = (0, Vec::new());
        let cause = match position.may_have_rewound_rows() {
            true => REWIND_MAY_BE_UNDONE,
            false => "(T1)",
        };
        let unloaded = format!("are in no run that the table has {cause}");
        for (topic, of_topic) in &mut self.partitions {
            for (number, partition) in of_topic {
                let (outside, twice) = partition.seen.excess(&partition.loaded);
                excess += outside + twice;
                partition
                    .loaded
                    .add(std::mem::take(&mut partition.given_up));
                let (outside, twice) = partition.seen.excess(&partition.loaded);
                let findings = [
                    (outside, unloaded.as_str()),
                    (twice, "are in the table twice (T1)"),
                    (partition.recorded_present, NOT_ERASED),
                ];
                let findings = findings.into_iter().filter(|(count, _)| *count > 0);
                problems.extend(
                    findings
                        .map(|(count, what)| format!("{topic}-{number}: {count} offsets {what}")),
                );
                self.erased += partition.erased_rows(self.report.foreign_rows > 0);
            }
        }
        problems.sort();
        let seen = self.seen.saturating_sub(excess);
        if self.rewound_rows > 0 {
            problems.push(format!(
                "has {} rows of rewound runs {cause}",
                self.rewound_rows
            ));
        }
        let is_of_rewind = |problem: &String| problem.ends_with(REWIND_MAY_BE_UNDONE);
        if problems.iter().any(is_of_rewind) {
            self.problems.retain(|general| !is_of_rewind(general));
        }
        self.problems.append(&mut problems);
        self.report.foreign_rows += seen.saturating_sub(self.loaded);
        self.report.erased_rows = self.erased.min(self.loaded.saturating_sub(seen));
        match self.loaded.saturating_sub(seen) - self.report.erased_rows {
            0 => {}
            missing if position.has_foreign_deletes => self.report.deleted_rows = missing,
            missing => self.problems.push(format!(
                "lacks {missing} loaded rows that have neither expired nor been erased (T1)"
            )),
        }
    }
}
