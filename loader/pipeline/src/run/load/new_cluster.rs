//! Stops a job whose brokers belong to a cluster that is new to its dataset.
//!
//! The brokers may be wrong, or a further datacentre's, or the job may have moved to a cluster that has its history at other
//! offsets. Only the records tell the last case, in which loading the cluster as a further one would double them.

use std::collections::BTreeSet;

use broker_client::protocol::TopicName;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PartitionState};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_dataset::{DatasetLocation, Error as DatasetError};

use super::{Driver, Load};
use crate::error::{Error, refused};
use crate::job::StartAt;
use crate::source::loaded_records::LoadedRecords;
use crate::source::moved_records::{Proposal, RecordSearch, accept_other_times, have_same_offsets};
use crate::source::snapshot::SourceSnapshot;

/// Probed runs lie apart by their distance from the last load, divided by this. A year of hourly loads has about 70 of them.
const PROBE_DENSITY: u64 = 8;
pub(super) const GUIDE: &str = "`logferry docs move-to-a-new-cluster`";

/// The result of the search in all topics.
#[derive(Default)]
pub(super) struct Migration {
    pub(super) proposal: Proposal,
    /// True if the plan would read records that the dataset has.
    pub(super) reloads_records: bool,
    /// True if a topic has another name than in the old cluster.
    is_renamed: bool,
}

impl Load {
    /// Refuses a cluster that is new to the dataset if this job has loaded from another one, or if it has loaded records.
    /// Only such a load reads older manifests.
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

        let own_load = self.last_own_load(&driver.place, newest).await?;
        if own_load.is_none() && self.accept_cluster {
            return Ok(());
        }

        let last_load = own_load.as_ref().unwrap_or(newest);
        let earlier_runs = earlier_runs(&driver.place, last_load).await?;
        let search = NewClusterSearch {
            load: self,
            earlier_runs: &earlier_runs,
            is_same_job: own_load.is_some(),
            last_load_ms: last_load.planned_at_ms,
            driver,
            newest,
            source,
            plan,
        };
        let new = &source.cluster_id;
        if own_load.is_some() {
            let old = &last_load.cluster_id;
            let migration = search.run(old).await?;
            if self.accept_cluster && !migration.reloads_records {
                return Ok(());
            }
            let changed = format!(
                "job `{}` has loaded this dataset from cluster `{old}`, but its brokers now belong to cluster `{new}`",
                self.job.name
            );
            if self.job.backup.is_some() && !migration.reloads_records {
                let remedy = format!(
                    "if this cluster replaces a lost one, run `logferry restore` on this job first; otherwise {}",
                    other_cluster_remedy()
                );
                return Err(refused(changed, remedy));
            }
            return Err(migration.refusal(&changed, old));
        }

        // A new job usually adds a datacentre, but it may be a copy of the old job's file.
        let clusters: BTreeSet<_> = newest
            .partitions
            .iter()
            .map(|state| &state.key.cluster_id)
            .collect();
        for old in clusters {
            let migration = search.run(old).await?;
            if migration.reloads_records {
                let changed = format!(
                    "this dataset was loaded from cluster `{old}`, and job `{}` reads cluster `{new}`",
                    self.job.name
                );
                return Err(migration.refusal(&changed, old));
            }
        }
        Ok(())
    }

    async fn last_own_load(
        &self,
        place: &DatasetLocation,
        newest: &Manifest,
    ) -> Result<Option<Manifest>, Error> {
        for number in (1..=newest.number.0).rev() {
            if let Some(run) = read_without_files(place, RunNumber(number)).await?
                && run.job == self.job.name
                && run.kind().may_be_load()
                && has_cluster(newest, &run.cluster_id)
            {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }
}

/// A load from a cluster that is new to its dataset.
struct NewClusterSearch<'a> {
    load: &'a Load,
    /// The runs whose records are looked for.
    earlier_runs: &'a [Manifest],
    last_load_ms: i64,
    /// True if this job has loaded from the old cluster.
    is_same_job: bool,
    driver: &'a Driver,
    newest: &'a Manifest,
    source: &'a SourceSnapshot,
    plan: &'a Plan,
}

impl NewClusterSearch<'_> {
    /// Searches all topics for the records of the `old` cluster.
    async fn run(&self, old: &str) -> Result<Migration, Error> {
        let Self {
            load,
            earlier_runs,
            last_load_ms,
            driver,
            newest,
            source,
            plan,
            ..
        } = *self;

        let mut migration = Migration::default();
        for topic in &source.topics {
            let positions = positions_of(newest, old, &topic.topic);
            let Some(first) = positions.first() else {
                continue;
            };
            migration.is_renamed |= first.key.topic != topic.topic;
            let search = RecordSearch {
                client: &driver.client,
                job: &load.job,
                topic,
                probes: probes(earlier_runs, &positions),
                positions,
                last_load_ms,
                is_exhaustive: load.accept_cluster && load.job.source.start == StartAt::Earliest,
            };
            let mut findings = search.run().await?;
            // Records with other times may be other records, so they change the advice but do not overrule the flag.
            if !load.accept_cluster
                && (self.is_same_job || !have_same_offsets(&search.positions, &findings))
            {
                accept_other_times(&search.positions, &mut findings);
            }

            migration
                .proposal
                .add_topic(&topic.topic, &search.positions, &findings);
            migration.reloads_records |= plan.partitions.iter().any(|planned| {
                let found = findings.get(&planned.partition);
                planned.topic == topic.topic
                    && found.is_some_and(|found| found.last_loaded >= Some(planned.start))
            });
        }

        Ok(migration)
    }
}

/// Reads the runs whose records are looked for.
pub(super) async fn earlier_runs(
    place: &DatasetLocation,
    last_load: &Manifest,
) -> Result<Vec<Manifest>, Error> {
    let mut runs = Vec::new();
    for number in probed_runs(last_load.number) {
        runs.extend(read_without_files(place, number).await?);
    }
    Ok(runs)
}

/// Reads a manifest without its files; `None` if it is damaged, because a load requires only the newest to be valid.
async fn read_without_files(
    place: &DatasetLocation,
    number: RunNumber,
) -> Result<Option<Manifest>, Error> {
    let mut run = match read_manifest(place, number).await {
        Err(DatasetError::Damaged { .. } | DatasetError::Inconsistent { .. }) => return Ok(None),
        read => read?,
    };
    run.files = Vec::new();
    Ok(Some(run))
}

/// Returns runs from the whole history, newest first, because the copy may be far behind.
fn probed_runs(last_load: RunNumber) -> impl Iterator<Item = RunNumber> {
    std::iter::successors(Some(last_load), move |run| {
        let step = ((last_load.0 - run.0) / PROBE_DENSITY).max(1);
        (run.0 > 1).then(|| RunNumber(run.0.saturating_sub(step).max(1)))
    })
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

/// Returns records that these runs have read, and that no rewind has taken back.
pub(super) fn probes(runs: &[Manifest], positions: &[&PartitionState]) -> LoadedRecords {
    let mut probes = LoadedRecords::default();
    for run in runs {
        for position in positions {
            let Some(state) = run
                .partition(&position.key)
                .filter(|state| state.end <= position.end)
            else {
                continue;
            };
            if let Some(last) = state.last_record {
                probes.insert(last, state.last_content);
            }
            if let Some(first) = state.epoch_starts.first() {
                probes.insert(*first, None);
            }
        }
    }
    probes
}

fn other_cluster_remedy() -> String {
    format!(
        "correct `source.brokers`; or, if this cluster has only other records, as a further datacentre does, run once with \
         --accept-cluster; or, if the old cluster is being copied there, wait until the copy has caught up, and see {GUIDE}"
    )
}

impl Migration {
    fn refusal(&self, changed: &str, old: &str) -> Error {
        if !self.reloads_records {
            return refused(
                format!(
                    "{changed}, where the last loaded records were not found among those to load"
                ),
                other_cluster_remedy(),
            );
        }

        let problem = format!(
            "{changed}, which has records that are already in the dataset, so --accept-cluster alone would load them twice"
        );
        let load = if self.is_renamed {
            "set `source.start = \"offsets:offsets.txt\"`, and load once with --accept-cluster"
                .to_owned()
        } else {
            format!(
                "set `source.continues_cluster = \"{old}\"`, and load once with --continue-at offsets.txt"
            )
        };
        self.advise(problem, &load)
    }

    /// Returns the steps that move the job. They end with those of the `load`.
    pub(super) fn advise(&self, problem: String, load: &str) -> Error {
        let Proposal { lines, doubts } = &self.proposal;
        let save = format!("run `printf '%s\\n' {} >> offsets.txt`", lines.join(" "));
        if doubts.is_empty() {
            return refused(
                problem,
                format!("see {GUIDE}; to move the job there, {save}, {load}"),
            );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_reach_the_first_run_of_a_year_through_few_manifests() {
        let runs: Vec<_> = probed_runs(RunNumber(8_760)).map(|run| run.0).collect();
        assert!(runs.starts_with(&[8_760, 8_759, 8_758]) && runs.ends_with(&[1]));
        assert!((60..80).contains(&runs.len()), "{runs:?}");
    }
}
