//! Cluster metadata: brokers and partition leaders. It is fetched on demand and cached until it expires or an
//! error shows that it is stale.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};

use broker_common::sync::Mutex;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use broker_protocol::messages::{MetadataRequest, MetadataResponse};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::backoff::retry;
use crate::client::Client;
use crate::config::join_address;
use crate::error::{Error, Result};
use crate::request_context::RequestContext;
use crate::single_flight::SingleFlight;

/// The first version of `MetadataCache` (Kafka 2.4) whose leader epochs are right during a reassignment. A leader
/// refuses requests with an outdated one.
const RELIABLE_EPOCHS: i16 = 9;

/// A description of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id, if any.
    pub cluster_id: Option<String>,
    /// Node id of the controller; with KRaft any broker that forwards to it.
    pub controller: Option<i32>,
    /// The live brokers, by node id.
    pub brokers: Vec<Broker>,
}

/// One broker as it advertises itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// Its node id.
    pub node_id: i32,
    /// Its `host:port`.
    pub address: Arc<str>,
    /// Its rack, if it has one.
    pub rack: Option<String>,
}

/// One topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetadata {
    /// Its name.
    pub name: TopicName,
    /// The topic id, if the broker supports topic ids.
    pub topic_id: Option<TopicId>,
    /// True for an internal topic.
    pub internal: bool,
    /// The topic's error, such as `UNKNOWN_TOPIC_OR_PARTITION`.
    pub error: Option<ErrorCode>,
    /// Its partitions in order.
    pub partitions: Vec<PartitionMetadata>,
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The partition index.
    pub partition: i32,
    /// The leader's node id; `None` if there is no leader.
    pub leader: Option<i32>,
    /// The leader epoch, if the broker reports it.
    pub leader_epoch: Option<i32>,
    /// The partition's error, such as `LEADER_NOT_AVAILABLE`.
    pub error: Option<ErrorCode>,
}

/// The destination for a partition's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node_id: i32,
    pub(crate) address: Arc<str>,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) topic_id: Option<TopicId>,
    /// The metadata generation that this came from; see [`MetadataCache::forget`].
    pub(crate) generation: u64,
}

#[derive(Debug)]
pub(crate) struct CachedTopic {
    pub(crate) topic: TopicMetadata,
    pub(crate) generation: u64,
    read_at: Instant,
}

#[derive(Debug, Default)]
struct CachedMetadata {
    cluster: Cluster,
    topics: BTreeMap<TopicName, Arc<CachedTopic>>,
    generation: u64,
    /// The address that responded most recently, which is tried first.
    preferred: Option<Arc<str>>,
}

#[derive(Debug, Default)]
pub(crate) struct MetadataCache {
    cached: Mutex<CachedMetadata>,
    /// Coalesces concurrent cache misses into one request. Holds one entry per topic ever requested.
    asking: Mutex<BTreeMap<TopicName, Arc<SingleFlight>>>,
}

impl MetadataCache {
    fn turns(&self, topic: &TopicName) -> Arc<SingleFlight> {
        let mut asking = self.asking.lock();
        Arc::clone(asking.entry(topic.clone()).or_default())
    }

    /// Evicts a topic, unless it has been refreshed since `generation`.
    pub(crate) fn forget(&self, topic: &TopicName, generation: u64) {
        let mut cached = self.cached.lock();
        if cached
            .topics
            .get(topic)
            .is_some_and(|entry| entry.generation <= generation)
        {
            cached.topics.remove(topic);
        }
    }

    /// Returns the addresses to try, best first.
    pub(crate) fn addresses(&self, bootstrap: &[Arc<str>]) -> Vec<Arc<str>> {
        let cached = self.cached.lock();
        let known = cached.cluster.brokers.iter().map(|broker| &broker.address);
        let mut addresses: Vec<Arc<str>> = Vec::new();
        for address in cached.preferred.iter().chain(known).chain(bootstrap) {
            if !addresses.contains(address) {
                addresses.push(Arc::clone(address));
            }
        }
        addresses
    }

    pub(crate) fn prefer(&self, address: &Arc<str>) {
        self.cached.lock().preferred = Some(Arc::clone(address));
    }

    pub(crate) fn address_of(&self, node_id: i32) -> Option<Arc<str>> {
        let cached = self.cached.lock();
        let broker = cached
            .cluster
            .brokers
            .iter()
            .find(|broker| broker.node_id == node_id)?;
        Some(Arc::clone(&broker.address))
    }

    /// Address of the controller, if there is one.
    pub(crate) fn controller(&self) -> Option<Arc<str>> {
        let controller = self.cached.lock().cluster.controller?;
        self.address_of(controller)
    }

    fn cluster(&self) -> Cluster {
        self.cached.lock().cluster.clone()
    }

    fn topic(&self, topic: &TopicName, max_age: std::time::Duration) -> Option<Arc<CachedTopic>> {
        let cached = self.cached.lock();
        let entry = cached.topics.get(topic)?;
        (entry.read_at.elapsed() < max_age).then(|| Arc::clone(entry))
    }

    fn store_cluster(&self, response: &MetadataResponse) {
        self.cached.lock().cluster = cluster_of(response);
    }

    fn store_topic(&self, topic: TopicMetadata) -> Arc<CachedTopic> {
        let mut cached = self.cached.lock();
        cached.generation += 1;
        let generation = cached.generation;
        let name = topic.name.clone();
        let entry = Arc::new(CachedTopic {
            topic,
            generation,
            read_at: Instant::now(),
        });
        cached.topics.insert(name, Arc::clone(&entry));
        entry
    }
}

fn cluster_of(response: &MetadataResponse) -> Cluster {
    let mut brokers: Vec<Broker> = response
        .brokers
        .iter()
        .map(|broker| Broker {
            node_id: broker.node_id,
            address: Arc::from(join_address(&broker.host, broker.port)),
            rack: broker.rack.as_ref().map(|rack| rack.to_string()),
        })
        .collect();
    brokers.sort_by_key(|broker| broker.node_id);
    Cluster {
        cluster_id: response.cluster_id.as_ref().map(|id| id.to_string()),
        controller: Some(response.controller_id).filter(|id| *id >= 0),
        brokers,
    }
}

/// Returns the error for a non-zero code.
pub(crate) fn error_of(code: i16) -> Option<ErrorCode> {
    Some(ErrorCode::from_i16(code)).filter(|code| *code != ErrorCode::None)
}

/// Returns `None` if the topic's name is missing or invalid.
fn topic_of(topic: &MetadataResponseTopic) -> Option<TopicMetadata> {
    let name = TopicName::new(topic.name.as_ref()?.to_string()).ok()?;
    let mut partitions: Vec<PartitionMetadata> = topic
        .partitions
        .iter()
        .map(|partition| PartitionMetadata {
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
            error: error_of(partition.error_code),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Some(TopicMetadata {
        name,
        topic_id: Some(TopicId(topic.topic_id)).filter(|id| !id.is_zero()),
        internal: topic.is_internal,
        error: error_of(topic.error_code),
        partitions,
    })
}

impl Client {
    /// Fetches the cluster's id, controller and brokers, bypassing the cache. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Timeout`] if no broker responds before the deadline.
    pub async fn cluster(&self) -> Result<Cluster> {
        self.topics(Some(&[])).await?;
        Ok(self.inner.metadata.cluster())
    }

    /// Fetches the named topics, or all topics, sorted by name and bypassing the cache. An unknown topic is
    /// returned with its error and is not created. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Timeout`] if no broker responds before the deadline.
    pub async fn topics(&self, names: Option<&[TopicName]>) -> Result<Vec<TopicMetadata>> {
        let subject = RequestContext::new("Metadata");
        retry(&self.policy(), subject, || self.ask_metadata(names)).await
    }

    /// Fetches a topic's id, if the cluster has ids. Like a producer, it waits briefly for a topic that the broker does
    /// not know yet. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; [`Error::Kafka`]; [`Error::Timeout`] if no broker responds before the deadline.
    pub async fn topic_id(&self, name: &TopicName) -> Result<Option<TopicId>> {
        Ok(self.current_topic(name).await?.topic_id)
    }

    /// Checks that some broker of the cluster responds, trying each once. Cancel safe.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn ping(&self) -> Result<()> {
        self.ask_metadata(Some(&[])).await.map(drop)
    }

    /// Requests metadata from any broker, without retrying.
    pub(crate) fn ask_metadata<'a>(
        &'a self,
        names: Option<&'a [TopicName]>,
    ) -> BoxFuture<'a, Result<Vec<TopicMetadata>>> {
        Box::pin(async move {
            // Below version 4, the request would auto-create the topic.
            let version = AtomicI16::new(0);
            let request = |chosen| {
                version.store(chosen, Ordering::Relaxed);
                metadata_request(names)
            };
            let mut response = self.on_any(&(4..=i16::MAX), request).await?;
            if version.into_inner() < RELIABLE_EPOCHS {
                let topics = response.topics.iter_mut();
                for partition in topics.flat_map(|topic| &mut topic.partitions) {
                    partition.leader_epoch = -1;
                }
            }
            if let Some(code) = error_of(response.error_code) {
                let operation = "Metadata";
                return Err(Error::Kafka {
                    operation,
                    code,
                    topic: None,
                    partition: None,
                    message: None,
                });
            }
            self.inner.metadata.store_cluster(&response);
            let mut topics: Vec<TopicMetadata> =
                response.topics.iter().filter_map(topic_of).collect();
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(topics)
        })
    }

    /// Returns a topic from the cache, or fetches it. Concurrent callers share the request and its failure.
    /// Cancel safe.
    pub(crate) async fn topic(&self, topic: &TopicName) -> Result<Arc<CachedTopic>> {
        if let Some(entry) = self.cached_topic(topic) {
            return Ok(entry);
        }
        let ask = async {
            match self.cached_topic(topic) {
                Some(entry) => Ok(entry),
                None => self.ask_topic(topic).await,
            }
        };
        // Boxed to keep this large, rarely used future out of every call's future.
        self.inner.metadata.turns(topic).take(Box::pin(ask)).await
    }

    /// Returns the topic if the cache has it and it is not too old.
    pub(crate) fn cached_topic(&self, topic: &TopicName) -> Option<Arc<CachedTopic>> {
        self.inner
            .metadata
            .topic(topic, self.inner.config.metadata_max_age)
    }

    /// Fetches a topic that must exist, bypassing the cache and retrying until the deadline. Cancel safe.
    pub(crate) async fn current_topic(&self, topic: &TopicName) -> Result<TopicMetadata> {
        let subject = RequestContext::new("Metadata").topic(topic);
        let found = retry(&self.policy(), subject, || self.ask_topic(topic)).await?;
        Ok(found.topic.clone())
    }

    async fn ask_topic(&self, topic: &TopicName) -> Result<Arc<CachedTopic>> {
        let topics = self.ask_metadata(Some(std::slice::from_ref(topic))).await?;
        let unknown = || Error::UnknownTopic {
            topic: topic.clone(),
        };
        let found = topics
            .into_iter()
            .find(|found| found.name == *topic)
            .ok_or_else(unknown)?;
        match found.error {
            None => Ok(self.inner.metadata.store_topic(found)),
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => Err(unknown()),
            Some(code) => Err(Error::Kafka {
                operation: "Metadata",
                code,
                topic: Some(topic.clone()),
                partition: None,
                message: None,
            }),
        }
    }

    /// Returns a partition's leader, refreshing the metadata once if the cache lacks it.
    pub(crate) async fn leader(&self, topic: &TopicName, partition: i32) -> Result<Leader> {
        let entry = self.topic(topic).await?;
        match self.leader_in(&entry, partition) {
            Err(error) if error.wants_refresh() => {
                self.inner.metadata.forget(topic, entry.generation);
                let entry = self.topic(topic).await?;
                let leader = self.leader_in(&entry, partition);
                if leader.is_err() {
                    self.inner.metadata.forget(topic, entry.generation);
                }
                leader
            }
            leader => leader,
        }
    }

    /// Returns a partition's leader if that needs no request.
    pub(crate) fn cached_leader(&self, topic: &TopicName, partition: i32) -> Option<Leader> {
        self.leader_in(&*self.cached_topic(topic)?, partition).ok()
    }

    fn leader_in(&self, entry: &CachedTopic, partition: i32) -> Result<Leader> {
        let topic = &entry.topic;
        let usual = usize::try_from(partition)
            .ok()
            .and_then(|index| topic.partitions.get(index));
        let found = usual
            .into_iter()
            .chain(&topic.partitions)
            .find(|found| found.partition == partition);
        let found = found.ok_or_else(|| Error::UnknownPartition {
            topic: topic.name.clone(),
            partition,
        })?;
        let no_leader = || Error::NoLeader {
            topic: topic.name.clone(),
            partition,
        };
        let node_id = found.leader.ok_or_else(no_leader)?;
        let address = self
            .inner
            .metadata
            .address_of(node_id)
            .ok_or_else(no_leader)?;
        Ok(Leader {
            node_id,
            address,
            leader_epoch: found.leader_epoch,
            topic_id: topic.topic_id,
            generation: entry.generation,
        })
    }
}

pub(crate) fn metadata_request(names: Option<&[TopicName]>) -> MetadataRequest {
    let topics = names.map(|names| {
        let topic = |name: &TopicName| MetadataRequestTopic {
            name: Some(name.to_byte_string()),
            ..Default::default()
        };
        names.iter().map(topic).collect()
    });
    MetadataRequest {
        topics,
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn topic() -> TopicName {
        TopicName::new("t").unwrap()
    }

    fn entry() -> TopicMetadata {
        TopicMetadata {
            name: topic(),
            topic_id: None,
            internal: false,
            error: None,
            partitions: Vec::new(),
        }
    }

    #[tokio::test]
    async fn forgetting_an_old_reading_keeps_the_newer_one() {
        let metadata = MetadataCache::default();
        let age = Duration::from_secs(60);
        let first = metadata.store_topic(entry()).generation;
        let second = metadata.store_topic(entry()).generation;
        metadata.forget(&topic(), first);
        assert_eq!(
            metadata.topic(&topic(), age).map(|entry| entry.generation),
            Some(second)
        );
        metadata.forget(&topic(), second);
        assert!(metadata.topic(&topic(), age).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn old_metadata_is_not_used() {
        let metadata = MetadataCache::default();
        metadata.store_topic(entry());
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(metadata.topic(&topic(), Duration::from_secs(11)).is_some());
        assert!(metadata.topic(&topic(), Duration::from_secs(10)).is_none());
    }

    #[test]
    fn address_that_answered_is_asked_first_and_none_twice() {
        let metadata = MetadataCache::default();
        let bootstrap: Vec<Arc<str>> = vec![Arc::from("a:1"), Arc::from("b:1")];
        metadata.prefer(&bootstrap[1]);
        let addresses = metadata.addresses(&bootstrap);
        assert_eq!(
            addresses,
            [Arc::clone(&bootstrap[1]), Arc::clone(&bootstrap[0])]
        );
    }
}
