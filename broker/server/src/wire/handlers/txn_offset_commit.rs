//! `TxnOffsetCommit` 0–5: a group's offsets within a transaction. From version 3 on, the group's generation fences a
//! member that has lost its partitions (KIP-447). From version 5 on, the broker adds the group to the transaction.

use broker_protocol::{
    ErrorCode,
    messages::{
        TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
    },
};

use super::{
    Context, Operation, Resource,
    offset_commit::{CommitChecks, OffsetsToCommit},
};
use crate::{
    coordinator::{
        RequestingMember,
        transactions::{TxnIdentity, VerificationError, verify_partitions},
    },
    replica::partition::ProducerEpoch,
};

/// First version that knows `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 4;
/// First version without `AddOffsetsToTxn` before it.
const ADDS: i16 = 5;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let topics = std::mem::take(&mut request.topics)
        .into_iter()
        .map(|topic| {
            let partitions =
                topic
                    .partitions
                    .into_iter()
                    .map(|partition| OffsetCommitRequestPartition {
                        partition_index: partition.partition_index,
                        committed_offset: partition.committed_offset,
                        committed_leader_epoch: partition.committed_leader_epoch,
                        committed_metadata: partition.committed_metadata,
                    });
            OffsetCommitRequestTopic {
                name: topic.name,
                partitions: partitions.collect(),
            }
        });
    let allowed = context.check(
        Operation::Write,
        Resource::TransactionalId(&request.transactional_id),
    );
    let (verdicts, offsets) = CommitChecks::of(context, allowed, &request.group_id, topics);
    let stored = if offsets.is_empty() {
        Ok(())
    } else {
        stage(context, version, request, offsets).await
    };
    let stored = stored.map_err(|code| {
        if code == ErrorCode::InvalidTxnState && version >= KNOWS_ABORTABLE {
            ErrorCode::TransactionAbortable
        } else {
            code
        }
    });
    let partition = |partition_index, error_code| TxnOffsetCommitResponsePartition {
        partition_index,
        error_code,
    };
    let topics = verdicts
        .codes(stored, partition)
        .map(|(name, partitions)| TxnOffsetCommitResponseTopic { name, partitions });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..TxnOffsetCommitResponse::default()
    }
}

async fn stage(
    context: &Context<'_>,
    version: i16,
    request: TxnOffsetCommitRequest,
    offsets: OffsetsToCommit,
) -> Result<(), ErrorCode> {
    let groups = &context.broker.groups;
    let partition = groups.partition_of(&request.group_id).await?;
    let claim = TxnIdentity {
        transactional_id: request.transactional_id,
        producer: ProducerEpoch {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        adds: version >= ADDS,
    };
    let pass = match verify_partitions(&context.broker.transactions, &claim, &[&partition])
        .await
        .map(|mut guards| guards.pop())
    {
        Ok(Some(pass)) => pass,
        Err(VerificationError::Refused(code, _)) => return Err(code),
        // The client retries this code without looking for the group's coordinator again.
        Ok(None) | Err(VerificationError::Unavailable(_)) => {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
    };
    let caller = RequestingMember {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
    };
    groups
        .stage(&request.group_id, &caller, &pass, offsets)
        .await
}
