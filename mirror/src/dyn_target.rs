//! A [`Target`] as trait objects. The rest of the crate uses only these, so it has no type parameters and is
//! compiled once instead of once per kind of target.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use broker_client::TopicSetting;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use futures::future::BoxFuture;

use crate::groups::GroupOffsets;
use crate::target::{CopyBatches, Followed, SourceEnd, SourceTopic, Standing, Target, TargetError};

type TargetFuture<'a, T> = BoxFuture<'a, Result<T, TargetError>>;

/// A partition at the target.
pub(crate) type TargetPartition = Arc<dyn AnyPartition>;

/// The methods of [`Target`] that take no partition.
pub(crate) trait AnyTarget: Send + Sync {
    fn keeps_offsets(&self) -> bool;
    fn cluster_id(&self) -> String;
    fn is_fenced(&self) -> bool;
    fn settings_of_copy<'a>(
        &'a self,
        topic: &'a TopicName,
    ) -> TargetFuture<'a, Option<Vec<TopicSetting>>>;
    fn possible_copies(&self) -> TargetFuture<'_, Vec<(TopicName, usize)>>;
    fn note_source_ends<'a>(
        &'a self,
        topic: &'a TopicName,
        ends: &'a [(i32, SourceEnd)],
    ) -> TargetFuture<'a, ()>;
    fn follow(&self, topic: SourceTopic) -> TargetFuture<'_, Followed<TargetPartition>>;
    fn accepts_gaps<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, bool>;
    fn has_own_epochs<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, bool>;
    fn checksum_at<'a>(
        &'a self,
        topic: &'a TopicName,
        partition: i32,
        offset: i64,
    ) -> TargetFuture<'a, Option<u32>>;
    fn batch_at<'a>(
        &'a self,
        topic: &'a TopicName,
        partition: i32,
        offset: i64,
    ) -> TargetFuture<'a, Option<RecordBatch>>;
    fn read_copy(&self, topic: &TopicName, partition: i32) -> CopyBatches;
    fn id_of_copy<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, Option<TopicId>>;
    fn move_group<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a GroupOffsets,
        own_metadata: &'a [String],
    ) -> TargetFuture<'a, bool>;
}

/// The methods of [`Target`] that take a partition.
pub(crate) trait AnyPartition: Any + Send + Sync {
    fn look(&self) -> TargetFuture<'_, Standing>;
    fn append(&self, batches: Vec<RecordBatch>) -> TargetFuture<'_, i64>;
    fn begin_at(&self, offset: i64) -> TargetFuture<'_, ()>;
    fn advance_log_start(&self, offset: i64) -> TargetFuture<'_, ()>;
    /// Compares the target's own handles.
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Target> AnyTarget for Arc<T> {
    fn keeps_offsets(&self) -> bool {
        T::KEEPS_OFFSETS
    }

    fn cluster_id(&self) -> String {
        T::cluster_id(self)
    }

    fn is_fenced(&self) -> bool {
        T::is_fenced(self)
    }

    fn settings_of_copy<'a>(
        &'a self,
        topic: &'a TopicName,
    ) -> TargetFuture<'a, Option<Vec<TopicSetting>>> {
        Box::pin(T::settings_of_copy(self, topic))
    }

    fn possible_copies(&self) -> TargetFuture<'_, Vec<(TopicName, usize)>> {
        Box::pin(T::possible_copies(self))
    }

    fn note_source_ends<'a>(
        &'a self,
        topic: &'a TopicName,
        ends: &'a [(i32, SourceEnd)],
    ) -> TargetFuture<'a, ()> {
        Box::pin(T::note_source_ends(self, topic, ends))
    }

    fn follow(&self, topic: SourceTopic) -> TargetFuture<'_, Followed<TargetPartition>> {
        Box::pin(async move {
            let followed = T::follow(self, topic).await?;
            let partitions = followed.partitions.into_iter();
            Ok(Followed {
                partitions: partitions.map(|handle| Ok(bind(self, handle?))).collect(),
                is_new: followed.is_new,
                left_out: followed.left_out,
            })
        })
    }

    fn accepts_gaps<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, bool> {
        Box::pin(T::accepts_gaps(self, topic))
    }

    fn has_own_epochs<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, bool> {
        Box::pin(T::has_own_epochs(self, topic))
    }

    fn checksum_at<'a>(
        &'a self,
        topic: &'a TopicName,
        partition: i32,
        offset: i64,
    ) -> TargetFuture<'a, Option<u32>> {
        Box::pin(T::checksum_at(self, topic, partition, offset))
    }

    fn batch_at<'a>(
        &'a self,
        topic: &'a TopicName,
        partition: i32,
        offset: i64,
    ) -> TargetFuture<'a, Option<RecordBatch>> {
        Box::pin(T::batch_at(self, topic, partition, offset))
    }

    fn read_copy(&self, topic: &TopicName, partition: i32) -> CopyBatches {
        T::read_copy(self, topic, partition)
    }

    fn id_of_copy<'a>(&'a self, topic: &'a TopicName) -> TargetFuture<'a, Option<TopicId>> {
        Box::pin(T::id_of_copy(self, topic))
    }

    fn move_group<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a GroupOffsets,
        own_metadata: &'a [String],
    ) -> TargetFuture<'a, bool> {
        Box::pin(T::move_group(self, group, offsets, own_metadata))
    }
}

/// Binds a partition's handle to its target.
pub(crate) fn bind<T: Target>(target: &Arc<T>, handle: T::Partition) -> TargetPartition {
    let target = Arc::clone(target);
    Arc::new(BoundPartition { target, handle })
}

struct BoundPartition<T: Target> {
    target: Arc<T>,
    handle: T::Partition,
}

impl<T: Target> AnyPartition for BoundPartition<T> {
    fn look(&self) -> TargetFuture<'_, Standing> {
        Box::pin(self.target.look(&self.handle))
    }

    fn append(&self, batches: Vec<RecordBatch>) -> TargetFuture<'_, i64> {
        Box::pin(self.target.append(&self.handle, batches))
    }

    fn begin_at(&self, offset: i64) -> TargetFuture<'_, ()> {
        Box::pin(self.target.begin_at(&self.handle, offset))
    }

    fn advance_log_start(&self, offset: i64) -> TargetFuture<'_, ()> {
        Box::pin(self.target.advance_log_start(&self.handle, offset))
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other
            .downcast_ref::<Self>()
            .is_some_and(|other| self.handle == other.handle)
    }
}

impl PartialEq for dyn AnyPartition {
    fn eq(&self, other: &Self) -> bool {
        self.equals(other)
    }
}

impl fmt::Debug for dyn AnyPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition").finish_non_exhaustive()
    }
}
