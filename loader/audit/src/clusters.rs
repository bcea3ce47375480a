//! The clusters of one pass: their connections, their topics and the ends of their logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, FetchOptions, IsolationLevel, OffsetSpec, RangeFetch};
use loader_pipeline::source::snapshot::isolation;
use uuid::Uuid;

use crate::error::Error;
use crate::ledger::Unread;
use crate::rules::Rules;
use crate::scope::{ClusterScope, Scope};
use crate::unsigned;

/// The size limit of a decompressed batch.
pub(crate) const MAX_DECOMPRESSED: usize = 256 << 20;
const PREFETCH_BYTES: usize = 2 << 20;

/// A cluster that answered at the start of the pass.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) client: Client,
    pub(crate) isolation: IsolationLevel,
    pub(crate) topics: BTreeMap<TopicName, Listed>,
    /// True for logferry.
    takes_mirrors: bool,
    /// Set once it stops answering, so that a thousand topics do not wait for it in turn.
    down: OnceLock<broker_client::Error>,
}

/// A topic in a cluster.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) id: Option<Uuid>,
    partitions: Vec<i32>,
    /// With an error, the id and the partitions mean nothing.
    error: Option<ErrorCode>,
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
                error: topic.error,
                id: topic.topic_id.map(|id| id.0),
                partitions: topic.partitions.iter().map(|p| p.partition).collect(),
            };
            (topic.name, listed)
        });
        let takes_mirrors = match client.takes_mirrors().await {
            Ok(()) => true,
            Err(error) if matches!(error.root(), broker_client::Error::UnsupportedApi { .. }) => {
                false
            }
            Err(error) => return Err(failed(error)),
        };
        let chosen = scope.job.as_ref().map(|job| job.source.isolation);
        Ok(Self {
            name: cluster.name.clone(),
            id,
            takes_mirrors,
            client,
            isolation: isolation(chosen.unwrap_or_default()),
            topics: topics.collect(),
            down: OnceLock::new(),
        })
    }

    /// Returns true if a mirror writes the topic here.
    pub(crate) async fn has_copy(&self, topic: &TopicName) -> Result<bool, Error> {
        if !self.takes_mirrors || !self.topics.contains_key(topic) {
            return Ok(false);
        }
        let source = self.client.topic_config(topic, MIRROR).await;
        Ok(source
            .map_err(|error| self.failure(topic, error))?
            .is_some())
    }

    /// Fails if the cluster has listed the topic with an error.
    pub(crate) fn check(&self, topic: &TopicName) -> Result<(), Error> {
        let Some(code) = self.topics.get(topic).and_then(|listed| listed.error) else {
            return Ok(());
        };
        let refusal = broker_client::Error::Kafka {
            operation: "Metadata",
            code,
            topic: Some(topic.clone()),
            partition: None,
            message: None,
        };
        Err(self.failure(topic, refusal))
    }

    /// Returns the offsets of each partition; none if the cluster lacks the topic.
    pub(crate) async fn logs(&self, topic: &TopicName) -> Result<BTreeMap<i32, Range<u64>>, Error> {
        let Some(listed) = self.topics.get(topic) else {
            return Ok(BTreeMap::new());
        };
        self.check(topic)?;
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

/// A partition in one cluster.
pub(crate) struct Source<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
}

impl Source<'_> {
    pub(crate) fn fetch(&self, offsets: Range<u64>) -> RangeFetch {
        let options = FetchOptions {
            isolation: self.cluster.isolation,
            prefetch_bytes: Some(PREFETCH_BYTES),
        };
        let offsets = offsets.start.cast_signed()..offsets.end.cast_signed();
        let client = &self.cluster.client;
        client.fetch_range(self.topic.clone(), self.partition, offsets, options)
    }

    /// Returns the first offset with this timestamp or a later one, or else the end.
    async fn offset_at(&self, time_ms: i64, log: &Range<u64>) -> Result<u64, Error> {
        if log.is_empty() {
            return Ok(log.end);
        }
        let Cluster {
            client, isolation, ..
        } = self.cluster;
        let (partitions, at) = ([self.partition], OffsetSpec::Timestamp(time_ms));
        let listed = client
            .list_offsets(self.topic, &partitions, at, *isolation)
            .await;
        let listed = listed.and_then(|mut listed| listed.remove(&self.partition).transpose());
        let offset = listed.map_err(|error| self.failure(error))?;
        let offset = offset.and_then(|listed| u64::try_from(listed.offset).ok());
        Ok(offset.unwrap_or(log.end).clamp(log.start, log.end))
    }

    /// Returns the first offset of a log that may matter from `time_ms` on. If the log begins there, deleted records may
    /// matter too.
    pub(crate) async fn begin(
        &self,
        time_ms: i64,
        log: &Range<u64>,
        rules: &Rules,
    ) -> Result<(u64, Option<Unread>), Error> {
        let first = self.offset_at(time_ms, log).await?;
        if first > log.start || log.start == 0 {
            return Ok((first, None));
        }
        let batch = self
            .fetch(first..log.end.min(first + 1))
            .next()
            .await
            .ok()
            .flatten();
        let to_ms = batch.map_or(rules.now_ms, |first| {
            first.batch.header().max_timestamp.min(rules.now_ms)
        });
        Ok((
            first,
            Some(Unread {
                from_ms: None,
                to_ms,
            }),
        ))
    }

    pub(crate) fn failure(&self, error: broker_client::Error) -> Error {
        self.cluster.failure(self.topic, error)
    }
}

fn failure(tier: &str, what: String, source: broker_client::Error) -> Error {
    Error::Cluster {
        tier: tier.to_owned(),
        what,
        source: Box::new(source),
    }
}
