//! A queue with a wakeup signal, which passes copies between the mirror and its followers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::copy::Copy;

/// A queue of copies. It is bounded by the partition count, since each copy has one owner.
#[derive(Debug)]
pub(crate) struct Hand {
    copies: Mutex<Vec<Copy>>,
    bell: Notify,
}

impl Default for Hand {
    fn default() -> Self {
        Self {
            copies: Mutex::default(),
            bell: Notify::new(),
        }
    }
}

impl Hand {
    fn lock(&self) -> MutexGuard<'_, Vec<Copy>> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn give(&self, copy: Copy) {
        self.lock().push(copy);
        self.ring();
    }

    pub(crate) fn take(&self) -> Vec<Copy> {
        std::mem::take(&mut *self.lock())
    }

    /// Wakes the receiver.
    pub(crate) fn ring(&self) {
        self.bell.notify_one();
    }

    /// Waits for a wakeup, including one sent earlier. Cancel safe.
    pub(crate) async fn rung(&self) {
        self.bell.notified().await;
    }
}
