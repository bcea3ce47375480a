//! `[drift]`: what a job does when its data changes.

use loader_dataset::manifest::DriftRules;
use loader_rows::decode::Leniency;
use serde::{Deserialize, Serialize};

use super::JobConfig;

/// `[drift]`. With the table, each key is true by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct DriftConfig {
    /// Values are converted to their columns' types where that is exact, and inference guesses times, maps and names.
    pub coerce: bool,
    /// New fields get columns beside the declared ones, if there is a rest column.
    pub new_columns: bool,
    /// The alert sums over runs, and includes the values that miss their columns.
    pub alert: bool,
}

impl Default for DriftConfig {
    fn default() -> Self {
        Self {
            coerce: true,
            new_columns: true,
            alert: true,
        }
    }
}

impl JobConfig {
    pub(crate) fn leniency(&self) -> Leniency {
        let mut leniency = Leniency::default();
        leniency.coerces = self.drift.is_some_and(|drift| drift.coerce);
        leniency.has_batches = self.records.batches;
        leniency
    }

    /// Returns true if columns are inferred beside the declared ones. Without a rest column, other fields are meant to be dropped.
    pub(crate) fn extends_declared_columns(&self) -> bool {
        self.declares_columns()
            && self.drift.is_some_and(|drift| drift.new_columns)
            && self
                .schema
                .as_ref()
                .is_some_and(|schema| schema.rest_column.is_some())
            && self.records.whole_format().is_none()
    }

    /// Returns true if the job lists a column with this name.
    pub(crate) fn declares(&self, name: &str) -> bool {
        self.schema
            .iter()
            .flat_map(|schema| &schema.columns)
            .any(|column| column.name == name)
    }

    /// Returns true if `logferry fix` can give the stored rows other columns. Whole records have no fields to change, and
    /// a current-state table is computed from its change log as that was loaded.
    #[doc(hidden)]
    #[must_use]
    pub fn allows_rewrite(&self) -> bool {
        self.current.is_none() && self.records.whole_format().is_none()
    }

    /// Returns true if the manifests carry the sums of drift.
    pub(crate) fn alerts_on_drift(&self) -> bool {
        self.drift.is_some_and(|drift| drift.alert)
    }

    pub(crate) fn drift_rules(&self) -> DriftRules {
        let mut rules = DriftRules::default();
        rules.limits = self.quarantine.unwrap_or_default();
        rules.adds_columns = self.leniency().coerces
            && !self.records.has_reader_schema()
            && (!self.declares_columns() || self.extends_declared_columns());
        rules
    }
}
