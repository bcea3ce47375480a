//! logferry's commands. This is the only crate that depends on all the others.
//!
//! ```text
//! cli (one file per command: arguments and printing) ─► loader-job, loader-audit, broker-server, broker-client
//!   ├─► config (the files of brokers and mirrors)   mirrors (in the broker, and by themselves)
//!   └─► supervisor (systemd)   progress (bars on a terminal, lines elsewhere)   logferry-common (signals, logs)
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the errors of other crates are non-exhaustive"
)]
#![expect(clippy::future_not_send, reason = "commands run on the main thread")]

pub mod cli;
pub mod config;
pub mod mirrors;
pub mod progress;
mod released;
pub mod supervisor;

pub use loader_job::failure;
use loader_job::{atomic_write, text, textfile};
use logferry_common::stderr;
pub use logferry_common::{shutdown, telemetry};
