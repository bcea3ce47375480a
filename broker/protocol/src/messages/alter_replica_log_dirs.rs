//! `AlterReplicaLogDirs` (key 34): moves logs between one broker's disks.

use super::prelude::*;

api! {
    AlterReplicaLogDirs = 34, versions 1..=2, flexible 2..,
    AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;

    /// Asks one broker to move some of its logs.
    pub struct AlterReplicaLogDirsRequest {
        /// The directories that take logs.
        dirs: Vec<AlterReplicaLogDir> [..],
    }

    /// One directory of an [`AlterReplicaLogDirsRequest`].
    pub struct AlterReplicaLogDir {
        /// Absolute path of the directory.
        path: ByteString [..],
        /// The topics whose logs it takes.
        topics: Vec<AlterReplicaLogDirTopic> [..],
    }

    /// One topic of an [`AlterReplicaLogDir`].
    pub struct AlterReplicaLogDirTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// Indexes of the partitions.
        partitions: Vec<i32> [..],
    }

    /// Says which moves have begun.
    pub struct AlterReplicaLogDirsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The topics.
        results: Vec<AlterReplicaLogDirTopicResult> [..],
    }

    /// One topic of an [`AlterReplicaLogDirsResponse`].
    pub struct AlterReplicaLogDirTopicResult {
        /// Name of the topic.
        topic_name: ByteString [..],
        /// The partitions.
        partitions: Vec<AlterReplicaLogDirPartitionResult> [..],
    }

    /// One partition of an [`AlterReplicaLogDirTopicResult`].
    pub struct AlterReplicaLogDirPartitionResult {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
    }
}
