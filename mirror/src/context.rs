//! The state that all tasks of one mirror share.

use std::sync::Arc;

use broker_client::{Client, IsolationLevel};
use tokio::sync::{Mutex, Notify};

use crate::config::Start;
use crate::dyn_target::{AnyTarget, TargetPartition};
use crate::error::PartitionError;
use crate::mailbox::Mailbox;
use crate::rate_limit::RateLimit;
use crate::status::Board;

pub(crate) struct MirrorContext {
    pub(crate) client: Client,
    pub(crate) target: Box<dyn AnyTarget>,
    pub(crate) board: Arc<Board>,
    /// Notified when leaders or topics need a refresh.
    pub(crate) refresh: Notify,
    /// Copies that have left their fetchers.
    pub(crate) returned: Mailbox,
    /// True if copies follow the source's log start offset.
    pub(crate) follow_log_start: bool,
    /// The start position of new copies.
    pub(crate) start: Start,
    pub(crate) rate_limit: RateLimit,
    /// The copies whose keys cannot be compared or mended, because a stopped copy is tried again every minute. A comparison
    /// holds this lock while it runs, so that the memory of only one is needed.
    pub(crate) failed_comparisons: Mutex<Vec<(TargetPartition, PartitionError)>>,
}

impl MirrorContext {
    pub(crate) fn isolation(&self) -> IsolationLevel {
        if self.target.keeps_offsets() {
            IsolationLevel::ReadUncommitted
        } else {
            IsolationLevel::ReadCommitted
        }
    }
}
