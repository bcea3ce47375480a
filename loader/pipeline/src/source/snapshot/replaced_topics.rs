//! `load --continue-at`: the offsets at which a dataset goes on in topics that have replaced the loaded ones.

use std::path::Path;

use broker_client::protocol::TopicName;
use broker_client::{Client, RecordMatch};
use loader_dataset::manifest::Manifest;
use loader_dataset::manifest::PartitionState;

use super::{SourceSnapshot, TopicSnapshot};
use crate::error::{Error, refused};
use crate::job::JobConfig;
use crate::source::loaded_records::{CopiedRecord, read_copy};
use crate::source::start_offsets::file;

const CORRECT_OR_ACCEPT: &str = "correct the offset, or add --accept-gap to use it anyway";

impl SourceSnapshot {
    /// Sets `continue_at` in each log that has replaced the one of its position in the dataset.
    /// Unless gaps are accepted, the record before that offset must be the last one that was loaded.
    pub(crate) async fn continue_replaced_topics(
        &mut self,
        client: &Client,
        job: &JobConfig,
        newest: Option<&Manifest>,
        path: &Path,
        accept_gap: bool,
    ) -> Result<(), Error> {
        let known = self.positions(
            newest.map_or(&[], |run| &run.partitions),
            job.source.continues_cluster.as_deref(),
        );
        for topic in &mut self.topics {
            let name = &topic.topic;
            let replaced = Vec::from_iter(
                known
                    .of_topic(name)
                    .filter(|state| is_replaced(state, topic, &self.cluster_id)),
            );

            let loaded = Vec::from_iter(
                replaced
                    .iter()
                    .filter(|state| state.end > 0)
                    .map(|state| state.key.partition),
            );
            let offsets = file::offsets(path, name, &loaded, "then repeat the command").await?;
            if !known.has_topic(name)
                && !job.source.start.is_takeover()
                && offsets.values().any(|offset| *offset > 0)
            {
                return Err(refused(
                    format!("{name} is new to the dataset, so there is nothing to continue"),
                    "check `output.dataset`, and in a new cluster set `source.continues_cluster`; a new topic starts at given offsets with `source.start = \"offsets:FILE\"`",
                ));
            }
            for found in &mut topic.partitions {
                let partition = found.partition;
                let (Ok(log), Some(state)) = (
                    &mut found.offsets,
                    replaced
                        .iter()
                        .find(|state| state.key.partition == partition),
                ) else {
                    continue;
                };
                let start = offsets.get(&partition).copied().unwrap_or(log.earliest);
                if !(log.earliest..=log.end).contains(&start) {
                    return Err(refused(
                        format!(
                            "{} continues {name}-{partition} at offset {start}, but its log has {} to {}",
                            path.display(),
                            log.earliest,
                            log.end
                        ),
                        "wait until the copy has caught up, or correct the offset",
                    ));
                }
                if !accept_gap {
                    if state.end == 0 && start > log.earliest {
                        return Err(refused(
                            format!(
                                "nothing was loaded from {name}-{partition}, so offset {start} would pass over records"
                            ),
                            CORRECT_OR_ACCEPT,
                        ));
                    }
                    require_last_loaded_before(client, job, name, state, start).await?;
                }
                log.continue_at = Some(start);
            }
        }
        Ok(())
    }
}

/// Returns true if a position belongs to another log. Where topic ids cannot tell, as after a move from Kafka before 2.8,
/// that is a log in another cluster which lacks the last loaded record at its old offset.
fn is_replaced(state: &PartitionState, topic: &TopicSnapshot, cluster_id: &str) -> bool {
    if state.is_of_other_topic(topic.topic_id) {
        return true;
    }
    let is_same_topic = state.key.cluster_id == cluster_id
        || state.topic_ids().any(|id| Some(id) == topic.topic_id);
    let found = topic
        .partitions
        .iter()
        .find(|found| found.partition == state.key.partition);
    let log = found.and_then(|found| found.offsets.as_ref().ok());
    !is_same_topic && log.is_some_and(|log| log.last_record != Some(RecordMatch::Same))
}

async fn require_last_loaded_before(
    client: &Client,
    job: &JobConfig,
    topic: &TopicName,
    state: &PartitionState,
    start: i64,
) -> Result<(), Error> {
    let partition = state.key.partition;
    if state.last_record.is_none() {
        return Ok(());
    }
    if start > 0 {
        if client
            .fingerprint_at(topic, partition, start - 1)
            .await?
            .is_none()
        {
            tracing::warn!(
                "offset {start} of {topic}-{partition} cannot be checked, because the record before it is gone"
            );
            return Ok(());
        }

        let mut is_last = false;
        let compare = |before: &CopiedRecord<'_>| is_last = before.is_last_of(state);
        read_copy(client, job, topic, partition, start - 1..start, compare).await?;
        if is_last {
            return Ok(());
        }
    }
    Err(refused(
        format!(
            "offset {start} of {topic}-{partition} does not follow the last record that was loaded, so records would be lost or doubled"
        ),
        CORRECT_OR_ACCEPT,
    ))
}
