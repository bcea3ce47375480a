//! The settings of a transform.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::policy::RecordPolicy;
use crate::columns::TableSchema;
use crate::decode::{Leniency, ValueFormat};
use crate::partitioner::{Grouping, OwnerRules};

/// The specification of a transform, pinned in the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TransformSettings {
    /// The columns.
    pub schema: TableSchema,
    /// The directories.
    pub grouping: Grouping,
    /// The policy for tombstones and bad records.
    pub policy: RecordPolicy,
    /// The plan time in milliseconds since 1970. The event time window is relative to it.
    pub plan_time_ms: i64,
    /// The value of the column `_cluster`, by topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<String, String>,
    /// The format of the keys, if they are decoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_format: Option<ValueFormat>,
    /// Set if the rows are for an Iceberg table: the ids of their fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field_ids: Option<Vec<i32>>,
    /// The rules of that table's owner.
    #[serde(default, skip_serializing_if = "OwnerRules::is_empty")]
    pub owner: OwnerRules,
    /// True if an event time outside the window falls through to the next source, and does not make its record bad.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_bad_times: bool,
    /// The input that is taken beyond the strict rules.
    #[serde(default, skip_serializing_if = "Leniency::is_strict")]
    pub leniency: Leniency,
    /// The columns that identify a row of a current-state table; empty without one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub row_key: Vec<String>,
    /// Asks for [`OrderedRows::values`], unless the schema has privacy rules.
    #[serde(skip)]
    pub keeps_values: bool,
}

impl TransformSettings {
    /// Returns the settings for these columns and directories, with the default policy.
    #[must_use]
    pub fn new(schema: TableSchema, grouping: Grouping, plan_time_ms: i64) -> Self {
        Self {
            schema,
            grouping,
            policy: RecordPolicy::default(),
            plan_time_ms,
            clusters: BTreeMap::new(),
            key_format: None,
            field_ids: None,
            owner: OwnerRules::default(),
            keeps_bad_times: false,
            leniency: Leniency::default(),
            row_key: Vec::new(),
            keeps_values: false,
        }
    }
}
