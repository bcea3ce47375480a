//! `MirrorBegin` (key 20000, logferry extension): creates or resumes a copy of a topic.
//!
//! `docs/internals/append-api.md` describes it.

use super::prelude::*;

api! {
    MirrorBegin = 20000, versions 0..=0, flexible 0.., MirrorBeginRequest => MirrorBeginResponse;

    /// Begins copying a topic, fencing all its earlier mirrors, or resumes copying.
    pub struct MirrorBeginRequest {
        /// Name of the topic, at the source and here.
        topic: ByteString [..],
        /// Id of the topic, at the source and here.
        topic_id: Uuid [..],
        /// The cluster that it is copied from.
        source_cluster_id: ByteString [..],
        /// The partition count at the source.
        partition_count: i32 [..],
        /// The epoch that this mirror already holds, −1 for none. If it is still current, no mirror is
        /// fenced.
        mirror_epoch: i32 [..] = -1,
        /// The complete set of topic overrides; null leaves them unchanged.
        settings: Option<Vec<MirrorSetting>> [..] nullable = None,
        /// True to validate only: nothing is created, expanded, configured or fenced.
        validate_only: bool [..],
    }

    /// A setting in a [`MirrorBeginRequest`].
    pub struct MirrorSetting {
        /// The setting's Kafka name.
        name: ByteString [..],
        /// Its value.
        value: ByteString [..],
    }

    /// The copy's state, or the reason that it cannot be written.
    pub struct MirrorBeginResponse {
        /// The top-level error code, 0 for none.
        error_code: i16 [..],
        /// The error message, including the remedy.
        error_message: Option<ByteString> [..] nullable = None,
        /// The action to take: 0 wait for an operator, 1 retry later, 2 start over, 3 wait (paused), 4 stop
        /// (promoted).
        error_kind: i8 [..],
        /// The broker's request size limit, in bytes.
        max_request_bytes: i32 [..],
        /// The epoch that identifies this mirror in later requests; −1 on error or with `validate_only`.
        mirror_epoch: i32 [..] = -1,
        /// True if this request created the topic.
        is_new: bool [..],
        /// One sentence for each setting that this broker does not apply.
        left_out: Vec<ByteString> [..],
        /// The partitions, in order. With `validate_only`, only the existing ones.
        partitions: Vec<MirrorBeginPartition> [..],
    }

    /// One partition of a [`MirrorBeginResponse`].
    pub struct MirrorBeginPartition {
        /// Index of the partition.
        partition: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message, including the remedy.
        error_message: Option<ByteString> [..] nullable = None,
        /// The action to take: 0 wait for an operator, 1 retry later, 2 start over, 3 wait (paused), 4 stop
        /// (promoted).
        error_kind: i8 [..],
        /// First offset of the copy.
        log_start_offset: i64 [..] = -1,
        /// The offset after the last record of the copy.
        log_end_offset: i64 [..] = -1,
        /// The newest leader epoch of a record of the copy, −1 if it never held one.
        leader_epoch: i32 [..] = -1,
    }
}
