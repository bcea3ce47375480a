//! A mirror's state for one topic: a slot per partition, and retry times. Nothing here waits.
//!
//! ```text
//!            follow              resolve position                 assign
//!   unknown ───────► idle (begun) ───────────────► placing ─────────────────► followed
//!      ▲                ▲  retry after the backoff    │                          │
//!      │                └─────────────────────────────┴──── stopped, moved ◄─────┤
//!      └──────────────────────── gone at the target ◄────────────────────────────┘
//! ```

use std::time::Duration;

use broker_client::protocol::ids::TopicId;
use tokio::time::Instant;

use crate::dyn_target::TargetPartition;
use tokio_util::sync::CancellationToken;

/// Maximum backoff for failures that need an operator.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct RetrySchedule {
    tries: u32,
    at: Instant,
}

impl RetrySchedule {
    pub(crate) fn now() -> Self {
        Self {
            tries: 0,
            at: Instant::now(),
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.at <= Instant::now()
    }

    /// Records a failure. The backoff doubles from `first` up to `longest`.
    pub(crate) fn later(&mut self, first: Duration, longest: Duration) {
        let wait = first.saturating_mul(1 << self.tries.min(16));
        self.tries += 1;
        self.at = Instant::now() + wait.min(longest);
    }

    /// Schedules a retry: soon for a transient failure, otherwise at a refresh.
    pub(crate) fn after(&mut self, is_retriable: bool, refresh: Duration) {
        if is_retriable {
            self.later(Duration::from_millis(500), refresh);
        } else {
            self.later(refresh, MAX_BACKOFF.max(refresh));
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node_id: i32,
    pub(crate) epoch: Option<i32>,
}

#[derive(Debug)]
pub(crate) enum PartitionPhase {
    /// No work is in progress.
    Idle,
    /// It is being looked up, with this leader.
    Resolving { generation: u64, leader: Leader },
    /// A fetcher has it.
    Followed(Assignment),
}

/// A partition's assignment to a fetcher.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) generation: u64,
    pub(crate) leader: Leader,
    /// The copy's position when it was assigned.
    pub(crate) position: i64,
    pub(crate) recalled: CancellationToken,
}

#[derive(Debug)]
pub(crate) struct PartitionSlot {
    /// The target's handle, once the target has returned one.
    pub(crate) to: Option<TargetPartition>,
    /// True if the mirror created the topic and has not started this partition.
    pub(crate) is_new: bool,
    pub(crate) phase: PartitionPhase,
    pub(crate) again: RetrySchedule,
}

impl PartitionSlot {
    fn new() -> Self {
        Self {
            to: None,
            is_new: false,
            phase: PartitionPhase::Idle,
            again: RetrySchedule::now(),
        }
    }

    /// The broker whose fetcher has it.
    pub(crate) fn node_id(&self) -> Option<i32> {
        let PartitionPhase::Followed(handed) = &self.phase else {
            return None;
        };
        Some(handed.leader.node_id)
    }

    /// Recalls the copy, and returns the broker whose fetcher must be notified.
    pub(crate) fn recall(&self) -> Option<i32> {
        let PartitionPhase::Followed(handed) = &self.phase else {
            return None;
        };
        handed.recalled.cancel();
        Some(handed.leader.node_id)
    }
}

impl PartitionSlot {
    /// Stores the target's handle. Returns true if it changed.
    pub(crate) fn begun(&mut self, to: TargetPartition, is_new: bool) -> bool {
        if self.to.as_ref() == Some(&to) {
            return false;
        }
        self.to = Some(to);
        self.is_new |= is_new;
        self.again = RetrySchedule::now();
        true
    }
}

#[derive(Debug)]
pub(crate) struct TopicState {
    pub(crate) topic_id: TopicId,
    pub(crate) slots: Vec<PartitionSlot>,
    /// True once any required settings are known, and the topic is not marked as a copy from the target (or
    /// the source denies that check).
    pub(crate) is_described: bool,
    /// True once the topic has also passed [`refuse_circles`](crate::refuse_circles).
    pub(crate) cycle_checked: bool,
    /// The settings for the copy.
    pub(crate) settings: Option<Vec<(String, String)>>,
    /// True while a request to the target is in flight.
    pub(crate) is_following: bool,
    /// True if a request to the target is due.
    pub(crate) is_due: bool,
    pub(crate) again: RetrySchedule,
    /// The last logged message about the topic being refused or settings being omitted.
    pub(crate) logged_reason: Option<String>,
    pub(crate) logged_settings: Vec<String>,
    pub(crate) logged_limit: Option<u64>,
    pub(crate) logged_unread: Option<String>,
}

impl TopicState {
    pub(crate) fn new(topic_id: TopicId, partitions: usize) -> Self {
        let mut topic = Self {
            topic_id,
            slots: Vec::new(),
            is_described: false,
            cycle_checked: false,
            settings: None,
            is_following: false,
            is_due: true,
            again: RetrySchedule::now(),
            logged_reason: None,
            logged_settings: Vec::new(),
            logged_limit: None,
            logged_unread: None,
        };
        topic.grow(partitions);
        topic
    }

    /// Grows the topic to `partitions`.
    pub(crate) fn grow(&mut self, partitions: usize) {
        while self.slots.len() < partitions {
            self.slots.push(PartitionSlot::new());
            self.is_due = true;
            self.again = RetrySchedule::now();
        }
    }

    /// Slots by number.
    pub(crate) fn numbered(&mut self) -> impl Iterator<Item = (i32, &mut PartitionSlot)> {
        (0..).zip(&mut self.slots)
    }

    pub(crate) fn slot(&mut self, partition: i32) -> Option<&mut PartitionSlot> {
        self.slots.get_mut(usize::try_from(partition).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_up_to_a_limit() {
        let (first, longest) = (Duration::from_secs(1), Duration::from_secs(5));
        let mut again = RetrySchedule::now();
        for wait in [1, 2, 4, 5, 5] {
            assert!(again.is_due());
            again.later(first, longest);
            tokio::time::advance(Duration::from_secs(wait) - Duration::from_millis(1)).await;
            assert!(!again.is_due(), "{wait}");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    }
}
