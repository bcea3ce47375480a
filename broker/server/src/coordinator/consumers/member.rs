//! One member, and its way from the partitions that it has to its target.
//!
//! ```text
//!  Stable ── new target takes some ─► Revoking ── member confirms ─┬─► Stable
//!     └───── new target only adds ─────────────────────────────────┴─► Waiting ── others confirm ─► Stable
//! ```

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use broker_protocol::ByteString;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{TopicIdPartition, release};

/// The epoch of a static member that has left and keeps its partitions for its successor.
pub(super) const AWAY: i32 = -2;

/// The member's statements about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberDetails {
    pub(super) instance_id: Option<ByteString>,
    pub(super) rack: Option<ByteString>,
    pub(super) client_id: ByteString,
    pub(super) client_host: ByteString,
    pub(super) topics: BTreeSet<ByteString>,
    /// A regular expression for further topics.
    pub(super) pattern: Option<ByteString>,
    /// The time that the member may take to give partitions up.
    pub(super) rebalance_timeout: Duration,
    pub(super) assignor: Option<ByteString>,
    /// `None` unless the member speaks the classic protocol.
    pub(super) classic: Option<ClassicDetails>,
}

/// The additional statements of a member with the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClassicDetails {
    pub(super) session_timeout: Duration,
    /// The names of its assignors.
    pub(super) protocols: Vec<ByteString>,
}

/// A member's progress, with Kafka's codes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    #[default]
    Stable = 0,
    /// The member must confirm that it has given partitions up.
    Revoking = 1,
    /// Other members still own a part of its target.
    Waiting = 2,
}

/// A member's present assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CurrentAssignment {
    pub(super) epoch: i32,
    /// The epoch that the member still has if the last response was lost.
    pub(super) previous_epoch: i32,
    pub(super) progress: MemberState,
    /// Its partitions, each with the member epoch in which it got it.
    pub(super) assigned: BTreeMap<TopicIdPartition, i32>,
    /// The same for the partitions that it must give up.
    pub(super) revoking: BTreeMap<TopicIdPartition, i32>,
}

/// A member of a group.
#[derive(Debug)]
pub(super) struct Consumer {
    pub(super) details: MemberDetails,
    pub(super) current: CurrentAssignment,
    pub(super) target: BTreeSet<TopicIdPartition>,
    /// The identity under which its pattern sees topics; `None` until this coordinator has heard from it.
    pub(super) viewer: Option<u64>,
    /// The end of its session.
    pub(super) expires: Instant,
    /// The time by which it must give partitions up or, with the classic protocol, join again.
    pub(super) due: Option<Instant>,
    /// Its share of `groups.max_members_bytes`; `None` if it was loaded from the log.
    pub(super) held: Option<Arc<OwnedSemaphorePermit>>,
}

impl Consumer {
    pub(super) fn new(details: MemberDetails, expires: Instant) -> Self {
        Self {
            details,
            current: CurrentAssignment::default(),
            target: BTreeSet::new(),
            viewer: None,
            expires,
            due: None,
            held: None,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.due.map_or(self.expires, |due| due.min(self.expires))
    }

    pub(super) fn has_reached(&self, target_epoch: i32) -> bool {
        self.current.epoch == target_epoch && self.current.progress == MemberState::Stable
    }

    /// Iterates over the partitions that no other member may get.
    pub(super) fn owned(&self) -> impl Iterator<Item = &TopicIdPartition> {
        self.current
            .assigned
            .keys()
            .chain(self.current.revoking.keys())
    }

    /// Returns the member as the successor of its instance finds it: with the same partitions, none of them in use.
    pub(super) fn inherited(mut self) -> Self {
        let assigned = self
            .current
            .assigned
            .keys()
            .map(|partition| (*partition, 0));
        self.current = CurrentAssignment {
            assigned: assigned.collect(),
            ..CurrentAssignment::default()
        };
        self.due = None;
        self
    }

    /// Takes the next step. Without a report of the `owned` partitions, the member may be reading all that it was
    /// given.
    pub(super) fn step(
        &mut self,
        target_epoch: i32,
        owned: Option<&BTreeSet<TopicIdPartition>>,
        owners: &mut HashMap<TopicIdPartition, usize>,
        now: Instant,
    ) {
        let current = &mut self.current;
        let reads_any = |partitions: &BTreeMap<TopicIdPartition, i32>| {
            partitions
                .keys()
                .any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
        };
        if reads_any(&current.revoking) {
            return;
        }
        release(owners, current.revoking.keys());
        current.revoking = current
            .assigned
            .extract_if(.., |partition, _| !self.target.contains(partition))
            .collect();
        if reads_any(&current.revoking) {
            current.progress = MemberState::Revoking;
            self.due = Some(now + self.details.rebalance_timeout);
            return;
        }
        release(owners, std::mem::take(&mut current.revoking).keys());
        for partition in &self.target {
            if !owners.contains_key(partition) {
                owners.insert(*partition, 1);
                current.assigned.insert(*partition, target_epoch);
            }
        }
        if current.epoch != target_epoch {
            current.previous_epoch = std::mem::replace(&mut current.epoch, target_epoch);
        }
        let is_whole = current.assigned.len() == self.target.len();
        current.progress = if is_whole {
            MemberState::Stable
        } else {
            MemberState::Waiting
        };
        self.due = None;
    }
}
