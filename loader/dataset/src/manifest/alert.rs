//! The alert on runs with too many bad records. Each manifest carries it on, until a retry resolves or acknowledges it.

use std::fmt;

use loader_rows::untaken::Kind;
use serde::{Deserialize, Serialize};

use super::Manifest;
use crate::layout::RunNumber;

/// `[quarantine]`: a run raises an alert if its bad records exceed both limits.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct QuarantineConfig {
    /// The percentage of the run's records. Default 1.
    pub alert_percent: f64,
    /// The number of records, so that a few in a quiet hour raise none. Default 10.
    pub alert_records: u64,
}

impl Default for QuarantineConfig {
    fn default() -> Self {
        Self {
            alert_percent: 1.0,
            alert_records: 10,
        }
    }
}

/// The bad records of the runs that have exceeded the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Alert {
    /// The first of these runs.
    pub first_run: RunNumber,
    /// The last of them.
    pub last_run: RunNumber,
    /// Their records that are still rejected.
    pub rejected: u64,
    /// Their rows with an event time outside the window.
    pub bad_times: u64,
    /// Their values that have missed a column, under `drift.alert`.
    #[serde(default, skip_serializing_if = "super::is_zero")]
    pub missed_values: u64,
}

impl QuarantineConfig {
    /// Returns the alert for a load of whose records so many are still `rejected`.
    #[must_use]
    pub fn alert(&self, run: &Manifest, rejected: u64) -> Option<Alert> {
        let alert = Alert {
            first_run: run.number,
            last_run: run.number,
            rejected,
            bad_times: run.untaken.total(Kind::BadTimes),
            missed_values: 0,
        };
        let bad = alert.records();
        let counts = run.counts();
        (bad > self.alert_records && self.exceeds_share(bad, counts.records() - counts.filtered))
            .then_some(alert)
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "a share, compared with a percentage"
    )]
    pub(super) fn exceeds_share(&self, count: u64, records: u64) -> bool {
        count as f64 > records as f64 * self.alert_percent / 100.0
    }
}

impl Manifest {
    /// Warns if the rejected records of an older run are part of this run's open alert.
    #[doc(hidden)]
    pub fn warn_of_deleting(&self, older: &Self) {
        if (older.raises_alert() || (older.drift.is_some() && older.counts().rejected > 0))
            && self
                .alert
                .is_some_and(|alert| alert.rejected > 0 && alert.first_run <= older.number)
        {
            tracing::warn!(
                "{} has rejected records under an open alert; once they are deleted, `logferry retry` cannot bring them back",
                older.number.directory()
            );
        }
    }
}

impl Alert {
    /// The number of bad records and of missed values.
    #[must_use]
    pub const fn records(&self) -> u64 {
        self.rejected
            .saturating_add(self.bad_times)
            .saturating_add(self.missed_values)
    }

    /// Returns the sum of two alerts.
    #[must_use]
    pub fn sum(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).reduce(|one, other| Self {
            first_run: one.first_run.min(other.first_run),
            last_run: one.last_run.max(other.last_run),
            rejected: one.rejected.saturating_add(other.rejected),
            bad_times: one.bad_times.saturating_add(other.bad_times),
            missed_values: one.missed_values.saturating_add(other.missed_values),
        })
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if self.missed_values > 0 {
            "the data has changed"
        } else {
            "too many bad records"
        };
        write!(f, "{cause} since {}: ", self.first_run.directory())?;
        if self.missed_values > 0 {
            write!(f, "{} values are affected; ", self.missed_values)?;
        }
        if self.rejected > 0 {
            write!(
                f,
                "{} rejected (`logferry retry JOB --dry-run` shows why); ",
                self.rejected
            )?;
        }
        if self.bad_times > 0 {
            write!(
                f,
                "{} with an event time outside the window (if the times are right, raise `grouping.max_past` or `max_future`, and rewind); ",
                self.bad_times
            )?;
        }
        f.write_str("`logferry status JOB` shows how to repair or accept them")
    }
}
