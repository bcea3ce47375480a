//! Collects the evidence on whether each log still continues the dataset's position.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::{
    BatchKind, EpochEnd, Error as ClientError, FetchOptions, RecordMatch, TopicMetadata,
};
use futures::StreamExt as _;
use loader_dataset::manifest::{Manifest, PartitionState};
use loader_dataset::skip::Skip;

use super::{Answers, Asker, is_denied, isolation};
use crate::error::Error;

/// The maximum number of positions checked concurrently. Each check holds one record batch.
const MAX_CONCURRENT_CHECKS: usize = 8;

/// Kafka's answer for an epoch that a log never had.
const UNKNOWN_EPOCH: EpochEnd = EpochEnd {
    leader_epoch: -1,
    end_offset: -1,
};

/// The evidence on one log.
#[derive(Default)]
pub(super) struct Continuity {
    pub(super) last_record: Option<RecordMatch>,
    /// The offset up to which the log agrees with the one that was loaded, if that can be found out.
    pub(super) epoch_end: Option<EpochEnd>,
}

/// A position, and the present state of its log.
struct PositionCheck<'a> {
    state: &'a PartitionState,
    log_end: Option<i64>,
    leader_epoch: Option<i32>,
    /// The topic's last copied epoch, if it is a copy in a cluster.
    copied_epoch: Option<i32>,
}

impl Asker<'_> {
    /// Checks the positions concurrently, so that a thousand partitions do not take a thousand sequential round
    /// trips.
    pub(super) async fn check_positions(
        &self,
        metadata: &TopicMetadata,
        ends: &Answers,
    ) -> Result<BTreeMap<i32, broker_client::Result<Continuity>>, Error> {
        let copied_epoch = match self.previous {
            Some(_) => self.client.last_copied_epoch(&metadata.name).await?,
            None => None,
        };
        let mut answers = Vec::new();
        for found in metadata.partitions.iter().filter(|p| p.leader.is_some()) {
            let state = self.known(&metadata.name, found.partition);
            if let Some(state) = state.filter(|state| !state.is_of_other_topic(metadata.topic_id)) {
                let end = ends.get(&found.partition).and_then(|end| end.as_ref().ok());
                let check = PositionCheck {
                    state,
                    log_end: end.map(|end| end.offset),
                    leader_epoch: found.leader_epoch,
                    copied_epoch,
                };
                answers.push(async move { (state.key.partition, self.continuity(check).await) });
            }
        }
        Ok(futures::stream::iter(answers)
            .buffer_unordered(MAX_CONCURRENT_CHECKS)
            .collect()
            .await)
    }

    async fn continuity(&self, check: PositionCheck<'_>) -> broker_client::Result<Continuity> {
        let (state, copied) = (check.state, check.copied_epoch);
        let (topic, partition) = (&state.key.topic, state.key.partition);
        let last_record = match state.last_record {
            None => None,
            Some(record) => Some(
                match self.client.match_record(topic, partition, record).await {
                    // `status` needs only the right to describe the topic.
                    Err(error) if is_denied(&error) => RecordMatch::Unknown,
                    found => found?,
                },
            ),
        };
        let has_moved = state.key.cluster_id != self.cluster_id;
        let is_other_log = has_moved || last_record == Some(RecordMatch::Different);
        let epoch = copied.filter(|_| has_moved).unwrap_or(state.leader_epoch);
        let ask = self.client.epoch_end_if_offered(topic, partition, epoch);
        let after_record = state.last_record.map_or(0, |record| record.offset + 1);
        let epoch_end = match (last_record, copied) {
            // Another cluster's epoch means nothing here. The offsets after the record held no data, but a promotion
            // aborts transactions that the source may have committed.
            (Some(RecordMatch::Same), None) if has_moved => {
                let end = state.end.min(check.log_end.unwrap_or_default());
                let has_data = self.has_unskipped_data(state, after_record..end).await?;
                has_data.then_some(EpochEnd {
                    leader_epoch: 0,
                    end_offset: after_record,
                })
            }
            _ if epoch < 0 => None,
            // A copy gets new epochs when it is copied again, so they count only for the offsets after the record.
            (Some(RecordMatch::Same), Some(_)) if after_record == state.end => None,
            (Some(RecordMatch::Same), Some(_)) => {
                ask.await?.filter(|end| end.end_offset >= after_record)
            }
            // A cluster's leader would take an epoch beyond its own for a sign that it is behind, and never answer.
            _ if is_other_log && check.leader_epoch.is_some_and(|current| current < epoch) => {
                Some(UNKNOWN_EPOCH)
            }
            _ => ask.await?,
        };
        Ok(Continuity {
            last_record,
            epoch_end,
        })
    }

    /// Returns true if the log has a batch to load at `offsets`, other than one that the newest run skipped.
    async fn has_unskipped_data(
        &self,
        state: &PartitionState,
        offsets: Range<i64>,
    ) -> broker_client::Result<bool> {
        if offsets.is_empty() {
            return Ok(false);
        }
        let (topic, partition) = (&state.key.topic, state.key.partition);
        let mut skips = self.previous.map(Manifest::skips).unwrap_or_default();
        skips.retain(|skip| skip.topic == *topic && skip.partition == partition);
        let options = FetchOptions {
            isolation: isolation(self.job.source.isolation),
            prefetch_bytes: Some(1),
        };
        let mut fetch = self
            .client
            .fetch_range(topic.clone(), partition, offsets.clone(), options);
        loop {
            let fetched = match fetch.next().await {
                Ok(Some(fetched)) => fetched,
                Ok(None)
                | Err(ClientError::CorruptBatch { .. } | ClientError::BatchTooLarge { .. }) => {
                    return Ok(false);
                }
                Err(error) => return Err(error),
            };
            let header = fetched.batch.header();
            let is_skipped = |skip: &Skip| (skip.start..skip.end).contains(&header.base_offset);
            // The batch of the last record may end with offsets that compaction has emptied.
            let has_later_records = header.base_offset >= offsets.start && header.records_count > 0;
            if fetched.kind == BatchKind::Data && has_later_records && !skips.iter().any(is_skipped)
            {
                return Ok(true);
            }
        }
    }
}
