//! The part of Fetch that depends on a partition's role in a cluster: followers' progress (R8), and consumers that
//! read from a follower in their rack (KIP-392).

use broker_protocol::{
    ErrorCode,
    messages::{FetchRequest, fetch::FetchPartition},
};
use broker_replication::{BrokerId, EpochEnd, Life, Position, Verdict};

use super::{Context, Operation};
use crate::replica::partition::Partition;

#[derive(Debug)]
pub(super) enum FetchClient {
    /// A consumer without a rack, or any client of a single broker.
    Consumer,
    /// A consumer that names its rack, with the other brokers in that rack. It may read from a follower.
    InRack(Vec<BrokerId>),
    /// Another broker of the cluster.
    Follower(Life),
}

/// The way in which a partition answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchDecision {
    /// With records, on a single broker.
    Alone,
    /// With records, while this broker leads in this leader epoch.
    AsLeader(i32),
    /// With the committed records that this follower has.
    AsFollower,
    /// With the point at which the follower's log diverges.
    Diverges(EpochEnd),
    /// With `OFFSET_OUT_OF_RANGE`, which sends the follower to the log start.
    Restart,
    /// With a replica in the consumer's rack.
    Nearer(BrokerId),
}

impl FetchClient {
    pub(super) fn of(context: &Context<'_>, request: &FetchRequest) -> Self {
        let Some(member) = &context.broker.member else {
            return Self::Consumer;
        };
        let (broker, epoch) = (
            request.replica_state.replica_id,
            request.replica_state.replica_epoch,
        );
        if broker >= 0 {
            return Self::Follower(Life { broker, epoch });
        }
        let rack = Some(&*request.rack_id).filter(|rack| !rack.is_empty());
        if rack.is_none() {
            return Self::Consumer;
        }
        if member.settings().rack.as_deref() == rack {
            return Self::InRack(Vec::new());
        }
        let view = member.view();
        let near = view
            .brokers
            .iter()
            .filter(|(_, broker)| broker.node.rack.as_deref() == rack);
        Self::InRack(near.map(|(id, _)| *id).collect())
    }

    /// Returns the ACL operation that this fetch needs. As in Kafka, a client that claims to be a broker is authorized
    /// as one, even if it is served like a consumer.
    pub(super) fn operation(&self, context: &Context<'_>, request: &FetchRequest) -> Operation {
        let says_broker = request.replica_id >= 0 || request.replica_state.replica_id >= 0;
        if matches!(self, Self::Follower(_)) || (says_broker && context.subject().is_some()) {
            Operation::ClusterAction
        } else {
            Operation::Read
        }
    }

    /// Decides how a partition answers. A follower's fetch also confirms the records before its offset.
    pub(super) async fn admit(
        &self,
        partition: &Partition,
        request: &FetchPartition,
    ) -> Result<FetchDecision, ErrorCode> {
        partition.check_knows(request.last_fetched_epoch)?;
        let as_leader = FetchDecision::AsLeader(partition.leader_epoch());
        let follower = match self {
            Self::Follower(life) => *life,
            Self::Consumer if partition.leads() => return Ok(as_leader),
            Self::Consumer => return Err(ErrorCode::NotLeaderOrFollower),
            Self::InRack(near) if partition.leads() => {
                let nearer = partition.near_follower(request.fetch_offset, |id| near.contains(&id));
                return Ok(nearer.map_or(as_leader, FetchDecision::Nearer));
            }
            Self::InRack(_) => return Ok(FetchDecision::AsFollower),
        };
        let position = Position {
            last_epoch: Some(request.last_fetched_epoch).filter(|epoch| *epoch >= 0),
            end: request.fetch_offset,
        };
        let verdict =
            partition.follower_fetches(follower, request.current_leader_epoch, position)?;
        partition.commit().await;
        Ok(match verdict {
            Verdict::Continue => FetchDecision::AsLeader(request.current_leader_epoch),
            Verdict::Diverges(common) => FetchDecision::Diverges(common),
            Verdict::Restart => FetchDecision::Restart,
        })
    }
}
