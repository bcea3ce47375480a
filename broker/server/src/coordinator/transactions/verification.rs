//! The leader verifies a transaction with its coordinator before appending its first batch to a partition (KIP-890).

use std::{sync::Arc, time::Duration};

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        AddPartitionsToTxnRequest, Message as _,
        add_partitions_to_txn::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    },
};
use tokio::time::{Instant, sleep};

use super::{Partitions, Transactions, add, verify};
use crate::{
    cluster::topic_config::TRANSACTION_STATE,
    coordinator::state_topic::COMMIT_TIMEOUT,
    rate_limited::warn_rate_limited,
    replica::partition::{Partition, ProducerEpoch, VerificationGuard},
};

/// The time for which a coordinator that is loading or moving is asked again, and the pause in between.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The transaction that a producer names for its batches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TxnIdentity {
    pub(crate) transactional_id: ByteString,
    pub(crate) producer: ProducerEpoch,
    /// True if the producer leaves adding the partitions to the broker, as in version 2 of the protocol.
    pub(crate) adds: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerificationError {
    /// The coordinator's final refusal, with its explanation.
    Refused(ErrorCode, &'static str),
    /// The coordinator or a partition is not ready. The client may try again.
    Unavailable(ErrorCode),
}

impl VerificationError {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the client may retry after any other code"
    )]
    fn from_coordinator(code: ErrorCode) -> Self {
        match code {
            ErrorCode::InvalidTxnState => Self::Refused(
                code,
                "the producer has no ongoing transaction that includes this partition",
            ),
            ErrorCode::ProducerFenced => Self::Refused(
                ErrorCode::InvalidProducerEpoch,
                "the transaction has timed out, or another producer has taken the transactional id over",
            ),
            ErrorCode::InvalidProducerIdMapping => Self::Refused(
                code,
                "the transactional id has expired, or has another producer id",
            ),
            ErrorCode::PolicyViolation => Self::Refused(
                code,
                "the transaction has too many partitions for one record of __transaction_state",
            ),
            _ => Self::Unavailable(code),
        }
    }
}

/// Returns a guard for each partition, in their order, once the transaction is known to include them. Cancel safe.
///
/// # Errors
/// The coordinator rejects the transaction, or is unavailable.
pub(crate) async fn verify_partitions(
    txns: &Arc<Transactions>,
    claim: &TxnIdentity,
    partitions: &[&Partition],
) -> Result<Vec<VerificationGuard>, VerificationError> {
    let mut deadline = None;
    loop {
        let (mut guards, mut unopened) = (Vec::with_capacity(partitions.len()), Partitions::new());
        for partition in partitions {
            let guard = partition
                .verification_guard(claim.producer)
                .await
                .map_err(|error| VerificationError::Unavailable(error.error_code()))?;
            if !guard.is_open {
                let id = partition.id();
                unopened
                    .entry(id.topic.to_byte_string())
                    .or_default()
                    .insert(id.partition);
            }
            guards.push(guard);
        }
        let asked = if unopened.is_empty() {
            Ok(())
        } else {
            ask(txns, claim, &unopened)
                .await
                .map_err(VerificationError::from_coordinator)
        };
        match asked {
            Ok(()) if !guards.iter().any(VerificationGuard::is_revoked) => return Ok(guards),
            Err(refused @ VerificationError::Refused(..)) => return Err(refused),
            _ if Instant::now()
                >= *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT) =>
            {
                warn_rate_limited!(
                    transactional_id = ?claim.transactional_id, ?asked,
                    "the transaction's coordinator does not confirm a partition; the producer retries"
                );
                return Err(VerificationError::Unavailable(
                    ErrorCode::CoordinatorNotAvailable,
                ));
            }
            // The previous transaction's marker revoked a guard while the coordinator waited for it. Retry at once.
            Ok(()) => {}
            Err(_) => sleep(RETRY_BACKOFF).await,
        }
    }
}

async fn ask(
    txns: &Arc<Transactions>,
    claim: &TxnIdentity,
    partitions: &Partitions,
) -> Result<(), ErrorCode> {
    let TxnIdentity {
        transactional_id,
        producer,
        adds,
    } = claim;
    let coordinator = txns
        .node
        .other_leader(TRANSACTION_STATE, txns.partition_for(transactional_id));
    let Some((member, coordinator)) = txns.node.member.as_ref().zip(coordinator) else {
        return match adds {
            true => add(txns, transactional_id, *producer, partitions).await,
            false => verify(txns, transactional_id, *producer, partitions).await,
        };
    };
    let topics = partitions
        .iter()
        .map(|(name, indexes)| AddPartitionsToTxnTopic {
            name: name.clone(),
            partitions: indexes.iter().copied().collect(),
        });
    let request = AddPartitionsToTxnRequest {
        transactions: vec![AddPartitionsToTxnTransaction {
            transactional_id: transactional_id.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            verify_only: !adds,
            topics: topics.collect(),
        }],
        ..AddPartitionsToTxnRequest::default()
    };
    let response = member
        .call(coordinator, request, 2 * COMMIT_TIMEOUT)
        .await
        .ok_or(ErrorCode::NetworkException)?;
    let mut asked = Ok(());
    response.error_codes(&mut |code| {
        if code != 0 {
            asked = Err(ErrorCode::from_i16(code));
        }
    });
    asked
}
