//! The paths and the JSON of the nodes. They are Apache Kafka's where Kafka has such a node; the additional fields
//! lie under `logferry`. Readers ignore unknown fields. `docs/internals/replication.md` lists the nodes.

use std::collections::BTreeMap;

use broker_log::TopicPartition;
use broker_protocol::TopicId;
use broker_protocol::topic_settings::{MIRROR_ACCEPTED_ENDS, MIRROR_GAPS, MIRROR_WRITER};
use broker_replication::{BrokerId, Life, State};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::StoredState;
use crate::{
    cluster::{
        file_store::MirrorOf,
        topic_config::{MIN_ISR, Overrides},
    },
    config::host_and_port,
};

/// The version of the additional fields, in `/cluster/id`.
pub(super) const FORMAT: u32 = 1;

pub(super) const CLUSTER_ID: &str = "/cluster/id";
pub(super) const BROKERS: &str = "/brokers/ids";
pub(super) const TOPICS: &str = "/brokers/topics";
pub(super) const CONFIGS: &str = "/config/topics";
pub(super) const CONTROLLER: &str = "/controller";
pub(super) const CONTROLLER_EPOCH: &str = "/controller_epoch";
pub(super) const PRODUCER_IDS: &str = "/latest_producer_id_block";
/// One node for each topic id that ever existed. Its version is the topic's phase.
pub(super) const TOPIC_IDS: &str = "/logferry/topic_ids";
/// A counter: its version is the last mirror epoch that was issued.
pub(super) const MIRROR_EPOCH: &str = "/logferry/mirror_epoch";
/// The last leader epoch that was issued to a promoted or recreated copy.
pub(super) const FIRST_EPOCH: &str = "/logferry/first_epoch";
/// The ACLs, quotas and users.
pub(super) const ACCESS: &str = "/logferry/access";
/// One node for each broker that ever ran, with its newest broker epoch.
pub(super) const LIVES: &str = "/logferry/lives";

/// The version of a topic id's node while the topic exists. Every write to a state checks it.
pub(super) const LIVE: i32 = 0;
/// The version of a topic id's node while the controller removes the topic's nodes.
pub(super) const DELETING: i32 = 1;

pub(super) fn broker(id: BrokerId) -> String {
    format!("{BROKERS}/{id}")
}

pub(super) fn topic(name: &str) -> String {
    format!("{TOPICS}/{name}")
}

pub(super) fn config(name: &str) -> String {
    format!("{CONFIGS}/{name}")
}

pub(super) fn topic_id(id: Uuid) -> String {
    format!("{TOPIC_IDS}/{}", TopicId(id))
}

pub(super) fn source_epochs(id: Uuid, partition: i32) -> String {
    format!("{}/{partition}", topic_id(id))
}

pub(super) fn partitions(name: &str) -> String {
    format!("{TOPICS}/{name}/partitions")
}

pub(super) fn partition(id: &TopicPartition) -> String {
    format!("{}/{}", partitions(id.topic.as_str()), id.partition)
}

pub(super) fn state(id: &TopicPartition) -> String {
    format!("{}/state", partition(id))
}

pub(super) fn encode(node: &impl Serialize) -> Vec<u8> {
    // The nodes hold only numbers, text, lists, and maps with such keys.
    serde_json::to_vec(node).unwrap_or_default()
}

/// `/cluster/id`
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ClusterNode {
    pub(super) version: String,
    pub(super) id: String,
    /// [`FORMAT`]; Apache Kafka's node lacks it.
    pub(super) logferry: Option<u32>,
}

/// `/brokers/ids/<id>`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BrokerNode {
    version: u32,
    /// `NAME://host:port` for each listener.
    endpoints: Vec<String>,
    listener_security_protocol_map: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rack: Option<String>,
    pub(crate) logferry: RegistrationExtras,
}

/// The additional fields of a registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegistrationExtras {
    /// The broker epoch; `None` in an incarnation's first registration, whose `czxid` it is.
    pub(crate) epoch: Option<i64>,
    /// The broker epoch since which nothing was lost; `None` for the present one.
    pub(crate) intact_since: Option<i64>,
    pub(crate) leaving: bool,
    /// Identifies the data directory, so that a restarted broker recognises its predecessor's node (R9).
    pub(crate) directory: String,
    #[serde(default, skip_serializing_if = "BrokerFaults::is_empty")]
    pub(crate) faults: BrokerFaults,
    /// False for releases before 0.11.0, which cannot read the node of the ACLs once it has settings of brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reads_broker_settings: bool,
}

/// The faults of a running broker that need an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BrokerFaults {
    pub(crate) full_disk: bool,
    /// The description of each full disk, with its remedy. Releases before 0.10.0 give none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) full_directories: Vec<String>,
    /// The offset of a batch that cannot be repaired, by partition.
    pub(crate) damaged: BTreeMap<String, i64>,
}

impl BrokerFaults {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns each fault as a sentence with its remedy.
    pub(crate) fn describe(&self, broker: BrokerId) -> impl Iterator<Item = String> {
        let details = match self.full_directories.is_empty() {
            true => "free space there".to_owned(),
            false => self.full_directories.join("; "),
        };
        let full = format!(
            "broker {broker} has a full disk, and leads only what no other replica can; {details}"
        );
        let damaged = self.damaged.iter().map(move |(partition, offset)| {
            format!(
                "broker {broker} has a damaged batch at offset {offset} of {partition}, at which its followers stop; \
                 start a replica that has it, or see \"After a failure\" in `logferry docs cluster`"
            )
        });
        self.full_disk.then_some(full).into_iter().chain(damaged)
    }
}

/// A listener as other brokers advertise it.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) protocol: &'static str,
    pub(crate) address: String,
}

impl BrokerNode {
    pub(crate) fn new(
        endpoints: &[Endpoint],
        rack: Option<String>,
        logferry: RegistrationExtras,
    ) -> Self {
        let place = |at: &Endpoint| format!("{}://{}", at.name, at.address);
        let protocol = |at: &Endpoint| (at.name.clone(), at.protocol.to_owned());
        Self {
            version: 4,
            endpoints: endpoints.iter().map(place).collect(),
            listener_security_protocol_map: endpoints.iter().map(protocol).collect(),
            rack,
            logferry,
        }
    }

    /// Returns the `host:port` of the listener with this name.
    pub(crate) fn address(&self, listener: &str) -> Option<&str> {
        let mut endpoints = self.endpoints.iter();
        endpoints.find_map(|endpoint| endpoint.strip_prefix(listener)?.strip_prefix("://"))
    }

    /// Returns the host and the port of the listener with this name.
    pub(crate) fn host_and_port(&self, listener: &str) -> Option<(&str, u16)> {
        host_and_port(self.address(listener)?)
    }

    pub(super) fn first_endpoint(&self) -> Option<&String> {
        self.endpoints.first()
    }
}

/// `/controller`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ControllerNode {
    pub(super) version: u32,
    pub(crate) brokerid: BrokerId,
    /// The version of `/controller_epoch` during this controller's term, which is also the controller epoch.
    pub(super) logferry: i32,
}

/// `/brokers/topics/<topic>`
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TopicNode {
    version: u32,
    #[serde(with = "base64_id")]
    pub(super) topic_id: Uuid,
    /// The replicas of each partition. Once a partition has a state, this is a copy of the state's.
    partitions: BTreeMap<usize, Vec<BrokerId>>,
    #[serde(default)]
    pub(super) logferry: TopicExtras,
}

/// The additional fields of a topic.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct TopicExtras {
    pub(super) deleted: bool,
    #[serde(flatten)]
    pub(super) origin: TopicOrigin,
}

/// A topic's relation to another cluster. All fields are absent for a topic that never was a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicOrigin {
    /// The source, while the topic is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mirror: Option<MirrorOf>,
    /// The user whose mirror began the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<String>,
    /// The id that clients see, if a deleted topic had it. A copy must have its source's id, but logs and nodes need
    /// one that was never used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) public_id: Option<Uuid>,
    /// The first leader epoch of a topic with a `public_id`, above the epochs that readers of the deleted topic know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) created_in: Option<i32>,
    /// The first leader epoch after the last promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) promoted_in: Option<i32>,
    /// True if the topic was rebuilt from directories that do not say whether it is a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unknown: bool,
}

impl TopicNode {
    pub(super) fn new(topic_id: Uuid, replicas: &[Vec<BrokerId>], origin: &TopicOrigin) -> Self {
        Self {
            version: 3,
            topic_id,
            partitions: replicas.iter().cloned().enumerate().collect(),
            logferry: TopicExtras {
                deleted: false,
                origin: origin.clone(),
            },
        }
    }

    pub(super) fn into_replicas(self) -> Vec<Vec<BrokerId>> {
        self.partitions.into_values().collect()
    }
}

/// `/config/topics/<topic>`
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ConfigNode {
    version: u32,
    config: Overrides,
    /// The [`LATER_SETTINGS`].
    #[serde(default, skip_serializing_if = "Overrides::is_empty")]
    logferry: Overrides,
    /// True if the `min.insync.replicas` in `config` is only the default for the topic's replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    min_isr_is_default: bool,
}

/// The settings that brokers before 0.10.0 lack. They would refuse a topic with one in `config`, and mirrors may set
/// them in the middle of a rolling upgrade.
const LATER_SETTINGS: [&str; 3] = [MIRROR_ACCEPTED_ENDS, MIRROR_GAPS, MIRROR_WRITER];

impl ConfigNode {
    pub(super) fn new(overrides: &Overrides) -> Self {
        let mut node = Self {
            version: 1,
            config: overrides.clone(),
            logferry: Overrides::default(),
            min_isr_is_default: overrides.has_safe_min_isr && overrides.get(MIN_ISR).is_none(),
        };
        for name in LATER_SETTINGS {
            node.logferry.copy_from(overrides, name);
            node.config.remove(name);
        }
        node
    }

    pub(super) fn into_overrides(mut self) -> Overrides {
        for name in LATER_SETTINGS {
            self.config.copy_from(&self.logferry, name);
        }
        if self.min_isr_is_default {
            self.config.remove(MIN_ISR);
            self.config.has_safe_min_isr = true;
        }
        self.config
    }
}

/// `/latest_producer_id_block`
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ProducerIdsNode {
    pub(super) version: u32,
    pub(super) broker: BrokerId,
    pub(super) block_start: String,
    /// The last id of the block.
    pub(super) block_end: String,
}

/// `/brokers/topics/<topic>/partitions/<index>/state`
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StateNode {
    version: u32,
    controller_epoch: i32,
    /// -1 for none.
    leader: BrokerId,
    leader_epoch: i32,
    isr: Vec<BrokerId>,
    logferry: StateExtras,
}

/// The additional fields of a state. An incarnation is a pair of broker and broker epoch.
#[derive(Debug, Serialize, Deserialize)]
struct StateExtras {
    #[serde(with = "base64_id")]
    topic_id: Uuid,
    replicas: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    isr: Vec<(BrokerId, i64)>,
    eligible: Vec<(BrokerId, i64)>,
}

impl StateNode {
    pub(super) fn of(stored: &StoredState) -> Self {
        let state = &stored.state;
        let pairs = |lives: &[Life]| lives.iter().map(|life| (life.broker, life.epoch)).collect();
        Self {
            version: 1,
            controller_epoch: stored.controller_epoch,
            leader: state.leader.unwrap_or(-1),
            leader_epoch: state.leader_epoch,
            isr: state.isr.iter().map(|life| life.broker).collect(),
            logferry: StateExtras {
                topic_id: stored.topic_id,
                replicas: state.replicas.clone(),
                adding: state.adding.clone(),
                removing: state.removing.clone(),
                isr: pairs(&state.isr),
                eligible: pairs(&state.eligible),
            },
        }
    }

    pub(super) fn into_stored(self, version: i32) -> StoredState {
        let lives = |pairs: Vec<_>| {
            pairs
                .into_iter()
                .map(|(broker, epoch)| Life { broker, epoch })
                .collect()
        };
        let members = self.logferry;
        StoredState {
            topic_id: members.topic_id,
            version,
            controller_epoch: self.controller_epoch,
            state: State {
                replicas: members.replicas,
                adding: members.adding,
                removing: members.removing,
                leader: Some(self.leader).filter(|leader| *leader >= 0),
                leader_epoch: self.leader_epoch,
                isr: lives(members.isr),
                eligible: lives(members.eligible),
            },
        }
    }
}

/// A topic id as Apache Kafka prints it.
mod base64_id {
    use broker_protocol::TopicId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};
    use uuid::Uuid;

    pub(super) fn serialize<S: Serializer>(id: &Uuid, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&TopicId(*id))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Uuid, D::Error> {
        let id = String::deserialize(from)?.parse::<TopicId>();
        id.map(|TopicId(uuid)| uuid).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;

    /// Decodes a node of the sample, and checks that this build would write the same.
    fn sample<T: Serialize + DeserializeOwned>(path: &str) -> T {
        let nodes: Value =
            serde_json::from_str(include_str!("../../../tests/data/cluster-1/nodes.json")).unwrap();
        let node = T::deserialize(&nodes[path]).unwrap();
        assert_eq!(
            serde_json::from_slice::<Value>(&encode(&node)).unwrap(),
            nodes[path]
        );
        node
    }

    #[test]
    fn a_copy_of_format_1_is_read() {
        let nodes: Value =
            serde_json::from_str(include_str!("../../../tests/data/cluster-1/copy.json")).unwrap();
        let copy = TopicNode::deserialize(&nodes["copy"]).unwrap();
        assert_eq!(serde_json::to_value(&copy).unwrap(), nodes["copy"]);
        assert_eq!(copy.logferry.origin.public_id, Some(Uuid::from_u128(7)));
    }

    #[test]
    fn nodes_of_format_1_are_read() {
        let id = TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: 1,
        };
        assert_eq!(sample::<ClusterNode>(CLUSTER_ID).logferry, Some(FORMAT));
        assert_eq!(
            sample::<BrokerNode>(&broker(2)).host_and_port("SSL"),
            Some(("b2", 9093))
        );
        assert_eq!(sample::<ControllerNode>(CONTROLLER).brokerid, 2);
        assert_eq!(sample::<ProducerIdsNode>(PRODUCER_IDS).block_end, "1999");
        assert_eq!(
            sample::<ConfigNode>(&config("orders"))
                .config
                .get("min.insync.replicas"),
            Some("2")
        );
        let topic: TopicNode = sample(&topic("orders"));
        let stored = sample::<StateNode>(&state(&id)).into_stored(7);
        assert_eq!(stored.topic_id, topic.topic_id);
        assert_eq!(topic.into_replicas(), [[1, 2, 3], [2, 3, 1]]);
        assert!(stored.state.is_led_by(Life {
            broker: 2,
            epoch: 31
        }));
        assert_eq!(
            stored.state.eligible,
            [Life {
                broker: 3,
                epoch: 40
            }]
        );
    }
}
