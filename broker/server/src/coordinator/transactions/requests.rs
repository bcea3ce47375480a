//! The coordinator's requests. Each is cancel safe: a transition that has happened stays, and a decided transaction is
//! completed.

use std::{sync::Arc, time::Duration};

use broker_protocol::{ByteString, ErrorCode};
use tokio::time::{Instant, timeout_at};

use super::{
    Cell, Transactions, duration, markers,
    state::{Blocked, Moment, Partitions, Step, Transaction},
};
use crate::{replica::partition::Producer, seldom::warn_seldom};

/// The time that a request waits for the markers of the transaction before. Then the client repeats it.
const PATIENCE: Duration = Duration::from_secs(1);

const UNKNOWN: ErrorCode = ErrorCode::InvalidProducerIdMapping;

/// Gives a transactional id to a producer, after aborting the open transaction of the one before.
///
/// # Errors
/// The timeout is out of range, another producer has taken the id over, or the coordinator is unavailable.
pub(crate) async fn init(
    txns: &Arc<Transactions>,
    id: &ByteString,
    claimed: Option<Producer>,
    timeout_ms: i32,
) -> Result<Producer, ErrorCode> {
    let limit = txns.node.config.transactions.max_timeout;
    if timeout_ms <= 0 || duration(timeout_ms.into()) > limit {
        warn_seldom!(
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
    producer: Producer,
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
    producer: Producer,
    partitions: &Partitions,
) -> Result<(), ErrorCode> {
    change_known(txns, id, |known, _| known.verify(producer, partitions))
        .await
        .map(drop)
}

/// Commits or aborts, and returns the producer of the next transaction. The markers may follow later.
///
/// # Errors
/// `INVALID_TXN_STATE` if there is nothing to end or the outcome is another; otherwise see [`add`].
pub(crate) async fn end(
    txns: &Arc<Transactions>,
    id: &str,
    producer: Producer,
    commits: bool,
    raises: bool,
) -> Result<Producer, ErrorCode> {
    let is_copy = |name: &ByteString| {
        txns.node
            .topics
            .get(name)
            .is_some_and(|topic| topic.mirror.is_some())
    };
    change_known(txns, id, |known, at| {
        match known.end(producer, commits, raises, at)? {
            // A topic that was demoted takes no marker, and its new source has aborted the records.
            Step::To(next) if commits && next.partitions.keys().any(is_copy) => {
                Err(Blocked::Refused(ErrorCode::InvalidTxnState))
            }
            step @ (Step::To(_) | Step::Unchanged | Step::AbortFirst(_)) => Ok(step),
        }
    })
    .await
}

async fn change_known(
    txns: &Arc<Transactions>,
    id: &str,
    step: impl Fn(&Transaction, Moment) -> Result<Step, Blocked> + Send + Sync,
) -> Result<Producer, ErrorCode> {
    let cell = txns.find(id)?.ok_or(UNKNOWN)?;
    change(txns, &cell, |known, at| {
        step(known.ok_or(Blocked::Refused(UNKNOWN))?, at)
    })
    .await
}

/// Runs a transition, and returns the id's producer once the state is stored.
pub(super) async fn change(
    txns: &Arc<Transactions>,
    cell: &Arc<Cell>,
    step: impl Fn(Option<&Transaction>, Moment) -> Result<Step, Blocked> + Send + Sync,
) -> Result<Producer, ErrorCode> {
    let (mut fresh_id, mut deadline) = (None, None);
    loop {
        txns.topic.settled(&cell.id).await;
        let completed = cell.completed.notified();
        let at = Moment {
            wall_ms: txns.node.clock.now_ms(),
            fresh_id: fresh_id.take(),
        };
        let applied = apply(txns, cell, |known| step(known, at));
        markers::begin(txns, cell);
        match applied {
            Ok(producer) => return cell.settle(txns).await.map(|()| producer),
            Err(Blocked::Refused(code)) => return Err(code),
            Err(Blocked::NeedsId) => {
                fresh_id = Some(Box::pin(txns.node.fresh_producer_id()).await?);
            }
            Err(Blocked::Busy) => {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + PATIENCE);
                timeout_at(deadline, completed)
                    .await
                    .map_err(|_| ErrorCode::ConcurrentTransactions)?;
            }
        }
    }
}

fn apply(
    txns: &Transactions,
    cell: &Cell,
    step: impl FnOnce(Option<&Transaction>) -> Result<Step, Blocked>,
) -> Result<Producer, Blocked> {
    let mut inner = cell.lock();
    if inner.is_gone {
        return Err(Blocked::Refused(ErrorCode::NotCoordinator));
    }
    match step(inner.transaction.as_ref())? {
        Step::Unchanged => {}
        Step::To(next) => cell
            .write(txns, &mut inner, Some(next))
            .map_err(Blocked::Refused)?,
        Step::AbortFirst(next) => {
            cell.write(txns, &mut inner, Some(next))
                .map_err(Blocked::Refused)?;
            return Err(Blocked::Busy);
        }
    }
    inner
        .transaction
        .as_ref()
        .map(Transaction::successor)
        .ok_or(Blocked::Refused(UNKNOWN))
}
