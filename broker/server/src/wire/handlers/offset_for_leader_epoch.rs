//! `OffsetForLeaderEpoch` 2–4: the end offset of a leader epoch, which lets readers detect truncation.
//!
//! Deviation: a broker that asks about a partition without a leader gets the last epoch and the end of this replica's
//! log, up to the epoch that it names. The controller compares them (R7).

use broker_log::EpochEnd;
use broker_protocol::{
    ErrorCode,
    messages::{
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
        offset_for_leader_epoch::{
            EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopicResult,
        },
    },
};

use super::{Context, Operation, Resource};
use crate::{cluster::topics::Topic, replica::partition::Writer};

pub(super) fn handle(
    context: &Context<'_>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let is_broker = context.may(Operation::ClusterAction, Resource::Cluster);
    let operation = if is_broker {
        Operation::ClusterAction
    } else {
        Operation::Describe
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|wanted| {
            let found = context.topic(&topic.topic, operation);
            let end = found.and_then(|found| end(&found, wanted, request.replica_id));
            let (code, leader_epoch, end_offset) = match end {
                Ok(end) => (ErrorCode::None, end.leader_epoch, end.end_offset),
                Err(code) => (code, -1, -1),
            };
            EpochEndOffset {
                error_code: code.code(),
                partition: wanted.partition,
                leader_epoch,
                end_offset,
            }
        });
        OffsetForLeaderTopicResult {
            partitions: partitions.collect(),
            topic: topic.topic,
        }
    });
    let topics = topics.collect();
    OffsetForLeaderEpochResponse {
        topics,
        ..OffsetForLeaderEpochResponse::default()
    }
}

fn end(
    topic: &Topic,
    wanted: &OffsetForLeaderPartition,
    replica_id: i32,
) -> Result<EpochEnd, ErrorCode> {
    let stored = topic.stored(wanted.partition);
    let is_election = replica_id >= 0 && stored.is_some_and(|stored| stored.state.leader.is_none());
    let partition = if is_election {
        topic.partition(wanted.partition)?
    } else {
        topic.led(wanted.partition)?
    };
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    if replica_id < 0 || !partition.is_replicated() {
        partition.check_knows(wanted.leader_epoch)?;
        return Ok(partition.end_of_leader_epoch(wanted.leader_epoch));
    }
    if partition.leads() || partition.writer() != Writer::Nobody {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let position = partition.position_until(wanted.leader_epoch);
    Ok(EpochEnd {
        leader_epoch: position.last_epoch.unwrap_or(-1),
        end_offset: position.end,
    })
}
