//! Finds the files of rejected records that still count.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use broker_client::selection::fits;
use loader_dataset::data_file::FileRows;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, SupersededFile};

use crate::dataset::{DatasetFile, OpenDataset, Snapshot};
use crate::error::{Error, refused};
use crate::job::JobConfig;
use crate::maintenance::stored_records::{self, StoredBatch};
use crate::rejected::rejected_schema;
use crate::source::snapshot::{SourceSnapshot, TopicSnapshot};

/// An intact file of rejected records that have their bytes.
pub(super) struct RejectedFile {
    /// Its entry in the manifest of a retry, without an outcome.
    pub(super) entry: SupersededFile,
    pub(super) contents: DatasetFile,
    /// The job that wrote it.
    job: String,
    /// The cluster and the topics of its records.
    pub(super) source: SourceSnapshot,
}

#[derive(Default)]
pub(super) struct RejectedFiles {
    /// Oldest first.
    pub(super) files: Vec<RejectedFile>,
    /// The number of records in the other files, by the reason that they cannot be tried.
    pub(super) not_tried: BTreeMap<&'static str, u64>,
    /// The number of all rejected records, for each run that has raised an alert or carries its sums.
    pub(super) under_alert: BTreeMap<RunNumber, u64>,
}

impl RejectedFiles {
    pub(super) async fn list(
        dataset: &OpenDataset,
        snapshot: &mut Snapshot<'_>,
    ) -> Result<Self, Error> {
        if snapshot.runs.missing() > 0 {
            return Err(refused(
                "runs are missing, and one of them may be a retry; `logferry verify` names them",
                "restore them, or give them up with `logferry prune JOB --missing`",
            ));
        }
        let (place, mut found) = (&dataset.place, Self::default());
        let (job, mut own_clusters) = (dataset.session.job(), BTreeSet::new());
        let (mut is_before_loss, mut by_origin) = (false, BTreeMap::<_, u64>::new());
        while !snapshot.runs.are_all_pruned()
            && let Some(live) = snapshot.next_after(RunNumber(0)).await?
        {
            if live.state != RunState::Published {
                continue;
            }
            let run = &live.manifest;
            if run.job == job.name && !run.ranges.is_empty() {
                own_clusters.insert(run.cluster_id.clone());
            }
            is_before_loss |= run.kind().is_lost() && snapshot.is_table;
            for file in live
                .files
                .iter()
                .rev()
                .filter(|file| file.kind == FileKind::Rejected)
            {
                let (entry, version) = (
                    run.to_supersede(file),
                    snapshot.removals.intact(place, run, file).await?,
                );
                let records = version.unwrap_or(file).rows;
                *by_origin.entry(entry.origin.run.uuid).or_default() += records;
                let source = source_of(run, file.task, snapshot.newest.as_ref().unwrap_or(run));
                let cause = match version {
                    _ if records == 0 => continue,
                    _ if run.schema.privacy.is_some() => {
                        "`[privacy]` kept none of their bytes; only a rewind reads them again"
                    }
                    _ if is_before_loss => {
                        "a later run is lost, and the table may have their rows from it; `logferry files JOB --rejected` lists them"
                    }
                    None => "their file is missing or damaged; see `logferry verify`",
                    Some(version) => {
                        found.files.push(RejectedFile {
                            entry,
                            contents: DatasetFile::of_run(
                                place,
                                run,
                                version,
                                &run.file_schema(FileKind::Rejected),
                            )?,
                            job: run.job.clone(),
                            source,
                        });
                        continue;
                    }
                };
                *found.not_tried.entry(cause).or_default() += records;
            }
            let rejected = by_origin.remove(&run.uuid).unwrap_or(0);
            if run.raises_alert() || run.drift.is_some() {
                found.under_alert.insert(run.number, rejected);
            }
        }
        found.leave_out_other_jobs(job, snapshot, &own_clusters);
        found.files.reverse();
        Ok(found)
    }

    /// Keeps this job's filter and masks away from the records of another.
    fn leave_out_other_jobs(
        &mut self,
        job: &JobConfig,
        snapshot: &Snapshot<'_>,
        own_clusters: &BTreeSet<String>,
    ) {
        let positions = snapshot.newest.iter().flat_map(|run| &run.partitions);
        let has_one_cluster =
            BTreeSet::from_iter(positions.map(|state| &state.key.cluster_id)).len() == 1;
        let is_of_other_job = |file: &mut RejectedFile| {
            let is_own_cluster = has_one_cluster || own_clusters.contains(&file.source.cluster_id);
            let is_selected = |topic: &TopicSnapshot| {
                job.source
                    .topics
                    .iter()
                    .any(|pattern| fits(pattern, topic.topic.as_str()))
            };
            file.job != job.name && !(is_own_cluster && file.source.topics.iter().any(is_selected))
        };
        for file in self.files.extract_if(.., is_of_other_job) {
            *self.not_tried.entry("another job loads their topic or their cluster; retry with that job, or under its `name`").or_default() += file.entry.records;
        }
    }
}

impl RejectedFile {
    pub(super) async fn batches(&self) -> Result<FileRows, Error> {
        Ok(self.contents.read(&rejected_schema(), None).await?)
    }

    /// Restores the records of one of its [`Self::batches`].
    pub(super) fn records(&self, rows: &RecordBatch) -> Result<Vec<StoredBatch>, Error> {
        Ok(stored_records::batches_of(rows).ok_or_else(|| {
            self.contents
                .stored()
                .invalid("it does not hold rejected records")
        })?)
    }
}

/// Describes the source of a task's rejected records.
fn source_of(run: &Manifest, task: u32, newest: &Manifest) -> SourceSnapshot {
    let retried = run
        .superseded()
        .get(task as usize)
        .into_iter()
        .flat_map(|file| &file.ranges);
    let ranges = run.ranges.iter().chain(retried.map(|range| &range.span));
    let names = ranges
        .filter(|range| range.counts.rejected > 0)
        .map(|range| &range.topic);
    stored_records::source_of(
        &run.origin_of(task).cluster_id,
        names.collect(),
        &[run, newest],
    )
}
