//! The requests that wait for a partition to change.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use broker_common::sync::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// The changes that wake a request. A change of role and the closing of a partition wake all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interest {
    /// The high watermark moves: consumers, and producers with acks=all.
    Commits,
    /// The log end moves: followers.
    Appends,
    /// Either moves: followers that serve consumers.
    Both,
}

/// One partition's waiting requests.
#[derive(Debug, Default)]
pub(super) struct Waiters(Mutex<Vec<(Arc<Notify>, Interest)>>);

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, Vec<(Arc<Notify>, Interest)>> {
        self.0.lock()
    }

    fn wake_except(&self, uninterested: Option<Interest>) {
        for (request, interest) in self.lock().iter() {
            if Some(*interest) != uninterested {
                request.notify_one();
            }
        }
    }
}

impl Partition {
    /// Wakes the requests that wait for the high watermark.
    pub(super) fn wake(&self) {
        self.waiting.wake_except(Some(Interest::Appends));
    }

    /// Wakes the requests that wait for the log end.
    pub(crate) fn wake_followers(&self) {
        self.waiting.wake_except(Some(Interest::Commits));
    }

    /// Wakes every waiting request.
    pub(super) fn wake_all(&self) {
        self.waiting.wake_except(None);
    }
}

/// One request's registration with the partitions it waits for; dropping it ends the registration.
#[derive(Debug)]
pub(crate) struct PartitionWatch {
    wake: Arc<Notify>,
    partitions: Vec<Arc<Partition>>,
}

impl PartitionWatch {
    /// Registers with all of `partitions`. A change after this returns wakes [`Self::changed`], also when that
    /// is not being awaited yet.
    pub(crate) fn new(partitions: Vec<Arc<Partition>>, interest: Interest) -> Self {
        let wake = Arc::new(Notify::new());
        for partition in &partitions {
            partition.waiting.lock().push((Arc::clone(&wake), interest));
        }
        Self { wake, partitions }
    }

    /// Bytes appended to all of them since the broker started.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.partitions
            .iter()
            .map(|partition| partition.appended_bytes())
            .sum()
    }

    /// Waits up to `limit` for a partition to change, and returns true if one did. Cancel safe.
    pub(crate) async fn changed(&self, limit: Duration) -> bool {
        tokio::time::timeout(limit, self.wake.notified())
            .await
            .is_ok()
    }
}

impl Drop for PartitionWatch {
    fn drop(&mut self) {
        for partition in &self.partitions {
            let mut waiting = partition.waiting.lock();
            waiting.retain(|(request, _)| !Arc::ptr_eq(request, &self.wake));
        }
    }
}
