//! The limits that an acknowledgement has raised, so that a known share of bad records does not raise the alert again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DAY_MS, DriftKind, DriftRules, DriftSum, JudgedRun};
use crate::manifest::QuarantineConfig;

const MILLION: u64 = 1_000_000;
/// The factor by which an accepted share may grow.
const MARGIN: u64 = 3;
/// More than this share is never normal.
const MAX_PER_MILLION: u32 = 200_000;

/// The raised limit of one sum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AcceptedShare {
    per_million: u32,
    /// The sum as the ordinary limits would keep it.
    ordinary: DriftSum,
    /// The plan time of the last load that exceeded them, or else of the first after the acknowledgement.
    exceeded_ms: Option<i64>,
    /// The records of the loads since then.
    quiet_records: u64,
}

/// Raises the limit of an acknowledged sum.
pub(super) fn accept(accepted: &mut Vec<AcceptedShare>, sum: &DriftSum) {
    let scaled = sum.count.saturating_mul(MARGIN * MILLION);
    let Some(per_million) = scaled.checked_div(sum.records) else {
        return;
    };

    let key = (sum.kind, sum.field.clone());
    accepted.retain(|share| !share.ordinary.is_of(&key));
    accepted.push(AcceptedShare {
        per_million: u32::try_from(per_million)
            .unwrap_or(u32::MAX)
            .min(MAX_PER_MILLION),
        ordinary: DriftSum::new(sum.kind, &sum.field, sum.first_run),
        exceeded_ms: None,
        quiet_records: 0,
    });
}

/// Returns the limits that apply to a sum.
pub(super) fn limits(
    accepted: &[AcceptedShare],
    key: &(DriftKind, String),
    rules: DriftRules,
) -> QuarantineConfig {
    let mut limits = key.0.limits(rules);
    if let Some(share) = accepted.iter().find(|share| share.ordinary.is_of(key)) {
        let percent = f64::from(share.per_million) / 10_000.0;
        limits.alert_percent = limits.alert_percent.max(percent);
    }
    limits
}

impl AcceptedShare {
    /// Adds a load. Returns false once the loads of a whole day have stayed within the ordinary limits.
    pub(super) fn outlasts(
        &mut self,
        judged: JudgedRun<'_>,
        counts: &BTreeMap<(DriftKind, String), u64>,
    ) -> bool {
        let sum = &mut self.ordinary;
        let limits = sum.kind.limits(judged.rules);
        let count = counts.get(&(sum.kind, sum.field.clone()));
        let exceeds_limits = sum.add(count.copied().unwrap_or(0), judged.records(), &limits);
        if exceeds_limits || !sum.is_kept(&limits) {
            sum.count = 0;
            sum.records = 0;
        }

        let now_ms = judged.run.planned_at_ms;
        self.quiet_records = self.quiet_records.saturating_add(judged.records());
        if exceeds_limits {
            self.exceeded_ms = Some(now_ms);
            self.quiet_records = 0;
        }

        // A day with hardly any records says nothing. At the accepted share, they must have been enough for an alert or two.
        let expected =
            self.quiet_records.saturating_mul(self.per_million.into()) / (MARGIN * MILLION);
        let is_undecided = expected <= limits.alert_records.saturating_mul(2);
        now_ms - *self.exceeded_ms.get_or_insert(now_ms) <= DAY_MS || is_undecided
    }
}
