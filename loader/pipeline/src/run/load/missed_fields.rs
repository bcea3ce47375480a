//! Notices new fields that the samples of a run have missed, so that the load can begin again with their columns.

use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::manifest::{BUILD, Manifest};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_rows::untaken::{Kind, Untaken};

use super::planning::PlannedRun;
use super::{Driver, Load};
use crate::columns::MAX_INFERRED_COLUMNS;
use crate::source::infer::MissedRange;

/// The offsets from a field's first record on, which give it its type.
const SAMPLED_OFFSETS: i64 = 1_000;
/// The samples include at least so many of the first records in each partition's range.
const COVERED_OFFSETS: i64 = 100;

impl Load {
    /// Returns the records that would give a run further columns if they were sampled.
    pub(super) async fn missed_ranges(
        &self,
        driver: &Driver,
        planned: &PlannedRun,
        completed: &CompletedTasks,
    ) -> Option<Vec<MissedRange>> {
        let PlannedRun { plan, newest } = planned;
        if !self.job.drift_rules().adds_columns {
            return None;
        }
        let missed = ranges_with_new_fields(plan, newest.as_ref(), &completed.untaken());
        if missed.is_empty() {
            return None;
        }

        // Not every field can have a column, and a plan costs much less than the tasks. If it fails, the rest column keeps
        // the values, and the alert names them.
        let informed = Driver {
            missed,
            ..driver.clone()
        };
        let trial = Box::pin(self.plan(&informed, None, newest.as_ref())).await;
        trial
            .is_ok_and(|trial| trial.schema.columns.len() > plan.schema.columns.len())
            .then_some(informed.missed)
    }
}

fn ranges_with_new_fields(
    plan: &Plan,
    newest: Option<&Manifest>,
    untaken: &Untaken,
) -> Vec<MissedRange> {
    if plan.schema.columns.len() >= MAX_INFERRED_COLUMNS {
        return Vec::new();
    }

    // No path leads into a list, and a field that this build has left in the rest column before will stay there.
    let earlier = newest.filter(|run| run.build == BUILD);
    let was_tried = |path: &String| {
        let mut left = earlier
            .iter()
            .flat_map(|run| run.untaken.names(Kind::RestFields));
        left.any(|(known, _)| known == path)
    };
    let mut ranges: Vec<_> = untaken
        .names(Kind::RestFields)
        .filter(|(path, _)| !path.contains("[]") && !was_tried(path))
        .filter_map(|(_, tally)| range_from(tally.sample.as_ref()?, &plan.partitions))
        .collect();

    ranges.sort_by_key(|range| (range.topic.clone(), range.partition, range.offsets.start));
    ranges.dedup_by(|later, earlier| {
        (&later.topic, later.partition) == (&earlier.topic, earlier.partition)
            && earlier.offsets.contains(&later.offsets.start)
    });
    ranges
}

/// Returns the range that begins at the record named `topic-partition@offset`, unless the samples have covered it.
fn range_from(record: &str, partitions: &[PlannedPartition]) -> Option<MissedRange> {
    let (partition, offset) = record.rsplit_once('@')?;
    let offset: i64 = offset.parse().ok()?;
    let planned = partitions
        .iter()
        .find(|planned| format!("{}-{}", planned.topic, planned.partition) == partition)?;

    (offset >= planned.start + COVERED_OFFSETS).then(|| MissedRange {
        topic: planned.topic.clone(),
        partition: planned.partition,
        offsets: offset..planned.end.min(offset + SAMPLED_OFFSETS),
    })
}
