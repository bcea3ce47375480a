//! `MirrorAppend` (key 20001, logferry extension): appends record batches at their existing offsets.
//!
//! `docs/internals/append-api.md` describes it.

use super::Payload;
use super::prelude::*;

api! {
    MirrorAppend = 20001, versions 0..=0, flexible 0.., MirrorAppendRequest => MirrorAppendResponse;

    /// Appends to several partitions independently.
    pub struct MirrorAppendRequest {
        /// The topics.
        topics: Vec<MirrorAppendTopic> [..],
    }

    /// One topic of a [`MirrorAppendRequest`].
    pub struct MirrorAppendTopic {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// The mirror epoch that `MirrorBegin` returned.
        mirror_epoch: i32 [..],
        /// The partitions.
        partitions: Vec<MirrorAppendPartition> [..],
    }

    /// One partition of a [`MirrorAppendRequest`].
    pub struct MirrorAppendPartition {
        /// Index of the partition.
        partition: i32 [..],
        /// The expected log end offset. On a mismatch nothing is appended, so a mirror can distinguish an
        /// append whose response was lost from one that never arrived.
        log_end_offset: i64 [..] = -1,
        /// Consecutive whole record batches; null only queries the partition's state.
        records: Option<Payload> [..] nullable = None,
    }

    /// The result for each partition.
    pub struct MirrorAppendResponse {
        /// The topics, in request order.
        topics: Vec<MirrorAppendTopicResult> [..],
    }

    /// One topic of a [`MirrorAppendResponse`].
    pub struct MirrorAppendTopicResult {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// The partitions, in request order.
        partitions: Vec<MirrorPartitionResult> [..],
    }

    /// One partition of a [`MirrorAppendResponse`].
    pub struct MirrorPartitionResult {
        /// Index of the partition.
        partition: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message, including the remedy.
        error_message: Option<ByteString> [..] nullable = None,
        /// The action to take: 0 wait for an operator, 1 retry later, 2 start over, 3 wait (paused), 4 stop
        /// (promoted).
        error_kind: i8 [..],
        /// First offset of the copy, −1 if this mirror may not write it.
        log_start_offset: i64 [..] = -1,
        /// The copy's log end offset, even on error; −1 if this mirror may not write it.
        log_end_offset: i64 [..] = -1,
        /// The newest leader epoch of a record of the copy, −1 if it never held one.
        leader_epoch: i32 [..] = -1,
    }
}
