//! Merges the plan of a dead run with a fresh one, so that one run has both the finished tasks and the newer records.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::{AcceptedGap, GapReason};
use loader_dataset::plan::{Plan, PlannedPartition, Task, TaskRange};
use loader_dataset::skip;

/// Returns the fresh plan with the tasks of `old` in front; `None` unless the `finished` ones are valid in it.
pub(crate) fn merge(
    old: &Plan,
    finished: &BTreeSet<u32>,
    mut fresh: Plan,
    accepts_expiry: bool,
) -> Option<Plan> {
    if accepts_expiry {
        keep_expired_starts(old, &mut fresh);
    }

    // The skips may differ outside the finished tasks, so `still_fits` must not compare them.
    let mut resumed = old.clone();
    resumed.skips.clone_from(&fresh.skips);
    let is_valid = has_same_skips(old, finished, &fresh)
        && resumed.still_fits(&fresh)
        && has_columns_for(old, &fresh);
    if !is_valid {
        return None;
    }

    fresh.tasks = extended_tasks(old, &fresh)?;
    // All files of a run have the same columns, and some are written already.
    fresh.table = resumed.table;
    fresh.schema = resumed.schema;
    fresh.guessed_columns = resumed.guessed_columns;

    if finished.is_empty() {
        // There is no work to save, so the old plan only serves as it is, and then gives the same bytes (I5).
        fresh.planned_at_ms = old.planned_at_ms;
        if fresh != *old {
            return None;
        }
    }
    Some(fresh)
}

fn key(planned: &PlannedPartition) -> (TopicName, i32) {
    (planned.topic.clone(), planned.partition)
}

/// Moves the starts back to the old plan's. Finished tasks may hold what has expired since, and the others pass over it.
fn keep_expired_starts(old: &Plan, fresh: &mut Plan) {
    let old_starts: BTreeMap<_, _> = old
        .partitions
        .iter()
        .map(|planned| (key(planned), planned.start))
        .collect();
    for planned in &mut fresh.partitions {
        if let Some(start) = old_starts.get(&key(planned)) {
            planned.start = planned.start.min(*start);
        }
    }

    let was_planned = |gap: &AcceptedGap| {
        gap.reason == GapReason::Retention
            && old_starts.contains_key(&(gap.topic.clone(), gap.partition))
    };
    let old_gaps = old.accepted_gaps.iter().filter(|gap| was_planned(gap));
    fresh.accepted_gaps.retain(|gap| !was_planned(gap));
    fresh.accepted_gaps.extend(old_gaps.cloned());
}

/// Returns true if the finished tasks would read the same offsets under the fresh plan's skips.
fn has_same_skips(old: &Plan, finished: &BTreeSet<u32>, fresh: &Plan) -> bool {
    let tasks = old
        .tasks
        .iter()
        .filter(|task| finished.contains(&task.task));
    tasks.flat_map(|task| &task.ranges).all(|range| {
        let read =
            |skips| skip::remaining(skips, &range.topic, range.partition, range.start..range.end);
        read(&old.skips) == read(&fresh.skips)
    })
}

/// Returns the old tasks, followed by the parts of the fresh ones that lie beyond them.
fn extended_tasks(old: &Plan, fresh: &Plan) -> Option<Vec<Task>> {
    let mut candidates: Vec<_> = fresh.tasks.iter().map(|task| task.ranges.clone()).collect();
    // A partition whose records have all expired has no task in the fresh plan, so one task each covers any rest.
    for planned in &fresh.partitions {
        candidates.push(vec![TaskRange {
            topic: planned.topic.clone(),
            partition: planned.partition,
            start: planned.start,
            end: planned.end,
            holes_allowed: planned.holes_allowed,
        }]);
    }

    let mut tasks = old.tasks.clone();
    let mut covered_ends: BTreeMap<_, _> = old
        .partitions
        .iter()
        .map(|planned| (key(planned), planned.end))
        .collect();
    for mut ranges in candidates {
        for range in &mut ranges {
            let partition = (range.topic.clone(), range.partition);
            let covered_end = covered_ends.entry(partition).or_insert(range.start);
            range.start = *covered_end;
            *covered_end = range.end.max(*covered_end);
        }

        ranges.retain(|range| range.start < range.end);
        if !ranges.is_empty() {
            let task = u32::try_from(tasks.len()).ok()?;
            tasks.push(Task { task, ranges });
        }
    }
    Some(tasks)
}

/// Returns true if the old plan's columns lose nothing of the newer records.
fn has_columns_for(old: &Plan, fresh: &Plan) -> bool {
    let ids = |plan: &Plan| BTreeSet::from_iter(plan.table.clone().unwrap_or_default().field_ids);
    old.format == fresh.format
        && old.key_format == fresh.key_format
        && old.schema.privacy == fresh.schema.privacy
        && (old.schema == fresh.schema || old.schema.rest_column.is_some())
        && ids(old).is_subset(&ids(fresh))
}
