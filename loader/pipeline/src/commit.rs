//! The commit protocol of layout `runs`: data and offsets become visible by one rename.
//!
//! ```text
//! newest ─► staging (lease, plan.json) ─► newest again ─► tasks/…/done ─► assemble out-N ─► publish run=N
//!    ▲                                                                                        │
//!    └──────────────── the next run starts from this manifest ◄───────────────────────────────┘
//! ```
//! - [`newest`]: finds the newest run and validates its manifest;
//! - [`staging`]: a run's private directory, takeover of dead runs, and cleanup;
//! - `lease`: liveness of drivers; `trash`: safe deletion;
//! - [`assemble`]: moves the files of the winning attempts into `out-N` and adds the manifest;
//! - [`publish`]: the rename, rebasing, fencing, and lost responses;
//! - `steps`: single store operations that retry on transient errors;
//! - [`prune`]: deletes old data, but never a manifest; `take_back`: the same for a rewind; `old_run`: their
//!   shared steps;
//! - `notices`: advisory files for schedulers and `status`;
//! - [`dataset`]: creates a dataset and checks jobs against it.
//!
//! This module implements docs/commit-protocol.md. It must never overwrite, create missing parents inside
//! staging, open a file inside `out-N`, or assume the outcome of a call whose response was lost.

pub mod assemble;
pub mod dataset;
mod lease;
pub mod newest;
pub(crate) mod notices;
pub(crate) mod old_run;
pub mod prune;
pub mod publish;
pub mod staging;
pub(crate) mod steps;
pub(crate) mod take_back;
#[cfg(test)]
mod tests;
pub(crate) mod trash;

use std::sync::Arc;

use loader_store::Store;

use crate::layout::Layout;

/// The location of a dataset: its store and its paths.
#[derive(Debug, Clone)]
pub struct Place {
    /// The store.
    pub store: Arc<dyn Store>,
    /// The paths.
    pub layout: Layout,
}
