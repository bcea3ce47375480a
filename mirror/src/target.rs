//! The interface to a mirror's destination.

use std::future::Future;

use broker_client::TopicSetting;
use broker_client::protocol::copies::RefusalKind;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

use crate::groups::GroupOffsets;
pub use broker_client::protocol::copies::{SourceEnd, SourceTopic, Standing};

/// The batches of one partition of a copy, in order.
pub type CopyBatches = BoxStream<'static, Result<RecordBatch, TargetError>>;

/// A topic that a mirror may write.
#[derive(Debug, Clone)]
pub struct Followed<P> {
    /// A write handle or an error for each partition, by index. An error does not affect other partitions.
    pub partitions: Vec<Result<P, TargetError>>,
    /// True if the topic was just created.
    pub is_new: bool,
    /// One message per setting that the target did not apply.
    pub left_out: Vec<String>,
}

/// A failure at the target, classified by how to handle it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The partition was deleted or replaced: follow its topic again.
    #[error("{0}")]
    Gone(String),
    /// An operator must intervene.
    #[error("{0}")]
    Refused(String),
    /// Not a failure: the topic originated at the target.
    #[error(
        "it is itself a copy of a topic of the target, so mirroring it would create a cycle; add it to `exclude`"
    )]
    Circle,
    /// Not a failure: the copy is paused.
    #[error("{0}")]
    Paused(String),
    /// Not a failure: the topic was promoted and is no longer a copy.
    #[error("{0}")]
    Promoted(String),
}

impl TargetError {
    /// Classifies a logferry target's refusal.
    #[must_use]
    pub fn of(kind: RefusalKind, message: String) -> Self {
        match kind {
            RefusalKind::Retriable => Self::Unavailable(message),
            RefusalKind::Gone => Self::Gone(message),
            RefusalKind::Refused => Self::Refused(message),
            RefusalKind::Paused => Self::Paused(message),
            RefusalKind::Promoted => Self::Promoted(message),
        }
    }

    /// Returns true if a retry may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::Gone(_) | Self::Paused(_) => true,
            Self::Refused(_) | Self::Circle | Self::Promoted(_) => false,
        }
    }
}

/// A destination that stores copies. Clones act for the same mirror.
pub trait Target: Clone + Send + Sync + 'static {
    /// True if copies preserve the source's offsets. Otherwise they hold only committed records, since open
    /// transactions cannot be copied, and apply their own retention.
    const KEEPS_OFFSETS: bool = true;

    /// A write handle. Handles are equal if both the partition and the right to write it are the same.
    type Partition: Clone + PartialEq + Send + Sync + 'static;

    /// Identity of the cluster that is written to.
    fn cluster_id(&self) -> String;

    /// Creates, grows or resumes the copy of a topic, and fences earlier mirrors. A repeated call by the same
    /// mirror is idempotent and returns equal handles. It is called every few seconds, so it should be cheap.
    ///
    /// # Errors
    /// The topic exists but is not this copy, belongs to another mirror, or cannot be created.
    fn follow(
        &self,
        topic: SourceTopic,
    ) -> impl Future<Output = Result<Followed<Self::Partition>, TargetError>> + Send;

    /// Returns a partition's current position.
    ///
    /// # Errors
    /// See [`Target::append`].
    fn look(
        &self,
        at: &Self::Partition,
    ) -> impl Future<Output = Result<Standing, TargetError>> + Send;

    /// Appends whole batches in order and returns the next offset to copy. A failure may leave some of them
    /// appended; use [`Target::look`] to find out.
    ///
    /// # Errors
    /// A checksum or offset is invalid, another mirror took over, or the target is full or failing.
    fn append(
        &self,
        to: &Self::Partition,
        batches: Vec<RecordBatch>,
    ) -> impl Future<Output = Result<i64, TargetError>> + Send;

    /// Starts an empty copy at an offset, or skips to it in a copy that [accepts gaps](Target::accepts_gaps).
    ///
    /// # Errors
    /// See [`Target::append`].
    fn begin_at(
        &self,
        to: &Self::Partition,
        offset: i64,
    ) -> impl Future<Output = Result<(), TargetError>> + Send;

    /// Returns true if the copy may skip records that the source deleted before they were copied. On targets
    /// that do not support this, the copy must be recreated.
    ///
    /// # Errors
    /// The request to the target failed.
    fn accepts_gaps(
        &self,
        _topic: &TopicName,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Returns the settings of a topic's copy; `None` if there is none, or if the target has no settings.
    ///
    /// # Errors
    /// The request to the target failed.
    fn settings_of_copy(
        &self,
        _topic: &TopicName,
    ) -> impl Future<Output = Result<Option<Vec<TopicSetting>>, TargetError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Lists the topics that may have a copy here, by their names at the source, each with its partition count.
    ///
    /// # Errors
    /// The request to the target failed.
    fn possible_copies(
        &self,
    ) -> impl Future<Output = Result<Vec<(TopicName, usize)>, TargetError>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Returns true if the copy's batches have the target's own leader epochs instead of the source's.
    ///
    /// # Errors
    /// The request to the target failed.
    fn has_own_epochs(
        &self,
        _topic: &TopicName,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Returns the checksum of the copy's batch with this offset, if the target has it as the source wrote it.
    ///
    /// # Errors
    /// The request to the target failed.
    fn checksum_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> impl Future<Output = Result<Option<u32>, TargetError>> + Send {
        async move {
            Ok(self
                .batch_at(topic, partition, offset)
                .await?
                .map(|batch| batch.header().crc))
        }
    }

    /// Returns the copy's batch with this offset, which lies below its end, if the target has it at that offset.
    ///
    /// # Errors
    /// The request to the target failed.
    fn batch_at(
        &self,
        _topic: &TopicName,
        _partition: i32,
        _offset: i64,
    ) -> impl Future<Output = Result<Option<RecordBatch>, TargetError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Reads all batches of a copy's partition, also of open and aborted transactions. A target that cannot do so is
    /// not checked for missed tombstones.
    #[doc(hidden)]
    fn read_copy(&self, _topic: &TopicName, _partition: i32) -> CopyBatches {
        stream::empty().boxed()
    }

    /// Returns the id of a topic's copy, if that exists and the target keeps ids.
    ///
    /// # Errors
    /// The request to the target failed.
    fn id_of_copy(
        &self,
        _topic: &TopicName,
    ) -> impl Future<Output = Result<Option<TopicId>, TargetError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Tells the target where the source's partitions have ended, so that readers know how fresh the copy is.
    ///
    /// # Errors
    /// The request to the target failed.
    fn note_source_ends(
        &self,
        _topic: &TopicName,
        _ends: &[(i32, SourceEnd)],
    ) -> impl Future<Output = Result<(), TargetError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns true if a producer has written to a copy after the last copied record.
    fn has_foreign_records(
        &self,
        _at: &Self::Partition,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Returns true if another mirror has taken over one of this mirror's topics. Only a new target takes it back.
    fn is_fenced(&self) -> bool {
        false
    }

    /// Advances an empty group to these offsets, and at least to the copies' log start. Never moves it back.
    /// Returns false if the group has members, whose own commits take precedence.
    ///
    /// # Errors
    /// The offsets cannot be stored, temporarily or permanently.
    fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send;

    /// Like [`Target::advance_group`], but also moves the group back from a commit that has one of the texts in
    /// `own_metadata`, by which the mirror knows its own commits. By default it only advances.
    ///
    /// # Errors
    /// See [`Target::advance_group`].
    fn move_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
        _own_metadata: &[String],
    ) -> impl Future<Output = Result<bool, TargetError>> + Send {
        self.advance_group(group, offsets)
    }

    /// Deletes the records before an offset.
    ///
    /// # Errors
    /// See [`Target::append`].
    fn advance_log_start(
        &self,
        to: &Self::Partition,
        offset: i64,
    ) -> impl Future<Output = Result<(), TargetError>> + Send;
}
