//! The tasks that keep replicas in sync: fetches, the in-sync set, repairs and checkpoints.

pub(crate) mod checkpoint;
pub(crate) mod fetcher;
pub(crate) mod in_sync;
pub(crate) mod repair;
mod throttle;
