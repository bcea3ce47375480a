//! Selects the finished tasks that a run publishes, and composes its manifest.

use std::collections::BTreeMap;

use broker_protocol::record::{ContentHash, RecordFingerprint};
use loader_rows::field_counts::FieldCounts;
use loader_rows::untaken::Untaken;
use uuid::Uuid;

use crate::layout::RunNumber;
use crate::manifest::{Alert, Drift, FileFormat, JudgedRun, LoadedRange, Manifest, PartitionState};
use crate::plan::{Plan, PlannedPartition};
use crate::report::AttemptReport;

/// The tasks selected for publishing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CompletedTasks {
    /// The reports of the selected tasks, by task number.
    pub reports: BTreeMap<u32, AttemptReport>,
    /// True if some tasks of the plan are missing.
    pub partial: bool,
}

impl CompletedTasks {
    /// Selects, per partition, the finished tasks that are contiguous with its start. A task with several
    /// partitions must be contiguous for all of them.
    #[must_use]
    pub fn choose(plan: &Plan, mut done: BTreeMap<u32, AttemptReport>) -> Self {
        let mut completed = Self {
            partial: done.len() < plan.tasks.len(),
            ..Self::default()
        };
        let mut ends: BTreeMap<_, i64> = plan
            .partitions
            .iter()
            .map(|p| ((&p.topic, p.partition), p.start))
            .collect();
        // Tasks are numbered in the order of their ranges, so one pass suffices.
        for task in &plan.tasks {
            let contiguous = task
                .ranges
                .iter()
                .all(|range| ends.get(&(&range.topic, range.partition)) == Some(&range.start));
            let Some(report) = done.remove(&task.task) else {
                continue;
            };
            if !contiguous {
                completed.partial = true;
                continue;
            }
            for range in &task.ranges {
                ends.insert((&range.topic, range.partition), range.end);
            }
            completed.reports.insert(task.task, report);
        }
        completed
    }

    /// Returns the last data record that each task read in a partition, in the order of their offsets.
    pub fn records_read(
        &self,
        planned: &PlannedPartition,
    ) -> impl DoubleEndedIterator<Item = RecordFingerprint> {
        let reports = self
            .reports
            .values()
            .filter(|report| report.has_read(&planned.topic));
        reports.filter_map(|report| report.last_records.get(&planned.partition).copied())
    }

    /// Returns the hash of the last of [`Self::records_read`], unless an earlier release has run its task.
    fn last_content(&self, planned: &PlannedPartition) -> Option<ContentHash> {
        let last = self.reports.values().rfind(|report| {
            report.has_read(&planned.topic) && report.last_records.contains_key(&planned.partition)
        })?;
        last.last_contents.get(&planned.partition).copied()
    }

    /// Returns the last marker of an aborted transaction that the tasks read in a partition.
    fn last_abort(&self, planned: &PlannedPartition) -> Option<RecordFingerprint> {
        let mut reports = self
            .reports
            .values()
            .filter(|report| report.has_read(&planned.topic))
            .rev();
        reports.find_map(|report| report.last_aborts.get(&planned.partition).copied())
    }

    /// Returns the first data record that the tasks read in each leader epoch of a partition.
    fn epoch_starts(&self, planned: &PlannedPartition) -> BTreeMap<i32, RecordFingerprint> {
        let mut starts = BTreeMap::new();
        for report in self
            .reports
            .values()
            .rev()
            .filter(|report| report.has_read(&planned.topic))
        {
            starts.extend(
                report
                    .epoch_starts
                    .get(&planned.partition)
                    .into_iter()
                    .flatten(),
            );
        }
        starts
    }

    /// Sums the tasks' evidence of drift.
    #[must_use]
    pub fn field_counts(&self) -> FieldCounts {
        let mut sum = FieldCounts::default();
        for fields in self.reports.values().flat_map(|report| &report.fields) {
            sum.add(fields);
        }
        sum
    }

    /// Sums the untaken data of the tasks.
    #[must_use]
    pub fn untaken(&self) -> Untaken {
        let rows =
            |report: &AttemptReport| report.ranges.iter().map(|range| range.counts.rows).sum();
        Untaken::of_run(
            self.reports
                .values()
                .map(|report| (&report.untaken, rows(report))),
        )
    }
}

/// Builds the manifest of the selected tasks on top of `base`.
#[must_use]
pub fn compose(
    plan: &Plan,
    completed: &CompletedTasks,
    run: Uuid,
    base: Option<&Manifest>,
) -> Manifest {
    let ranges = merge_ranges(completed);
    let mut files: Vec<_> = completed
        .reports
        .values()
        .flat_map(|report| report.files.values().cloned())
        .collect();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    let claims = claims(plan, completed, base);
    let mut manifest = Manifest {
        number: base.map_or(RunNumber(1), |manifest| manifest.number.next()),
        uuid: run,
        previous: base.map(Manifest::run_ref),
        job: plan.job.clone(),
        build: plan.build.clone(),
        planned_at_ms: plan.planned_at_ms,
        schema: plan.schema.clone(),
        grouping: plan.grouping.clone(),
        partitions: positions(plan, completed, &ranges, base),
        ranges,
        cluster_id: plan.source.cluster_id.clone(),
        files,
        accepted_gaps: plan.accepted_gaps.clone(),
        left_out: plan.left_out.clone(),
        unknown_fields: completed
            .reports
            .values()
            .map(|report| report.unknown_fields)
            .sum(),
        event_time_from: event_time_from(completed),
        partial: completed.partial,
        complete_hours: claims.0,
        complete_before_ms: claims.1,
        untaken: completed.untaken(),
        rewind: None,
        file_format: plan
            .avro_files
            .map_or(FileFormat::Parquet, |_| FileFormat::Avro),
        compatibility: plan.parquet.compatibility,
        table: plan.table.clone(),
        converted: None,
        given_up: false,
        retry: None,
        alert: None,
        drift: None,
        packing: base.and_then(|run| run.packing),
        rewrites: base.map(|run| run.rewrites.clone()).unwrap_or_default(),
        rewritten: false,
        exported: plan.exported || base.is_some_and(|run| run.exported),
        current: plan
            .current
            .as_ref()
            .map(|current| current.published(completed.partial)),
    };

    if let Some(rules) = plan.drift {
        let mut drift = Drift::after(base);
        drift.add_load(
            JudgedRun {
                run: &manifest,
                fields: &completed.field_counts(),
                rules,
            },
            base,
        );
        manifest.set_drift(drift);
    } else {
        let own = plan
            .quarantine
            .and_then(|limits| limits.alert(&manifest, manifest.counts().rejected));
        manifest.alert = Alert::sum(base.and_then(|run| run.alert), own);
    }
    manifest
}

/// Returns the positions of `base`, advanced by the loaded ranges.
fn positions(
    plan: &Plan,
    completed: &CompletedTasks,
    ranges: &[LoadedRange],
    base: Option<&Manifest>,
) -> Vec<PartitionState> {
    let mut partitions: BTreeMap<_, PartitionState> = base
        .map_or(&[][..], |manifest| &manifest.partitions)
        .iter()
        .map(|state| (state.key.clone(), state.unmoved()))
        .collect();
    // After a move or a rename, a position continues under a new key, and another topic may take its old one.
    let previous: Vec<_> = plan
        .partitions
        .iter()
        .map(|planned| partitions.remove(&planned.previous_key()?))
        .collect();
    for (planned, before) in plan.partitions.iter().zip(previous) {
        let key = plan.key(&planned.topic, planned.partition);
        let loaded = ranges
            .iter()
            .find(|r| r.topic == planned.topic && r.partition == planned.partition);
        let mut state = moved_state(planned, loaded, before.as_ref(), key.clone());
        let continued = before.as_ref().filter(|_| !plan.has_gap(&key));
        let read = completed.records_read(planned).next_back();
        state.last_record = read.or_else(|| continued?.last_record);
        state.last_content = match read {
            Some(_) => completed.last_content(planned),
            None => continued.and_then(|before| before.last_content),
        };
        let abort = completed
            .last_abort(planned)
            .or_else(|| continued?.last_abort);
        state.last_abort = abort.filter(|abort| {
            state
                .last_record
                .is_some_and(|last| last.offset < abort.offset)
        });
        let mut starts = completed.epoch_starts(planned);
        // A position that ends with a marker may be in an epoch of which no record was read yet.
        let ends_with_record = |before: &&PartitionState| {
            before
                .last_record
                .is_some_and(|last| last.offset + 1 == before.end)
        };
        if let Some(before) = continued
            .filter(|before| before.key == key)
            .filter(ends_with_record)
        {
            starts.remove(&before.leader_epoch);
        }
        state.epoch_starts = starts.into_values().collect();
        state.copy_of = plan.copies.get(planned.topic.as_str()).cloned();
        partitions.insert(key, state);
    }
    partitions.into_values().collect()
}

fn event_time_from(completed: &CompletedTasks) -> Vec<u64> {
    let mut sums = Vec::new();
    for report in completed.reports.values() {
        sums.resize(sums.len().max(report.event_time_from.len()), 0);
        for (sum, rows) in sums.iter_mut().zip(&report.event_time_from) {
            *sum += rows;
        }
    }
    sums
}

/// Returns the claims that `base` has not already made. A partial run makes none.
fn claims(
    plan: &Plan,
    completed: &CompletedTasks,
    base: Option<&Manifest>,
) -> (Vec<crate::manifest::CompleteHour>, Option<i64>) {
    let before = base.and_then(|manifest| manifest.complete_before_ms);
    if completed.partial {
        return (Vec::new(), before);
    }
    let hours = plan.complete_hours.iter();
    let new = hours.filter(|hour| before.is_none_or(|before| hour.hour_start_ms >= before));
    (new.cloned().collect(), before.max(plan.complete_before_ms))
}

fn moved_state(
    planned: &PlannedPartition,
    loaded: Option<&LoadedRange>,
    before: Option<&PartitionState>,
    key: crate::manifest::PartitionKey,
) -> PartitionState {
    // Record the epoch of the last batch read, not the partition's current epoch. Only then can
    // `OffsetForLeaderEpoch` detect a truncation below the end.
    let epoch_of_data = loaded
        .map(|range| range.leader_epoch)
        .filter(|epoch| *epoch >= 0);
    let epoch = match (epoch_of_data, before) {
        // The epoch of the last batch read may end inside skipped offsets, which would look like a truncation.
        _ if loaded.is_some_and(|range| range.counts.skipped > 0) => planned.leader_epoch,
        (Some(epoch), _) => epoch,
        // Nothing was read, so the previous epoch still holds unless there is a gap or it is another cluster's.
        (None, Some(before))
            if (before.end, before.topic_id) == (planned.start, planned.topic_id)
                && before.key == key =>
        {
            before.leader_epoch
        }
        (None, Some(_)) => -1,
        (None, None) => planned.leader_epoch,
    };
    PartitionState {
        key,
        topic_id: planned.topic_id,
        start: planned.start,
        end: loaded.map_or(planned.start, |range| range.end),
        leader_epoch: epoch,
        last_record: None,
        last_content: None,
        last_abort: None,
        epoch_starts: Vec::new(),
        copy_of: None,
    }
}

/// Returns the ranges of the selected tasks, with adjacent ranges merged.
fn merge_ranges(completed: &CompletedTasks) -> Vec<LoadedRange> {
    let mut all: Vec<_> = completed
        .reports
        .values()
        .flat_map(|report| report.ranges.iter().cloned())
        .collect();
    all.sort_by(|a, b| (&a.topic, a.partition, a.start).cmp(&(&b.topic, b.partition, b.start)));
    let mut merged: Vec<LoadedRange> = Vec::new();
    for range in all {
        match merged.last_mut() {
            Some(last)
                if last.topic == range.topic
                    && last.partition == range.partition
                    && last.end == range.start =>
            {
                last.end = range.end;
                last.counts.add(&range.counts);
                if range.leader_epoch >= 0 {
                    last.leader_epoch = range.leader_epoch;
                }
            }
            _ => merged.push(range),
        }
    }
    merged
}
