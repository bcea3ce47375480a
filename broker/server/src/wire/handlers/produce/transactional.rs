//! Transactional batches. Each is appended only if its coordinator knows that the transaction includes its partition.
//! From version 12 on, the broker adds the partition (KIP-890).

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use broker_protocol::{ByteString, ErrorCode};

use super::{super::Context, AppendResults, BatchError, ValidatedBatch, refuse};
use crate::{
    coordinator::transactions::{TxnIdentity, VerificationError, verify_partitions},
    replica::partition::{Partition, ProducerEpoch},
};

/// First version that knows `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 11;
/// First version without `AddPartitionsToTxn` before it.
const ADDS: i16 = 12;

/// Notes the transaction of a transactional batch.
pub(super) fn claim(
    piece: ValidatedBatch,
    transactional_id: Option<&ByteString>,
    version: i16,
) -> Result<ValidatedBatch, BatchError> {
    let header = piece.batch.header();
    if !header.is_transactional() {
        return Ok(piece);
    }
    let Some(id) = transactional_id.filter(|_| header.has_producer_id()) else {
        return refuse(
            ErrorCode::InvalidTxnState,
            "a transactional batch needs a producer id, and its request a transactional id",
        );
    };
    let producer = ProducerEpoch {
        id: header.producer_id,
        epoch: header.producer_epoch,
    };
    Ok(ValidatedBatch {
        claim: Some((
            TxnIdentity {
                transactional_id: id.clone(),
                producer,
                adds: version >= ADDS,
            },
            version,
        )),
        ..piece
    })
}

/// Gives each transactional batch a verification guard or an error. Each transaction is verified once.
pub(super) async fn verify_all(
    context: &Context<'_>,
    pieces: &mut [ValidatedBatch],
    appended: &mut AppendResults,
) {
    let mut claims: BTreeMap<(TxnIdentity, i16), Vec<_>> = BTreeMap::new();
    for (piece, result) in pieces.iter_mut().zip(appended) {
        if let Some(claim) = piece.claim.take() {
            claims.entry(claim).or_default().push((piece, result));
        }
    }
    for ((claim, version), pieces) in claims {
        let partitions: Vec<&Partition> =
            pieces.iter().map(|(piece, _)| &*piece.partition).collect();
        let guards =
            match verify_partitions(&context.broker.transactions, &claim, &partitions).await {
                Ok(guards) => guards,
                Err(cause) => {
                    for (piece, result) in pieces {
                        if matches!(cause, VerificationError::Unavailable(_)) {
                            piece
                                .partition
                                .defer(claim.producer, piece.batch.header().base_sequence);
                        }
                        *result = Some(refused(cause, version));
                    }
                    continue;
                }
            };
        let mut opened = HashSet::new();
        for ((piece, result), guard) in pieces.into_iter().zip(guards) {
            let place = Arc::as_ptr(&piece.partition).addr();
            if guard.is_open || opened.contains(&place) || may_open(piece, &claim) {
                opened.insert(place);
                piece.guard = Some(guard);
            } else {
                *result = Some(refuse(
                    ErrorCode::OutOfOrderSequenceNumber,
                    "an earlier batch of the transaction is missing",
                ));
            }
        }
    }
}

/// Returns true if a batch can be its transaction's first in the partition. The log takes any sequence from a producer
/// that it does not know, and would then refuse the preceding batch permanently.
fn may_open(piece: &ValidatedBatch, claim: &TxnIdentity) -> bool {
    let first = if claim.adds {
        Some(0)
    } else {
        piece.partition.deferred(claim.producer)
    };
    first.is_none_or(|first| piece.batch.header().base_sequence <= first)
}

fn refused<T>(cause: VerificationError, version: i16) -> Result<T, BatchError> {
    match cause {
        VerificationError::Refused(ErrorCode::InvalidTxnState, reason)
            if version >= KNOWS_ABORTABLE =>
        {
            refuse(ErrorCode::TransactionAbortable, reason)
        }
        VerificationError::Refused(code, reason) => refuse(code, reason),
        // Producers retry this code, but not all of them retry coordinator errors.
        VerificationError::Unavailable(code) => refuse(
            ErrorCode::NotEnoughReplicas,
            format!("cannot confirm the transaction with its coordinator: {code}"),
        ),
    }
}
