//! Consumer groups kept in step: how far they are at the source is how far they are at the copy, for consumers that move there.
//!
//! Only forwards, only groups that have no members at the target, and only to where a copy holds records. So who moves reads some
//! records again, and misses none. What else a group commits, it commits at the source only.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::CommittedOffset;
use broker_client::protocol::causes::in_full;
use broker_client::protocol::ids::TopicName;
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::board::{PartitionStatus, State};
use crate::follower::Common;
use crate::selection::fits;
use crate::target::{Target, TargetError};

/// How far a group is, by topic and partition.
pub type GroupOffsets = BTreeMap<(TopicName, i32), CommittedOffset>;

/// How far the copies are, by topic and partition.
type Copies = BTreeMap<(TopicName, i32), PartitionStatus>;

/// What has not changed is stored again after this time: targets forget old offsets.
const RENEWED: Duration = Duration::from_secs(300);
/// Groups that are moved at a time.
const AT_A_TIME: usize = 16;
/// The group whose offsets say how far copies in Kafka clusters are. It is never kept in step.
pub const OWN_GROUP: &str = "logferry-mirror";

/// Keeps the groups whose ids fit one of the patterns in step, until it is dropped.
pub(crate) async fn keep_in_step<T: Target>(
    common: &Common<T>,
    wanted: &[String],
    interval: Duration,
) {
    let mut groups = Groups {
        common,
        wanted,
        settled: BTreeMap::new(),
    };
    let mut told = None;
    while !wanted.is_empty() {
        tokio::time::sleep(interval).await;
        let reason = groups.round().await.err();
        if reason.is_none() {
            common.board.note_groups_synced();
        }
        match (&told, &reason) {
            (None, Some(reason)) => warn!(reason, "cannot sync groups, retrying"),
            (Some(_), None) => info!("groups are in sync again"),
            _ => {}
        }
        told = reason;
    }
}

struct Groups<'a, T: Target> {
    common: &'a Common<T>,
    wanted: &'a [String],
    /// What the target has taken of each, and when.
    settled: BTreeMap<String, (GroupOffsets, Instant)>,
}

impl<T: Target> Groups<'_, T> {
    /// Looks at all groups once. The last reason why one is not in step.
    async fn round(&mut self) -> Result<(), String> {
        // A copy that is made anew while this lasts has none of it.
        let now = Instant::now();
        // Before what the groups have committed: copies only grow.
        let copies = self.common.board.all();
        let listed = self.common.client.groups().await;
        let (groups, missing) = listed.map_err(|error| in_full(&error))?;
        let is_wanted = |group: &String| {
            group != OWN_GROUP && self.wanted.iter().any(|pattern| fits(pattern, group))
        };
        let groups: Vec<String> = groups.into_iter().filter(is_wanted).collect();
        let mut outcome = missing.first().map_or(Ok(()), |error| {
            Err(format!("cannot list all groups: {}", in_full(error)))
        });
        // A coordinator that does not answer holds up its own groups only.
        let moved = groups.iter().map(|group| self.one(group, &copies));
        let mut moved =
            futures::stream::iter(moved.collect::<Vec<_>>()).buffer_unordered(AT_A_TIME);
        let mut settled = Vec::new();
        while let Some((group, moved)) = moved.next().await {
            match moved {
                Ok(offsets) => settled.extend(offsets.map(|offsets| (group.to_owned(), offsets))),
                Err(reason) => outcome = Err(format!("{group}: {reason}")),
            }
        }
        drop(moved);
        self.settled.retain(|group, _| groups.contains(group));
        let settled = settled.into_iter();
        self.settled
            .extend(settled.map(|(group, offsets)| (group, (offsets, now))));
        outcome
    }

    /// A group, and what the target has taken of it now.
    async fn one<'g>(
        &self,
        group: &'g str,
        copies: &Copies,
    ) -> (&'g str, Result<Option<GroupOffsets>, String>) {
        (group, self.advance(group, copies).await)
    }

    async fn advance(&self, group: &str, copies: &Copies) -> Result<Option<GroupOffsets>, String> {
        let offsets = self.common.client.group_offsets(group).await;
        let offsets = offsets.map_err(|error| in_full(&error))?;
        let copied = offsets.into_iter().filter_map(|(id, committed)| {
            let copy = copies.get(&id)?;
            let offset = committed.offset.min(copy.log_end_offset);
            // Leader epochs may be higher in a copy, and a consumer would take its position for truncated.
            let leader_epoch = None;
            (copy.state == State::Following).then_some((
                id,
                CommittedOffset {
                    offset,
                    leader_epoch,
                    ..committed
                },
            ))
        });
        let copied: GroupOffsets = copied.collect();
        let settled = self.settled.get(group);
        let is_of_now = |at: Instant| {
            let mut copies = copied.keys().filter_map(|id| copies.get(id));
            copies.all(|copy| copy.begun_at < at)
        };
        let is_settled = |(before, at): &(GroupOffsets, Instant)| {
            *before == copied && at.elapsed() < RENEWED && is_of_now(*at)
        };
        if copied.is_empty() || settled.is_some_and(is_settled) {
            return Ok(None);
        }
        let advanced = self.common.target.advance_group(group, &copied).await;
        let advanced = advanced.map_err(|error: TargetError| error.to_string())?;
        Ok(advanced.then_some(copied))
    }
}
