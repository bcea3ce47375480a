//! logferry's commands. This is the only crate that depends on all the others.
//!
//! ```text
//! cli (one file per command) ─► config (files, environment, flags) ─► broker-server, broker-client,
//!   │                                                                  loader-pipeline, loader-store
//!   ├─► mirrors (in the broker, and by themselves)
//!   ├─► shutdown (signals)   supervisor (systemd)   progress (bars on a terminal, lines elsewhere)
//!   └─► failure (error:, caused by:, try:, exit code) ─► stderr (escaped lines)
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the errors of other crates are non-exhaustive"
)]
#![expect(clippy::future_not_send, reason = "commands run on the main thread")]

mod atomic_write;
pub mod cli;
pub mod config;
pub mod failure;
pub mod mirrors;
pub mod progress;
mod released;
pub mod shutdown;
mod stderr;
pub mod supervisor;
pub mod telemetry;
mod text;
mod textfile;
