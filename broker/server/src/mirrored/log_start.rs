//! Brings a copy in line with the start of its source's log: by beginning there, by skipping to it, or by deleting the
//! records before it.

use broker_client::description::TopicDescription;
use broker_protocol::copies::{CopyGap, CopyGaps};
use broker_protocol::topic_settings::MIRROR_GAPS;

use super::{MirrorError, MirrorTarget, MirroredPartition, failed, settings};
use crate::cluster::{changes, topic_config::Overrides};
use crate::replica::partition::{MirrorGrant, Partition, PartitionError};

impl MirrorTarget {
    /// Starts an empty copy at `offset`, because the source has nothing earlier. A non-empty copy skips to it
    /// if it [accepts gaps](Self::accepts_gaps), and records the gap in its settings. The copy of a topic that an
    /// application purges always skips, and has lost nothing.
    ///
    /// # Errors
    /// See [`Self::append`]. Any other non-empty copy is left unchanged ([`MirrorError::Log`]).
    pub async fn begin_at(&self, to: &MirroredPartition, offset: i64) -> Result<(), MirrorError> {
        let topic = &to.partition.id().topic;
        let accepts_gaps = self.accepts_gaps(topic);
        if accepts_gaps {
            // The gap is recorded first, so that no crash leaves one that passes for compaction.
            self.record_gap(to, offset).await?;
        }

        let settings = self.topic_settings(topic).unwrap_or_default();
        let may_skip = accepts_gaps || TopicDescription::new(topic, &settings).is_purged();
        let now = self.mirrors.now();
        self.change(to, move |partition, right| {
            match partition.begin_at(offset, right) {
                Err(PartitionError::NotEmpty) if may_skip => partition.skip_to(offset, right, now),
                begun => begun,
            }
        })
        .await
    }

    async fn record_gap(&self, to: &MirroredPartition, end: i64) -> Result<(), MirrorError> {
        let id = to.partition.id();
        let gap = CopyGap::new(id.partition, self.look(to)?.log_end_offset..end);
        if gap.offsets.is_empty() {
            return Ok(());
        }

        let add_gap = move |now: &Overrides| {
            let mut gaps = CopyGaps::from_setting(now.get(MIRROR_GAPS));
            gaps.insert(gap.clone());
            let mut changed = now.clone();
            settings::set_gaps(&mut changed, &gaps);
            Ok(changed)
        };
        Ok(changes::configure(&self.mirrors.node, id.topic.clone(), false, add_gap).await?)
    }

    /// Advances the log start offset to the source's.
    ///
    /// # Errors
    /// See [`Self::append`].
    pub async fn advance_log_start(
        &self,
        to: &MirroredPartition,
        offset: i64,
    ) -> Result<(), MirrorError> {
        let topic = self.mirrors.topics.get(to.partition.id().topic.as_str());
        if topic.is_some_and(|topic| settings::ignores_source_start(&topic.overrides)) {
            return Ok(());
        }
        self.change(to, move |partition, right| {
            partition.advance_mirrored_start(offset, right)
        })
        .await
    }

    async fn change(
        &self,
        to: &MirroredPartition,
        change: impl FnOnce(&Partition, MirrorGrant) -> Result<(), PartitionError> + Send + 'static,
    ) -> Result<(), MirrorError> {
        let to = to.clone();
        let changed =
            move || change(&to.partition, to.right).map_err(|error| failed(&to.partition, &error));
        self.run(changed).await
    }
}
