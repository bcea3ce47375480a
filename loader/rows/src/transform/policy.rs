//! The policy for tombstones and bad records.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::columns::{TableSchema, is_of_key};

/// A record without a value (null). A value of 0 bytes is a bad record, not a tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TombstonePolicy {
    /// The run fails (default).
    #[default]
    Fail,
    /// Left out and counted.
    Skip,
    /// Written as a row of nulls with its coordinates and key.
    Write,
    /// Written to the rejected records.
    Reject,
}

/// A record that cannot be decoded, or whose event time lies outside the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BadRecordPolicy {
    /// The run fails (default).
    #[default]
    Fail,
    /// Written to the rejected records.
    Reject,
}

/// The policy for tombstones and bad records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RecordPolicy {
    /// Default `fail`.
    pub tombstones: TombstonePolicy,
    /// Default `fail`.
    pub bad_records: BadRecordPolicy,
}

/// A policy that conflicts with the schema.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PolicyProblem {
    /// A row of nulls needs nullable columns.
    #[error("tombstones = \"write\" needs nullable columns, but `{column}` is required")]
    RequiredColumn {
        /// The first required column.
        column: String,
    },
    /// A row of nulls is meaningless without its key.
    #[error("tombstones = \"write\" needs the coordinate columns with `_key`")]
    NoCoordinates,
}

impl RecordPolicy {
    /// Checks that the schema can hold the rows that the policy writes.
    ///
    /// # Errors
    /// Returns the conflict.
    pub fn check(&self, schema: &TableSchema) -> Result<(), PolicyProblem> {
        if self.tombstones != TombstonePolicy::Write {
            return Ok(());
        }
        let has_decoded_key = schema
            .columns
            .iter()
            .any(|column| is_of_key(column.json_key()));
        if !(schema.stores_key() || has_decoded_key) {
            return Err(PolicyProblem::NoCoordinates);
        }
        match schema.columns.iter().find(|column| !column.nullable) {
            Some(column) => Err(PolicyProblem::RequiredColumn {
                column: column.name.clone(),
            }),
            None => Ok(()),
        }
    }
}
