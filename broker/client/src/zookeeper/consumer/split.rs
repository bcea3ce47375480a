//! The range split of Algorithm 1. No I/O.

use std::collections::BTreeMap;

use super::nodes::stream_name;

/// Returns the assignment of `consumer`, which has one stream. `members` holds each consumer's number of streams.
///
/// The sorted partitions are cut into one range for each stream, in the order of the streams' names. As in Apache
/// Kafka, the first streams get one partition more; the paper leaves the remainder unassigned.
pub(super) fn share_of(
    consumer: &str,
    members: &BTreeMap<String, u32>,
    sorted_partitions: &[i32],
) -> Vec<i32> {
    if members.get(consumer).is_none_or(|streams| *streams == 0) {
        return Vec::new();
    }
    let own = stream_name(consumer, 0);
    let (mut all, mut before) = (0, 0);
    for (member, streams) in members {
        for stream in 0..*streams {
            all += 1;
            before += usize::from(stream_name(member, stream) < own);
        }
    }
    let (each, extra) = (sorted_partitions.len() / all, sorted_partitions.len() % all);
    let share = sorted_partitions
        .iter()
        .skip(each * before + before.min(extra));
    share
        .take(each + usize::from(before < extra))
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_are_even_ranges_that_cover_the_topic() {
        for (consumers, partitions) in (1..12).flat_map(|c| (0..30).map(move |p| (c, p))) {
            let members: BTreeMap<_, _> = (0..consumers).map(|n| (format!("c{n:02}"), 1)).collect();
            let partitions: Vec<i32> = (0..partitions).collect();
            let share = |member: &String| share_of(member, &members, &partitions);
            let shares: Vec<_> = members.keys().map(share).collect();
            assert_eq!(shares.concat(), partitions);
            let sizes: Vec<_> = shares.iter().map(Vec::len).collect();
            assert!(sizes.iter().rev().is_sorted(), "{sizes:?}");
            assert!(sizes[0] - sizes[consumers - 1] <= 1, "{sizes:?}");
        }
    }
}
