//! Notices new fields that the samples of a run have missed, so that the load can begin again with their columns.

use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::manifest::{BUILD, Manifest};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_rows::untaken::{Kind, OTHERS, Untaken};
use tokio::time::Instant;

use super::planning::PlannedRun;
use super::{Driver, Load};
use crate::columns::MAX_INFERRED_COLUMNS;
use crate::error::chain;
use crate::source::infer::MissedRange;

/// The number of offsets that are sampled from a field's first record on.
const SAMPLED_OFFSETS: i64 = 1_000;

impl Load {
    /// Returns the records that would give a run further columns if they were sampled. It returns `None` after
    /// `latest_start`, when there is no time left to run the tasks again.
    pub(super) async fn missed_ranges(
        &self,
        driver: &Driver,
        planned: &PlannedRun,
        completed: &CompletedTasks,
        latest_start: Option<Instant>,
    ) -> Option<Vec<MissedRange>> {
        let PlannedRun { plan, newest } = planned;
        let has_time = || latest_start.is_none_or(|latest| Instant::now() < latest);
        if !self.job.drift_rules().adds_columns || !has_time() {
            return None;
        }
        let missed = ranges_with_new_fields(plan, newest.as_ref(), &completed.untaken());
        if missed.is_empty() {
            return None;
        }

        // Not every field can have a column, and a plan costs much less than the tasks.
        let informed = Driver {
            missed,
            ..driver.clone()
        };
        let trial = Box::pin(self.plan(&informed, None, newest.as_ref()));
        match self.stop.run_until_cancelled(trial).await? {
            Ok(trial) => {
                let gains_columns = trial.schema.columns.len() > plan.schema.columns.len();
                (gains_columns && has_time()).then_some(informed.missed)
            }
            Err(error) => {
                let error = chain(&error);
                tracing::warn!(%error, "cannot plan columns for new fields; the rest column keeps them");
                None
            }
        }
    }
}

fn ranges_with_new_fields(
    plan: &Plan,
    newest: Option<&Manifest>,
    untaken: &Untaken,
) -> Vec<MissedRange> {
    if plan.schema.columns.len() >= MAX_INFERRED_COLUMNS || plan.schema.source_table.is_some() {
        return Vec::new();
    }

    // No path leads into a list, and a nested field that the last load has left over too is most likely one that
    // cannot have a column. Trying these would double the planning of every load.
    let earlier = newest.filter(|run| run.build == BUILD);
    let is_lasting = |path: &String| {
        let mut left = earlier
            .iter()
            .flat_map(|run| run.untaken.names(Kind::RestFields));
        (path.contains('.') || path.starts_with(['#', '@']) || path == OTHERS)
            && left.any(|(known, _)| known == path)
    };
    let mut ranges: Vec<_> = untaken
        .names(Kind::RestFields)
        .filter(|(path, _)| !path.contains("[]") && !is_lasting(path))
        .filter_map(|(_, tally)| range_from(tally.sample.as_ref()?, &plan.partitions))
        .collect();

    ranges.sort_by_key(|range| (range.topic.clone(), range.partition, range.offsets.start));
    ranges.dedup_by(|later, earlier| {
        (&later.topic, later.partition) == (&earlier.topic, earlier.partition)
            && earlier.offsets.contains(&later.offsets.start)
    });
    ranges
}

/// Returns the range that begins at the record named `topic-partition@offset`.
fn range_from(record: &str, partitions: &[PlannedPartition]) -> Option<MissedRange> {
    let (partition, offset) = record.rsplit_once('@')?;
    let offset: i64 = offset.parse().ok()?;
    let planned = partitions
        .iter()
        .find(|planned| format!("{}-{}", planned.topic, planned.partition) == partition)?;

    Some(MissedRange {
        topic: planned.topic.clone(),
        partition: planned.partition,
        offsets: offset..planned.end.min(offset + SAMPLED_OFFSETS),
    })
}
