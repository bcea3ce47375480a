//! The settings of a consumer.

use std::time::Duration;

use broker_protocol::ids::TopicName;
use broker_protocol::primitives::MAX_STRING;

use crate::config::check_times;
use crate::error::{Error, Result};
use crate::position::Position;

/// The settings of a [`Consumer`](super::Consumer).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// The group.
    pub group: String,
    /// The topics.
    pub topics: Vec<TopicName>,
    /// The position in a partition for which the group has no offset. A partition that is added while the consumer
    /// runs begins at its oldest record. Default: [`Position::Earliest`].
    pub start: Position,
    /// The position where reading ends, looked up at each rebalance. Default: none.
    pub end: Option<Position>,
    /// Replaces a committed offset outside the log by the oldest one, with a warning instead of an error.
    pub accept_gap: bool,
    /// The time without a heartbeat after which the group removes the consumer (`session.timeout.ms`). Default: 10 s.
    pub session_timeout: Duration,
    /// The time that a rebalance waits for the next call of [`next`](super::Consumer::next), before the group removes
    /// the consumer. Default: 5 min.
    pub rebalance_timeout: Duration,
    /// The time between commits (`auto.commit.interval.ms`). Default: 1 s.
    pub commit_interval: Duration,
    /// The time between the group leader's looks for new partitions. Default: 5 s.
    pub refresh_interval: Duration,
}

impl ConsumerConfig {
    /// Returns the defaults.
    pub fn new(group: &str, topics: impl IntoIterator<Item = TopicName>) -> Self {
        Self {
            group: group.to_owned(),
            topics: topics.into_iter().collect(),
            start: Position::Earliest,
            end: None,
            accept_gap: false,
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(300),
            commit_interval: Duration::from_secs(1),
            refresh_interval: Duration::from_secs(5),
        }
    }

    pub(super) fn validate(&self) -> Result<()> {
        if !(1..=MAX_STRING).contains(&self.group.len()) {
            let problem = format!("must have 1 to {MAX_STRING} bytes");
            return Err(Error::InvalidConfig {
                field: "group",
                problem,
            });
        }
        if self.topics.is_empty() {
            let problem = "is empty".to_owned();
            return Err(Error::InvalidConfig {
                field: "topics",
                problem,
            });
        }
        check_times(&[
            ("session_timeout", self.session_timeout),
            ("rebalance_timeout", self.rebalance_timeout),
            ("commit_interval", self.commit_interval),
            ("refresh_interval", self.refresh_interval),
        ])
    }
}
