//! Transactional batches. Each is appended only if its coordinator knows that the transaction includes its partition.
//! From version 12 on, the broker adds the partition (KIP-890).

use std::collections::BTreeMap;

use broker_protocol::{ByteString, ErrorCode};

use super::{super::Context, Appended, Piece, Refusal, refuse};
use crate::{
    coordinator::transactions::{Claim, enlist},
    replica::partition::{Partition, Producer},
};

/// First version that knows `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 11;
/// First version without `AddPartitionsToTxn` before it.
const ADDS: i16 = 12;

/// Notes the transaction of a transactional batch.
pub(super) fn claim(
    piece: Piece,
    transactional_id: Option<&ByteString>,
    version: i16,
) -> Result<Piece, Refusal> {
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
    let producer = Producer {
        id: header.producer_id,
        epoch: header.producer_epoch,
    };
    Ok(Piece {
        claim: Some((
            Claim {
                transactional_id: id.clone(),
                producer,
                adds: version >= ADDS,
            },
            version,
        )),
        ..piece
    })
}

/// Gives each transactional piece its pass or its refusal, with one question for each transaction.
pub(super) async fn enlist_all(
    context: &Context<'_>,
    pieces: &mut [Piece],
    appended: &mut Appended,
) {
    let mut claims: BTreeMap<(Claim, i16), Vec<_>> = BTreeMap::new();
    for (piece, result) in pieces.iter_mut().zip(appended) {
        if let Some(claim) = piece.claim.take() {
            claims.entry(claim).or_default().push((piece, result));
        }
    }
    for ((claim, version), pieces) in claims {
        let partitions: Vec<&Partition> =
            pieces.iter().map(|(piece, _)| &*piece.partition).collect();
        match enlist(context.broker, &claim, &partitions).await {
            Ok(passes) => pieces
                .into_iter()
                .zip(passes)
                .for_each(|((piece, _), pass)| piece.pass = Some(pass)),
            Err(code) => pieces
                .into_iter()
                .for_each(|(_, result)| *result = refusal(code, version).err().map(Err)),
        }
    }
}

fn refusal(code: ErrorCode, version: i16) -> Result<(), Refusal> {
    let reasons = [
        (
            ErrorCode::InvalidTxnState,
            "the producer has no ongoing transaction that includes this partition",
        ),
        (
            ErrorCode::InvalidProducerEpoch,
            "the transaction has timed out, or another producer has taken the transactional id over",
        ),
        (
            ErrorCode::InvalidProducerIdMapping,
            "the transactional id has expired, or has another producer id",
        ),
    ];
    match reasons.into_iter().find(|(known, _)| *known == code) {
        Some((ErrorCode::InvalidTxnState, reason)) if version >= KNOWS_ABORTABLE => {
            refuse(ErrorCode::TransactionAbortable, reason)
        }
        Some((_, reason)) => refuse(code, reason),
        // Producers retry this code, but not all of them retry a coordinator's.
        None => refuse(
            ErrorCode::NotEnoughReplicas,
            format!("cannot confirm the transaction with its coordinator: {code}"),
        ),
    }
}
