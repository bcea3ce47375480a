//! The facts that one update of a current-state table hands on to the next. They affect its findings, but never its rows.
//!
//! They have a table property of their own, because earlier releases refuse a position with unknown fields.

use std::collections::BTreeMap;

use loader_dataset::layout::RunNumber;
use loader_iceberg::metadata::TableMetadata;
use loader_rows::current::{IncompleteRow, StreamMarks};
use serde::{Deserialize, Serialize};

const PROPERTY: &str = "logferry.current-notes";

/// The number of incomplete rows that are listed. Only a snapshot or a rebuild ends the finding for any others.
pub(super) const MAX_INCOMPLETE_ROWS: usize = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UpdateNotes {
    /// The last run of the update that has written them.
    run: RunNumber,
    pub(super) marks: StreamMarks,
    /// The rows whose missing values the position counts.
    pub(super) incomplete_rows: Vec<IncompleteRow>,
}

impl UpdateNotes {
    /// Returns the notes for an update after a run. They are empty if an earlier release has applied that run.
    pub(super) fn read(table: &TableMetadata, after: RunNumber) -> Self {
        if after == RunNumber(0) {
            return Self {
                marks: StreamMarks::of_empty_table(),
                ..Self::default()
            };
        }
        let stored = table.properties.get(PROPERTY);
        stored
            .and_then(|text| serde_json::from_str::<Self>(text).ok())
            .filter(|notes| notes.run == after)
            .unwrap_or_default()
    }

    /// Returns the property for a table that has the runs up to `run`.
    pub(super) fn into_property(self, run: RunNumber) -> BTreeMap<String, String> {
        let text = serde_json::to_string(&Self { run, ..self }).unwrap_or_default();
        BTreeMap::from([(PROPERTY.to_owned(), text)])
    }
}
