//! `load --continue-at`: the offsets at which a dataset goes on in topics that have replaced the loaded ones.

use std::path::Path;

use broker_client::Client;
use loader_dataset::manifest::Manifest;

use super::SourceSnapshot;
use crate::error::{Error, refused};
use crate::job::JobConfig;
use crate::source::start_offsets::file;

impl SourceSnapshot {
    /// Sets `start_at` in each log that has another topic id than its position in the dataset.
    /// Unless gaps are accepted, the record before that offset must be the last one that was loaded.
    pub(crate) async fn continue_replaced_topics(
        &mut self,
        client: &Client,
        (job, newest): (&JobConfig, &Manifest),
        path: &Path,
        accept_gap: bool,
    ) -> Result<(), Error> {
        let known = self.positions(&newest.partitions, job.source.continues_cluster.as_deref());
        for topic in &mut self.topics {
            let (name, id) = (&topic.topic, topic.topic_id);
            let replaced = Vec::from_iter(
                known
                    .of_topic(name)
                    .filter(|state| state.is_of_other_topic(id)),
            );
            if replaced.is_empty() {
                continue;
            }
            let loaded = Vec::from_iter(
                replaced
                    .iter()
                    .filter(|state| state.end > 0)
                    .map(|state| state.key.partition),
            );
            let offsets = file::offsets(path, name, &loaded, "then repeat the command").await?;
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
                if let Some(last) = state
                    .last_record
                    .filter(|_| !accept_gap && start > log.earliest)
                    && client
                        .fingerprint_as_if_at(name, partition, start - 1, last.offset)
                        .await?
                        .is_some_and(|before| before != last)
                {
                    return Err(refused(
                        format!(
                            "the record before offset {start} of {name}-{partition} is not the last one that was loaded, so records would be lost or doubled"
                        ),
                        format!(
                            "correct the offset in {}, or add --accept-gap to use it anyway",
                            path.display()
                        ),
                    ));
                }
                log.start_at = Some(start);
            }
        }
        Ok(())
    }
}
