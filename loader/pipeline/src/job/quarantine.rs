//! The effect of `[quarantine]` on the policy for bad records.

use super::{JobConfig, LimitsConfig};
use crate::transform::{BadRecordPolicy, RecordPolicy, TombstonePolicy};

impl JobConfig {
    /// Returns true if no bad record fails a run. Under `[privacy]` a rejected record keeps no bytes, so it would be lost.
    pub(crate) const fn quarantines(&self) -> bool {
        self.quarantine.is_some() && self.privacy.is_none()
    }

    /// Returns the policy of `[records]`, with `reject` in place of `fail`.
    pub(crate) fn rejecting_policy(&self) -> RecordPolicy {
        let tombstones = match self.record_policy().tombstones {
            TombstonePolicy::Fail => TombstonePolicy::Reject,
            stated => stated,
        };
        RecordPolicy {
            tombstones,
            bad_records: BadRecordPolicy::Reject,
        }
    }
}

pub(super) fn problem(job: &JobConfig) -> Option<&'static str> {
    if !(0.0..=100.0).contains(&job.quarantine?.alert_percent) {
        return Some("`quarantine.alert_percent` must be between 0 and 100");
    }
    let has_share = job
        .limits
        .max_rejected_percent
        .total_cmp(&LimitsConfig::default().max_rejected_percent)
        .is_ne();
    (job.quarantines() && has_share).then_some("`[quarantine]` publishes any share of bad records; replace `limits.max_rejected_percent` by `quarantine.alert_percent`")
}
