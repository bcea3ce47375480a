//! Looks up a topic's partitions at the target and the source before copying starts.
//!
//! ```text
//!  follow ─► the topic at the target, created if missing
//!  place  ─► each partition of one leader: its position at the target
//!              holds records? ─► check that the logs have not diverged   one OffsetForLeaderEpoch for all
//!              holds none?    ─► find the start offset at the source     one ListOffsets for all
//! ```
//! Lookups run in separate tasks, with limited concurrency and the client's deadline, so an unresponsive
//! topic does not delay others.

use std::collections::BTreeMap;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::{Error, IsolationLevel, OffsetSpec};
use futures::future::join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::config::Start;
use crate::copy::{Copy, FETCH_BYTES};
use crate::erased::Partition;
use crate::error::Halt;
use crate::follower::Common;
use crate::target::Standing;
use crate::topic::Leader;
use crate::vouch::is_vouched_for;

/// A partition to be looked up.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) partition: i32,
    pub(crate) to: Partition,
    /// True if this mirror just created the copy and has not started it. Only then does `start` apply: an
    /// older empty copy may have started at an empty source, and must not skip the records produced since.
    pub(crate) is_new: bool,
    /// The partition's leader.
    pub(crate) leader: Leader,
    /// Identifies this lookup.
    pub(crate) ticket: u64,
}

/// The result of a lookup.
#[derive(Debug)]
pub(crate) struct Placed {
    pub(crate) wanted: Wanted,
    pub(crate) outcome: Result<Copy, Halt>,
}

/// Looks up a topic's partitions that share a leader, and returns a result for each.
pub(crate) async fn place(
    common: &Common,
    topic: &TopicName,
    topic_id: TopicId,
    wanted: Vec<Wanted>,
) -> Vec<Placed> {
    let placed = wanted.into_iter().map(async |wanted| {
        let stands = wanted.to.look().await;
        let outcome = stands
            .map(|standing| copy(common, topic, topic_id, &wanted, standing))
            .map_err(Halt::from);
        Placed { wanted, outcome }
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
        listed(common, topic, &all, OffsetSpec::Earliest),
        listed(common, topic, &all, OffsetSpec::Latest),
        at_time(common, topic, &new),
        common.client.offsets_for_leader_epochs(topic, &written),
    );
    let epoch_ends = epoch_ends.into_iter();
    let epoch_ends: Offsets = epoch_ends
        .map(|(number, end)| (number, end.map(|end| end.end_offset).map_err(Halt::Source)))
        .collect();
    for Placed { wanted, outcome } in &mut placed {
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
                go_on(common, copy, epoch, log, end).await
            }
            None => {
                let start = match common.start {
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
fn is_not_offered(halt: &Halt) -> bool {
    matches!(
        halt,
        Halt::Source(
            Error::UnsupportedApi { .. }
                | Error::Kafka {
                    code: ErrorCode::ClusterAuthorizationFailed,
                    ..
                }
        )
    )
}

/// An offset or an error per partition.
type Offsets = BTreeMap<i32, Result<i64, Halt>>;

fn copies(placed: &[Placed]) -> impl Iterator<Item = (&Wanted, &Copy)> {
    let placed = placed.iter();
    placed.filter_map(|placed| Some((&placed.wanted, placed.outcome.as_ref().ok()?)))
}

fn said(ends: &Offsets, copy: &Copy) -> Result<i64, Halt> {
    let unclear = "the source did not return its log start and end offsets";
    let end = ends.get(&copy.partition);
    end.map_or_else(|| Err(Halt::Unclear(unclear.to_owned())), Clone::clone)
}

fn copy(
    common: &Common,
    topic: &TopicName,
    topic_id: TopicId,
    wanted: &Wanted,
    standing: Standing,
) -> Copy {
    let place = common.board.place(topic, wanted.partition);
    place.note(|status| status.log_end_offset = standing.log_end_offset);
    Copy {
        topic: topic.clone(),
        topic_id,
        partition: wanted.partition,
        to: Partition::clone(&wanted.to),
        position: standing.log_end_offset,
        log_start: standing.log_start_offset,
        written_epoch: standing.leader_epoch,
        skips: false,
        leader_epoch: wanted.leader.epoch,
        fetch_bytes: FETCH_BYTES,
        logged_legacy: false,
        answered_at: Instant::now(),
        is_confirmed: false,
        leaves: None,
        recalled: CancellationToken::new(),
        ticket: wanted.ticket,
        place,
    }
}

/// Returns the start offsets of new copies if `start` is a time.
async fn at_time(common: &Common, topic: &TopicName, new: &[i32]) -> Offsets {
    let Start::Time(ms) = common.start else {
        return Offsets::new();
    };
    let mut found = listed(common, topic, new, OffsetSpec::Timestamp(ms)).await;
    // If no record is at or after the time, start at the log end.
    let none = found
        .iter()
        .filter(|(_, start)| matches!(start, Ok(offset) if *offset < 0));
    let none: Vec<i32> = none.map(|(number, _)| *number).collect();
    found.extend(listed(common, topic, &none, OffsetSpec::Latest).await);
    found
}

async fn listed(common: &Common, topic: &TopicName, partitions: &[i32], at: OffsetSpec) -> Offsets {
    if partitions.is_empty() {
        return Offsets::new();
    }
    let isolation = IsolationLevel::ReadUncommitted;
    let listed = common
        .client
        .list_offsets(topic, partitions, at, isolation)
        .await;
    match listed {
        Ok(listed) => {
            let offset = |(number, listed): (i32, broker_client::Result<_>)| {
                let found = listed.map(|listed: broker_client::ListedOffset| listed.offset);
                (number, found.map_err(Halt::Source))
            };
            listed.into_iter().map(offset).collect()
        }
        Err(error) => {
            let all = partitions.iter();
            all.map(|&number| (number, Err(Halt::Source(error.clone()))))
                .collect()
        }
    }
}

/// Warns if the source deleted records that an empty copy should have received.
fn log_lost(copy: &Copy, start: &Result<i64, Halt>) {
    let position = copy.position;
    if let Some(start) = start.as_ref().ok().filter(|start| **start > position) {
        let (topic, partition) = (&copy.topic, copy.partition);
        warn!(%topic, partition, position, start, "records were deleted at the source before they were copied; \
            the copy is empty and starts after them");
    }
}

/// Advances an empty copy to its start offset.
async fn begin_at(copy: &mut Copy, start: Result<i64, Halt>) -> Result<(), Halt> {
    let start = start?;
    if start > copy.position {
        copy.to.begin_at(start).await?;
        (copy.position, copy.log_start) = (start, start);
        copy.place.note(|status| status.log_end_offset = start);
    }
    Ok(())
}

/// Checks that the copy can continue from its end. The source must still have that offset, unless the copy
/// accepts gaps. The copy's last leader epoch must also end no earlier at the source; otherwise the source
/// lost copied records and reuses their offsets, unless a checksum vouches for them.
async fn go_on(
    common: &Common,
    copy: &mut Copy,
    epoch: i32,
    (start, log_end): (Result<i64, Halt>, Result<i64, Halt>),
    end: Result<i64, Halt>,
) -> Result<(), Halt> {
    let (position, start) = (copy.position, start?);
    if position < start {
        return skip(common, copy, start).await;
    }
    if end.as_ref().is_ok_and(|end| *end >= position)
        || is_vouched_for(common, copy, log_end?).await?
    {
        return Ok(());
    }
    Err(Halt::OtherLog {
        epoch,
        end: end?,
        position,
    })
}

/// Skips records that the source deleted before they were copied, if the copy accepts gaps. The next batch
/// determines the exact offset, because it may begin before `start`.
async fn skip(common: &Common, copy: &mut Copy, start: i64) -> Result<(), Halt> {
    let (topic, partition, position) = (&copy.topic, copy.partition, copy.position);
    if !common.target.accepts_gaps(topic).await? {
        return Err(Halt::Overtaken {
            start,
            position,
            keeps_offsets: common.target.keeps_offsets(),
        });
    }
    warn!(%topic, partition, position, start, "records were deleted at the source before they were copied; \
            the copy accepts gaps and continues after them");
    copy.place.note(|status| status.log_end_offset = start);
    (copy.position, copy.skips) = (start, true);
    Ok(())
}
