//! The clusters of one pass: their connections, their topics and the ends of their logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel};
use loader_pipeline::config::Isolation;
use uuid::Uuid;

use crate::error::Error;
use crate::scope::{ClusterScope, Scope};
use crate::unsigned;

/// A cluster that answered at the start of the pass.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) client: Client,
    pub(crate) isolation: IsolationLevel,
    pub(crate) topics: BTreeMap<TopicName, Listed>,
    /// Set once it stops answering, so that a thousand topics do not wait for it in turn.
    down: OnceLock<broker_client::Error>,
}

/// A topic in a cluster.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) id: Option<Uuid>,
    partitions: Vec<i32>,
}

impl Cluster {
    pub(crate) async fn connect(cluster: &ClusterScope, scope: &Scope) -> Result<Self, Error> {
        let failed = |source| failure(&cluster.name, "the topics".to_owned(), source);
        let client = Client::connect(cluster.client.clone())
            .await
            .map_err(failed)?;
        let id = client.cluster().await.map_err(failed)?.cluster_id;
        let listed = client.topics(None).await.map_err(failed)?.into_iter();
        let wanted = listed.filter(|topic| {
            let is_audited = scope.selection.takes(topic) && cluster.takes(&topic.name);
            is_audited || topic.name.as_str() == scope.config.counts_topic
        });
        let topics = wanted.map(|topic| {
            let listed = Listed {
                id: topic.topic_id.map(|id| id.0),
                partitions: topic.partitions.iter().map(|p| p.partition).collect(),
            };
            (topic.name, listed)
        });
        let isolation = match scope.job.as_ref().map(|job| job.source.isolation) {
            Some(Isolation::ReadUncommitted) => IsolationLevel::ReadUncommitted,
            Some(Isolation::ReadCommitted) | None => IsolationLevel::ReadCommitted,
        };
        Ok(Self {
            name: cluster.name.clone(),
            id,
            client,
            isolation,
            topics: topics.collect(),
            down: OnceLock::new(),
        })
    }

    /// Returns the offsets of each partition; none if the cluster lacks the topic.
    pub(crate) async fn logs(&self, topic: &TopicName) -> Result<BTreeMap<i32, Range<u64>>, Error> {
        let Some(listed) = self.topics.get(topic) else {
            return Ok(BTreeMap::new());
        };
        let asking = async {
            self.down.get().cloned().map_or(Ok(()), Err)?;
            let logs = self
                .client
                .log_ranges(topic, &listed.partitions, self.isolation);
            let logs = logs.await?.into_iter().map(|(partition, log)| {
                log.map(|log| (partition, unsigned(log.start)..unsigned(log.end)))
            });
            logs.collect()
        };
        match asking.await {
            Ok(logs) => Ok(logs),
            Err(error) => {
                if self.down.get().is_none() && self.client.ping().await.is_err() {
                    self.down.get_or_init(|| error.clone());
                }
                Err(self.failure(topic, error))
            }
        }
    }

    pub(crate) fn failure(&self, topic: &TopicName, source: broker_client::Error) -> Error {
        failure(&self.name, format!("topic {topic}"), source)
    }
}

fn failure(tier: &str, what: String, source: broker_client::Error) -> Error {
    Error::Cluster {
        tier: tier.to_owned(),
        what,
        source: Box::new(source),
    }
}
