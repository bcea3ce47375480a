//! The part of a load that keeps a current-state table from missing a change.

use broker_client::TopicSetting;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::markers::read_last_checked;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PlannedCurrent};
use loader_dataset::plan::Plan;
use loader_rows::columns::{KEY, KEY_FIELD, OPERATION, TableSchema};
use loader_rows::transform::{RecordPolicy, TombstonePolicy};

use super::{Driver, Load};
use crate::error::{Error, Exit, refused};
use crate::job::CurrentConfig;
use crate::source::snapshot::{SourceSnapshot, readable_settings};

/// Kafka's default of `delete.retention.ms`.
const DELETE_RETENTION_MS: i64 = 86_400_000;

impl Load {
    /// Adds the job's `[current]` to a plan that has its columns.
    pub(super) async fn plan_current(
        &self,
        place: &DatasetLocation,
        plan: &mut Plan,
        source: &SourceSnapshot,
        newest: Option<&Manifest>,
    ) -> Result<(), Error> {
        let Some(config) = &self.job.current else {
            return Ok(());
        };
        let source_key = plan.schema.source_table.as_ref().map(|table| &table.key);
        let follows_table = source_key.is_some();
        if !config.has_table(source_key) {
            if self.job.has_change_events() {
                plan.policy = self.job.records.policy();
            }
            return Ok(());
        }

        let last = last_load(place, newest).await?;
        let mut current = PlannedCurrent::default();
        let present = plan.schema.present();
        current.key = config.key_in(&present);
        check_columns(&present, &current.key, last.as_ref())?;
        self.check_job_changes(&mut current, &plan.schema, last.as_ref())?;
        let writing = RecordPolicy {
            tombstones: TombstonePolicy::Write,
            ..plan.policy
        };
        if self.job.records.tombstones != TombstonePolicy::Skip
            && writing.check(&plan.schema).is_ok()
        {
            plan.policy = writing;
        }
        let mut loaded = newest
            .iter()
            .flat_map(|run| &run.partitions)
            .map(|state| &state.key);
        let continued = plan
            .partitions
            .iter()
            .find_map(|planned| planned.previous_key());
        let is_mixed = plan.left_out.is_empty()
            && loaded.any(|key| {
                continued
                    .iter()
                    .all(|own| (&own.cluster_id, &own.topic) != (&key.cluster_id, &key.topic))
            });
        if is_mixed || source.topics.len() > 1 {
            return Err(refused(
                "`[current]` needs one topic of one cluster, but this dataset would have several",
                "give each its own `output.dataset`",
            ));
        }
        plan.guessed_columns
            .retain(|name| follows_table || !current.key.contains(name));
        let ends: i64 = source.logs().map(|(.., log)| log.job_end()).sum();
        current.is_behind = !plan.left_out.is_empty()
            || plan
                .partitions
                .iter()
                .map(|planned| planned.end)
                .sum::<i64>()
                < ends;
        current.is_awaited = current.may_lack_deletes
            || (follows_table && last.iter().any(|run| run.schema.source_table.is_none()))
            || (!current.is_behind && last.iter().any(Manifest::is_behind));
        current.caught_up_ms = match last {
            None => plan.planned_at_ms,
            Some(run) if let Some(since_ms) = run.current.and_then(|run| run.behind_since_ms) => {
                since_ms
            }
            Some(run) if Some(run.uuid) != newest.map(|run| run.uuid) => run.planned_at_ms,
            Some(run) => read_last_checked(place)
                .await
                .unwrap_or(0)
                .max(run.planned_at_ms),
        };
        plan.current = Some(current);
        Ok(())
    }

    /// Refuses a new filter unless the operator accepts it, and a default key that the loaded rows lack.
    fn check_job_changes(
        &self,
        current: &mut PlannedCurrent,
        schema: &TableSchema,
        last: Option<&Manifest>,
    ) -> Result<(), Error> {
        let conditions = self.job.records.filter.iter().flat_map(serde_json::to_vec);
        current.filter_checksum = conditions.fold(0, |sum, json| crc32c::crc32c_append(sum, &json));
        let Some((config, last)) = self.job.current.as_ref().zip(last) else {
            return Ok(());
        };
        if config.key_in(&last.schema) == [KEY]
            && config.key_in(schema) != [KEY]
            && schema.source_table.is_none()
        {
            return Err(refused(
                "the rows that were loaded without `records.key_format` lack the decoded key",
                CurrentConfig::USE_LOADED_KEY,
            ));
        }
        current.may_lack_deletes = last
            .current
            .is_some_and(|run| run.filter_checksum != current.filter_checksum);
        match current.may_lack_deletes && !self.accept_gap {
            true => Err(refused(
                "`records.filter` has changed, so `[current]` would lack some keys or keep outdated ones",
                "restore the filter, or load into a new dataset; to accept those rows, load once with --accept-gap",
            )),
            false => Ok(()),
        }
    }

    /// Fails if compaction may have removed a delete before this run could read it, unless the operator accepts that.
    pub(super) async fn check_deletes(
        &self,
        driver: &Driver,
        plan: &mut Plan,
        completed: &CompletedTasks,
    ) -> Result<(), Error> {
        let Some(current) = &mut plan.current else {
            return Ok(());
        };
        let had_rows = plan
            .partitions
            .iter()
            .filter_map(|planned| planned.previous.as_ref())
            .any(|previous| previous.end > 0);
        let mut ranges = completed.reports.values().flat_map(|report| &report.ranges);
        let Some(range) = ranges.find(|range| had_rows && range.counts.holes > 0) else {
            return Ok(());
        };
        let settings = readable_settings(&driver.client, &range.topic)
            .await?
            .unwrap_or_default();
        let retention_ms = TopicSetting::value_in(&settings, "delete.retention.ms")
            .and_then(|ms| ms.parse().ok())
            .unwrap_or(DELETE_RETENTION_MS);
        let has_tombstones = plan.policy.tombstones == TombstonePolicy::Write;
        let (cause, prevention) = if !has_tombstones && self.job.has_change_events() {
            (
                "the job does not store its tombstones".to_owned(),
                "set `records.tombstones = \"write\"`",
            )
        } else if has_tombstones && crate::now_ms() - current.caught_up_ms > retention_ms {
            (
                format!("the last load is older than delete.retention.ms={retention_ms}"),
                "load more often or raise that setting",
            )
        } else {
            return Ok(());
        };
        current.may_lack_deletes = true;
        match self.accept_gap {
            true => Ok(()),
            false => Err(Error::Table {
                exit: Exit::OffsetsGone,
                problem: format!(
                    "compaction may have removed deletes from {}-{} after offset {}: {cause}",
                    range.topic, range.partition, range.start
                ),
                remedy: format!(
                    "{prevention}; for an exact table, load into a new dataset; to go on with rows that may be deleted, load once with --accept-gap"
                ),
            }),
        }
    }
}

/// Returns the newest load that no rewind has taken back.
async fn last_load(
    place: &DatasetLocation,
    newest: Option<&Manifest>,
) -> Result<Option<Manifest>, Error> {
    let mut found = newest.cloned();
    while let Some(run) = found.take_if(|run| !run.kind().may_be_load()) {
        let earlier = run
            .rewind
            .map_or(RunNumber(run.number.0 - 1), |rewind| rewind.to);
        if earlier > RunNumber(0) {
            found = Some(read_manifest(place, earlier).await?);
        }
    }
    Ok(found)
}

fn check_columns(
    schema: &TableSchema,
    key: &[String],
    last: Option<&Manifest>,
) -> Result<(), Error> {
    let stored = schema.to_arrow();
    let mut needed = key
        .iter()
        .map(String::as_str)
        .chain([OPERATION, loader_rows::columns::OFFSET]);
    if let Some(name) = needed.find(|name| stored.index_of(name).is_err()) {
        let names = crate::joined(stored.fields().iter().map(|field| field.name()), ", ");
        return Err(refused(
            format!("`[current]` needs the column `{name}`, but the job has only {names}"),
            "correct `current.key` or `[schema]`; a nested field needs a column of its own",
        ));
    }
    for name in key {
        // A rule for a field that the key lacks does not change it.
        let secret = |schema: &TableSchema| {
            let rules = schema.privacy.as_ref()?;
            let is_hashed = match schema.columns.iter().find(|column| column.name == *name) {
                Some(column) => {
                    !rules
                        .hashed_columns(std::slice::from_ref(column))
                        .is_empty()
                        || rules.covers(column.json_key())
                }
                None => rules.has_hashes_at(KEY_FIELD),
            };
            rules.secret_check.clone().filter(|_| is_hashed)
        };
        if last.is_some_and(|run| secret(&run.schema) != secret(schema)) {
            return Err(refused(
                format!(
                    "`[privacy]` now stores the key `{name}` differently, so `[current]` would not find the earlier rows"
                ),
                "if the earlier keys are not hashed, set `privacy.keep_key = true`; otherwise restore the secret and the rules for the key, or load into a new dataset",
            ));
        }
    }
    Ok(())
}
