//! Where copies go.

use std::future::Future;

use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;

use crate::groups::GroupOffsets;

/// A topic as its source has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The cluster it is in.
    pub cluster_id: String,
    /// How many partitions it has.
    pub partitions: usize,
    /// All settings that the copy is to have of its own, by Kafka's names; `None` leaves those of the copy as they are.
    pub settings: Option<Vec<(String, String)>>,
}

/// A topic that a mirror may write.
#[derive(Debug, Clone)]
pub struct Followed<P> {
    /// By number: the target's name for each partition, and the right to write it. One that cannot be written now has its
    /// reason, and does not keep the others from going on.
    pub partitions: Vec<Result<P, TargetError>>,
    /// Whether the topic has been made just now.
    pub is_new: bool,
    /// Of the settings, those that the target does not keep, a sentence each.
    pub left_out: Vec<String>,
}

/// How far a copy is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// First offset of the copy.
    pub log_start_offset: i64,
    /// Where to go on: the offset at the source behind the last record copied.
    pub log_end_offset: i64,
    /// The newest leader epoch of a record of the copy; `None` if it never held one.
    pub leader_epoch: Option<i32>,
}

/// Why a target did not take something: what happened, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// Trying again soon may help.
    #[error("{0}")]
    Unavailable(String),
    /// The partition is not there any more, or another: follow its topic again.
    #[error("{0}")]
    Gone(String),
    /// Somebody has to change something first.
    #[error("{0}")]
    Refused(String),
    /// Nothing is wrong: the topic has come from the target.
    #[error(
        "it is itself a copy of a topic of the target, so mirroring it would create a cycle; add it to `exclude`"
    )]
    Circle,
    /// Nothing is wrong: the copy is to stay as it is until somebody lets it go on.
    #[error("{0}")]
    Paused(String),
    /// Nothing is wrong: the topic takes records of its own there, and is no copy any more.
    #[error("{0}")]
    Promoted(String),
}

impl TargetError {
    /// Whether trying again soon may help.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::Gone(_) | Self::Paused(_) => true,
            Self::Refused(_) | Self::Circle | Self::Promoted(_) => false,
        }
    }
}

/// Keeps copies. Clones are the same target, for the same mirror.
pub trait Target: Clone + Send + Sync + 'static {
    /// Whether copies have the offsets of their source. Where not, they hold only what was committed, since transactions cannot be
    /// copied open, and forget by their own retention.
    const KEEPS_OFFSETS: bool = true;

    /// A partition that is written, and the right to. Equal if both are the same.
    type Partition: Clone + PartialEq + Send + Sync + 'static;

    /// Identity of the cluster that is written to.
    fn cluster_id(&self) -> String;

    /// Makes a copy of a topic, lets it grow, or goes on with it; from now on no mirror that began before writes it. Asked
    /// again by the same mirror it changes nothing that is so already, and its partitions are equal to those of before:
    /// asked every few seconds, it should cost little.
    ///
    /// # Errors
    /// The topic is there and is not this copy, or another mirror's; it cannot be made now.
    fn follow(
        &self,
        topic: SourceTopic,
    ) -> impl Future<Output = Result<Followed<Self::Partition>, TargetError>> + Send;

    /// Where a partition stands now.
    ///
    /// # Errors
    /// As [`Target::append`].
    fn look(
        &self,
        at: &Self::Partition,
    ) -> impl Future<Output = Result<Standing, TargetError>> + Send;

    /// Appends whole batches, in order. Where to go on then. What fails may leave a part of them
    /// appended: [`Target::look`] tells.
    ///
    /// # Errors
    /// A checksum or an offset that does not fit; another mirror writes now; the target is full or fails.
    fn append(
        &self,
        to: &Self::Partition,
        batches: Vec<RecordBatch>,
    ) -> impl Future<Output = Result<i64, TargetError>> + Send;

    /// Lets an empty copy begin at an offset, or one that [accepts gaps](Target::accepts_gaps) go on there.
    ///
    /// # Errors
    /// As [`Target::append`].
    fn begin_at(
        &self,
        to: &Self::Partition,
        offset: i64,
    ) -> impl Future<Output = Result<(), TargetError>> + Send;

    /// Whether a copy is to go on behind records that its source has deleted before they were copied. Only some can: others are
    /// made anew.
    ///
    /// # Errors
    /// The target does not say it now.
    fn accepts_gaps(
        &self,
        _topic: &TopicName,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Moves a group that has no members here up to these offsets: never back, and to where the copies begin at least. False if it
    /// has members, and knows better.
    ///
    /// # Errors
    /// They cannot be stored now, or never here.
    fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> impl Future<Output = Result<bool, TargetError>> + Send;

    /// Forgets what lies before an offset.
    ///
    /// # Errors
    /// As [`Target::append`].
    fn advance_log_start(
        &self,
        to: &Self::Partition,
        offset: i64,
    ) -> impl Future<Output = Result<(), TargetError>> + Send;
}
