//! Mirror configuration.

use std::num::NonZeroU64;
use std::time::Duration;

use broker_client::selection::Selection;

/// The start position of a newly created copy. It has no effect on existing copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    /// At the source's log start.
    #[default]
    Earliest,
    /// At the source's log end.
    Latest,
    /// At the first record at or after this time, in milliseconds.
    Time(i64),
}

/// The settings of a mirror.
#[derive(Debug, Clone)]
pub struct MirrorConfig {
    /// The topics to copy.
    pub selection: Selection,
    /// Interval between checks for new topics and partitions.
    pub refresh_interval: Duration,
    /// Makes copies follow the source's log start offset instead of applying their own retention.
    pub follow_log_start: bool,
    /// Copies the source's topic settings.
    pub sync_configs: bool,
    /// The start position of new copies.
    pub start: Start,
    /// Bytes of batches that are read from the source in a second, over all partitions; `None` is no limit.
    pub max_bytes_per_second: Option<NonZeroU64>,
    /// Ids of the consumer groups to sync; `*` matches any characters.
    pub sync_groups: Vec<String>,
}
