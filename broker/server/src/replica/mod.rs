//! The logs on this machine: appends, replication, flushes, disk space and background work.

pub(crate) mod compaction;
pub(crate) mod damage;
pub(crate) mod fetcher;
pub(crate) mod high_watermarks;
pub(crate) mod housekeeping;
pub(crate) mod in_sync;
pub(crate) mod partition;
pub(crate) mod repair;
pub(crate) mod space;
