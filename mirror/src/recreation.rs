//! Notices a recreated topic at a source that is asked by name, by comparing the copy's last record with the source's.
//!
//! While the answers for a partition follow each other closely, its deletion shows as an error. After any longer
//! interval, the topic may have been recreated and refilled past the copy's end. The same comparison vouches for a
//! restored copy.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_client::RecordMatch;
use broker_client::description::TopicDescription;
use broker_client::protocol::messages::FetchResponse;
use broker_client::protocol::record::RecordFingerprint;
use broker_follow::{Lane, Sink as _, Slot};
use futures::StreamExt as _;

use crate::context::MirrorContext;
use crate::error::PartitionError;
use crate::fetcher::{LARGEST_BATCH, RETRY_BACKOFF, halt};
use crate::partition::MirroredPartition;

/// The gap between two responses after which the log must be checked again. Every failure causes such a gap.
const MAX_INTERVAL: Duration = RETRY_BACKOFF;
const CONCURRENT_CHECKS: usize = 8;
/// The batches that are searched for a copy's last record. Transaction markers may follow it.
const LOOK_BACK: usize = 16;

/// Checks each unconfirmed log for which the response has records, and halts its copy if the log was replaced.
pub(crate) async fn check(
    context: &MirrorContext,
    copies: &mut Lane<MirroredPartition>,
    response: &FetchResponse,
) {
    let mut with_records = BTreeSet::new();
    for topic in &response.responses {
        let filled = topic
            .partitions
            .iter()
            .filter(|data| data.records.as_ref().is_some_and(|bytes| !bytes.is_empty()));
        with_records.extend(filled.map(|data| (topic.topic_id, data.partition_index)));
    }
    let mut checks = Vec::new();
    for slot in copies.slots() {
        let copy = &mut slot.sink;
        copy.is_confirmed &= copy.answered_at.elapsed() < MAX_INTERVAL;
        if !copy.is_confirmed && with_records.contains(&copy.key()) {
            checks.push(confirm(context, slot));
        }
    }
    futures::stream::iter(checks)
        .buffer_unordered(CONCURRENT_CHECKS)
        .collect::<()>()
        .await;
}

async fn confirm(context: &MirrorContext, slot: &mut Slot<MirroredPartition>) {
    match require_same_log(context, &slot.sink).await {
        Ok(()) => slot.sink.is_confirmed = true,
        Err(reason) => halt(slot, &reason),
    }
}

async fn require_same_log(
    context: &MirrorContext,
    copy: &MirroredPartition,
) -> Result<(), PartitionError> {
    if !copy.topic_id.is_derived() {
        // Kafka 2.8 and 3.0 have topic ids, although their fetches do not.
        let found = context
            .client
            .topics(Some(std::slice::from_ref(&copy.topic)))
            .await?;
        return match found
            .iter()
            .all(|topic| topic.topic_id == Some(copy.topic_id))
        {
            true => Ok(()),
            false => Err(PartitionError::Unclear(
                "the topic has another id at the source now".to_owned(),
            )),
        };
    }
    let Some(last) = last_record(context, copy).await? else {
        return Ok(());
    };
    let found = context
        .client
        .match_record(&copy.topic, copy.partition, last)
        .await?;
    if found == RecordMatch::Different {
        return Err(PartitionError::Recreated {
            offset: last.offset,
        });
    }
    Ok(())
}

/// Returns true if a copy ends where a restore has left it, and the source, whose log ends at `source_end`, goes on from there.
/// A restore builds new batches, so neither their checksums nor their leader epochs need be the source's.
pub(crate) async fn continues_restored(
    context: &MirrorContext,
    copy: &MirroredPartition,
    source_end: i64,
) -> Result<bool, PartitionError> {
    let settings = context.target.settings_of_copy(&copy.topic).await?;
    let settings = settings.unwrap_or_default();
    let restored_end = TopicDescription::new(&copy.topic, &settings).restored_end(copy.partition);
    if restored_end != copy.position || source_end < copy.position {
        return Ok(false);
    }

    let Some(last) = last_record(context, copy).await? else {
        return Ok(true);
    };
    let found = context
        .client
        .match_record(&copy.topic, copy.partition, last);
    Ok(found.await? != RecordMatch::Different)
}

async fn last_record(
    context: &MirrorContext,
    copy: &MirroredPartition,
) -> Result<Option<RecordFingerprint>, PartitionError> {
    let mut end = copy.position;
    for _ in 0..LOOK_BACK {
        if copy.skips || copy.written_epoch.is_none() || end <= copy.log_start {
            break;
        }
        let Some(batch) = context
            .target
            .batch_at(&copy.topic, copy.partition, end - 1)
            .await?
        else {
            break;
        };
        if let Ok(Some(last)) = RecordFingerprint::of_last_in(&batch, 0..end, LARGEST_BATCH) {
            return Ok(Some(last));
        }
        end = batch.header().base_offset;
    }
    Ok(None)
}
