//! Iceberg tables of format version 2. This crate is internal to logferry and may change in any release.
//!
//! ```text
//! catalog ─► commit ─► metadata ─► schema, partition
//! retention ─► metadata      snapshot ─► listing ─► manifest ─► io
//! ```
//! - [`catalog`] loads a table, and swaps its metadata: by path, through REST, or in a Hive Metastore;
//! - [`commit`] describes such a change, and [`snapshot`] writes the manifests for one;
//! - [`listing`] reads the files of a snapshot, and [`retention`] finds the snapshots that may go;
//! - [`ancestry`] finds the expired ancestors of the current snapshot;
//! - [`evolution`] fits a writer's columns into a table, and [`projection`] finds a table's columns in a file.
//!
//! Nothing here rebases a commit: the caller rereads the table and builds a new commit.

#![cfg_attr(doc, doc(hidden))]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "Arrow and Avro have dozens of types, and a table uses few of them"
)]
#![expect(
    clippy::missing_errors_doc,
    reason = "every call to a catalog or a store can fail with every error"
)]

pub mod ancestry;
pub mod catalog;
pub mod commit;
mod decimal;
pub mod deletes;
mod error;
pub mod evolution;
pub mod io;
pub mod listing;
pub mod manifest;
pub mod metadata;
mod metrics;
pub mod partition;
pub mod projection;
pub mod retention;
pub mod schema;
pub mod snapshot;
pub mod sort_order;
pub mod summary;

pub use error::{Error, Result};
