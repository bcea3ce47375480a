//! The facts about a load that a current-state table needs.

use serde::{Deserialize, Serialize};

/// The record of a load by a job with `[current]`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CurrentRun {
    /// Set unless the run has reached the end of every partition: the time at which a load last did.
    pub behind_since_ms: Option<i64>,
    /// True if the operator has accepted that compaction or a new filter may have removed deletes.
    pub may_lack_deletes: bool,
    /// The CRC-32C of the conditions of `records.filter`.
    pub filter_checksum: u32,
}

/// The part of a plan that `[current]` adds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedCurrent {
    /// The columns that identify a row.
    pub key: Vec<String>,
    /// The time at which a load last reached the end of every partition; for a first load, its own.
    pub caught_up_ms: i64,
    /// True if the plan leaves out a partition, or its newest records.
    pub is_behind: bool,
    /// True if the table waits for this run, which is then published even without records.
    pub is_awaited: bool,
    /// See [`CurrentRun::may_lack_deletes`].
    pub may_lack_deletes: bool,
    /// See [`CurrentRun::filter_checksum`].
    pub filter_checksum: u32,
}

impl PlannedCurrent {
    pub(crate) fn published(&self, is_partial: bool) -> CurrentRun {
        CurrentRun {
            behind_since_ms: (self.is_behind || is_partial).then_some(self.caught_up_ms),
            may_lack_deletes: self.may_lack_deletes,
            filter_checksum: self.filter_checksum,
        }
    }
}

impl super::Manifest {
    /// Returns true if this load is known to have ended before the end of a partition.
    #[doc(hidden)]
    pub fn is_behind(&self) -> bool {
        self.partial
            || !self.left_out.is_empty()
            || self
                .current
                .is_some_and(|run| run.behind_since_ms.is_some())
    }
}
