//! `WriteTxnMarkers` (key 27): ends transactions in partitions. Coordinators send it, and so do operators who abort a
//! hanging transaction (KIP-664).

use super::prelude::*;

api! {
    WriteTxnMarkers = 27, versions 1..=2, flexible 1.., WriteTxnMarkersRequest => WriteTxnMarkersResponse;

    /// Asks the leader of some partitions to append markers.
    pub struct WriteTxnMarkersRequest {
        /// The markers.
        markers: Vec<WritableTxnMarker> [..],
    }

    /// The end of one transaction.
    pub struct WritableTxnMarker {
        /// The producer id.
        producer_id: i64 [..],
        /// Its epoch.
        producer_epoch: i16 [..],
        /// True to commit, false to abort.
        transaction_result: bool [..],
        /// The topics.
        topics: Vec<WritableTxnMarkerTopic> [..],
        /// The leader epoch of the coordinator's partition.
        coordinator_epoch: i32 [..],
        /// 2 if the marker's epoch is above that of the transaction's records (KIP-890).
        transaction_version: i8 [2..] ignorable,
    }

    /// One topic of a [`WritableTxnMarker`].
    pub struct WritableTxnMarkerTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// Indexes of the partitions.
        partition_indexes: Vec<i32> [..],
    }

    /// The result for each partition.
    pub struct WriteTxnMarkersResponse {
        /// The markers.
        markers: Vec<WritableTxnMarkerResult> [..],
    }

    /// One marker of a [`WriteTxnMarkersResponse`].
    pub struct WritableTxnMarkerResult {
        /// The producer id.
        producer_id: i64 [..],
        /// The topics.
        topics: Vec<WritableTxnMarkerTopicResult> [..],
    }

    /// One topic of a [`WritableTxnMarkerResult`].
    pub struct WritableTxnMarkerTopicResult {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        partitions: Vec<WritableTxnMarkerPartitionResult> [..],
    }

    /// One partition of a [`WritableTxnMarkerResult`].
    pub struct WritableTxnMarkerPartitionResult {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
    }
}
