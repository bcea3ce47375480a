//! Limits the rate of a topic's moves through one of its settings.

use std::collections::BTreeSet;

use broker_client::Client;
use broker_client::protocol::topic_settings::CATCH_UP_RATE;
use broker_client::protocol::{ErrorCode, TopicName};

use crate::failure::Failure;

/// Sets and lifts the limits of one command. A rate of 0 does neither.
#[derive(Clone, Copy)]
pub(super) struct Throttle<'a> {
    pub(super) client: &'a Client,
    pub(super) bytes_per_second: u64,
}

impl Throttle<'_> {
    pub(super) async fn apply(self, topic: &TopicName) -> Result<(), Failure> {
        self.set(topic, Some(&self.bytes_per_second.to_string()))
            .await
    }

    pub(super) async fn lift(self, topic: &TopicName) -> Result<(), Failure> {
        self.set(topic, None).await
    }

    /// Removes the limits of all other topics, including those that an interrupted command has left.
    pub(super) async fn lift_except(self, moving: &BTreeSet<TopicName>) -> Result<(), Failure> {
        let topics = self.client.topics(None).await?.into_iter();
        let names = topics.map(|topic| topic.name);
        let topics = Vec::from_iter(names.filter(|name| !moving.contains(name)));
        for (topic, settings) in self.client.settings_of_topics(&topics).await? {
            let mut settings = settings.iter().flatten();
            if settings.any(|setting| setting.name == CATCH_UP_RATE && setting.set) {
                self.lift(&topic).await?;
            }
        }
        Ok(())
    }

    async fn set(self, topic: &TopicName, rate: Option<&str>) -> Result<(), Failure> {
        if self.bytes_per_second == 0 {
            return Ok(());
        }
        match self.client.alter_topic_config(topic, &[(CATCH_UP_RATE, rate)]).await {
            Err(error) if !is_deleted(&error) => Err(Failure::from(error).try_this(
                "the limit is a topic setting; without the right AlterConfigs, or with older brokers, use --rate 0",
            )),
            _ => Ok(()),
        }
    }
}

/// Returns true if a request has failed because its topic no longer exists.
pub(super) fn is_deleted(error: &broker_client::Error) -> bool {
    matches!(error.root(), broker_client::Error::UnknownTopic { .. })
        || error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}
