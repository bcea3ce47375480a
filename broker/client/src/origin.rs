//! Traces a mirror's copy back to the topic that producers write.

use std::fmt;

use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::topic_settings::{MIRROR, MIRROR_ORIGIN};

use crate::{Client, Result, TopicMetadata, TopicSetting};

/// The cluster and the name that a topic has for its producers. It displays as the value of [`MIRROR_ORIGIN`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicOrigin {
    /// The cluster's id.
    pub cluster_id: String,
    /// The topic's name there.
    pub topic: TopicName,
}

impl TopicOrigin {
    /// Reads a topic's origin from its settings. Returns `None` if they show no other cluster.
    #[must_use]
    pub fn of_copy(topic: &TopicName, settings: &[TopicSetting]) -> Option<Self> {
        let value = |name| TopicSetting::value_in(settings, name);
        let renamed = value(MIRROR_ORIGIN).and_then(Self::parse);
        renamed.or_else(|| Some(Self::new(value(MIRROR)?, topic)))
    }

    /// Returns the origin of a topic that is no copy.
    #[must_use]
    pub fn new(cluster_id: &str, topic: &TopicName) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            topic: topic.clone(),
        }
    }

    /// Reads a value of [`MIRROR_ORIGIN`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster_id, topic) = text.rsplit_once('/')?;
        Some(Self::new(cluster_id, &topic.parse().ok()?))
    }
}

impl fmt::Display for TopicOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster_id, self.topic)
    }
}

impl Client {
    /// Returns a copy's origin; `None` for any other topic. Cancel safe.
    ///
    /// # Errors
    /// Those of [`Self::topic_settings`].
    pub async fn topic_origin(&self, topic: &TopicName) -> Result<Option<TopicOrigin>> {
        Ok(TopicOrigin::of_copy(
            topic,
            &self.topic_settings(topic).await?,
        ))
    }

    /// Finds the topic that shares its id with a topic in another cluster, under any name. Cancel safe.
    ///
    /// # Errors
    /// Those of [`Self::topics`].
    pub async fn counterpart_of(&self, other: &TopicMetadata) -> Result<Option<TopicMetadata>> {
        let cluster_id = self.cluster().await?.cluster_id.unwrap_or_default();
        let is_same = |topic: &TopicMetadata| {
            topic.error.is_none()
                && TopicId::aliases(&cluster_id, &topic.name, topic.topic_id)
                    .any(|id| Some(id) == other.topic_id)
        };
        let named = self.topics(Some(std::slice::from_ref(&other.name))).await?;
        match named.into_iter().find(is_same) {
            None => Ok(self.topics(None).await?.into_iter().find(is_same)),
            found => Ok(found),
        }
    }
}
