//! Collects the evidence on whether each log still continues the dataset's position.

use std::collections::BTreeMap;

use broker_client::{EpochEnd, RecordMatch, TopicMetadata};
use futures::StreamExt as _;
use loader_dataset::manifest::PartitionState;

use super::{Asker, is_denied};
use crate::error::Error;

/// The maximum number of positions checked concurrently. Each check holds one record batch.
const MAX_CONCURRENT_CHECKS: usize = 8;

/// Kafka's answer for an epoch that a log never had. It vouches for no offset.
const UNKNOWN_EPOCH: EpochEnd = EpochEnd {
    leader_epoch: -1,
    end_offset: -1,
};

/// The evidence on one log.
#[derive(Default)]
pub(super) struct Continuity {
    pub(super) last_record: Option<RecordMatch>,
    /// The end of the position's leader epoch in this log, if that counts.
    pub(super) epoch_end: Option<EpochEnd>,
}

/// A position, and the present state of its log.
struct PositionCheck<'a> {
    state: &'a PartitionState,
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
    ) -> Result<BTreeMap<i32, broker_client::Result<Continuity>>, Error> {
        let copied_epoch = match self.previous {
            Some(_) => self.client.last_copied_epoch(&metadata.name).await?,
            None => None,
        };
        let mut answers = Vec::new();
        for found in metadata.partitions.iter().filter(|p| p.leader.is_some()) {
            let state = self.known(&metadata.name, found.partition);
            if let Some(state) = state.filter(|state| !state.is_of_other_topic(metadata.topic_id)) {
                let check = PositionCheck {
                    state,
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
        let state = check.state;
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
        let moved_epoch = check.copied_epoch.filter(|_| has_moved);
        let ask = async || match moved_epoch.unwrap_or(state.leader_epoch) {
            ..0 => Ok(None),
            // A cluster's leader would take an epoch beyond its own for a sign that it is behind, and never answer.
            epoch if is_other_log && check.leader_epoch.is_some_and(|current| current < epoch) => {
                Ok(Some(UNKNOWN_EPOCH))
            }
            epoch => {
                self.client
                    .epoch_end_if_offered(topic, partition, epoch)
                    .await
            }
        };
        let after_record = state.last_record.map_or(0, |record| record.offset + 1);
        let epoch_end = if last_record != Some(RecordMatch::Same) {
            ask().await?
        } else if has_moved && self.has_other_outcome(state).await? {
            let cut = ask().await?.filter(|end| end.end_offset < state.end);
            Some(cut.unwrap_or(UNKNOWN_EPOCH))
        } else {
            match check.copied_epoch {
                // Another cluster's epoch means nothing here.
                None if has_moved => None,
                None => ask().await?,
                // A copy gets new epochs when it is copied again, so they count only for the offsets after the record.
                Some(_) if after_record == state.end => None,
                Some(_) => ask().await?.filter(|end| end.end_offset >= after_record),
            }
        };
        Ok(Continuity {
            last_record,
            epoch_end,
        })
    }

    /// Returns true if the log lacks the abort that the position ends with. A promotion aborts the transactions that
    /// are open in the copy, but the source may commit them.
    async fn has_other_outcome(&self, state: &PartitionState) -> broker_client::Result<bool> {
        let Some(abort) = state.last_abort else {
            return Ok(false);
        };
        let found = self
            .client
            .match_abort_marker(&state.key.topic, state.key.partition, abort);
        Ok(found.await? == RecordMatch::Different)
    }
}
