//! Partition ranges to published runs: the job, its source, its runs and their maintenance.
//!
//! ```text
//! run::load ─► source: snapshot, columns ─► plan ─► tasks: scan ─► rows ─► files ─► loader_dataset::commit
//! ```
//! Each module imports only those before it:
//! - [`spill`] is the local file for what exceeds the memory;
//! - [`job`] is the job file;
//! - [`scan`] turns ranges into Arrow batches;
//! - [`source`] queries the cluster and the registry, and infers columns;
//! - [`followers`] keep tables in step with a dataset;
//! - [`run`] plans a run, executes its tasks here or on YARN, and publishes it;
//! - [`dataset`] is an open dataset, and the snapshot of it that all readers share;
//! - [`tail`] reads the records that no run holds yet, for queries;
//! - [`maintenance`] verifies, reports on and rewinds a dataset.
//!
//! [`loader_dataset`] holds the documents and the commit protocol. [`loader_rows`], whose modules are re-exported here,
//! turns record batches into rows and rows into files.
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

mod advisory;
#[doc(hidden)]
pub mod dataset;
pub mod error;
pub mod followers;
pub mod job;
pub mod maintenance;
mod released;
pub mod run;
pub mod scan;
pub mod source;
#[doc(hidden)]
pub mod spill;
#[cfg_attr(doc, doc(hidden))]
pub mod tail;

#[doc(hidden)]
pub use loader_rows::csv;
pub use loader_rows::{
    aliases, columns, decode, encode, filter, partitioner, privacy, quantity, rejected, transform,
    untaken,
};
#[expect(deprecated, reason = "the paths of earlier releases")]
pub use released::{
    bench, commit, config, engine, failpoint, history, hive, infer, layout, load, manifest, memory,
    plan, progress, report, rewind, schema, sealed, session, skip, snapshot, status, targets, task,
    verify,
};

/// Returns the time in milliseconds since the epoch.
#[doc(hidden)]
#[must_use]
pub fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Formats the items with a separator between them.
#[doc(hidden)]
pub fn joined(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(separator)
}

/// Lists the first `max` items between commas, and counts the others.
#[doc(hidden)]
pub fn joined_up_to(items: impl ExactSizeIterator<Item: ToString>, max: usize) -> String {
    let more = items.len().saturating_sub(max);
    let shown = joined(items.take(max), ", ");
    match more {
        0 => shown,
        _ => format!("{shown} and {more} more"),
    }
}

/// Spawns a background task that is aborted when its handle is dropped. The crate's only `tokio::task::spawn`.
#[expect(clippy::disallowed_methods, reason = "the handle aborts it on drop")]
fn spawn<F>(activity: F) -> tokio_util::task::AbortOnDropHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    tokio_util::task::AbortOnDropHandle::new(tokio::task::spawn(activity))
}
