//! Kafka's `range` assignor. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::ByteString;
use broker_protocol::subscription::ByName;

/// The assignor's name in the group protocol.
pub(super) const RANGE: &str = "range";

/// Returns the partitions of each member, given the topics of each.
///
/// Each topic is cut into one range for each of its subscribers, in their order. The first ones get one partition more.
pub(super) fn assign(subscriptions: &[BTreeSet<ByteString>], partitions: &ByName) -> Vec<ByName> {
    let mut assigned = vec![BTreeMap::new(); subscriptions.len()];
    for (topic, partitions) in partitions {
        let members = assigned.iter_mut().zip(subscriptions);
        let subscribers: Vec<_> = members
            .filter(|(_, topics)| topics.contains(topic))
            .collect();
        let (mut rest, count) = (partitions.iter().copied(), subscribers.len());
        for (index, (own, _)) in subscribers.into_iter().enumerate() {
            let length = rest.len().div_ceil(count - index);
            if length > 0 {
                own.insert(topic.clone(), rest.by_ref().take(length).collect());
            }
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_is_cut_into_ranges_for_its_own_subscribers() {
        let topics = |names: &[&str]| names.iter().map(|name| ByteString::from(*name)).collect();
        let by_name = |all: &[(&str, &[i32])]| -> ByName {
            all.iter()
                .map(|(name, of)| ((*name).into(), of.to_vec()))
                .collect()
        };
        let members = [
            topics(&["a", "gone"]),
            topics(&["a", "b"]),
            topics(&["a", "b"]),
        ];
        let partitions = by_name(&[("a", &[0, 1, 2, 3, 4]), ("b", &[0]), ("c", &[0])]);
        let expected = [
            by_name(&[("a", &[0, 1])]),
            by_name(&[("a", &[2, 3]), ("b", &[0])]),
            by_name(&[("a", &[4])]),
        ];
        assert_eq!(assign(&members, &partitions), expected);
    }
}
