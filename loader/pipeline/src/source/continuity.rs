//! Decides whether a log still continues a dataset's position, and where to resume if not. Loads and the audit share
//! these rules, which "Gaps at the source" in `docs/internals/commit-protocol.md` states.

use std::collections::{BTreeMap, HashMap};

use broker_client::protocol::copies::Freshness;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::{Client, EpochEnd, Error, RecordMatch, Result};
use futures::future::BoxFuture;
use loader_dataset::manifest::{GapReason, PartitionState};
use tokio::sync::OnceCell;

/// Kafka's answer for an epoch that a log never had. It confirms no offset.
const UNKNOWN_EPOCH: EpochEnd = EpochEnd {
    leader_epoch: -1,
    end_offset: -1,
};

/// The offsets of one log at the time of the snapshot.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct LogOffsets {
    /// Log start offset.
    pub earliest: i64,
    /// Last stable offset or high watermark, by the job's isolation.
    pub end: i64,
    /// Leader epoch that goes with `end`; −1 when unknown.
    pub leader_epoch: i32,
    /// The offset of the job's `start` in this log. Queried only for topics new to the dataset.
    pub start_at: Option<i64>,
    /// The offset of `--continue-at`, in a topic that has replaced the loaded one.
    pub continue_at: Option<i64>,
    /// The offset of the job's `end` in this log; `None` until a record has reached its time.
    pub end_at: Option<i64>,
    /// The log's end for the leader epoch at which the dataset's range ended.
    pub previous_epoch: Option<EpochEnd>,
    /// The comparison of the dataset's last record with the log; `None` if the dataset has recorded none.
    pub last_record: Option<RecordMatch>,
    /// True if the position is from a cluster whose epochs may have another meaning than this log's.
    pub has_foreign_epochs: bool,
    /// The lowest offset at which the log is known to have another record than the dataset.
    pub first_difference: Option<i64>,
    /// The offset after the record of the newest earlier position that this log still has. Only a load looks for it,
    /// once the log has failed to continue the newest position.
    pub confirmed_end: Option<i64>,
    /// First offset stamped at or after the completeness boundary; `end` when there is none.
    pub complete_until: Option<i64>,
    /// Set for a mirror's copy, unless the job has reached its `end` there.
    pub freshness: Option<Freshness>,
    /// The offset up to which the log was restored from a dataset; 0 if it was not.
    pub restored_end: i64,
    /// Size of the log in bytes, if the broker reports it.
    pub bytes: Option<u64>,
}

impl LogOffsets {
    /// The offset up to which the job loads this log.
    #[must_use]
    pub fn job_end(&self) -> i64 {
        self.end_at.map_or(self.end, |at| at.min(self.end))
    }

    /// The offsets that the job has yet to load after `position`; negative if the log ends before it.
    pub(crate) fn lag_after(&self, position: i64) -> i64 {
        self.job_end().max(position).min(self.end) - position
    }

    /// Returns the offset at which a load that accepts gaps would begin.
    pub(crate) fn next_start(
        &self,
        position: Option<&PartitionState>,
        topic_id: Option<TopicId>,
    ) -> i64 {
        match position {
            Some(position) => self
                .break_after(position, topic_id)
                .map_or(position.end, |(_, start)| start),
            None => self.start_at.unwrap_or(self.earliest).max(self.earliest),
        }
    }

    /// Detects that the log no longer continues a position (I6). Returns the reason, and an offset from which a load
    /// skips no record.
    #[must_use]
    pub fn break_after(
        &self,
        position: &PartitionState,
        topic_id: Option<TopicId>,
    ) -> Option<(GapReason, i64)> {
        if position.is_of_other_topic(topic_id) || self.continue_at.is_some() {
            return Some((
                GapReason::TopicRecreated,
                self.continue_at.unwrap_or(self.earliest),
            ));
        }
        let is_same_topic = topic_id.is_some_and(|id| !id.is_derived()) && !self.has_foreign_epochs;
        let epoch_end = self.previous_epoch.map(|epoch| match epoch.leader_epoch {
            // A log whose loaded records have all expired may have forgotten their epoch.
            ..0 if is_same_topic && self.earliest == position.end => position.end,
            // A log that never had a record knows no earlier epoch, and has lost nothing below offset 0.
            ..0 => 0,
            _ => epoch.end_offset,
        });
        let is_short = |end: &i64| *end < position.end;
        let cut = epoch_end
            .filter(is_short)
            .or_else(|| Some(self.end).filter(is_short));
        let is_replaced = self.last_record == Some(RecordMatch::Different);
        if cut.is_none() && !is_replaced {
            return (self.earliest > position.end).then_some((GapReason::Retention, self.earliest));
        }
        // Without an id, only a record tells a truncated log from a new one.
        if topic_id.is_none_or(TopicId::is_derived)
            && self.last_record != Some(RecordMatch::Same)
            && self.confirmed_end.is_none()
        {
            return Some((GapReason::TopicRecreated, self.earliest));
        }
        let replaced = position
            .last_record
            .filter(|_| is_replaced)
            .map(|record| record.offset);
        let difference = self.first_difference.or(replaced);
        let is_plausible =
            |cut: &i64| !self.has_foreign_epochs && difference.is_none_or(|offset| *cut <= offset);
        let resume = cut.filter(is_plausible).or(self.confirmed_end).unwrap_or(0);
        let resume = resume.clamp(self.earliest, self.end.max(self.earliest));
        Some(match resume > position.end {
            true => (GapReason::Retention, resume),
            false => (GapReason::Truncation, resume),
        })
    }
}

/// Compares positions with the logs of one topic in one cluster.
#[derive(Debug)]
pub struct PositionChecker<'a> {
    client: Client,
    cluster_id: &'a str,
    /// Its name in that cluster.
    topic: &'a TopicName,
    /// The topic's last copied epoch, if it is a copy in a cluster.
    copied_epoch: OnceCell<Option<i32>>,
    /// The epoch of each position that is expected, by partition.
    expected_epochs: HashMap<i32, i32>,
    /// Their ends, from one request to each leader.
    epoch_ends: OnceCell<BTreeMap<i32, Result<EpochEnd>>>,
}

impl<'a> PositionChecker<'a> {
    /// Returns a checker for one topic of the cluster behind `client`.
    #[must_use]
    pub fn new(client: &'a Client, cluster_id: &'a str, topic: &'a TopicName) -> Self {
        Self {
            client: client.clone(),
            cluster_id,
            topic,
            copied_epoch: OnceCell::new(),
            expected_epochs: HashMap::new(),
            epoch_ends: OnceCell::new(),
        }
    }

    /// Lets the checks of these positions share their requests. They are to begin in this order.
    #[must_use]
    pub fn expecting(mut self, positions: &[&PartitionState]) -> Self {
        let records = positions
            .iter()
            .filter_map(|position| Some((position.key.partition, position.last_record?)));
        self.client = self
            .client
            .reading_records_ahead(self.topic, &Vec::from_iter(records));
        let with_epoch = positions
            .iter()
            .filter(|position| position.leader_epoch >= 0);
        self.expected_epochs = with_epoch
            .map(|position| (position.key.partition, position.leader_epoch))
            .collect();
        self
    }

    async fn epoch_end(&self, partition: i32, epoch: i32) -> Result<Option<EpochEnd>> {
        if self.expected_epochs.get(&partition) == Some(&epoch) {
            let ask = || {
                Box::pin(async {
                    self.client
                        .offsets_for_leader_epochs(
                            self.topic,
                            &Vec::from_iter(self.expected_epochs.clone()),
                        )
                        .await
                })
            };
            if let Some(Ok(end)) = self.epoch_ends.get_or_init(ask).await.get(&partition) {
                return Ok(Some(*end));
            }
        }
        // Unlike the shared request, this one retries.
        self.client
            .epoch_end_if_offered(self.topic, partition, epoch)
            .await
    }

    /// Collects the evidence for [`LogOffsets::break_after`], to which the caller adds the log's start and end. The
    /// log's present epoch is `leader_epoch`. A caller that has compared the last record passes the result as `known`.
    ///
    /// # Errors
    /// Fails if the partition's leader does not answer.
    pub fn evidence<'b>(
        &'b self,
        position: &'b PartitionState,
        leader_epoch: Option<i32>,
        known: Option<RecordMatch>,
    ) -> BoxFuture<'b, Result<LogOffsets>> {
        Box::pin(self.collect_evidence(position, leader_epoch, known))
    }

    async fn collect_evidence(
        &self,
        position: &PartitionState,
        leader_epoch: Option<i32>,
        known: Option<RecordMatch>,
    ) -> Result<LogOffsets> {
        let (client, topic, partition) = (&self.client, self.topic, position.key.partition);
        let last_record = match known {
            None => self.match_record(position).await?,
            known => known,
        };
        let has_moved = position.key.cluster_id != self.cluster_id || position.key.topic != *topic;
        let copied_epoch = match has_moved || leader_epoch != Some(position.leader_epoch) {
            true => {
                *self
                    .copied_epoch
                    .get_or_try_init(|| client.last_copied_epoch(topic))
                    .await?
            }
            false => None,
        };
        // A topic that was restored into its own cluster has lower epochs than before.
        let is_copied = copied_epoch.is_some() && last_record == Some(RecordMatch::Same);
        let is_other_log = has_moved || is_copied || last_record == Some(RecordMatch::Different);
        let ask = async || match copied_epoch
            .filter(|_| has_moved)
            .unwrap_or(position.leader_epoch)
        {
            ..0 => Ok(None),
            // A cluster's leader would take an epoch beyond its own for a sign that it is behind, and never answer.
            epoch if is_other_log && leader_epoch.is_some_and(|current| current < epoch) => {
                Ok(Some(UNKNOWN_EPOCH))
            }
            epoch => self.epoch_end(partition, epoch).await,
        };
        let mut log = LogOffsets {
            last_record,
            ..LogOffsets::default()
        };
        if last_record != Some(RecordMatch::Same) {
            log.previous_epoch = ask().await?;
            log.has_foreign_epochs = has_moved
                && copied_epoch.is_none()
                && !self.has_copied_epoch(position, log.previous_epoch).await?;
        } else if has_moved && self.has_other_outcome(position).await? {
            // No epoch shows where the transaction began.
            (log.previous_epoch, log.has_foreign_epochs) = (Some(UNKNOWN_EPOCH), true);
        } else {
            let after_record = position.last_record.map_or(0, |record| record.offset + 1);
            log.previous_epoch = match copied_epoch {
                // Another cluster's epoch means nothing here.
                None if has_moved => None,
                None => ask().await?,
                // A copy gets new epochs when it is copied again, so they count only for the offsets after the record.
                Some(_) if after_record == position.end => None,
                Some(_) => ask().await?.filter(|end| end.end_offset >= after_record),
            };
        }
        Ok(log)
    }

    /// Returns true if the log has the position's last record, and its abort marker unless that is gone.
    pub(crate) async fn confirms(&self, position: &PartitionState) -> Result<bool> {
        Ok(
            self.match_record(position).await? == Some(RecordMatch::Same)
                && !self.has_other_outcome(position).await?,
        )
    }

    async fn match_record(&self, position: &PartitionState) -> Result<Option<RecordMatch>> {
        let (key, Some(record)) = (&position.key, position.last_record) else {
            return Ok(None);
        };
        match self
            .client
            .match_record(self.topic, key.partition, record)
            .await
        {
            // `status` needs only the right to describe the topic.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                Ok(Some(RecordMatch::Unknown))
            }
            found => found.map(Some),
        }
    }

    /// Returns true if the log lacks the abort that the position ends with. A promotion aborts the transactions that
    /// are open in the copy, but the source may commit them.
    async fn has_other_outcome(&self, position: &PartitionState) -> Result<bool> {
        let (key, Some(abort)) = (&position.key, position.last_abort) else {
            return Ok(false);
        };
        let found = self
            .client
            .match_abort_marker(self.topic, key.partition, abort);
        Ok(found.await? == RecordMatch::Different)
    }

    /// Returns true if the log has the epoch of another cluster's position because it copied it. Only a single
    /// logferry broker keeps its source's epochs; elsewhere an equal number is a coincidence.
    async fn has_copied_epoch(
        &self,
        position: &PartitionState,
        found: Option<EpochEnd>,
    ) -> Result<bool> {
        let is_equal = found.is_some_and(|end| end.leader_epoch == position.leader_epoch);
        if !is_equal || self.client.cluster().await?.brokers.len() > 1 {
            return Ok(false);
        }
        match self.client.takes_mirrors().await {
            Err(error) if matches!(error.root(), Error::UnsupportedApi { .. }) => Ok(false),
            answer => answer.map(|()| true),
        }
    }
}
