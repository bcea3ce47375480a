//! The logs on this machine: appends, flushes, disk space and background work.

pub(crate) mod compaction;
pub(crate) mod housekeeping;
pub(crate) mod partition;
pub(crate) mod space;
