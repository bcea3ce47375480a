//! Several brokers in this process, with a real ZooKeeper. `tests/cluster` runs real processes under faults.

mod access;
mod broker_settings;
mod copies;
mod disks;
mod groups;
mod joining;
mod longest_log;
mod refusals;
mod replication;
mod sessions;
mod topics;
mod transactions;
mod zookeeper_tls;

use std::{collections::BTreeMap, fs, path::Path, process::Command, sync::Arc, time::Duration};

use broker_client::{Client, ClientConfig};
use broker_protocol::{
    TopicName,
    messages::{
        CreateTopicsRequest, MetadataRequest, ProduceRequest,
        create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
        metadata::MetadataResponsePartition,
    },
};
use broker_server::{BrokerConfig, ClusterConfig};
use bytes::Bytes;
use tempfile::TempDir;

use crate::support::{TestBroker, Wire, eventually, name, produce_request, read_all};

/// The topic of most tests.
const ORDERS: &str = "orders";
/// A session timeout that no test waits for.
const LONG: Duration = Duration::from_secs(40);
/// A session timeout that tests wait for.
const SHORT: Duration = Duration::from_secs(3);

/// Returns a new chroot in the shared ensemble.
fn chroot() -> String {
    format!(
        "{}/{}/logferry",
        test_support::zookeeper().address(),
        test_support::random_topic("test")
    )
}

fn settings(session_timeout: Duration) -> ClusterConfig {
    ClusterConfig {
        zookeeper: chroot(),
        session_timeout,
        offsets_partitions: 3,
        ..ClusterConfig::default()
    }
}

fn orders() -> TopicName {
    TopicName::new(ORDERS).unwrap()
}

/// Brokers with the ids 1, 2, …, each of which is running or has left its directory behind.
pub(crate) struct Cluster {
    settings: ClusterConfig,
    /// Gives broker N the rack `rN`.
    racks: bool,
    running: BTreeMap<i32, TestBroker>,
    folders: BTreeMap<i32, Arc<TempDir>>,
}

impl Cluster {
    fn empty(settings: ClusterConfig) -> Self {
        Self {
            settings,
            racks: false,
            running: BTreeMap::new(),
            folders: BTreeMap::new(),
        }
    }

    /// Starts three brokers, and creates [`ORDERS`] with one partition on 1, 2 and 3.
    async fn with_orders(settings: ClusterConfig) -> Self {
        let mut cluster = Self::empty(settings);
        cluster.start(&[1, 2, 3]).await;
        assert_eq!(cluster.create(ORDERS, &[1, 2, 3], &[]).await.0, "NONE");
        cluster.settles(1, &[1, 2, 3]).await;
        cluster
    }

    fn configure(&self, id: i32, config: &mut BrokerConfig) {
        config.node_id = id;
        let rack = self.racks.then(|| format!("r{id}"));
        config.cluster = Some(ClusterConfig {
            rack,
            ..self.settings.clone()
        });
    }

    fn folder(&mut self, id: i32) -> Arc<TempDir> {
        let folder = self
            .folders
            .entry(id)
            .or_insert_with(|| Arc::new(tempfile::tempdir().unwrap()));
        Arc::clone(folder)
    }

    fn config(&mut self, id: i32) -> BrokerConfig {
        crate::support::config(self.folder(id).path(), |config| self.configure(id, config))
    }

    async fn launch(&mut self, id: i32) -> TestBroker {
        TestBroker::start_on(self.folder(id), |config| self.configure(id, config)).await
    }

    /// Starts brokers, and waits until every running broker knows them.
    async fn start(&mut self, ids: &[i32]) {
        for &id in ids {
            let broker = self.launch(id).await;
            self.running.insert(id, broker);
        }
        for broker in self.running.values() {
            eventually("the brokers know each other", async || {
                let known = broker.connect().await.call(&all_topics(), 12).await.brokers;
                let is_known = |id: &i32| {
                    let port = i32::from(self.running[id].address.port());
                    known
                        .iter()
                        .any(|known| (known.node_id, known.port) == (*id, port))
                };
                ids.iter().all(is_known).then_some(())
            })
            .await;
        }
    }

    async fn stop(&mut self, id: i32) {
        self.running.remove(&id).unwrap().stop().await;
    }

    async fn kill(&mut self, id: i32) {
        self.running.remove(&id).unwrap().kill().await;
    }

    async fn wire(&self, id: i32) -> Wire {
        self.running[&id].connect().await
    }

    async fn client(&self) -> Client {
        let addresses: Vec<String> = self
            .running
            .values()
            .map(|broker| broker.address.to_string())
            .collect();
        Client::connect(ClientConfig::new(&addresses.join(",")))
            .await
            .unwrap()
    }

    /// Creates a topic with one partition on these brokers, and returns the error name and the message.
    async fn create(
        &self,
        topic: &str,
        brokers: &[i32],
        configs: &[(&str, &str)],
    ) -> (&'static str, String) {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: vec![CreatableReplicaAssignment {
                    partition_index: 0,
                    broker_ids: brokers.to_vec(),
                }],
                configs: configs.iter().map(config).collect(),
            }],
            ..CreateTopicsRequest::default()
        };
        let mut wire = self.running.values().next().unwrap().connect().await;
        let created = wire.call(&request, 7).await.topics.remove(0);
        (
            name(created.error_code),
            created.error_message.unwrap_or_default().to_string(),
        )
    }

    /// Returns partition 0 of [`ORDERS`] as a broker describes it.
    async fn described(&self, id: i32) -> Option<MetadataResponsePartition> {
        let topics = self.wire(id).await.call(&all_topics(), 12).await.topics;
        let topic = topics
            .into_iter()
            .find(|topic| topic.name.as_deref() == Some(ORDERS))?;
        topic.partitions.into_iter().next()
    }

    /// Waits until every running broker shows this leader, or -1, and these in-sync replicas, and the leader serves.
    async fn settles(&self, leader: i32, isr: &[i32]) {
        for &id in self.running.keys() {
            eventually(
                &format!("broker {id} shows leader {leader} and in sync {isr:?}"),
                async || {
                    let shown = self.described(id).await?;
                    let serves = id != leader
                        || self
                            .wire(id)
                            .await
                            .list_offset(ORDERS, 0, -2)
                            .await
                            .error_code
                            == 0;
                    (shown.leader_id == leader && shown.isr_nodes == isr && serves).then_some(())
                },
            )
            .await;
        }
    }

    /// Produces to partition 0 of [`ORDERS`] with acks=all, and returns the error name and the base offset.
    async fn produce(&self, id: i32, records: Bytes, timeout_ms: i32) -> (&'static str, i64) {
        let request = ProduceRequest {
            acks: -1,
            timeout_ms,
            ..produce_request(ORDERS, 0, records)
        };
        let response = self.wire(id).await.call(&request, 9).await;
        let partition = &response.responses[0].partition_responses[0];
        (name(partition.error_code), partition.base_offset)
    }

    /// Like [`Self::produce`], and expects success.
    async fn commit(&self, id: i32, records: Bytes) -> i64 {
        let (error, offset) = self.produce(id, records, 15_000).await;
        assert_eq!(error, "NONE");
        offset
    }

    /// Returns the values in partition 0 of [`ORDERS`], once the leader knows its high watermark.
    async fn values(&self, id: i32) -> Vec<String> {
        let mut wire = self.wire(id).await;
        eventually("the high watermark", async || {
            (wire.list_offset(ORDERS, 0, -1).await.error_code == 0).then_some(())
        })
        .await;
        read_all(&mut wire, ORDERS, 0)
            .await
            .into_iter()
            .map(|(_, value)| value)
            .collect()
    }

    /// Returns the bytes of a broker's segments of partition 0 of [`ORDERS`]; `None` without such a directory.
    fn log(&self, id: i32) -> Option<Vec<u8>> {
        let entries = fs::read_dir(self.folders[&id].path().join("data/orders-0")).ok()?;
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        paths.sort();
        Some(
            paths
                .iter()
                .flat_map(|path| fs::read(path).unwrap_or_default())
                .collect(),
        )
    }

    /// Waits until these brokers have the same segments, which hold something.
    async fn agree(&self, ids: &[i32]) {
        eventually("equal logs", async || {
            let first = self.log(ids[0]).filter(|log| !log.is_empty())?;
            ids.iter()
                .all(|id| self.log(*id).as_ref() == Some(&first))
                .then_some(())
        })
        .await;
    }
}

fn all_topics() -> MetadataRequest {
    MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    }
}

/// Copies a broker's directory, as a backup does.
fn backup(folder: &Path) -> Arc<TempDir> {
    let copy = tempfile::tempdir().unwrap();
    let copied = Command::new("cp")
        .arg("-a")
        .arg(folder.join("data"))
        .arg(copy.path())
        .status();
    assert!(copied.unwrap().success());
    Arc::new(copy)
}
