//! The broker in this process as a target.

use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use broker_client::{CommittedOffset, TopicSetting};
use broker_server::{GroupPosition, MirrorError, MirrorTarget, MirroredAt, MirroredPartition};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mirror::{Followed, GroupOffsets, SourceEnd, SourceTopic, Standing, Target, TargetError};

/// The broker in this process.
#[derive(Debug, Clone)]
pub struct Embedded(MirrorTarget);

impl Embedded {
    /// Wraps the broker's handle for one mirror.
    #[must_use]
    pub fn new(target: MirrorTarget) -> Self {
        Self(target)
    }
}

impl Target for Embedded {
    type Partition = MirroredPartition;

    fn cluster_id(&self) -> String {
        self.0.cluster_id()
    }

    async fn follow(&self, topic: SourceTopic) -> Result<Followed<MirroredPartition>, TargetError> {
        let followed = self.0.follow(topic).await.map_err(refused)?;
        let is_new = |at: &Result<MirroredAt, _>| at.as_ref().is_ok_and(|at| at.is_new);
        let is_new = followed.partitions.iter().any(is_new);
        let partitions = followed.partitions.into_iter();
        Ok(Followed {
            partitions: partitions
                .map(|at| at.map(|at| at.partition).map_err(refused))
                .collect(),
            is_new,
            left_out: followed.left_out,
        })
    }

    async fn look(&self, at: &MirroredPartition) -> Result<Standing, TargetError> {
        std::future::ready(self.0.look(at).map(Standing::from).map_err(write_error)).await
    }

    async fn append(
        &self,
        to: &MirroredPartition,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, TargetError> {
        self.0.append(to, batches).await.map_err(write_error)
    }

    async fn begin_at(&self, to: &MirroredPartition, offset: i64) -> Result<(), TargetError> {
        self.0.begin_at(to, offset).await.map_err(write_error)
    }

    async fn accepts_gaps(&self, topic: &TopicName) -> Result<bool, TargetError> {
        std::future::ready(Ok(self.0.accepts_gaps(topic))).await
    }

    async fn settings_of_copy(
        &self,
        topic: &TopicName,
    ) -> Result<Option<Vec<TopicSetting>>, TargetError> {
        std::future::ready(Ok(self.0.topic_settings(topic))).await
    }

    async fn possible_copies(&self) -> Result<Vec<(TopicName, usize)>, TargetError> {
        std::future::ready(Ok(self.0.topics())).await
    }

    async fn id_of_copy(&self, topic: &TopicName) -> Result<Option<TopicId>, TargetError> {
        std::future::ready(Ok(self.0.topic_id(topic))).await
    }

    async fn batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>, TargetError> {
        self.0
            .batch_at(topic, partition, offset)
            .await
            .map_err(refused)
    }

    fn read_copy(&self, topic: &TopicName, partition: i32) -> mirror::CopyBatches {
        let target = self.0.clone();
        let topic = topic.clone();
        let reads = stream::try_unfold(0, move |offset| {
            let target = target.clone();
            let topic = topic.clone();
            async move {
                let batches = target.batches_from(&topic, partition, offset).await;
                let batches =
                    batches.map_err(|error| TargetError::Unavailable(error.to_string()))?;
                let next = batches.last().map(|last| last.header().next_offset());
                Ok::<_, TargetError>(next.map(|next| (stream::iter(batches).map(Ok), next)))
            }
        });
        reads.try_flatten().boxed()
    }

    async fn note_source_ends(
        &self,
        topic: &TopicName,
        ends: &[(i32, SourceEnd)],
    ) -> Result<(), TargetError> {
        self.0.note_source_ends(topic, ends);
        std::future::ready(Ok(())).await
    }

    async fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<bool, TargetError> {
        self.move_group(group, offsets, &[]).await
    }

    async fn move_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
        own_metadata: &[String],
    ) -> Result<bool, TargetError> {
        let position =
            |((topic, partition), at): (&(TopicName, i32), &CommittedOffset)| GroupPosition {
                topic: topic.clone(),
                partition: *partition,
                offset: at.offset,
                metadata: at.metadata.clone(),
            };
        let positions = offsets.iter().map(position).collect();
        let advanced = self.0.move_group(group, positions, own_metadata).await;
        advanced.map_err(refused)
    }

    async fn advance_log_start(
        &self,
        to: &MirroredPartition,
        offset: i64,
    ) -> Result<(), TargetError> {
        self.0
            .advance_log_start(to, offset)
            .await
            .map_err(write_error)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "a map_err")]
fn refused(error: MirrorError) -> TargetError {
    TargetError::of(error.kind(), error.to_string())
}

/// Converts a write error like [`refused`], but the right to write may have ended. Following the topic again
/// reveals the cause.
fn write_error(error: MirrorError) -> TargetError {
    match error {
        MirrorError::Fenced { .. } => TargetError::Gone(error.to_string()),
        error => refused(error),
    }
}
