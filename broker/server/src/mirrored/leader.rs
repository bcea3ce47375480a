//! A leader's part in a replicated copy.
//!
//! ```text
//!  append:   enough in sync? ─► store new source epochs in ZooKeeper ─► log, under the leader's own epoch
//!  position: wait until the log end is committed ─► the source epoch of the last record
//! ```
//! The mirror learns only committed positions. It would otherwise count records as copied that an election can remove.

use std::sync::Arc;

use broker_common::causes::in_full;
use broker_log::Visibility;
use broker_protocol::{ErrorCode, copies::Standing, record::RecordBatch};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{MirrorError, MirrorTarget, MirroredPartition, failed};
use crate::{
    cluster::{
        member::{CasRetries, Member},
        zookeeper::{ClusterView, TopicView},
    },
    error::change::ChangeError,
    replica::partition::{PartitionError, SourceEpochs},
};

/// Waits briefly for this broker's view to show a copy or mirror epoch that the mirror got from another broker.
pub(super) async fn wait_for_view(
    member: &Member,
    topic_id: Uuid,
    mirror_epoch: i32,
    deadline: Instant,
) {
    let knows = |view: &ClusterView| {
        view.live_topics().any(|(_, topic)| {
            let newest = topic
                .origin
                .mirror
                .as_ref()
                .map(|mirror| mirror.mirror_epoch);
            topic.origin.public_id.unwrap_or(topic.topic_id) == topic_id
                && newest >= Some(mirror_epoch)
        })
    };
    drop(timeout_at(deadline, member.wait_applied(knows)).await);
}

/// One request to the leader of one partition.
pub(super) struct LeaderRequest<'a> {
    pub(super) target: &'a MirrorTarget,
    pub(super) member: &'a Member,
    pub(super) to: &'a MirroredPartition,
    pub(super) leader_epoch: i32,
    /// The deadline for ZooKeeper and the followers.
    pub(super) deadline: Instant,
}

impl LeaderRequest<'_> {
    /// Appends batches if the log ends at `believed`, and returns the new log end, which is not committed yet.
    pub(super) async fn append(
        &self,
        expected_end: i64,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, MirrorError> {
        let mut known = self.to.partition.source_epochs.lock().await;
        let log_end_offset = self.to.partition.reader().offsets().log_end;
        if expected_end != log_end_offset {
            return Err(self.failed(&PartitionError::NotTheEnd {
                expected_end,
                log_end_offset,
            }));
        }
        let headers = batches.iter().map(RecordBatch::header);
        let runs: Vec<_> = headers
            .map(|header| (header.partition_leader_epoch, header.base_offset))
            .collect();
        self.announce(&mut known, &runs).await?;
        self.target
            .append_after(self.to, Some(expected_end), batches)
            .await
    }

    /// Starts an empty copy at `offset`, or skips to it.
    pub(super) async fn begin_at(&self, offset: i64) -> Result<(), MirrorError> {
        let mut known = self.to.partition.source_epochs.lock().await;
        let log_end = self.to.partition.reader().offsets().log_end;
        // A skip appends abort markers and an empty batch, which count as part of the last source epoch.
        if let Some(last) = self.source_epoch(&mut known, log_end).await? {
            self.announce(&mut known, &[(last, log_end)]).await?;
        }
        self.target.begin_at(self.to, offset).await
    }

    /// Returns the copy's position, once all its records are committed.
    pub(super) async fn position(&self) -> Result<Standing, MirrorError> {
        let (partition, mirrors) = (&self.to.partition, &self.target.mirrors);
        let offsets = partition.reader().offsets();
        let topic = mirrors.topics.get(partition.id().topic.as_str());
        if topic.is_some_and(|topic| topic.config.log.visibility == Visibility::Flushed) {
            let flushed =
                partition.flush_to(&mirrors.pool, offsets.log_end, mirrors.clock.monotonic());
            flushed.await.map_err(|error| self.failed(&error))?;
        }
        let confirmed = partition.confirmed(offsets.log_end, self.leader_epoch, self.deadline);
        confirmed.await.map_err(|error| self.failed(&error))?;
        let mut known = partition.source_epochs.lock().await;
        Ok(Standing {
            log_start_offset: offsets.log_start,
            log_end_offset: offsets.log_end,
            leader_epoch: self.source_epoch(&mut known, offsets.log_end).await?,
        })
    }

    /// Returns the source epoch of the last record before `end`. A record without a stored one has it in the log: a
    /// single broker copied it, or it was written here and reached the source before a demotion.
    async fn source_epoch(
        &self,
        known: &mut Option<SourceEpochs>,
        end: i64,
    ) -> Result<Option<i32>, MirrorError> {
        let (reader, epochs) = (self.to.partition.reader(), self.read(known).await?);
        Ok(match reader.leader_epoch_at(end - 1) {
            Some(own) => epochs.at(own, end - 1).or(Some(own)),
            None => epochs.before(end).or_else(|| reader.leader_epoch()),
        })
    }

    /// Stores the source epochs of batches that are about to be appended, each with its offset, unless they are stored.
    async fn announce(
        &self,
        known: &mut Option<SourceEpochs>,
        runs: &[(i32, i64)],
    ) -> Result<(), MirrorError> {
        let (partition, reader) = (&self.to.partition, self.to.partition.reader());
        if !partition.has_quorum() {
            return Err(self.failed(&PartitionError::TooFewReplicas));
        }
        let offsets = reader.offsets();
        let last = offsets.high_watermark - 1;
        let committed = reader.leader_epoch_at(last).map(|epoch| (epoch, last));
        let mut attempts = CasRetries::until(self.member, self.deadline);
        loop {
            let old = self.read(known).await?;
            let version = old.version;
            let Some(new) = old.after(
                self.leader_epoch,
                offsets.log_end,
                runs.iter().copied(),
                committed,
            ) else {
                return Ok(());
            };
            let (session, view) = attempts.next().await?;
            let topic = self.topic(&view)?;
            let stored = topic.stored(partition.id().partition);
            let stored = stored.filter(|stored| stored.state.leader_epoch == self.leader_epoch);
            let stored = stored.ok_or_else(|| self.failed(&PartitionError::NotLeader))?;
            // Without an answer, the node's content is unknown.
            *known = None;
            let write = session.store_source_epochs(partition.id(), (topic, stored), &new, version);
            if attempts.stored(write).await? {
                *known = Some(new);
                return Ok(());
            }
        }
    }

    /// Returns the source epochs, and reads them once in each leader epoch.
    async fn read<'k>(
        &self,
        known: &'k mut Option<SourceEpochs>,
    ) -> Result<&'k SourceEpochs, MirrorError> {
        if let Some(epochs) = known
            .take()
            .filter(|epochs| epochs.read_in == self.leader_epoch)
        {
            return Ok(known.insert(epochs));
        }
        let (session, view) = CasRetries::until(self.member, self.deadline).next().await?;
        let (topic, id) = (self.topic(&view)?, self.to.partition.id());
        let read = timeout_at(
            self.deadline,
            session.source_epochs(topic.topic_id, id.partition),
        )
        .await;
        let read = read.map_err(|_| "ZooKeeper does not answer".to_owned());
        let found = read
            .and_then(|read| read.map_err(|error| in_full(&error)))
            .map_err(|cause| {
                ChangeError::refusal(
                    ErrorCode::RequestTimedOut,
                    format!("cannot read the source epochs of {id}: {cause}"),
                )
            })?;
        let (epochs, version) = found.unzip();
        let mut epochs: SourceEpochs = epochs.unwrap_or_default();
        (epochs.version, epochs.read_in) = (version, self.leader_epoch);
        epochs.forget_before(topic.origin.promoted_in.unwrap_or(0));
        Ok(known.insert(epochs))
    }

    /// Returns the topic, if the view shows it as this mirror's copy.
    fn topic<'v>(&self, view: &'v ClusterView) -> Result<&'v Arc<TopicView>, MirrorError> {
        let topic = view.topic(self.to.partition.id().topic.as_str());
        let topic = topic.ok_or_else(|| self.failed(&PartitionError::Closed))?;
        match &topic.origin.mirror {
            Some(mirror) if mirror.mirror_epoch == self.to.right.mirror_epoch => Ok(topic),
            Some(_) | None => Err(self.failed(&PartitionError::Fenced)),
        }
    }

    fn failed(&self, error: &PartitionError) -> MirrorError {
        failed(&self.to.partition, error)
    }
}
