//! Merges the plan of a dead run with a fresh one, so that one run has both the finished tasks and the newer records.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::manifest::{AcceptedGap, GapReason};
use loader_dataset::plan::{Plan, PlannedPartition, Task, TaskRange};
use loader_dataset::skip;

/// Returns `now` with the tasks of `old` in front; `None` unless the `finished` ones are valid in it.
pub(crate) fn merge(
    old: &Plan,
    finished: &BTreeSet<u32>,
    mut now: Plan,
    accepts_expiry: bool,
) -> Option<Plan> {
    let key = |planned: &PlannedPartition| (planned.topic.clone(), planned.partition);
    let earlier: BTreeMap<_, _> = old.partitions.iter().map(|p| (key(p), p)).collect();
    if accepts_expiry {
        // Finished tasks may hold what has expired since. The others pass over it.
        let was_planned = |gap: &AcceptedGap| {
            gap.reason == GapReason::Retention
                && earlier.contains_key(&(gap.topic.clone(), gap.partition))
        };
        now.accepted_gaps.retain(|gap| !was_planned(gap));
        now.accepted_gaps.extend(
            old.accepted_gaps
                .iter()
                .filter(|gap| was_planned(gap))
                .cloned(),
        );
        for planned in &mut now.partitions {
            if let Some(before) = earlier.get(&key(planned)) {
                planned.start = planned.start.min(before.start);
            }
        }
    }
    let done = old
        .tasks
        .iter()
        .filter(|task| finished.contains(&task.task));
    let has_same_skips = done.flat_map(|task| &task.ranges).all(|range| {
        let read =
            |skips| skip::remaining(skips, &range.topic, range.partition, range.start..range.end);
        read(&old.skips) == read(&now.skips)
    });
    let mut merged = old.clone();
    merged.skips.clone_from(&now.skips);
    if !(has_same_skips && merged.still_fits(&now) && has_columns_for(old, &now)) {
        return None;
    }
    let mut ends: BTreeMap<_, _> = (earlier.into_iter())
        .map(|(key, planned)| (key, planned.end))
        .collect();
    // A partition whose records have all expired has no task in the fresh plan, so one task each covers any rest.
    let rests = now.partitions.iter().map(|planned| {
        vec![TaskRange {
            topic: planned.topic.clone(),
            partition: planned.partition,
            start: planned.start,
            end: planned.end,
            holes_allowed: planned.holes_allowed,
        }]
    });
    for mut ranges in now.tasks.into_iter().map(|task| task.ranges).chain(rests) {
        ranges.retain_mut(|range| {
            let end = ends
                .entry((range.topic.clone(), range.partition))
                .or_insert(range.start);
            (range.start, *end) = (*end, range.end.max(*end));
            range.start < range.end
        });
        let task = u32::try_from(merged.tasks.len()).ok()?;
        merged
            .tasks
            .extend((!ranges.is_empty()).then_some(Task { task, ranges }));
    }
    (now.tasks, now.table) = (merged.tasks, merged.table);
    (now.schema, now.guessed_columns) = (merged.schema, merged.guessed_columns);
    if finished.is_empty() {
        // There is no work to save, so the old plan only serves as it is, and then gives the same bytes (I5).
        now.planned_at_ms = old.planned_at_ms;
        return (now == *old).then_some(now);
    }
    Some(now)
}

/// Returns true if the old plan's columns lose nothing of the newer records.
fn has_columns_for(old: &Plan, now: &Plan) -> bool {
    let ids = |plan: &Plan| BTreeSet::from_iter(plan.table.clone().unwrap_or_default().field_ids);
    (&old.format, &old.key_format, &old.schema.privacy)
        == (&now.format, &now.key_format, &now.schema.privacy)
        && (old.schema == now.schema || old.schema.rest_column.is_some())
        && ids(old).is_subset(&ids(now))
}
