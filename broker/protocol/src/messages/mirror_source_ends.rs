//! `MirrorSourceEnds` (key 20003, logferry extension): tells a copy's leaders where the source's logs ended, and when.
//!
//! `docs/internals/append-api.md` describes it.

use super::prelude::*;

api! {
    MirrorSourceEnds = 20003, versions 0..=0, flexible 0.., MirrorSourceEndsRequest => MirrorSourceEndsResponse;

    /// Reports the ends of one source topic.
    pub struct MirrorSourceEndsRequest {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// The mirror epoch that `MirrorBegin` returned.
        mirror_epoch: i32 [..],
        /// The partitions.
        partitions: Vec<MirrorSourceEnd> [..],
    }

    /// One partition of a [`MirrorSourceEndsRequest`].
    pub struct MirrorSourceEnd {
        /// Index of the partition.
        partition: i32 [..],
        /// The source's high watermark.
        offset: i64 [..],
        /// A time at which the source had no later record, in milliseconds since the epoch.
        time_ms: i64 [..],
    }

    /// The result for each partition.
    pub struct MirrorSourceEndsResponse {
        /// The error codes in request order, 0 for none.
        error_codes: Vec<i16> [..],
    }
}
