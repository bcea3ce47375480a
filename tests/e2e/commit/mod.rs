//! The commit protocol: a load that is killed, paused or repeated loses and doubles nothing.

mod contention;
mod determinism;
pub(crate) mod kills;
mod resumption;
