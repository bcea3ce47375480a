//! Splits ranges into tasks of about equal input size, and packs small ranges together.

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use loader_dataset::plan::{PlannedPartition, Task, TaskRange};

use crate::source::snapshot::SourceSnapshot;

/// The estimate for a partition of unknown size.
const DEFAULT_BYTES_PER_OFFSET: u64 = 200;

/// Estimated input bytes per offset.
#[derive(Debug, Default)]
pub(super) struct BytesPerOffset(BTreeMap<(TopicName, i32), u64>);

impl BytesPerOffset {
    /// Estimates from the log sizes, if the brokers report them.
    pub(super) fn new(source: &SourceSnapshot) -> Self {
        let mut estimates = BTreeMap::new();
        for topic in &source.topics {
            for partition in &topic.partitions {
                let Ok(log) = &partition.offsets else {
                    continue;
                };
                let held = u64::try_from(log.end - log.earliest).unwrap_or(0);
                if let (Some(bytes), 1..) = (log.bytes, held) {
                    estimates.insert(
                        (topic.topic.clone(), partition.partition),
                        (bytes / held).max(1),
                    );
                }
            }
        }
        Self(estimates)
    }

    fn of(&self, partition: &PlannedPartition) -> u64 {
        let key = (partition.topic.clone(), partition.partition);
        self.0
            .get(&key)
            .copied()
            .unwrap_or(DEFAULT_BYTES_PER_OFFSET)
    }
}

/// A range and its estimated input bytes.
type SizedRange = (TaskRange, u64);

/// Splits `partitions` (sorted by topic and partition) into tasks of at most about `task_bytes`. A task covers one
/// topic, with one range per partition. The result depends only on the arguments.
pub(super) fn cut(
    partitions: &[PlannedPartition],
    task_bytes: u64,
    bytes_per_offset: &BytesPerOffset,
) -> Vec<Task> {
    let task_bytes = task_bytes.max(1);
    let ranges: Vec<_> = partitions
        .iter()
        .flat_map(|partition| split(partition, task_bytes, bytes_per_offset.of(partition)))
        .collect();
    let topics = ranges.chunk_by(|(one, _), (next, _)| one.topic == next.topic);
    let task = |(ranges, task): (&[SizedRange], u32)| Task {
        task,
        ranges: ranges.iter().map(|(range, _)| range.clone()).collect(),
    };
    topics
        .flat_map(|topic| pack_evenly(topic, task_bytes))
        .zip(0..)
        .map(task)
        .collect()
}

/// Splits a partition into equal ranges of at most about `task_bytes`.
fn split(
    partition: &PlannedPartition,
    task_bytes: u64,
    bytes_per_offset: u64,
) -> impl Iterator<Item = SizedRange> {
    let offsets = u64::try_from(partition.end - partition.start).unwrap_or(0);
    let bytes = offsets.saturating_mul(bytes_per_offset);
    let pieces = bytes.div_ceil(task_bytes).min(offsets);
    let at = move |piece: u64| {
        let part = u128::from(offsets) * u128::from(piece) / u128::from(pieces);
        partition.start + i64::try_from(part).unwrap_or(i64::MAX)
    };
    (0..pieces).map(move |piece| {
        let range = TaskRange {
            topic: partition.topic.clone(),
            partition: partition.partition,
            start: at(piece),
            end: at(piece + 1),
            holes_allowed: partition.holes_allowed,
        };
        (range, bytes / pieces)
    })
}

/// Packs a topic's ranges with the lowest limit that needs no more tasks than `task_bytes`, so that its largest task is as small as
/// possible.
fn pack_evenly(ranges: &[SizedRange], task_bytes: u64) -> Vec<&[SizedRange]> {
    let tasks = pack(ranges, task_bytes).len();
    let mut too_low = 0;
    let mut enough = task_bytes;
    while enough - too_low > 1 {
        let middle = too_low + (enough - too_low) / 2;
        match pack(ranges, middle).len() > tasks {
            true => too_low = middle,
            false => enough = middle,
        }
    }
    pack(ranges, enough)
}

/// Groups consecutive ranges of different partitions while their bytes stay within `limit`.
fn pack(ranges: &[SizedRange], limit: u64) -> Vec<&[SizedRange]> {
    let mut tasks = Vec::new();
    let mut rest = ranges;
    while let Some((_, first_bytes)) = rest.first() {
        let mut count = 1;
        let mut sum = *first_bytes;
        for [(last, _), (next, bytes)] in rest.array_windows() {
            sum = sum.saturating_add(*bytes);
            if sum > limit || last.partition == next.partition {
                break;
            }
            count += 1;
        }
        tasks.extend(rest.split_off(..count));
    }
    tasks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_task_is_as_small_as_the_number_of_tasks_allows() {
        let partitions: Vec<_> = (0..6)
            .map(|partition| PlannedPartition::new("t".parse().unwrap(), partition, 0..10))
            .collect();
        let tasks = cut(
            &partitions,
            50 * DEFAULT_BYTES_PER_OFFSET,
            &BytesPerOffset::default(),
        );
        assert_eq!(
            tasks
                .iter()
                .map(|task| task.ranges.len())
                .collect::<Vec<_>>(),
            [3, 3]
        );
    }
}
