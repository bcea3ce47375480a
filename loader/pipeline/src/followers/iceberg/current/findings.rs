//! Describes the ways in which a current-state table may differ from its source, and how to settle each.

use loader_rows::columns::source_table::{ChangeKind, ColumnChange};
use loader_rows::current::{RowDoubt, Shards};
use serde_json::Value;

use super::CurrentTable;
use crate::followers::iceberg::current_position::CurrentPosition;

pub(super) const UNAVAILABLE_VALUES: &str = "unavailable_values";
pub(super) const MISSING_START: &str = "missing_start";
pub(super) const CHANGED_KEYS: &str = "changed_keys";
pub(super) const SHARED_KEYS: &str = "shared_keys";
pub(super) const BLANK_KEYS: &str = "blank_keys";
pub(super) const CONTRADICTED_KEYS: &str = "contradicted_keys";

const SNAPSHOT: &str = "have the connector take a blocking snapshot of the table, and load";

pub(super) struct Finding {
    /// Its name in `--json`.
    pub(super) kind: String,
    pub(super) count: u64,
    pub(super) text: String,
}

pub(super) fn describe_omission(kind: &str, count: u64) -> String {
    match kind {
        UNAVAILABLE_VALUES => format!("large values that were stored as null, because no event of their key had them: {count}; `replica identity full` prevents that"),
        MISSING_START => "rows may be missing, because the first load did not begin with the table's first events".to_owned(),
        CHANGED_KEYS => "rows may be missing or doubled, because the table has a new key".to_owned(),
        SHARED_KEYS => format!(
            "rows that are missing because two rows had one key within a transaction, as a deferrable key allows: {count}; \
             to prevent that, name columns that are always unique in the connector's `message.key.columns`"
        ),
        BLANK_KEYS => format!(
            "deleted rows may remain, because the database has not logged the key of these deletes: {count}; to prevent \
             that, give the table `replica identity full`, or name the columns of its replica identity in the connector's \
             `message.key.columns`"
        ),
        CONTRADICTED_KEYS => format!(
            "rows may remain under a former key, because `before` contradicts the key of these events: {count}; to prevent \
             that, name the key's columns in the connector's `message.key.columns`, and not in `current.key` or a transform"
        ),
        _ => format!("rows may be missing or outdated because of {}: {count}", kind.replace('_', " ")),
    }
}

impl CurrentTable<'_> {
    /// Returns the table of the job file that has this dataset's settings.
    pub(super) fn settings_table(&self) -> String {
        self.topic.as_ref().map_or_else(
            || "`[current]`".to_owned(),
            |topic| format!("`[overrides.\"{topic}\".current]`"),
        )
    }

    fn command(&self, flag: &str) -> String {
        let selection = self
            .topic
            .as_ref()
            .map(|topic| format!(" --topic {topic}"))
            .unwrap_or_default();
        format!("`logferry maintain JOB {flag}{selection}`")
    }

    pub(super) fn findings(&self, position: &CurrentPosition) -> Vec<Finding> {
        let accept = self.command("--accept-current");
        let mut findings = Vec::new();
        let mut add = |kind: &str, count, text: String| {
            findings.push(Finding {
                kind: kind.to_owned(),
                count,
                text: format!("{text}; to accept the table as it is, run {accept}"),
            });
        };
        let repair = if self.has_change_events {
            format!("; {SNAPSHOT}")
        } else {
            String::new()
        };
        for (kind, count) in &position.omissions {
            add(kind, *count, describe_omission(kind, *count) + &repair);
        }
        if let count @ 1.. = position.unfinished_snapshots() {
            add(
                "unfinished_snapshots",
                count as u64,
                format!(
                    "rows may be missing, because a snapshot has not ended; if it was interrupted, {SNAPSHOT}"
                ),
            );
        }
        for (doubt, rows) in position.open_doubts() {
            let (kind, problem, remedy) = self.describe(doubt, &position.shards);
            add(kind, *rows, format!("{problem}: {rows}; {remedy}"));
        }
        findings
    }

    /// Returns the kind of a doubt, its rows and its remedy.
    fn describe(&self, doubt: &RowDoubt, shards: &Shards) -> (&'static str, String, String) {
        match doubt {
            RowDoubt::Stale if let Some([earlier, present]) = shards.possible_rename() => (
                "stale_rows",
                format!("rows from before the newest snapshot or truncate of `{present}`"),
                format!(
                    "if `{earlier}` is its former name and no other shard, and the snapshot had no filter, {} removes them",
                    self.command("--drop-stale-rows")
                ),
            ),
            RowDoubt::Stale => (
                "stale_rows",
                "rows that the newest snapshot lacks".to_owned(),
                format!(
                    "if it has ended and had no filter, they were deleted, and {} removes them",
                    self.command("--drop-stale-rows")
                ),
            ),
            RowDoubt::Misfit(field) => (
                "misfit_values",
                format!(
                    "values of `{field}` that its type cannot hold, and that are only in the rest column"
                ),
                format!("if the type has changed, {SNAPSHOT}"),
            ),
            RowDoubt::NoDocument => (
                "missing_documents",
                "rows whose last update came without its document".to_owned(),
                format!(
                    "set the connector's `capture.mode` to `change_streams_update_full`, {SNAPSHOT}"
                ),
            ),
            RowDoubt::Outdated(ColumnChange { field, kind, .. }) => {
                let mut remedy = SNAPSHOT.to_owned();
                let event = match kind {
                    ChangeKind::Filled => "was added with a default".to_owned(),
                    ChangeKind::Replaced => "may have been replaced by another column".to_owned(),
                    ChangeKind::Retyped => {
                        "got a type that the database may convert differently".to_owned()
                    }
                    ChangeKind::MayBeRenamed(former) if self.config.aliases.contains_key(field) => {
                        format!(
                            "took the place of `{former}` (its entry in `aliases` names no column that is gone)"
                        )
                    }
                    ChangeKind::MayBeRenamed(former) => {
                        let [new, old] = [field, former].map(|name| Value::from(&**name));
                        remedy = format!(
                            "if it was renamed, add `aliases.{new} = [{old}]` to {}, and load; otherwise {SNAPSHOT}",
                            self.settings_table()
                        );
                        format!("was added and `{former}` dropped")
                    }
                };
                (
                    "outdated_values",
                    format!("rows without an event since `{field}` {event}"),
                    remedy,
                )
            }
        }
    }
}
