//! Searches a dataset's history for the last positions that truncated or replaced logs still continue.

use broker_client::{Client, RecordMatch};
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{GapReason, Manifest};
use loader_dataset::{DatasetLocation, Error as DatasetError};

use super::SourceSnapshot;
use crate::error::Error;
use crate::job::JobConfig;
use crate::source::continuity::PositionChecker;

impl SourceSnapshot {
    /// Sets `confirmed_end` and `first_difference` of each log that does not continue `newest`.
    pub(crate) async fn confirm_earlier_positions(
        &mut self,
        client: &Client,
        job: &JobConfig,
        location: &DatasetLocation,
        newest: &Manifest,
    ) -> Result<(), Error> {
        let known = self.positions(&newest.partitions, job.source.continues_cluster.as_deref());
        let mut broken = Vec::new();
        for topic in &mut self.topics {
            for partition in &mut topic.partitions {
                if let Ok(log) = &mut partition.offsets
                    && let Some(position) = known.get(&topic.topic, partition.partition)
                    && !position.is_of_other_topic(topic.topic_id)
                    && let Some((GapReason::Truncation | GapReason::TopicRecreated, _)) =
                        log.break_after(position, topic.topic_id)
                {
                    broken.push((&topic.topic, position, position.end, log));
                }
            }
        }
        if broken.is_empty() {
            return Ok(());
        }
        let mut runs = Runs::of(location).await?;
        while !broken.is_empty() {
            let manifest = match runs.next_after(RunNumber(0)).await {
                Ok(Some((_, RunState::Rewound))) => continue,
                Ok(Some((manifest, _))) => manifest,
                // A damaged manifest may be a rewind of the runs before it.
                Ok(None)
                | Err(DatasetError::Damaged { .. } | DatasetError::Inconsistent { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            for (topic, position, unconfirmed_from, log) in std::mem::take(&mut broken) {
                let earlier = manifest.counterpart(position, newest);
                let record = earlier.and_then(|earlier| earlier.last_record);
                let Some((earlier, record)) =
                    earlier.zip(record.filter(|record| record.offset >= log.earliest))
                else {
                    continue;
                };
                if earlier.end < unconfirmed_from
                    && earlier.end <= log.end
                    && PositionChecker::new(client, &self.cluster_id, topic)
                        .confirms(earlier)
                        .await?
                {
                    log.confirmed_end = Some(record.offset + 1);
                } else {
                    let held = log.earliest..log.end.min(unconfirmed_from);
                    for start in earlier
                        .epoch_starts
                        .iter()
                        .filter(|start| held.contains(&start.offset))
                    {
                        if client
                            .match_record(topic, position.key.partition, *start)
                            .await?
                            == RecordMatch::Different
                        {
                            log.first_difference =
                                log.first_difference.into_iter().chain([start.offset]).min();
                            break;
                        }
                    }
                    broken.push((topic, position, unconfirmed_from.min(earlier.end), log));
                }
            }
        }
        Ok(())
    }
}
