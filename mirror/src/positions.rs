//! Looks up a topic's partitions at the target and the source before copying starts.
//!
//! ```text
//!  follow ─► the topic at the target, created if missing
//!  resolve_positions ─► each partition of one leader: its position at the target
//!              holds records? ─► check that the logs have not diverged   one OffsetForLeaderEpoch for all
//!              holds none?    ─► find the start offset at the source     one ListOffsets for all
//! ```
//! Lookups run in separate tasks, with limited concurrency and the client's deadline, so an unresponsive
//! topic does not delay others.

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::description::TopicDescription;
use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::topic_settings::MIRROR_GAPS;
use broker_client::{Error, IsolationLevel, OffsetSpec, TopicSetting};
use futures::future::join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::checksum::last_batch_matches;
use crate::config::Start;
use crate::context::MirrorContext;
use crate::dyn_target::TargetPartition;
use crate::error::PartitionError;
use crate::partition::{FETCH_BYTES, MirroredPartition};
use crate::recreation::continues_restored;
use crate::target::Standing;
use crate::tombstones::TombstoneWatch;
use crate::topic::Leader;

/// A partition to be looked up.
#[derive(Debug, Clone)]
pub(crate) struct PositionRequest {
    pub(crate) partition: i32,
    pub(crate) to: TargetPartition,
    /// True if this mirror just created the copy and has not started it. Only then does `start` apply: an
    /// older empty copy may have started at an empty source, and must not skip the records produced since.
    pub(crate) is_new: bool,
    pub(crate) leader: Leader,
    /// Identifies this lookup.
    pub(crate) generation: u64,
}

#[derive(Debug)]
pub(crate) struct ResolvedPosition {
    pub(crate) wanted: PositionRequest,
    pub(crate) outcome: Result<MirroredPartition, PartitionError>,
}

/// Looks up a topic's partitions that share a leader, and returns a result for each.
pub(crate) async fn resolve_positions(
    context: &MirrorContext,
    topic: &TopicName,
    topic_id: TopicId,
    wanted: Vec<PositionRequest>,
) -> Vec<ResolvedPosition> {
    let placed = wanted.into_iter().map(async |wanted| {
        let stands = wanted.to.look().await;
        let outcome = stands
            .map(|standing| copy(context, topic, topic_id, &wanted, standing))
            .map_err(PartitionError::from);
        ResolvedPosition { wanted, outcome }
    });
    let mut placed = join_all(placed).await;
    let all: Vec<i32> = copies(&placed).map(|(_, copy)| copy.partition).collect();
    let empty = copies(&placed).filter(|(_, copy)| copy.written_epoch.is_none());
    let new = empty.filter(|(wanted, _)| wanted.is_new);
    let new: Vec<i32> = new.map(|(wanted, _)| wanted.partition).collect();
    let written =
        copies(&placed).filter_map(|(_, copy)| Some((copy.partition, copy.written_epoch?)));
    let written: Vec<(i32, i32)> = written.collect();
    let (log_starts, log_ends, at_time, epoch_ends) = tokio::join!(
        listed(context, topic, &all, OffsetSpec::Earliest),
        listed(context, topic, &all, OffsetSpec::Latest),
        at_time(context, topic, &new),
        context.client.offsets_for_leader_epochs(topic, &written),
    );
    let epoch_ends = epoch_ends.into_iter();
    let epoch_ends: OffsetResults = epoch_ends
        .map(|(number, end)| {
            (
                number,
                end.map(|end| end.end_offset)
                    .map_err(PartitionError::Source),
            )
        })
        .collect();
    for ResolvedPosition { wanted, outcome } in &mut placed {
        let Ok(copy) = outcome else { continue };
        if let Ok(last) = said(&log_ends, copy) {
            copy.place.note(|status| status.source_end_offset = last);
        }
        let begun = match copy.written_epoch {
            Some(epoch) => {
                let end = said(&epoch_ends, copy);
                // A copy assigns epoch 0 to records that predate leader epochs. The source returns -1 for the
                // end of that epoch, which does not mean that the logs diverged.
                let is_before_epochs = epoch == 0 && matches!(end, Ok(end) if end < 0);
                let end = if is_before_epochs || end.as_ref().is_err_and(is_not_offered) {
                    said(&log_ends, copy)
                } else {
                    end
                };
                let log = (said(&log_starts, copy), said(&log_ends, copy));
                check_resumable(context, copy, epoch, log, end).await
            }
            None => {
                let start = match context.start {
                    Start::Latest if wanted.is_new => said(&log_ends, copy),
                    Start::Time(_) if wanted.is_new => said(&at_time, copy),
                    Start::Earliest | Start::Latest | Start::Time(_) => said(&log_starts, copy),
                };
                if !wanted.is_new {
                    log_lost(copy, &start);
                }
                begin_at(copy, start).await
            }
        };
        if let Err(halt) = begun {
            *outcome = Err(halt);
        }
    }
    placed
}

/// Returns true if the source tells a client nothing about leader epochs, as Kafka before 2.3 may.
fn is_not_offered(halt: &PartitionError) -> bool {
    matches!(
        halt,
        PartitionError::Source(
            Error::UnsupportedApi { .. }
                | Error::Kafka {
                    code: ErrorCode::ClusterAuthorizationFailed,
                    ..
                }
        )
    )
}

/// An offset or an error per partition.
type OffsetResults = BTreeMap<i32, Result<i64, PartitionError>>;

fn copies(
    placed: &[ResolvedPosition],
) -> impl Iterator<Item = (&PositionRequest, &MirroredPartition)> {
    let placed = placed.iter();
    placed.filter_map(|placed| Some((&placed.wanted, placed.outcome.as_ref().ok()?)))
}

fn said(ends: &OffsetResults, copy: &MirroredPartition) -> Result<i64, PartitionError> {
    let unclear = "the source did not return its log start and end offsets";
    let end = ends.get(&copy.partition);
    end.map_or_else(
        || Err(PartitionError::Unclear(unclear.to_owned())),
        Clone::clone,
    )
}

fn copy(
    context: &MirrorContext,
    topic: &TopicName,
    topic_id: TopicId,
    wanted: &PositionRequest,
    standing: Standing,
) -> MirroredPartition {
    let place = context.board.place(topic, wanted.partition);
    place.note(|status| status.log_end_offset = standing.log_end_offset);
    MirroredPartition {
        topic: topic.clone(),
        topic_id,
        partition: wanted.partition,
        to: TargetPartition::clone(&wanted.to),
        position: standing.log_end_offset,
        log_start: standing.log_start_offset,
        written_epoch: standing.leader_epoch,
        skips: false,
        leader_epoch: wanted.leader.epoch,
        fetch_bytes: FETCH_BYTES,
        logged_legacy: false,
        answered_at: Instant::now(),
        is_confirmed: false,
        tombstones: TombstoneWatch::default(),
        leaves: None,
        recalled: CancellationToken::new(),
        generation: wanted.generation,
        place,
    }
}

/// Returns the start offsets of new copies if `start` is a time.
async fn at_time(context: &MirrorContext, topic: &TopicName, new: &[i32]) -> OffsetResults {
    let Start::Time(ms) = context.start else {
        return OffsetResults::new();
    };
    let mut found = listed(context, topic, new, OffsetSpec::Timestamp(ms)).await;
    // If no record is at or after the time, start at the log end.
    let none = found
        .iter()
        .filter(|(_, start)| matches!(start, Ok(offset) if *offset < 0));
    let none: Vec<i32> = none.map(|(number, _)| *number).collect();
    found.extend(listed(context, topic, &none, OffsetSpec::Latest).await);
    found
}

async fn listed(
    context: &MirrorContext,
    topic: &TopicName,
    partitions: &[i32],
    at: OffsetSpec,
) -> OffsetResults {
    if partitions.is_empty() {
        return OffsetResults::new();
    }
    let isolation = IsolationLevel::ReadUncommitted;
    let listed = context
        .client
        .list_offsets(topic, partitions, at, isolation)
        .await;
    match listed {
        Ok(listed) => {
            let offset = |(number, listed): (i32, broker_client::Result<_>)| {
                let found = listed.map(|listed: broker_client::ListedOffset| listed.offset);
                (number, found.map_err(PartitionError::Source))
            };
            listed.into_iter().map(offset).collect()
        }
        Err(error) => {
            let all = partitions.iter();
            all.map(|&number| (number, Err(PartitionError::Source(error.clone()))))
                .collect()
        }
    }
}

/// Warns if the source deleted records that an empty copy should have received.
fn log_lost(copy: &MirroredPartition, start: &Result<i64, PartitionError>) {
    let position = copy.position;
    if let Some(start) = start.as_ref().ok().filter(|start| **start > position) {
        let (topic, partition) = (&copy.topic, copy.partition);
        warn!(%topic, partition, position, start, "records were deleted at the source before they were copied; \
            the copy is empty and starts after them");
    }
}

/// Advances an empty copy to its start offset.
async fn begin_at(
    copy: &mut MirroredPartition,
    start: Result<i64, PartitionError>,
) -> Result<(), PartitionError> {
    let start = start?;
    if start > copy.position {
        copy.to.begin_at(start).await?;
        (copy.position, copy.log_start) = (start, start);
        copy.place.note(|status| status.log_end_offset = start);
    }
    Ok(())
}

/// Checks that the copy can continue from its end. The source must still have that offset, unless the copy accepts
/// gaps. The copy's last leader epoch must also end no earlier at the source; otherwise the source lost copied records
/// and reuses their offsets, unless the last batch's checksum matches.
async fn check_resumable(
    context: &MirrorContext,
    copy: &mut MirroredPartition,
    epoch: i32,
    (start, log_end): (Result<i64, PartitionError>, Result<i64, PartitionError>),
    end: Result<i64, PartitionError>,
) -> Result<(), PartitionError> {
    let (position, start) = (copy.position, start?);
    if position < start {
        return skip(context, copy, start..log_end?).await;
    }
    if end.as_ref().is_ok_and(|end| *end >= position)
        || last_batch_matches(context, copy, log_end.clone()?).await?
        || continues_restored(context, copy, log_end?).await?
    {
        return Ok(());
    }
    // A rebuilt cluster has lost the source's epochs, and a source that begins at the copy's end has no batch to compare.
    if position == start && context.target.has_own_epochs(&copy.topic).await? {
        return Ok(());
    }
    Err(PartitionError::OtherLog {
        epoch,
        end: end?,
        position,
    })
}

/// Skips records that the source deleted before they were copied, if the copy accepts gaps or an application has purged
/// them. The next batch determines the exact offset, because it may begin before the source's log does.
async fn skip(
    context: &MirrorContext,
    copy: &mut MirroredPartition,
    source: Range<i64>,
) -> Result<(), PartitionError> {
    let start = source.start;
    let (topic, partition, position) = (&copy.topic, copy.partition, copy.position);
    if context.target.accepts_gaps(topic).await? {
        warn!(%topic, partition, position, start, "records were deleted at the source before they were copied; \
            the copy accepts gaps and continues after them");
        context
            .board
            .update_notes(topic, |notes| notes.may_have_gaps = true);
    } else if !is_purged(context, topic).await? {
        return Err(PartitionError::Overtaken {
            start,
            position,
            keeps_offsets: context.target.keeps_offsets(),
        });
    }

    // An empty source sends no batch, and the copy would stay behind it. A target before 0.10.0 can only wait for one.
    if source.is_empty() {
        let settings = context
            .target
            .settings_of_copy(topic)
            .await?
            .unwrap_or_default();
        if TopicSetting::value_in(&settings, MIRROR_GAPS).is_some() {
            copy.to.begin_at(start).await?;
        }
    }
    copy.place.note(|status| status.log_end_offset = start);
    (copy.position, copy.skips) = (start, true);
    Ok(())
}

/// Returns true if an application purges the source's topic. A mirror without `sync_configs` may not be allowed to know.
async fn is_purged(context: &MirrorContext, topic: &TopicName) -> Result<bool, PartitionError> {
    match context.client.topic_settings(topic).await {
        Err(error) if error.is_denied() => Ok(false),
        settings => Ok(TopicDescription::new(topic, &settings?).is_purged()),
    }
}
