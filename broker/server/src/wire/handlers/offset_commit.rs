//! `OffsetCommit` 2–9: persists a group's offsets, with metadata and leader epoch, before responding.
//!
//! Unknown partitions and oversized metadata are refused individually; the rest is committed atomically.
//! Deviation from Apache Kafka: the retention time of versions 2–4 is ignored, as with Kafka's default
//! setting; `groups.offsets_retention` applies.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse,
        offset_commit::{
            OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponsePartition,
            OffsetCommitResponseTopic,
        },
    },
};

use super::{Context, Operation, Resource, code_of};
use crate::{
    cluster::topics::Topic,
    coordinator::{CommittedOffset, RequestingMember, own},
};

pub(super) async fn handle(
    context: &Context<'_>,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let caller = RequestingMember {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
    };
    let (verdicts, offsets) = CommitChecks::of(
        context,
        Ok(()),
        &request.group_id,
        request.topics.into_iter(),
    );
    let stored = if offsets.is_empty() {
        Ok(())
    } else {
        context
            .broker
            .groups
            .commit(&request.group_id, &caller, offsets)
            .await
    };
    let partition = |partition_index, error_code| OffsetCommitResponsePartition {
        partition_index,
        error_code,
    };
    let topics = verdicts
        .codes(stored, partition)
        .map(|(name, partitions)| OffsetCommitResponseTopic { name, partitions });
    OffsetCommitResponse {
        topics: topics.collect(),
        ..OffsetCommitResponse::default()
    }
}

/// Offsets by topic and partition.
pub(super) type OffsetsToCommit = Vec<(ByteString, i32, CommittedOffset)>;

/// A partition's index, and the result of its own checks.
type CheckedPartition = (i32, Result<(), ErrorCode>);

/// The partitions of a commit in the order of the request.
pub(super) struct CommitChecks(Vec<(ByteString, Vec<CheckedPartition>)>);

impl CommitChecks {
    /// Checks each partition of a commit that is `allowed` so far, and returns the valid offsets.
    pub(super) fn of(
        context: &Context<'_>,
        allowed: Result<(), ErrorCode>,
        group: &str,
        topics: impl Iterator<Item = OffsetCommitRequestTopic>,
    ) -> (Self, OffsetsToCommit) {
        let allowed = allowed.and_then(|()| context.check(Operation::Read, Resource::Group(group)));
        let (now_ms, mut offsets) = (context.broker.clock.now_ms(), Vec::new());
        let topics = topics.map(|topic| {
            let (name, found) = (
                own(&topic.name),
                allowed.and_then(|()| context.topic(&topic.name, Operation::Read)),
            );
            let partitions = topic.partitions.into_iter().map(|partition| {
                let index = partition.partition_index;
                let checked = found
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|found| check(context, found, &partition));
                if checked.is_ok() {
                    offsets.push((name.clone(), index, committed(partition, now_ms)));
                }
                (index, checked)
            });
            (topic.name, partitions.collect())
        });
        (Self(topics.collect()), offsets)
    }

    /// Builds each partition's result from its index and its code, given the outcome for the valid offsets.
    pub(super) fn codes<P>(
        self,
        stored: Result<(), ErrorCode>,
        result: impl Fn(i32, i16) -> P,
    ) -> impl Iterator<Item = (ByteString, Vec<P>)> {
        self.0.into_iter().map(move |(name, partitions)| {
            (
                name,
                partitions
                    .into_iter()
                    .map(|(index, checked)| result(index, code_of(&checked.and(stored))))
                    .collect(),
            )
        })
    }
}

fn check(
    context: &Context<'_>,
    topic: &Topic,
    partition: &OffsetCommitRequestPartition,
) -> Result<(), ErrorCode> {
    let limit = context.broker.config.groups.max_offset_metadata_bytes;
    let note = partition.committed_metadata.as_ref();
    if note.is_some_and(|note| note.len() > limit) {
        return Err(ErrorCode::OffsetMetadataTooLarge);
    }

    let exists = topic.indexes().contains(&partition.partition_index);
    exists
        .then_some(())
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn committed(partition: OffsetCommitRequestPartition, committed_ms: i64) -> CommittedOffset {
    let note = partition.committed_metadata.unwrap_or_default();
    CommittedOffset {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: own(&note),
        committed_ms,
    }
}
