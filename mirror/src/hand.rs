//! A queue with a wakeup signal, which passes copies between the mirror and its followers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::copy::Copy;

/// A queue of copies. It is bounded by the partition count, since each copy has one owner.
#[derive(Debug)]
pub(crate) struct Hand<P> {
    copies: Mutex<Vec<Copy<P>>>,
    bell: Notify,
}

impl<P> Default for Hand<P> {
    fn default() -> Self {
        Self {
            copies: Mutex::default(),
            bell: Notify::new(),
        }
    }
}

impl<P> Hand<P> {
    fn lock(&self) -> MutexGuard<'_, Vec<Copy<P>>> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn give(&self, copy: Copy<P>) {
        self.lock().push(copy);
        self.ring();
    }

    pub(crate) fn take(&self) -> Vec<Copy<P>> {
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
