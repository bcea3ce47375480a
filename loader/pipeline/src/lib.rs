//! Partition ranges to published runs: plan, tasks, commit, verify.
//!
//! ```text
//! load ─► snapshot ─► plan ─► task: range ─► transform (decode ─► partitioner ─► rejected) ─► encode
//!   │                            └──────────────► store: staging/<uuid>/tasks/<task>/done
//!   └─► commit: newest ─► staging ─► assemble ─► publish            verify, status: read manifests
//! ```
//! - [`config`] is the job file, [`plan`] describes a run in advance, and [`manifest`] records its result;
//! - [`infer`] finds the columns, from samples and from the Avro schemas that `schemas` fetches;
//! - [`commit`] is the contract: data and offsets become visible by one rename, only when the job succeeded;
//! - [`rewind`] undoes runs, and [`skip`] skips unreadable offsets;
//! - [`targets`] finds a job's datasets, and a [`session`] holds the connections and threads that their loads share;
//! - `takeover` finds the first offsets after another loader, and `yarn` runs the tasks on a Hadoop cluster;
//! - [`hive`] keeps a table in step with the published runs, and [`history`] lists them;
//! - [`loader_rows`], whose modules are re-exported here, turns record batches into rows and rows into files.
//!
//! This crate must never decide anything by the wall clock after planning, use a consumer group's offsets as
//! its position, or fall back to an older run.
//!
//! The entry points return boxed futures, so that their code is compiled here. The body of a plain `async fn` is
//! compiled in every crate that awaits it.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the errors of other crates are non-exhaustive, so unlisted variants need a default"
)]

pub mod bench;
mod blocks;
mod claims;
pub mod commit;
pub mod config;
pub mod engine;
pub mod error;
pub mod failpoint;
pub mod history;
pub mod hive;
pub mod infer;
pub mod layout;
pub mod load;
pub mod manifest;
pub mod memory;
pub mod plan;
pub mod progress;
pub mod report;
pub mod rewind;
mod schemas;
pub mod sealed;
pub mod session;
pub mod skip;
pub mod snapshot;
pub mod status;
mod takeover;
pub mod targets;
pub mod task;
mod text;
pub mod verify;
mod yarn;

pub use loader_rows::{
    decode, encode, partitioner, quantity, rejected, schema, transform, untaken,
};

/// Spawns a background task that is aborted when its handle is dropped. The crate's only `tokio::task::spawn`.
#[expect(clippy::disallowed_methods, reason = "the handle aborts it on drop")]
fn spawn<F>(activity: F) -> tokio_util::task::AbortOnDropHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    tokio_util::task::AbortOnDropHandle::new(tokio::task::spawn(activity))
}
