//! The brokers and the leaders as clients are told of them, on a single broker or in a cluster.

use std::{collections::HashMap, sync::Arc};

use broker_protocol::{ErrorCode, messages::MetadataResponse};
use broker_replication::{BrokerId, Life};
use uuid::Uuid;

use super::topics::Topic;

/// A broker's address on one listener.
#[derive(Debug, Clone)]
pub(crate) struct BrokerAddress {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
}

/// The live brokers that have the client's listener.
#[derive(Debug)]
pub(crate) struct ClusterMetadata {
    pub(crate) nodes: Vec<BrokerAddress>,
    /// -1 while there is none.
    pub(crate) controller: BrokerId,
    /// Newer partition metadata from another broker, used while this one has no session.
    pub(crate) peer_placements: Option<Arc<PeerPlacements>>,
}

/// The partitions as another broker knows them, by topic id and index.
#[derive(Debug)]
pub(crate) struct PeerPlacements(HashMap<(Uuid, i32), Placement>);

impl PeerPlacements {
    /// Returns a partition's placement if it has had an election that `topic` does not show.
    pub(crate) fn newer(&self, topic: &Topic, index: i32) -> Option<&Placement> {
        let known = topic.stored(index)?.state.leader_epoch;
        self.0
            .get(&(topic.public_id(), index))
            .filter(|placement| placement.leader_epoch > known)
    }
}

impl From<MetadataResponse> for PeerPlacements {
    fn from(response: MetadataResponse) -> Self {
        let mut placements = HashMap::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let placement = Placement {
                    leader: Some(partition.leader_id),
                    leader_epoch: partition.leader_epoch,
                    replicas: partition.replica_nodes,
                    isr: partition.isr_nodes,
                    offline: partition.offline_replicas,
                    eligible: Vec::new(),
                };
                placements.insert((topic.topic_id, partition.partition_index), placement);
            }
        }
        Self(placements)
    }
}

/// The replicas of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    /// `None` unless the leader is among the [`ClusterMetadata::nodes`].
    pub(crate) leader: Option<BrokerId>,
    pub(crate) leader_epoch: i32,
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) isr: Vec<BrokerId>,
    pub(crate) eligible: Vec<BrokerId>,
    pub(crate) offline: Vec<BrokerId>,
}

impl Placement {
    /// Returns the partition's error code in a description.
    pub(crate) fn error(&self) -> ErrorCode {
        self.leader
            .map_or(ErrorCode::LeaderNotAvailable, |_| ErrorCode::None)
    }
}

impl ClusterMetadata {
    /// Returns the broker with this id.
    pub(crate) fn node(&self, id: BrokerId) -> Option<&BrokerAddress> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the replicas of one of a topic's partitions.
    pub(crate) fn placement(&self, topic: &Topic, index: i32) -> Placement {
        let none = Placement {
            leader_epoch: -1,
            ..Placement::default()
        };
        let Some(view) = &topic.view else {
            let replicas = vec![self.controller];
            return match topic.partition(index) {
                Ok(partition) => Placement {
                    leader: Some(self.controller),
                    leader_epoch: partition.leader_epoch(),
                    isr: replicas.clone(),
                    replicas,
                    ..none
                },
                Err(_) => Placement {
                    offline: replicas.clone(),
                    replicas,
                    ..none
                },
            };
        };
        if let Some(newer) = self
            .peer_placements
            .as_ref()
            .and_then(|peer| peer.newer(topic, index))
        {
            return Placement {
                leader: newer.leader.filter(|leader| self.node(*leader).is_some()),
                ..newer.clone()
            };
        }
        let brokers = |lives: &[Life]| lives.iter().map(|life| life.broker).collect();
        let mut placement = match view.stored(index).map(|stored| &stored.state) {
            Some(state) => Placement {
                leader: state.leader.filter(|leader| self.node(*leader).is_some()),
                leader_epoch: state.leader_epoch,
                replicas: state.replicas.clone(),
                isr: brokers(&state.isr),
                eligible: brokers(&state.eligible),
                ..none
            },
            None => {
                let assigned = usize::try_from(index)
                    .ok()
                    .and_then(|index| view.assigned.get(index));
                Placement {
                    replicas: assigned.cloned().unwrap_or_default(),
                    ..none
                }
            }
        };
        let replicas = placement.replicas.iter().copied();
        placement.offline = replicas.filter(|id| self.node(*id).is_none()).collect();
        placement
    }
}
