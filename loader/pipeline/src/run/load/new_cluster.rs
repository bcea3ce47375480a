//! Stops a job whose brokers belong to a cluster that is new to its dataset.
//!
//! The brokers may be wrong, or a further datacentre's, or the job may have moved to a cluster that has its history at other
//! offsets. Only the records tell the last case, in which loading the cluster as a further one would double them.

use broker_client::protocol::TopicName;
use broker_client::protocol::record::RecordFingerprint;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PartitionState};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_dataset::{DatasetLocation, Error as DatasetError};

use super::{Driver, Load};
use crate::error::{Error, refused};
use crate::job::StartAt;
use crate::source::moved_records::{Proposal, RecordSearch};
use crate::source::snapshot::SourceSnapshot;

/// The job's newest loads from which probes are taken.
const PROBED_LOADS: usize = 3;
const PROBES_PER_LOAD: usize = 4;
const GUIDE: &str = "`logferry docs move-to-a-new-cluster`";

/// The result of the search in all topics.
#[derive(Default)]
struct Migration {
    proposal: Proposal,
    /// True if the plan would read records that the dataset has.
    reloads_records: bool,
    /// True if a topic has another name than in the old cluster.
    is_renamed: bool,
}

impl Load {
    /// Refuses a cluster that is new to the dataset if this job has loaded from another one. Only such a load reads older
    /// manifests.
    pub(super) async fn refuse_new_cluster(
        &self,
        driver: &Driver,
        newest: &Manifest,
        source: &SourceSnapshot,
        plan: &Plan,
    ) -> Result<(), Error> {
        let continued = self.job.source.continues_cluster.as_deref();
        if has_cluster(newest, &source.cluster_id)
            || continued.is_some_and(|id| has_cluster(newest, id))
            || plan.partitions.iter().any(PlannedPartition::is_renamed)
        {
            return Ok(());
        }
        let loads = self.own_loads(&driver.place, newest).await?;
        let Some(last_load) = loads.first() else {
            return Ok(());
        };

        let mut migration = Migration::default();
        for topic in &source.topics {
            let positions = positions_of(newest, &last_load.cluster_id, &topic.topic);
            let Some(first) = positions.first() else {
                continue;
            };
            migration.is_renamed |= first.key.topic != topic.topic;
            let search = RecordSearch {
                client: &driver.client,
                job: &self.job,
                topic,
                probes: probes(&loads, &positions),
                positions,
                last_load_ms: last_load.planned_at_ms,
                is_exhaustive: self.accept_cluster && self.job.source.start == StartAt::Earliest,
            };
            let findings = search.run().await?;
            migration
                .proposal
                .add_topic(&topic.topic, &search.positions, &findings);
            migration.reloads_records |= plan.partitions.iter().any(|planned| {
                let found = findings.get(&planned.partition);
                planned.topic == topic.topic
                    && found.is_some_and(|found| found.last_loaded >= Some(planned.start))
            });
        }

        if self.accept_cluster && !migration.reloads_records {
            return Ok(());
        }
        Err(migration.refusal(last_load, &source.cluster_id))
    }

    /// Returns this job's newest loads, newest first and without their files.
    async fn own_loads(
        &self,
        place: &DatasetLocation,
        newest: &Manifest,
    ) -> Result<Vec<Manifest>, Error> {
        let mut loads = Vec::new();
        for number in (1..=newest.number.0).rev() {
            let mut run = match read_manifest(place, RunNumber(number)).await {
                // A load requires only the newest manifest to be valid.
                Err(DatasetError::Damaged { .. } | DatasetError::Inconsistent { .. }) => continue,
                read => read?,
            };
            if run.job == self.job.name
                && run.kind().may_be_load()
                && has_cluster(newest, &run.cluster_id)
            {
                run.files.clear();
                loads.push(run);
            }
            if loads.len() == PROBED_LOADS {
                break;
            }
        }
        Ok(loads)
    }
}

fn has_cluster(run: &Manifest, cluster_id: &str) -> bool {
    run.partitions
        .iter()
        .any(|state| state.key.cluster_id == cluster_id)
}

/// Returns a cluster's positions in the topic of this name, or of this name without a prefix such as `dc1.`.
fn positions_of<'a>(
    run: &'a Manifest,
    cluster_id: &str,
    topic: &TopicName,
) -> Vec<&'a PartitionState> {
    let mut name = topic.as_str();
    loop {
        let is_of_topic = |state: &&PartitionState| {
            state.key.cluster_id == cluster_id && state.key.topic.as_str() == name
        };
        let positions: Vec<_> = run.partitions.iter().filter(is_of_topic).collect();
        match name.split_once('.') {
            Some((_, rest)) if positions.is_empty() => name = rest,
            _ => return positions,
        }
    }
}

/// Picks a few records that these loads have read, and that no rewind has taken back.
fn probes(loads: &[Manifest], positions: &[&PartitionState]) -> Vec<RecordFingerprint> {
    let mut probes = Vec::new();
    for run in loads {
        let mut records: Vec<RecordFingerprint> = Vec::new();
        for position in positions {
            let Some(state) = run.partition(&position.key) else {
                continue;
            };
            let known = state.last_record.iter().chain(state.epoch_starts.first());
            records.extend(
                known.filter(|record| record.offset < position.end && !probes.contains(*record)),
            );
        }
        probes.extend(records.into_iter().take(PROBES_PER_LOAD));
    }
    probes
}

impl Migration {
    fn refusal(&self, last_load: &Manifest, new: &str) -> Error {
        let old = &last_load.cluster_id;
        let changed = format!(
            "job `{}` has loaded this dataset from cluster `{old}`, but its brokers now belong to cluster `{new}`",
            last_load.job
        );
        if !self.reloads_records {
            return refused(
                format!(
                    "{changed}, where the last loaded records were not found among those to load"
                ),
                format!(
                    "correct `source.brokers`; or, if this cluster has only other records, as a further datacentre does, \
                     run once with --accept-cluster; or, if the old cluster is being copied there, wait until the copy has \
                     caught up, and see {GUIDE}"
                ),
            );
        }

        let Proposal { lines, doubts } = &self.proposal;
        let problem = format!(
            "{changed}, which has records that are loaded already, so --accept-cluster would double them"
        );
        let save = format!("run `printf '%s\\n' {} >> offsets.txt`", lines.join(" "));
        let load = if self.is_renamed {
            "set `source.start = \"offsets:offsets.txt\"`, and load once with --accept-cluster"
                .to_owned()
        } else {
            format!(
                "set `source.continues_cluster = \"{old}\"`, and load once with --continue-at offsets.txt"
            )
        };
        if doubts.is_empty() {
            return refused(problem, format!("to move the job there, {save}, {load}"));
        }
        let choose = if lines.is_empty() {
            "choose the offsets".to_owned()
        } else {
            format!("{save}, add the other offsets")
        };
        refused(
            format!("{problem}; {}", doubts.join("; ")),
            format!(
                "if the copy is behind, wait and load again; otherwise {choose} as {GUIDE} describes, {load}"
            ),
        )
    }
}
