//! The coordinator's background work: loading, timeouts, expiry, and transactions that no coordinator will end.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use broker_common::quantity::millis;
use broker_log::Marker;
use broker_protocol::ErrorCode;
use futures::{StreamExt as _, stream};
use tracing::{error, info, warn};

use super::{
    Transactions, TxnCell, TxnPhase, TxnSlot, duration, markers, record,
    requests::change,
    state::{Transaction, Transition, TransitionContext},
};
use crate::{
    cluster::{changes, member::Member, topic_config::TRANSACTION_STATE},
    coordinator::state_topic::{self, LoadError, MAX_DECOMPRESSED, read_batches},
    error::change::ChangeError,
    replica::partition::{Partition, Writer},
};

/// The time beyond `transactions.max_timeout` after which an open transaction counts as hanging, as in Kafka.
const GRACE: Duration = Duration::from_secs(300);
/// The number of transactions that the coordinator aborts at once.
const ABORTS: usize = 64;

/// Loads a single broker's ids, and ends the transactions that were decided or that it does not know.
pub(crate) async fn load(txns: &Arc<Transactions>) {
    let this = Arc::clone(txns);
    let Ok(cells) = txns.node.pool.run(move || load_all(&this)).await else {
        return warn!("internal error while loading transactions; they are not served");
    };
    abort_unknown(txns).await;
    cells.iter().for_each(|cell| markers::begin(txns, cell));
    txns.loaded.store(true, Ordering::Release);
}

fn load_all(txns: &Transactions) -> Vec<Arc<TxnCell>> {
    let Some(topic) = txns.topic.existing() else {
        return Vec::new();
    };
    txns.topic.warn_of_settings(&topic);
    let mut cells = Vec::new();
    for (index, slot) in topic.indexed() {
        match slot.map_or_else(
            || Err("the partition is offline".into()),
            |partition| load_partition(txns, partition),
        ) {
            Ok(loaded) => cells.extend(loaded),
            Err(error) => {
                txns.unread.lock().insert(index);
                error!(
                    partition = index,
                    error = &*error as &dyn std::error::Error,
                    "{TRANSACTION_STATE} cannot be read completely: the transactional ids in this partition are not \
                     served; restore the partition and restart the broker, or delete the topic, which aborts all open \
                     transactions"
                );
            }
        }
    }
    cells
}

/// Adds one partition's ids. Blocks on the disk.
fn load_partition(
    txns: &Transactions,
    partition: &Partition,
) -> Result<Vec<Arc<TxnCell>>, LoadError> {
    let mut found = HashMap::new();
    read_batches(partition, |batch| {
        for read in &batch.records(MAX_DECOMPRESSED)? {
            let read = read?;
            match record::decode(read.key, read.value)? {
                (id, Some(transaction)) => found.insert(id, transaction),
                (id, None) => found.remove(&id),
            };
        }
        Ok(())
    })?;
    let now = txns.node.now();
    let cells = found
        .into_iter()
        .map(|(id, transaction): (_, Transaction)| {
            let timeout_ms = i64::from(transaction.timeout_ms);
            let left_ms = transaction
                .started_ms
                .saturating_add(timeout_ms)
                .saturating_sub(now.wall_ms)
                .min(timeout_ms);
            let deadline =
                (transaction.phase == TxnPhase::Ongoing).then(|| now.monotonic + duration(left_ms));
            let inner = TxnSlot {
                transaction: Some(transaction),
                deadline,
                ..TxnSlot::default()
            };
            let room = txns.room_for(&id);
            TxnCell::new(id, inner, room)
        });
    let cells: Vec<Arc<TxnCell>> = cells.collect();
    txns.cells
        .write()
        .extend(cells.iter().map(|cell| (cell.id.clone(), Arc::clone(cell))));
    Ok(cells)
}

/// Aborts the open transactions of a single broker that its coordinator has no record of, as after a power cut.
async fn abort_unknown(txns: &Transactions) {
    if txns.are_damaged() {
        return;
    }
    let open = txns.collect(|_, inner| {
        inner
            .transaction
            .clone()
            .filter(|known| known.phase.is_open())
    });
    let known: HashMap<i64, Transaction> = open
        .into_iter()
        .map(|known| (known.producer.id, known))
        .collect();
    for topic in txns
        .node
        .topics
        .all()
        .iter()
        .filter(|topic| topic.mirror.is_none())
    {
        for partition in topic.online() {
            let (name, index) = (topic.name.as_str(), partition.id().partition);
            for producer in partition.open_transactions().unwrap_or_default() {
                if known
                    .get(&producer.producer_id)
                    .is_some_and(|known| known.includes(name, index))
                {
                    continue;
                }
                let marker = Marker::aborting(&producer);
                let written = markers::write_marker(txns, name, index, &marker).await;
                let outcome = match written {
                    Ok(()) => "it was aborted",
                    Err(_) => "end it with `logferry transactions abort`",
                };
                warn!(
                    partition = %partition.id(), producer.producer_id, offset = producer.transaction_start, ?written,
                    "{TRANSACTION_STATE} has no record of an open transaction; {outcome}"
                );
            }
        }
    }
}

/// Deletes the damaged state topic, forgets all ids and aborts their transactions. Not cancel safe.
///
/// # Errors
/// The topic cannot be deleted, in which case the ids remain.
pub(crate) async fn reset_all(txns: &Arc<Transactions>) -> Result<(), ChangeError> {
    // A transaction that began while `abort_unknown` runs would count as unknown, so only one caller may resume
    // service.
    if !txns.loaded.swap(false, Ordering::AcqRel) {
        let message = "the transactions are being loaded; try again";
        return Err(ChangeError::refusal(
            ErrorCode::CoordinatorLoadInProgress,
            message,
        ));
    }
    let this = Arc::clone(txns);
    let deleted = changes::on_disk(&txns.node, move |node| match this.are_damaged() {
        true => node.topics.delete(TRANSACTION_STATE),
        false => Err(ChangeError::refusal(
            ErrorCode::InvalidRequest,
            "another request has replaced the damaged topic",
        )),
    })
    .await;
    if deleted.is_ok() {
        forget(txns, |_| true);
        txns.unread.lock().clear();
        abort_unknown(txns).await;
    }
    txns.loaded.store(true, Ordering::Release);
    deleted
}

fn forget(txns: &Transactions, is_gone: impl Fn(&str) -> bool) {
    for (_, cell) in txns.cells.write().extract_if(|id, _| is_gone(id)) {
        cell.lock().is_gone = true;
        cell.completed.notify_waiters();
    }
}

/// Loads and forgets ids as the leaderships change, until the future is dropped.
pub(crate) async fn follow_leaderships(txns: &Arc<Transactions>, member: &Member) {
    member.wait_applied(|_| true).await;
    txns.loaded.store(true, Ordering::Release);
    let this = Arc::clone(txns);
    let take_over = move || {
        let topic = &this.topic;
        let (loaded, pause) = topic.take_over(
            |index| forget(&this, |id| topic.partition_for(id) == index),
            |partition| load_partition(&this, partition),
        );
        loaded
            .iter()
            .flatten()
            .for_each(|cell| markers::begin(&this, cell));
        pause
    };
    state_topic::follow_leaderships(member, &txns.node.pool, take_over).await;
}

/// Aborts the transactions whose timeout has passed. Cancel safe.
pub(crate) async fn abort_overdue(txns: &Arc<Transactions>) {
    let now = txns.node.clock.monotonic();
    let overdue = txns.collect(|cell, inner| {
        let seen = inner
            .transaction
            .as_ref()
            .filter(|_| inner.deadline.is_some_and(|deadline| deadline <= now))?;
        Some((Arc::clone(cell), seen.clone()))
    });
    let abort = |(cell, seen): (Arc<TxnCell>, Transaction)| async move {
        let step = |known: Option<&Transaction>, at: TransitionContext| match known {
            Some(known) if *known == seen => known.decide_raising(false, at).map(Transition::To),
            _ => Ok(Transition::Unchanged),
        };
        if txns.check_served(&cell.id).is_ok()
            && change(txns, &cell, step)
                .await
                .is_ok_and(|next| next != seen.producer)
        {
            info!(transactional_id = ?cell.id, seen.timeout_ms, "transaction aborted: it has exceeded its timeout");
        }
    };
    stream::iter(overdue)
        .for_each_concurrent(ABORTS, abort)
        .await;
}

/// Forgets the ids that were idle for `transactions.id_retention`. `steady_ms` comes from the clock that does not jump.
pub(crate) fn expire(txns: &Transactions, steady_ms: i64) {
    let since_ms = steady_ms.saturating_sub(millis(txns.node.config.transactions.id_retention));
    let is_idle = |inner: &TxnSlot| {
        inner
            .transaction
            .as_ref()
            .is_none_or(|known| !known.phase.is_open() && known.updated_ms <= since_ms)
    };
    for cell in txns.collect(|cell, inner| is_idle(inner).then(|| Arc::clone(cell))) {
        let (mut cells, mut inner) = (txns.cells.write(), cell.lock());
        // After a failure, the next round tries again.
        if is_idle(&inner) && cell.write(txns, &mut inner, None).is_ok() {
            inner.is_gone = true;
            cells.remove(&cell.id);
        }
    }
}

/// Warns if a partition has a transaction that is older than any coordinator allows (KIP-664), and returns true then.
pub(crate) fn warn_of_hanging(txns: &Transactions, partition: &Partition) -> bool {
    let oldest = partition.oldest_transaction(txns.node.clock.monotonic());
    let limit = txns.node.config.transactions.max_timeout + GRACE;
    let Some((producer, age)) =
        oldest.filter(|(_, age)| *age > limit && partition.writer() == Writer::Producers)
    else {
        return false;
    };
    warn!(
        partition = %partition.id(), producer.producer_id, start_offset = producer.transaction_start, ?age,
        "a transaction hangs and holds read_committed consumers back; check it with `logferry transactions \
         hanging`, and end it with `logferry transactions abort`"
    );
    true
}
