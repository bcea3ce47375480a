//! Syncs consumer group offsets from the source to the copy, so that consumers can fail over.
//!
//! Offsets move only for groups without members at the target, and only within the copied range. They follow a rewind
//! at the source, but never take back a commit that was made at the target. A consumer that moves may reread records but
//! misses none. Offsets of other topics are not synced.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::CommittedOffset;
use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_common::causes::in_full;
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::context::MirrorContext;
use crate::status::{PartitionStatus, State};
use crate::target::TargetError;
use broker_client::selection::fits;

/// A group's offsets, by topic and partition.
pub type GroupOffsets = BTreeMap<(TopicName, i32), CommittedOffset>;

/// The status of the copies, by topic and partition.
type CopyStatuses = BTreeMap<(TopicName, i32), PartitionStatus>;

/// Interval at which unchanged offsets are committed again, because targets expire old ones.
const RENEWED: Duration = Duration::from_secs(300);
const MAX_CONCURRENT_GROUPS: usize = 16;
/// The group that stores the positions of copies in Kafka clusters. It is never synced.
pub const OWN_GROUP: &str = broker_client::protocol::topic_settings::MIRROR_GROUP;

/// The metadata by which any later mirror knows a synced commit. Kafka Streams decodes metadata as base64, so it is valid as
/// that.
const SYNCED_MARK: &str = "logferry";

/// Syncs the groups that match a pattern, until dropped.
pub(crate) async fn run_sync(context: &MirrorContext, wanted: &[String], interval: Duration) {
    let mut groups = GroupSync {
        context,
        wanted,
        settled: BTreeMap::new(),
        are_rights_checked: false,
    };
    let mut logged_reason = None;
    while !wanted.is_empty() {
        tokio::time::sleep(interval).await;
        let reason = groups.round().await.err();
        if reason.is_none() {
            context.board.note_groups_synced();
        }
        match (&logged_reason, &reason) {
            (None, Some(reason)) => warn!(reason, "cannot sync groups, retrying"),
            (Some(_), None) => info!("groups are in sync again"),
            _ => {}
        }
        logged_reason = reason;
    }
}

struct GroupSync<'a> {
    context: &'a MirrorContext,
    wanted: &'a [String],
    /// The offsets that the target last accepted for each group, and when.
    settled: BTreeMap<String, (GroupOffsets, Instant)>,
    are_rights_checked: bool,
}

impl GroupSync<'_> {
    /// Syncs all groups once, and returns the last error.
    async fn round(&mut self) -> Result<(), String> {
        // A copy that is recreated during this round lacks the round's offsets.
        let now = Instant::now();
        // Read before the groups' offsets, which is safe because copies only grow.
        let copies = self.context.board.all();
        let listed = self.context.client.groups().await;
        let (groups, missing) = listed.map_err(|error| in_full(&error))?;
        let is_wanted = |group: &String| {
            group != OWN_GROUP && self.wanted.iter().any(|pattern| fits(pattern, group))
        };
        let groups: Vec<String> = groups.into_iter().filter(is_wanted).collect();
        let mut outcome = missing.first().map_or(Ok(()), |error| {
            Err(format!("cannot list all groups: {}", in_full(error)))
        });
        // An unresponsive coordinator delays only its own groups.
        let moved = groups.iter().map(|group| self.one(group, &copies));
        let mut moved = futures::stream::iter(moved.collect::<Vec<_>>())
            .buffer_unordered(MAX_CONCURRENT_GROUPS);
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
        if outcome.is_ok() && !self.are_rights_checked {
            let check = self
                .context
                .client
                .warn_of_hidden(Listing::Groups, self.wanted);
            self.are_rights_checked = Box::pin(check).await.is_ok();
        }
        outcome
    }

    /// Syncs one group, and returns it with the offsets that the target accepted.
    async fn one<'g>(
        &self,
        group: &'g str,
        copies: &CopyStatuses,
    ) -> (&'g str, Result<Option<GroupOffsets>, String>) {
        (group, self.advance(group, copies).await)
    }

    async fn advance(
        &self,
        group: &str,
        copies: &CopyStatuses,
    ) -> Result<Option<GroupOffsets>, String> {
        let offsets = self.context.client.group_offsets(group).await;
        let offsets = offsets.map_err(|error| in_full(&error))?;
        let copied = offsets.into_iter().filter_map(|(id, committed)| {
            let copy = copies.get(&id)?;
            let offset = committed.offset.min(copy.log_end_offset);
            // A copy may have higher leader epochs, which a consumer would mistake for truncation.
            let leader_epoch = None;
            let metadata = match committed.metadata.is_empty() {
                true => SYNCED_MARK.to_owned(),
                false => committed.metadata,
            };
            (copy.state == State::Following).then_some((
                id,
                CommittedOffset {
                    offset,
                    leader_epoch,
                    metadata,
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

        let own = own_metadata(settled.map(|(before, _)| before), &copied);
        let advanced = self.context.target.move_group(group, &copied, &own).await;
        let advanced = advanced.map_err(|error: TargetError| error.to_string())?;
        Ok(advanced.then_some(copied))
    }
}

/// Returns the metadata of the commits at the target that are the mirror's own.
///
/// A consumer's metadata leaves no room for the mark. Such a commit is known only to the mirror that has made it, and counts
/// only if the source has gone back from it, because a consumer at the target may write the same text.
fn own_metadata(before: Option<&GroupOffsets>, now: &GroupOffsets) -> Vec<String> {
    let rewound = before
        .into_iter()
        .flatten()
        .filter(|(id, earlier)| now.get(id).is_some_and(|now| now.offset < earlier.offset));
    let texts = rewound.map(|(_, earlier)| earlier.metadata.clone());
    texts.chain([SYNCED_MARK.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_of_a_consumer_marks_a_synced_commit_only_after_a_rewind() {
        let at = |offset, metadata: &str| {
            let commit = CommittedOffset {
                offset,
                leader_epoch: None,
                metadata: metadata.to_owned(),
            };
            GroupOffsets::from([(("views".parse().unwrap(), 0), commit)])
        };
        let before = at(100, "AgAA");
        assert_eq!(own_metadata(Some(&before), &at(120, "AgAB")), [SYNCED_MARK]);
        assert_eq!(
            own_metadata(Some(&before), &at(10, SYNCED_MARK)),
            ["AgAA", SYNCED_MARK]
        );
    }
}
