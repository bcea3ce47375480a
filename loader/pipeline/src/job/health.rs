//! `[health]`: the limits beyond which a dataset has a problem.

use serde::{Deserialize, Serialize};

use crate::quantity::Period;

/// `[health]`. A limit that is not set is not checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct HealthConfig {
    /// The longest time for which a load, a table's update or a waiting record may be due.
    pub max_age: Option<Period>,
    /// The longest time that may pass without a new record.
    pub max_silence: Option<Period>,
    /// The most offsets that a dataset may lack.
    pub max_lag: Option<u64>,
}

impl HealthConfig {
    /// Returns these limits, and takes each missing one from `other`.
    #[must_use]
    pub fn or(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or_default();
        Self {
            max_age: self.max_age.or(other.max_age),
            max_silence: self.max_silence.or(other.max_silence),
            max_lag: self.max_lag.or(other.max_lag),
        }
    }

    /// Returns true if no limit is set.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}
