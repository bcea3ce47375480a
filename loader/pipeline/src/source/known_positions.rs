//! Finds the position in a dataset from which each partition of a source continues.

use std::collections::{BTreeMap, HashMap};

use broker_client::protocol::ids::{TopicId, TopicName};
use loader_dataset::manifest::PartitionState;

/// A dataset's positions, by the names that their topics have at the source.
#[derive(Debug, Default)]
pub(crate) struct KnownPositions<'a> {
    by_topic: BTreeMap<TopicName, BTreeMap<i32, &'a PartitionState>>,
    /// A position in another cluster that the job does not continue, although the source has its topic.
    pub(crate) unconfirmed_move: Option<&'a PartitionState>,
}

impl<'a> KnownPositions<'a> {
    /// A partition has its position in the source's own cluster; or else under another name with its topic id; or else
    /// in the cluster that the job continues.
    pub(crate) fn new<'t>(
        states: &'a [PartitionState],
        cluster_id: &str,
        continued: Option<&str>,
        topics: impl Iterator<Item = (&'t TopicName, Option<TopicId>)>,
    ) -> Self {
        let (mut by_id, mut by_derived_id) = (HashMap::new(), HashMap::new());
        for (topic, id) in topics {
            by_id.extend(id.map(|id| (id, topic)));
            by_derived_id.insert(TopicId::derived(cluster_id, topic), topic);
        }
        let (mut own, mut renamed, mut moved, mut unconfirmed) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for state in states {
            let by_id = state.topic_ids().find_map(|id| by_id.get(&id));
            let present_name = by_id.or_else(|| by_derived_id.get(&state.topic_id?));
            let (topic, cluster) = (&state.key.topic, &*state.key.cluster_id);
            match present_name {
                Some(name) if *name != topic => renamed.push((*name, state)),
                _ if cluster == cluster_id => own.push((topic, state)),
                _ if Some(cluster) == continued => moved.push((topic, state)),
                Some(_) => unconfirmed.push(state),
                None => {}
            }
        }
        let mut known = Self::default();
        for (topic, state) in own.into_iter().chain(renamed).chain(moved) {
            let partitions = known.by_topic.entry(topic.clone()).or_default();
            partitions.entry(state.key.partition).or_insert(state);
        }
        known.unconfirmed_move = unconfirmed
            .into_iter()
            .find(|state| known.get(&state.key.topic, state.key.partition).is_none());
        known
    }

    pub(crate) fn get(&self, topic: &TopicName, partition: i32) -> Option<&'a PartitionState> {
        self.by_topic.get(topic)?.get(&partition).copied()
    }

    pub(crate) fn of_topic(
        &self,
        topic: &TopicName,
    ) -> impl Iterator<Item = &'a PartitionState> + use<'a, '_> {
        self.by_topic
            .get(topic)
            .into_iter()
            .flat_map(|partitions| partitions.values().copied())
    }

    pub(crate) fn has_topic(&self, topic: &TopicName) -> bool {
        self.by_topic.contains_key(topic)
    }
}
