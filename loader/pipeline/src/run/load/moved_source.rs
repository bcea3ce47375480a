//! Stops a load of a copy whose datacentre has moved to a new cluster, and taken its history there.
//!
//! The job's own brokers are the same, so only the copy's origin shows the move. Its records then tell where to go on.

use loader_dataset::manifest::{Manifest, PartitionState};

use super::new_cluster::{GUIDE, Migration, earlier_runs, probes};
use super::{Driver, Load};
use crate::error::{Error, refused};
use crate::source::moved_records::{RecordSearch, accept_other_times};
use crate::source::snapshot::{SourceSnapshot, TopicSnapshot};

impl Load {
    /// Refuses a copy from a cluster that is new to the dataset, if it has records that were loaded from another one.
    pub(super) async fn refuse_moved_source(
        &self,
        driver: &Driver,
        newest: &Manifest,
        source: &SourceSnapshot,
    ) -> Result<(), Error> {
        // A backup needs the new copy whole, and an operator who names the offsets has found the place.
        if self.job.backup.is_some() || self.continue_at.is_some() {
            return Ok(());
        }

        let mut replaced = Migration::default();
        let mut added = Migration::default();
        let mut runs = Vec::new();
        for topic in &source.topics {
            for positions in positions_from_other_origins(newest, source, topic) {
                let is_replaced = positions.iter().any(|state| state.key.topic == topic.topic);
                if !is_replaced && self.accept_cluster {
                    continue;
                }
                if runs.is_empty() {
                    runs = earlier_runs(&driver.place, newest).await?;
                }
                let search = RecordSearch {
                    client: &driver.client,
                    job: &self.job,
                    topic,
                    probes: probes(&runs, &positions),
                    positions,
                    last_load_ms: newest.planned_at_ms,
                    is_exhaustive: is_replaced,
                };
                let migration = if is_replaced {
                    &mut replaced
                } else {
                    &mut added
                };
                self.add_findings(&search, is_replaced, migration).await?;
            }
        }

        let problem =
            "a mirror now copies from a new cluster, which has records that are loaded already";
        if replaced.reloads_records {
            let problem = format!("{problem}, so --accept-gap would load them twice");
            return Err(replaced.advise(problem, "load once with --continue-at offsets.txt"));
        }
        if added.reloads_records {
            let load = "set `source.start = \"offsets:offsets.txt\"`, and load once with --accept-cluster; then remove that key. \
                If the records only look alike, that flag alone loads them all";
            return Err(added.advise(problem.to_owned(), load));
        }
        Ok(())
    }

    async fn add_findings(
        &self,
        search: &RecordSearch<'_>,
        is_replaced: bool,
        migration: &mut Migration,
    ) -> Result<(), Error> {
        let topic = search.topic;
        let mut findings = search.run().await?;

        // Records with other times may be other records, so they change the advice but do not overrule the flag.
        if is_replaced && !self.accept_gap {
            accept_other_times(&search.positions, &mut findings);
        }
        if findings.values().any(|found| found.last_loaded.is_some()) {
            migration.reloads_records = true;
            let proposal = &mut migration.proposal;
            proposal.add_topic(&topic.topic, &search.positions, &findings);
        } else if is_replaced && topic.is_stale_copy(self.now_ms) {
            return Err(refused(
                format!(
                    "{} is now a copy from a new cluster, and may yet get records that are loaded already",
                    topic.topic
                ),
                format!("load again once `logferry mirror list` shows it as current; see {GUIDE}"),
            ));
        }
        Ok(())
    }
}

/// Returns the positions in each topic that had the same name for its producers, but in another cluster. It returns none once
/// the dataset has loaded the topic itself.
fn positions_from_other_origins<'a>(
    newest: &'a Manifest,
    source: &SourceSnapshot,
    topic: &TopicSnapshot,
) -> Vec<Vec<&'a PartitionState>> {
    let is_loaded = |state: &PartitionState| state.topic_ids().any(|id| Some(id) == topic.topic_id);
    let Some(origin) = &topic.origin else {
        return Vec::new();
    };
    if newest.partitions.iter().any(is_loaded) {
        return Vec::new();
    }

    let is_predecessor = |state: &PartitionState| {
        state.key.cluster_id == source.cluster_id
            && state
                .copy_of
                .as_ref()
                .is_some_and(|old| old.topic == origin.topic && old.cluster_id != origin.cluster_id)
    };
    let topics = newest.partitions.chunk_by(|one, next| {
        (&one.key.cluster_id, &one.key.topic) == (&next.key.cluster_id, &next.key.topic)
    });
    topics
        .filter(|states| states.iter().any(is_predecessor))
        .map(Vec::from_iter)
        .collect()
}
