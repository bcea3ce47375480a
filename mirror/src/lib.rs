//! Copies topics of a Kafka cluster to a target, batch by batch, preserving offsets if the target can.
//!
//! ```text
//!          Mirror: one loop, which waits only for events
//!            │ every refresh, and when a fetcher asks
//!            ├─► discovery: topics, leaders, settings of the source ─┐
//!            ├─► follow:    a topic at the target                    ├─ concurrent tasks with deadlines
//!            ├─► positions: partitions of one leader, at both sides ─┘
//!            │ assigns partitions to fetchers, and recalls them
//!            ▼
//!  source ─► fetcher (per leader):    one fetch for all its partitions ─► whole batches ─► Target
//!               ▲                                                                            │
//!               └── the next fetch is in flight meanwhile        position = the target's log end
//! ```
//! - [`Mirror`]: tracks the source's topics, partitions and leaders (`topic`: their state; `positions`: lookups;
//!   `fetcher_manager`: the fetchers). An unresponsive topic or broker does not delay others, and refusals are retried.
//! - `fetcher`: fetches one broker's partitions and passes them on (`deliver`). It reads only batch headers
//!   and never decompresses; the target verifies checksums. Aborted records are removed for a target that
//!   assigns its own offsets ([`Target::KEEPS_OFFSETS`]).
//! - [`Target`]: the destination. It stores data and position together, so a mirror that is killed at any
//!   point resumes without loss or duplicates.
//! - [`Board`]: each partition's progress and errors (`lag`: the lag of stalled partitions). A partition that
//!   would lose or duplicate records stops with a reason; the others continue.
//! - `checksum`: compares the two sides by a checksum where their leader epochs are unrelated.
//! - `recreation`: notices a recreated topic at a source that is asked by name instead of by topic id.
//! - `tombstones`: writes the tombstones again that compaction has removed before they were copied
//!   (`key_comparison` and `copied_keys`: find their keys; `holes`: places them).
//! - `cycles`: prevents copying a topic back to its origin.
//! - `freshness`: tells the target up to which time its copies are complete.
//! - `follow`: begins a topic at the target, where `retention` keeps a standby from shortening a copy's retention.
//! - `orphans`: finds the copies whose source topic was deleted.
//! - `groups`: syncs consumer group offsets.
//! - [`verify`]: compares a copy with its source.
//! - [`Recovery`]: appends to a promoted copy what only its source has.
//! - `refill`: writes a copy from batches that no cluster has any more.
//!
//! Target implementations, configuration files and the command line are in other crates.

mod checksum;
mod config;
mod context;
mod copied_keys;
mod cycles;
mod deliver;
mod discovery;
mod dyn_target;
mod error;
mod fetch_size;
mod fetcher;
mod fetcher_manager;
mod follow;
mod freshness;
mod groups;
mod holes;
mod key_comparison;
mod lag;
mod mailbox;
mod mirror;
mod orphans;
mod partition;
mod positions;
mod rate_limit;
mod read_log;
mod recovery;
mod recreation;
mod refill;
mod retention;
mod settings;
mod status;
mod target;
#[cfg(test)]
mod tests;
mod tombstones;
mod topic;
mod verify;

pub use broker_client::selection::{BadPattern, Selection};
pub use checksum::{batch_at, checksum_at, has_own_epochs};
pub use config::{MirrorConfig, Start};
pub use cycles::refuse_circles;
pub use error::Error;
pub use fetcher::LARGEST_BATCH;
#[doc(hidden)]
pub use follow::unconfirmed_gaps;
pub use groups::{GroupOffsets, OWN_GROUP};
pub use lag::noted_lags;
pub use mirror::Mirror;
#[doc(hidden)]
pub use read_log::read_log;
pub use recovery::{Recovered, Recovery, RecoveryError};
#[doc(hidden)]
pub use refill::{Refill, RefillError};
#[doc(hidden)]
pub use retention::LongerRetention;
pub use settings::is_clusters_own;
#[doc(hidden)]
pub use status::CopyNotes;
pub use status::{Board, PartitionStatus, State};
#[doc(hidden)]
pub use target::CopyBatches;
pub use target::{Followed, SourceEnd, SourceTopic, Standing, Target, TargetError};
pub use verify::{Compared, Difference, PartitionReport, Side, VerifyError, What, verify};
