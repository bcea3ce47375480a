//! Finds the copies whose source topic was deleted. Nothing writes them any more, and one that followed its source's
//! deletions keeps its records for ever.
//!
//! The target is asked for them, so a mirror also finds those of a topic that went while it was down.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::TopicSetting;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;

use crate::config::MirrorConfig;
use crate::context::MirrorContext;
use crate::error::PartitionError;

pub(crate) struct OrphanWatch<'a> {
    context: &'a MirrorContext,
    config: MirrorConfig,
    source_id: String,
    /// The target's topics that fit the selection but are no copies from this source.
    unrelated: BTreeSet<TopicName>,
}

impl<'a> OrphanWatch<'a> {
    pub(crate) const fn new(
        context: &'a MirrorContext,
        config: MirrorConfig,
        source_id: String,
    ) -> Self {
        Self {
            context,
            config,
            source_id,
            unrelated: BTreeSet::new(),
        }
    }

    /// Keeps the board's orphans up to date, until dropped.
    pub(crate) async fn run(mut self) {
        loop {
            match self.find().await {
                Ok(orphans) => self.context.board.set_orphans(orphans),
                // The board shows an outage of either side already.
                Err(error) => tracing::debug!(%error, "cannot look for copies of deleted topics"),
            }
            tokio::time::sleep(self.config.refresh_interval).await;
        }
    }

    async fn find(&mut self) -> Result<BTreeMap<TopicName, usize>, PartitionError> {
        let MirrorContext { client, target, .. } = self.context;
        // The target is listed first, so that a topic that is created and copied meanwhile is no orphan.
        let mut candidates = BTreeMap::from_iter(target.possible_copies().await?);
        let known: BTreeSet<_> = self
            .context
            .board
            .all()
            .into_keys()
            .map(|(topic, _)| topic)
            .collect();
        candidates
            .retain(|name, _| self.config.selection.takes_name(name) && !known.contains(name));
        if !candidates.is_empty() {
            for topic in client.topics(None).await? {
                candidates.remove(&topic.name);
            }
        }

        self.unrelated.retain(|name| candidates.contains_key(name));
        for name in candidates.keys() {
            if self.unrelated.contains(name) {
                continue;
            }
            let settings = target.settings_of_copy(name).await?.unwrap_or_default();
            if TopicSetting::value_in(&settings, MIRROR) != Some(&self.source_id) {
                self.unrelated.insert(name.clone());
            }
        }
        candidates.retain(|name, _| !self.unrelated.contains(name));
        Ok(candidates)
    }
}
