//! Applies snapshots of the source's topics, partitions, leaders and settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_client::TopicMetadata;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_common::causes::in_full;
use tracing::{info, warn};

use super::{ControlLoop, Event, not_copied};
use crate::cycles::is_copy_from;
use crate::discovery::{self, ConfigScope, SourceMetadata};
use crate::error::PartitionError;
use crate::fetcher::LARGEST_BATCH;
use crate::settings;
use crate::target::TargetError;
use crate::topic::{Leader, PartitionSlot, TopicState};

impl ControlLoop {
    /// Refreshes the source's metadata. A periodic refresh also covers settings and the target's state.
    pub(super) fn discover(&mut self, is_periodic: bool) {
        let scope = if self.config.sync_configs && is_periodic {
            ConfigScope::All
        } else {
            let known = self.topics.iter();
            let known = known.filter(|(_, topic)| topic.is_described);
            ConfigScope::AllBut(known.map(|(name, _)| name.clone()).collect())
        };
        if is_periodic {
            for topic in self.topics.values_mut() {
                topic.is_due = true;
            }
        }

        let context = Arc::clone(&self.context);
        let selection = self.config.selection.clone();
        let discovery =
            async move { discovery::discover(&context.client, &selection, scope).await };
        self.work
            .spawn(async move { Event::Metadata(discovery.await) });
    }

    pub(super) fn handle_metadata(&mut self, discovered: broker_client::Result<SourceMetadata>) {
        let metadata = match discovered {
            Ok(metadata) => metadata,
            Err(error) => {
                let reason = in_full(&error);
                if self.failing.as_ref() != Some(&reason) {
                    warn!(reason, "cannot list the source's topics, retrying");
                }
                self.context.board.set_source_error(Some(reason.clone()));
                self.failing = Some(reason);
                return;
            }
        };

        if self.failing.take().is_some() {
            info!("the source's topics can be listed again");
        }
        self.context.board.set_source_error(None);
        for pattern in self.context.board.note_unmet(metadata.unmet.clone()) {
            warn!(
                topics = pattern,
                "no topic at the source matches; copying starts as soon as one does"
            );
        }

        // Loads tell a moved datacentre by the cluster that a copy names.
        if let Some(now) = metadata
            .cluster_id
            .clone()
            .filter(|now| *now != self.cluster_id)
        {
            warn!(
                before = self.cluster_id,
                now, "the source's address leads to another cluster"
            );
            self.cluster_id = now;
        }

        self.forget_all_but(&metadata);
        let SourceMetadata {
            chosen,
            mut settings,
            ..
        } = metadata;
        for topic in &chosen {
            self.apply_topic(topic);
        }
        for topic in &chosen {
            if let Some(described) = settings.remove(&topic.name) {
                self.apply_settings(&topic.name, described);
            }
        }

        // A broker keeps its fetcher while it leads a partition, or while that fetcher still holds one.
        let leading = self.leaders.values().map(|leader| leader.node_id);
        let slots = self.topics.values().flat_map(|topic| &topic.slots);
        let nodes: BTreeSet<i32> = leading
            .chain(slots.filter_map(PartitionSlot::node_id))
            .collect();
        self.fetchers.keep(|node_id| nodes.contains(&node_id));
        self.assign_all();
    }

    /// Applies a source topic's current metadata.
    fn apply_topic(&mut self, topic: &TopicMetadata) {
        let name = &topic.name;
        for partition in &topic.partitions {
            let key = (name.clone(), partition.partition);
            match partition.leader {
                Some(node_id) => {
                    let epoch = partition.leader_epoch;
                    self.leaders.insert(key, Leader { node_id, epoch })
                }
                None => self.leaders.remove(&key),
            };
        }

        // A copy that began without the id keeps its derived one, or the topic would seem recreated.
        let own_id = topic
            .topic_id
            .filter(|_| !self.copied_without_id.contains(name));
        let topic_id = own_id.unwrap_or_else(|| TopicId::derived(&self.cluster_id, name));

        let count = topic.partitions.len();
        match self.topics.get_mut(name) {
            Some(known) if known.topic_id == topic_id => known.grow(count),
            Some(known) => {
                for slot in &known.slots {
                    self.fetchers.recall(slot);
                }
                // The recreated topic may have fewer partitions.
                self.context.board.forget_from(name, count);
                *known = TopicState::new(topic_id, count);
                // The next refresh requests its settings.
                self.context.refresh.notify_one();
            }
            None => {
                let topic = TopicState::new(topic_id, count);
                self.topics.insert(name.clone(), topic);
            }
        }
    }

    /// Applies a source topic's settings.
    fn apply_settings(
        &mut self,
        name: &TopicName,
        described: Result<Vec<broker_client::TopicSetting>, broker_client::Error>,
    ) {
        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        match described {
            Ok(described) if is_copy_from(name, &described, &self.target_id) => {
                topic.is_described = false;
                topic.is_due = true;
                let circle = PartitionError::Target(TargetError::Circle);
                not_copied(&self.context.board, &self.fetchers, name, topic, &circle);
            }
            // The source may also refuse to reveal whether the topic is a copy.
            _ if !self.config.sync_configs => topic.is_described = true,
            Ok(described) => {
                topic.is_described = true;
                let limit = settings::limit_above(&described, LARGEST_BATCH);
                if let Some(limit) = limit.filter(|_| limit != topic.logged_limit) {
                    warn!(topic = %name, limit, largest = LARGEST_BATCH, "the source accepts batches that are too large to copy");
                }
                topic.logged_limit = limit;
                topic.logged_unread = None;

                let kept = settings::of_copy(
                    name,
                    &described,
                    self.config.follow_log_start,
                    self.retention,
                );
                if topic.settings.as_ref() != Some(&kept) {
                    topic.settings = Some(kept);
                    topic.is_due = true;
                }
            }
            Err(error) => {
                let reason = format!(
                    "cannot read the topic's settings at the source: {}; allow the mirror's user to describe \
                     them, or set sync_configs = false",
                    in_full(&error)
                );

                // A copy must not begin with the target's defaults. One that has its settings goes on.
                if topic.settings.is_none() {
                    not_copied(
                        &self.context.board,
                        &self.fetchers,
                        name,
                        topic,
                        &PartitionError::Unclear(reason),
                    );
                } else if topic.logged_unread.as_ref() != Some(&reason) {
                    warn!(topic = %name, reason, "cannot sync topic settings");
                    topic.logged_unread = Some(reason);
                }
            }
        }
    }

    fn forget_all_but(&mut self, metadata: &SourceMetadata) {
        // A topic with an error in the metadata may still exist.
        let chosen = metadata.chosen.iter().map(|topic| &topic.name);
        let names: BTreeSet<&TopicName> = chosen.chain(&metadata.unclear).collect();

        let context = &self.context;
        let fetchers = &self.fetchers;
        self.topics.retain(|name, topic| {
            let stays = names.contains(name);
            if !stays {
                warn!(topic = %name, "the topic no longer exists at the source; keeping its copy");
                for slot in &topic.slots {
                    fetchers.recall(slot);
                }
                context.board.forget(name);
            }
            stays
        });

        self.leaders.retain(|(name, _), _| names.contains(name));
        self.copied_without_id.retain(|name| names.contains(name));
    }
}
