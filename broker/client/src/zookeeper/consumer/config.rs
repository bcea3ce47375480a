//! The settings of a consumer.

use std::time::Duration;

use broker_protocol::ids::TopicName;

use super::error::{Error, Result};
use crate::config::check_times;
use crate::position::Position;
use crate::zookeeper::Ensemble;

/// The settings of a [`Consumer`](super::Consumer).
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    /// The ensemble that holds the registries.
    pub ensemble: Ensemble,
    /// The group. Its name follows the rules for a topic's name.
    pub group: String,
    /// The topic.
    pub topic: TopicName,
    /// The part of the consumer's id that tells operators where it runs. Default: `logferry`.
    pub host: String,
    /// The position where a new group begins. Partitions that are added later begin at their oldest record. Default:
    /// [`Position::Earliest`].
    pub start: Position,
    /// The position where reading ends, looked up at each rebalance. Default: none.
    pub end: Option<Position>,
    /// Replaces a stored offset outside the log by the oldest one, with a warning instead of an error.
    pub accept_gap: bool,
    /// The time between commits (`auto.commit.interval.ms`). Default: 1 s.
    pub commit_interval: Duration,
    /// The time between looks for new partitions. Default: 5 s.
    pub refresh_interval: Duration,
    /// The time to wait for ZooKeeper to return, or for a partition's former owner to release it. Default: 5 min.
    pub patience: Duration,
}

impl ConsumerConfig {
    /// Returns the defaults.
    pub fn new(ensemble: Ensemble, group: &str, topic: TopicName) -> Self {
        Self {
            ensemble,
            group: group.to_owned(),
            topic,
            host: "logferry".to_owned(),
            start: Position::Earliest,
            end: None,
            accept_gap: false,
            commit_interval: Duration::from_secs(1),
            refresh_interval: Duration::from_secs(5),
            patience: Duration::from_secs(300),
        }
    }

    pub(super) fn validate(&self) -> Result<()> {
        if TopicName::new(self.group.as_str()).is_err() {
            let group = self.group.clone();
            return Err(Error::InvalidGroup { group });
        }
        Ok(check_times(&[
            ("session_timeout", self.ensemble.session_timeout),
            ("commit_interval", self.commit_interval),
            ("refresh_interval", self.refresh_interval),
            ("patience", self.patience),
        ])?)
    }
}
