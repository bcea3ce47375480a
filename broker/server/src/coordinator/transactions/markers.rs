//! Completes a decided transaction: writes a marker to each of its partitions, then records the completion.
//!
//! The coordinator repeats this until it succeeds or the id has moved. A repeated marker has no effect.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use broker_log::Marker;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        WriteTxnMarkersRequest,
        write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};
use broker_replication::BrokerId;
use futures::{FutureExt as _, future::join_all};
use tokio::time::sleep;

use super::{
    Transactions, TxnCell,
    state::{Partitions, TxnPhase},
};
use crate::{
    cluster::{member::Member, topic_config::CONSUMER_OFFSETS},
    coordinator::state_topic::{COMMIT_TIMEOUT, PendingAck},
    rate_limited::warn_rate_limited,
    replica::partition::Precondition,
};

/// The initial and the maximum backoff between attempts.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(500));

/// A partition, and the outcome of its marker.
type MarkerResult = (ByteString, i32, Result<(), ErrorCode>);

/// Begins to complete the id's transaction, if it is decided and no task has taken it on.
pub(super) fn begin(txns: &Arc<Transactions>, cell: &Arc<TxnCell>) {
    let mut inner = cell.lock();
    let Some(transaction) = inner
        .transaction
        .as_ref()
        .filter(|_| !inner.is_completing && !inner.is_gone)
    else {
        return;
    };
    let TxnPhase::Decided { commits } = transaction.phase else {
        return;
    };
    let marker = Marker {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        commits,
        coordinator_epoch: txns.topic.epoch_of(&cell.id),
        raises_epoch: transaction.raised,
    };
    let left = transaction.partitions.clone();
    inner.is_completing = true;
    drop(inner);
    let mut completing = Box::pin(complete(Arc::clone(txns), Arc::clone(cell), marker, left));
    // A single broker has nothing to wait for, so the records are visible before the producer gets its response.
    if completing.as_mut().now_or_never().is_none() {
        txns.node
            .work
            .spawn(txns.stop.clone().run_until_cancelled_owned(completing));
    }
}

async fn complete(
    txns: Arc<Transactions>,
    cell: Arc<TxnCell>,
    marker: Marker,
    mut left: Partitions,
) {
    let (mut pause, longest) = BACKOFF_RANGE;
    while let Err(code) = attempt(&txns, &cell, &marker, &mut left).await {
        if cell.lock().is_gone {
            break;
        }
        if pause == longest {
            warn_rate_limited!(
                transactional_id = ?cell.id, %code, partitions = ?left,
                "cannot complete a transaction yet, retrying"
            );
        }
        sleep(pause).await;
        pause = longest.min(pause * 2);
    }
    cell.completed.notify_waiters();
}

/// Writes the markers that are `left`, and removes the partitions that have theirs.
async fn attempt(
    txns: &Transactions,
    cell: &TxnCell,
    marker: &Marker,
    left: &mut Partitions,
) -> Result<(), ErrorCode> {
    cell.settle(txns).await?;
    let mut outcome = Ok(());
    for (topic, index, written) in deliver(txns, marker, left).await {
        match written {
            // A newer epoch in the partition shows that an earlier attempt's marker is there.
            Ok(()) | Err(ErrorCode::InvalidProducerEpoch | ErrorCode::PolicyViolation) => {}
            Err(ErrorCode::UnknownTopicOrPartition) if is_deleted(txns, &topic, index).await => {}
            Err(code) => {
                outcome = Err(code);
                continue;
            }
        }
        if let Some(indexes) = left.get_mut(&topic) {
            indexes.remove(&index);
        }
    }
    left.retain(|_, indexes| !indexes.is_empty());
    outcome?;
    let mut inner = cell.lock();
    let complete = inner
        .transaction
        .as_ref()
        .map(|transaction| transaction.complete(txns.node.clock.now_ms()));
    cell.write(txns, &mut inner, complete)?;
    inner.is_completing = false;
    Ok(())
}

/// Returns true if a partition does not exist. A member asks ZooKeeper, because any broker's view may be behind.
async fn is_deleted(txns: &Transactions, topic: &str, index: i32) -> bool {
    let Some(member) = &txns.node.member else {
        return true;
    };
    let Some(session) = member.session() else {
        return false;
    };
    matches!(
        Box::pin(session.has_partition(topic, index)).await,
        Ok(false)
    )
}

/// Sends the marker to the leaders of all partitions at once, and returns an outcome for each partition.
async fn deliver(
    txns: &Transactions,
    marker: &Marker,
    partitions: &Partitions,
) -> Vec<MarkerResult> {
    let (mut here, mut elsewhere) = (Vec::new(), BTreeMap::<BrokerId, Partitions>::new());
    for (name, indexes) in partitions {
        for &index in indexes {
            match txns.node.other_leader(name, index) {
                Some(leader) => {
                    let topics = elsewhere.entry(leader).or_default();
                    topics.entry(name.clone()).or_default().insert(index);
                }
                None => here.push(async move {
                    (
                        name.clone(),
                        index,
                        write_marker(txns, name, index, marker).await,
                    )
                }),
            }
        }
    }
    let sent = elsewhere.into_iter().filter_map(|(leader, partitions)| {
        Some(send(txns.node.member.as_ref()?, leader, marker, partitions))
    });
    let (mut written, sent) = futures::join!(join_all(here), join_all(sent));
    written.extend(sent.into_iter().flatten());
    written
}

async fn send(
    member: &Member,
    leader: BrokerId,
    marker: &Marker,
    partitions: Partitions,
) -> Vec<MarkerResult> {
    let topics = partitions
        .iter()
        .map(|(name, indexes)| WritableTxnMarkerTopic {
            name: name.clone(),
            partition_indexes: indexes.iter().copied().collect(),
        });
    let request = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: marker.producer_id,
            producer_epoch: marker.producer_epoch,
            transaction_result: marker.commits,
            topics: topics.collect(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: if marker.raises_epoch { 2 } else { 1 },
        }],
    };
    let response = member
        .call(leader, request, 2 * COMMIT_TIMEOUT)
        .await
        .unwrap_or_default();
    let mut codes = BTreeMap::new();
    for topic in response.markers.iter().flat_map(|result| &result.topics) {
        codes.extend(
            topic
                .partitions
                .iter()
                .map(|result| ((&topic.name, result.partition_index), result.error_code)),
        );
    }
    let all = partitions
        .iter()
        .flat_map(|(name, indexes)| indexes.iter().map(move |index| (name, *index)));
    let written = all.map(|(name, index)| match codes.get(&(name, index)) {
        Some(0) => (name.clone(), index, Ok(())),
        code => (
            name.clone(),
            index,
            Err(code.map_or(ErrorCode::NetworkException, |code| {
                ErrorCode::from_i16(*code)
            })),
        ),
    });
    written.collect()
}

/// Appends a marker to a partition that this broker leads, and waits like a producer with acks=all. Cancel safe.
///
/// # Errors
/// `POLICY_VIOLATION` for a copy; the marker is outdated; or the errors of an append.
pub(crate) async fn write_marker(
    txns: &Transactions,
    topic: &str,
    index: i32,
    marker: &Marker,
) -> Result<(), ErrorCode> {
    let topic = txns
        .node
        .topics
        .get(topic)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let partition = topic.led(index)?;
    topic.check_own().map_err(|_| ErrorCode::PolicyViolation)?;
    if !partition.has_quorum() {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    partition.settled().await;
    let placed = if topic.name.as_str() == CONSUMER_OFFSETS {
        txns.groups
            .end_transaction(partition, marker, txns.node.now())?
    } else {
        let appended = partition.append_marker(marker, Precondition::default(), txns.node.now());
        appended.map_err(|error| error.error_code())?
    };
    match PendingAck::of(partition, &placed, false) {
        Some(pending_ack) => pending_ack
            .wait(&txns.node.pool, &*txns.node.clock)
            .await
            .map_err(|error| error.error_code()),
        None => Ok(()),
    }
}
