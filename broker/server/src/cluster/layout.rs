//! The brokers and the leaders as clients are told of them, on a single broker or in a cluster.

use broker_protocol::ErrorCode;
use broker_replication::{BrokerId, Life};

use super::topics::Topic;

/// A broker's address on one listener.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
}

/// The live brokers that have the client's listener.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) nodes: Vec<Node>,
    /// -1 while there is none.
    pub(crate) controller: BrokerId,
}

/// The replicas of one partition.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// `None` unless the leader is among the [`Layout::nodes`].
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

impl Layout {
    /// Returns the broker with this id.
    pub(crate) fn node(&self, id: BrokerId) -> Option<&Node> {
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
