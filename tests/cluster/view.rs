//! The cluster as each broker describes it, and clients to work with it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use broker_client::protocol::TopicName;
use broker_client::protocol::messages::metadata::MetadataRequestTopic;
use broker_client::protocol::messages::{MetadataRequest, MetadataResponse};
use broker_client::{Client, ClientConfig, Dialer, Peer};

use crate::tasks::eventually;
use crate::{BROKERS, PATIENCE};

/// One partition in one broker's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partition {
    /// The leader's id, or -1.
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
    /// The ids of the in-sync replicas, in order.
    pub(crate) isr: Vec<i32>,
}

/// One broker's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) brokers: usize,
    pub(crate) controller: i32,
    /// The partitions of all topics, by topic and index.
    pub(crate) partitions: BTreeMap<(String, i32), Partition>,
}

impl View {
    /// Asks one broker about one topic, or about all.
    pub(crate) async fn of(peer: &Peer, topic: Option<&str>) -> Result<Self> {
        let named = |name: &str| MetadataRequestTopic {
            name: Some(name.into()),
            ..MetadataRequestTopic::default()
        };
        let request = MetadataRequest {
            topics: topic.map(|name| vec![named(name)]),
            ..MetadataRequest::default()
        };
        Ok(Self::from(peer.call(request, PATIENCE).await?))
    }

    /// Asks one broker on a new connection.
    pub(crate) async fn at(address: &str, topic: Option<&str>) -> Result<Self> {
        let dialer = Dialer::new(&ClientConfig::new(address)).await?;
        Self::of(&dialer.dial(address).await?, topic).await
    }

    /// Returns the number of partitions that a broker leads.
    pub(crate) fn led_by(&self, broker: i32) -> usize {
        let partitions = self.partitions.values();
        partitions.filter(|it| it.leader == broker).count()
    }

    fn check_whole(&self) -> Result<()> {
        ensure!(self.brokers == BROKERS, "{} brokers", self.brokers);
        ensure!(self.controller > 0, "no controller");
        for (name, partition) in &self.partitions {
            let led = partition.isr.contains(&partition.leader);
            ensure!(
                led && partition.isr.len() == BROKERS,
                "{name:?} is {partition:?}"
            );
        }
        Ok(())
    }
}

impl From<MetadataResponse> for View {
    fn from(response: MetadataResponse) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default().to_string();
            for mut partition in topic.partitions {
                partition.isr_nodes.sort_unstable();
                let state = Partition {
                    leader: partition.leader_id,
                    epoch: partition.leader_epoch,
                    isr: partition.isr_nodes,
                };
                partitions.insert((name.clone(), partition.partition_index), state);
            }
        }
        Self {
            brokers: response.brokers.len(),
            controller: response.controller_id,
            partitions,
        }
    }
}

/// Returns the view that all brokers share, if every partition in it has a leader and a full in-sync set.
pub(crate) async fn whole(addresses: &[String]) -> Result<View> {
    let mut shared = None;
    for address in addresses {
        let view = View::at(address, None).await?;
        view.check_whole().with_context(|| address.clone())?;
        let first = shared.get_or_insert_with(|| view.clone());
        ensure!(*first == view, "{address} disagrees with the first broker");
    }
    shared.context("no brokers")
}

/// Waits until the cluster is [`whole`].
pub(crate) async fn healed(addresses: &[String]) -> Result<View> {
    let healed = eventually(PATIENCE, || whole(addresses)).await;
    healed.context("K6: the cluster does not heal")
}

/// Connects a client that notices faults soon and retries for long. It asks broker `first` first.
pub(crate) async fn connect(addresses: &[String], first: usize) -> Result<Client> {
    let mut addresses = addresses.to_vec();
    addresses.rotate_left(first % BROKERS);
    let config = ClientConfig {
        connect_timeout: Duration::from_secs(1),
        request_timeout: Duration::from_secs(2),
        retry_backoff: Duration::from_millis(20),
        retry_backoff_max: Duration::from_millis(100),
        retry_deadline: 3 * PATIENCE,
        ..ClientConfig::new(&addresses.join(","))
    };
    Ok(Client::connect(config).await?)
}

/// Creates a topic with a replica on each broker.
pub(crate) async fn create_topic(
    address: &str,
    topic: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<TopicName> {
    let topic = TopicName::new(topic)?;
    let client = Client::connect(ClientConfig::new(address)).await?;
    let created = client.create_topic(&topic, partitions, i16::try_from(BROKERS)?, settings);
    created.await?;
    Ok(topic)
}
