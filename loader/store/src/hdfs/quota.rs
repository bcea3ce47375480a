//! The quotas of a directory.

use hdfs_native::client::ContentSummary;

/// The quotas of one directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Files and directories, including the directory itself.
    pub names: Usage,
    /// Bytes on the `DataNodes`, counting every replica.
    pub bytes: Usage,
}

/// One quota and its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The quota, if one is set.
    pub limit: Option<u64>,
    /// The amount in use.
    pub used: u64,
}

impl Quota {
    pub(super) fn of(summary: &ContentSummary) -> Self {
        // The NameNode reports a missing quota as -1, and the root's as the largest signed number.
        let usage = |limit: u64, used| Usage {
            limit: (limit < i64::MAX.unsigned_abs()).then_some(limit),
            used,
        };
        Self {
            names: usage(
                summary.quota,
                summary.file_count.saturating_add(summary.directory_count),
            ),
            bytes: usage(summary.space_quota, summary.space_consumed),
        }
    }
}
