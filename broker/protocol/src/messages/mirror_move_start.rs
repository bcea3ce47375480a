//! `MirrorMoveStart` (key 20002, logferry extension): moves the log start offset of a copy.
//!
//! `docs/internals/append-api.md` describes it.

use super::prelude::*;

api! {
    MirrorMoveStart = 20002, versions 0..=0, flexible 0.., MirrorMoveStartRequest => MirrorMoveStartResponse;

    /// Moves the start of one partition's log.
    pub struct MirrorMoveStartRequest {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// The mirror epoch that `MirrorBegin` returned.
        mirror_epoch: i32 [..],
        /// Index of the partition.
        partition: i32 [..],
        /// The new log start offset.
        offset: i64 [..],
        /// If true, the log is empty and starts at the offset, whatever its value. Otherwise, the records
        /// before the offset are deleted.
        begins: bool [..],
    }

    /// The result of the move.
    pub struct MirrorMoveStartResponse {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message, including the remedy.
        error_message: Option<ByteString> [..] nullable = None,
        /// The action to take: 0 wait for an operator, 1 retry later, 2 start over, 3 wait (paused), 4 stop
        /// (promoted).
        error_kind: i8 [..],
    }
}
