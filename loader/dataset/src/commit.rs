//! The commit protocol of layout `runs`: data and offsets become visible by one rename.
//!
//! ```text
//! latest ─► staging (lease, plan.json) ─► latest again ─► tasks/…/done ─► assemble out-N ─► publish run=N
//!    ▲                                                                                        │
//!    └──────────────── the next run starts from this manifest ◄───────────────────────────────┘
//! ```
//! - [`latest`]: finds the newest run and validates its manifest;
//! - [`staging`]: a run's private directory, takeover of dead runs, and cleanup;
//! - `lease`: liveness of drivers;
//! - [`compose`]: the manifest of the finished tasks;
//! - [`run_log`]: every rename, with rebasing, fencing and lost responses, and the switch to a rewrite's files;
//! - [`prune`]: deletes old data, but never a manifest; [`rewind_cleanup`]: the same for a rewind; `run_removal`: their
//!   shared steps;
//! - [`packs`]: the manifests of a table's old runs; [`packer`] writes them;
//! - [`markers`], `flags`: advisory files for schedulers and `status`;
//! - [`dataset`]: creates a dataset; [`admission`]: refuses the users and the mounts that would harm it.
//!
//! This module implements docs/internals/commit-protocol.md. It must never overwrite, create missing parents inside
//! staging, open a file inside `out-N`, or assume the outcome of a call whose response was lost.

#![expect(
    clippy::missing_errors_doc,
    reason = "internal to logferry; any call to the store can fail"
)]

pub mod admission;
pub mod compose;
pub mod dataset;
pub mod flags;
pub mod latest;
mod lease;
pub mod markers;
pub mod packer;
pub mod packs;
pub mod prune;
pub mod rewind_cleanup;
pub mod run_log;
pub mod run_removal;
pub mod staging;
#[cfg(test)]
mod tests;

use crate::manifest::Manifest;
use crate::{DatasetLocation, Error};

/// Completes the rewind or the rewrite that `newest` commits. Every command calls this before it publishes or deletes anything.
pub async fn finish(location: &DatasetLocation, newest: &Manifest) -> Result<(), Error> {
    rewind_cleanup::finish(location, newest).await?;
    Box::pin(run_log::rewrite_switch::finish(location, newest)).await
}
