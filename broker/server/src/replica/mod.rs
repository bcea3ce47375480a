//! The logs on this machine: their roles, appends, flushes, damage and disk space.

pub(crate) mod damage;
pub(crate) mod data_dirs;
pub(crate) mod high_watermarks;
pub(crate) mod partition;
pub(crate) mod recent_writes;
pub(crate) mod space;
