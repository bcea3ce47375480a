//! The coordinator's requests. Each is cancel safe: a transition that has happened stays, and a decided transaction is
//! completed.

use std::{sync::Arc, time::Duration};

use broker_protocol::{ByteString, ErrorCode};
use tokio::time::{Instant, timeout_at};

use super::{
    Transactions, TxnCell, duration, markers,
    state::{Partitions, Transaction, Transition, TransitionContext, TransitionError},
};
use crate::{rate_limited::warn_rate_limited, replica::partition::ProducerEpoch};

/// The time that a request waits for the markers of the previous transaction. Then the client retries.
const MARKER_TIMEOUT: Duration = Duration::from_secs(1);

const UNKNOWN: ErrorCode = ErrorCode::InvalidProducerIdMapping;

/// Gives a transactional id to a producer, after aborting the open transaction of the previous producer.
///
/// # Errors
/// The timeout is out of range, another producer has taken the id over, or the coordinator is unavailable.
pub(crate) async fn init(
    txns: &Arc<Transactions>,
    id: &ByteString,
    claimed: Option<ProducerEpoch>,
    timeout_ms: i32,
) -> Result<ProducerEpoch, ErrorCode> {
    let limit = txns.node.config.transactions.max_timeout;
    if timeout_ms <= 0 || duration(timeout_ms.into()) > limit {
        warn_rate_limited!(
            timeout_ms,
            ?limit,
            "producer refused: its transaction.timeout.ms is not within transactions.max_timeout"
        );
        return Err(ErrorCode::InvalidTransactionTimeout);
    }
    txns.make_topic().await?;
    let cell = txns.find_or_make(id)?;
    change(txns, &cell, |known, at| {
        Transaction::init(known, claimed, timeout_ms, at)
    })
    .await
}

/// Adds partitions to a producer's transaction.
///
/// # Errors
/// The producer is unknown or fenced, or the coordinator is unavailable or busy.
pub(crate) async fn add(
    txns: &Arc<Transactions>,
    id: &str,
    producer: ProducerEpoch,
    partitions: &Partitions,
) -> Result<(), ErrorCode> {
    change_known(txns, id, |known, at| known.add(producer, partitions, at))
        .await
        .map(drop)
}

/// Checks that a producer's transaction includes some partitions.
///
/// # Errors
/// `INVALID_TXN_STATE` if it does not; otherwise see [`add`].
pub(crate) async fn verify(
    txns: &Arc<Transactions>,
    id: &str,
    producer: ProducerEpoch,
    partitions: &Partitions,
) -> Result<(), ErrorCode> {
    change_known(txns, id, |known, _| known.verify(producer, partitions))
        .await
        .map(drop)
}

/// Commits or aborts, and returns the producer of the next transaction. The markers may follow later.
///
/// # Errors
/// `INVALID_TXN_STATE` if there is nothing to end or the opposite was decided; otherwise see [`add`].
pub(crate) async fn end(
    txns: &Arc<Transactions>,
    id: &str,
    producer: ProducerEpoch,
    commits: bool,
    raises: bool,
) -> Result<ProducerEpoch, ErrorCode> {
    let is_copy = |name: &ByteString| {
        txns.node
            .topics
            .get(name)
            .is_some_and(|topic| topic.mirror.is_some())
    };
    change_known(txns, id, |known, at| {
        match known.end(producer, commits, raises, at)? {
            // A topic that was demoted takes no marker, and its new source has aborted the records.
            Transition::To(next) if commits && next.partitions.keys().any(is_copy) => {
                Err(TransitionError::Refused(ErrorCode::InvalidTxnState))
            }
            step @ (Transition::To(_) | Transition::Unchanged | Transition::AbortFirst(_)) => {
                Ok(step)
            }
        }
    })
    .await
}

async fn change_known(
    txns: &Arc<Transactions>,
    id: &str,
    step: impl Fn(&Transaction, TransitionContext) -> Result<Transition, TransitionError> + Send + Sync,
) -> Result<ProducerEpoch, ErrorCode> {
    let cell = txns.find(id)?.ok_or(UNKNOWN)?;
    change(txns, &cell, |known, at| {
        step(known.ok_or(TransitionError::Refused(UNKNOWN))?, at)
    })
    .await
}

/// Runs a transition, and returns the id's producer once the state is stored.
pub(super) async fn change(
    txns: &Arc<Transactions>,
    cell: &Arc<TxnCell>,
    step: impl Fn(Option<&Transaction>, TransitionContext) -> Result<Transition, TransitionError>
    + Send
    + Sync,
) -> Result<ProducerEpoch, ErrorCode> {
    let (mut fresh_id, mut deadline) = (None, None);
    loop {
        txns.topic.settled(&cell.id).await;
        let completed = cell.completed.notified();
        let at = TransitionContext {
            wall_ms: txns.node.clock.now_ms(),
            fresh_id: fresh_id.take(),
        };
        let applied = apply(txns, cell, |known| step(known, at));
        markers::begin(txns, cell);
        match applied {
            Ok(producer) => return cell.settle(txns).await.map(|()| producer),
            Err(TransitionError::Refused(code)) => return Err(code),
            Err(TransitionError::NeedsId) => {
                fresh_id = Some(Box::pin(txns.node.fresh_producer_id()).await?);
            }
            Err(TransitionError::Busy) => {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + MARKER_TIMEOUT);
                timeout_at(deadline, completed)
                    .await
                    .map_err(|_| ErrorCode::ConcurrentTransactions)?;
            }
        }
    }
}

fn apply(
    txns: &Transactions,
    cell: &TxnCell,
    step: impl FnOnce(Option<&Transaction>) -> Result<Transition, TransitionError>,
) -> Result<ProducerEpoch, TransitionError> {
    let mut inner = cell.lock();
    if inner.is_gone {
        return Err(TransitionError::Refused(ErrorCode::NotCoordinator));
    }
    match step(inner.transaction.as_ref())? {
        Transition::Unchanged => {}
        Transition::To(next) => cell
            .write(txns, &mut inner, Some(next))
            .map_err(TransitionError::Refused)?,
        Transition::AbortFirst(next) => {
            cell.write(txns, &mut inner, Some(next))
                .map_err(TransitionError::Refused)?;
            return Err(TransitionError::Busy);
        }
    }
    inner
        .transaction
        .as_ref()
        .map(Transaction::successor)
        .ok_or(TransitionError::Refused(UNKNOWN))
}
