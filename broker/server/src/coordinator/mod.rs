//! Consumer groups: membership, assignments and committed offsets. A single broker coordinates all groups; in a
//! cluster, a group moves with the leadership of its partition of `__consumer_offsets` (`groups/moving`).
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
//! - `groups`: finds groups, runs their timers, loads and expires them. The only part that waits.
//! - `state`, `requests`, `member`: one group, without I/O except for the journal, with time as an argument.
//! - `offsets`: committed offsets. `journal`, `records`: persistence in Apache Kafka's format.
//! - `state_topic`: an internal topic and the hold on its partitions; it knows nothing of groups.
//!
//! Lock order: a group, then a change of topics (to create the topic), then a partition's log.

mod config;
#[cfg(any(test, fuzzing))]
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
mod records;
mod relocation;
mod requests;
mod state;
mod state_topic;
#[cfg(test)]
mod tests;

pub use config::Config;

pub(crate) use groups::Coordinator;
pub(crate) use journal::offsets_topic_settings;
pub(crate) use member::{Profile, own};
pub(crate) use records::Committed;
pub(crate) use requests::{Caller, Join, Sync};
pub(crate) use state::{Group, refused_join, refused_sync};
