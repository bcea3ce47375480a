//! The clusters of one audit pass: their connections, their topics and their log end offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;

use broker_client::manage::Listing;
use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordFingerprint;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, FetchOptions, IsolationLevel, OffsetSpec, Rename};
use loader_dataset::failpoint;
use loader_pipeline::job::clients::isolation;
use uuid::Uuid;

use crate::error::Error;
use crate::scope::{ClusterScope, SOURCE, Scope};
use crate::unsigned;

/// The offsets of each partition of a topic.
pub(crate) type LogRanges = BTreeMap<i32, Range<u64>>;

/// A cluster that answered at the start of the pass.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) client: Client,
    pub(crate) isolation: IsolationLevel,
    /// The counts topic, and the audited topics by their names in the source.
    pub(crate) topics: BTreeMap<TopicName, ListedTopic>,
    rename: Option<Rename>,
    /// True if the cluster is logferry, and so accepts mirrored topics.
    takes_mirrors: bool,
    /// Set once it stops answering, so that a thousand topics do not wait for it in turn.
    down: OnceLock<broker_client::Error>,
}

/// A topic in a cluster.
#[derive(Debug)]
pub(crate) struct ListedTopic {
    /// Its name in this cluster.
    name: TopicName,
    pub(crate) id: Option<Uuid>,
    /// The topic id that its copies have if they were created while it had no id.
    pub(crate) derived_id: Uuid,
    /// The leader epoch of each partition, if the cluster reports it.
    partitions: BTreeMap<i32, Option<i32>>,
    /// If set, the id and the partitions are invalid.
    error: Option<ErrorCode>,
}

impl Cluster {
    pub(crate) async fn connect(cluster: &ClusterScope, scope: &Scope) -> Result<Self, Error> {
        let failed = |source| failure(&cluster.name, "the topics".to_owned(), source);
        let client = Client::connect(cluster.client.clone())
            .await
            .map_err(failed)?;
        let id = client.cluster().await.map_err(failed)?.cluster_id;
        if cluster.name == SOURCE {
            Box::pin(client.warn_of_hidden(Listing::Topics, scope.selection.patterns()))
                .await
                .map_err(failed)?;
        }
        let listed = client.topics(None).await.map_err(failed)?.into_iter();
        let topics = listed.filter(|topic| !topic.internal).filter_map(|topic| {
            let name = cluster.listed_name(&topic.name, scope)?;
            let derived_id = TopicId::derived(id.as_deref().unwrap_or_default(), &topic.name).0;
            let listed = ListedTopic {
                name: topic.name,
                derived_id,
                error: topic.error,
                id: topic.topic_id.map(|id| id.0),
                partitions: topic
                    .partitions
                    .iter()
                    .map(|p| (p.partition, p.leader_epoch))
                    .collect(),
            };
            Some((name, listed))
        });
        let topics = topics.collect();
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
            topics,
            rename: cluster.rename.clone(),
            down: OnceLock::new(),
        })
    }

    /// Returns the name that a topic has in this cluster.
    pub(crate) fn local_name(&self, topic: &TopicName) -> TopicName {
        let listed = self.topics.get(topic).map(|listed| listed.name.clone());
        listed
            .or_else(|| self.rename.as_ref()?.revert(topic))
            .unwrap_or_else(|| topic.clone())
    }

    /// Returns true if a mirror writes the topic here.
    pub(crate) async fn has_copy(&self, topic: &TopicName) -> Result<bool, Error> {
        if !self.takes_mirrors || !self.topics.contains_key(topic) {
            return Ok(false);
        }
        let source = self
            .client
            .topic_config(&self.local_name(topic), MIRROR)
            .await;
        let what =
            || format!("whether topic {topic} is a mirror's copy, which needs DescribeConfigs,");
        Ok(source
            .map_err(|error| failure(&self.name, what(), error))?
            .is_some())
    }

    /// Returns true if producers, and no mirror of `upstream`, are known to write the topic here. Only logferry reports
    /// this, to a user with `DescribeConfigs`. For other users, it fails unless the two logs are seen to agree.
    pub(crate) async fn is_promoted(
        &self,
        topic: &TopicName,
        upstream: &Self,
    ) -> Result<bool, Error> {
        match self.has_copy(topic).await {
            Err(Error::Cluster { source, .. })
                if source.code() == Some(ErrorCode::TopicAuthorizationFailed)
                    && self.agrees_with(topic, upstream).await? =>
            {
                Ok(false)
            }
            is_copy => Ok(!is_copy? && self.takes_mirrors && self.topics.contains_key(topic)),
        }
    }

    /// Returns true if both clusters have the same, readable record at the last offset that they share in each partition.
    async fn agrees_with(&self, topic: &TopicName, upstream: &Self) -> Result<bool, Error> {
        let (copies, originals) = (self.logs(topic).await?, upstream.logs(topic).await?);
        for (&partition, copy) in &copies {
            let original = originals.get(&partition).cloned().unwrap_or_default();
            // Retention may have deleted exactly the records that were copied.
            if copy.is_empty() || original.start == copy.end {
                continue;
            }
            let mut shared = original.start.max(copy.start)..original.end.min(copy.end);
            let Some(offset) = shared.next_back() else {
                return Ok(false);
            };
            let copied = self.fingerprint_at(topic, partition, offset).await?;
            let original = upstream.fingerprint_at(topic, partition, offset).await?;
            if copied.is_none() || copied != original {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn fingerprint_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: u64,
    ) -> Result<Option<RecordFingerprint>, Error> {
        let name = self.local_name(topic);
        let found = self
            .client
            .fingerprint_at(&name, partition, offset.cast_signed())
            .await;
        found.map_err(|error| self.failure(topic, error))
    }

    pub(crate) fn leader_epoch(&self, topic: &TopicName, partition: i32) -> Option<i32> {
        *self.topics.get(topic)?.partitions.get(&partition)?
    }

    /// Fails if the cluster has listed the topic with an error.
    pub(crate) fn check(&self, topic: &TopicName) -> Result<(), Error> {
        let code = self.topics.get(topic).and_then(|listed| listed.error);
        code.map_or(
            Ok(()),
            |code| Err(self.failure(topic, refusal(topic, code))),
        )
    }

    /// Returns the offsets of each partition; none if the cluster lacks the topic.
    pub(crate) async fn logs(&self, topic: &TopicName) -> Result<LogRanges, Error> {
        let (local, partitions) = (self.local_name(topic), self.partitions(topic));
        let asking = async {
            if !self.topics.contains_key(topic) {
                // The list of all topics also lacks those that this user may not see.
                let named = self
                    .client
                    .topics(Some(std::slice::from_ref(&local)))
                    .await?;
                return match named.first().and_then(|named| named.error) {
                    None | Some(ErrorCode::UnknownTopicOrPartition) => Ok(LogRanges::new()),
                    Some(code) => Err(refusal(topic, code)),
                };
            }
            let logs = self.client.log_ranges(&local, &partitions, self.isolation);
            let logs = logs.await?.into_iter().map(|(partition, log)| {
                log.map(|log| (partition, unsigned(log.start)..unsigned(log.end)))
            });
            logs.collect()
        };
        self.ask(topic, asking).await
    }

    async fn high_watermarks(&self, topic: &TopicName) -> Result<BTreeMap<i32, u64>, Error> {
        let (local, partitions) = (self.local_name(topic), self.partitions(topic));
        let asking = async {
            let ends = self.client.list_offsets(
                &local,
                &partitions,
                OffsetSpec::Latest,
                IsolationLevel::ReadUncommitted,
            );
            let ends = ends.await?.into_iter();
            ends.map(|(partition, end)| Ok((partition, unsigned(end?.offset))))
                .collect()
        };
        self.ask(topic, asking).await
    }

    fn partitions(&self, topic: &TopicName) -> Vec<i32> {
        let listed = self.topics.get(topic).into_iter();
        listed
            .flat_map(|listed| listed.partitions.keys().copied())
            .collect()
    }

    /// Like [`Self::logs`], with the time of the oldest open transaction that hides records beyond them.
    pub(crate) async fn logs_and_open_transaction(
        &self,
        topic: &TopicName,
    ) -> Result<(LogRanges, Option<i64>), Error> {
        if self.isolation == IsolationLevel::ReadUncommitted {
            return Ok((self.logs(topic).await?, None));
        }
        // The high watermarks come first: a stable offset that is read later and is still lower proves an open transaction.
        let written = self.high_watermarks(topic).await?;
        let logs = self.logs(topic).await?;
        failpoint!("audit.logs_listed");
        let options = FetchOptions {
            isolation: IsolationLevel::ReadUncommitted,
            prefetch_bytes: Some(1),
        };
        let mut times = Vec::new();
        for (partition, log) in &logs {
            if written.get(partition).is_some_and(|end| *end > log.end) {
                let end = log.end.cast_signed();
                let mut fetch = self.client.fetch_range(
                    self.local_name(topic),
                    *partition,
                    end..end + 1,
                    options,
                );
                let first = fetch
                    .next()
                    .await
                    .map_err(|error| self.failure(topic, error))?;
                times.extend(first.map(|first| first.batch.header().max_timestamp));
            }
        }
        Ok((
            logs,
            times.into_iter().filter(|time_ms| *time_ms >= 0).min(),
        ))
    }

    /// Sends requests about a topic, unless the cluster has stopped answering.
    async fn ask<T>(
        &self,
        topic: &TopicName,
        asking: impl Future<Output = Result<T, broker_client::Error>>,
    ) -> Result<T, Error> {
        self.check(topic)?;
        let answer = match self.down.get() {
            Some(error) => Err(error.clone()),
            None => asking.await,
        };
        match answer {
            Ok(answer) => Ok(answer),
            Err(error) => {
                if self.down.get().is_none() && self.client.ping().await.is_err() {
                    self.down.get_or_init(|| error.clone());
                }
                Err(self.failure(topic, error))
            }
        }
    }

    pub(crate) fn failure(&self, topic: &TopicName, source: broker_client::Error) -> Error {
        failure(
            &self.name,
            format!("topic {}", self.local_name(topic)),
            source,
        )
    }
}

fn refusal(topic: &TopicName, code: ErrorCode) -> broker_client::Error {
    broker_client::Error::Kafka {
        operation: "Metadata",
        code,
        topic: Some(topic.clone()),
        partition: None,
        message: None,
    }
}

fn failure(tier: &str, what: String, source: broker_client::Error) -> Error {
    Error::Cluster {
        tier: tier.to_owned(),
        what,
        source: Box::new(source),
    }
}
