//! Code shared by the programs `logferry` and `logferry-sql`: arguments, signals, logging and exit codes.
//!
//! This crate is internal. Only the items that `jobs` re-exports are a stable interface.

#![expect(missing_docs, clippy::missing_errors_doc, reason = "internal")]
#![expect(clippy::wildcard_enum_match_arm, reason = "foreign enums may grow")]

pub mod brokers;
pub mod formats;
pub mod inexact;
pub mod position;
pub mod process;
pub mod shutdown;
pub mod sql;
pub mod stderr;
pub mod telemetry;

// This crate only selects the features of libraries.
use logferry_features as _;
