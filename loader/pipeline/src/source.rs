//! Queries to a job's source: the ends of its logs, samples of its records, and their schemas.

pub(crate) mod connection;
pub mod continuity;
pub mod infer;
pub(crate) mod known_positions;
pub(crate) mod loaded_records;
pub(crate) mod moved_records;
pub(crate) mod one_registry;
pub(crate) mod schemas;
pub mod snapshot;
mod start_offsets;
pub(crate) mod topic_state;
