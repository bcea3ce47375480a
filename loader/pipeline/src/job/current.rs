//! `[current]`: a second table with one row for each key.

use std::collections::BTreeMap;

use loader_rows::columns::source_table::SourceKey;
use loader_rows::columns::{KEY, TableSchema, is_of_key};
use loader_rows::decode::Envelope;
use loader_rows::transform::{BadRecordPolicy, RecordPolicy, TombstonePolicy};
use serde::{Deserialize, Serialize};

use super::JobConfig;
use super::iceberg::broken;
use super::placeholders::placeholder;

/// `[current]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CurrentConfig {
    /// `namespace.table` in the catalog. Default: `iceberg.table` followed by `_current`.
    pub table: Option<String>,
    /// The columns that identify a row. Default: the record's key.
    pub key: Vec<String>,
    /// The table has the columns that the newest change events have, and converts earlier events to them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follow_schema: bool,
    /// The earlier names of renamed columns, by their later ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, Vec<String>>,
    /// Keeps only the change log. It is meant for `[overrides]`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub log_only: bool,
}

impl CurrentConfig {
    pub(crate) const USE_LOADED_KEY: &str = "set `current.key` to columns that all loaded rows have, or to [\"_key\"] for the bytes of the key";

    /// Returns the names of the key's columns.
    pub(crate) fn key_in(&self, schema: &TableSchema) -> Vec<String> {
        let decoded = schema
            .columns
            .iter()
            .filter(|column| is_of_key(column.json_key()));
        let decoded = Vec::from_iter(decoded.map(|column| column.name.clone()));
        [self.key.clone(), decoded]
            .into_iter()
            .find(|names| !names.is_empty())
            .unwrap_or_else(|| vec![KEY.to_owned()])
    }

    /// Returns false if a dataset whose events have this key keeps only its change log.
    pub(crate) fn has_table(&self, source_key: Option<&SourceKey>) -> bool {
        !self.log_only && (source_key != Some(&SourceKey::Absent) || !self.key.is_empty())
    }

    /// Returns true if the record's key identifies a row.
    pub(crate) fn uses_record_key(&self) -> bool {
        self.key.iter().all(|name| name == KEY)
    }
}

impl JobConfig {
    /// Returns the policy of `[records]`. `[current]` needs even Debezium's tombstones, because compaction removes the
    /// deletes before them.
    pub(crate) fn record_policy(&self) -> RecordPolicy {
        let mut policy = self.records.policy();
        if self.current.iter().any(CurrentConfig::uses_record_key) {
            policy.tombstones = TombstonePolicy::Write;
        }
        policy
    }

    pub(crate) fn can_follow_schema(&self) -> bool {
        self.records.has_envelope() && !self.declares_columns() && !self.records.has_reader_schema()
    }

    /// Returns true if each record says whether it is a delete.
    pub(crate) fn has_change_events(&self) -> bool {
        self.records.envelope == Some(Envelope::Debezium)
    }
}

/// Returns the mistakes in `[current]`, and the settings under which its table could keep outdated rows.
pub(super) fn problems(job: &JobConfig) -> Vec<String> {
    let Some(current) = &job.current else {
        return Vec::new();
    };
    let Some(log) = job.table() else {
        return vec!["`[current]` needs `[iceberg]`, which may be empty".to_owned()];
    };
    let records = &job.records;
    let is_key = |field: &String| {
        current.key.contains(field) || (current.uses_record_key() && is_of_key(field))
    };
    let mut problems = broken([
        (
            current.follow_schema && !job.can_follow_schema(),
            "`current.follow_schema` needs `records.envelope`, and takes the columns from the events; remove those in `[schema]`, and any reader schema",
        ),
        (
            !current.aliases.is_empty() && !current.follow_schema,
            "`current.aliases` needs `current.follow_schema = true`",
        ),
        (
            current.table.is_some() && current.table == log.table,
            "`current.table` must differ from `iceberg.table`, which is the change log",
        ),
        (
            placeholder(job).is_none()
                && (job.source.topics.len() > 1 || job.source.has_patterns()),
            "`[current]` needs one topic in each dataset; put {topic} into `output.dataset`",
        ),
        (
            log.keep.is_some(),
            "`[current]` is rebuilt from the whole change log; remove `iceberg.keep`",
        ),
        (
            job.quarantine.is_some()
                || records.bad_records == BadRecordPolicy::Reject
                || records.tombstones == TombstonePolicy::Reject,
            "a record that is set aside would leave an outdated row in `[current]`; remove `[quarantine]`, and each \"reject\" in `[records]`",
        ),
        (
            current.uses_record_key() && records.tombstones == TombstonePolicy::Skip,
            "`[current]` needs the tombstones to delete rows; remove `records.tombstones`",
        ),
        (
            !records
                .filter
                .iter()
                .all(|condition| condition.field.as_ref().is_some_and(is_key)),
            "with `[current]`, `records.filter` may test only the key (`@key`, or the columns of `current.key`); a row that stops matching would stay",
        ),
        (
            !current.log_only
                && current.key.is_empty()
                && records.key_format.is_none()
                && (records.has_envelope() || job.source.registry.is_some()),
            "the bytes of a key change with its schema, so `[current]` needs `records.key_format`; for plain keys, set `current.key = [\"_key\"]`",
        ),
    ]);
    if current.table.is_some() {
        let mut named = log.clone();
        named.table.clone_from(&current.table);
        let of_name = named
            .catalog_problems(job)
            .into_iter()
            .filter(|problem| problem.contains("`iceberg.table`"));
        problems.extend(of_name.map(|problem| problem.replace("iceberg.table", "current.table")));
    }
    problems
}
