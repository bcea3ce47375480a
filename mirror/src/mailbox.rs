//! A queue with a wakeup signal, which passes copies between the mirror and its fetchers.

use broker_common::sync::Mutex;
use tokio::sync::Notify;

use crate::partition::MirroredPartition;

/// A queue of copies. It is bounded by the partition count, since each copy has one owner.
#[derive(Debug)]
pub(crate) struct Mailbox {
    copies: Mutex<Vec<MirroredPartition>>,
    notify: Notify,
}

impl Default for Mailbox {
    fn default() -> Self {
        Self {
            copies: Mutex::default(),
            notify: Notify::new(),
        }
    }
}

impl Mailbox {
    pub(crate) fn give(&self, copy: MirroredPartition) {
        self.copies.lock().push(copy);
        self.wake();
    }

    pub(crate) fn take(&self) -> Vec<MirroredPartition> {
        std::mem::take(&mut *self.copies.lock())
    }

    /// Wakes the receiver.
    pub(crate) fn wake(&self) {
        self.notify.notify_one();
    }

    /// Waits for a wakeup, including one sent earlier. Cancel safe.
    pub(crate) async fn notified(&self) {
        self.notify.notified().await;
    }
}
