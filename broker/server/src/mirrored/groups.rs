//! Syncs consumer group offsets from a copy's source.

use broker_protocol::{ByteString, ErrorCode, TopicName};

use super::{MirrorError, MirrorTarget};
use crate::coordinator::{CommittedOffset, RequestingMember};

/// A group's position in a mirrored partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupPosition {
    /// The topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: i32,
    /// Offset of the next record to be read.
    pub offset: i64,
    /// The offset's metadata.
    pub metadata: String,
}

impl MirrorTarget {
    /// Advances an empty group to these positions, and at least to the copies' log start. Never moves it
    /// back. Returns false and changes nothing if the group has members.
    ///
    /// # Errors
    /// The group is not served now, or its offsets cannot be written.
    pub async fn advance_group(
        &self,
        group: &str,
        positions: Vec<GroupPosition>,
    ) -> Result<bool, MirrorError> {
        self.move_group(group, positions, &[]).await
    }

    /// Like [`Self::advance_group`], but also moves the group back from a commit that has one of the texts in
    /// `own_metadata`, by which a mirror knows its own commits.
    ///
    /// # Errors
    /// See [`Self::advance_group`].
    pub async fn move_group(
        &self,
        group: &str,
        positions: Vec<GroupPosition>,
        own_metadata: &[String],
    ) -> Result<bool, MirrorError> {
        let groups = &self.mirrors.groups;
        let committed_ms = self.mirrors.clock.now_ms();
        let refused = |code: ErrorCode| MirrorError::Change {
            message: format!("cannot store the offsets of group {group}: {code}"),
            code,
        };
        let begun = positions.into_iter().filter_map(|position| {
            let topics = &self.mirrors.topics;
            let copy = topics.partition(position.topic.as_str(), position.partition);
            let start = copy.ok()?.reader().offsets().log_start;
            let offset = position.offset.max(start);
            Some(GroupPosition { offset, ..position })
        });
        let begun: Vec<GroupPosition> = begun.collect();
        let here = groups.look(group, |group| {
            let offset = |at: &GroupPosition| {
                let commit = group.offsets.get(at.topic.as_str(), at.partition);
                commit.filter(|commit| own_metadata.iter().all(|own| **own != *commit.metadata))
            };
            let offsets = begun.iter().map(|at| offset(at).map_or(-1, |at| at.offset));
            offsets.collect::<Vec<i64>>()
        });
        let here = here.map_err(refused)?.unwrap_or_default();
        let here = here.into_iter().chain(std::iter::repeat(-1));
        let ahead = begun.into_iter().zip(here);
        let ahead = ahead.filter(|(position, here)| position.offset >= *here);
        let ahead = ahead.map(|(position, _)| {
            let committed = CommittedOffset {
                offset: position.offset,
                leader_epoch: -1,
                metadata: position.metadata.into(),
                committed_ms,
            };
            (
                position.topic.to_byte_string(),
                position.partition,
                committed,
            )
        });
        let ahead: Vec<_> = ahead.collect();
        if ahead.is_empty() {
            return Ok(true);
        }
        let outside = RequestingMember {
            member_id: ByteString::new(),
            instance_id: None,
            generation: -1,
        };
        match groups
            .commit(&ByteString::from(group), &outside, ahead)
            .await
        {
            Ok(()) => Ok(true),
            Err(ErrorCode::UnknownMemberId) => Ok(false),
            Err(code) => Err(refused(code)),
        }
    }
}
