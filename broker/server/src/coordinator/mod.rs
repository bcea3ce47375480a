//! The coordinators of consumer groups and of `transactions`. A single broker coordinates everything; in a cluster, a
//! group or a transactional id moves with the leadership of its partition of the state topic.
//!
//! ```text
//!  JoinGroup, SyncGroup, Heartbeat, LeaveGroup        OffsetCommit, OffsetFetch, …
//!        │                                                   │
//!        ▼                                                   ▼
//!    groups ─────► per-group lock ────► state machine (state, requests)    offsets
//!     │  ▲                                   │                               │
//!     │  └── one timer per non-empty group   └─► journal: __consumer_offsets ◄┘
//!     └── at the start: reads the journal; until then COORDINATOR_LOAD_IN_PROGRESS
//! ```
//! - `groups`: finds groups, runs their timers, loads and expires them. The only part of a group that waits.
//! - `state`, `requests`, `member`: one group, without I/O except for the journal, with time as an argument.
//! - `consumers`: the same for a group whose coordinator assigns (KIP-848).
//! - `offsets`, `pending`: committed offsets, and the offsets of open transactions.
//! - `journal`, `records`, `flexible`, `restore`: persistence in Apache Kafka's format.
//! - `transactions`: the transaction coordinator, on its own state topic.
//! - `state_topic`: an internal topic and the hold on its partitions; it knows nothing of groups.
//!
//! Lock order: a group or a transactional id, then a change of topics (to create the topic), then a partition's log.

mod consumers;
mod flexible;
#[cfg(any(test, feature = "fuzzing"))]
#[expect(
    clippy::expect_used,
    clippy::panic,
    reason = "a violated invariant must panic"
)]
pub(crate) mod fuzzing;
mod groups;
mod journal;
mod member;
mod offsets;
mod pending;
mod records;
mod relocation;
mod requests;
mod restore;
mod state;
mod state_topic;
#[cfg(test)]
mod tests;
pub(crate) mod transactions;

pub(crate) use consumers::{ASSIGNORS, Heartbeat, HeartbeatError, PatternMatch, Requester};
pub(crate) use groups::GroupCoordinator;
pub(crate) use member::{MemberProfile, own};
pub(crate) use records::CommittedOffset;
pub(crate) use requests::{JoinParams, RequestingMember, SyncParams};
pub(crate) use state::{Group, refused_join, refused_sync};
pub(crate) use state_topic::state_topic_settings;
