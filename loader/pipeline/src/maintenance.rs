//! The commands that work on a dataset between its loads.
//!
//! [`convert`], [`erase`], [`maintain`], [`missing_runs`], [`prune_days`] and [`steps`] are internal to logferry and
//! may change in any release.

pub mod convert;
pub mod erase;
mod erased_offsets;
pub mod maintain;
pub mod missing_runs;
pub mod prune_days;
pub mod rewind;
pub mod status;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod verify;
